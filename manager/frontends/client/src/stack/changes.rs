//! Notices edits of the files that a deployment reads.
//!
//! It compares sizes and times. That needs no watch for each directory, and works on network file
//! systems too.

use super::ComposeFiles;
use super::builds::open_context;
use crate::connection::Client;
use common::container::{Access, MountSource};
use compose::Loaded;
use compose::model::Content;
use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// The files of a stack at one moment. Two snapshots differ if a file was edited between them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FilesSnapshot {
    /// The Compose files with their variables filled in, or else their errors.
    text: String,
    /// The path, size and time of each other file.
    files: Vec<(PathBuf, u64, (i64, i64))>,
}

impl Client {
    pub fn snapshot_files(&self, files: &ComposeFiles) -> FilesSnapshot {
        match self.silent().load_compose_files(files) {
            Ok(loaded) => FilesSnapshot::of(&loaded),
            Err(error) => FilesSnapshot {
                text: error.to_string(),
                files: Vec::new(),
            },
        }
    }
}

impl FilesSnapshot {
    fn of(loaded: &Loaded) -> FilesSnapshot {
        let project = &loaded.project;
        let mut snapshot = FilesSnapshot {
            text: loaded.render(),
            files: Vec::new(),
        };

        for config in project.configs.values().chain(project.secrets.values()) {
            if let Some(Content::File(path)) = &config.content {
                snapshot.add_tree(path, fs::metadata(path));
            }
        }

        for service in project.services.values() {
            // Tasks write to the other mounts, which is no reason to deploy.
            for mount in &service.mounts {
                if let MountSource::Bind(bind) = &mount.source
                    && bind.is_relative
                    && mount.access == Access::ReadOnly
                {
                    snapshot.add_tree(Path::new(&bind.path), fs::metadata(&bind.path));
                }
            }

            if let Some(Ok(context)) = service.build.as_ref().map(open_context) {
                snapshot.text += &String::from_utf8_lossy(&context.dockerfile_text);
                for (path, metadata) in context.files.iter().filter(|(_, it)| !it.is_dir()) {
                    snapshot.add(path, metadata);
                }
            }
        }
        snapshot
    }

    /// Leaves out what it cannot read: the deployment reports that.
    fn add_tree(&mut self, path: &Path, metadata: std::io::Result<Metadata>) {
        let Ok(metadata) = metadata else {
            return;
        };
        if !metadata.is_dir() {
            return self.add(path, &metadata);
        }

        for entry in fs::read_dir(path).into_iter().flatten().flatten() {
            self.add_tree(&entry.path(), entry.metadata());
        }
    }

    fn add(&mut self, path: &Path, metadata: &Metadata) {
        // Unlike the time of modification, this one also changes with the permissions.
        let changed = (metadata.ctime(), metadata.ctime_nsec());
        self.files.push((path.to_owned(), metadata.len(), changed));
    }
}
