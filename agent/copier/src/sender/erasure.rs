//! Keeps a source that has lost its data from erasing the replica too.
//!
//! After an unmount, the path of a volume leads to another folder, in which a database may even
//! have created new files. [`crate::census`] notices a mistaken `rm`.

use super::error::SendError;
use super::generation::{self, Descent};
use super::source::Source;
use crate::format::entry::{Manifest, Root};
use std::path::PathBuf;

/// Checks that each volume of the replica is still the folder from which it was copied.
pub(super) fn check_origins(protected: &[Root], sources: &[Source<'_>]) -> Result<(), SendError> {
    for root in protected.iter().filter(|it| it.census.files > 0) {
        let name = root.volume_name();
        let is_its_source = |it: &&Source<'_>| it.name.as_bytes() == *root.entry.name;
        let Some(source) = sources.iter().find(is_its_source) else {
            return Err(SendError::Omitted(name));
        };
        if source.origin() != root.origin {
            return Err(SendError::Replaced(name));
        }
    }
    Ok(())
}

/// Checks that the replica has no files from a time that the source does not know.
pub(super) fn check_not_older(
    replica: &Manifest,
    sources: &[Source<'_>],
    generation_files: &[PathBuf],
) -> Result<(), SendError> {
    let has_files = replica.roots.iter().any(|it| it.census.files > 0);
    if !has_files {
        return Ok(());
    }

    match generation::descent(generation_files, replica.generation)? {
        Descent::Complete => return Ok(()),
        // The volumes on the other disks have lost nothing.
        Descent::DiskMissing => check_origins(&replica.roots, sources)?,
        // A card that was cloned file by file has other folders, but is an old image all the same.
        Descent::Broken => {}
    }

    let left = replica.roots.iter().filter(|it| !it.is_split_off());
    Err(SendError::OlderThanReplica(
        left.map(Root::volume_name).collect(),
    ))
}
