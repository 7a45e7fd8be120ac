//! Snapshots: immutable states of a whole group of volumes, each on one node.

use super::VolumeName;
use super::lineage::{Lineage, Rank, Relation};
use crate::{IdGen, SnapshotId, WallTime};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// These two keep a hostile node from filling the state.
const VOLUMES_MAX: usize = 64;
const NAME_BYTES_MAX: usize = 1_024;

/// What a node has on its disk about a snapshot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotContent {
    /// The state of each volume. A path inside another one is left out.
    pub lineages: BTreeMap<VolumeName, Lineage>,
    /// The time on the node's clock. It is shown to users, and decides nothing.
    pub time: Option<WallTime>,
    pub size_bytes: u64,
    /// The snapshot consists of ordinary folders, so it can't receive changes as a standby.
    pub is_plain: bool,
}

string_enum! {
    /// Where a snapshot came from.
    pub enum SnapshotKind {
        Daily = "daily",
        BeforeUpgrade = "before upgrade",
        FormerPrimary = "former primary",
        FormerStandby = "former standby",
    }
}

impl SnapshotContent {
    /// `later` returns the state to compare a volume with, if that is known.
    pub fn relation_to<'a>(&self, later: impl Fn(&VolumeName) -> Option<&'a Lineage>) -> Relation {
        let of_volume = |(volume, lineage): (&VolumeName, &Lineage)| match later(volume) {
            Some(later) => lineage.relation_to(later),
            None => Relation::Unknown,
        };
        let relations = self.lineages.iter().map(of_volume);
        relations.max().unwrap_or(Relation::Unknown)
    }

    /// Whether an honest node can have reported this.
    pub fn is_plausible(&self) -> bool {
        let is_plausible = |(name, lineage): (&VolumeName, &Lineage)| {
            let name = name.as_str();
            name.len() <= NAME_BYTES_MAX
                && !name.contains(char::is_control)
                && lineage.is_plausible()
        };
        (1..=VOLUMES_MAX).contains(&self.lineages.len()) && self.lineages.iter().all(is_plausible)
    }

    pub fn is_ancestor_of(&self, later: &SnapshotContent) -> bool {
        self.relation_to(|it| later.lineages.get(it)) == Relation::Ancestor
    }

    pub fn has_same_data_as(&self, other: &SnapshotContent) -> bool {
        self.is_ancestor_of(other) && other.is_ancestor_of(self)
    }

    /// Sorts the snapshots of a group from the oldest to the newest.
    pub fn rank(&self) -> Vec<Rank> {
        self.lineages.values().map(Lineage::rank).collect()
    }

    pub fn epoch(&self) -> u64 {
        self.lineages.values().map(|it| it.epoch).max().unwrap_or(0)
    }
}

impl SnapshotId {
    /// Returns the ID for the files that are in the way when this snapshot is installed.
    #[must_use]
    pub fn of_displaced(self) -> SnapshotId {
        IdGen::from_seed(self.0).snapshot()
    }
}
