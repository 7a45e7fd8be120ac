//! Reads and parses files. The [`Loader`] also holds what all passes share: the sources, the report
//! and the budget.

use crate::environment::{Assignment, Environment};
use crate::passes::interpolate::{self, Lookup};
use crate::passes::{dotenv, extends, merge, short_syntax};
use crate::problem::{Fault, Report, quote};
use crate::request::{FileError, FileReader, Request, STANDARD_INPUT};
use crate::source::{Position, SourceFile, SourceId, Sources, tidy};
use crate::yaml::budget::{Budget, cost_of_bytes, cost_of_text};
use crate::yaml::node::YamlNode;
use crate::yaml::parse;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// The limit for files named by `include`, `extends` and `env_file`. Real projects have about ten.
const FILES_MAX: usize = 1024;

pub(crate) struct Loader<'a> {
    files: &'a dyn FileReader,
    current_directory: PathBuf,
    /// Standard input can be read only once, but the file is needed twice: first for its `name`.
    standard_input: Option<Vec<u8>>,
    /// The compose files that were parsed, as they were written.
    pub(crate) texts: BTreeSet<String>,
    pub(crate) sources: Sources,
    pub(crate) report: Report,
    pub(crate) budget: Budget,
}

/// The base directory of relative paths and the variables of a file.
#[derive(Debug, Clone)]
pub(crate) struct FileContext {
    pub(crate) directory: PathBuf,
    pub(crate) environment: Rc<Environment>,
}

impl<'a> Loader<'a> {
    pub(crate) fn new(request: &Request, files: &'a dyn FileReader) -> Loader<'a> {
        Loader {
            files,
            current_directory: request.current_directory.clone(),
            standard_input: None,
            texts: BTreeSet::new(),
            sources: Sources::default(),
            report: Report::default(),
            budget: Budget::default(),
        }
    }

    pub(crate) fn absolute(&self, path: &Path) -> PathBuf {
        if path.to_str() == Some(STANDARD_INPUT) {
            return path.to_owned();
        }
        tidy(&self.current_directory.join(path))
    }

    /// Loads one or more files, resolves `extends` in each, and merges them. The caller resolves
    /// `include`.
    pub(crate) fn merged(
        &mut self,
        paths: &[PathBuf],
        context: &FileContext,
        referenced_by: ReferencedBy,
    ) -> Result<YamlNode, Fault> {
        let mut merged: Option<YamlNode> = None;
        for path in paths {
            let path = self.absolute(path);
            let mut file = self.file(&path, context, referenced_by)?;
            extends::extend_all(self, &mut file, &path, context)?;
            merged = Some(match merged {
                Some(base) => merge::merge_files(base, file),
                None => file,
            });
        }

        Ok(merged.expect("the callers pass at least one file"))
    }

    /// Parses one file, expands its variables and converts it to the long syntax. Its documents are
    /// merged like files.
    pub(crate) fn file(
        &mut self,
        path: &Path,
        context: &FileContext,
        referenced_by: ReferencedBy,
    ) -> Result<YamlNode, Fault> {
        let mut documents = self.parsed(path, context, referenced_by)?;

        for document in &mut documents {
            let environment = &context.environment;
            interpolate::interpolate(document, environment, &mut self.budget, &self.report)?;
            short_syntax::expand(document, &self.report);
        }

        let merged = documents.into_iter().reduce(merge::merge_files);
        Ok(merged.expect("`parsed` returns at least one document"))
    }

    /// Reads and parses one compose file, without running any pass. Returns its documents.
    pub(crate) fn parsed(
        &mut self,
        path: &Path,
        context: &FileContext,
        referenced_by: ReferencedBy,
    ) -> Result<Vec<YamlNode>, Fault> {
        let id = self.source(path, context, referenced_by)?;
        let bytes = self
            .bytes(path, parse::FILE_BYTES_MAX + 1)
            .map_err(|error| self.unreadable(id, referenced_by, error))?;
        self.budget.spend(id.start(), cost_of_bytes(&bytes))?;

        let documents = parse::parse(id, &bytes, &mut self.budget)?;
        if documents.is_empty() {
            return Err(Fault::new(id.start(), "the file is empty"));
        }
        if let Some(other) = documents.iter().find(|it| it.as_map().is_none()) {
            let text = format!("a compose file must be a mapping, not {}", other.kind());
            return Err(Fault::new(other.at, text).hint("define services under `services:`"));
        }

        self.texts
            .insert(String::from_utf8_lossy(&bytes).into_owned());
        Ok(documents)
    }

    /// Registers a file, so that positions can refer to it.
    fn source(
        &mut self,
        path: &Path,
        context: &FileContext,
        referenced_by: ReferencedBy,
    ) -> Result<SourceId, Fault> {
        if self.sources.len() >= FILES_MAX {
            let text = format!("the project refers to more than {FILES_MAX} files");
            return Err(Fault::named_at(referenced_by, text));
        }

        let relative = path.trim_prefix(&self.current_directory);
        let shown = match relative.to_str() {
            Some(STANDARD_INPUT) => "(standard input)".to_owned(),
            Some(_) | None => relative
                .display()
                .to_string()
                .replace(|c: char| c.is_control(), "\u{fffd}"),
        };

        let FileContext {
            directory,
            environment,
        } = context.clone();
        Ok(self.sources.add(SourceFile {
            shown,
            directory,
            environment,
        }))
    }

    /// Returns the error for a file that cannot be read. It points to where the file is named,
    /// because that is the place to correct.
    fn unreadable(&self, id: SourceId, referenced_by: ReferencedBy, error: FileError) -> Fault {
        let reason = match error {
            FileError::Missing => "no such file or directory".to_owned(),
            FileError::Unreadable(reason) => reason,
        };
        match referenced_by {
            None => Fault::new(id.start(), format!("cannot read the file: {reason}")),
            Some(at) => {
                let shown = quote(&self.sources.of(id.start()).shown);
                Fault::new(at, format!("cannot read {shown}: {reason}"))
            }
        }
    }

    fn bytes(&mut self, path: &Path, bytes_max: usize) -> Result<Vec<u8>, FileError> {
        if path.to_str() != Some(STANDARD_INPUT) {
            return self.files.read(path, bytes_max);
        }

        if self.standard_input.is_none() {
            self.standard_input = Some(self.files.read(path, bytes_max)?);
        }
        Ok(self.standard_input.clone().unwrap_or_default())
    }

    /// Returns the context for the files of a project: `outer` with the variables of the env files.
    /// Without `env_files`, it reads `.env` in the directory if that exists.
    pub(crate) fn context(
        &mut self,
        outer: &Rc<Environment>,
        directory: PathBuf,
        env_files: Option<Vec<PathBuf>>,
        referenced_by: ReferencedBy,
    ) -> Result<FileContext, Fault> {
        let need = if env_files.is_some() {
            Need::Required
        } else {
            Need::Optional
        };

        let lookup = |name: &str| outer.get(name).map(str::to_owned);
        let mut assignments = Vec::new();
        for path in &env_files.unwrap_or_else(|| vec![directory.join(".env")]) {
            let format = dotenv::Format::Compose;
            assignments.extend(self.read_env_file(path, format, need, &lookup, referenced_by)?);
        }

        let environment = Rc::new(Environment::with_env_files(outer.clone(), assignments));
        Ok(FileContext {
            directory,
            environment,
        })
    }

    /// Reads the assignments of an env file. An optional file that does not exist has none.
    pub(crate) fn read_env_file(
        &mut self,
        path: &Path,
        format: dotenv::Format,
        need: Need,
        lookup: Lookup<'_>,
        referenced_by: ReferencedBy,
    ) -> Result<Vec<Assignment>, Fault> {
        let context = FileContext {
            directory: parent(path),
            environment: Rc::default(),
        };
        let id = self.source(path, &context, referenced_by)?;

        let content = self.files.read_env_file(path, dotenv::FILE_BYTES_MAX + 1);
        match (content, need) {
            (Ok(bytes), _) => {
                let found = dotenv::parse(id, &bytes, format, lookup, &self.report)?;
                let cost = |(_, value): &Assignment| 1 + value.as_deref().map_or(0, cost_of_text);
                let values: usize = found.iter().map(cost).sum();
                self.budget
                    .spend(id.start(), cost_of_bytes(&bytes) + values)?;
                Ok(found)
            }
            (Err(FileError::Missing), Need::Optional) => Ok(Vec::new()),
            (Err(error), _) => Err(self.unreadable(id, referenced_by, error)),
        }
    }
}

/// Where a file is named. `None` means on the command line, or implicitly as `.env`.
pub(crate) type ReferencedBy = Option<Position>;

/// Whether it is an error if a file does not exist.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Need {
    Required,
    Optional,
}

pub(crate) fn parent(path: &Path) -> PathBuf {
    path.parent().map(Path::to_owned).unwrap_or_default()
}
