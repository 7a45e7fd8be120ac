//! What the parts of a starting agent share: the settings, the parts that every agent has, and the
//! channels between them.

use crate::agent::session::{self, NodeReports};
use crate::agent::settings::AgentConfig;
use crate::engine::watch::EngineWatchHandle;
use crate::membership::Membership;
use crate::network::Networks;
use crate::replication;
use crate::usage::sampler::Targets;
use common::network::report::NetworkReport;
use common::volume::primary_report::PrimaryReport;
use proto::v1;
use runtime::supervisor::Scope;
use runtime::tls::Credentials;
use tokio::sync::watch;

/// All that the subsystems and the task executor are started with.
pub(super) struct Wiring<'a> {
    pub(super) scope: &'a Scope,
    pub(super) config: &'a AgentConfig,
    pub(super) credentials: &'a Credentials,
    pub(super) networks: &'a Networks,
    pub(super) engine: &'a EngineWatchHandle,
    pub(super) channels: &'a Channels,
}

/// The values that one part of the agent publishes and others watch. The channels exist before any
/// part does, so the session needs no subsystem: without one, its reports stay empty.
pub(super) struct Channels {
    pub(super) membership: watch::Sender<Membership>,
    /// Becomes true once a manager has removed this node.
    pub(super) is_removed: watch::Sender<bool>,
    /// The tasks whose load is measured.
    pub(super) sampled: watch::Sender<Targets>,
    pub(super) loads: watch::Sender<v1::Loads>,
    pub(super) network: watch::Sender<NetworkReport>,
    pub(super) replications: watch::Sender<replication::Reports>,
    pub(super) primary: watch::Sender<PrimaryReport>,
    pub(super) offline: watch::Sender<Option<v1::OfflineStatus>>,
}

impl Channels {
    pub(super) fn new(config: &AgentConfig, credentials: &Credentials) -> Channels {
        Channels {
            membership: watch::Sender::new(session::membership(config, credentials)),
            is_removed: watch::Sender::new(false),
            sampled: watch::Sender::default(),
            loads: watch::Sender::default(),
            network: watch::Sender::default(),
            replications: watch::Sender::default(),
            primary: watch::Sender::default(),
            offline: watch::Sender::default(),
        }
    }

    /// Subscribes to all that the session reports to the leader.
    pub(super) fn node_reports(&self, networks: &Networks) -> NodeReports {
        NodeReports {
            loads: self.loads.subscribe(),
            traffic: networks.traffic.subscribe(),
            network: self.network.subscribe(),
            replications: self.replications.subscribe(),
            primary: self.primary.subscribe(),
        }
    }
}
