//! The commands of scenarios that concern the disks: markers, standbys and snapshots.
//!
//! The data of a volume is a number, which begins at 1. Snapshots report it as their size.
//!
//! ```text
//! write data      the volume gets the next number on its primary
//! b synced        the node carries out its orders; `b installed` is the same
//! b cut-off       its orders fail; also: full, too-busy
//! b many-files    like `synced`, with 100,000 files
//! b restarts      the agent reports only what is on its disk
//! a saves-image   a user copies the node's disk
//! a old-image     the node starts from that copy, or else with an empty disk
//! c has-removed-disk
//!                 the node has the disk of a node that was removed
//! b has-newer data
//!                 the node has been the primary since, in a time that the state lacks
//! work            the leader and all nodes that are up finish what they have to do
//! ```

use super::World;
use common::volume::VolumeName;
use common::volume::lineage::{Author, Fingerprint, Marker};
use common::volume::replication::{
    FailureKind, ReplicationFailure, ReplicationOrder, ReplicationReport, ReplicationReports,
    ReplicationWork, RestoreSource, SyncTime,
};
use common::volume::snapshot::SnapshotContent;
use common::{IdGen, NodeId, SnapshotId};
use manager_core::features::deployments;
use manager_core::state::replications::orders;
use std::collections::BTreeMap;
use std::time::Duration;

/// A failover and the first snapshot on the next standby take fewer rounds.
const WORK_ROUNDS: usize = 30;

#[derive(Default)]
pub(super) struct Disks {
    of_nodes: BTreeMap<NodeId, Disk>,
    images: BTreeMap<NodeId, Disk>,
    writes: u64,
    branches: u32,
}

#[derive(Clone, Default)]
struct Disk {
    run: u64,
    live: BTreeMap<VolumeName, Data>,
    snapshots: BTreeMap<SnapshotId, SnapshotContent>,
    reports: BTreeMap<SnapshotId, ReplicationReport>,
}

#[derive(Clone)]
struct Data {
    number: u64,
    marker: Marker,
}

impl World {
    /// Returns whether it is one of these commands.
    pub(super) fn disk_step(&mut self, words: &[&str]) -> bool {
        match words {
            ["write", volume] => {
                let volume = VolumeName::new(*volume);
                let primary = self.state.primary(&volume).expect("it has a primary");
                self.disks.writes += 1;
                self.disk(primary).data(&volume).number = 1 + self.disks.writes;
            }
            [
                node,
                outcome @ ("synced" | "installed" | "cut-off" | "full" | "too-busy" | "many-files"),
            ] => self.carry_out_orders(self.node(node).id, outcome),
            [node, "restarts"] => self.restart_agent(self.node(node).id),
            [node, "saves-image"] => {
                let node = self.node(node).id;
                let image = self.disk(node).clone();
                self.disks.images.insert(node, image);
            }
            [node, "old-image"] => {
                let node = self.node(node).id;
                let run = self.disk(node).run;
                let image = self.disks.images.remove(&node).unwrap_or_default();
                *self.disk(node) = Disk { run, ..image };
                self.restart_agent(node);
            }
            [node, "has-removed-disk"] => {
                let mut nodes = self.disks.of_nodes.keys();
                let removed = *nodes
                    .find(|it| self.state.node(**it).is_none())
                    .expect("a node");

                let node = self.node(node).id;
                *self.disk(node) = self.disk(removed).clone();
                self.restart_agent(node);
            }
            [node, "has-newer", volume] => {
                let volume = VolumeName::new(*volume);
                let primary = self.state.primary(&volume).expect("it has a primary");
                let mut data = self.disk(primary).data(&volume).clone();
                data.marker.count_snapshot(Author::default(), None);

                let node = self.node(node).id;
                self.disk(node).live.insert(volume, data);
                self.report_disk(node);
            }
            ["work"] => self.work(),
            _ => return false,
        }
        true
    }

    fn disk(&mut self, node: NodeId) -> &mut Disk {
        self.disks.of_nodes.entry(node).or_default()
    }

    fn work(&mut self) {
        for _ in 0..WORK_ROUNDS {
            let version = self.state.version();
            for node in Vec::from_iter(self.state.nodes().map(|it| it.id)) {
                if self.state.is_up(node) {
                    self.carry_out_orders(node, "synced");
                }
            }
            self.settle();

            for stack in Vec::from_iter(deployments::unfinished(&self.state).cloned()) {
                let mut ids = IdGen::from_seed(version.0);
                if let Some(step) = deployments::next_step(self.view(), &stack, &mut ids) {
                    self.commit(step.changes);
                }
            }
            if self.state.version() == version {
                return;
            }
        }
        panic!("the work does not end");
    }

    fn restart_agent(&mut self, node: NodeId) {
        let disk = self.disk(node);
        disk.run += 1;
        for report in disk.reports.values_mut() {
            let time = report.content.as_ref().and_then(|it| it.time);
            report.synced = time.map(|wall| SyncTime { wall, age: None });
        }
        self.report_disk(node);
    }

    fn carry_out_orders(&mut self, node: NodeId, outcome: &str) {
        let mut previous = std::mem::take(&mut self.disk(node).reports);

        for order in orders(&self.state, node) {
            if order.target != node {
                continue;
            }

            let mut report = previous.remove(&order.id).unwrap_or_default();
            if report.version != order.version || report.work != order.work {
                report.version = order.version;
                report.work = order.work;
                report.is_done = false;
                report.failure = None;
            }

            let attempts = report.failure.as_ref().map_or(0, |it| it.attempts) + 1;
            let result = self.carry_out(&order, outcome, &mut report);
            report.is_done |= result.is_ok() || outcome == "too-busy";
            report.failure = result.err().map(|(kind, text)| ReplicationFailure {
                kind,
                text: text.to_owned(),
                attempts,
            });
            report.content = self.disk(node).snapshots.get(&order.id).cloned();
            report.file_count = if outcome == "many-files" { 100_000 } else { 1 };
            self.disk(node).reports.insert(order.id, report);
        }
        self.report_disk(node);
    }

    fn carry_out(
        &mut self,
        order: &ReplicationOrder,
        outcome: &str,
        report: &mut ReplicationReport,
    ) -> Result<(), (FailureKind, &'static str)> {
        use ReplicationWork::{Archive, Fetch, Install, Keep, LastSync, Pause, Remove, Sync};

        match (order.work, outcome) {
            (Keep | Pause, _) => {}
            (Remove, _) => drop(self.disk(order.target).snapshots.remove(&order.id)),
            (_, "cut-off") => return Err((FailureKind::Temporary, "cannot reach the primary")),
            (_, "too-busy") => return Err((FailureKind::Temporary, "it needs a longer pause")),
            (_, "full") => return Err((FailureKind::NoSpace, "the disk is full")),
            (Sync | LastSync, _) => {
                self.sync(order)?;
                report.synced = Some(SyncTime {
                    wall: self.wall,
                    age: Some(Duration::ZERO),
                });
            }
            (Fetch, _) => self.fetch(order),
            (Install, _) if report.is_done => {}
            (Install, _) => self.install(order),
            (Archive, _) => self.archive(order, order.id),
        }
        Ok(())
    }

    fn sync(&mut self, order: &ReplicationOrder) -> Result<(), (FailureKind, &'static str)> {
        let previous = self.disk(order.target).snapshots.get(&order.id).cloned();
        for (name, lineage) in previous.iter().flat_map(|it| &it.lineages) {
            if !lineage.is_ancestor_of(&self.disk(order.source).data(name).marker.lineage) {
                return Err((FailureKind::Diverged, "the marker has gone back"));
            }
        }

        let mut content = SnapshotContent {
            time: Some(self.wall),
            ..SnapshotContent::default()
        };
        for volume in &order.volumes {
            let author = self.author(order.source, order);
            let data = self.disk(order.source).data(&volume.name);
            let files = Fingerprint(data.number);
            data.marker.count_snapshot(author, Some(files));

            let lineage = data.marker.lineage.clone();
            content.lineages.insert(volume.name.clone(), lineage);
            content.size_bytes = content.size_bytes.max(data.number);
        }

        let snapshots = &mut self.disk(order.target).snapshots;
        for id in &order.snapshots {
            snapshots.entry(*id).or_insert_with(|| content.clone());
        }
        snapshots.insert(order.id, content);
        self.report_disk(order.source);
        Ok(())
    }

    fn fetch(&mut self, order: &ReplicationOrder) {
        let Some(restore) = &order.restore else {
            return;
        };

        let snapshots = &mut self.disk(order.target).snapshots;
        let copy = match restore.source {
            RestoreSource::Snapshot(id) => snapshots[&id].clone(),
            RestoreSource::Backup(_) => SnapshotContent::default(),
        };
        snapshots.insert(order.id, copy);
    }

    fn install(&mut self, order: &ReplicationOrder) {
        self.fetch(order);
        self.archive(order, order.id.of_displaced());

        let author = self.author(order.target, order);
        let disk = self.disk(order.target);
        let content = disk.snapshots[&order.id].clone();
        for volume in &order.volumes {
            let number = content.size_bytes;
            let lineage = content.lineages.get(&volume.name).cloned();
            let marker =
                Marker::of_installed(lineage.unwrap_or_default(), author, Fingerprint(number));
            disk.live
                .insert(volume.name.clone(), Data { number, marker });
        }
        self.report_places(order);
    }

    fn archive(&mut self, order: &ReplicationOrder, id: SnapshotId) {
        let branch = self.author(order.target, order).branch;
        let disk = self.disk(order.target);

        for volume in &order.volumes {
            if let Some(data) = disk.live.remove(&volume.name) {
                let lineage = data.marker.state_of(Fingerprint(data.number), branch);
                let content = disk.snapshots.entry(id).or_default();
                content.lineages.insert(volume.name.clone(), lineage);
                content.size_bytes = content.size_bytes.max(data.number);
                content.is_plain = true;
            }
        }
        self.report_places(order);
    }

    /// The engine lists the volumes of the order that are in their places now.
    fn report_places(&mut self, order: &ReplicationOrder) {
        let node = order.target;
        let mut listed = self.reported.volumes_of(node).cloned().unwrap_or_default();
        for volume in &order.volumes {
            if self.disk(node).live.contains_key(&volume.name) {
                listed.entry(volume.name.to_string()).or_default();
            } else {
                listed.remove(volume.name.as_str());
            }
        }

        self.reported.set_volumes(node, listed);
        self.planner.on_volumes_reported(node);
    }

    fn author(&mut self, node: NodeId, order: &ReplicationOrder) -> Author {
        self.disks.branches += 1;
        Author {
            run: self.disk(node).run,
            epoch: order.epoch,
            branch: self.disks.branches,
        }
    }

    fn report_disk(&mut self, node: NodeId) {
        let disk = self.disk(node).clone();
        let mut unlisted = disk.snapshots;
        unlisted.retain(|id, _| !disk.reports.contains_key(id));

        let markers = disk.live.into_iter();
        let reports = ReplicationReports {
            of_orders: disk.reports,
            unlisted,
            lineages: markers
                .filter(|(_, it)| it.marker != Marker::default())
                .map(|(name, it)| (name, it.marker.lineage))
                .collect(),
        };

        let now = self.stamp();
        self.reported
            .set_replications(&self.state, node, reports, now);
        self.planner.on_replications_reported();
    }
}

impl Disk {
    fn data(&mut self, volume: &VolumeName) -> &mut Data {
        self.live.entry(volume.clone()).or_insert_with(|| Data {
            number: 1,
            marker: Marker::default(),
        })
    }
}
