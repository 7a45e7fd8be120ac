//! The disks of the nodes. The real orders and the real markers decide what happens on them. The
//! copier has tests of its own for files, so a copy takes one step here.

use super::Life;
use super::steps::DiskFault;
use crate::{agent, engine};
use agent_core::replication;
use common::volume::lineage::{Author, Fingerprint, Lineage, Marker};
use common::volume::primary_report::DiskFailure;
use common::volume::replication::{
    FailureKind, ReplicationFailure, ReplicationOrder, ReplicationReport, ReplicationReports,
    ReplicationWork, RestoreSource, SyncTime,
};
use common::volume::snapshot::SnapshotContent;
use common::volume::{VolumeKind, VolumeName};
use common::{NodeId, SnapshotId, WallTime};
use manager_core::leader::{Input, SessionId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The start of a failure's text. The name of a volume follows.
pub(super) const OCCUPIED: &str = "the new node has other data at ";

/// The rows of each volume.
pub(super) type Rows = BTreeMap<VolumeName, Vec<u32>>;

/// The files in the place of a volume.
#[derive(Debug, Clone, Default)]
pub(super) struct Data {
    pub(super) rows: Vec<u32>,
    /// When a file last changed. A database also changes files without adding a row.
    pub(super) changed_at: u64,
    /// The database has a write-ahead log, which it deletes when it stops.
    pub(super) has_log: bool,
    pub(super) marker: Option<Marker>,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Card {
    pub(super) places: BTreeMap<VolumeName, Data>,
    pub(super) snapshots: BTreeMap<SnapshotId, Stored>,
    pub(super) fault: Option<DiskFault>,
    /// In an image, the machine's milestone at that time.
    pub(super) milestone: Option<common::Timestamp>,
    /// The paths that the engine does not see while the disk is missing.
    pub(super) unmounted: BTreeSet<String>,
    /// What is only in the memory of the agent, and the run of the agent that it belongs to.
    targets: BTreeMap<SnapshotId, Target>,
    agent_life: u64,
    sent: Option<(SessionId, ReplicationReports)>,
}

/// The folder of a standby or a snapshot.
#[derive(Debug, Clone, Default)]
pub(super) struct Stored {
    /// The volumes that have been installed are gone from here.
    pub(super) rows: Rows,
    pub(super) content: SnapshotContent,
    pub(super) has_begun_installing: bool,
    /// The files that the last sync has seen.
    fingerprints: Vec<Fingerprint>,
}

#[derive(Debug, Clone, Default)]
struct Target {
    order: Option<ReplicationOrder>,
    report: ReplicationReport,
    /// When it works on the order again.
    due_at: u64,
}

struct Failure(FailureKind, String);

impl Data {
    pub(super) fn fingerprint(&self) -> Fingerprint {
        Fingerprint(self.changed_at)
    }
}

impl Card {
    pub(super) fn add_row(&mut self, volume: &VolumeName, row: u32, now: u64) {
        let data = self.places.entry(volume.clone()).or_default();
        data.rows.push(row);
        data.changed_at = now;
        data.has_log = true;
    }

    fn has_data(&self, volume: &VolumeName) -> bool {
        self.places
            .get(volume)
            .is_some_and(|it| !it.rows.is_empty())
    }

    fn content(&self, id: SnapshotId) -> Option<SnapshotContent> {
        self.snapshots.get(&id).map(|it| it.content.clone())
    }
}

fn fail<T>(kind: FailureKind) -> Result<T, Failure> {
    Err(Failure(kind, "the copy has failed".to_owned()))
}

impl Life {
    pub(super) fn carry_out_orders(&mut self) {
        for node in Vec::from_iter(self.cards.keys().copied()) {
            self.follow_engine(node);
            if self.is_working(node) && self.world.one_in(2) {
                self.check_disk(node);
                self.carry_out_orders_on(node);
            }
        }
    }

    /// Deletes the data of the volumes that the agent has removed, and tells the engine which ones
    /// have files.
    fn follow_engine(&mut self, node: NodeId) {
        let existing = self.world.machine(node).engine.volumes();
        let card = self.cards.get_mut(&node).expect("each machine has a card");
        card.places.retain(|name, _| {
            name.kind() != VolumeKind::Named || existing.contains_key(name.as_str())
        });

        for (name, _) in card.places.iter().filter(|(_, it)| !it.rows.is_empty()) {
            if self
                .world
                .machine_mut(node)
                .engine
                .fill_volume(name.as_str())
            {
                agent::images_changed(&mut self.world, node);
            }
        }
    }

    /// The agent reports the volumes that it should send, and that no task could write to.
    fn check_disk(&mut self, node: NodeId) {
        let is_read_only = self.cards[&node].fault == Some(DiskFault::ReadOnly);
        let machine = self.world.machine_mut(node);
        let sent = machine
            .agent
            .replications
            .iter()
            .filter(|it| it.target != node)
            .flat_map(|it| &it.volumes);

        let mut failed = BTreeMap::new();
        for volume in sent {
            let name = &volume.name;
            if !machine.engine.has_data_of(volume) {
                failed.insert(name.clone(), DiskFailure::Missing);
            } else if is_read_only {
                failed.insert(name.clone(), DiskFailure::ReadOnly);
            }
        }
        machine.agent.primary.failed_volumes = failed;
    }

    pub(super) fn is_working(&self, node: NodeId) -> bool {
        let machine = self.world.machine(node);
        machine.has_power() && machine.frozen.is_none()
    }

    fn carry_out_orders_on(&mut self, node: NodeId) {
        let agent = &self.world.machine(node).agent;
        let agent_life = agent.life();
        let session = agent.session();
        let orders = Vec::from_iter(
            agent
                .replications
                .iter()
                .filter(|it| it.target == node)
                .cloned(),
        );

        let card = self.card(node);
        let mut targets = std::mem::take(&mut card.targets);
        if std::mem::replace(&mut card.agent_life, agent_life) != agent_life {
            targets.clear();
        }
        targets.retain(|id, _| orders.iter().any(|it| it.id == *id));

        let mut of_orders = BTreeMap::new();
        for order in &orders {
            let target = targets.entry(order.id).or_default();
            if target.order.as_ref() != Some(order) || target.due_at <= self.world.now {
                self.work(order, target);
            }
            of_orders.insert(order.id, target.report.clone());
        }
        self.card(node).targets = targets;

        if let Some(session) = session {
            self.report(node, session, of_orders);
        }
    }

    fn report(
        &mut self,
        node: NodeId,
        session: SessionId,
        of_orders: BTreeMap<SnapshotId, ReplicationReport>,
    ) {
        let card = self.card(node);
        let mut reports = ReplicationReports {
            of_orders,
            ..ReplicationReports::default()
        };

        if card.fault != Some(DiskFault::Missing) {
            for (id, stored) in &card.snapshots {
                if !reports.of_orders.contains_key(id) && !stored.has_begun_installing {
                    reports.unlisted.insert(*id, stored.content.clone());
                }
            }
            for (name, data) in &card.places {
                reports
                    .lineages
                    .extend(data.marker.clone().map(|it| (name.clone(), it.lineage)));
            }
        }

        let sent = Some((session, reports.clone()));
        if std::mem::replace(&mut card.sent, sent) == card.sent {
            return;
        }

        for synced in reports
            .of_orders
            .values_mut()
            .filter_map(|it| it.synced.as_mut())
        {
            synced.age = Some(Duration::from_millis(self.world.now - synced.wall.0));
        }
        self.world
            .send_to_leader(node, session, Input::Replications { session, reports });
    }

    fn work(&mut self, order: &ReplicationOrder, target: &mut Target) {
        target.order = Some(order.clone());
        let report = &mut target.report;
        replication::begin(report, order);

        let outcome = self.do_work(order);
        let ReplicationOrder { id, work, .. } = *order;
        self.world
            .trace_line(|| format!("{}: {id} {work:?}: {}", order.target, outcome.is_ok()));

        let now = self.world.now;
        let card = self.card(order.target);
        report.content = card
            .content(id)
            .filter(|_| card.fault != Some(DiskFault::Missing));

        let syncs = work == ReplicationWork::Sync;
        let stored_time = report.content.as_ref().and_then(|it| it.time);
        if outcome.is_ok() && (syncs || work == ReplicationWork::LastSync) {
            report.synced = Some(SyncTime {
                wall: WallTime(now),
                age: None,
            });
        } else if report.synced.is_none() || report.content.is_none() {
            report.synced = stored_time.map(|wall| SyncTime { wall, age: None });
        }

        let attempts = report.failure.take().map_or(0, |it| it.attempts) + 1;
        target.due_at = match outcome {
            Ok(()) => {
                report.is_done = true;
                if syncs {
                    now + common::time::millis(order.every)
                } else {
                    u64::MAX
                }
            }
            Err(Failure(kind, text)) => {
                report.failure = Some(ReplicationFailure {
                    kind,
                    text,
                    attempts,
                });
                now + 2_000
            }
        };
    }

    fn do_work(&mut self, order: &ReplicationOrder) -> Result<(), Failure> {
        use ReplicationWork::{Archive, Fetch, Install, Keep, LastSync, Pause, Remove, Sync};

        match (self.card(order.target).fault, order.work) {
            (None, _)
            | (Some(DiskFault::Full), Keep | Pause | Remove)
            | (Some(DiskFault::ReadOnly), Keep | Pause) => {}
            (Some(DiskFault::Full), _) => return fail(FailureKind::NoSpace),
            (Some(DiskFault::ReadOnly | DiskFault::Missing), _) => {
                return fail(FailureKind::Temporary);
            }
        }

        match order.work {
            Sync | LastSync => self.sync(order),
            Fetch => self.fetch(order),
            Install => self.install(order),
            Archive => self.archive(order),
            Pause | Keep => Ok(()),
            Remove => {
                self.card(order.target).snapshots.remove(&order.id);
                Ok(())
            }
        }
    }

    fn sync(&mut self, order: &ReplicationOrder) -> Result<(), Failure> {
        self.check_can_sync(order)?;
        let previous = self.cards[&order.target].snapshots.get(&order.id).cloned();
        if let Some(previous) = &previous {
            self.check_descent(order, previous)?;
        }

        let source = self.card(order.source);
        let mut next = Stored::default();
        for volume in &order.volumes {
            let data = source.places.entry(volume.name.clone()).or_default();
            next.rows.insert(volume.name.clone(), data.rows.clone());
            next.fingerprints.push(data.fingerprint());
        }

        let is_last = order.work == ReplicationWork::LastSync;
        match previous.filter(|it| it.fingerprints == next.fingerprints && !is_last) {
            Some(unchanged) => self.confirm_markers(order, &unchanged),
            None => {
                next.content = self.count_snapshot(order);
                self.card(order.target).snapshots.insert(order.id, next);
            }
        }

        let snapshots = &mut self.card(order.target).snapshots;
        for id in &order.snapshots {
            let latest = snapshots[&order.id].clone();
            snapshots.entry(*id).or_insert(latest);
        }
        Ok(())
    }

    /// A real source refuses a last sync while a container writes. This one does so only without an
    /// engine, so that the rules show whether the managers alone would prevent that.
    fn check_can_sync(&self, order: &ReplicationOrder) -> Result<(), Failure> {
        let target = &self.cards[&order.target];
        let mut volumes = order.volumes.iter();
        if let Some(blocked) =
            volumes.find(|it| replication::is_blocked(it, target.has_data(&it.name)))
        {
            let text = format!("{OCCUPIED}{}", blocked.name);
            return Err(Failure(FailureKind::UnsuitableTarget, text));
        }

        let source = self.world.machine(order.source);
        let is_last = order.work == ReplicationWork::LastSync;
        let can_send = source.agent.replications.iter().any(|sent| {
            sent.id == order.id
                && (sent.version == order.version || !is_last)
                && sent.volumes.iter().all(|it| source.engine.has_data_of(it))
        });
        let has_no_writer_left = is_last && !self.has_writer(order.source, order);
        let is_reachable = self.is_working(order.source)
            && self.has_disk(order.source)
            && self.world.reaches(order.source, order.target);

        let is_promoted = target.content(order.id).is_some_and(|it| it.is_plain);
        if can_send
            && is_reachable
            && !is_promoted
            && (source.engine.answers() || has_no_writer_left)
        {
            Ok(())
        } else {
            fail(FailureKind::Temporary)
        }
    }

    fn check_descent(&self, order: &ReplicationOrder, standby: &Stored) -> Result<(), Failure> {
        let source = &self.cards[&order.source];
        let run = self.world.machine(order.source).agent.life();
        let is_read_only = source.fault == Some(DiskFault::ReadOnly);

        for (name, lineage) in &standby.content.lineages {
            let data = source.places.get(name);
            let live = data.and_then(|it| it.marker.as_ref()).map(|it| &it.lineage);
            let required = lineage.required_of_primary(run, is_read_only);

            let has_something_to_lose =
                !standby.rows[name].is_empty() && !required.branches.is_empty();
            if has_something_to_lose && !live.is_some_and(|it| required.is_ancestor_of(it)) {
                return fail(FailureKind::Diverged);
            }
        }
        Ok(())
    }

    fn confirm_markers(&mut self, order: &ReplicationOrder, standby: &Stored) {
        let source = self.card(order.source);
        for (name, lineage) in &standby.content.lineages {
            let data = source.places.get_mut(name).expect("it was just synced");
            let files = data.fingerprint();
            if let Some(marker) = data.marker.as_mut().filter(|_| source.fault.is_none()) {
                marker.confirm(lineage, files);
            }
        }
    }

    fn count_snapshot(&mut self, order: &ReplicationOrder) -> SnapshotContent {
        let is_at_rest = !self.has_writer(order.source, order);
        let mut content = SnapshotContent {
            time: Some(WallTime(self.world.now)),
            size_bytes: 1,
            ..SnapshotContent::default()
        };

        for volume in &order.volumes {
            let author = self.author(order.source, order);
            let source = self.card(order.source);
            let data = source
                .places
                .get_mut(&volume.name)
                .expect("it was just synced");
            let mut marker = data.marker.clone().unwrap_or_default();

            let lineage = if source.fault == Some(DiskFault::ReadOnly) {
                marker
                    .lineage
                    .with_uncounted_writes(author.run, author.branch)
            } else {
                marker.count_snapshot(author, is_at_rest.then(|| data.fingerprint()));
                data.marker.insert(marker).lineage.clone()
            };
            content.lineages.insert(volume.name.clone(), lineage);
        }
        content
    }

    fn fetch(&mut self, order: &ReplicationOrder) -> Result<(), Failure> {
        let card = &self.cards[&order.target];
        let Some(restore) = order
            .restore
            .as_ref()
            .filter(|_| card.content(order.id).is_none() && order.may_fetch())
        else {
            return Ok(());
        };

        let (rows, lineages) = match &restore.source {
            RestoreSource::Backup(id) => (self.backups[id].clone(), BTreeMap::new()),
            RestoreSource::Snapshot(id) => match card.snapshots.get(id) {
                Some(stored) => (stored.rows.clone(), stored.content.lineages.clone()),
                None => return fail(FailureKind::UnsuitableTarget),
            },
        };

        let mut copy = Stored::default();
        copy.content.is_plain = true;
        for name in order.volumes.iter().map(|it| &it.name) {
            copy.rows
                .insert(name.clone(), rows.get(name).cloned().unwrap_or_default());
            copy.content.lineages.insert(
                name.clone(),
                lineages.get(name).cloned().unwrap_or_default(),
            );
        }
        self.card(order.target).snapshots.insert(order.id, copy);
        Ok(())
    }

    fn install(&mut self, order: &ReplicationOrder) -> Result<(), Failure> {
        let node = order.target;
        let card = &self.cards[&node];
        let mut names = Vec::from_iter(order.volumes.iter().map(|it| &it.name));
        names.retain(|it| !replication::leaves_alone(order, card.has_data(it)));
        if names.is_empty() {
            return Ok(());
        }

        self.fetch(order)?;
        let Some(stored) = self.cards[&node].snapshots.get(&order.id) else {
            return fail(FailureKind::UnsuitableTarget);
        };
        if stored.has_begun_installing {
            return Ok(());
        }
        if self.has_writer(node, order) || !self.world.machine(node).engine.answers() {
            return fail(FailureKind::Temporary);
        }
        if !order.keeps_existing() {
            self.take_files(order, order.id.of_displaced());
        }

        for name in names {
            let author = self.author(node, order);
            let changed_at = self.world.now;
            let card = self.card(node);
            let stored = card
                .snapshots
                .get_mut(&order.id)
                .expect("it was just found");
            stored.has_begun_installing = true;
            stored.content.is_plain = true;

            let lineage = stored.content.lineages[name].clone();
            let data = Data {
                rows: stored.rows.remove(name).expect("it has all volumes"),
                changed_at,
                has_log: false,
                marker: Some(Marker::of_installed(
                    lineage,
                    author,
                    Fingerprint(changed_at),
                )),
            };
            card.places.insert(name.clone(), data);
            self.world
                .machine_mut(node)
                .engine
                .add_volume(name.as_str());
        }
        agent::images_changed(&mut self.world, node);
        Ok(())
    }

    fn archive(&mut self, order: &ReplicationOrder) -> Result<(), Failure> {
        let node = order.target;
        if self.has_writer(node, order) || !self.world.machine(node).engine.answers() {
            return fail(FailureKind::Temporary);
        }

        if self.cards[&node]
            .content(order.id)
            .is_none_or(|it| it.is_plain)
        {
            self.take_files(order, order.id);
        }
        self.take_files(order, order.id.of_displaced());

        for volume in &order.volumes {
            self.card(node).places.remove(&volume.name);
            engine::remove_data(&mut self.world, node, volume.name.as_str());
        }
        Ok(())
    }

    /// Moves the volumes that a snapshot lacks from their places into it.
    fn take_files(&mut self, order: &ReplicationOrder, id: SnapshotId) {
        let branch = self.world.rng.next_u64() as u32;
        let card = self.card(order.target);
        let has_files = order.volumes.iter().any(|it| card.has_data(&it.name));
        if !has_files && !card.snapshots.contains_key(&id) {
            return;
        }

        let stored = card.snapshots.entry(id).or_default();
        stored.content.is_plain = true;
        stored.has_begun_installing = false;

        for name in order.volumes.iter().map(|it| &it.name) {
            if stored.rows.contains_key(name) {
                continue;
            }

            let data = card.places.remove(name);
            let state = |it: &Data| {
                it.marker
                    .clone()
                    .unwrap_or_default()
                    .state_of(it.fingerprint(), branch)
            };
            let lineage: Lineage = data.as_ref().map(state).unwrap_or_default();
            stored.content.lineages.insert(name.clone(), lineage);
            stored
                .rows
                .insert(name.clone(), data.unwrap_or_default().rows);
        }
    }

    fn has_writer(&self, node: NodeId, order: &ReplicationOrder) -> bool {
        let writers = self.world.machine(node).engine.writers();
        let mut mounts = writers.iter().flat_map(|it| &it.mounts);
        mounts.any(|mount| {
            order
                .volumes
                .iter()
                .any(|it| it.name.as_str() == mount.source)
        })
    }

    fn author(&mut self, node: NodeId, order: &ReplicationOrder) -> Author {
        Author {
            run: self.world.machine(node).agent.life(),
            epoch: order.epoch,
            branch: self.world.rng.next_u64() as u32,
        }
    }
}
