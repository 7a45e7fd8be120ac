//! Notices a deletion that may still be under way.

use crate::format::entry::Root;
use serde_bytes::ByteBuf;
use std::collections::BTreeMap;
use std::time::Duration;

/// A large deletion has taken more files than this, and more than 2 % of its volume.
const LARGE_FILES: u64 = 20;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Deletion {
    Small,
    Large,
}

impl Deletion {
    /// Returns `None` unless a volume has fewer files than before, and has some left. Each volume
    /// counts alone, so that new files in another one hide nothing.
    pub(super) fn between(before: &[Root], now: &[Root]) -> Option<Deletion> {
        let files_now = count_files(now);

        let of_volume = |(name, files_before): (&ByteBuf, u64)| {
            let files = files_now
                .get(name)
                .filter(|it| (1..files_before).contains(it))?;
            if files_before - files > LARGE_FILES.max(files_before / 50) {
                Some(Deletion::Large)
            } else {
                Some(Deletion::Small)
            }
        };
        count_files(before).into_iter().filter_map(of_volume).max()
    }

    /// The deletion has ended if the number of files has not gone down for this long.
    pub(super) fn quiet_period(self) -> Duration {
        match self {
            Deletion::Small => Duration::from_secs(1),
            // A script or a file manager may pause between its batches.
            Deletion::Large => Duration::from_secs(10),
        }
    }
}

/// Returns the number of files by the name of their volume.
fn count_files(roots: &[Root]) -> BTreeMap<&ByteBuf, u64> {
    let mut counts = BTreeMap::new();
    for root in roots {
        counts.insert(&root.entry.name, root.census.files);
        counts.extend(
            root.inner
                .iter()
                .map(|it| (&it.entry.name, it.census.files)),
        );
    }
    counts
}
