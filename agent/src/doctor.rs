//! `skep doctor` on this machine: gathers the facts, which `agent_core::doctor` judges. It changes
//! nothing, and works with or without a daemon and a cluster.

pub(crate) mod lego;
mod links;
mod machine;
pub(crate) mod network_watch;
mod ping;
mod programs;

use crate::engine::docker::Docker;
use crate::engine::{ContainerEngine as _, EngineError, host, within};
use crate::membership::Membership;
use crate::network::Networks;
use agent_core::doctor::facts::{Clock, Cluster, Daemon, Engine, Facts, Network};
use agent_core::network::tunnel::Tunnel;
use common::doctor::{Depth, MachineReport};
use common::network::map::NetworkMap;
use common::network::ports;
use common::node::NodeKind;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

/// A busy engine on a small board needs many seconds. The leader waits longer for the report.
const ENGINE_LIMIT: Duration = Duration::from_secs(20);

#[derive(Debug, Clone)]
pub(crate) struct Doctor {
    pub(crate) kind: NodeKind,
    pub(crate) daemon: Daemon,
    /// This is `None` for a fake engine.
    pub(crate) docker: Option<Docker>,
    pub(crate) data_dir: PathBuf,
}

/// This machine as a member of a cluster.
#[derive(Debug, Clone)]
pub(crate) struct Member {
    pub(crate) name: String,
    pub(crate) address: SocketAddr,
    pub(crate) managers: Vec<String>,
    /// Why a manager gives the agent no session.
    pub(crate) refusal: Option<String>,
    /// This is `None` if the agent does not run.
    pub(crate) networks: Option<Networks>,
}

impl Doctor {
    /// Only the leader can pass the offset of this machine's clock.
    pub(crate) async fn examine(
        &self,
        member: Option<&Member>,
        depth: Depth,
        clock_offset_millis: Option<i64>,
    ) -> MachineReport {
        let uplink = machine::uplink(member.map(|it| it.address.ip()));
        let diagnostics = match member.and_then(|it| it.networks.as_ref()) {
            Some(networks) => networks.diagnose().await,
            None => None,
        };

        // The programs below keep a small board busy, and would delay the answers to pings.
        let links = match (depth, member) {
            (Depth::WithLinks, Some(member)) => {
                links::test(member, diagnostics.as_ref(), uplink.as_ref()).await
            }
            (Depth::WithLinks, None) | (Depth::Machine, _) => Vec::new(),
        };
        let ((engine, engine_folders), firewall, time_service, wifi, voltage) = tokio::join!(
            Box::pin(self.engine()),
            machine::firewall(),
            machine::time_service(),
            machine::wifi(uplink.as_ref()),
            machine::voltage(),
        );

        let mut cluster = member.map_or_else(|| self.future_cluster(), Member::cluster);
        let mut added = Vec::new();
        if let Some(diagnostics) = diagnostics {
            cluster.network_error = Some(diagnostics.kernel_error).filter(|it| !it.is_empty());
            added = diagnostics.added;
        }

        let facts = Facts {
            kind: self.kind,
            daemon: self.daemon,
            engine,
            kernel: machine::kernel(),
            clock: Clock {
                time_service,
                offset_millis: clock_offset_millis,
            },
            uplink,
            cluster,
            firewall,
            links,
            routes: host::routes(),
            wifi,
            voltage,
            disks: machine::disks(engine_folders.into_iter().chain([self.data_dir.clone()])),
        };

        let own_address = facts.uplink.as_ref().map(|it| it.address);
        MachineReport {
            name: member.map_or_else(host::hostname, |it| it.name.clone()),
            address: member.map(|it| it.address.ip()).or(own_address),
            kind: self.kind,
            checks: agent_core::doctor::judge(&facts),
            links: facts.links,
            has_encrypted_tunnel: machine::mtu(Tunnel::Encrypted.device()).is_some(),
            added,
        }
    }

    /// A machine outside a cluster may become a manager, if its program can.
    fn future_cluster(&self) -> Cluster {
        let manager_port = match self.kind {
            NodeKind::Full => Some(ports::MANAGER),
            NodeKind::AgentOnly => None,
        };
        Cluster {
            manager_port,
            ..Cluster::default()
        }
    }

    /// Returns the state of the engine, and the folders with its data.
    async fn engine(&self) -> (Option<Engine>, Vec<PathBuf>) {
        let Some(docker) = &self.docker else {
            return (None, Vec::new());
        };

        let (pinged, described) = tokio::join!(
            within(ENGINE_LIMIT, docker.ping()),
            within(ENGINE_LIMIT, docker.describe()),
        );

        let engine = match described {
            Ok(description) => {
                let version = description.engine.version;
                let known = within(ENGINE_LIMIT, docker.known_folders()).await;
                let folders = known.map_or_default(|it| vec![it.data_root, it.images]);
                return (Some(Engine::Running { version }), folders);
            }
            // Without a daemon, only the user lacks the permission.
            Err(EngineError::Forbidden { .. }) if self.daemon == Daemon::Stopped => {
                return (None, Vec::new());
            }
            Err(EngineError::Unresponsive { .. }) if pinged.is_ok() => Engine::Busy,
            Err(EngineError::Unresponsive { .. }) => Engine::Hanging,
            Err(EngineError::TooOld { version }) => Engine::Running { version },
            Err(EngineError::Absent { .. }) if !programs::exists("dockerd") => Engine::NotInstalled,
            Err(EngineError::Absent { .. } | EngineError::NotRunning { .. }) => Engine::Stopped,
            Err(error) => Engine::Unusable {
                reason: error.to_string(),
            },
        };
        (Some(engine), Vec::new())
    }
}

impl Member {
    pub(crate) fn new(membership: &Membership, networks: &Networks) -> Member {
        Member {
            name: membership.node_name.clone(),
            address: membership.address,
            managers: membership.managers.clone(),
            refusal: None,
            networks: Some(networks.clone()),
        }
    }

    fn managers(&self) -> impl Iterator<Item = SocketAddr> {
        self.managers.iter().filter_map(|it| it.parse().ok())
    }

    fn cluster(&self) -> Cluster {
        let is_manager = self.managers().any(|it| it == self.address);
        let mut cluster = Cluster {
            is_member: true,
            refusal: self.refusal.clone(),
            manager_port: is_manager.then_some(self.address.port()),
            peers: self.managers().map(|it| it.ip()).collect(),
            ..Cluster::default()
        };

        if let Some(networks) = &self.networks {
            networks.read_map(|map| add_map(&mut cluster, map));
        }
        cluster.peers.remove(&self.address.ip());
        cluster
    }
}

fn add_map(cluster: &mut Cluster, map: &NetworkMap) {
    cluster
        .peers
        .extend(map.peers.values().map(|it| it.address));

    for segment in map.segments.values() {
        cluster.networks.push(Network {
            name: segment.name.clone(),
            subnet: segment.subnet,
        });
    }
}
