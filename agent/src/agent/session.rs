//! The session with the leader: finds the leader, opens a stream, and reconnects when it breaks.

mod stream;

use crate::agent::paths::{self, PathStates};
use crate::agent::settings::AgentConfig;
use crate::engine::mount_points::MountPoints;
use crate::engine::watch::{EngineWatchHandle, NodeReport};
use crate::membership::Membership;
use crate::replication;
use crate::{agent::streams::StreamRequest, network::address};
use agent_core::distance::Distance;
use agent_core::manager_selector::{CONNECT_LIMIT, ManagerSelector};
use agent_core::{lease::BootTime, reports::ReportBatch};
use common::ServiceId;
use common::Version;
use common::domains::traffic::TrafficReport;
use common::network::report::NetworkReport;
use common::node::load::ScalingMetrics;
use common::node::overload::Overload;
use common::node::{CLONE_HELLO_PERIOD, NodeKind, Role};
use common::volume::primary_report::PrimaryReport;
use common::volume::replication::ReplicationOrder;
use common::volume::writers::RunningWriter;
use common::{
    ConfigId, IdGen, NodeId,
    config::ConfigSet,
    network::map::{MapUpdate, NetworkMap},
    task::assignment::{AssignedTasks, AssignmentSet},
};
use proto::v1;
use proto::v1::disconnect::Reason as DisconnectReason;
use runtime::identity::Identity;
use runtime::net::{ConnectError, discovery};
use runtime::supervisor::{OnFailure, Scope};
use runtime::tls::{Credentials, Expect};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::{collections::BTreeSet, net::SocketAddr, time::Duration};
use stream::Stream;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

const OPEN_LIMIT: Duration = Duration::from_secs(5);
/// Until the election, followers redirect to a failed leader. A connection to it would only wait.
const LOST_LEADER_SKIPPED_FOR: Duration = Duration::from_secs(1);
const EVENTS_MAX: usize = 64;
const REPORTS_MAX: usize = 16;
const ANSWERS_MAX: usize = 2;

#[derive(Debug)]
pub(crate) enum SessionEvent {
    /// A new session has begun. This leader may have no reports of this node's tasks yet.
    Opened,
    /// The session has ended, and the node looks for a leader.
    Lost,
    Refused(Refusal),
    /// Configs arrive before the assignments that need them.
    Configs(ConfigSet),
    /// The network map arrives before the assignments that need it.
    Map(MapUpdate),
    Assignments(AssignmentSet),
    /// All volumes that this node must remove.
    VolumesToRemove(BTreeSet<String>),
    /// All volumes on this node that services have.
    VolumesInUse(BTreeSet<String>),
    /// All replications in which this node takes part.
    Replications(Vec<ReplicationOrder>),
    /// Renews the leases of all tasks, counted from when this heartbeat was sent.
    Lease(BootTime),
    /// The assignments so far have the data leases of this version.
    LeaseVersion(Version),
    /// The managers have committed the task reports of the message with this number.
    ReportsAcknowledged(u64),
    Membership(Membership),
    ScaledServices(BTreeMap<ServiceId, ScalingMetrics>),
    StreamRequested(Box<StreamRequest>),
    /// The machine may go on with its shutdown.
    VolumesHandedOver,
    NodeRemoved,
}

/// Why a running manager does not accept this node. Only a user can correct that.
#[derive(Debug)]
pub(crate) struct Refusal {
    pub(crate) cause: RefusalCause,
    /// The explanation for the user, with the remedy.
    pub(crate) reason: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RefusalCause {
    /// Another card is this node: this one is a clone, or its certificate was replaced.
    Disowned,
    Other,
}

#[derive(Debug)]
pub(crate) struct Disconnect {
    pub(crate) reason: DisconnectReason,
    /// This is dropped when the leader has received it, or when there is no session.
    pub(crate) sent: oneshot::Sender<!>,
}

#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) kind: NodeKind,
    pub(crate) address: SocketAddr,
    address_owner: address::AddressOwner,
    pub(crate) credentials: Credentials,
    certificates: watch::Receiver<Arc<Identity>>,
    pub(crate) manager_selector: ManagerSelector,
    pub(crate) membership: Membership,
    pub(crate) events: mpsc::Sender<SessionEvent>,
    pub(crate) reports: mpsc::Receiver<ReportBatch>,
    pub(crate) node_report: watch::Receiver<Option<NodeReport>>,
    /// The node report as the leader has it.
    pub(crate) reported: Option<NodeReport>,
    /// The distance to the leader, and whether the last description has said that it is distant.
    distance: Distance,
    is_reported_as_distant: bool,
    pub(crate) health: watch::Receiver<String>,
    overload: watch::Receiver<Option<Overload>>,
    /// Nodes that have stopped sending heartbeats to this one.
    pub(crate) unresponsive_peers: watch::Receiver<BTreeSet<NodeId>>,
    pub(crate) loads: watch::Receiver<v1::Loads>,
    pub(crate) traffic: watch::Receiver<TrafficReport>,
    other_writers: watch::Receiver<Vec<RunningWriter>>,
    network: watch::Receiver<NetworkReport>,
    replications: watch::Receiver<replication::Reports>,
    primary: watch::Receiver<PrimaryReport>,
    answers: mpsc::Receiver<v1::SessionAnswer>,
    /// The paths that the leader asks for, and what this node has there.
    inspected_paths: watch::Sender<BTreeSet<String>>,
    path_states: watch::Receiver<PathStates>,
    pub(crate) rng: IdGen,
    /// The address of a leader whose node has stopped responding, and since when.
    lost_leader: Option<(String, Instant)>,
    /// What the leaders have sent so far. A new session continues from there.
    map: NetworkMap,
    configs: BTreeSet<ConfigId>,
    /// This is `None` until the first assignments arrive.
    assigned: Option<AssignedTasks>,
    /// A leader has refused this machine as a clone. Until the daemon restarts, it says so in each
    /// hello. Otherwise it would get ahead of its original after some election or reboot.
    is_clone: bool,
}

/// Why a session has ended, or could not be opened.
#[derive(Debug)]
enum SessionEnd {
    /// The manager is a follower. This is the address of the leader.
    Leader(String),
    Failed(String),
    Refused(Refusal),
    /// Another machine is connected as this node.
    Clone(String),
    /// The node was removed or disconnects, or the agent has stopped: there is no other session.
    Final,
}

#[derive(Debug)]
pub(crate) struct SessionHandle {
    pub(crate) events: mpsc::Receiver<SessionEvent>,
    pub(crate) reports: mpsc::Sender<ReportBatch>,
    pub(crate) answers: mpsc::Sender<v1::SessionAnswer>,
}

/// What other parts of the agent report to the leader, whenever it changes.
#[derive(Debug)]
pub(crate) struct NodeReports {
    pub(crate) loads: watch::Receiver<v1::Loads>,
    pub(crate) traffic: watch::Receiver<TrafficReport>,
    pub(crate) network: watch::Receiver<NetworkReport>,
    pub(crate) replications: watch::Receiver<replication::Reports>,
    pub(crate) primary: watch::Receiver<PrimaryReport>,
}

pub(crate) fn start(
    scope: &Scope,
    config: &AgentConfig,
    credentials: &Credentials,
    engine: &EngineWatchHandle,
    node_reports: NodeReports,
    disconnects: mpsc::Receiver<Disconnect>,
) -> SessionHandle {
    let (events, received_events) = mpsc::channel(EVENTS_MAX);
    let (reports, received_reports) = mpsc::channel(REPORTS_MAX);
    let (answers, received_answers) = mpsc::channel(ANSWERS_MAX);
    let (inspected_paths, path_requests) = watch::channel(BTreeSet::new());
    let (path_reports, path_states) = watch::channel(PathStates::new());
    scope.spawn_until_cancelled(
        "paths",
        OnFailure::StopScope,
        paths::report(
            path_requests,
            path_reports,
            MountPoints::at(&config.data_dir),
        ),
    );

    let session = Session {
        kind: config.kind,
        address: config.address,
        address_owner: config.address_owner,
        membership: membership(config, credentials),
        manager_selector: ManagerSelector::new(config.managers.clone()),
        credentials: credentials.clone(),
        certificates: credentials.changed(),
        events,
        reports: received_reports,
        node_report: engine.node_report.clone(),
        reported: None,
        distance: Distance::default(),
        is_reported_as_distant: false,
        health: engine.health.clone(),
        overload: engine.overload.clone(),
        unresponsive_peers: config.unresponsive_peers.subscribe(),
        loads: node_reports.loads,
        traffic: node_reports.traffic,
        other_writers: engine.other_writers.clone(),
        network: node_reports.network,
        replications: node_reports.replications,
        primary: node_reports.primary,
        answers: received_answers,
        inspected_paths,
        path_states,
        lost_leader: None,
        map: NetworkMap::default(),
        configs: BTreeSet::new(),
        assigned: None,
        is_clone: false,
        rng: IdGen::from_seed(runtime::clock::seed()),
    };
    scope.spawn_until_cancelled("session", OnFailure::StopScope, session.run(disconnects));

    SessionHandle {
        events: received_events,
        reports,
        answers,
    }
}

impl Session {
    pub(crate) async fn run(mut self, mut disconnects: mpsc::Receiver<Disconnect>) {
        loop {
            let stream = tokio::select! {
                stream = self.open() => stream,
                // There is no session, so no leader has to be notified.
                disconnect = disconnects.recv() => return drop(disconnect),
            };
            let Some(stream) = stream else { return };

            let manager = stream.manager.clone();
            tracing::info!(%manager, "connected to the leader");
            match self.run_session(stream, &mut disconnects).await {
                SessionEnd::Final => return,
                SessionEnd::Leader(leader) => self.manager_selector.redirected(leader),
                SessionEnd::Failed(reason)
                | SessionEnd::Refused(Refusal { reason, .. })
                | SessionEnd::Clone(reason) => {
                    tracing::warn!(%manager, %reason, "lost the session; looking for the leader");
                    self.manager_selector.failed();
                }
            }

            if self.events.send(SessionEvent::Lost).await.is_err() {
                return;
            }
        }
    }

    /// Tries the managers until the leader accepts a session. Returns `None` if the agent must not
    /// open another one.
    async fn open(&mut self) -> Option<Stream> {
        // The first message describes the node.
        self.node_report.wait_for(Option::is_some).await.ok()?;

        let mut searched = Instant::now();
        let mut is_logged = false;
        loop {
            if searched.elapsed() >= discovery::SEARCH_EVERY {
                self.search_managers().await;
                searched = Instant::now();
            }
            if let Some(delay) = self.manager_selector.retry_delay(self.rng.next_u64()) {
                tokio::time::sleep(delay).await;
            }

            let manager = match self.manager_selector.address() {
                Some(address) if !self.is_skipped(address) => address.to_owned(),
                Some(_) | None => {
                    self.manager_selector.failed();
                    continue;
                }
            };

            match self.try_open(&manager).await {
                Ok(stream) => {
                    self.manager_selector.opened(&manager);
                    return Some(stream);
                }
                Err(SessionEnd::Final) => return None,
                Err(SessionEnd::Leader(leader)) => self.manager_selector.redirected(leader),
                Err(SessionEnd::Clone(reason)) => {
                    let event = SessionEvent::Refused(Refusal {
                        cause: RefusalCause::Disowned,
                        reason: reason.clone(),
                    });
                    self.events.send(event).await.ok()?;
                    if !std::mem::replace(&mut self.is_clone, true) {
                        tracing::error!(%manager, "{reason}");
                    }
                    tokio::time::sleep(CLONE_HELLO_PERIOD).await;
                }
                Err(SessionEnd::Refused(refusal)) => {
                    if !is_logged {
                        tracing::error!(%manager, "{}", refusal.reason);
                        is_logged = true;
                    }

                    let event = SessionEvent::Refused(refusal);
                    self.events.send(event).await.ok()?;
                    self.manager_selector.failed();
                }
                Err(SessionEnd::Failed(reason)) => {
                    tracing::debug!(%manager, %reason, "cannot open a session");
                    self.manager_selector.failed();
                }
            }
        }
    }

    fn is_skipped(&self, manager: &str) -> bool {
        let Some((lost, since)) = &self.lost_leader else {
            return false;
        };
        lost == manager && since.elapsed() < LOST_LEADER_SKIPPED_FOR
    }

    /// Searches the network for the managers, because they may have new addresses.
    async fn search_managers(&mut self) {
        let identity = self.credentials.current();
        let known = &self.membership.managers;
        let mut found = discovery::search(identity.cluster, known).await;
        if identity.role == Role::Manager && self.is_address_gone() {
            found.insert(address::own_manager(self.address.port()));
        }

        let addresses = found.iter().map(ToString::to_string).collect();
        self.manager_selector.discovered(addresses);
    }

    fn is_address_gone(&self) -> bool {
        address::is_gone(self.address, self.address_owner)
    }

    /// Whether the machine has its original address again, or any address after it had none.
    fn has_network_again(&self, manager: &str) -> bool {
        if self.membership.address != self.address {
            return !self.is_address_gone();
        }

        let is_over_loopback = manager
            .parse::<SocketAddr>()
            .is_ok_and(|it| it.ip().is_loopback());
        is_over_loopback
            && self.is_address_gone()
            && !address::own_manager(self.address.port()).ip().is_loopback()
    }

    async fn try_open(&mut self, manager: &str) -> Result<Stream, SessionEnd> {
        self.certificates.mark_unchanged();
        let limit = CONNECT_LIMIT;
        let target = address::without_detour(manager, self.address);
        let connect =
            runtime::net::connect(&target, Expect::Manager, Some(&self.credentials), limit);
        let channel = connect
            .await
            .map_err(|it| self.not_connected(manager, &it))?;

        let new_address = address::changed_address(self.address, self.address_owner, manager).await;
        if let Some(address) = new_address
            && address != self.membership.address
        {
            tracing::info!(previous = %self.address, %address, "this machine has a new address");
        }
        self.membership.address = new_address.unwrap_or(self.address);

        let hello = self.hello(self.membership.address);
        let open = Stream::open(manager, channel, hello);
        let limit = OPEN_LIMIT.max(limit);
        let no_answer = |_| SessionEnd::Failed(format!("no answer within {} s", limit.as_secs()));
        tokio::time::timeout(limit, open).await.map_err(no_answer)?
    }

    /// If one of this node's managers has another CA, the node may have missed a rotation, and its
    /// status says so. It must not act on that, because anyone can present a certificate.
    fn not_connected(&self, manager: &str, error: &ConnectError) -> SessionEnd {
        let reason = error.to_string();
        let is_known = self.membership.managers.iter().any(|it| it == manager);
        if !is_known || !matches!(error, ConnectError::OtherCluster(_)) {
            return SessionEnd::Failed(reason);
        }

        let cause = RefusalCause::Other;
        SessionEnd::Refused(Refusal { cause, reason })
    }

    fn description(&self, report: &NodeReport) -> v1::NodeDescription {
        v1::NodeDescription {
            is_distant: self.distance.is_distant(),
            ..(&report.description).into()
        }
    }

    fn hello(&mut self, address: SocketAddr) -> v1::Hello {
        self.reported
            .clone_from(&self.node_report.borrow_and_update());

        // Without assignments, the agent may have replaced the configs by its stored ones.
        if self.assigned.is_none() {
            self.configs.clear();
        }

        self.is_reported_as_distant = self.distance.is_distant();

        let node_report = self.reported.as_ref();
        v1::Hello {
            description: node_report.map(|it| self.description(it)),
            images: node_report.map(stream::images),
            volumes: node_report.and_then(stream::volumes),
            kind: v1::NodeKind::from(self.kind).into(),
            address: address.to_string(),
            peers_digest: self.map.peers_digest(),
            networks_digest: self.map.networks_digest(),
            configs: self.configs.iter().map(|it| it.0).collect(),
            is_clone: self.is_clone,
            membership_version: self.membership.version.map(Into::into),
            milestone: self.membership.milestone.map(|it| it.0),
            assignments_digest: self.assigned.as_ref().map(AssignedTasks::digest),
        }
    }
}

/// Returns the membership that applies until a manager has sent one.
pub(crate) fn membership(config: &AgentConfig, credentials: &Credentials) -> Membership {
    Membership {
        node_name: String::new(),
        address: config.address,
        managers: config.managers.clone(),
        role: credentials.current().role,
        version: config.membership_version,
        milestone: config.milestone,
        first_serial: 0,
        are_keys_pinned: false,
        unlock_key: None,
        is_autolock_on: false,
    }
}
