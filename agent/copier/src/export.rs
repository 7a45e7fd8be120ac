//! Turns a standby or a snapshot into plain files. It needs no cluster, and changes neither.

use crate::install::{copy_to, disk};
use crate::replica::layout;
use crate::{InstallError, Replica, ReplicaError};
use common::WallTime;
use common::time::calendar::rfc3339;
use common::volume::snapshot::SnapshotContent;
use std::fs;
use std::path::{Path, PathBuf};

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
    #[error("the copy is being synced: try again, or stop skep on this machine first")]
    InUse,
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

/// Copies all volumes of one replica into the new folder `to`. `replicas` has an entry for each
/// replica, and `wanted` is the name of such an entry, or of a volume. For a volume, one replica
/// must descend from all others.
pub fn export(replicas: &Path, wanted: &str, to: &Path) -> Result<Exported, ExportError> {
    let found = find(replicas, wanted)?;

    // The checkout lasts only while the replica is open.
    let replica = match Replica::open(&found.folder) {
        Err(ReplicaError::InUse(_)) => return Err(ExportError::InUse),
        Err(ReplicaError::Promoted(_)) => None,
        opened => Some(opened?),
    };
    let checkout = match &replica {
        Some(replica) => replica.checkout()?,
        None => found.folder.join(layout::PROMOTED),
    };

    let to = fs::create_dir(to)
        .and_then(|()| fs::canonicalize(to))
        .map_err(|it| disk(to, it))?;
    let mut paths = Vec::new();
    for (position, name) in found.content.lineages.keys().enumerate() {
        let path = to.join(name.as_str().trim_start_matches('/'));
        copy_to(&checkout, &position.to_string(), &path)?;
        paths.push(path);
    }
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
            it.id == wanted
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
