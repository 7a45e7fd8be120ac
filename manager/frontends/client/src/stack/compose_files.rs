//! Loads Compose files from the local disk, from standard input and from URLs.
//!
//! A downloaded file is not trusted: it gets neither the user's variables nor their files.

use super::checkout::check_is_inside;
use super::encrypted_files::Encryption;
use crate::connection::Client;
use crate::error::{Error, NO_LOCAL_FILES};
use crate::event::Event;
use common::Name;
use compose::model::{Content, Project};
use compose::{
    FileError, FileReader, Loaded, Merged, Problem, Problems, Request, STANDARD_INPUT, Strictness,
};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::process::Command;

/// A pipe is read to its end at once. The loader refuses files long before this size.
const PIPE_BYTES_MAX: usize = 16 << 20;

/// The Compose files of a stack, and how to read them.
#[derive(Debug, Clone, Default)]
pub struct ComposeFiles {
    /// Paths or URLs, of which later ones override earlier ones. Without any, those that
    /// `docker compose` would read are used.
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

        if !loaded.is_trusted && uses_local_files(&loaded.project) {
            return Err(Error::DownloadUsesLocalFiles);
        }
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

pub fn is_url(text: &str) -> bool {
    text.starts_with("https://") || text.starts_with("http://")
}

fn shown_files(request: &Request) -> Vec<String> {
    let show = |path: &PathBuf| {
        let relative = path.strip_prefix(&request.current_directory);
        relative.unwrap_or(path).display().to_string()
    };
    request.files.iter().map(show).collect()
}

fn uses_local_files(project: &Project) -> bool {
    let mut configs = project.configs.values().chain(project.secrets.values());
    let reads_files = configs.any(|it| matches!(it.content, Some(Content::File(_))));
    let builds_images = project.services.values().any(|it| it.build.is_some());

    reads_files || builds_images
}

/// Downloads the files with a URL, and returns the input of the loader.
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
        default_stack: None,
        strictness,
    };

    let downloaded = download(&mut request)?;
    if !downloaded.is_empty() && request.env_files.is_empty() {
        // An empty file replaces `.env`, which may have the passwords of another project.
        request.env_files.push("/dev/null".into());
    }

    let named = request.files.iter().chain(&request.env_files);
    let reader = LocalFiles {
        downloaded,
        named: named.filter_map(|it| it.canonicalize().ok()).collect(),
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

/// A downloaded file counts as one in the current directory, but the URL names the stack.
fn download(request: &mut Request) -> Result<BTreeMap<PathBuf, Vec<u8>>, Error> {
    let mut downloaded = BTreeMap::new();

    for (position, file) in request.files.iter_mut().enumerate() {
        let Some(url) = file.to_str().filter(|it| is_url(it)).map(str::to_owned) else {
            continue;
        };
        if downloaded.is_empty() {
            // Its author must not get the user's tokens.
            request.environment.clear();
        }

        let without_query = url.split(['?', '#']).next().unwrap_or_default();
        let mut parts = without_query.rsplit('/');
        let file_name = parts.next().unwrap_or_default();

        if position == 0
            && let Some(folder) = parts.find(|it| !is_branch_or_version(it))
            && let Ok(stack) = folder.parse::<Name>()
        {
            request.default_stack = Some(stack.to_string());
        }

        let name = format!("{file_name} (download {})", position + 1);
        *file = request.current_directory.join(name);
        downloaded.insert(file.clone(), curl(&url)?);
    }
    Ok(downloaded)
}

/// Such a part of a URL would give different applications the same name, or one several names.
fn is_branch_or_version(part: &str) -> bool {
    let usual = "main master HEAD latest raw blob refs heads tags releases download -";
    let is_hash = part.len() >= 7 && part.chars().all(|it| it.is_ascii_hexdigit());
    let is_version = part
        .trim_start_matches('v')
        .starts_with(|it: char| it.is_ascii_digit());

    usual.split(' ').any(|it| it == part) || is_hash || is_version
}

/// Downloads with curl, because it has the user's proxy settings and the system's certificates.
fn curl(url: &str) -> Result<Vec<u8>, Error> {
    if !url.starts_with("https://") && !is_loopback(url) {
        let url = url.to_owned();
        return Err(Error::InsecureUrl { url });
    }

    let failed = |reason| Error::Download {
        url: url.to_owned(),
        reason,
    };
    let output = Command::new("curl")
        .arg("-fsSL")
        .args(["--proto-redir", "=https"])
        .args(["--max-time", "60"])
        .args(["--max-filesize", "8M"])
        .arg(url)
        .output()
        .map_err(|it| failed(format!("install curl ({it})")))?;

    if !output.status.success() {
        let reason = String::from_utf8_lossy(&output.stderr);
        return Err(failed(reason.trim().to_owned()));
    }
    Ok(output.stdout)
}

fn is_loopback(url: &str) -> bool {
    let authority = url.split('/').nth(2).unwrap_or_default();
    let host = match authority.rsplit_once(':') {
        Some((host, port)) if port.parse::<u16>().is_ok() => host,
        Some(_) | None => authority,
    };
    matches!(host, "localhost" | "127.0.0.1")
}

struct LocalFiles {
    downloaded: BTreeMap<PathBuf, Vec<u8>>,
    /// The files that the user has named. A downloaded file cannot read others.
    named: Vec<PathBuf>,
    checkout: Option<PathBuf>,
    age_key_file: Option<PathBuf>,
    standard_input: Option<fn() -> Box<dyn Read>>,
    /// The contents that are read only once. A pipe, as in `--env-file <(command)`, would be empty
    /// the second time, and an encrypted file may need a passphrase each time.
    read_once: RefCell<BTreeMap<PathBuf, Vec<u8>>>,
}

impl FileReader for LocalFiles {
    fn is_project_trusted(&self) -> bool {
        self.downloaded.is_empty()
    }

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
        if let Some(content) = self.downloaded.get(path) {
            return read(&content[..], bytes_max);
        }
        if let Some(content) = self.read_once.borrow().get(path) {
            return read(&content[..], bytes_max);
        }

        if let Some(root) = &self.checkout {
            check_is_inside(root, path).map_err(|it| FileError::Unreadable(it.to_string()))?;
        }

        let file = std::fs::File::open(path).map_err(|it| file_error(&it))?;
        let is_named = || path.canonicalize().is_ok_and(|it| self.named.contains(&it));
        if !self.is_project_trusted() && !is_named() {
            return Err(FileError::Unreadable(NO_LOCAL_FILES.to_owned()));
        }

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
