//! The leader as a state machine without IO: [`Input`] goes in, [`Output`] comes out.
//!
//! The leader loop in `manager/src/cluster/leader_loop.rs` passes one input at a time. It calls
//! [`Leader::plan_and_send`] when its queue is empty, so that inputs that arrive together are
//! planned and committed together.
//!
//! Only the committed [`State`] survives a change of leader. The agents report everything else to
//! the new leader, which assumes that the previous leader granted leases until the change.

pub mod assignments;
pub mod config_assignments;
pub mod liveness;
pub mod map_version;
pub mod membership;
mod network_faults;
pub mod network_map;
pub mod outbox;
mod pending_reports;
mod proposal;
mod scaled_services;
mod sessions;
mod volumes_in_use;

pub use network_faults::Uplink;
pub use pending_reports::ReportedNodeState;
pub use sessions::{AgentCommand, Digests, Disconnect, Heartbeat, Hello, Membership, SessionId};

use crate::leader::liveness::Liveness;
use crate::planner::draft::{Draft, ObservationResult};
use crate::planner::pending_reason::PendingReason;
use crate::planner::replications::shutdown;
use crate::planner::reported_state::{AddressProbe, ReportedState, SessionRefusal};
use crate::planner::{CREATED_PER_PLAN_MAX, Planner, eviction};
use crate::state::State;
use crate::state::change::{Atomicity, Batch};
use crate::state::outcome::Event;
use common::domains::traffic::TrafficReport;
use common::image::NodeImage;
use common::network::report::NetworkReport;
use common::node::load::{Load, NodeLoad};
use common::node::overload::Overload;
use common::node::{DownReason, Node, NodeDescription, NodeKind, NodeState};
use common::task::Observation;
use common::task::lease::QUORUM_ACK_AGE_MAX;
use common::volume::NamedVolumes;
use common::volume::PathState;
use common::volume::primary_report::PrimaryReport;
use common::volume::replication::ReplicationReports;
use common::volume::writers::RunningWriter;
use common::{IdGen, Name, NodeId, Stamp, TaskId, Timestamp, Version};
use network_faults::{ELECTION_MAX, NetworkObservations};
use pending_reports::PendingReports;
use proposal::ProposalState;
use sessions::Sessions;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

/// The pause after a failed proposal. Without it, a cluster without quorum would retry in a tight
/// loop.
const RETRY_AFTER: Duration = Duration::from_millis(250);
/// The search for stuck tasks reads all tasks of a node, so only one in so many heartbeats starts
/// it.
const HEARTBEATS_PER_STUCK_CHECK: u64 = 32;

/// Everything that a manager keeps in memory while it is the leader.
#[derive(Debug)]
pub struct Leader {
    state: Arc<State>,
    reported: ReportedState,
    planner: Planner,
    liveness: Liveness,
    network: NetworkObservations,
    ids: IdGen,
    sessions: Sessions,
    pending_reports: PendingReports,
    proposal: ProposalState,
    waiting: BTreeMap<TaskId, PendingReason>,
    /// There are inputs that no plan covers yet.
    plan_due: bool,
    /// When to plan again even if no input arrives.
    plan_at: Option<Timestamp>,
    /// The state refused some changes of the last plan.
    last_plan_was_partial: bool,
}

/// Something that has happened in Raft, in the session of an agent, or in the network.
#[derive(Debug)]
pub enum Input {
    StateChanged {
        state: Arc<State>,
        events: Vec<Event>,
    },
    // `is_whole` is false if the state refused some changes of the plan.
    Committed {
        version: Version,
        is_whole: bool,
    },
    ProposalFailed,
    SessionOpened {
        session: SessionId,
        node: NodeId,
        hello: Box<Hello>,
    },
    SessionClosed {
        session: SessionId,
    },
    /// The session's [`outbox`] has filled up, or its congestion has changed.
    SessionCongested {
        session: SessionId,
        congestion: outbox::Congestion,
    },
    /// That outbox is empty again.
    SessionDrained {
        session: SessionId,
    },
    SessionRefused {
        node: NodeId,
        cause: SessionRefusal,
    },
    Heartbeat {
        session: SessionId,
        heartbeat: Heartbeat,
    },
    TaskReports {
        session: SessionId,
        number: u64,
        reports: Vec<(TaskId, Observation)>,
    },
    Images {
        session: SessionId,
        images: Vec<NodeImage>,
    },
    Volumes {
        session: SessionId,
        volumes: NamedVolumes,
    },
    Paths {
        session: SessionId,
        paths: BTreeMap<String, PathState>,
    },
    /// The reports on all replications whose target the node is.
    Replications {
        session: SessionId,
        reports: ReplicationReports,
    },
    Primary {
        session: SessionId,
        report: PrimaryReport,
    },
    /// All containers on the node that write to some data, and are not its tasks.
    OtherWriters {
        session: SessionId,
        writers: Vec<RunningWriter>,
    },
    Loads {
        session: SessionId,
        node: Option<NodeLoad>,
        tasks: Vec<(TaskId, Load)>,
    },
    Traffic {
        session: SessionId,
        report: TrafficReport,
    },
    Described {
        session: SessionId,
        description: Box<NodeDescription>,
    },
    Disconnect {
        session: SessionId,
        disconnect: Disconnect,
    },
    // A majority of the managers has replied to the heartbeats that were sent at this time.
    QuorumConfirmed {
        at: Timestamp,
    },
    /// The process has been busy for so long, and may not have read what has arrived since.
    Backlog(Duration),
    UplinkChecked(Uplink),
    /// A session begins with an empty report.
    Network {
        session: SessionId,
        report: NetworkReport,
    },
    /// These workers are down here, but answer as managers with a quorum.
    SplitProbed {
        split_off: BTreeSet<NodeId>,
    },
    /// The leader has sent an alert or a heartbeat, with this result.
    DeliveryEnded {
        receiver: Name,
        failure: Option<String>,
    },
    /// The leader has tried to connect to each floating address that has a holder.
    AddressesProbed {
        undelivered: BTreeSet<Ipv4Addr>,
    },
}

/// An effect that the caller must carry out.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Output {
    Propose(Batch),
    Send {
        session: SessionId,
        message: AgentCommand,
    },
    Close {
        session: SessionId,
    },
    // The result is an `Input::UplinkChecked`.
    CheckUplink,
}

/// How the previous leader lost the leadership.
#[derive(Debug, Clone, Copy)]
pub enum PreviousLeader {
    /// It stopped responding. This manager received its last heartbeat at `last_heard`.
    Silent { node: NodeId, last_heard: Timestamp },
    /// It transferred the leadership because its program restarts.
    HandedOver { node: NodeId },
}

impl Leader {
    pub fn new(
        own: NodeId,
        state: Arc<State>,
        ids: IdGen,
        previous_leader: Option<PreviousLeader>,
        now: Stamp,
    ) -> Leader {
        let mut liveness = Liveness::new(own, now.at);
        for node in state.nodes() {
            watch(&mut liveness, node, now);
        }

        match previous_leader {
            Some(PreviousLeader::Silent { node, last_heard }) => {
                liveness.set_last_heartbeat(node, last_heard)
            }
            Some(PreviousLeader::HandedOver { node }) => liveness.expect_restart(node),
            None => {}
        }

        // After a time without any leader, the nodes return one by one.
        let mut network = NetworkObservations::new(now.at);
        let was_without_leader = previous_leader.is_none_or(|it| match it {
            PreviousLeader::Silent { last_heard, .. } => now.at.since(last_heard) > ELECTION_MAX,
            PreviousLeader::HandedOver { .. } => false,
        });
        if was_without_leader {
            network.quorum_missing(now.at);
        }

        let mut planner = Planner::new(CREATED_PER_PLAN_MAX);
        planner.on_event(&state, Event::Resync);

        let sessions = Sessions::new(&state);
        Leader {
            state,
            reported: ReportedState::for_leader_since(now.at),
            planner,
            liveness,
            network,
            ids,
            sessions,
            pending_reports: PendingReports::default(),
            proposal: ProposalState::Idle,
            waiting: BTreeMap::new(),
            plan_due: true,
            plan_at: None,
            last_plan_was_partial: false,
        }
    }

    pub fn state(&self) -> &Arc<State> {
        &self.state
    }

    pub fn reported(&self) -> &ReportedState {
        &self.reported
    }

    /// Returns why tasks have no node yet, or are ready but not started.
    pub fn waiting(&self) -> &BTreeMap<TaskId, PendingReason> {
        &self.waiting
    }

    pub fn session_of(&self, node: NodeId) -> Option<SessionId> {
        self.sessions.of_node(node)
    }

    /// Handles one input. It never plans: [`Leader::plan_and_send`] does that for all inputs
    /// together.
    pub fn handle(&mut self, input: Input, now: Stamp) -> Vec<Output> {
        match input {
            Input::StateChanged { state, events } => self.state_changed(state, events, now),
            Input::Committed { version, is_whole } => {
                if let ProposalState::Proposed(pending_reports) = &mut self.proposal {
                    self.proposal =
                        ProposalState::Committed(version, std::mem::take(pending_reports));
                    self.sessions.proposal_committed();
                    self.finish_proposal();
                    self.replan_rejected(is_whole, now);
                }
            }
            Input::ProposalFailed => self.proposal_failed(now),
            Input::SessionOpened {
                session,
                node,
                hello,
            } => {
                self.session_opened(session, node, *hello, now);
            }
            Input::SessionClosed { session } => {
                if let Some(node) = self.sessions.node(session) {
                    self.reported.set_up_to_date(node, false);
                    self.liveness.disconnected(node);
                }
                self.sessions.ended(session);
            }
            Input::SessionCongested {
                session,
                congestion,
            } => self.sessions.pause(session, congestion),
            Input::SessionDrained { session } => self.sessions.resume(session, &self.state),
            Input::SessionRefused { node, cause } => self.reported.set_refusal(node, cause, now.at),
            Input::Heartbeat { session, heartbeat } => self.heartbeat(session, &heartbeat, now),
            Input::TaskReports {
                session,
                number,
                reports,
            } => {
                self.task_reports(session, number, reports, now);
            }
            Input::Images { session, images } => {
                if let Some(node) = self.sessions.node(session) {
                    self.reported.set_images(node, images);
                    self.plan_due = true;
                }
            }
            Input::Volumes { session, volumes } => {
                if let Some(node) = self.sessions.node(session) {
                    self.volumes_reported(node, volumes);
                }
            }
            Input::Paths { session, paths } => {
                if let Some(node) = self.sessions.node(session) {
                    self.reported.set_paths(node, paths);
                    self.planner.on_volumes_reported(node);
                    self.plan_due = true;
                }
            }
            Input::Replications { session, reports } => {
                if let Some(node) = self.sessions.node(session) {
                    self.reported
                        .set_replications(&self.state, node, reports, now);
                    self.planner.on_replications_reported();
                    self.plan_due = true;
                }
            }
            Input::Primary { session, report } => self.primary_reported(session, report, now),
            Input::OtherWriters { session, writers } => {
                if let Some(node) = self.sessions.node(session) {
                    self.reported.set_other_writers(node, writers);
                    self.planner.on_volumes_reported(node);
                    self.plan_due = true;
                }
            }
            Input::Loads {
                session,
                node: load,
                tasks,
            } => {
                if let Some(node) = self.sessions.node(session) {
                    self.loads_reported(node, load, tasks, now);
                }
            }
            Input::Network { session, report } => {
                if let Some(node) = self.sessions.node(session) {
                    self.reported.networks.insert(node, report);
                }
            }
            Input::SplitProbed { split_off } => self.reported.split_off = split_off,
            Input::DeliveryEnded { receiver, failure } => {
                self.reported.set_delivery(receiver, failure, now.at);
            }
            Input::AddressesProbed { undelivered } => {
                self.reported.address_probe = AddressProbe {
                    at: now.at,
                    undelivered,
                };
            }
            Input::Traffic { session, report } => {
                if let Some(node) = self.sessions.node(session) {
                    self.traffic_reported(node, &report, now);
                }
            }
            Input::Described {
                session,
                description,
            } => {
                if let Some(node) = self.sessions.node(session) {
                    self.node_described(node, *description, None);
                }
            }
            Input::Disconnect {
                session,
                disconnect,
            } => self.disconnect(session, disconnect),
            Input::QuorumConfirmed { at } => self.network.quorum_confirmed(at),
            Input::Backlog(length) => self.liveness.set_backlog(length),
            Input::UplinkChecked(uplink) => self.network.uplink_checked(uplink),
        }

        std::mem::take(&mut self.sessions.out)
    }

    fn primary_reported(&mut self, session: SessionId, report: PrimaryReport, now: Stamp) {
        if let Some(node) = self.sessions.node(session) {
            self.reported.set_primary(&self.state, node, report, now.at);
            self.planner.on_replications_reported();
            self.plan_due = true;
        }
    }

    fn volumes_reported(&mut self, node: NodeId, volumes: NamedVolumes) {
        self.reported.set_volumes(node, volumes);
        self.planner.on_volumes_reported(node);
        self.plan_due = true;
    }

    fn loads_reported(
        &mut self,
        node: NodeId,
        load: Option<NodeLoad>,
        tasks: Vec<(TaskId, Load)>,
        now: Stamp,
    ) {
        if let Some(load) = load {
            self.reported.set_node_load(node, load);
            self.reported.node_loads_at.insert(node, now.at);
        }

        for (id, load) in tasks {
            // A node may report only its own tasks.
            if let Some(task) = self.state.task(id)
                && task.placement.node() == Some(node)
            {
                self.reported.add_task_load(id, load, now.at);
                self.planner.on_load_reported(task.service);
                self.plan_due = true;
            }
        }
    }

    fn traffic_reported(&mut self, node: NodeId, report: &TrafficReport, now: Stamp) {
        self.reported.add_traffic(&self.state, node, report, now.at);
    }

    fn disconnect(&mut self, session: SessionId, disconnect: Disconnect) {
        let Some(node) = self.sessions.begin_disconnect(session) else {
            return;
        };

        match disconnect {
            Disconnect::Restart => self.liveness.expect_restart(node),
            Disconnect::Down(reason) => {
                self.pending_reports
                    .node(node, ReportedNodeState::Down(reason));
                self.plan_due = true;
            }
        }
    }

    fn state_changed(&mut self, state: Arc<State>, events: Vec<Event>, now: Stamp) {
        self.state = state;
        self.plan_due |= !events.is_empty();
        for event in events {
            self.planner.on_event(&self.state, event);
            self.sessions.on_event(&self.state, event);
            match event {
                Event::TaskChanged { task, .. } => match self.state.task(task) {
                    Some(task) => self.reported.forget_stored(task),
                    None => self.reported.forget_task(task),
                },
                Event::NodeChanged(node) => self.node_changed(node, now),
                Event::Resync => {
                    // Nodes that were removed are only among the monitored ones.
                    let stored = self.state.nodes().map(|it| it.id);
                    let nodes: BTreeSet<NodeId> = stored.chain(self.liveness.nodes()).collect();
                    for node in nodes {
                        self.node_changed(node, now);
                    }
                }
                Event::ServiceChanged(_)
                | Event::ClusterChanged
                | Event::ConfigChanged(_)
                | Event::NetworkChanged(_)
                | Event::LoginsChanged
                | Event::AlertsChanged
                | Event::DomainsChanged
                | Event::DeploymentChanged
                | Event::VolumesChanged => {}
            }
        }

        self.finish_proposal();
    }

    fn node_changed(&mut self, id: NodeId, now: Stamp) {
        match self.state.node(id) {
            Some(node) => watch(&mut self.liveness, node, now),
            None => {
                self.liveness.forget(id);
                self.reported.forget_node(id);
                self.sessions.remove_node(id);
            }
        }
    }

    fn session_opened(&mut self, session: SessionId, id: NodeId, hello: Hello, now: Stamp) {
        let state = Arc::clone(&self.state);
        let Some(node) = state.node(id) else {
            // A node that has just joined may connect before this leader has the commit that adds
            // it. Then its agent connects again.
            if state.was_removed(id) {
                self.sessions.send(session, AgentCommand::Removed);
            }
            self.sessions.close(session);
            return;
        };

        self.reported.set_up_to_date(id, false);
        self.reported.forget_paths(id);
        self.reported.forget_primary(id);
        self.reported.networks.remove(&id);
        self.reported.set_other_writers(id, Vec::new());
        match hello.images {
            Some(images) => self.reported.set_images(id, images),
            None => self.reported.forget_node(id),
        }

        match hello.volumes {
            Some(volumes) => self.volumes_reported(id, volumes),
            // The node may have another card now.
            None => self.reported.forget_volumes(id),
        }

        self.liveness.connected(id, now.at);
        let period = self.liveness.heartbeat_period(id);
        self.sessions
            .open(session, &state, node, period, hello.digests);

        self.node_is_up(id, UpSignal::Connected);
        self.node_described(id, hello.description, Some((hello.kind, hello.address)));
        self.plan_due = true;
    }

    /// Queues the description for the next plan if it differs from the stored one. Only a new
    /// session has a `kind_and_address`: they cannot change while it is open.
    fn node_described(
        &mut self,
        id: NodeId,
        mut description: NodeDescription,
        kind_and_address: Option<(NodeKind, SocketAddr)>,
    ) {
        let Some(node) = self.state.node(id) else {
            return;
        };

        // An agent connects before a slow engine has described itself. Without the engine's labels
        // and platform, the node would no longer suit tasks that run on it.
        if !description.has_engine() && node.description.has_engine() {
            description.copy_engine_from(&node.description);
        }

        // WireGuard has one peer for each key, so a copied key would disconnect its owner.
        let mut others = self.state.nodes().filter(|it| it.id != id);
        if let Some(key) = description.public_key
            && others.any(|it| it.description.public_key == Some(key))
        {
            description.public_key = None;
        }

        let (kind, address) = kind_and_address.unwrap_or((node.kind, node.address));
        let is_stored =
            (&node.description, node.kind, node.address) == (&description, kind, address);

        // The node may return to the stored description while another one is on its way there.
        let is_changing =
            self.pending_reports.descriptions.contains_key(&id) || self.proposal.describes(id);
        if !is_stored || is_changing {
            self.pending_reports
                .descriptions
                .insert(id, (description, kind, address));
            self.plan_due = true;
        }
    }

    fn heartbeat(&mut self, session: SessionId, heartbeat: &Heartbeat, now: Stamp) {
        let Some(node) = self.sessions.node(session) else {
            return;
        };

        let lease = self.may_grant_lease(node, heartbeat.quorum_at, now.at);
        if lease {
            self.reported.grant_lease(node, now.at);
        }

        let number = heartbeat.number;
        self.sessions
            .send(session, AgentCommand::HeartbeatAck { number, lease });

        self.reported.set_up_to_date(node, true);
        self.liveness
            .on_heartbeat(node, &heartbeat.engine_failure, now.at);
        self.liveness
            .set_silent_peers(node, &heartbeat.silent_peers);
        let is_under_strain = heartbeat.is_booting || heartbeat.overload.is_some();
        self.liveness.set_under_strain(node, is_under_strain);
        if !self.liveness.is_own(node) {
            self.check_gateway(now.at);
        }

        self.overload_reported(node, heartbeat.overload.as_ref(), now.at);

        if number.is_multiple_of(HEARTBEATS_PER_STUCK_CHECK) {
            self.mark_stuck_tasks(node, now.at);
        }

        let offset = i128::from(heartbeat.wall.0) - i128::from(now.wall.0);
        self.reported
            .set_clock_offset(node, i64::try_from(offset).unwrap_or(i64::MAX));

        if heartbeat.engine_failure.is_empty() && !self.sessions.is_disconnecting(session) {
            self.node_is_up(node, UpSignal::HealthyEngine);
        }

        let draft = Draft::new(&self.state, &self.reported, now, &mut self.ids);
        if shutdown::has_handed_over(&draft, node) {
            self.sessions.send(session, AgentCommand::VolumesHandedOver);
        }
    }

    fn overload_reported(&mut self, node: NodeId, overload: Option<&Overload>, now: Timestamp) {
        if self.reported.overload(node) == overload {
            return;
        }

        self.reported.set_overload(node, overload.cloned());
        if overload.is_some() {
            self.mark_stuck_tasks(node, now);
        } else {
            self.planner.on_overload_ended();
            self.plan_due = true;
        }
    }

    fn mark_stuck_tasks(&mut self, node: NodeId, now: Timestamp) {
        for task in self.state.tasks_on(node) {
            if task.is_live() && eviction::is_stuck(&self.reported, task, now) {
                self.planner.mark_dirty(task.service);
                self.plan_due = true;
            }
        }
    }

    /// Returns whether leased tasks may continue on this node. There is no grant when they may
    /// be replaced: by this leader if the node is going down, or by a new leader if this one has
    /// not had contact with a quorum recently.
    fn may_grant_lease(&self, node: NodeId, quorum_at: Timestamp, now: Timestamp) -> bool {
        let is_ready = self
            .state
            .node(node)
            .is_some_and(|it| it.status.state == NodeState::Ready);
        let is_going_down =
            self.pending_reports.reports_down(node) || self.proposal.reports_down(node);
        is_ready && !is_going_down && now.since(quorum_at) <= QUORUM_ACK_AGE_MAX
    }

    /// Queues the node as up for the next plan, unless it is ready and about to stay so.
    fn node_is_up(&mut self, id: NodeId, signal: UpSignal) {
        let Some(node) = self.state.node(id) else {
            return;
        };

        let is_change = match &node.status.state {
            NodeState::Ready => {
                self.pending_reports.reports_silent(id) || self.proposal.reports_silent(id)
            }
            NodeState::Joining => true,
            // Only a heartbeat proves that the engine responds, not a new connection.
            NodeState::Down(DownReason::EngineUnavailable { .. }) => {
                signal == UpSignal::HealthyEngine
            }
            NodeState::Down(_) => true,
        };

        if is_change {
            self.plan_due |= self.pending_reports.node(id, ReportedNodeState::Up);
        }
    }

    /// Plans, proposes, and sends changes to agents. Call it when all queued inputs have been
    /// handled. It also returns when to call it again if there is no new input until then.
    pub fn plan_and_send(&mut self, now: Stamp) -> (Vec<Output>, Option<Timestamp>) {
        let check_at = self.report_failed_nodes(now);
        if self.is_plan_due(now.at) {
            self.plan(now);
        }

        // No report waits for a commit, so the agents need not send any of them again.
        if matches!(self.proposal, ProposalState::Idle) && self.pending_reports.is_empty() {
            self.sessions.acknowledge_received();
        }

        self.sessions.send_changes(&self.state);

        let next_at = [check_at, self.next_plan_at(now.at)]
            .into_iter()
            .flatten()
            .min();
        (std::mem::take(&mut self.sessions.out), next_at)
    }

    fn is_plan_due(&self, now: Timestamp) -> bool {
        self.next_plan_at(now).is_some_and(|at| at <= now)
    }

    /// Returns when the next plan is due. None is due while a proposal is in progress, because each
    /// plan must include the previous commit.
    fn next_plan_at(&self, now: Timestamp) -> Option<Timestamp> {
        let must_pause = self.pending_reports.is_retry && self.plan_at.is_some();
        match self.proposal {
            ProposalState::Idle if self.plan_due && !must_pause => Some(now),
            ProposalState::Idle => self.plan_at,
            ProposalState::Proposed(_) | ProposalState::Committed(..) => None,
        }
    }

    /// Queues the nodes that have failed for the next plan. Returns when to check again.
    fn report_failed_nodes(&mut self, now: Stamp) -> Option<Timestamp> {
        let overdue = self.liveness.overdue(now.at);
        for (id, reason) in self.judge(overdue, now.at) {
            self.plan_due |= self
                .pending_reports
                .node(id, ReportedNodeState::Down(reason));
        }

        self.liveness.next_check_at(|id| self.state.is_up(id))
    }

    fn plan(&mut self, now: Stamp) {
        debug_assert!(
            matches!(self.proposal, ProposalState::Idle),
            "the leader plans only on a state that has its last proposal"
        );

        // Later than every earlier stamp, so that creation times order the tasks of a slot.
        let at = now.at.max(self.state.clock().at + Duration::from_millis(1));
        let stamp = Stamp { at, ..now };

        let pending_reports = std::mem::take(&mut self.pending_reports);
        let state = Arc::clone(&self.state);
        let mut draft = Draft::new(&state, &self.reported, stamp, &mut self.ids);
        for event in pending_reports.apply_to_nodes(&mut draft) {
            self.planner.on_event(&state, event);
        }

        for (task, node, observed) in pending_reports.observations() {
            match draft.observe(task, node, observed) {
                ObservationResult::Accepted(service) => self.planner.mark_dirty(service),
                ObservationResult::Stale | ObservationResult::Unknown => {}
            }
        }

        let plan = self.planner.plan(draft);
        plan.update_waiting(&mut self.waiting, &state);
        self.reported.inspect(plan.inspected, now.at);
        self.sessions.inspect_paths(self.reported.inspected_paths());

        self.plan_at = plan.wake_at;
        self.plan_due = plan.unfinished;

        if !plan.changes.is_empty() {
            self.sessions.proposal_started();
            let batch = Batch::new(stamp, Atomicity::BestEffort, plan.changes);
            self.sessions.out.push(Output::Propose(batch));
            self.proposal = ProposalState::Proposed(pending_reports);
        }
    }
}

/// Why the leader considers a node to be up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum UpSignal {
    /// Its agent has opened a session.
    Connected,
    /// Its agent has sent a heartbeat that reports no engine failure.
    HealthyEngine,
}

fn watch(liveness: &mut Liveness, node: &Node, now: Stamp) {
    let is_new = liveness.last_contact(node.id).is_none();
    liveness.watch(node.id, node.spec.down_after, now.at);
    liveness.set_distant(node.id, node.description.is_distant);

    // After a join, the agent starts as after a restart, which takes seconds on a slow board.
    if is_new && node.status.state == NodeState::Joining {
        liveness.expect_restart(node.id);
    }
}
