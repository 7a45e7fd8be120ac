//! Keeps a sync from destroying data, and gives each snapshot its lineage.
//!
//! A replica follows only volumes that descend from what it has. These checks are exact. They don't
//! look at what the files contain, so a replica does follow a mistaken `rm`.

use super::error::SendError;
use super::source::Source;
use crate::format::entry::{Manifest, Root};
use crate::marker;
use common::volume::lineage::Lineage;
use std::path::PathBuf;

/// The markers in which a sender counts its commits.
#[derive(Clone, Debug, Default)]
pub struct Markers {
    /// There is a file for each volume, or none at all for a replica that serves only one copy.
    pub files: Vec<PathBuf>,
    /// These two are explained in [`Author`](common::volume::lineage::Author).
    pub run: u64,
    pub epoch: u64,
}

impl Markers {
    /// Checks that each volume descends from what the replica has of it.
    pub(super) fn check(
        &self,
        replica: &Manifest,
        sources: &[Source<'_>],
    ) -> Result<(), SendError> {
        for (position, root) in replica.roots.iter().enumerate() {
            if !root.is_empty() {
                let lineage = replica.lineages.get(position).cloned();
                self.check_volume(root, &lineage.unwrap_or_default(), sources)?;
            }
        }
        Ok(())
    }

    /// Counts a snapshot, and returns the lineage of each volume. `stamps` are their sums, if
    /// nothing writes to them.
    ///
    /// The markers are written before the replica commits, so that can only be ahead of them if
    /// they have gone back in time.
    pub(super) fn count(&self, sources: &[Source<'_>], stamps: Option<&[u64]>) -> Vec<Lineage> {
        let mut lineages = Vec::new();
        for (position, (file, source)) in self.files.iter().zip(sources).enumerate() {
            let author = marker::author(self.run, self.epoch);
            let files = stamps.map(|it| marker::fingerprint(source, it[position]));
            let counted = marker::update(file, source, |it| it.count_snapshot(author, files));

            // A failing SD card becomes read-only, and then its data needs the copy most.
            lineages.push(counted.unwrap_or_else(|_| {
                let last = marker::read(file, source)
                    .ok()
                    .flatten()
                    .unwrap_or_default();
                last.lineage.with_uncounted_writes(self.run, author.branch)
            }));
        }
        lineages
    }

    /// Records that the volumes still equal the replica, and that any write will change `stamps`.
    pub(super) fn confirm(&self, replica: &Manifest, sources: &[Source<'_>], stamps: &[u64]) {
        let volumes = self.files.iter().zip(sources);
        for ((file, source), (lineage, stamps)) in volumes.zip(replica.lineages.iter().zip(stamps))
        {
            if !source.has_reliable_stamps {
                continue;
            }

            let files = marker::fingerprint(source, *stamps);
            // Without this record, the files would later be kept although they are an ancestor.
            drop(marker::update(file, source, |it| {
                it.confirm(lineage, files)
            }));
        }
    }

    fn check_volume(
        &self,
        root: &Root,
        lineage: &Lineage,
        sources: &[Source<'_>],
    ) -> Result<(), SendError> {
        let name = root.volume_name();
        let Some(source) = sources
            .iter()
            .find(|it| it.name.as_bytes() == *root.entry.name)
        else {
            return Err(SendError::Replaced(name));
        };

        let file = self.files.get(source.index as usize);
        let marker = match file {
            Some(file) => marker::read(file, source)?,
            None => None,
        };
        let is_read_only = file.is_some_and(|it| marker::is_read_only(it));
        let lineage = lineage.required_of_primary(self.run, is_read_only);
        let is_same_folder = source.origin() == root.origin;

        // After a move, the marker vouches for another folder.
        if marker
            .as_ref()
            .is_some_and(|it| lineage.is_ancestor_of(&it.lineage))
        {
            Ok(())
        } else if !is_same_folder && (marker.is_none() || lineage.branches.is_empty()) {
            Err(SendError::Replaced(name))
        } else if lineage.branches.is_empty() {
            // No marker could be written when the replica got its snapshot.
            Ok(())
        } else {
            Err(SendError::WentBack(name))
        }
    }
}
