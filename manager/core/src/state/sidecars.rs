//! Sidecars: services with `network_mode: service:NAME`.
//!
//! The task of a sidecar has the network interfaces of one task of that service, their *owner*. So
//! it runs on the node of that task, and only for as long as that task does.

use crate::state::State;
use crate::state::outcome::Conflict;
use common::NetworkId;
use common::container::ContainerNetwork;
use common::network::proxies::ProxyAddresses;
use common::service::{Service, ServicePhase, UPDATE_HOOK_LABEL};
use common::task::assignment::task_name;
use common::task::{DesiredState, Task, TaskState};
use std::net::IpAddr;
use std::sync::Arc;

impl State {
    /// Returns the active sidecars.
    pub(crate) fn sidecars(&self) -> impl Iterator<Item = &Arc<Service>> {
        let ids = self.indexes.sidecars.iter();
        ids.filter_map(|(id, ())| self.service(*id))
    }

    /// Leaves out the jobs of `skep run` and of migrations, which only borrow the network and have
    /// no say in where it is.
    pub(crate) fn sidecars_of<'a>(
        &'a self,
        owner: &'a Service,
    ) -> impl Iterator<Item = &'a Arc<Service>> {
        let uses_it =
            |it: &&Arc<Service>| it.spec.task.container.network.owner() == Some(&owner.spec.name);
        let borrows =
            |it: &Service| it.spec.is_one_off() || it.spec.labels.contains_key(UPDATE_HOOK_LABEL);

        self.sidecars()
            .filter(uses_it)
            .filter(move |it| !borrows(it))
    }

    pub(crate) fn network_owner_of(&self, sidecar: &Service) -> Option<&Arc<Service>> {
        let name = sidecar.spec.task.container.network.owner()?;
        self.service_named(name.as_str())
    }

    /// Returns the owner of the service's network and all its sidecars, which includes the service.
    pub(crate) fn sharing_network<'a>(
        &'a self,
        service: &'a Service,
    ) -> impl Iterator<Item = &'a Service> {
        let owner = self.network_owner_of(service).map_or(service, |it| &**it);
        self.sidecars_of(owner).map(|it| &**it).chain([owner])
    }

    /// Returns the name of the container whose network the task uses.
    pub(crate) fn network_container(&self, task: &Task) -> Option<String> {
        let owner = self.task(task.network_owner?)?;
        let service = self.service(owner.service)?;

        let given = self.task_spec(owner)?.container.name.clone();
        Some(given.unwrap_or_else(|| task_name(service.spec.name.as_str(), owner.slot, owner.id)))
    }

    /// Returns the address at which the proxies reach a task without a network of its own. That of
    /// a node is in the tunnel, so that the task sees the address of the proxy.
    pub(crate) fn shared_address(&self, task: &Task, network: Option<NetworkId>) -> Option<IpAddr> {
        let owner = task.network_owner.and_then(|it| self.task(it));
        let spec = self.task_spec(owner.map_or(task, |it| &**it))?;

        if spec.container.network == ContainerNetwork::Host {
            let (_, number) = self.overlay_node_address(task.placement.node()?)?;
            return Some(ProxyAddresses::of_node(number).plain.into());
        }
        owner?.addresses.get(&network?).copied()
    }

    /// Chooses the owner for a sidecar's task that has just got its node.
    pub(crate) fn assign_network_owner(&self, task: &mut Task) -> Result<(), Conflict> {
        let network = self.task_spec(task).map(|it| &it.container.network);
        let Some(name) = network.and_then(|it| it.owner()) else {
            return Ok(());
        };
        let service = self.service_named(name.as_str());
        let service = service.ok_or(Conflict::Outdated)?;

        // During an update with start-first, the older task is about to be stopped.
        let on_node = self
            .tasks_of(service.id)
            .filter(|it| it.placement == task.placement && can_own_network(it));
        let owner = on_node.max_by_key(|it| (it.created.at, it.id));

        task.network_owner = Some(owner.ok_or(Conflict::Outdated)?.id);
        Ok(())
    }

    pub(super) fn index_sidecar(&mut self, service: &Service) {
        let is_sidecar = service.spec.task.container.network.owner().is_some();

        if is_sidecar && service.phase == ServicePhase::Active {
            self.indexes.sidecars.insert(service.id, ());
        } else {
            self.indexes.sidecars.remove(&service.id);
        }
    }
}

pub(crate) fn can_own_network(task: &Task) -> bool {
    task.desired == DesiredState::Running && task.status.state == TaskState::Running
}
