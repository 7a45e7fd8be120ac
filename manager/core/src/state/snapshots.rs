//! The list of snapshots on the nodes.
//!
//! The disks are the truth: whatever snapshot a node reports is listed, also one that this state
//! never asked for. So nothing stays hidden after a crash, an aborted move or a recovery of the
//! cluster. The list adds where each snapshot came from, and covers the nodes that are down.

use crate::state::State;
use crate::state::change::Change;
use crate::state::outcome::{Conflict, Event, Outcome};
use common::volume::snapshot::{SnapshotContent, SnapshotKind};
use common::volume::{VolumeHolderPhase, VolumeKind, VolumeName, VolumeOptions};
use common::{NodeId, SnapshotId, Timestamp, Version, WallTime};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// This keeps a hostile node from filling the state.
const SNAPSHOTS_PER_NODE_MAX: usize = 128;

/// An immutable state of a group of volumes, on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    pub id: SnapshotId,
    pub node: NodeId,
    pub volumes: BTreeSet<VolumeName>,
    pub kind: SnapshotKind,
    /// When the data was in this state, if that is known. It is shown, and decides nothing.
    pub time: Option<WallTime>,
    pub state: SnapshotState,
    /// When it entered its state, and in which log entry.
    pub since: Timestamp,
    pub version: Version,
}

/// Whether a snapshot is yet to be made, exists, or is being deleted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SnapshotState {
    /// The standby makes it after its next sync.
    Requested {
        standby: SnapshotId,
    },
    /// The node has yet to move the files out of the places of the volumes.
    InPlace,
    /// The node has yet to say what it has under this ID.
    Unreported,
    Complete(SnapshotContent),
    Removing,
}

/// A change to the list of snapshots.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SnapshotChange {
    /// Asks a standby for a snapshot of what it has after its next sync.
    Request {
        id: SnapshotId,
        standby: SnapshotId,
        kind: SnapshotKind,
    },
    /// The node has markers for volumes that the state doesn't show there. It was their primary in
    /// a time that either the state or the node's disk lacks.
    Archive {
        id: SnapshotId,
        node: NodeId,
        volumes: BTreeSet<VolumeName>,
    },
    /// The node has the snapshot.
    Record {
        id: SnapshotId,
        node: NodeId,
        content: SnapshotContent,
    },
    /// The node must delete the snapshot.
    Remove(SnapshotId),
    /// The node has deleted the snapshot, or had nothing to make it from.
    Drop { id: SnapshotId, base: Version },
}

impl From<SnapshotChange> for Change {
    fn from(change: SnapshotChange) -> Change {
        Change::Snapshot(change)
    }
}

impl Snapshot {
    pub fn content(&self) -> Option<&SnapshotContent> {
        match &self.state {
            SnapshotState::Complete(content) => Some(content),
            SnapshotState::Requested { .. }
            | SnapshotState::InPlace
            | SnapshotState::Unreported
            | SnapshotState::Removing => None,
        }
    }

    /// Whether it may have data, so that users see it.
    pub fn is_listed(&self) -> bool {
        !matches!(
            self.state,
            SnapshotState::Requested { .. } | SnapshotState::Removing
        )
    }
}

impl State {
    pub fn snapshot(&self, id: SnapshotId) -> Option<&Snapshot> {
        self.tables.replications.snapshots.get(&id)
    }

    pub fn snapshots(&self) -> impl Iterator<Item = &Snapshot> {
        self.tables.replications.snapshots.values()
    }

    /// Returns the listed snapshots that have the volume.
    pub fn snapshots_of<'a>(&'a self, volume: &VolumeName) -> impl Iterator<Item = &'a Snapshot> {
        self.snapshots()
            .filter(|it| it.is_listed() && it.volumes.contains(volume))
    }

    /// Returns the newest snapshot of the volume that no user has left behind.
    pub(crate) fn newest_snapshot(&self, volume: &VolumeName) -> Option<&Snapshot> {
        let epoch = self.volume(volume)?.epoch;
        let (snapshot, _) = self
            .snapshots()
            .filter_map(|it| Some((it, it.content()?.lineages.get(volume)?)))
            .filter(|(_, it)| it.epoch >= epoch && !it.branches.is_empty())
            .max_by_key(|(_, it)| it.rank())?;
        Some(snapshot)
    }

    pub(crate) fn snapshots_requested_from(
        &self,
        standby: SnapshotId,
    ) -> impl Iterator<Item = &Snapshot> {
        self.snapshots()
            .filter(move |it| it.state == SnapshotState::Requested { standby })
    }

    /// Whether the files in the places of the snapshot's volumes are still meant for it, and are
    /// not live data again.
    pub(crate) fn may_archive(&self, snapshot: &Snapshot) -> bool {
        let is_live = |volume: &VolumeName| {
            let arriving = self.operation_on(volume).filter(|it| it.step.installs());
            self.primary(volume) == Some(snapshot.node)
                || arriving.is_some_and(|it| it.target == snapshot.node)
        };
        snapshot.state == SnapshotState::InPlace && !snapshot.volumes.iter().any(is_live)
    }

    /// Whether a restore is copying the snapshot.
    pub(crate) fn is_snapshot_in_use(&self, id: SnapshotId) -> bool {
        self.volume_operations()
            .any(|it| it.restored_snapshot() == Some(id))
    }

    /// Whether the node may add a snapshot to the list.
    pub(crate) fn has_room_for_snapshot(&self, node: NodeId) -> bool {
        self.snapshots().filter(|it| it.node == node).count() < SNAPSHOTS_PER_NODE_MAX
    }
}

// Mutations: only `apply` calls these methods.
impl State {
    pub(crate) fn change_snapshot(&mut self, change: &SnapshotChange) -> Outcome {
        match change {
            SnapshotChange::Request { id, standby, kind } => {
                self.request_snapshot(*id, *standby, *kind)?;
            }
            SnapshotChange::Archive { id, node, volumes } => {
                self.archive_found_volumes(*id, *node, volumes)?;
            }
            SnapshotChange::Record { id, node, content } => {
                self.record_snapshot(*id, *node, content)?;
            }
            SnapshotChange::Remove(id) => {
                let snapshot = self.snapshot(*id).cloned().ok_or(Conflict::Outdated)?;
                self.check_snapshot_removable(&snapshot)?;
                self.store_snapshot(snapshot, SnapshotState::Removing);
            }
            SnapshotChange::Drop { id, base } => {
                let found = self.snapshot(*id).filter(|it| it.version == *base);
                let snapshot = found.cloned().ok_or(Conflict::Outdated)?;
                self.vacate_places(&snapshot);
                self.replications_mut().snapshots.remove(id);
            }
        }

        self.drop_unused_records();
        Ok(Event::VolumesChanged)
    }

    /// Orders the node to turn its files into a snapshot. They stay listed until it has.
    pub(super) fn archive_volumes(
        &mut self,
        id: SnapshotId,
        node: NodeId,
        volumes: &BTreeSet<VolumeName>,
        time: Option<WallTime>,
    ) {
        let snapshot = Snapshot {
            time,
            ..self.new_snapshot(id, node, volumes, SnapshotKind::FormerPrimary)
        };
        self.store_snapshot(snapshot, SnapshotState::InPlace);

        for name in volumes {
            self.add_holder(
                name,
                &VolumeOptions::default(),
                node,
                VolumeHolderPhase::Present,
            );
        }
    }

    pub(super) fn new_snapshot(
        &self,
        id: SnapshotId,
        node: NodeId,
        volumes: &BTreeSet<VolumeName>,
        kind: SnapshotKind,
    ) -> Snapshot {
        Snapshot {
            id,
            node,
            volumes: volumes.clone(),
            kind,
            time: None,
            state: SnapshotState::Unreported,
            since: self.clock().at,
            version: self.version(),
        }
    }

    pub(super) fn store_snapshot(&mut self, snapshot: Snapshot, state: SnapshotState) {
        let snapshot = Snapshot {
            state,
            since: self.clock().at,
            version: self.version(),
            ..snapshot
        };
        self.replications_mut()
            .snapshots
            .insert(snapshot.id, snapshot);
    }

    /// An operation may be waiting for disk space, so it only holds on to a snapshot that it
    /// restores, and to one whose files may still be in the places of its volumes.
    fn check_snapshot_removable(&self, snapshot: &Snapshot) -> Result<(), Conflict> {
        if snapshot.content().is_some() && !self.is_snapshot_in_use(snapshot.id) {
            return Ok(());
        }

        let mut volumes = snapshot.volumes.iter();
        volumes.try_for_each(|it| self.check_not_moving(it))?;
        if self.is_snapshot_in_use(snapshot.id) {
            return Err(Conflict::Outdated);
        }
        Ok(())
    }

    fn request_snapshot(
        &mut self,
        id: SnapshotId,
        standby: SnapshotId,
        kind: SnapshotKind,
    ) -> Result<(), Conflict> {
        let found = self.standby(standby).ok_or(Conflict::Outdated)?;
        if self.node_with_snapshot(id).is_some() {
            return Err(Conflict::IdTaken(id.to_string()));
        }

        let snapshot = self.new_snapshot(id, found.node, &found.volumes, kind);
        if kind == SnapshotKind::BeforeUpgrade {
            self.add_snapshot_to_points(&snapshot)?;
        }
        self.store_snapshot(snapshot, SnapshotState::Requested { standby });
        Ok(())
    }

    fn archive_found_volumes(
        &mut self,
        id: SnapshotId,
        node: NodeId,
        volumes: &BTreeSet<VolumeName>,
    ) -> Result<(), Conflict> {
        self.node(node).ok_or(Conflict::NoSuchNode(node))?;
        if !volumes.iter().all(|it| self.is_stray_on(node, it)) {
            return Err(Conflict::Outdated);
        }

        self.archive_volumes(id, node, volumes, None);
        Ok(())
    }

    fn record_snapshot(
        &mut self,
        id: SnapshotId,
        node: NodeId,
        content: &SnapshotContent,
    ) -> Result<(), Conflict> {
        let mut snapshot = match self.snapshot(id) {
            Some(known) if known.node == node && known.state != SnapshotState::Removing => {
                known.clone()
            }
            Some(_) => return Err(Conflict::Outdated),
            None => self.adopt_snapshot(id, node, content)?,
        };

        self.vacate_places(&snapshot);
        snapshot.time = content.time.or(snapshot.time);
        self.store_snapshot(snapshot, SnapshotState::Complete(content.clone()));
        Ok(())
    }

    /// Returns the record for a snapshot that the state doesn't know.
    fn adopt_snapshot(
        &mut self,
        id: SnapshotId,
        node: NodeId,
        content: &SnapshotContent,
    ) -> Result<Snapshot, Conflict> {
        self.node(node).ok_or(Conflict::NoSuchNode(node))?;
        let has_room = self.has_room_for_snapshot(node) && content.is_plausible();
        if !has_room || self.node_with_snapshot(id).is_some() {
            return Err(Conflict::Outdated);
        }

        let volumes = BTreeSet::from_iter(content.lineages.keys().cloned());
        for name in &volumes {
            self.add_record(name, &VolumeOptions::default());
        }

        let kind = if content.is_plain {
            SnapshotKind::FormerPrimary
        } else {
            SnapshotKind::FormerStandby
        };
        Ok(self.new_snapshot(id, node, &volumes, kind))
    }

    /// Records that the node has moved the files of its volumes into the snapshot.
    fn vacate_places(&mut self, snapshot: &Snapshot) {
        if !self.may_archive(snapshot) {
            return;
        }

        for name in &snapshot.volumes {
            // The node's list of named volumes may be outdated, and must not bring this one back.
            if name.kind() == VolumeKind::Named {
                self.order_removal(name, snapshot.node);
            } else {
                self.drop_holder(name, snapshot.node);
            }
        }
    }
}
