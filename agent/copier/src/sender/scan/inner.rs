//! Counts the files of a volume that is a folder inside another one.

use crate::Recount;
use crate::format::entry::{Entry, InnerVolume, Kind, Root};
use crate::sender::source::Volume;
use rustix::fs::Statx;
use serde_bytes::ByteBuf;
use std::path::Path;

pub(super) struct InnerCount {
    volume: Volume,
    recount: Recount,
    /// It is `None` until the scan has found the folder.
    entry: Option<Entry>,
}

impl InnerCount {
    /// `outer` is the volume around this one, as the replica has it.
    pub(super) fn after(outer: Option<&Root>, volume: &Volume) -> InnerCount {
        let mut known = outer.iter().flat_map(|it| &it.inner);
        let previous = known.find(|it| it.entry.display_name() == volume.name);

        InnerCount {
            volume: volume.clone(),
            recount: Recount::after(previous.map(|it| it.census).unwrap_or_default()),
            entry: None,
        }
    }

    /// Call this for each entry of the outer volume.
    pub(super) fn add(&mut self, path: &Path, entry: &Entry, status: &Statx) {
        let is_folder = matches!(entry.kind, Kind::Folder(_));

        if is_folder && path == self.volume.path {
            self.entry = Some(Entry {
                name: ByteBuf::from(self.volume.name.as_bytes()),
                ..entry.clone()
            });
        } else if path.starts_with(&self.volume.path) {
            super::count(&mut self.recount, &entry.name, status);
        }
    }

    /// Returns the name of the volume if it has lost most of its content.
    pub(super) fn loss(&self) -> Option<String> {
        self.recount.shows_loss().then(|| self.volume.name.clone())
    }

    pub(super) fn found(&self) -> Option<InnerVolume> {
        Some(InnerVolume {
            entry: self.entry.clone()?,
            census: self.recount.census(),
        })
    }
}
