//! The `ingress` network, for services that publish ports but have no other network with a route to
//! the outside.
//!
//! Services cannot find each other by name on `ingress`. For that they need a network in common.

pub(crate) use common::network::INGRESS;

use crate::state::State;
use crate::state::networks::discoverable_networks;
use crate::state::outcome::Conflict;
use common::container::ContainerNetwork;
use common::network::{Attachment, NetworkSpec, PortMode};
use common::service::ServiceSpec;
use common::{IdGen, NetworkId};
use std::sync::Arc;

impl State {
    /// Whether the service's published ports or domains would be unreachable without this network.
    pub(crate) fn needs_ingress(&self, spec: &ServiceSpec) -> bool {
        let publishes_ports = spec.ports.iter().any(|it| it.mode == PortMode::Ingress);
        let is_external = |id: NetworkId| self.network(id).is_some_and(|it| !it.spec.internal);
        (publishes_ports || !spec.domains.is_empty())
            && spec.task.container.network == ContainerNetwork::Engine
            && !discoverable_networks(&spec.task).any(|(id, _)| is_external(id))
    }

    /// Attaches the spec to the ingress network if it asks for that. The network is created when
    /// the first service needs it, unless a user has already created it.
    pub(crate) fn with_ingress(&mut self, spec: &ServiceSpec) -> Result<ServiceSpec, Conflict> {
        let mut spec = spec.clone();
        let exists = |it: &Attachment| it.network.is_some_and(|it| self.network(it).is_some());
        let attachment = spec.task.networks.get(INGRESS);
        if attachment.is_none_or(exists) {
            return Ok(spec);
        }

        let id = match self.network_named(INGRESS) {
            Some(network) => network.id,
            None => self.create_ingress()?,
        };
        let networks = &mut Arc::make_mut(&mut spec.task).networks;
        networks.entry(INGRESS.to_owned()).or_default().network = Some(id);
        Ok(spec)
    }

    fn create_ingress(&mut self) -> Result<NetworkId, Conflict> {
        let spec = NetworkSpec::new(INGRESS.parse().expect("`ingress` is a valid name"));
        let mut ids = IdGen::from_seed(self.version().0);
        let mut id = ids.network();
        while self.network(id).is_some() {
            id = ids.network();
        }
        self.put_network(id, &spec, &[])?;
        Ok(id)
    }
}
