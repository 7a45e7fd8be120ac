//! The simulated world: a clock, an event queue, machines, a log, and the leaders.

use crate::agent;
use crate::alerts::Alerts;
use crate::background::BackgroundEvent;
use crate::bootstrap;
use crate::checks::{self, Rule, Violation};
use crate::compose;
use crate::databases::Ledger;
use crate::engine;
use crate::faults;
use crate::leader::LeaderProcess;
use crate::log::Log;
use crate::machine::Machine;
use crate::outages;
use crate::schedules::Schedules;
use crate::ticks;
use crate::watchdog;
use common::task::Slot;
use common::{IdGen, NodeId, TaskId, WallTime};
use manager_core::leader::{AgentCommand, Input, SessionId};
use manager_core::state::change::{Atomicity, Batch, Change};
use manager_core::state::outcome::Event;
use std::collections::{BTreeMap, BTreeSet};

/// How long there are faults and user requests.
const FAULTS_MS: u64 = 60_000;
/// How long the cluster then has to reach the desired state. A node that failed often gets new
/// tasks only after 300 s.
const RECOVERY_MS: u64 = 400_000;
/// How long nothing may be written after that.
const QUIET_MS: u64 = 20_000;
/// Every so many runs continue with outages of several nodes.
const RUNS_PER_OUTAGE: u64 = 6;
const STEPS_MAX: u64 = 2_000_000;
const DAY_MS: u64 = 24 * 3_600_000;

/// The wall clocks of the machines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WallClocks {
    Right,
    /// They differ by up to two days.
    Wrong,
}

pub(crate) struct World {
    pub(crate) now: u64,
    pub(crate) rng: IdGen,
    /// By time, then by the order in which the events were added.
    queue: BTreeMap<(u64, u64), SimEvent>,
    sequence: u64,
    pub(crate) machines: BTreeMap<NodeId, Machine>,
    /// The Raft voters.
    pub(crate) managers: Vec<NodeId>,
    pub(crate) log: Log,
    pub(crate) registry: Registry,
    pub(crate) leader: Option<LeaderProcess>,
    /// Has lost its quorum, but still serves its sessions, even beside a new leader.
    pub(crate) isolated_leader: Option<LeaderProcess>,
    /// Pairs of nodes that do not reach each other, the lower ID first.
    pub(crate) cut_links: BTreeSet<(NodeId, NodeId)>,
    pub(crate) last_leader: LastLeader,
    pub(crate) terms: u64,
    pub(crate) sessions: u64,
    /// Sessions that have lost a message. All later messages are lost too.
    pub(crate) broken: BTreeSet<SessionId>,
    /// The last start of every task.
    pub(crate) attempts: BTreeMap<TaskId, Attempt>,
    /// The tasks that a restore of the cluster has set back to before their placement.
    pub(crate) unplaced_by_restore: BTreeSet<TaskId>,
    /// The service name and slot of at-most-one tasks.
    pub(crate) at_most_one: BTreeMap<TaskId, (String, Slot)>,
    pub(crate) compose: Option<compose::Project>,
    pub(crate) ledger: Ledger,
    pub(crate) schedules: Schedules,
    /// The load that the replicas of the autoscaled service share.
    pub(crate) autoscaled_millicores: u32,
    pub(crate) alerts: Alerts,
    pub(crate) violations: Vec<Violation>,
    wall_clocks: WallClocks,
    trace: bool,
}

/// The registry from which engines pull images.
#[derive(Debug, Default)]
pub(crate) struct Registry {
    pub(crate) answers: bool,
    pub(crate) images: BTreeSet<String>,
}

#[derive(Debug)]
pub(crate) struct Attempt {
    pub(crate) node: NodeId,
    /// The run of the agent that started the task. `None`: that had ended before the engine acted.
    pub(crate) life: Option<u64>,
    pub(crate) is_removed_by_hand: bool,
}

/// How the last leader lost the leadership.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) enum LastLeader {
    #[default]
    None,
    /// It failed. Its last heartbeat was at `at`.
    Silent {
        node: NodeId,
        at: u64,
    },
    HandedOver {
        node: NodeId,
    },
}

#[derive(Debug)]
pub(crate) enum SimEvent {
    Fault,
    Election,
    LeaderWakes {
        term: u64,
    },
    LeaderGivesUp {
        term: u64,
    },
    ToLeader {
        term: u64,
        input: Input,
    },
    ProposalEnds {
        term: u64,
        batch: Batch,
    },
    Published {
        term: u64,
        events: Vec<Event>,
    },
    Background {
        term: u64,
        event: BackgroundEvent,
    },
    ToAgent {
        node: NodeId,
        session: SessionId,
        command: AgentCommand,
    },
    Agent {
        node: NodeId,
        life: u64,
        event: agent::Event,
    },
    Engine {
        node: NodeId,
        boot: u64,
        event: engine::Event,
    },
    Watchdog {
        node: NodeId,
    },
    Thaw {
        node: NodeId,
    },
    Second,
    SwitchReboot,
    LinkReturns {
        node: NodeId,
    },
}

impl World {
    pub(crate) fn new(seed: u64, wall_clocks: WallClocks, trace: bool) -> World {
        let mut world = World::empty(seed, wall_clocks, trace);
        let workers = world.rng.below(5);
        bootstrap::create_cluster(&mut world, bootstrap::MANAGERS, workers);
        world.after(100, SimEvent::Election);
        world.after(500, SimEvent::Fault);
        world.after(1_000, SimEvent::Second);
        outages::plan_random_outage(&mut world);
        world
    }

    /// For scripted tests: two workers, all images, and the time after the random faults.
    pub(crate) fn without_faults(seed: u64) -> World {
        World::with_nodes(seed, bootstrap::MANAGERS, 2)
    }

    pub(crate) fn with_nodes(seed: u64, managers: u64, workers: u64) -> World {
        let trace = crate::number("SKEP_SIM_SEED") == Some(seed);
        let mut world = World::empty(seed, WallClocks::Wrong, trace);
        world.now = FAULTS_MS;
        bootstrap::create_cluster(&mut world, managers, workers);
        world.registry.images = bootstrap::all_images();
        let with_volume = bootstrap::image_with_volume().full().to_owned();
        world.registry.images.insert(with_volume);
        world.after(100, SimEvent::Election);
        world
    }

    fn empty(seed: u64, wall_clocks: WallClocks, trace: bool) -> World {
        World {
            now: 0,
            rng: IdGen::from_seed(seed ^ 0x5eed),
            queue: BTreeMap::new(),
            sequence: 0,
            machines: BTreeMap::new(),
            managers: Vec::new(),
            log: Log::default(),
            registry: Registry::default(),
            leader: None,
            isolated_leader: None,
            cut_links: BTreeSet::new(),
            last_leader: LastLeader::None,
            terms: 0,
            sessions: 0,
            broken: BTreeSet::new(),
            attempts: BTreeMap::new(),
            unplaced_by_restore: BTreeSet::new(),
            at_most_one: BTreeMap::new(),
            compose: None,
            ledger: Ledger::default(),
            schedules: Schedules::default(),
            autoscaled_millicores: 0,
            alerts: Alerts::default(),
            violations: Vec::new(),
            wall_clocks,
            trace,
        }
    }

    pub(crate) fn started(&self) -> u64 {
        self.machines.values().map(|it| it.engine.started()).sum()
    }

    /// Equal for runs with the same decisions.
    pub(crate) fn fingerprint(&self) -> (u64, u64, u64) {
        (self.sequence, self.terms, self.started())
    }

    pub(crate) fn wall(&self, node: NodeId) -> WallTime {
        let days_off = match self.wall_clocks {
            WallClocks::Right => 1,
            WallClocks::Wrong => node.0 % 3,
        };
        WallTime(DAY_MS * (100 + days_off) + self.now)
    }

    /// Runs the phases with faults, recovery and silence. Returns the violations.
    pub(crate) fn run(&mut self) -> Vec<Violation> {
        self.run_until(FAULTS_MS);
        faults::end(self);
        self.run_until(FAULTS_MS + RECOVERY_MS);
        let settled = self.log.last_commit();
        self.run_until(FAULTS_MS + RECOVERY_MS + QUIET_MS);
        if self.violations.is_empty() {
            self.violations = checks::end::violations(self);
            if self.log.last_commit() != settled {
                self.report_violation(Rule::IdleIsQuiet, "an idle cluster writes".to_owned());
            }
        }
        if self.violations.is_empty() && self.one_in(RUNS_PER_OUTAGE) {
            outages::run_in_settled_cluster(self);
        }
        std::mem::take(&mut self.violations)
    }

    pub(crate) fn run_for(&mut self, millis: u64) {
        self.run_until(self.now + millis);
    }

    /// Whether there are still faults.
    pub(crate) fn is_faulty(&self) -> bool {
        self.now < FAULTS_MS
    }

    pub(crate) fn run_until(&mut self, end: u64) {
        let mut steps = 0;
        while let Some(entry) = self.queue.first_entry() {
            if entry.key().0 > end || !self.violations.is_empty() {
                break;
            }
            self.now = entry.key().0;
            let sim_event = entry.remove();
            self.process(sim_event);
            steps += 1;
            if steps > STEPS_MAX {
                self.report_violation(Rule::IdleIsQuiet, "too many events".to_owned());
            }
        }
        self.now = self.now.max(end);
    }

    /// The node whose programs process this event. While they are frozen, the event waits.
    fn processing_node(&self, sim_event: &SimEvent) -> Option<NodeId> {
        match sim_event {
            SimEvent::LeaderWakes { term }
            | SimEvent::LeaderGivesUp { term }
            | SimEvent::ToLeader { term, .. }
            | SimEvent::ProposalEnds { term, .. }
            | SimEvent::Background { term, .. }
            | SimEvent::Published { term, .. } => {
                self.leaders().find(|it| it.term == *term).map(|it| it.node)
            }
            SimEvent::ToAgent { node, .. } | SimEvent::Agent { node, .. } => Some(*node),
            SimEvent::Fault
            | SimEvent::Election
            | SimEvent::Second
            | SimEvent::SwitchReboot
            | SimEvent::LinkReturns { .. }
            | SimEvent::Engine { .. }
            | SimEvent::Watchdog { .. }
            | SimEvent::Thaw { .. } => None,
        }
    }

    pub(crate) fn thaw(&mut self, node: NodeId) {
        let held = self.machine_mut(node).frozen.take();
        held.into_iter().flatten().for_each(|it| self.process(it));
    }

    fn process(&mut self, sim_event: SimEvent) {
        if let Some(node) = self.processing_node(&sim_event)
            && let Some(held) = &mut self.machine_mut(node).frozen
        {
            held.push(sim_event);
            return;
        }
        match sim_event {
            SimEvent::Watchdog { node } => watchdog::check(self, node),
            SimEvent::Thaw { node } => self.thaw(node),
            SimEvent::Fault => faults::inject(self),
            SimEvent::Election => self.elect(),
            SimEvent::Second => ticks::tick(self),
            SimEvent::SwitchReboot => {
                let length = self.between(500, 20_000);
                outages::reboot_switch(self, length);
            }
            SimEvent::LinkReturns { node } => self.machine_mut(node).is_cut = false,
            SimEvent::LeaderWakes { term } => {
                self.as_leader_of(term, |it| it.with_leader(term, |_, _| Vec::new()));
            }
            SimEvent::LeaderGivesUp { term } => {
                drop(self.isolated_leader.take_if(|it| it.term == term))
            }
            SimEvent::ToLeader { term, input } => {
                self.as_leader_of(term, |it| it.deliver_to_leader(term, input));
            }
            SimEvent::ProposalEnds { term, batch } => self.proposal_ends(term, &batch),
            SimEvent::Published { term, events } => self.publish(term, events),
            SimEvent::Background { term, event } => self.background_event(term, event),
            SimEvent::ToAgent {
                node,
                session,
                command,
            } => {
                agent::on_command(self, node, session, command);
            }
            SimEvent::Agent { node, life, event } => agent::event(self, node, life, event),
            SimEvent::Engine { node, boot, event } => engine::event(self, node, boot, event),
        }
    }

    pub(crate) fn after(&mut self, delay: u64, sim_event: SimEvent) {
        self.sequence += 1;
        self.queue
            .insert((self.now + delay, self.sequence), sim_event);
    }

    pub(crate) fn report_violation(&mut self, rule: Rule, detail: String) {
        self.violations.push(Violation { rule, detail });
    }

    pub(crate) fn trace_line(&self, text: impl FnOnce() -> String) {
        if self.trace {
            use std::io::Write;
            drop(writeln!(std::io::stderr(), "{:>7} {}", self.now, text()));
        }
    }

    pub(crate) fn between(&mut self, least: u64, most: u64) -> u64 {
        least + self.rng.below(most - least + 1)
    }

    pub(crate) fn one_in(&mut self, of: u64) -> bool {
        self.rng.below(of) == 0
    }

    pub(crate) fn machine(&self, node: NodeId) -> &Machine {
        self.machines
            .get(&node)
            .expect("machines are never removed")
    }

    pub(crate) fn machine_mut(&mut self, node: NodeId) -> &mut Machine {
        self.machines
            .get_mut(&node)
            .expect("machines are never removed")
    }

    /// Commits the changes of a command. They are lost if there is no leader with a quorum.
    pub(crate) fn request(&mut self, changes: Vec<Change>) {
        let has_leader = self
            .leader
            .as_ref()
            .is_some_and(|it| self.has_quorum(it.node));
        if has_leader && !self.log.fails(self.now) {
            self.commit_unconditionally(changes);
        }
    }

    pub(crate) fn commit_unconditionally(&mut self, changes: Vec<Change>) {
        let batch = Batch::new(self.stamp(), Atomicity::AllOrNothing, changes);
        self.commit(&batch);
    }
}
