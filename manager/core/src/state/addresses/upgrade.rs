//! Enables address allocation in a cluster that an early version created without it.

use super::State;
use super::ingress::INGRESS;
use crate::state::change::{Conflict, Event, Outcome};
use common::NodeId;
use common::network::{Attachment, Network};
use common::node::{Node, Role};
use common::secret::Secret;
use common::service::Service;
use std::sync::Arc;

impl State {
    /// Whether address allocation is still disabled and all managers can decode the change that
    /// enables it. A manager of an early version is recognized by its missing list of subnets.
    pub fn can_enable_address_allocation(&self) -> bool {
        let mut managers = self.nodes().filter(|it| it.spec.role == Role::Manager);
        let is_early_version = |it: &Arc<Node>| it.description.subnets.is_empty();
        self.cluster().is_some_and(|it| it.peer_key.is_none()) && !managers.any(is_early_version)
    }

    pub(crate) fn enable_address_allocation(&mut self, key: &Secret) -> Outcome {
        let cluster = self.tables.cluster.as_mut().ok_or(Conflict::NoCluster)?;
        if cluster.peer_key.is_some() {
            return Ok(Event::ClusterChanged);
        }
        Arc::make_mut(cluster).peer_key = Some(key.clone());
        let nodes: Vec<NodeId> = self.nodes().map(|it| it.id).collect();
        for node in nodes {
            self.assign_node_number(node)?;
        }
        let mut networks: Vec<Arc<Network>> = self.networks().cloned().collect();
        networks.sort_by_key(|it| (it.version, it.id));
        for network in networks {
            // On failure, services on the network get the error when they are deployed.
            let _error = self.allocate_subnet(network.id, &network.spec);
            self.reserve_for_external_containers(network.id);
        }
        let services: Vec<Arc<Service>> = self.active_services().cloned().collect();
        for service in services {
            self.attach_to_networks(&service);
        }
        Ok(Event::Resync)
    }

    /// Replaces the service's tasks by an update, because they are not attached to any network yet.
    fn attach_to_networks(&mut self, service: &Service) {
        let mut spec = service.spec.clone();
        let task = Arc::make_mut(&mut spec.task);
        if self.needs_ingress(&service.spec) {
            task.networks
                .insert(INGRESS.to_owned(), Attachment::default());
        }
        if task.networks.is_empty() {
            return;
        }
        task.force += 1;
        // If the service cannot get its addresses, it stays unchanged until its next update.
        let _refused = self.set_service_spec(service.id, service.version, &spec);
    }
}
