//! A backup reads resting files in their place, and starts again if one of them has changed.

use std::path::{Path, PathBuf};

/// Each attempt reads all files of the group.
pub const ATTEMPTS_MAX: u32 = 3;
/// Copying this much costs less than the risk of reading the whole group once more.
const SMALL_BYTES: u64 = 1 << 30;

/// Whether the next attempt copies all files of a volume that has spoiled this one. Otherwise it
/// copies only those that no longer rest.
pub fn copies_whole(attempt: u32, in_place_bytes: u64, free_bytes: u64) -> bool {
    let has_room = in_place_bytes < free_bytes;
    has_room && (attempt > 1 || in_place_bytes <= SMALL_BYTES)
}

/// Whether a container with one of these mounts could put a symlink into the temporary copies.
pub fn is_exposed(copies: &Path, writable: &[PathBuf]) -> bool {
    writable
        .iter()
        .any(|it| copies.starts_with(it) || it.starts_with(copies))
}
