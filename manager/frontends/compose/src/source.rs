//! The files that the loader has read, and positions in them.
//!
//! A position names its file. So every value has the base directory and the variables of the file
//! that it comes from, also after files were merged.

use crate::environment::Environment;
use std::path::{Path, PathBuf};
use std::rc::Rc;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SourceId(u32);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position {
    pub(crate) file: SourceId,
    /// Lines are counted from 1. Zero refers to the whole file.
    pub(crate) line: u32,
    pub(crate) column: u32,
}

/// All files that were read, with the base directory and the variables of each.
#[derive(Debug, Default)]
pub(crate) struct Sources(Vec<SourceFile>);

#[derive(Debug, Clone)]
pub(crate) struct SourceFile {
    /// The path as printed in messages.
    pub(crate) shown: String,
    /// The base directory of relative paths in the file.
    pub(crate) directory: PathBuf,
    pub(crate) environment: Rc<Environment>,
}

impl Sources {
    pub(crate) fn add(&mut self, source: SourceFile) -> SourceId {
        self.0.push(source);
        SourceId(self.0.len() as u32 - 1)
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns the file that contains the position.
    pub(crate) fn of(&self, at: Position) -> &SourceFile {
        &self.0[at.file.0 as usize]
    }

    /// Returns `FILE:LINE:COLUMN` for a message, or only `FILE` if the position is the whole file.
    pub(crate) fn location(&self, at: Position) -> String {
        let file = &self.of(at).shown;
        if at.line > 0 {
            format!("{file}:{}:{}", at.line, at.column)
        } else {
            file.clone()
        }
    }

    /// Converts a path from a file to an absolute path without `.` and `..`. A leading `~` stands
    /// for `$HOME`, if that is set.
    pub(crate) fn resolve(&self, at: Position, path: &str) -> PathBuf {
        let source = self.of(at);
        let home = path
            .strip_prefix('~')
            .filter(|rest| rest.is_empty() || rest.starts_with('/'));
        match (home, source.environment.get("HOME")) {
            (Some(rest), Some(home)) => tidy(&Path::new(home).join(rest.trim_start_matches('/'))),
            (Some(_), None) | (None, _) => tidy(&source.directory.join(path)),
        }
    }
}

impl SourceId {
    /// Returns the position that refers to the whole file.
    pub(crate) fn start(self) -> Position {
        Position {
            file: self,
            line: 0,
            column: 0,
        }
    }
}

/// Removes `.` and `..` without following symbolic links, like Docker Compose.
pub(crate) fn tidy(path: &Path) -> PathBuf {
    use std::path::Component;
    let mut clean = PathBuf::new();
    for component in path.components() {
        match component {
            Component::CurDir => {}
            Component::ParentDir if clean.file_name().is_some() => {
                clean.pop();
            }
            Component::ParentDir if clean.has_root() => {}
            Component::ParentDir
            | Component::Prefix(_)
            | Component::RootDir
            | Component::Normal(_) => clean.push(component),
        }
    }

    clean
}
