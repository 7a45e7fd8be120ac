//! A simulated agent: the real agent core between the simulated engine and network. It is driven as
//! the agent's own loop does.

mod offline;
mod peers;
mod watch;

pub(crate) use watch::{engine_lost, images_changed};

use crate::checks::{self, Rule};
use crate::engine;
use crate::machine::Membership;
use crate::watchdog;
use crate::world::{SimEvent, World};
use agent_core::container::{
    ContainerEvent, ContainerEventKind, ListedContainer, Operation, OperationFailure, Outcome,
};
use agent_core::lease::BootTime;
use agent_core::leased_state;
use agent_core::offline::OfflineRestarts;
use agent_core::pace::{Pace, Work};
use agent_core::reports::{Outbox, TaskReport};
use agent_core::start_check::StartCheck;
use agent_core::worker::{Action, AgentStart, Input as WorkerInput, Worker};
use common::node::overload::Overload;
use common::task::assignment::{AssignedTasks, AssignmentSet};
use common::volume::NamedVolumes;
use common::volume::primary_report::PrimaryReport;
use common::volume::replication::ReplicationOrder;
use common::{NodeId, TaskId, Timestamp};
use manager_core::leader::{AgentCommand, Digests, Disconnect, Heartbeat, Input, SessionId};
use std::collections::{BTreeMap, BTreeSet};
use watch::Watch;

const HEARTBEAT_MS: u64 = 500;
const REPLY_TIMEOUT_MS: u64 = 1_500;
/// An engine that does not respond for this time counts as failed.
const ENGINE_TIMEOUT_MS: u64 = 2_000;
const LIST_LATER_MS: u64 = 5_000;
const CORES: usize = 4;

#[derive(Debug)]
pub(crate) enum Event {
    Listens {
        task: TaskId,
    },
    Connect,
    Heartbeat,
    /// Connect to the engine.
    Attach,
    EngineLost {
        watch: u64,
    },
    ListDue {
        watch: u64,
    },
    /// The engine creates the list of containers, which arrives later.
    Snapshot {
        watch: u64,
    },
    Listed {
        watch: u64,
        seen: Vec<ListedContainer>,
    },
    Container {
        watch: u64,
        event: ContainerEvent,
    },
    Images,

    Finished {
        task: TaskId,
        outcome: Outcome,
    },
}

#[derive(Debug)]
pub(crate) struct Agent {
    life: u64,
    worker: Worker,
    offline: OfflineRestarts,
    outbox: Outbox,
    pace: Pace,
    /// The tasks whose containers are being created or started.
    launching: BTreeSet<TaskId>,
    session: Option<Session>,
    /// `None` before the first complete assignments.
    assigned: Option<AssignedTasks>,
    heartbeats: u64,
    /// When each heartbeat was sent, by number.
    sent: BTreeMap<u64, u64>,
    watches: u64,
    watch: Option<Watch>,
    /// As reported by the engine. None before its first response.
    images: Option<BTreeSet<String>>,
    volumes: Option<NamedVolumes>,
    /// Volumes that the leader wants removed.
    volumes_to_remove: BTreeSet<String>,
    /// The containers of the last list. None while there is no valid list.
    listed: Option<BTreeSet<TaskId>>,
    /// The paths for which the leader has last asked.
    inspected_paths: BTreeSet<String>,
    /// `crate::lives` carries them out.
    pub(crate) replications: Vec<ReplicationOrder>,
    /// The named volumes that it protects from prunes, once the leader has said which those are.
    pub(crate) volumes_in_use: Option<BTreeSet<String>>,
    pub(crate) primary: PrimaryReport,
    pub(crate) has_handed_over: bool,
    is_leaving: bool,
    /// Nodes that do not respond to this one.
    unresponsive_since: BTreeMap<NodeId, u64>,
}

#[derive(Debug)]
struct Session {
    id: SessionId,
    /// When the leader last replied to a heartbeat.
    replied: u64,
    sent_primary: PrimaryReport,
    /// Reports without an acknowledgement, by message number.
    unacknowledged: BTreeMap<u64, Vec<TaskReport>>,
}

impl Agent {
    pub(crate) fn new(life: u64, boot_mark: AgentStart) -> Agent {
        Agent {
            life,
            worker: Worker::new(boot_mark),
            offline: OfflineRestarts::new(Vec::new(), BootTime(0)),
            outbox: Outbox::default(),
            pace: Pace::new(CORES),
            launching: BTreeSet::new(),
            session: None,
            assigned: None,
            heartbeats: 0,
            sent: BTreeMap::new(),
            watches: 0,
            watch: None,
            images: None,
            volumes: None,
            volumes_to_remove: BTreeSet::new(),
            listed: None,
            inspected_paths: BTreeSet::new(),
            replications: Vec::new(),
            volumes_in_use: None,
            primary: PrimaryReport::default(),
            has_handed_over: false,
            is_leaving: false,
            unresponsive_since: BTreeMap::new(),
        }
    }

    pub(crate) fn start_check(&self, task: TaskId) -> Option<StartCheck> {
        StartCheck::of(self.worker.assignment(task)?, self.worker.assignments())
    }

    pub(crate) fn worker(&self) -> &Worker {
        &self.worker
    }

    pub(crate) fn life(&self) -> u64 {
        self.life
    }

    pub(crate) fn session(&self) -> Option<SessionId> {
        self.session.as_ref().map(|it| it.id)
    }

    pub(crate) fn watch(&self) -> Option<u64> {
        self.watch.as_ref().map(|it| it.id)
    }

    pub(crate) fn digests(&self) -> Digests {
        Digests {
            assignments: self.assigned.as_ref().map(AssignedTasks::digest),
            ..Digests::default()
        }
    }

    pub(crate) fn images(&self) -> Option<&BTreeSet<String>> {
        self.images.as_ref()
    }

    pub(crate) fn volumes(&self) -> Option<&NamedVolumes> {
        self.volumes.as_ref()
    }

    pub(crate) fn listed(&self) -> Option<&BTreeSet<TaskId>> {
        self.listed.as_ref()
    }

    /// Whether the agent has reported that this task has ended.
    pub(crate) fn has_ended(&self, task: TaskId) -> bool {
        let mut reports = self.worker.task_reports();
        reports.any(|it| it.task == task && it.observation.state.is_terminal())
    }

    fn operation_begun(&mut self, task: TaskId, operation: &Operation, now: u64) {
        let work = match operation {
            Operation::Create(_) => Work::Create,
            Operation::Start(_) | Operation::Restart(_) => Work::Start,
            Operation::Remove(_) => Work::Remove,
            Operation::Pull(_) | Operation::Stop(_) | Operation::StopQuickly(_) => return,
        };

        self.pace.begun(task, work, Timestamp(now));
        if work != Work::Remove {
            self.launching.insert(task);
        }
    }

    fn overload(&self, now: u64) -> Option<Overload> {
        Some(Overload {
            detail: self.pace.slowness(Timestamp(now))?,
            delayed_tasks: self.launching.clone(),
        })
    }

    /// The reports for a new leader that no leader has acknowledged.
    pub(crate) fn unacknowledged(&self) -> Vec<TaskReport> {
        let mut outbox = self.outbox.clone();
        outbox.resync([]);
        outbox.next_batch().map(|it| it.reports).unwrap_or_default()
    }
}

/// Starts or restarts the agent.
pub(crate) fn start(world: &mut World, node: NodeId) {
    offline::load(world, node);

    let life = world.machine(node).agent.life;
    for event in [Event::Attach, Event::Connect] {
        let delay = world.between(1, 300);
        world.after(delay, SimEvent::Agent { node, life, event });
    }
    world.after(
        300 + HEARTBEAT_MS,
        SimEvent::Agent {
            node,
            life,
            event: Event::Heartbeat,
        },
    );
}

/// The leader loses the connection to the agent.
pub(crate) fn connection_lost(world: &mut World, node: NodeId) {
    if let Some(session) = world.machine(node).agent.session.as_ref().map(|it| it.id) {
        world.drop_session(session);
    }
}

pub(crate) fn event(world: &mut World, node: NodeId, life: u64, event: Event) {
    let machine = world.machine(node);
    if machine.agent.life != life || !machine.has_power() {
        return;
    }
    match event {
        Event::Connect => connect(world, node),
        Event::Heartbeat => {
            update_lease(world, node);
            heartbeat(world, node);
        }
        Event::Images => watch::report_images(world, node),

        Event::Listens { task } => decide(
            world,
            node,
            WorkerInput::PortChecked {
                task,
                remark: None,
                must_listen: false,
            },
        ),
        Event::Finished { task, outcome } => finished(world, node, task, outcome),
        Event::Attach => watch::attach(world, node),
        Event::EngineLost { watch } if machine.agent.watch() == Some(watch) => {
            let agent = &mut world.machine_mut(node).agent;
            agent.watch = None;
            agent.listed = None;
            decide(world, node, WorkerInput::EngineLost);
            soon(world, node, (100, 1_000), Event::Attach);
        }
        Event::ListDue { watch } if machine.agent.watch() == Some(watch) => {
            watch::begin_list(world, node)
        }
        Event::Snapshot { watch } if machine.agent.watch() == Some(watch) => {
            watch::snapshot(world, node, watch);
        }
        Event::Listed { watch, seen } if machine.agent.watch() == Some(watch) => {
            watch::listed(world, node, seen);
        }
        Event::Container { watch, event } if machine.agent.watch() == Some(watch) => {
            let standing = world.machine(node).watchdog.standing(&event.id);
            decide(
                world,
                node,
                WorkerInput::Container(leased_state::correct_event(standing, event)),
            );
        }
        // Events of an earlier connection to the engine.
        Event::EngineLost { .. }
        | Event::ListDue { .. }
        | Event::Snapshot { .. }
        | Event::Listed { .. }
        | Event::Container { .. } => {}
    }
    report(world, node);
}

fn soon(world: &mut World, node: NodeId, (least, most): (u64, u64), event: Event) {
    let delay = world.between(least, most);
    let life = world.machine(node).agent.life;
    world.after(delay, SimEvent::Agent { node, life, event });
}

fn finished(world: &mut World, node: NodeId, task: TaskId, outcome: Outcome) {
    let now = Timestamp(world.now);
    let machine = world.machine_mut(node);
    machine.agent.pace.ended(task, now);
    machine.agent.launching.remove(&task);

    if let Some(id) = machine.agent.worker.container(task).cloned() {
        if matches!(outcome, Outcome::Started(Ok(_))) {
            machine.watchdog.started(&id);
        } else if leased_state::was_start_prevented(machine.watchdog.standing(&id), &outcome) {
            let event = ContainerEvent {
                task,
                id,
                kind: ContainerEventKind::KilledByWatchdog,
            };
            decide(world, node, WorkerInput::Container(event));
        }
    }
    decide(world, node, WorkerInput::Finished { task, outcome });
}

fn update_lease(world: &mut World, node: NodeId) {
    let machine = world.machine(node);
    let statuses = machine
        .watchdog
        .leases
        .statuses(&machine.agent.worker, watchdog::boot_time(world.now));
    handle(world, node, WorkerInput::Leases(statuses));
}

/// Updates the lease before every input, so that no decision uses an expired lease.
fn decide(world: &mut World, node: NodeId, input: WorkerInput) {
    update_lease(world, node);
    handle(world, node, input);
    update_lease(world, node);
    let machine = world.machine_mut(node);
    machine.watchdog.follow(&machine.agent.worker);
}

fn begin(world: &mut World, node: NodeId, task: TaskId, operation: Operation) {
    if let Operation::Start(id) | Operation::Restart(id) = &operation
        && !watchdog::register(world, node, task, id)
    {
        let outcome = Outcome::Started(Err(OperationFailure::NoLease));
        return soon(world, node, (0, 0), Event::Finished { task, outcome });
    }
    engine::request(world, node, task, operation);
}

fn handle(world: &mut World, node: NodeId, input: WorkerInput) {
    for action in world.machine_mut(node).agent.worker.handle(input) {
        if let Action::Begin { task, operation } = &action {
            let now = world.now;
            let agent = &mut world.machine_mut(node).agent;
            agent.operation_begun(*task, operation, now);
            if matches!(operation, Operation::Restart(_)) {
                agent.outbox.retract(*task);
            }
        }

        match action {
            Action::Begin { task, operation } => begin(world, node, task, operation),
            Action::Report(report) => {
                let violation = checks::work::reported_end(world, node, &report);
                world.violations.extend(violation);
                world.machine_mut(node).agent.outbox.push(report);
            }
            // The simulated containers have no health checks and no sockets.
            Action::Probe(_) | Action::WatchPorts { .. } => {}
            Action::WaitForPort { task, .. } => {
                soon(world, node, (1, 300), Event::Listens { task })
            }
            Action::List => watch::list_in(world, node, 0),
            Action::ListLater => watch::list_in(world, node, LIST_LATER_MS),
        }
    }
}

fn connect(world: &mut World, node: NodeId) {
    let agent = &world.machine(node).agent;
    if agent.session.is_some() || agent.is_leaving {
        return;
    }
    let Some(id) = world.open_session(node) else {
        return soon(world, node, (50, 1_000), Event::Connect);
    };
    let replied = world.now;
    let agent = &mut world.machine_mut(node).agent;
    let unacknowledged = BTreeMap::new();
    agent.session = Some(Session {
        id,
        replied,
        sent_primary: PrimaryReport::default(),
        unacknowledged,
    });
    agent.offline.leader_answered();
    agent.outbox.resync(agent.worker.task_reports());
    agent.volumes_to_remove.clear();
}

fn heartbeat(world: &mut World, node: NodeId) {
    soon(
        world,
        node,
        (HEARTBEAT_MS - 50, HEARTBEAT_MS + 50),
        Event::Heartbeat,
    );
    let now = world.now;
    let wall = world.wall(node);
    let silent_peers = peers::unresponsive(world, node);
    let machine = world.machines.get_mut(&node).expect("the machine exists");
    let Some(session) = &mut machine.agent.session else {
        return offline::poll(world, node);
    };
    // Each piece of a transfer is a sign of life.
    if now < machine.link_full_until && !world.broken.contains(&session.id) {
        session.replied = now;
    }
    let lost = now - session.replied > REPLY_TIMEOUT_MS;
    let session = session.id;
    machine.agent.heartbeats += 1;
    let number = machine.agent.heartbeats;
    machine.agent.sent.insert(number, now);
    let has_failed = machine.engine.is_unresponsive_for(now, ENGINE_TIMEOUT_MS);
    let engine_failure = if has_failed {
        "no response".to_owned()
    } else {
        String::new()
    };
    // `LeaderProcess` adds the time of the quorum.
    let heartbeat = Heartbeat {
        number,
        wall,
        engine_failure,
        overload: machine.agent.overload(now),
        is_booting: false,
        silent_peers,
        quorum_at: Timestamp(0),
    };
    let heartbeat = Input::Heartbeat { session, heartbeat };
    if lost || !world.send_to_leader(node, session, heartbeat) {
        world.drop_session(session);
        lose_session(world, node);
    }
}

/// All messages in transit are lost, and the agent connects again.
pub(crate) fn lose_session(world: &mut World, node: NodeId) {
    if let Some(session) = world.machine_mut(node).agent.session.take() {
        world.broken.insert(session.id);
        soon(world, node, (1, 50), Event::Connect);
    }
}

/// Announces that the agent or the machine goes down.
pub(crate) fn send_disconnect(world: &mut World, node: NodeId, disconnect: Disconnect) {
    if let Some(session) = world.machine(node).agent.session.as_ref().map(|it| it.id) {
        world.send_to_leader(
            node,
            session,
            Input::Disconnect {
                session,
                disconnect,
            },
        );
    }
}

pub(crate) fn on_command(world: &mut World, node: NodeId, id: SessionId, command: AgentCommand) {
    let now = world.now;
    let is_reachable = world
        .leader_of(id)
        .or(world.leader.as_ref())
        .is_some_and(|it| world.reaches(node, it.node));
    let is_broken = world.broken.contains(&id);
    let agent = &mut world.machine_mut(node).agent;
    let Some(session) = agent.session.as_mut().filter(|it| it.id == id) else {
        return;
    };
    if !is_reachable || is_broken {
        world.broken.insert(id);
        return;
    }
    match command {
        AgentCommand::HeartbeatAck { number, lease } => {
            session.replied = now;
            let sent = agent.sent.get(&number).copied();
            agent.sent.retain(|it, _| *it > number);
            if let Some(sent) = sent.filter(|_| lease) {
                granted(world, node, sent);
            }
            world.machine_mut(node).milestone = world.log.state().last_milestone();
        }
        AgentCommand::StatusesCommitted(number) => {
            let later = session.unacknowledged.split_off(&(number + 1));
            let acknowledged = std::mem::replace(&mut session.unacknowledged, later);
            agent.outbox.acknowledged(number);
            let reports = acknowledged.into_values().flatten();
            let violations = checks::work::acknowledged(world, reports);
            world.violations.extend(violations);
        }
        AgentCommand::Assignments(set) => {
            let is_complete = matches!(set, AssignmentSet::Complete(_)) || agent.assigned.is_some();
            agent.assigned.get_or_insert_default().apply(&set);
            let is_member = !agent.is_leaving;
            if !is_complete {
                let detail = format!("{node} received changes before the complete assignments");
                world.report_violation(Rule::CompleteAssignmentsFirst, detail);
            }
            if is_member {
                offline::assign(world, node, set);
            }
        }
        AgentCommand::RemoveVolumes(names) => {
            agent.volumes_to_remove = names;
            watch::report_images(world, node);
        }
        AgentCommand::VolumesInUse(names) => agent.volumes_in_use = Some(names),
        AgentCommand::Replications(orders) => agent.replications = orders,
        AgentCommand::LeaseVersion(version) => {
            world
                .machine_mut(node)
                .watchdog
                .leases
                .set_assigned_version(version);
        }
        AgentCommand::VolumesHandedOver => agent.has_handed_over = true,
        AgentCommand::InspectPaths(paths) => {
            agent.inspected_paths = paths;
            report_paths(world, node);
        }
        AgentCommand::Welcome { .. }
        | AgentCommand::Membership(_)
        | AgentCommand::Configs(_)
        | AgentCommand::NetworkMap(_) => {}
        AgentCommand::Removed => leave(world, node),
        AgentCommand::ScaledServices(_) => {}
    }
    report(world, node);
}

fn report_paths(world: &mut World, node: NodeId) {
    let machine = world.machine(node);
    let inspected = &machine.agent.inspected_paths;
    let Some(session) = machine.agent.session().filter(|_| !inspected.is_empty()) else {
        return;
    };

    let paths = inspected
        .iter()
        .map(|it| (it.clone(), machine.engine.path_state(it)))
        .collect();
    world.send_to_leader(node, session, Input::Paths { session, paths });
}

fn granted(world: &mut World, node: NodeId, sent: u64) {
    watchdog::granted(world, node, sent);
    update_lease(world, node);

    let machine = world.machine_mut(node);
    machine.agent.primary.lease_version = machine.watchdog.leases.applied_version();
}

/// The node is no longer a member. The agent removes all containers.
fn leave(world: &mut World, node: NodeId) {
    let machine = world.machine_mut(node);
    machine.agent.is_leaving = true;
    machine.agent.session = None;
    let membership = machine.membership;
    if membership != Membership::Removed {
        world.report_violation(
            Rule::MembersAreNotRemoved,
            format!("{node} was asked to leave"),
        );
    }
    offline::assign(world, node, AssignmentSet::Complete(Vec::new()));
}

fn report_primary(world: &mut World, node: NodeId) {
    let agent = &mut world.machine_mut(node).agent;
    let Some(session) = agent
        .session
        .as_mut()
        .filter(|it| it.sent_primary != agent.primary)
    else {
        return;
    };
    session.sent_primary.clone_from(&agent.primary);

    let session = session.id;
    let report = agent.primary.clone();
    world.send_to_leader(node, session, Input::Primary { session, report });
}

fn report(world: &mut World, node: NodeId) {
    report_primary(world, node);

    let agent = &mut world.machine_mut(node).agent;
    let Some(session) = &mut agent.session else {
        return;
    };
    let Some(batch) = agent.outbox.next_batch() else {
        return;
    };
    let number = batch.number;
    let id = session.id;
    session.unacknowledged.insert(number, batch.reports.clone());
    let reports = batch
        .reports
        .into_iter()
        .map(|it| (it.task, it.observation))
        .collect();
    world.send_to_leader(
        node,
        id,
        Input::TaskReports {
            session: id,
            number,
            reports,
        },
    );
}
