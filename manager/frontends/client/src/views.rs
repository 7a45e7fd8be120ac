//! Responses of the managers, converted from protobuf to validated types.

use common::image::{NodeImage, display_image};
use common::network::{Network, Subnet};
use common::node::load::NodeLoad;
use common::node::{NodeDescription, NodeKind, NodeSpec};
use common::service::Service;
use common::status::network::AttachedContainer;
use common::status::node::{Liveness, ManagerStatus};
use common::status::{Progress, ServiceStatus, TaskView};
use common::{NodeId, Stamp};
use proto::convert::Malformed;
use proto::v1;
use std::collections::BTreeSet;
use std::net::IpAddr;

/// A service with its current status.
#[derive(Debug, Clone)]
pub struct ServiceView {
    pub service: Service,
    pub status: ServiceStatus,
}

impl ServiceView {
    /// Whether its tasks have ended successfully, and are not meant to run again.
    pub fn has_completed(&self) -> bool {
        let status = &self.status;
        status.progress == Progress::Converged && status.running == 0 && status.desired > 0
    }

    /// Returns why the update has failed, or what it waits for.
    pub fn update_problem(&self) -> Option<String> {
        let update = self.service.update.as_ref()?;

        let mut problems = Vec::new();
        if let Some(trouble) = &update.trouble {
            problems.push(trouble.to_string());
        }
        if let Progress::Progressing { reason } = &self.status.progress
            && update.state.is_under_way()
        {
            problems.push(reason.clone());
        }

        (!problems.is_empty()).then(|| problems.join("; "))
    }
}

/// The progress of one service while a client waits for a change.
#[derive(Debug, Clone)]
pub struct WatchedService {
    pub name: String,
    pub status: ServiceStatus,
    /// The most interesting task of each slot. Empty if many services are watched.
    pub tasks: Vec<TaskView>,
}

/// A network with its subnet, and the services and containers on it.
#[derive(Debug, Clone)]
pub struct NetworkView {
    pub network: Network,
    /// Names of the services on the network.
    pub services: Vec<String>,
    /// The subnet and its gateway. `None` before the managers have allocated it.
    pub allocated: Option<(Subnet, IpAddr)>,
    pub containers: Vec<AttachedContainer>,
}

impl NetworkView {
    /// Returns the length of its subnet's prefix, or that of a single address without a subnet.
    pub fn prefix_bits(&self) -> u8 {
        self.allocated.map_or(32, |(it, _)| it.prefix_bits())
    }
}

/// One version of an image on all nodes.
#[derive(Debug, Clone)]
pub struct ImageView {
    pub image: NodeImage,
    /// Names of the nodes that have it.
    pub nodes: Vec<String>,
    pub services: Vec<String>,
    /// Names of other services that can roll back to it.
    pub rollbacks: Vec<String>,
}

impl ImageView {
    /// Returns its tags as Docker shows them, with commas between them.
    pub fn names(&self) -> String {
        let mut names: BTreeSet<String> = self.image.tags().map(|it| display_image(it)).collect();
        if names.is_empty() {
            // A newer version has the tag now.
            for reference in &self.image.references {
                if let Some((repository, _digest)) = reference.split_once('@') {
                    let name = display_image(repository);
                    names.insert(format!("{}:<none>", name.trim_end_matches(":latest")));
                }
            }
        }

        if names.is_empty() {
            "<none>".to_owned()
        } else {
            Vec::from_iter(names).join(", ")
        }
    }

    /// Whether its tag means a newer version by now. Nodes that have not run that one keep the tag.
    pub fn is_outdated_among(&self, all: &[ImageView]) -> bool {
        let own = &self.image;
        let replaces = |other: &NodeImage| {
            other.platform == own.platform
                && other.chosen_at() > own.chosen_at()
                && own.tags().any(|it| other.references.contains(it))
        };
        all.iter().any(|it| replaces(&it.image))
    }
}

/// A node, as shown to users.
#[derive(Debug, Clone)]
pub struct NodeView {
    pub id: NodeId,
    pub version: u64,
    pub created: Stamp,
    pub updated: Stamp,
    pub name: String,
    pub address: String,
    pub spec: NodeSpec,
    pub kind: NodeKind,
    pub description: NodeDescription,
    pub state: Liveness,
    /// Why the node is down.
    pub reason: String,
    pub since: Stamp,
    pub manager: ManagerStatus,
    pub is_self: bool,
    pub is_connected: Option<bool>,
    pub clock_offset_millis: Option<i64>,
    pub images: Vec<String>,
    /// Conflicts on the node with the cluster's networks and ports.
    pub obstacles: Vec<String>,
    /// `None` means that the node is down, or has not reported its load yet.
    pub load: Option<NodeLoad>,
    /// What is slow, if the node is up but overloaded.
    pub overload: Option<String>,
}

fn missing(field: &'static str) -> Malformed {
    Malformed {
        field,
        reason: "it is missing".to_owned(),
    }
}

impl TryFrom<v1::ServiceView> for ServiceView {
    type Error = Malformed;

    fn try_from(view: v1::ServiceView) -> Result<ServiceView, Malformed> {
        let service = view.service.ok_or_else(|| missing("service"))?.try_into()?;
        let status = view.status.ok_or_else(|| missing("status"))?.try_into()?;
        Ok(ServiceView { service, status })
    }
}

impl TryFrom<v1::WatchedService> for WatchedService {
    type Error = Malformed;

    fn try_from(watched: v1::WatchedService) -> Result<WatchedService, Malformed> {
        let status = watched
            .status
            .ok_or_else(|| missing("status"))?
            .try_into()?;
        Ok(WatchedService {
            name: watched.name,
            status,
            tasks: convert_all(watched.tasks)?,
        })
    }
}

impl TryFrom<v1::NetworkView> for NetworkView {
    type Error = Malformed;

    fn try_from(view: v1::NetworkView) -> Result<NetworkView, Malformed> {
        let network = view.network.ok_or_else(|| missing("network"))?.try_into()?;
        let allocated = match (view.subnet, view.gateway) {
            (Some(subnet), Some(gateway)) => Some((
                subnet.parse().map_err(|_| missing("subnet"))?,
                gateway.parse().map_err(|_| missing("gateway"))?,
            )),
            (_, _) => None,
        };

        Ok(NetworkView {
            network,
            services: view.services,
            allocated,
            containers: convert_all(view.containers)?,
        })
    }
}

impl TryFrom<v1::ImageView> for ImageView {
    type Error = Malformed;

    fn try_from(view: v1::ImageView) -> Result<ImageView, Malformed> {
        let v1::ImageView {
            image,
            nodes,
            services,
            rollbacks,
        } = view;
        let image = image.ok_or_else(|| missing("image"))?.try_into()?;
        Ok(ImageView {
            image,
            nodes,
            services,
            rollbacks,
        })
    }
}

impl TryFrom<v1::NodeView> for NodeView {
    type Error = Malformed;

    fn try_from(view: v1::NodeView) -> Result<NodeView, Malformed> {
        let manager = view.manager_status().try_into()?;
        let node = view.node.ok_or_else(|| missing("node"))?;
        let kind = node.kind().try_into()?;
        let status = node.status.ok_or_else(|| missing("node.status"))?;
        let stamp = |it: Option<v1::Stamp>| it.map(Stamp::from).unwrap_or_default();

        Ok(NodeView {
            id: NodeId(node.id),
            version: node.version,
            created: stamp(node.created),
            updated: stamp(node.updated),
            name: node.name,
            address: node.address,
            kind,
            spec: node.spec.ok_or_else(|| missing("node.spec"))?.try_into()?,
            description: node
                .description
                .ok_or_else(|| missing("node.description"))?
                .try_into()?,
            state: status.state().try_into()?,
            reason: status.reason,
            since: stamp(status.since),
            manager,
            is_self: view.is_self,
            is_connected: view.is_connected,
            clock_offset_millis: view.clock_offset_millis,
            images: view.images,
            obstacles: view.obstacles,
            load: view.load.map(TryInto::try_into).transpose()?,
            overload: view.overload,
        })
    }
}

/// Converts a list, or returns the first error.
pub(crate) fn convert_all<W, T>(wire: Vec<W>) -> Result<Vec<T>, Malformed>
where
    T: TryFrom<W, Error = Malformed>,
{
    wire.into_iter().map(T::try_from).collect()
}
