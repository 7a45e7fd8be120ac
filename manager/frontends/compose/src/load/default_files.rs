//! Finds the files that `docker compose` would read if the user names none.

use super::{context_of_project, project_directory};
use crate::passes::loader::Loader;
use crate::request::{FileError, FileReader, Request};
use std::path::{Path, PathBuf};

// In each list, the first file that exists counts. The order is that of Docker Compose.
pub const MAIN_FILES: [&str; 4] = [
    "compose.yaml",
    "compose.yml",
    "docker-compose.yml",
    "docker-compose.yaml",
];
const OVERRIDE_FILES: [&str; 4] = [
    "compose.override.yml",
    "compose.override.yaml",
    "docker-compose.override.yml",
    "docker-compose.override.yaml",
];

/// Completes a request without files: with those in the variable `COMPOSE_FILE`, or else with
/// `compose.yml` and its override file. If there are none, the request stays without files.
pub fn add_default_files(request: &mut Request, files: &dyn FileReader) {
    let directory = project_directory(request);

    request.files = named_by_variable(request, files);
    if !request.files.is_empty() {
        keep_env_file_of(&directory, request, files);
        return;
    }

    let first_of = |names: [&str; 4]| {
        let mut paths = names.into_iter().map(|it| directory.join(it));
        paths.find(|it| exists(it, files))
    };
    if let Some(main) = first_of(MAIN_FILES) {
        request.files.push(main);
        request.files.extend(first_of(OVERRIDE_FILES));
    }
}

fn named_by_variable(request: &Request, files: &dyn FileReader) -> Vec<PathBuf> {
    // An invalid `.env` may belong to another program. If there is a project, its load reports it.
    let Ok(context) = context_of_project(&mut Loader::new(request, files), request) else {
        return Vec::new();
    };
    let variable = |name| context.environment.get(name).filter(|it| !it.is_empty());

    let Some(list) = variable("COMPOSE_FILE") else {
        return Vec::new();
    };
    let separator = variable("COMPOSE_PATH_SEPARATOR").unwrap_or(":");
    list.split(separator).map(PathBuf::from).collect()
}

/// `COMPOSE_FILE` can lead to another directory. Then the user's `.env` overrides the one there.
fn keep_env_file_of(directory: &Path, request: &mut Request, files: &dyn FileReader) {
    let of_project = project_directory(request);
    if of_project == directory || !request.env_files.is_empty() {
        return;
    }

    request.env_files = vec![of_project.join(".env"), directory.join(".env")];
    request.env_files.retain(|it| exists(it, files));
}

/// A file that cannot be read exists, so that it causes an error instead of being left out.
fn exists(path: &Path, files: &dyn FileReader) -> bool {
    files.read(path, 0) != Err(FileError::Missing)
}
