//! Turns a standby or a snapshot into plain files. It needs no cluster, and changes neither.

use crate::install::{archived, copy_to, disk, staged};
use crate::{InstallError, Replica, ReplicaError, Volume};
use common::WallTime;
use common::time::calendar::rfc3339;
use common::volume::VolumeName;
use common::volume::snapshot::SnapshotContent;
use std::fs;
use std::path::{Path, PathBuf};

/// A shorter beginning of an ID could be the name of a volume.
const ID_PREFIX_MIN: usize = 4;

#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    #[error("this machine has no copy of {wanted}{}", list("it has these", copies))]
    NoCopy { wanted: String, copies: Vec<String> },
    #[error(
        "this machine has several copies of {wanted}{}",
        list("give one of these IDs", copies)
    )]
    SeveralCopies { wanted: String, copies: Vec<String> },
    #[error("cannot read {path} (this needs root)")]
    Unreadable {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    #[error("this standby is being synced: export an older snapshot, or stop skep on this machine")]
    InUse,
    #[error("the snapshot lacks {} (mount its disk)", .0.describe())]
    Lacks(VolumeName),
    #[error(transparent)]
    Replica(#[from] ReplicaError),
    #[error(transparent)]
    Install(#[from] InstallError),
}

/// The plain files that a replica was exported to, and the time that they are from.
#[derive(Debug)]
pub struct Exported {
    pub time: Option<WallTime>,
    /// Each volume has a folder or a file.
    pub paths: Vec<PathBuf>,
}

/// A replica on this machine's disk.
#[derive(Debug)]
pub struct FoundReplica {
    pub id: String,
    pub folder: PathBuf,
    pub content: SnapshotContent,
}

/// Gives access to the files of any snapshot, whether it is a replica or has ordinary folders.
#[derive(Debug)]
pub struct OpenSnapshot {
    folder: PathBuf,
    /// The checkout of a replica lasts only while that is open.
    checkout: Option<(Replica, PathBuf)>,
}

impl OpenSnapshot {
    pub fn open(folder: &Path) -> Result<OpenSnapshot, ReplicaError> {
        let checkout = match Replica::open(folder) {
            Ok(replica) => Some(replica.checkout().map(|path| (replica, path))?),
            Err(ReplicaError::Promoted(_)) => None,
            Err(error) => return Err(error),
        };

        let folder = folder.to_owned();
        Ok(OpenSnapshot { folder, checkout })
    }

    /// Returns `None` if the files are missing, as on a disk that isn't mounted.
    pub fn volume(&self, name: &str) -> Result<Option<Volume>, InstallError> {
        let path = match &self.checkout {
            Some((_, checkout)) => staged(checkout, name)?,
            None => archived(&self.folder, name)?,
        };

        let name = name.to_owned();
        Ok(path.map(|path| Volume { name, path }))
    }

    /// Deletes the checkout, whose hard links would keep files from being freed.
    pub fn close(self) -> Result<(), InstallError> {
        match &self.checkout {
            Some((_, checkout)) => fs::remove_dir_all(checkout).map_err(|it| disk(checkout, it)),
            None => Ok(()),
        }
    }
}

/// Copies all volumes of one replica into the new folder `to`. `replicas` has an entry for each
/// replica, and `wanted` is the name of such an entry, or of a volume. For a volume, one replica
/// must descend from all others.
pub fn export(replicas: &Path, wanted: &str, to: &Path) -> Result<Exported, ExportError> {
    let found = find(replicas, wanted)?;

    let snapshot = match OpenSnapshot::open(&found.folder) {
        Err(ReplicaError::InUse(_)) => return Err(ExportError::InUse),
        opened => opened?,
    };

    let to = fs::create_dir(to)
        .and_then(|()| fs::canonicalize(to))
        .map_err(|it| disk(to, it))?;
    let mut paths = Vec::new();
    for (position, name) in found.content.lineages.keys().enumerate() {
        let path = to.join(name.as_str().trim_start_matches('/'));
        let volume = snapshot.volume(&position.to_string())?;
        copy_to(
            &found.folder,
            volume.ok_or_else(|| ExportError::Lacks(name.clone()))?,
            &path,
        )?;
        paths.push(path);
    }
    snapshot.close()?;

    let time = found.content.time;
    Ok(Exported { time, paths })
}

/// Returns the replicas that have an entry in this folder.
pub fn list_replicas(replicas: &Path) -> Result<Vec<FoundReplica>, ExportError> {
    let entries = match fs::read_dir(replicas) {
        Ok(entries) => Some(entries),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => None,
        Err(source) => {
            return Err(ExportError::Unreadable {
                path: replicas.to_owned(),
                source,
            });
        }
    };

    let mut all = Vec::new();
    for entry in entries.into_iter().flatten().flatten() {
        if let Ok(folder) = fs::canonicalize(entry.path())
            && let Ok(Some(content)) = Replica::describe(&folder)
        {
            all.push(FoundReplica {
                id: entry.file_name().display().to_string(),
                content,
                folder,
            });
        }
    }

    Ok(all)
}

fn find(replicas: &Path, wanted: &str) -> Result<FoundReplica, ExportError> {
    let (mut matching, others): (Vec<FoundReplica>, Vec<FoundReplica>) =
        list_replicas(replicas)?.into_iter().partition(|it| {
            wanted.len() >= ID_PREFIX_MIN && it.id.starts_with(wanted)
                || it
                    .content
                    .lineages
                    .keys()
                    .any(|name| name.as_str() == wanted)
        });

    let is_newest = |found: &FoundReplica| {
        let mut rest = matching.iter().filter(|it| it.id != found.id);
        rest.all(|it| it.content.is_ancestor_of(&found.content))
    };

    let wanted = wanted.to_owned();
    match matching.iter().position(is_newest) {
        Some(position) => Ok(matching.swap_remove(position)),
        None if matching.is_empty() => Err(ExportError::NoCopy {
            wanted,
            copies: others.iter().map(describe).collect(),
        }),
        None => Err(ExportError::SeveralCopies {
            wanted,
            copies: matching.iter().map(describe).collect(),
        }),
    }
}

fn describe(found: &FoundReplica) -> String {
    let mut facts = Vec::from_iter(found.content.lineages.keys().map(ToString::to_string));
    facts.extend(
        found
            .content
            .time
            .map(|it| format!("as of {}", rfc3339(it))),
    );
    format!("{} ({})", found.id, facts.join(", "))
}

fn list(introduction: &str, copies: &[String]) -> String {
    if copies.is_empty() {
        return String::new();
    }
    format!("; {introduction}: {}", copies.join(", "))
}
