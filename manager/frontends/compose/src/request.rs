//! The input of the loader: what to load, and where the files come from.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The file name that means standard input.
pub const STANDARD_INPUT: &str = "-";

/// Reads files for the loader.
pub trait FileReader {
    /// Returns the contents of a file. The loader uses at most `bytes_max` bytes, so the reader may
    /// truncate longer files. The path is absolute, or [`STANDARD_INPUT`], which is read only once.
    fn read(&self, path: &Path, bytes_max: usize) -> Result<Vec<u8>, FileError>;

    /// Like [`FileReader::read`], for a file with variables. The reader may have to decrypt it.
    fn read_env_file(&self, path: &Path, bytes_max: usize) -> Result<Vec<u8>, FileError> {
        self.read(path, bytes_max)
    }

    /// Whether the project may use the user's other files. A stored one may not.
    fn is_project_trusted(&self) -> bool {
        true
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FileError {
    Missing,
    /// The file cannot be read for this reason, which becomes part of an error message.
    Unreadable(String),
}

/// What to load: the user's arguments, directory and variables.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    /// The compose files. Later ones override earlier ones, and `-` is standard input.
    pub files: Vec<PathBuf>,
    /// The user's current directory, as an absolute path.
    pub current_directory: PathBuf,
    /// The base directory of relative paths. `None` means the directory of the first file.
    pub project_directory: Option<PathBuf>,
    /// The variables of the user's shell.
    pub environment: BTreeMap<String, String>,
    /// These files replace the `.env` file in the project directory. Later ones override earlier
    /// ones.
    pub env_files: Vec<PathBuf>,
    /// The active profiles. If the list is empty, `COMPOSE_PROFILES` provides them.
    pub profiles: Vec<String>,
    /// Only these services and their dependencies are loaded. An empty list selects all services.
    pub services: Vec<String>,
    /// The name of the stack. It overrides the top-level `name` of the files.
    pub stack: Option<String>,
    pub strictness: Strictness,
}

/// Whether warnings make the load fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Strictness {
    Lenient,
    /// Warnings are errors.
    Strict,
}
