//! Keeps a source that has lost its data from erasing the replica too.
//!
//! After an unmount, the path of a volume leads to another folder, in which a database may even
//! have created new files. After a mistaken `rm`, it leads to the same folder without files.

use super::error::SendError;
use super::source::{FILE_SUFFIX, Source};
use crate::format::entry::Root;

/// Checks that each volume of the replica is still the folder from which it was copied.
pub(super) fn check_origins(protected: &[Root], sources: &[Source<'_>]) -> Result<(), SendError> {
    for root in protected.iter().filter(|it| it.has_files) {
        let name = volume_name(root);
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

pub(super) fn check_not_emptied(protected: &[Root], scanned: &[Root]) -> Result<(), SendError> {
    for root in scanned.iter().filter(|it| !it.has_files) {
        let had_files = |it: &Root| it.entry.name == root.entry.name && it.has_files;
        if protected.iter().any(had_files) {
            return Err(SendError::Emptied(volume_name(root)));
        }
    }
    Ok(())
}

fn volume_name(root: &Root) -> String {
    root.entry
        .display_name()
        .trim_end_matches(FILE_SUFFIX)
        .to_owned()
}
