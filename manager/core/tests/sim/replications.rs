//! Moves and automatic failovers of a database, with faults at random steps.
//!
//! The rules look only at the disks: there are never two writers, a move loses no write, and a
//! failover loses only those after the last sync. The copier has tests of its own, so a copy takes
//! one step here.

use crate::checks::{self, Rule};
use crate::world::World;
use crate::{agent, faults, ticks};
use common::container::{Access, Mount, MountSource, VolumeMount};
use common::service::Mode;
use common::volume::replication::{
    Installation, PointTime, ReplicationFailure, ReplicationOrder, ReplicationReport,
    ReplicationWork,
};
use common::volume::standby::{FailoverMode, StandbyPolicy};
use common::volume::{HomeReason, VolumeName};
use common::{IdGen, NodeId, ReplicationId};
use manager_core::leader::Input;
use manager_core::planner::draft::Draft;
use manager_core::requests::replications;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const SEEDS: u64 = 40;
const VOLUME: &str = "rows";
const STEP_MS: u64 = 200;
const FAULTY_STEPS: u64 = 600;
/// A node that has failed often gets new tasks only after 300 s.
const RECOVERY_STEPS: u64 = 2_000;

/// The times of the writes that a disk has.
type Writes = BTreeSet<u64>;

#[derive(Debug, Clone, Default)]
struct Data {
    writes: Writes,
    /// A failover has installed it, so it may lack the writes after this time.
    complete_until: Option<u64>,
}

/// The copy of a replication on the disk of its target.
#[derive(Debug, Default)]
struct Copy {
    point: Option<(u64, Writes)>,
    installation: Option<Installation>,
    failures: u32,
}

struct Case {
    world: World,
    disks: BTreeMap<NodeId, Data>,
    copies: BTreeMap<ReplicationId, Copy>,
    acknowledged: Writes,
    /// How often the volume has got another home, for each reason.
    new_homes: Vec<HomeReason>,
    last_home: Option<NodeId>,
}

#[test]
fn moves_and_failovers_lose_no_more_than_they_may() {
    let seeds = match crate::number("SKEP_SIM_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..crate::number("SKEP_SIM_SEEDS").unwrap_or(SEEDS),
    };

    let mut new_homes = Vec::new();
    for seed in seeds.clone() {
        let _running = crate::Running { seed };
        let mut case = Case::deployed(seed);
        case.run();

        let violations: Vec<String> = case
            .world
            .violations
            .iter()
            .map(|it| it.to_string())
            .collect();
        assert!(
            violations.is_empty(),
            "seed {seed}: {}",
            violations.join("\n")
        );
        new_homes.extend(case.new_homes);
    }

    // Without moves and failovers, there would be no violations either.
    let count = |reason| new_homes.iter().filter(|it| **it == reason).count() as u64;
    let [moves, failovers] = [HomeReason::Move, HomeReason::Failover].map(count);
    let runs = seeds.end - seeds.start;
    assert!(
        moves >= runs / 2 && failovers >= runs / 20,
        "{moves} moves and {failovers} failovers in {runs} runs"
    );
}

impl Case {
    /// Every second run has a standby that takes over by itself.
    fn deployed(seed: u64) -> Case {
        let mut world = World::without_faults(seed);
        world.run_for(10_000);

        let mut spec = ticks::spec(&mut world, "db", Mode::Replicated { replicas: 1 });
        let task = Arc::make_mut(&mut spec.task);
        task.container.mounts.push(Mount {
            target: "/data".to_owned(),
            access: Access::ReadWrite,
            source: MountSource::Volume(VolumeMount {
                name: Some(VOLUME.to_owned()),
                ..VolumeMount::default()
            }),
        });
        if seed.is_multiple_of(2) {
            let policy = StandbyPolicy {
                failover: FailoverMode::Auto,
                failover_after: Duration::from_secs(1),
                ..StandbyPolicy::default()
            };
            task.standby_policies.insert(VOLUME.to_owned(), policy);
            task.at_most_one = true;
        }
        ticks::create(&mut world, spec);

        Case {
            world,
            disks: BTreeMap::new(),
            copies: BTreeMap::new(),
            acknowledged: Writes::new(),
            new_homes: Vec::new(),
            last_home: None,
        }
    }

    fn run(&mut self) {
        for _ in 0..FAULTY_STEPS {
            self.step();
            if self.world.one_in(25) {
                self.act_as_user();
            }
            if self.world.one_in(20) {
                let node = self.node_for_a_fault();
                faults::disturb_node(&mut self.world, node);
            }
        }

        faults::heal(&mut self.world);
        (0..RECOVERY_STEPS).for_each(|_| self.step());

        if self.world.violations.is_empty() {
            self.world.violations = checks::end::violations(&self.world);
        }
        if self.world.violations.is_empty() && self.writers().len() != 1 {
            let detail = "the database does not run".to_owned();
            self.world.report_violation(Rule::Replicas, detail);
        }
    }

    fn step(&mut self) {
        self.world.run_for(STEP_MS);
        self.write();

        let nodes: Vec<NodeId> = self.world.machines.keys().copied().collect();
        for node in nodes {
            if self.is_working(node) && self.world.one_in(3) {
                self.carry_out_orders(node);
            }
        }

        let volume = self.world.log.state().volume(&VolumeName::new(VOLUME));
        if let Some(home) = volume.and_then(|it| it.home)
            && self.last_home.replace(home.node) != Some(home.node)
        {
            self.new_homes.push(home.reason);
        }
    }

    /// The cluster has no other service.
    fn writers(&self) -> Vec<NodeId> {
        let machines = self.world.machines.values();
        let writers = machines.flat_map(|it| it.engine.running().map(|_| it.node));
        writers.collect()
    }

    fn write(&mut self) {
        let node = match self.writers()[..] {
            [] => return,
            [node] => node,
            ref nodes => {
                return self
                    .world
                    .report_violation(Rule::OneWriter, format!("{nodes:?}"));
            }
        };

        let data = self.disks.entry(node).or_default();
        if let Some(point) = data.complete_until.take() {
            self.acknowledged.retain(|it| *it <= point);
        }
        if data.writes.len() != self.acknowledged.len()
            || data.writes.last() != self.acknowledged.last()
        {
            let detail = format!(
                "{node} has {} writes, and {} were acknowledged",
                data.writes.len(),
                self.acknowledged.len()
            );
            self.world.report_violation(Rule::StartsWithItsData, detail);
        }

        data.writes.insert(self.world.now);
        self.acknowledged.insert(self.world.now);
    }

    fn act_as_user(&mut self) {
        let node = faults::any(&mut self.world).to_string();
        let is_cancelling = self.world.one_in(4);
        let mut ids = IdGen::from_seed(self.world.rng.next_u64());
        let Some(leader) = &self.world.leader else {
            return;
        };

        let state = leader.core.state();
        let changes = if is_cancelling {
            replications::cancel(state, VOLUME)
        } else {
            let mut unused = IdGen::from_seed(0);
            let draft = Draft::new(
                state,
                leader.core.reported(),
                self.world.stamp(),
                &mut unused,
            );
            replications::start_move(&draft, VOLUME, &node, &mut ids).map(|it| it.changes)
        };
        if let Ok(changes) = changes {
            self.world.request(changes);
        }
    }

    /// Most faults hit a node that takes part in a replication.
    fn node_for_a_fault(&mut self) -> NodeId {
        let replications = self.world.log.state().replications();
        let mut nodes: Vec<NodeId> = replications.flat_map(|it| [it.source, it.target]).collect();
        nodes.push(faults::any(&mut self.world));

        nodes[self.world.rng.below(nodes.len() as u64) as usize]
    }

    fn is_working(&self, node: NodeId) -> bool {
        let machine = self.world.machine(node);
        machine.has_power() && machine.frozen.is_none()
    }

    fn carry_out_orders(&mut self, node: NodeId) {
        let mut orders = self.world.machine(node).agent.replications.clone();
        orders.retain(|it| it.target == node);

        let reports: BTreeMap<_, _> = orders
            .iter()
            .map(|it| (it.id, self.carry_out(it)))
            .collect();
        if let Some(session) = self.world.machine(node).agent.session()
            && !reports.is_empty()
        {
            let input = Input::Replications { session, reports };
            self.world.send_to_leader(node, session, input);
        }
    }

    fn carry_out(&mut self, order: &ReplicationOrder) -> ReplicationReport {
        let is_installed = self
            .copies
            .entry(order.id)
            .or_default()
            .installation
            .is_some();
        let has_succeeded = match order.work {
            ReplicationWork::Keep | ReplicationWork::Remove => true,
            ReplicationWork::Finish | ReplicationWork::Promote if is_installed => true,
            ReplicationWork::Sync => self.sync(order),
            ReplicationWork::Finish => self.sync(order) && self.install(order),
            ReplicationWork::Promote => self.install(order),
            ReplicationWork::Download => unreachable!("no user restores a volume"),
        };

        let copy = self.copies.get_mut(&order.id).expect("it was added above");
        copy.failures = if has_succeeded { 0 } else { copy.failures + 1 };

        let result = match order.work {
            ReplicationWork::Remove => {
                copy.point = None;
                Some(copy.installation.clone().unwrap_or_default())
            }
            ReplicationWork::Finish | ReplicationWork::Promote => copy.installation.clone(),
            ReplicationWork::Sync | ReplicationWork::Keep | ReplicationWork::Download => None,
        };
        let point = copy.point.as_ref().map(|(at, _)| PointTime {
            wall: common::WallTime(*at),
            age: Some(Duration::from_millis(self.world.now - at)),
        });

        ReplicationReport {
            version: order.version,
            point,
            size_bytes: Some(1),
            has_caught_up: has_succeeded && order.work == ReplicationWork::Sync,
            failure: (!has_succeeded).then(|| ReplicationFailure {
                text: "the copy has failed".to_owned(),
                attempts: copy.failures,
                is_target_unsuitable: false,
                is_ahead_of_home: false,
            }),
            result,
            ..ReplicationReport::default()
        }
    }

    /// Unlike a real source, this one does not check that no container writes before the last
    /// sync. So the rules show whether the managers alone would prevent that.
    fn sync(&mut self, order: &ReplicationOrder) -> bool {
        let source = order.source;
        let mut orders = self.world.machine(source).agent.replications.iter();
        let has_order = orders.any(|it| it.id == order.id);
        if !has_order || !self.is_working(source) || !self.world.reaches(source, order.target) {
            return false;
        }

        let writes = self.disks.entry(source).or_default().writes.clone();
        let copy = self.copies.entry(order.id).or_default();
        copy.point = Some((self.world.now, writes));
        true
    }

    fn install(&mut self, order: &ReplicationOrder) -> bool {
        if self.writers().contains(&order.target) {
            return false;
        }
        let copy = self.copies.entry(order.id).or_default();
        let Some((at, writes)) = copy.point.take() else {
            return false;
        };

        let complete_until = (order.work == ReplicationWork::Promote).then_some(at);
        let data = Data {
            writes,
            complete_until,
        };
        let replaced = self.disks.insert(order.target, data);

        let volume = || VolumeName::new(VOLUME);
        copy.installation = Some(Installation {
            installed: [volume()].into(),
            set_aside: replaced.map(|_| volume()).into_iter().collect(),
        });
        self.world
            .machine_mut(order.target)
            .engine
            .add_volume(VOLUME);
        agent::images_changed(&mut self.world, order.target);
        true
    }
}
