//! Loads Compose files from the local disk and from standard input.

use super::checkout::check_is_inside;
use super::encrypted_files::Encryption;
use crate::connection::Client;
use crate::error::Error;
use crate::event::Event;
use common::Name;
use compose::{
    FileError, FileReader, Loaded, Merged, Problem, Problems, Request, STANDARD_INPUT, Strictness,
};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};

/// A pipe is read to its end at once. The loader refuses files long before this size.
const PIPE_BYTES_MAX: usize = 16 << 20;

/// The Compose files of a stack, and how to read them.
#[derive(Debug, Clone, Default)]
pub struct ComposeFiles {
    /// Later files override earlier ones. Without any, those that `docker compose` would read are
    /// used.
    pub files: Vec<PathBuf>,
    /// Where relative paths start. The default is the directory of the first file.
    pub project_directory: Option<PathBuf>,
    /// The variables that the files can use.
    pub environment: BTreeMap<String, String>,
    /// Files with further variables. They replace `.env` in the project directory.
    pub env_files: Vec<PathBuf>,
    pub profiles: Vec<String>,
    /// Selects these services and their dependencies. No names mean all services.
    pub services: Vec<String>,
    /// Overrides the name in the files.
    pub stack: Option<Name>,
    /// Warnings count as errors.
    pub is_strict: bool,
    /// The top of the git repository that has the project. No file outside of it is read.
    pub checkout: Option<PathBuf>,
    /// Replaces the user's keys for encrypted env files.
    pub age_key_file: Option<PathBuf>,
    /// Opens the file `-`. Without this function, there is no such file.
    pub standard_input: Option<fn() -> Box<dyn Read>>,
}

impl Client {
    /// Reads, merges and checks Compose files. It does not call the cluster.
    pub fn load_compose_files(&self, files: &ComposeFiles) -> Result<Loaded, Error> {
        let (request, reader) = open(files)?;
        if files.files.is_empty() && request.files.len() > 1 {
            self.report(Event::ComposeFilesFound(shown_files(&request)));
        }

        let loaded = compose::load(&request, &reader).map_err(|it| self.compose_error(it))?;
        self.report_compose_warnings(&loaded.warnings);
        Ok(loaded)
    }

    /// Only merges Compose files, and leaves their variables as they are.
    pub fn merge_compose_files(&self, files: &ComposeFiles) -> Result<Merged, Error> {
        let (request, reader) = open(files)?;
        compose::merge_only(&request, &reader).map_err(|it| self.compose_error(it))
    }

    /// Returns the name that a deployment of the files would have.
    pub fn project_name(&self, files: &ComposeFiles) -> Result<compose::ProjectName, Error> {
        let (request, reader) = open(files)?;
        compose::project_name(&request, &reader).map_err(Error::Compose)
    }

    /// Reports the warnings first, because they may explain the errors.
    pub(super) fn compose_error(&self, problems: Problems) -> Error {
        self.report_compose_warnings(&problems.warnings);
        Error::Compose(problems)
    }

    pub(super) fn report_compose_warnings(&self, warnings: &[Problem]) {
        for warning in warnings {
            self.report(Event::ComposeWarning(warning.clone()));
        }
    }
}

fn shown_files(request: &Request) -> Vec<String> {
    let show = |path: &PathBuf| {
        let relative = path.strip_prefix(&request.current_directory);
        relative.unwrap_or(path).display().to_string()
    };
    request.files.iter().map(show).collect()
}

/// Returns the input of the loader.
fn open(given: &ComposeFiles) -> Result<(Request, LocalFiles), Error> {
    let current_directory = match (&given.checkout, &given.project_directory) {
        (Some(_), Some(directory)) => directory.clone(),
        _ => std::env::current_dir()
            .map_err(|it| Error::unreadable(Path::new("the current directory"), it))?,
    };

    let strictness = if given.is_strict {
        Strictness::Strict
    } else {
        Strictness::Lenient
    };
    let mut request = Request {
        files: given.files.clone(),
        current_directory,
        project_directory: given.project_directory.clone(),
        environment: given.environment.clone(),
        env_files: given.env_files.clone(),
        profiles: given.profiles.clone(),
        services: given.services.clone(),
        stack: given.stack.as_ref().map(ToString::to_string),
        strictness,
    };

    let reader = LocalFiles {
        checkout: given.checkout.clone(),
        age_key_file: given.age_key_file.clone(),
        standard_input: given.standard_input,
        read_once: RefCell::default(),
    };

    if request.files.is_empty() {
        compose::add_default_files(&mut request, &reader);
    }
    if request.files.is_empty() {
        return Err(Error::NoComposeFile);
    }
    Ok((request, reader))
}

struct LocalFiles {
    checkout: Option<PathBuf>,
    age_key_file: Option<PathBuf>,
    standard_input: Option<fn() -> Box<dyn Read>>,
    /// The contents that are read only once. A pipe, as in `--env-file <(command)`, would be empty
    /// the second time, and an encrypted file may need a passphrase each time.
    read_once: RefCell<BTreeMap<PathBuf, Vec<u8>>>,
}

impl FileReader for LocalFiles {
    fn read_env_file(&self, path: &Path, bytes_max: usize) -> Result<Vec<u8>, FileError> {
        let content = self.read(path, bytes_max)?;
        let Some(encryption) = Encryption::of(&content) else {
            return Ok(content);
        };

        let decrypted = encryption.decrypt(&content, self.age_key_file.as_deref());
        let plaintext = decrypted.map_err(|it| FileError::Unreadable(it.to_string()))?;

        let mut read_once = self.read_once.borrow_mut();
        read_once.insert(path.to_owned(), plaintext.to_vec());
        Ok(plaintext.to_vec())
    }

    fn read(&self, path: &Path, bytes_max: usize) -> Result<Vec<u8>, FileError> {
        if path == Path::new(STANDARD_INPUT) {
            let open = self.standard_input.ok_or(FileError::Missing)?;
            return read(open(), bytes_max);
        }
        if let Some(content) = self.read_once.borrow().get(path) {
            return read(&content[..], bytes_max);
        }

        if let Some(root) = &self.checkout {
            check_is_inside(root, path).map_err(|it| FileError::Unreadable(it.to_string()))?;
        }

        let file = std::fs::File::open(path).map_err(|it| file_error(&it))?;

        // Reading a directory fails too, but with a less helpful error.
        let metadata = file.metadata().map_err(|it| file_error(&it))?;
        if metadata.is_dir() {
            return Err(FileError::Unreadable("it is a directory".to_owned()));
        }
        if metadata.is_file() {
            return read(file, bytes_max);
        }

        let content = read(file, PIPE_BYTES_MAX)?;
        let wanted = read(&content[..], bytes_max);
        self.read_once.borrow_mut().insert(path.to_owned(), content);
        wanted
    }
}

fn read(source: impl Read, bytes_max: usize) -> Result<Vec<u8>, FileError> {
    let mut bytes = Vec::new();
    source
        .take(bytes_max as u64)
        .read_to_end(&mut bytes)
        .map_err(|it| file_error(&it))?;
    Ok(bytes)
}

fn file_error(error: &io::Error) -> FileError {
    if error.kind() == ErrorKind::NotFound {
        FileError::Missing
    } else {
        FileError::Unreadable(error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write as _;
    use std::os::fd::AsRawFd as _;

    #[test]
    fn the_search_for_files_does_not_use_up_a_pipe_with_variables() {
        let folder = tempfile::tempdir().unwrap();
        let text = "{name: shop, services: {web: {image: 'web:${TAG:?}'}}}";
        std::fs::write(folder.path().join("compose.yml"), text).unwrap();

        let (pipe, mut writer) = io::pipe().unwrap();
        writer.write_all(b"TAG=7").unwrap();
        drop(writer);

        let given = ComposeFiles {
            project_directory: Some(folder.path().to_owned()),
            env_files: vec![format!("/dev/fd/{}", pipe.as_raw_fd()).into()],
            ..ComposeFiles::default()
        };
        let (request, reader) = open(&given).unwrap();
        let loaded = compose::load(&request, &reader).unwrap();
        assert!(loaded.render().contains("web:7"));
    }
}
