//! Runs all passes: from a [`Request`] to a [`Loaded`] project.

mod default_files;
pub(crate) mod hidden_values;
mod stored;

pub use default_files::{MAIN_FILES, add_default_files};
pub use stored::{load_pasted, load_stored};

use crate::environment::Environment;
use crate::model::Project;
use crate::passes::loader::{FileContext, Loader, parent};
use crate::passes::{
    include, interpolate, merge, network_mode, one_shot, references, resolve, select, sidecars,
    volumes_from,
};
use crate::problem::{Fault, Problem, Problems, Report, quote};
use crate::request::{FileReader, Request, STANDARD_INPUT, Strictness};
use crate::source::{Position, Sources, tidy};
use crate::yaml::node::YamlNode;
use crate::yaml::render;
use crate::{read, schema};
use common::Name;
use common::service::placeholder::secrets::Variables;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// A Compose project that was read from its files, with the warnings about them.
#[derive(Debug)]
pub struct Loaded {
    pub project: Project,
    pub warnings: Vec<Problem>,
    /// The project directory.
    pub directory: PathBuf,
    /// The absolute paths of the Compose files, without those that these include.
    pub files: Vec<PathBuf>,
    /// Whether the user's files may be read for the project.
    pub is_trusted: bool,
    pub(crate) resolved: YamlNode,
    sources: Sources,
    strictness: Strictness,
    /// The compose files as they were written.
    texts: BTreeSet<String>,
    /// The variables that have become blank strings, each with its first use.
    unset_variables: BTreeMap<String, Position>,
    /// The variables whose values are in the text at each position.
    used_variables: BTreeMap<Position, Variables>,
}

/// Where a secret with the key `environment` gets its content.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SecretVariables {
    FromRequest,
    /// It keeps the content that the cluster has.
    AsDeployed,
}

impl Loaded {
    /// Returns the resolved project as one compose file that needs no other file.
    pub fn render(&self) -> String {
        render::yaml(&self.resolved)
    }

    /// Returns the same as [`Loaded::render`], but as JSON.
    pub fn render_json(&self) -> String {
        render::json(&self.resolved)
    }

    /// Returns the source location of a path such as `["services", "web", "ports", "0"]`, for
    /// errors found after loading. If the files don't contain the whole path, it is the location of
    /// the longest part that they contain.
    pub fn location(&self, path: &[&str]) -> String {
        self.sources.location(self.position(path))
    }

    pub(crate) fn position(&self, path: &[&str]) -> Position {
        let mut node = &self.resolved;
        let mut at = node.at;
        for key in path {
            if let Some(entry) = node.as_map().and_then(|map| map.get(*key)) {
                node = &entry.node;
                at = entry.at;
            } else if let Ok(index) = key.parse::<usize>()
                && let Some(item) = node.as_list().and_then(|list| list.get(index))
            {
                node = item;
                at = item.at;
            } else {
                break;
            }
        }

        at
    }

    /// Fails if a variable without a value has become a blank string.
    pub fn require_variables(&self) -> Result<(), Problems> {
        let report = Report::default();
        for (name, at) in &self.unset_variables {
            let text = format!("variable {} is not set", quote(name));
            let hint = format!("add it to `.env`, or write ${{{name}:-}} if it may be empty");
            report.error(Fault::new(*at, text).hint(hint));
        }
        self.finish(report).map(drop)
    }

    /// Finishes the report of a later step with the strictness of the request.
    pub(crate) fn finish(&self, report: Report) -> Result<Vec<Problem>, Problems> {
        report.finish(&self.sources, self.strictness)
    }
}

/// Loads a project. Returns all problems at once instead of only the first.
pub fn load(request: &Request, files: &dyn FileReader) -> Result<Loaded, Problems> {
    load_with(request, files, SecretVariables::FromRequest)
}

fn load_with(
    request: &Request,
    files: &dyn FileReader,
    secrets: SecretVariables,
) -> Result<Loaded, Problems> {
    let mut loader = Loader::new(request, files);
    let outcome = project(&mut loader, request, secrets);
    let paths = request.files.iter().map(|it| loader.absolute(it)).collect();
    let Loader {
        sources,
        report,
        texts,
        ..
    } = loader;
    let outcome = report.ok(outcome);
    let unset_variables = report.take_unset_variables();
    let used_variables = report.take_used_variables();
    let warnings = report.finish(&sources, request.strictness)?;

    // A failed load adds an error to the report, and `finish` returns errors.
    let (project, resolved) = outcome.expect("a load without errors returns a project");
    Ok(Loaded {
        project,
        warnings,
        directory: project_directory(request),
        files: paths,
        is_trusted: files.is_project_trusted(),
        resolved,
        sources,
        strictness: request.strictness,
        texts,
        unset_variables,
        used_variables,
    })
}

/// Compose files that are merged, but still have their variables and the short syntax.
#[derive(Debug)]
pub struct Merged(YamlNode);

impl Merged {
    pub fn render(&self) -> String {
        unescape(&render::yaml(&self.0))
    }

    pub fn render_json(&self) -> String {
        unescape(&render::json(&self.0))
    }
}

/// Undoes the escaping of `$` by `render`, because the variables of merged files are not expanded
/// yet.
fn unescape(text: &str) -> String {
    text.replace("$$", "$")
}

/// Only merges the files. Without the values of variables, nothing can be checked, and `extends`
/// is not resolved.
pub fn merge_only(request: &Request, files: &dyn FileReader) -> Result<Merged, Problems> {
    let mut loader = Loader::new(request, files);
    let outcome = parse_and_merge(&mut loader, request);
    let tree = loader.report.ok(outcome);
    loader.report.finish(&loader.sources, request.strictness)?;

    let mut tree = tree.expect("a failure is an error in the report");
    merge::apply_removals(&mut tree);
    Ok(Merged(tree))
}

/// Which stack the files describe.
#[derive(Debug)]
pub struct ProjectName {
    pub stack: Name,
    /// See [`Project::context`].
    pub context: Option<String>,
}

/// Reads only the top-level keys, so the services need not be valid.
pub fn project_name(request: &Request, files: &dyn FileReader) -> Result<ProjectName, Problems> {
    let mut loader = Loader::new(request, files);
    let outcome = read_project_name(&mut loader, request);
    let found = loader.report.ok(outcome);
    loader.report.finish(&loader.sources, request.strictness)?;

    Ok(found.expect("a failure is an error in the report"))
}

fn read_project_name(loader: &mut Loader<'_>, request: &Request) -> Result<ProjectName, Fault> {
    let context = file_context(loader, request)?;
    let (context, name) = name(loader, request, context)?;
    let required = text_in_files(loader, request, &context, "x-context")?;

    Ok(ProjectName {
        stack: name.parse().expect("it was just checked"),
        context: required.map(|(text, _)| text).filter(|it| !it.is_empty()),
    })
}

fn parse_and_merge(loader: &mut Loader<'_>, request: &Request) -> Result<YamlNode, Fault> {
    let context = file_context(loader, request)?;

    let mut files = Vec::new();
    for path in &request.files {
        let path = loader.absolute(path);
        files.extend(loader.parsed(&path, &context, None)?);
    }

    let merged = files.into_iter().reduce(merge::merge_files);
    Ok(merged.expect("`file_context` requires a file"))
}

fn project(
    loader: &mut Loader<'_>,
    request: &Request,
    secrets: SecretVariables,
) -> Result<(Project, YamlNode), Fault> {
    let context = file_context(loader, request)?;
    let (context, name) = name(loader, request, context)?;

    let mut tree = loader.merged(&request.files, &context, None)?;
    include::include(loader, &mut tree, &context, &[])?;
    merge::apply_removals(&mut tree);
    one_shot::run_awaited_services_once(&mut tree);
    network_mode::join_named_networks(&mut tree);
    sidecars::depend_on_network_owners(&mut tree);
    volumes_from::copy_mounts(&mut tree, &mut loader.budget, &loader.report)?;

    let profiles = profiles(request, &context.environment);
    select::select(&mut tree, &request.services, &profiles, &loader.report);
    references::check(&tree, &loader.report);
    select::drop_unused(&mut tree);
    if secrets == SecretVariables::AsDeployed {
        stored::make_secrets_external(&mut tree, &name, "environment");
    }

    schema::check(&tree, &schema::TOP, &loader.report);
    resolve::resolve(loader, &mut tree, &name)?;
    let project = read::project(&tree, &name, &loader.sources, &loader.report);

    schema::prune(&mut tree, &schema::TOP);
    resolve::remove_profiles(&mut tree);
    Ok((project, tree))
}

fn project_directory(request: &Request) -> PathBuf {
    let current = &request.current_directory;
    let directory = match (&request.project_directory, request.files.first()) {
        (Some(directory), _) => current.join(directory),
        (None, Some(first)) if first != Path::new(STANDARD_INPUT) => parent(&current.join(first)),
        (None, _) => current.clone(),
    };
    tidy(&directory)
}

fn file_context(loader: &mut Loader<'_>, request: &Request) -> Result<FileContext, Fault> {
    if request.files.is_empty() {
        return Err(Fault::named_at(None, "no compose file given").hint("pass one with -f FILE"));
    }
    context_of_project(loader, request)
}

/// Reads the env files of the project.
fn context_of_project(loader: &mut Loader<'_>, request: &Request) -> Result<FileContext, Fault> {
    let directory = project_directory(request);
    let shell = Rc::new(Environment::new(request.environment.clone()));
    let env_files = request
        .env_files
        .iter()
        .map(|it| request.current_directory.join(it));
    let env_files = (!request.env_files.is_empty()).then(|| env_files.collect());
    loader.context(&shell, directory, env_files, None)
}

/// Finds the project name, and adds it to the context as `COMPOSE_PROJECT_NAME`. That must happen
/// before interpolation, because the files can use this variable.
fn name(
    loader: &mut Loader<'_>,
    request: &Request,
    context: FileContext,
) -> Result<(FileContext, String), Fault> {
    let variable = context.environment.get("COMPOSE_PROJECT_NAME");
    let variable = variable.filter(|it| !it.is_empty());
    let given = match request.stack.as_deref().or(variable) {
        Some(stack) => Some((stack.to_owned(), None)),
        None => text_in_files(loader, request, &context, "name")?,
    };
    let (name, at) = given.unzip();
    let at = at.flatten();

    let Some(name) = name.or_else(|| name_of_directory(&context.directory)) else {
        let hint = "pass it on the command line, or set a top-level `name:` in the compose file";
        return Err(Fault::named_at(None, "the stack has no name").hint(hint));
    };
    if let Err(bad) = name.parse::<Name>() {
        let text = format!("{} is not a valid stack name: {}", quote(&name), bad.reason);
        return Err(Fault::named_at(at, text));
    }

    let environment = Rc::new(context.environment.with("COMPOSE_PROJECT_NAME", &name));
    let context = FileContext {
        environment,
        directory: context.directory,
    };
    Ok((context, name))
}

/// Derives a stack name from the name of a directory, by leaving out the invalid characters.
fn name_of_directory(directory: &Path) -> Option<String> {
    let mut name = directory.file_name()?.to_string_lossy().to_lowercase();
    name.retain(|it| it.is_ascii_alphanumeric() || "-_".contains(it));

    let name = name.trim_matches(['-', '_']);
    (!name.is_empty()).then(|| name.to_owned())
}

/// Returns the text under a top-level key in the last file that has one, and its position.
fn text_in_files(
    loader: &mut Loader<'_>,
    request: &Request,
    context: &FileContext,
    key: &str,
) -> Result<Option<(String, Option<Position>)>, Fault> {
    let mut found = None;
    for path in &request.files {
        let documents = loader.parsed(&loader.absolute(path), context, None)?;
        let last = documents.iter().rev().find_map(|it| it.get(key));
        let Some(mut value) = last.cloned() else {
            continue;
        };
        // Loading the file reports the warnings. An error here prevents that, so report it now.
        let report = Report::default();
        interpolate::interpolate(
            &mut value,
            &context.environment,
            &mut loader.budget,
            &report,
        )?;
        if report.has_errors() {
            loader.report.append(report);
        }

        if let Some(text) = value.as_text() {
            found = Some((text.to_owned(), Some(value.at)));
        }
    }

    Ok(found)
}

fn profiles(request: &Request, environment: &Environment) -> Vec<String> {
    if !request.profiles.is_empty() {
        return request.profiles.clone();
    }

    let given = environment.get("COMPOSE_PROFILES").unwrap_or_default();
    given
        .split(',')
        .map(str::trim)
        .filter(|it| !it.is_empty())
        .map(str::to_owned)
        .collect()
}
