//! Loads Compose files from the local disk and from standard input.

use crate::{CliError, out};
use clap::Args;
use common::Name;
use compose::{FileError, FileReader, Loaded, Problems, Request, STANDARD_INPUT, Strictness};
use std::io::{ErrorKind, Read};
use std::path::{Path, PathBuf};

/// Not `compose.override.yml`: it usually has settings for development.
const DEFAULT_FILES: [&str; 4] =
    ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];

#[derive(Debug, Args)]
pub(crate) struct ProjectFlags {
    /// Compose file, or - for standard input; if there are several, later ones override earlier
    /// ones [default: compose.yml]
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

pub(super) fn load(
    flags: &ProjectFlags,
    stack: Option<&Name>,
    services: &[String],
) -> Result<Loaded, CliError> {
    let current_directory = std::env::current_dir()
        .map_err(|it| CliError::unreadable(Path::new("the current directory"), &it))?;
    let mut files = flags.compose_file.clone();
    if files.is_empty() {
        let directory = flags.project_directory.clone().unwrap_or_default();
        let found = DEFAULT_FILES.iter().map(|it| directory.join(it)).find(|it| it.exists());
        let missing = "there is no compose.yml in this directory: name a file with -c FILE";
        files.push(found.ok_or_else(|| CliError::Usage(missing.to_owned()))?);
    }
    let request = Request {
        files,
        current_directory,
        project_directory: flags.project_directory.clone(),
        environment: std::env::vars_os()
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
            .collect(),
        env_files: flags.env_files.clone(),
        profiles: flags.profiles.clone(),
        services: services.to_vec(),
        stack: stack.map(ToString::to_string),
        strictness: if flags.strict { Strictness::Strict } else { Strictness::Lenient },
    };
    let loaded = compose::load(&request, &LocalFiles);
    let loaded = loaded.map_err(usage_error)?;
    loaded.warnings.iter().for_each(|it| out::warning(&it.to_string()));
    Ok(loaded)
}

/// Prints the warnings first, because they may explain the errors.
pub(super) fn usage_error(problems: Problems) -> CliError {
    problems.warnings.iter().for_each(|it| out::warning(&it.to_string()));
    CliError::Usage(problems.to_string())
}

struct LocalFiles;

impl FileReader for LocalFiles {
    fn read(&self, path: &Path, bytes_max: usize) -> Result<Vec<u8>, FileError> {
        if path == Path::new(STANDARD_INPUT) {
            return read(std::io::stdin().lock(), bytes_max);
        }
        let file = std::fs::File::open(path).map_err(|it| error(&it))?;
        // Reading a directory fails too, but with a less helpful error.
        if file.metadata().is_ok_and(|it| it.is_dir()) {
            return Err(FileError::Unreadable("it is a directory".to_owned()));
        }
        read(file, bytes_max)
    }
}

fn read(source: impl Read, bytes_max: usize) -> Result<Vec<u8>, FileError> {
    let mut bytes = Vec::new();
    source.take(bytes_max as u64).read_to_end(&mut bytes).map_err(|it| error(&it))?;
    Ok(bytes)
}

fn error(error: &std::io::Error) -> FileError {
    if error.kind() == ErrorKind::NotFound {
        FileError::Missing
    } else {
        FileError::Unreadable(error.to_string())
    }
}
