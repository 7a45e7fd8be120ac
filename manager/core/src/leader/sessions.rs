//! Sessions of connected agents, with what each agent has received.

use super::Output;
use super::scaled_services::ScaledServices;
use crate::leader::assignments::{self, SentAssignments};
use crate::leader::config_assignments::{self, SentConfigs};
use crate::leader::network_map::NetworkMapBuilder;
use crate::state::State;
use crate::state::change::Event;
use crate::state::volumes;
use common::assignment::AssignmentSet;
use common::config::ConfigSet;
use common::image::NodeImage;
use common::network::map::MapUpdate;
use common::node::{DownReason, Node, NodeDescription, NodeKind, Role};
use common::secret::Secret;
use common::{NodeId, Timestamp, WallTime};
use common::{ServiceId, load::ScalingMetrics};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

/// Assigned by the caller. A leader never sees the same number twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionId(pub u64);

/// The first message of an agent.
#[derive(Debug, Clone)]
pub struct Hello {
    pub description: NodeDescription,
    /// None: the agent has not listed them yet.
    pub images: Option<Vec<NodeImage>>,
    /// None: the agent has not listed them yet.
    pub volumes: Option<BTreeSet<String>>,
    pub kind: NodeKind,
    pub address: SocketAddr,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Heartbeat {
    pub number: u64,
    pub wall: WallTime,
    pub engine_failure: String,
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
    /// The services whose tasks the agent samples every second. None, until this arrives.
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
    // All volumes that the node must remove. Sent whenever the list changes.
    RemoveVolumes(BTreeSet<String>),
    StatusesCommitted(u64),
    Membership(Membership),
    Removed,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Membership {
    pub managers: Vec<SocketAddr>,
    pub role: Role,
    /// The node must renew a certificate with a lower serial number.
    pub first_serial: u64,
    /// Only for managers, if autolock is on.
    pub unlock_key: Option<Secret>,
}

#[derive(Debug)]
struct Session {
    node: NodeId,
    sent_assignments: SentAssignments,
    sent_configs: SentConfigs,
    sent_volume_removals: BTreeSet<String>,
    membership: Membership,
    /// Numbers of task report messages: the last one received, the last one in the current
    /// proposal, and the last one acknowledged to the agent.
    received: u64,
    in_proposal: u64,
    acknowledged: u64,
    disconnect: DisconnectState,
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
    changed: BTreeSet<NodeId>,
    members_changed: bool,
    scaled: ScaledServices,
    /// Common to all sessions: every agent has received the same version.
    map: NetworkMapBuilder,
    /// What the leader returns from the current call.
    pub(super) out: Vec<Output>,
}

impl Sessions {
    pub(super) fn new(state: &State) -> Sessions {
        Sessions {
            sessions: BTreeMap::new(),
            by_node: BTreeMap::new(),
            changed: BTreeSet::new(),
            members_changed: false,
            scaled: ScaledServices::new(state),
            map: NetworkMapBuilder::new(state),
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

    /// A node has one session. A new session replaces an older one, whose connection is broken.
    pub(super) fn open(
        &mut self,
        id: SessionId,
        state: &State,
        node: &Node,
        heartbeat_period: Duration,
    ) {
        if let Some(old) = self.of_node(node.id) {
            self.close(old);
        }
        self.send_map(state);
        let membership = membership(state, node.spec.role);
        let (configs, sent_configs) = config_assignments::complete(state, node.id);
        let (set, sent_assignments) = assignments::complete(state, node.id);
        let session = Session {
            node: node.id,
            sent_assignments,
            sent_configs,
            sent_volume_removals: BTreeSet::new(),
            membership: membership.clone(),
            received: 0,
            in_proposal: 0,
            acknowledged: 0,
            disconnect: DisconnectState::No,
        };
        let node_name = node.name.to_string();
        self.send(id, AgentCommand::Welcome { node_name, heartbeat_period, membership });
        self.send(id, AgentCommand::Configs(configs));
        if self.map.map().key.is_some() {
            self.send(id, AgentCommand::NetworkMap(self.map.map().complete()));
        }
        self.send(id, AgentCommand::Assignments(set));
        self.sessions.insert(id, session);
        self.by_node.insert(node.id, id);
        self.changed.insert(node.id);
        if !self.scaled.services.is_empty() {
            self.send(id, AgentCommand::ScaledServices(self.scaled.services.clone()));
        }
    }

    /// The agent has closed its side of the stream.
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
        let session = self.sessions.get_mut(&session)?;
        session.disconnect = DisconnectState::Announced;
        Some(session.node)
    }

    pub(super) fn is_disconnecting(&self, session: SessionId) -> bool {
        self.sessions.get(&session).is_some_and(|it| it.disconnect != DisconnectState::No)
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
        self.members_changed |=
            matches!(event, Event::NodeChanged(_) | Event::ClusterChanged | Event::Resync);
        if let Event::TaskChanged { node, .. } = event {
            self.changed.extend(node);
        } else if matches!(event, Event::VolumesChanged | Event::Resync) {
            self.changed.extend(self.by_node.keys());
        }
    }

    fn send_scaled_services(&mut self) {
        let Some(services) = self.scaled.take_change() else { return };
        for session in self.sessions.keys().copied() {
            let message = AgentCommand::ScaledServices(services.clone());
            self.out.push(Output::Send { session, message });
        }
    }

    fn send_map(&mut self, state: &State) {
        let Some(update) = self.map.update(state) else { return };
        for session in self.sessions.keys().copied() {
            let message = AgentCommand::NetworkMap(update.clone());
            self.out.push(Output::Send { session, message });
        }
    }

    pub(super) fn received(&mut self, session: SessionId, number: u64) {
        if let Some(session) = self.sessions.get_mut(&session) {
            session.received = session.received.max(number);
        }
    }

    pub(super) fn proposal_started(&mut self) {
        for session in self.sessions.values_mut() {
            session.in_proposal = session.received;
            if session.disconnect == DisconnectState::Announced {
                session.disconnect = DisconnectState::InProposal;
            }
        }
    }

    pub(super) fn proposal_committed(&mut self) {
        let mut done = Vec::new();
        for (id, session) in &mut self.sessions {
            if session.in_proposal > session.acknowledged {
                session.acknowledged = session.in_proposal;
                let message = AgentCommand::StatusesCommitted(session.acknowledged);
                self.out.push(Output::Send { session: *id, message });
            }
            if session.disconnect == DisconnectState::InProposal {
                done.push(*id);
            }
        }
        done.into_iter().for_each(|session| self.close(session));
    }

    /// Acknowledges reports that have changed nothing that is stored.
    pub(super) fn acknowledge_received(&mut self) {
        self.proposal_started();
        self.proposal_committed();
    }

    pub(super) fn send_changes(&mut self, state: &State) {
        self.send_map(state);
        self.send_scaled_services();
        for node in std::mem::take(&mut self.changed) {
            let Some(id) = self.of_node(node) else { continue };
            let Some(session) = self.sessions.get_mut(&id) else { continue };
            let configs = config_assignments::difference(state, node, &mut session.sent_configs);
            let set = assignments::difference(state, node, &mut session.sent_assignments);
            let removals = volumes::volumes_to_remove(state, node);
            let removals = (removals != session.sent_volume_removals).then_some(removals);
            if let Some(removals) = &removals {
                session.sent_volume_removals.clone_from(removals);
            }
            let messages = [
                configs.map(AgentCommand::Configs),
                set.map(AgentCommand::Assignments),
                removals.map(AgentCommand::RemoveVolumes),
            ];
            messages.into_iter().flatten().for_each(|it| self.send(id, it));
        }
        if std::mem::take(&mut self.members_changed) {
            let of_role = [Role::Worker, Role::Manager].map(|it| membership(state, it));
            for (id, session) in &mut self.sessions {
                let Some(node) = state.node(session.node) else { continue };
                let membership = &of_role[node.spec.role as usize];
                if *membership != session.membership {
                    session.membership = membership.clone();
                    let message = AgentCommand::Membership(membership.clone());
                    self.out.push(Output::Send { session: *id, message });
                }
            }
        }
    }
}

fn membership(state: &State, role: Role) -> Membership {
    let managers = state.nodes().filter(|it| it.spec.role == Role::Manager);
    Membership {
        managers: managers.map(|it| it.address).collect(),
        role,
        first_serial: state.ca_rotation().first_serial,
        unlock_key: state.unlock_key().filter(|_| role == Role::Manager).cloned(),
    }
}
