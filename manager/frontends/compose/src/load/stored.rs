//! The Compose file that the cluster keeps, for an editor that has none of the user's other files.
//!
//! It is the user's own text if that alone, with the values of its variables, loads as the same
//! project. Otherwise it is the merged project. Neither has the content of a secret.

use super::hidden_values::{HiddenValues, ends_name};
use super::{Loaded, SecretVariables, load_with};
use crate::inline_secrets::may_reveal_secret;
use crate::model::Content;
use crate::passes::dotenv;
use crate::problem::{Fault, Problems, Report, quote};
use crate::request::{FileError, FileReader, Request, Strictness};
use crate::spec::STACKS_DIRECTORY;
use crate::yaml::budget::Budget;
use crate::yaml::node::{Value, YamlNode, is_empty_or_false};
use crate::yaml::{parse, render};
use common::stack::ComposeFile;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

const FILE_NAME: &str = "compose.yml";

/// A directory with nothing but a Compose file, and perhaps its `.env`.
struct TwoFiles<'a> {
    directory: PathBuf,
    text: &'a str,
    env_file: &'a str,
}

impl FileReader for TwoFiles<'_> {
    fn is_project_trusted(&self) -> bool {
        false
    }

    fn read(&self, path: &Path, _: usize) -> Result<Vec<u8>, FileError> {
        if path == self.directory.join(FILE_NAME) {
            Ok(self.text.into())
        } else if path == self.directory.join(".env") && !self.env_file.is_empty() {
            Ok(self.env_file.into())
        } else {
            Err(FileError::Missing)
        }
    }
}

/// Loads a file that the cluster has kept. A variable without a value is an error, because a blank
/// string could replace a password.
pub fn load_stored(stack: &str, file: &ComposeFile) -> Result<Loaded, Problems> {
    load_pasted(stack, file, "")
}

/// Like [`load_stored`], with the content of a `.env` file. Its variables replace the stored ones.
pub fn load_pasted(stack: &str, file: &ComposeFile, env_file: &str) -> Result<Loaded, Problems> {
    // Its relative paths become data there, as in a deployment from a laptop.
    let directory = Path::new(STACKS_DIRECTORY).join(stack);
    let files = TwoFiles {
        directory: directory.clone(),
        text: &file.text,
        env_file,
    };

    // The stored variables play the part of the shell's, which would take precedence.
    let mut environment = file.variables.clone();
    for name in dotenv::assigned_names(env_file) {
        environment.remove(&name);
    }

    let request = Request {
        files: vec![FILE_NAME.into()],
        current_directory: directory,
        project_directory: None,
        environment,
        env_files: Vec::new(),
        profiles: Vec::new(),
        services: Vec::new(),
        stack: Some(stack.to_owned()),
        strictness: Strictness::Lenient,
    };
    let loaded = load_with(&request, &files, SecretVariables::AsDeployed)?;

    let report = Report::default();
    for (name, at) in &loaded.unset_variables {
        let text = format!("the cluster has no value of the variable {}", quote(name));
        let hint = "set it in `.env`, or write the value in its place";
        report.error(Fault::new(*at, text).hint(hint));
    }
    loaded.finish(report)?;
    Ok(loaded)
}

impl Loaded {
    /// Returns the file for the cluster to keep. [`load_stored`] makes the same project of it.
    pub fn file_to_store(&self) -> ComposeFile {
        self.as_written().unwrap_or_else(|| self.as_merged())
    }

    /// Like [`Loaded::render`], but for another machine: the project's own paths are relative, and
    /// a secret whose content is in the files or in a variable is an external one.
    pub fn render_portable(&self) -> String {
        render::yaml(&self.portable_tree())
    }

    /// Returns `None` if the user's text has a secret, or means something else on its own.
    fn as_written(&self) -> Option<ComposeFile> {
        let [text] = Vec::from_iter(&self.texts)[..] else {
            return None;
        };
        if may_reveal_secret(text) {
            return None;
        }

        let tree = self.portable_tree();
        let mut variables = self.variables_to_store(&tree);
        for name in self.unset_variables.keys() {
            variables.insert(name.clone(), String::new());
        }

        let file = ComposeFile {
            text: text.clone(),
            variables,
            commit: None,
        };
        let alone = load_stored(&self.project.name, &file).ok()?;
        (alone.render_portable() == render::yaml(&tree)).then_some(file)
    }

    /// Returns the merged project, with variables wherever a value may be a password.
    fn as_merged(&self) -> ComposeFile {
        let mut tree = self.portable_tree();

        // The user may paste their own file later, whose defaults must not replace these values.
        let mut hidden = HiddenValues(self.variables_to_store(&tree));
        self.hide_values_in(&mut tree, &mut hidden);

        ComposeFile {
            text: render::yaml(&tree),
            variables: hidden.0,
            commit: None,
        }
    }

    /// Returns the variables whose values the configs and the services in `tree` have anyway.
    fn variables_to_store(&self, tree: &YamlNode) -> BTreeMap<String, String> {
        let mut variables = self.variables_of_configs();
        if self.texts.iter().any(|it| may_reveal_secret(it)) {
            return variables;
        }

        let mut mentioned = self.mentioned_variables();
        mentioned.retain(|_, value| has_text(tree, value));

        // The loaded tree lacks the secrets that no service uses.
        for text in &self.texts {
            let source = self.resolved.at.file;
            let Ok(documents) = parse::parse(source, text.as_bytes(), &mut Budget::default())
            else {
                return variables;
            };

            let secrets = documents.iter().flat_map(|it| it.map_at("secrets"));
            for name in secrets.filter_map(|(_, it)| it.node.text_at("environment")) {
                mentioned.retain(|it, _| *it != name);
            }
        }

        for (name, value) in mentioned {
            variables.insert(name.to_owned(), value.to_owned());
        }
        variables
    }

    /// Returns the variables whose names are words of the files. Not each use has a `$`: an entry
    /// of `environment` can be a bare name.
    fn mentioned_variables(&self) -> BTreeMap<&str, &str> {
        let environment = &self.sources.of(self.resolved.at).environment;

        let words = self.texts.iter().flat_map(|it| it.split(ends_name));
        words
            .filter_map(|it| Some((it, environment.get(it)?)))
            .collect()
    }

    fn variables_of_configs(&self) -> BTreeMap<String, String> {
        let mut variables = BTreeMap::new();
        for config in self.project.configs.values() {
            if let Some(Content::Environment { variable, value }) = &config.content {
                let text = String::from_utf8_lossy(value.reveal());
                variables.insert(variable.clone(), text.into_owned());
            }
        }
        variables
    }

    fn portable_tree(&self) -> YamlNode {
        let mut tree = self.resolved.clone();

        for service in tree.values_at_mut("services") {
            for mount in service.list_at_mut("volumes") {
                if mount
                    .get("bind")
                    .is_some_and(|it| it.get("x-this-node").is_some())
                {
                    self.make_relative(mount, "source");
                }
            }
            if let Some(build) = service.get_mut("build") {
                self.make_relative(&mut build.node, "context");
            }
        }
        for kind in ["configs", "secrets"] {
            for config in tree.values_at_mut(kind) {
                self.make_relative(config, "file");
            }
        }

        make_secrets_external(&mut tree, &self.project.name, "content");
        make_secrets_external(&mut tree, &self.project.name, "environment");
        tree
    }

    /// Makes the path under a key relative, if it is in the project directory.
    fn make_relative(&self, node: &mut YamlNode, key: &str) {
        let Some(entry) = node.get_mut(key) else {
            return;
        };

        let path = Path::new(entry.node.as_text().unwrap_or_default());
        if let Ok(inside) = path.strip_prefix(&self.directory) {
            entry.node = YamlNode::quoted(entry.at, format!("./{}", inside.display()));
        }
    }
}

/// Lets each secret that has the key `source` refer to its deployed content instead.
pub(super) fn make_secrets_external(tree: &mut YamlNode, stack: &str, source: &str) {
    for (key, entry) in tree.map_at_mut("secrets") {
        let is_external = entry
            .node
            .get("external")
            .is_some_and(|it| !is_empty_or_false(it));
        let Some(fields) = entry.node.as_map_mut() else {
            continue;
        };
        if fields.remove(source).is_none() || is_external {
            continue;
        }

        let name = match entry.node.text_at("name") {
            None | Some("") => format!("{stack}_{key}"),
            Some(name) => name.to_owned(),
        };
        let reference = vec![
            ("external", YamlNode::plain(entry.at, "true")),
            ("name", YamlNode::quoted(entry.at, name)),
        ];
        entry.node = YamlNode::map_of(entry.at, reference);
    }
}

/// Whether a value below the node contains the text.
fn has_text(node: &YamlNode, text: &str) -> bool {
    match &node.value {
        Value::Null => false,
        Value::Text(it) => it.text.contains(text),
        Value::List(items) => items.iter().any(|it| has_text(it, text)),
        Value::Map(map) => map.values().any(|it| has_text(&it.node, text)),
    }
}
