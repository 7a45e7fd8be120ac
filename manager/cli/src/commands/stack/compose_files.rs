//! Loads Compose files from the local disk, from standard input and from URLs.

use crate::error::CliError;
use crate::terminal::out;
use clap::Args;
use common::{Name, name::BadName};
use compose::model::{Content, Project};
use compose::{
    FileError, FileReader, Loaded, Merged, Problems, Request, STANDARD_INPUT, Strictness,
};
use std::io::{ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::{collections::BTreeMap, str::FromStr};

const NO_LOCAL_FILES: &str = "a Compose file from a URL cannot use files of this machine: \
    download it, read it, and deploy the copy";
/// Not `compose.override.yml`: it usually has settings for development.
const DEFAULT_FILES: [&str; 4] = [
    "compose.yaml",
    "compose.yml",
    "docker-compose.yml",
    "docker-compose.yaml",
];

#[derive(Debug, Args)]
pub(crate) struct ProjectFlags {
    /// Compose file, its URL, or - for standard input; if there are several, later ones override
    /// earlier ones [default: compose.yml]
    #[arg(long, short = 'c', value_name = "FILE")]
    compose_file: Vec<PathBuf>,
    /// File with variables for the Compose files [default: .env in the project directory]
    #[arg(long = "env-file", value_name = "FILE")]
    env_files: Vec<PathBuf>,
    /// Also include the services of this Compose profile
    #[arg(long = "profile", value_name = "PROFILE")]
    profiles: Vec<String>,
    /// Project directory, where relative paths start [default: the directory of the first Compose
    /// file]
    #[arg(long, value_name = "DIR")]
    project_directory: Option<PathBuf>,
    /// Treat warnings as errors
    #[arg(long)]
    strict: bool,
}

/// The first argument of `stack deploy`.
#[derive(Debug, Clone)]
pub(super) enum StackArgument {
    Name(Name),
    Url(String),
}

impl FromStr for StackArgument {
    type Err = BadName;
    fn from_str(text: &str) -> Result<StackArgument, BadName> {
        if is_url(text) {
            Ok(StackArgument::Url(text.to_owned()))
        } else {
            text.parse().map(StackArgument::Name)
        }
    }
}

fn is_url(text: &str) -> bool {
    text.starts_with("https://") || text.starts_with("http://")
}

/// Whether a download chooses the name of the stack, and not the user.
pub(super) fn is_named_by_download(flags: &ProjectFlags, stack: Option<&StackArgument>) -> bool {
    match stack {
        Some(StackArgument::Name(_)) => false,
        Some(StackArgument::Url(_)) => true,
        None => flags
            .compose_file
            .iter()
            .any(|it| it.to_str().is_some_and(is_url)),
    }
}

pub(super) fn load(
    flags: &ProjectFlags,
    stack: Option<&StackArgument>,
    services: &[String],
) -> Result<Loaded, CliError> {
    let (request, files) = request(flags, stack, services)?;
    let loaded = compose::load(&request, &files).map_err(usage_error)?;
    loaded
        .warnings
        .iter()
        .for_each(|it| out::warning(&it.to_string()));
    let Project {
        services,
        configs,
        secrets,
        ..
    } = &loaded.project;
    let mut contents = configs
        .values()
        .chain(secrets.values())
        .map(|it| &it.content);
    let uses_files = contents.any(|it| matches!(it, Some(Content::File(_))))
        || services.values().any(|it| it.build.is_some());
    if uses_files && !files.downloaded.is_empty() {
        return Err(CliError::Usage(NO_LOCAL_FILES.to_owned()));
    }
    Ok(loaded)
}

pub(super) fn merge(
    flags: &ProjectFlags,
    stack: Option<&StackArgument>,
) -> Result<Merged, CliError> {
    let (request, files) = request(flags, stack, &[])?;
    compose::merge_only(&request, &files).map_err(usage_error)
}

fn request(
    flags: &ProjectFlags,
    stack: Option<&StackArgument>,
    services: &[String],
) -> Result<(Request, LocalFiles), CliError> {
    let current_directory = std::env::current_dir()
        .map_err(|it| CliError::unreadable(Path::new("the current directory"), &it))?;
    let mut files = flags.compose_file.clone();
    if let Some(StackArgument::Url(url)) = stack {
        files.insert(0, url.into());
    }
    if files.is_empty() {
        let directory = flags.project_directory.clone().unwrap_or_default();
        let found = DEFAULT_FILES
            .iter()
            .map(|it| directory.join(it))
            .find(|it| it.exists());
        let missing = "there is no compose.yml in this directory: name a file with -c FILE";
        files.push(found.ok_or_else(|| CliError::Usage(missing.to_owned()))?);
    }
    let mut request = Request {
        files,
        current_directory,
        project_directory: flags.project_directory.clone(),
        environment: std::env::vars_os()
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
            .collect(),
        env_files: flags.env_files.clone(),
        profiles: flags.profiles.clone(),
        services: services.to_vec(),
        stack: if let Some(StackArgument::Name(it)) = stack {
            Some(it.to_string())
        } else {
            None
        },
        strictness: if flags.strict {
            Strictness::Strict
        } else {
            Strictness::Lenient
        },
    };
    let downloaded = download(&mut request)?;
    if !downloaded.is_empty() && request.env_files.is_empty() {
        // An empty file replaces `.env`, which may have the passwords of another project.
        request.env_files.push("/dev/null".into());
    }

    let named = request.files.iter().chain(&request.env_files);
    let named = named.filter_map(|it| it.canonicalize().ok()).collect();
    Ok((request, LocalFiles { downloaded, named }))
}

/// A downloaded file counts as one in the current directory, but the URL names the stack.
fn download(request: &mut Request) -> Result<BTreeMap<PathBuf, Vec<u8>>, CliError> {
    let mut downloaded = BTreeMap::new();
    for (position, file) in request.files.iter_mut().enumerate() {
        let Some(url) = file.to_str().filter(|it| is_url(it)).map(str::to_owned) else {
            continue;
        };
        if downloaded.is_empty() {
            // Its author must not get the user's tokens.
            request.environment.clear();
        }
        let mut parts = url.split(['?', '#']).next().unwrap_or_default().rsplit('/');
        let name = format!(
            "{} (download {})",
            parts.next().unwrap_or_default(),
            position + 1
        );
        let folder = parts.find(|it| !is_branch_or_version(it));
        if let Some(Ok(folder)) = folder.filter(|_| position == 0).map(str::parse::<Name>) {
            request
                .environment
                .entry("COMPOSE_PROJECT_NAME".to_owned())
                .or_insert(folder.to_string());
        }
        *file = request.current_directory.join(name);
        downloaded.insert(file.clone(), curl(&url)?);
    }
    Ok(downloaded)
}

/// Parts of URLs that would give different applications the same name, or one several names.
fn is_branch_or_version(part: &str) -> bool {
    let usual = "main master HEAD latest raw blob refs heads tags releases download -";
    let is_hash = part.len() >= 7 && part.chars().all(|it| it.is_ascii_hexdigit());
    let is_version = part
        .trim_start_matches('v')
        .starts_with(|it: char| it.is_ascii_digit());
    usual.split(' ').any(|it| it == part) || is_hash || is_version
}

/// curl has the user's proxy settings and the system's certificates.
fn curl(url: &str) -> Result<Vec<u8>, CliError> {
    let host = url.split('/').nth(2).unwrap_or_default();
    let host = host
        .rsplit_once(':')
        .filter(|it| it.1.parse::<u16>().is_ok())
        .map_or(host, |it| it.0);
    if !url.starts_with("https://") && !["localhost", "127.0.0.1"].contains(&host) {
        return Err(CliError::Usage(format!(
            "{url} could be changed on its way: use https://"
        )));
    }
    let mut curl = std::process::Command::new("curl");
    curl.args([
        "-fsSL",
        "--proto-redir",
        "=https",
        "--max-time",
        "60",
        "--max-filesize",
        "8M",
        url,
    ]);
    let failed = |reason: &str| CliError::Failed(format!("cannot download {url}: {reason}"));
    let output = curl
        .output()
        .map_err(|it| failed(&format!("install curl ({it})")))?;
    match output.status.success() {
        true => Ok(output.stdout),
        false => Err(failed(String::from_utf8_lossy(&output.stderr).trim())),
    }
}

/// Prints the warnings first, because they may explain the errors.
pub(super) fn usage_error(problems: Problems) -> CliError {
    problems
        .warnings
        .iter()
        .for_each(|it| out::warning(&it.to_string()));
    CliError::Usage(problems.to_string())
}

struct LocalFiles {
    downloaded: BTreeMap<PathBuf, Vec<u8>>,
    /// Files that the user has named. A downloaded file cannot read others.
    named: Vec<PathBuf>,
}

impl FileReader for LocalFiles {
    fn read(&self, path: &Path, bytes_max: usize) -> Result<Vec<u8>, FileError> {
        if path == Path::new(STANDARD_INPUT) {
            return read(std::io::stdin().lock(), bytes_max);
        }
        if let Some(content) = self.downloaded.get(path) {
            return read(&content[..], bytes_max);
        }
        let file = std::fs::File::open(path).map_err(|it| error(&it))?;
        if !self.downloaded.is_empty()
            && !path.canonicalize().is_ok_and(|it| self.named.contains(&it))
        {
            return Err(FileError::Unreadable(NO_LOCAL_FILES.to_owned()));
        }
        // Reading a directory fails too, but with a less helpful error.
        if file.metadata().is_ok_and(|it| it.is_dir()) {
            return Err(FileError::Unreadable("it is a directory".to_owned()));
        }
        read(file, bytes_max)
    }
}

fn read(source: impl Read, bytes_max: usize) -> Result<Vec<u8>, FileError> {
    let mut bytes = Vec::new();
    source
        .take(bytes_max as u64)
        .read_to_end(&mut bytes)
        .map_err(|it| error(&it))?;
    Ok(bytes)
}

fn error(error: &std::io::Error) -> FileError {
    if error.kind() == ErrorKind::NotFound {
        FileError::Missing
    } else {
        FileError::Unreadable(error.to_string())
    }
}
