//! The disks of the nodes. `agent_core::replication` decides what happens on them, and the copier's
//! census decides whether a volume has lost its content. The copier has tests of its own for files,
//! so a copy takes one step here.

use super::Life;
use super::steps::DiskFault;
use crate::agent;
use agent_core::replication::{self, OnDisk, Step};
use common::volume::home_report::DiskFailure;
use common::volume::replication::{
    Installation, Loss, PointTime, ReplicationFailure, ReplicationOrder, ReplicationReport, Rescue,
    Rescued,
};
use common::volume::{VolumeKind, VolumeName};
use common::{NodeId, ReplicationId, WallTime};
use copier::{Census, FileTimes, Generation, Recount};
use manager_core::leader::{Input, SessionId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A new database is nearly as large as one with some rows, like Postgres.
const FILES: u64 = 20;
const EMPTY_FILE_BYTES: u64 = 10_000;

/// The start of a failure's text. The name of a volume follows.
pub(super) const OCCUPIED: &str = "the new node has other data at ";

/// The content of a volume.
#[derive(Debug, Clone)]
pub(super) struct Data {
    pub(super) rows: Vec<u32>,
    /// When its files were created on this disk.
    pub(super) created_at: u64,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Card {
    /// Volumes and paths, also those that were set aside.
    pub(super) places: BTreeMap<VolumeName, Data>,
    pub(super) copies: BTreeMap<ReplicationId, Copy>,
    pub(super) fault: Option<DiskFault>,
    /// In an image, the machine's milestone at that time.
    pub(super) milestone: Option<common::Timestamp>,
    /// The paths that the engine does not see while the disk is missing.
    pub(super) unmounted: BTreeSet<String>,
    /// How often the node has sent to each copy.
    generations: BTreeMap<ReplicationId, Generation>,
    /// What is only in the memory of the agent, and the run of the agent that it belongs to.
    targets: BTreeMap<ReplicationId, Target>,
    agent_life: u64,
    session: Option<SessionId>,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Copy {
    pub(super) volumes: BTreeMap<VolumeName, Data>,
    pub(super) point_at: Option<u64>,
    generation: Generation,
    pub(super) is_promoted: bool,
    installation: Installation,
}

#[derive(Debug, Clone, Default)]
struct Target {
    report: ReplicationReport,
    /// When it works on the order again.
    due_at: u64,
}

enum Failure {
    Temporary,
    Unsuitable,
    Occupied(VolumeName),
    Loss(Loss),
}

fn recount(data: Option<&Data>, before: Census) -> Recount {
    let mut recount = Recount::after(before);
    if let Some(data) = data {
        for _ in 0..FILES {
            recount.add_file(
                EMPTY_FILE_BYTES + data.rows.len() as u64,
                FileTimes::at(data.created_at as i64),
            );
        }
    }
    recount
}

fn census(data: Option<&Data>) -> Census {
    recount(data, Census::default()).census()
}

impl Copy {
    fn size_bytes(&self) -> u64 {
        self.volumes.values().map(|it| census(Some(it)).bytes).sum()
    }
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

        for name in card.places.keys() {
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
        machine.agent.home.failed_volumes = failed;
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

        let mut has_news = std::mem::replace(&mut card.session, session) != session;
        let mut reports = BTreeMap::new();
        for order in &orders {
            let target = targets.entry(order.id).or_default();
            if target.report.version != order.version || target.due_at <= self.world.now {
                self.work(order, target);
                has_news = true;
            }

            if let Some(point) = &mut target.report.point {
                point.age = Some(Duration::from_millis(self.world.now - point.wall.0));
            }
            reports.insert(order.id, target.report.clone());
        }
        self.card(node).targets = targets;

        // The agent looks for these when it gets orders, which it does in each session.
        for (id, copy) in &self.cards[&node].copies {
            if !copy.volumes.is_empty() {
                reports.entry(*id).or_insert_with(|| ReplicationReport {
                    unlisted_volumes: copy.volumes.keys().cloned().collect(),
                    ..ReplicationReport::default()
                });
            }
        }

        if let Some(session) = session
            && has_news
        {
            self.world
                .send_to_leader(node, session, Input::Replications { session, reports });
        }
    }

    fn work(&mut self, order: &ReplicationOrder, target: &mut Target) {
        let report = &mut target.report;
        replication::begin(report, order);

        let card = self.card(order.target);
        let mut has_data = order
            .volumes
            .iter()
            .map(|it| card.places.contains_key(&it.name));
        let on_disk = OnDisk {
            is_promoted: card.copies.get(&order.id).is_some_and(|it| it.is_promoted),
            needs_nothing: has_data.all(|it| replication::leaves_alone(order, it)),
        };

        let steps = replication::steps(order, report, on_disk);
        let outcome = steps
            .iter()
            .try_for_each(|it| self.take_step(order, *it, report));
        self.world.trace_line(|| {
            format!(
                "{}: {} {steps:?}: {}",
                order.target,
                order.id,
                outcome.is_ok()
            )
        });

        let previous = report.failure.take();
        target.due_at = u64::MAX;
        match outcome {
            Ok(()) if steps.contains(&Step::KeepInSync) => {
                target.due_at = self.world.now + common::time::millis(order.every);
            }
            Ok(()) => {}
            Err(Failure::Loss(loss)) => report.loss = Some(loss),
            Err(failure) => {
                let text = if let Failure::Occupied(name) = &failure {
                    format!("{OCCUPIED}{name}")
                } else {
                    "the copy has failed".to_owned()
                };

                target.due_at = self.world.now + 2_000;
                report.failure = Some(ReplicationFailure {
                    text,
                    attempts: previous.map_or(0, |it| it.attempts) + 1,
                    is_target_unsuitable: !matches!(failure, Failure::Temporary),
                    is_repository_damaged: false,
                });
            }
        }
    }

    fn take_step(
        &mut self,
        order: &ReplicationOrder,
        step: Step<'_>,
        report: &mut ReplicationReport,
    ) -> Result<(), Failure> {
        match (self.card(order.target).fault, step) {
            (None, _)
            | (Some(DiskFault::Full), Step::Inspect | Step::ReportInstalled | Step::Delete)
            | (Some(DiskFault::ReadOnly), Step::Inspect | Step::ReportInstalled) => {}
            (Some(DiskFault::Full), _) => return Err(Failure::Unsuitable),
            (Some(DiskFault::ReadOnly | DiskFault::Missing), _) => return Err(Failure::Temporary),
        }

        match step {
            Step::Inspect => {
                let places = &self.card(order.target).places;
                let mut asides = order.volumes.iter().map(|it| it.name.kept_as(order.id));
                if order.is_set_aside && !asides.all(|it| places.contains_key(&it)) {
                    return Err(Failure::Unsuitable);
                }
            }
            Step::Rescue(rescue) => report.rescued = Some(self.rescue(order, rescue)),
            Step::KeepInSync | Step::SyncStopped => {
                self.sync(order)?;
                report.has_caught_up = true;
            }
            Step::Download => self.download(order),
            Step::Install => report.result = Some(self.install(order)?),
            Step::ReportInstalled => report.result = Some(self.copy(order).installation.clone()),
            Step::Confirm => report.result = Some(Installation::default()),
            Step::Delete => {
                let card = self.card(order.target);
                for volume in order.volumes.iter().filter(|_| order.is_set_aside) {
                    card.places.remove(&volume.name.kept_as(order.id));
                }
                report.result = Some(
                    card.copies
                        .remove(&order.id)
                        .unwrap_or_default()
                        .installation,
                );
            }
        }

        let copy = self.copy(order);
        let time = if order.is_set_aside {
            Some(0)
        } else {
            copy.point_at
        };
        report.point = time.map(|at| PointTime {
            wall: WallTime(at),
            age: None,
        });
        report.is_empty = time.is_none() && !copy.is_promoted;
        if copy.point_at.is_some() {
            report.size_bytes = Some(copy.size_bytes());
        }
        Ok(())
    }

    fn copy(&mut self, order: &ReplicationOrder) -> &mut Copy {
        self.card(order.target).copies.entry(order.id).or_default()
    }

    /// Unlike a real source, this one does not check that no container writes before the last
    /// sync. So the rules show whether the managers alone would prevent that.
    fn sync(&mut self, order: &ReplicationOrder) -> Result<(), Failure> {
        let places = &self.cards[&order.target].places;
        if let Some(blocked) = order
            .volumes
            .iter()
            .find(|it| replication::is_blocked(it, places.contains_key(&it.name)))
        {
            return Err(Failure::Occupied(blocked.name.clone()));
        }

        let source = self.world.machine(order.source);
        let mut orders_of_source = source.agent.replications.iter();
        let can_send = orders_of_source.any(|sent| {
            sent.id == order.id && sent.volumes.iter().all(|it| source.engine.has_data_of(it))
        });
        let is_reachable =
            self.is_working(order.source) && self.world.reaches(order.source, order.target);
        if !can_send || !is_reachable {
            return Err(Failure::Temporary);
        }

        let mut volumes = self.cards[&order.source].places.clone();
        volumes.retain(|name, _| order.volumes.iter().any(|it| it.name == *name));
        let generation = *self
            .card(order.source)
            .generations
            .entry(order.id)
            .or_default();

        let now = self.world.now;
        let copy = self.copy(order);
        let has_gone_back = !generation.descends_from(copy.generation) && !copy.volumes.is_empty();
        let is_lost = |name: &VolumeName| {
            has_gone_back || recount(volumes.get(name), census(copy.volumes.get(name))).shows_loss()
        };

        let lost = order
            .volumes
            .iter()
            .map(|it| it.name.clone())
            .filter(is_lost);
        let loss = Loss {
            volumes: lost.collect(),
            has_gone_back,
        };
        if !loss.volumes.is_empty() {
            return Err(Failure::Loss(loss));
        }

        let next = generation.next(copy.generation, now as u32);
        copy.volumes = volumes;
        copy.point_at = Some(now);
        copy.generation = next;
        self.card(order.source).generations.insert(order.id, next);
        Ok(())
    }

    fn rescue(&mut self, order: &ReplicationOrder, rescue: &Rescue) -> Rescued {
        // As on a real disk, a repeated rescue leaves a later point alone.
        if !self.card(order.target).copies.contains_key(&rescue.kept_as) {
            let copy = self.copy(order);
            let lost = copy
                .volumes
                .extract_if(.., |name, _| rescue.loss.volumes.contains(name));
            let new = Copy {
                volumes: lost.collect(),
                point_at: copy.point_at,
                ..Copy::default()
            };
            if rescue.loss.volumes.len() == order.volumes.len() {
                *copy = Copy::default();
            }
            self.card(order.target).copies.insert(rescue.kept_as, new);
        }

        let kept = &self.cards[&order.target].copies[&rescue.kept_as];
        Rescued {
            time: WallTime(kept.point_at.unwrap_or(0)),
            size_bytes: kept.size_bytes(),
        }
    }

    fn download(&mut self, order: &ReplicationOrder) {
        let restore = &order
            .restore
            .as_ref()
            .expect("only a restore downloads")
            .restore;
        let (_, saved) = self
            .snapshots
            .iter()
            .find(|(id, _)| *id == restore.snapshot)
            .expect("no snapshot expires")
            .clone();

        let copy = self.copy(order);
        if !copy.is_promoted {
            copy.volumes = saved;
            copy.is_promoted = true;
        }
    }

    fn install(&mut self, order: &ReplicationOrder) -> Result<Installation, Failure> {
        let node = order.target;
        let writers = self.world.machine(node).engine.writers();
        let mut mounts = writers.iter().flat_map(|it| &it.mounts);
        if mounts.any(|mount| {
            order
                .volumes
                .iter()
                .any(|it| it.name.as_str() == mount.source)
        }) {
            return Err(Failure::Temporary);
        }

        let created_at = self.world.now;
        let Card { places, copies, .. } = self.card(node);
        let copy = copies.entry(order.id).or_default();

        let mut asides = order.volumes.iter().map(|it| it.name.kept_as(order.id));
        let is_complete =
            copy.point_at.take().is_some() || asides.all(|it| places.contains_key(&it));
        if !is_complete && !copy.is_promoted {
            return Err(Failure::Unsuitable);
        }
        copy.is_promoted = true;

        let mut created = Vec::new();
        for name in order.volumes.iter().map(|it| &it.name) {
            if !copy.installation.installed.insert(name.clone()) {
                continue;
            }

            if let Some(in_the_way) = places.remove(name) {
                let aside = name.kept_as(order.id.of_set_aside());
                let earlier = places.insert(aside.clone(), in_the_way);
                assert!(earlier.is_none(), "{aside} is from an earlier installation");
                copy.installation.set_aside.insert(name.clone());
                created.push(aside);
            }

            if let Some(data) = copy
                .volumes
                .remove(name)
                .or_else(|| places.remove(&name.kept_as(order.id)))
            {
                places.insert(name.clone(), Data { created_at, ..data });
            }
            created.push(name.clone());
        }

        let installation = copy.installation.clone();
        for name in created {
            self.world
                .machine_mut(node)
                .engine
                .add_volume(name.as_str());
        }
        agent::images_changed(&mut self.world, node);
        Ok(installation)
    }
}
