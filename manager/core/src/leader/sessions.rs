//! The sessions of connected agents, with what each agent has received.
//!
//! A new session gets everything that its node needs. After that, events only mark what may have
//! changed, and the next round of messages sends the differences.

use super::Output;
use super::map_version::{MapChanges, MapVersion};
use super::outbox::Congestion;
use super::scaled_services::ScaledServices;
use super::volumes_in_use::VolumesInUse;
use crate::leader::assignments::{self, DirtyTask};
use crate::leader::config_assignments::{self, SentConfigs};
use crate::leader::network_map::NetworkMapBuilder;
use crate::state::State;
use crate::state::outcome::Event;
use crate::state::{replications, volumes};
use common::ServiceId;
use common::Version;
use common::config::ConfigSet;
use common::image::NodeImage;
use common::network::map::{MapDigests, MapUpdate};
use common::node::load::ScalingMetrics;
use common::node::overload::Overload;
use common::node::{DownReason, Node, NodeDescription, NodeKind, Role};
use common::secret::Secret;
use common::task::assignment::{AssignedTasks, AssignmentSet};
use common::volume::NamedVolumes;
use common::volume::replication::ReplicationOrder;
use common::{NodeId, Timestamp, WallTime};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// The number of a session. The caller assigns it, and never gives a leader the same number twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionId(pub u64);

/// The first message of an agent.
#[derive(Debug, Clone)]
pub struct Hello {
    pub description: NodeDescription,
    /// `None` means that the agent has not listed its images yet.
    pub images: Option<Vec<NodeImage>>,
    /// `None` means that the agent has not listed its volumes yet.
    pub volumes: Option<NamedVolumes>,
    pub kind: NodeKind,
    pub address: SocketAddr,
    pub digests: Digests,
    /// The last milestone that the node has seen.
    pub milestone: Option<Timestamp>,
}

/// The digests of what an agent has received in earlier sessions. If that is still valid, it is not
/// sent again: after an election, all nodes connect at the same time.
#[derive(Debug, Clone, Default)]
pub struct Digests {
    pub map: MapDigests,
    /// The IDs are enough, because the content of a config never changes.
    pub configs: SentConfigs,
    pub assignments: Option<u64>,
}

/// The periodic message with which an agent shows that its node is up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Heartbeat {
    pub number: u64,
    pub wall: WallTime,
    pub engine_failure: String,
    pub overload: Option<Overload>,
    /// The machine has booted in the last minutes.
    pub is_booting: bool,
    /// Nodes that this one monitors and that do not respond.
    pub silent_peers: BTreeSet<NodeId>,
    /// When the leader sent the newest heartbeats to which a majority of managers has replied.
    pub quorum_at: Timestamp,
}

/// Why an agent announces its disconnect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Disconnect {
    /// The node goes down. Its tasks move immediately.
    Down(DownReason),
    /// Only the agent restarts. Its tasks stay.
    Restart,
}

/// A message to an agent. Configs and the network map are sent before the assignments that need
/// them: everything after the welcome, then only changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AgentCommand {
    /// The services whose tasks the agent samples every second. It samples none until this arrives.
    ScaledServices(BTreeMap<ServiceId, ScalingMetrics>),
    Welcome {
        node_name: String,
        heartbeat_period: Duration,
        membership: Membership,
    },
    HeartbeatAck {
        number: u64,
        lease: bool,
    },
    Configs(ConfigSet),
    NetworkMap(MapUpdate),
    Assignments(AssignmentSet),
    /// The assignments so far have the data leases of this version.
    LeaseVersion(Version),
    // These are all volumes that the node must remove. The leader sends the list whenever it
    // changes.
    RemoveVolumes(BTreeSet<String>),
    /// All volumes on the node that services have.
    VolumesInUse(BTreeSet<String>),
    /// All replications in which the node takes part.
    Replications(Vec<ReplicationOrder>),
    /// The node reports what it has at these paths, at once and after each change.
    InspectPaths(BTreeSet<String>),
    /// The node has said that it shuts down, and no volume is left that would move before that.
    VolumesHandedOver,
    StatusesCommitted(u64),
    Membership(Membership),
    Removed,
}

/// What the leader sends a node about its membership: the managers, its role, and how to treat its
/// keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Membership {
    pub managers: Vec<SocketAddr>,
    pub role: Role,
    /// The node must renew a certificate with a lower serial number.
    pub first_serial: u64,
    /// The node must keep its key when it does that.
    pub are_keys_pinned: bool,
    /// Only managers get the key, and only if autolock is on.
    pub unlock_key: Option<Secret>,
    pub is_autolock_on: bool,
}

/// What the nodes of each role receive about the cluster.
#[derive(Debug, Clone)]
struct Memberships {
    worker: Membership,
    manager: Membership,
}

impl Memberships {
    fn of(&self, role: Role) -> &Membership {
        match role {
            Role::Worker => &self.worker,
            Role::Manager => &self.manager,
        }
    }
}

#[derive(Debug)]
struct Session {
    node: NodeId,
    sent_assignments: AssignedTasks,
    sent_configs: SentConfigs,
    sent_map: Arc<MapVersion>,
    sent_lease_version: Option<Version>,
    sent_volume_removals: BTreeSet<String>,
    /// It is `None` until the first round.
    sent_volumes_in_use: Option<BTreeSet<String>>,
    /// It is `None` until the first round.
    sent_replications: Option<Vec<ReplicationOrder>>,
    membership: Membership,
    /// The number of the last message with task reports that has arrived.
    received: u64,
    /// The number of the last such message that a proposal includes.
    in_proposal: u64,
    /// The number of the last such message whose reports are committed.
    acknowledged: u64,
    /// The next round sends the acknowledgement.
    is_ack_due: bool,
    /// The agent reads slowly, so the rounds leave this out.
    congestion: Option<Congestion>,
    disconnect: DisconnectState,
}

impl Session {
    fn is_paused(&self) -> bool {
        self.congestion.is_some()
    }

    fn takes_map(&self) -> bool {
        self.congestion != Some(Congestion::AssignmentsAndMap)
    }

    /// `changes` are those of the whole map since the version that the agent has.
    fn advance_map(
        &mut self,
        newest: &Arc<MapVersion>,
        changes: Option<&MapChanges>,
    ) -> Option<AgentCommand> {
        let old = std::mem::replace(&mut self.sent_map, Arc::clone(newest));
        newest
            .update_for(self.node, &old, changes?)
            .map(AgentCommand::NetworkMap)
    }

    /// Returns the tasks that the agent has or should have.
    fn all_tasks(&self, state: &State) -> Vec<DirtyTask> {
        let sent = self.sent_assignments.0.keys();
        let removed = sent.filter(|it| state.task(**it).is_none());
        let existing = state.tasks_on(self.node);

        let mut tasks = Vec::from_iter(removed.map(|it| DirtyTask::new(*it, None)));
        tasks.extend(existing.map(|it| DirtyTask::new(it.id, Some(it))));
        tasks
    }

    fn take_ack(&mut self) -> Option<AgentCommand> {
        let is_due = std::mem::take(&mut self.is_ack_due);
        is_due.then_some(AgentCommand::StatusesCommitted(self.acknowledged))
    }
}

/// A session whose agent has announced its disconnect stays open until that is committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DisconnectState {
    No,
    Announced,
    InProposal,
}

#[derive(Debug)]
pub(super) struct Sessions {
    sessions: BTreeMap<SessionId, Session>,
    by_node: BTreeMap<NodeId, SessionId>,
    /// Nodes for the next round, with their tasks that may have changed.
    changed: BTreeMap<NodeId, Vec<DirtyTask>>,
    /// Sessions with reports, or a disconnect, that wait for a commit.
    unacknowledged: BTreeSet<SessionId>,
    /// The next round must compare the membership of every session.
    members_changed: bool,
    /// A cache, which is cleared whenever a node or the cluster changes.
    memberships: Option<Memberships>,
    scaled: ScaledServices,
    volumes_in_use: VolumesInUse,
    /// What all agents were asked to inspect.
    inspected_paths: BTreeSet<String>,
    pub(super) map: NetworkMapBuilder,
    newest_map: Arc<MapVersion>,
    /// Some sessions do not have the newest map yet.
    is_map_due: bool,
    /// What the leader returns from the current call.
    pub(super) out: Vec<Output>,
}

impl Sessions {
    pub(super) fn new(state: &State) -> Sessions {
        let map = NetworkMapBuilder::new(state);

        Sessions {
            sessions: BTreeMap::new(),
            by_node: BTreeMap::new(),
            changed: BTreeMap::new(),
            unacknowledged: BTreeSet::new(),
            members_changed: false,
            memberships: None,
            scaled: ScaledServices::new(state),
            volumes_in_use: VolumesInUse::new(state),
            inspected_paths: BTreeSet::new(),
            newest_map: Arc::new(MapVersion::new(map.map())),
            map,
            is_map_due: false,
            out: Vec::new(),
        }
    }

    pub(super) fn node(&self, session: SessionId) -> Option<NodeId> {
        self.sessions.get(&session).map(|it| it.node)
    }

    pub(super) fn of_node(&self, node: NodeId) -> Option<SessionId> {
        self.by_node.get(&node).copied()
    }

    pub(super) fn send(&mut self, session: SessionId, message: AgentCommand) {
        self.out.push(Output::Send { session, message });
    }

    /// Opens a session and sends everything that the node needs. A node has only one session: a new
    /// one replaces an older one, whose connection is broken.
    pub(super) fn open(
        &mut self,
        id: SessionId,
        state: &State,
        node: &Node,
        heartbeat_period: Duration,
        digests: Digests,
    ) {
        if let Some(old) = self.of_node(node.id) {
            self.close(old);
        }

        // Only tasks need the newest map. Otherwise each join would make a version.
        if state.load(node.id).tasks > 0 {
            self.refresh_map(state);
        }

        let membership = self.memberships(state).of(node.spec.role).clone();
        let (configs, sent_configs) = config_assignments::first(state, node.id, digests.configs);
        let (set, sent_assignments) = Self::first_assignments(state, node.id, digests.assignments);
        let session = Session {
            node: node.id,
            sent_assignments,
            sent_configs,
            sent_map: Arc::clone(&self.newest_map),
            sent_lease_version: None,
            sent_volume_removals: BTreeSet::new(),
            sent_volumes_in_use: None,
            sent_replications: None,
            membership: membership.clone(),
            received: 0,
            in_proposal: 0,
            acknowledged: 0,
            is_ack_due: false,
            congestion: None,
            disconnect: DisconnectState::No,
        };

        let welcome = AgentCommand::Welcome {
            node_name: node.name.to_string(),
            heartbeat_period,
            membership,
        };

        // The order matters: the assignments need the configs and the network map.
        self.send(id, welcome);
        if let Some(configs) = configs {
            self.send(id, AgentCommand::Configs(configs));
        }
        if self.map.map().key.is_some() {
            self.send(
                id,
                AgentCommand::NetworkMap(self.newest_map.first_update(node.id, digests.map)),
            );
        }

        let missed = match set {
            AssignmentSet::Complete(_) => Vec::new(),
            AssignmentSet::Changes { .. } => assignments::possibly_missed(state, node.id),
        };
        self.send(id, AgentCommand::Assignments(set));

        self.sessions.insert(id, session);
        self.by_node.insert(node.id, id);
        self.changed.entry(node.id).or_default().extend(missed);

        if !self.scaled.services.is_empty() {
            self.send(
                id,
                AgentCommand::ScaledServices(self.scaled.services.clone()),
            );
        }

        if !self.inspected_paths.is_empty() {
            self.send(id, AgentCommand::InspectPaths(self.inspected_paths.clone()));
        }
    }

    pub(super) fn pause(&mut self, id: SessionId, congestion: Congestion) {
        if let Some(session) = self.sessions.get_mut(&id) {
            let has_missed_maps = !session.takes_map();
            session.congestion = Some(congestion);
            self.is_map_due |= has_missed_maps;
        }
    }

    /// Sends all that has changed during the pause. It does not wait for a round, because the next
    /// heartbeat can get a lease.
    pub(super) fn resume(&mut self, id: SessionId, state: &State) {
        self.refresh_map(state);
        self.refresh_volumes_in_use();
        let Some(session) = self.sessions.get_mut(&id).filter(|it| it.is_paused()) else {
            return;
        };
        session.congestion = None;

        let node = session.node;
        let mut tasks = session.all_tasks(state);
        tasks.extend(assignments::possibly_missed(state, node));

        let changes = self.newest_map.since(&session.sent_map);
        if let Some(message) = session.advance_map(&self.newest_map, changes.as_ref()) {
            self.send(id, message);
        }

        self.changed.remove(&node);
        self.send_changes_of_node(state, node, tasks);
    }

    pub(super) fn inspect_paths(&mut self, paths: BTreeSet<String>) {
        if paths == self.inspected_paths {
            return;
        }

        for session in self.sessions.keys().copied() {
            let message = AgentCommand::InspectPaths(paths.clone());
            self.out.push(Output::Send { session, message });
        }

        self.inspected_paths = paths;
    }

    /// Returns the first assignments of a session, and the tasks that the agent has afterwards. The
    /// message has no changes if the agent has reported the digest of these tasks.
    fn first_assignments(
        state: &State,
        node: NodeId,
        digest: Option<u64>,
    ) -> (AssignmentSet, AssignedTasks) {
        let sent = assignments::assigned_to(state, node);
        if digest != Some(sent.digest()) {
            return (assignments::complete(state, node), sent);
        }

        let no_changes = AssignmentSet::Changes {
            put: Vec::new(),
            remove: Vec::new(),
        };
        (no_changes, sent)
    }

    /// Closes a session whose agent has closed its side of the stream. If the agent has announced
    /// its disconnect, the session stays open until that is committed.
    pub(super) fn ended(&mut self, session: SessionId) {
        if !self.is_disconnecting(session) {
            self.close(session);
        }
    }

    pub(super) fn close(&mut self, session: SessionId) {
        self.out.push(Output::Close { session });
        if let Some(closed) = self.sessions.remove(&session)
            && self.by_node.get(&closed.node) == Some(&session)
        {
            self.by_node.remove(&closed.node);
        }
    }

    pub(super) fn begin_disconnect(&mut self, session: SessionId) -> Option<NodeId> {
        self.unacknowledged.insert(session);
        let session = self.sessions.get_mut(&session)?;
        session.disconnect = DisconnectState::Announced;
        Some(session.node)
    }

    pub(super) fn is_disconnecting(&self, session: SessionId) -> bool {
        self.sessions
            .get(&session)
            .is_some_and(|it| it.disconnect != DisconnectState::No)
    }

    pub(super) fn remove_node(&mut self, node: NodeId) {
        if let Some(session) = self.of_node(node) {
            self.send(session, AgentCommand::Removed);
            self.close(session);
        }
    }

    pub(super) fn on_event(&mut self, state: &State, event: Event) {
        self.map.on_event(state, event);
        self.scaled.on_event(state, event);
        self.volumes_in_use.on_event(state, event);
        if matches!(
            event,
            Event::NodeChanged(_) | Event::ClusterChanged | Event::Resync
        ) {
            self.members_changed = true;
            self.memberships = None;
        }

        if let Event::TaskChanged {
            node: Some(node),
            task,
            ..
        } = event
        {
            let task = DirtyTask::new(task, state.task(task));
            self.changed.entry(node).or_default().push(task);
        } else if let Event::ServiceChanged(service) = event {
            for (node, task) in assignments::following_service(state, service) {
                self.changed.entry(node).or_default().push(task);
            }
        } else if matches!(event, Event::VolumesChanged | Event::Resync) {
            for session in self.sessions.values() {
                // An entry without tasks is enough to compare the volumes in the next round.
                let tasks = self.changed.entry(session.node).or_default();
                if event == Event::Resync {
                    *tasks = session.all_tasks(state);
                }
            }

            for (node, task) in assignments::with_accepted_writers(state) {
                self.changed.entry(node).or_default().push(task);
            }
        }
    }

    fn memberships(&mut self, state: &State) -> &Memberships {
        self.memberships.get_or_insert_with(|| Memberships {
            worker: membership(state, Role::Worker),
            manager: membership(state, Role::Manager),
        })
    }

    fn send_scaled_services(&mut self) {
        let Some(services) = self.scaled.take_change() else {
            return;
        };

        for session in self.sessions.keys().copied() {
            let message = AgentCommand::ScaledServices(services.clone());
            self.out.push(Output::Send { session, message });
        }
    }

    fn refresh_volumes_in_use(&mut self) {
        if self.volumes_in_use.refresh() {
            for session in self.sessions.values() {
                self.changed.entry(session.node).or_default();
            }
        }
    }

    fn refresh_map(&mut self, state: &State) {
        if self.map.update(state).is_some() {
            self.newest_map = Arc::new(MapVersion::new(self.map.map()));
            self.is_map_due = true;
        }
    }

    fn send_map(&mut self, state: &State) {
        self.refresh_map(state);
        if !std::mem::take(&mut self.is_map_due) {
            return;
        }

        let newest = &self.newest_map;
        let mut changes_since = BTreeMap::new();

        for (id, session) in self.sessions.iter_mut().filter(|(_, it)| it.takes_map()) {
            let changes = changes_since
                .entry(Arc::as_ptr(&session.sent_map))
                .or_insert_with(|| newest.since(&session.sent_map));

            if let Some(message) = session.advance_map(newest, changes.as_ref()) {
                self.out.push(Output::Send {
                    session: *id,
                    message,
                });
            }
        }
    }

    /// Notes that the task reports with this number wait for an acknowledgement.
    pub(super) fn received(&mut self, id: SessionId, number: u64) {
        if let Some(session) = self.sessions.get_mut(&id) {
            self.unacknowledged.insert(id);
            session.received = session.received.max(number);
        }
    }

    /// Notes that the proposal includes all reports and disconnects that have arrived so far.
    pub(super) fn proposal_started(&mut self) {
        for id in &self.unacknowledged {
            let Some(session) = self.sessions.get_mut(id) else {
                continue;
            };
            session.in_proposal = session.received;
            if session.disconnect == DisconnectState::Announced {
                session.disconnect = DisconnectState::InProposal;
            }
        }
    }

    /// Acknowledges the reports that the proposal included, and closes the sessions whose
    /// disconnect it included. Later ones wait for the next proposal.
    pub(super) fn proposal_committed(&mut self) {
        let mut done = Vec::new();
        self.unacknowledged.retain(|id| {
            let Some(session) = self.sessions.get_mut(id) else {
                return false;
            };

            if session.in_proposal > session.acknowledged {
                session.acknowledged = session.in_proposal;
                session.is_ack_due = true;
                self.changed.entry(session.node).or_default();
            }

            if session.disconnect == DisconnectState::InProposal {
                if let Some(message) = session.take_ack() {
                    self.out.push(Output::Send {
                        session: *id,
                        message,
                    });
                }
                done.push(*id);
            }

            session.received > session.acknowledged || session.disconnect != DisconnectState::No
        });

        for session in done {
            self.close(session);
        }
    }

    /// Acknowledges reports that have changed nothing that is stored.
    pub(super) fn acknowledge_received(&mut self) {
        self.proposal_started();
        self.proposal_committed();
    }

    /// Sends a round of messages, with all that has changed since the last one.
    pub(super) fn send_changes(&mut self, state: &State) {
        self.send_map(state);
        self.send_scaled_services();
        self.refresh_volumes_in_use();

        for (node, tasks) in std::mem::take(&mut self.changed) {
            self.send_changes_of_node(state, node, tasks);
        }

        if std::mem::take(&mut self.members_changed) {
            self.send_memberships(state);
        }
    }

    fn send_changes_of_node(&mut self, state: &State, node: NodeId, tasks: Vec<DirtyTask>) {
        let Some(id) = self.of_node(node) else {
            return;
        };
        let Some(session) = self.sessions.get_mut(&id).filter(|it| !it.is_paused()) else {
            return;
        };

        let mut send = |message| {
            self.out.push(Output::Send {
                session: id,
                message,
            })
        };

        if let Some(ack) = session.take_ack() {
            send(ack);
        }

        // These come first, so that a volume is protected before a task or a copy writes to it.
        let in_use = self.volumes_in_use.on(state, node);
        if session.sent_volumes_in_use.as_ref() != Some(&in_use) {
            session.sent_volumes_in_use = Some(in_use.clone());
            send(AgentCommand::VolumesInUse(in_use));
        }

        // The agent needs the configs before the assignments that use them.
        if let Some(set) = config_assignments::difference(state, node, &mut session.sent_configs) {
            send(AgentCommand::Configs(set));
        }

        if let Some(set) = assignments::difference(state, tasks, &mut session.sent_assignments) {
            send(AgentCommand::Assignments(set));
        }

        // Neither the differences nor the digest of a new session cover the leases.
        if let Some(leases) = state.data_leases(node)
            && session.sent_lease_version.replace(leases.version) != Some(leases.version)
        {
            session.sent_assignments = assignments::assigned_to(state, node);
            send(AgentCommand::Assignments(assignments::complete(
                state, node,
            )));
            send(AgentCommand::LeaseVersion(leases.version));
        }

        let removals = volumes::volumes_to_remove(state, node);
        if removals != session.sent_volume_removals {
            session.sent_volume_removals.clone_from(&removals);
            send(AgentCommand::RemoveVolumes(removals));
        }

        // These follow the removals, so that the agent does not remove a volume that it installs.
        let orders = replications::orders(state, node);
        if session.sent_replications.as_ref() != Some(&orders) {
            session.sent_replications = Some(orders.clone());
            send(AgentCommand::Replications(orders));
        }
    }

    fn send_memberships(&mut self, state: &State) {
        let memberships = self.memberships(state).clone();
        for (id, session) in &mut self.sessions {
            let Some(node) = state.node(session.node) else {
                continue;
            };

            let membership = memberships.of(node.spec.role);
            if *membership != session.membership {
                session.membership = membership.clone();
                let message = AgentCommand::Membership(membership.clone());
                self.out.push(Output::Send {
                    session: *id,
                    message,
                });
            }
        }
    }
}

fn membership(state: &State, role: Role) -> Membership {
    let managers = state.nodes().filter(|it| it.spec.role == Role::Manager);
    let unlock_key = match role {
        Role::Manager => state.unlock_key().cloned(),
        Role::Worker => None,
    };

    Membership {
        managers: managers.map(|it| it.address).collect(),
        role,
        first_serial: state.ca_rotation().first_serial,
        are_keys_pinned: state.ca_rotation().are_keys_pinned,
        unlock_key,
        is_autolock_on: state.unlock_key().is_some(),
    }
}
