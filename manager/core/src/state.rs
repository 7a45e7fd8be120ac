//! The replicated cluster state: ordered tables, and indexes derived from them.

pub mod addresses;
pub mod alerts;
pub(crate) mod apply;
pub mod autoscaling;
pub mod backups;
pub mod ca_rotation;
pub mod change;
pub mod compose_takeovers;
pub mod configs;
pub mod dashboard;
pub mod data_leases;
pub mod deployments;
pub mod domains;
mod event_log;
pub mod feature_level;
mod floating_addresses;
pub mod git;
mod image_volumes;
pub mod lookup;
mod milestones;
pub mod networks;
pub mod obstacles;
pub mod outcome;
pub(crate) mod ports;
pub mod primaries;
pub mod rebalancing;
mod recovery;
pub mod registries;
pub mod replications;
pub mod restore_points;
pub mod schedule;
mod shared_map;
pub(crate) mod sidecars;
pub mod snapshots;
pub mod stack_history;
pub mod standbys;
pub(crate) mod task_ports;
mod task_table;
pub mod thefts;
pub mod volume_groups;
pub mod volume_operations;
pub mod volumes;

use crate::state::addresses::Addresses;
use crate::state::addresses::index::{AddressHolder, AddressIndex};
use crate::state::ca_rotation::CaRotation;
use crate::state::deployments::Deployment;
use crate::state::event_log::EventLog;
use crate::state::shared_map::SharedMap;
use crate::state::stack_history::StackVersion;
use crate::state::task_table::TaskTable;
use common::cluster::{Cluster, KeyDigest};
use common::config::ConfigObject;
use common::image::platform::Platform;
use common::image::registry::{Registry, RegistryLogin};
use common::network::Network;
use common::network::floating::FloatingAddress;
use common::node::resources::Resources;
use common::node::{Availability, Node, NodeState};
use common::secret::Secret;
use common::service::{Service, ServicePhase, ServiceSpec, TaskSpec};
use common::task::Task;
use common::volume::{Volume, VolumeName};
use common::{ConfigId, Name, NetworkId, NodeId, ServiceId, Stamp, TaskId, Timestamp, Version};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;

/// The limit for the replicas of a service and the completions of a job. The planner keeps a list
/// of all slots in memory.
pub(crate) const REPLICAS_MAX: u32 = 100_000;

/// The cluster state, which Raft replicates to all managers. A clone is a cheap snapshot: the
/// tables hold `Arc`s, and large ones are shared as a whole.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct State {
    pub(crate) tables: Tables,
    pub(crate) indexes: Indexes,
}

/// The part of the state that Raft snapshots contain.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Tables {
    /// Log index of the last applied entry.
    pub(crate) version: Version,
    /// Stamp of the last batch. Cluster time never goes back before it.
    pub(crate) clock: Stamp,
    pub(crate) cluster: Option<Arc<Cluster>>,
    pub(crate) nodes: SharedMap<NodeId, Arc<Node>>,
    pub(crate) services: SharedMap<ServiceId, Arc<Service>>,
    pub(crate) tasks: TaskTable,
    /// Their certificates have not expired yet, so managers must refuse these nodes by ID.
    pub(crate) removed_nodes: BTreeSet<NodeId>,
    pub(crate) configs: BTreeMap<ConfigId, Arc<ConfigObject>>,
    pub(crate) volumes: BTreeMap<VolumeName, Arc<Volume>>,
    pub(crate) replications: Arc<replications::Replications>,
    pub(crate) backups: Arc<backups::Backups>,
    pub(crate) networks: SharedMap<NetworkId, Arc<Network>>,
    pub(crate) addresses: Addresses,
    pub(crate) logins: BTreeMap<Registry, Arc<RegistryLogin>>,
    /// Certificates of a node with a lower serial number are revoked.
    pub(crate) certificate_serials: BTreeMap<NodeId, u64>,
    /// The key of the newest certificate that each node has used.
    pub(crate) node_keys: SharedMap<NodeId, KeyDigest>,
    pub(crate) ca_rotation: CaRotation,
    pub(crate) thefts: Arc<thefts::Thefts>,
    /// Managers encrypt their keys with it. `None` means that autolock is off.
    pub(crate) unlock_key: Option<Secret>,
    /// By the name of a service: the containers outside the cluster that may write to its data.
    pub(crate) accepted_writers: Arc<BTreeMap<Name, BTreeSet<String>>>,
    /// By the name of a service with mounts: the node on which a user has last deployed it.
    pub(crate) deployed_on: Arc<BTreeMap<Name, NodeId>>,
    pub(crate) events: EventLog,
    pub(crate) milestones: Arc<BTreeSet<Timestamp>>,
    pub(crate) stacks: SharedMap<Name, Vec<Arc<StackVersion>>>,
    /// The latest deployment of each stack.
    pub(crate) deployments: SharedMap<Name, Arc<Deployment>>,
    pub(crate) compose_takeovers: BTreeMap<Name, Arc<compose_takeovers::ComposeTakeover>>,
    pub(crate) restore_points: Arc<BTreeMap<Name, restore_points::RestorePoints>>,
    pub(crate) git: Arc<git::Git>,
    pub(crate) alerts: Arc<alerts::Alerts>,
    pub(crate) domains: Arc<domains::Domains>,
    pub(crate) floating_addresses: BTreeMap<Ipv4Addr, FloatingAddress>,
    pub(crate) dashboard: Option<Arc<dashboard::Dashboard>>,
}

/// Lookup tables derived from [`Tables`].
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Indexes {
    pub(crate) unplaced: SharedMap<TaskId, Arc<Task>>,
    pub(crate) load: SharedMap<NodeId, Load>,
    pub(crate) service_by_name: SharedMap<String, ServiceId>,
    pub(crate) node_by_name: SharedMap<String, NodeId>,
    pub(crate) sidecars: SharedMap<ServiceId, ()>,
    pub(crate) allocated: AddressIndex,
    /// Fixed addresses (`ipv4_address`) from the services' current and previous specs.
    pub(crate) requested: AddressIndex,
}

/// Resources that a node's live tasks reserve.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Load {
    pub reserved: Resources,
    pub tasks: u32,
}

impl State {
    pub fn version(&self) -> Version {
        self.tables.version
    }

    pub fn clock(&self) -> Stamp {
        self.tables.clock
    }

    pub fn cluster(&self) -> Option<&Arc<Cluster>> {
        self.tables.cluster.as_ref()
    }

    pub fn node(&self, id: NodeId) -> Option<&Arc<Node>> {
        self.tables.nodes.get(&id)
    }

    /// Whether the node is a member of the cluster and not down.
    pub fn is_up(&self, node: NodeId) -> bool {
        self.node(node).is_some_and(|it| !it.status.state.is_down())
    }

    pub fn nodes(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.tables.nodes.values()
    }

    pub fn node_count(&self) -> usize {
        self.tables.nodes.len()
    }

    /// Whether the node was removed from the cluster. It must not rejoin with this ID.
    pub fn was_removed(&self, id: NodeId) -> bool {
        self.tables.removed_nodes.contains(&id)
    }

    pub fn certificate_serial_min(&self, node: NodeId) -> u64 {
        self.tables
            .certificate_serials
            .get(&node)
            .copied()
            .unwrap_or_default()
    }

    pub fn unlock_key(&self) -> Option<&Secret> {
        self.tables.unlock_key.as_ref()
    }

    pub fn node_named(&self, name: &str) -> Option<&Arc<Node>> {
        self.node(*self.indexes.node_by_name.get(name)?)
    }

    pub fn service(&self, id: ServiceId) -> Option<&Arc<Service>> {
        self.tables.services.get(&id)
    }

    /// All services, including those being removed.
    pub fn services(&self) -> impl Iterator<Item = &Arc<Service>> {
        self.tables.services.values()
    }

    pub fn active_services(&self) -> impl Iterator<Item = &Arc<Service>> {
        self.services()
            .filter(|it| it.phase == ServicePhase::Active)
    }

    /// Finds an active service. Services being removed are not found by name.
    pub fn service_named(&self, name: &str) -> Option<&Arc<Service>> {
        self.service(*self.indexes.service_by_name.get(name)?)
    }

    /// The specs of all services, the previous ones to which they can roll back, and those
    /// that wait for a migration.
    pub(crate) fn specs_with_history(&self) -> impl Iterator<Item = &ServiceSpec> {
        let of_services = self.services().flat_map(|service| {
            let previous = service.history.iter().map(|it| &*it.spec);
            previous.chain([&service.spec])
        });
        let stack_versions = self.tables.stacks.values().flatten();
        let of_stacks = stack_versions.flat_map(|it| &it.services);

        of_services.chain(of_stacks).chain(self.pending_specs())
    }

    pub fn task(&self, id: TaskId) -> Option<&Arc<Task>> {
        self.tables.tasks.get(id)
    }

    pub fn tasks(&self) -> impl Iterator<Item = &Arc<Task>> {
        self.tables.tasks.all()
    }

    pub fn task_count(&self) -> usize {
        self.tables.tasks.len()
    }

    pub fn tasks_of(&self, service: ServiceId) -> impl Iterator<Item = &Arc<Task>> {
        self.tables.tasks.of_service(service)
    }

    pub fn tasks_on(&self, node: NodeId) -> impl Iterator<Item = &Arc<Task>> {
        self.tables.tasks.on_node(node)
    }

    /// The service of each task on the node.
    pub(crate) fn services_on(&self, node: NodeId) -> impl Iterator<Item = ServiceId> {
        self.tables.tasks.services_on_node(node)
    }

    pub(crate) fn task_count_of(&self, service: ServiceId) -> usize {
        self.tables.tasks.count_of_service(service)
    }

    pub fn unplaced(&self) -> impl Iterator<Item = &Arc<Task>> {
        self.indexes.unplaced.values()
    }

    pub fn load(&self, node: NodeId) -> Load {
        self.indexes.load.get(&node).copied().unwrap_or_default()
    }

    /// Returns the load of every node, ordered by ID.
    pub(crate) fn loads(&self) -> impl Iterator<Item = (NodeId, Load)> {
        self.tables
            .nodes
            .iter()
            .map(|(id, _)| (*id, self.load(*id)))
    }

    /// The node with the fewest tasks of those that are up and can run images for the platform.
    pub(crate) fn least_busy_node(
        &self,
        platform: &Platform,
        is_suitable: impl Fn(&Node) -> bool,
    ) -> Option<NodeId> {
        let nodes = self.nodes().filter(|it| {
            it.status.state == NodeState::Ready
                && it.description.platform.runs(platform)
                && is_suitable(it)
        });

        let best = nodes.min_by_key(|it| {
            let is_other_processor = it.description.platform.arch != platform.arch;
            let is_inactive = it.spec.availability != Availability::Active;
            (
                is_other_processor,
                is_inactive,
                self.load(it.id).tasks,
                it.id,
            )
        });
        best.map(|it| it.id)
    }

    /// Names of the nodes that fulfill the condition, for display.
    pub(crate) fn node_names(&self, condition: impl Fn(&Node) -> bool) -> Option<String> {
        let nodes = self.nodes().filter(|it| condition(it));
        let names: Vec<&str> = nodes.map(|it| it.name.as_str()).collect();
        (!names.is_empty()).then(|| names.join(", "))
    }

    pub fn tables(&self) -> &Tables {
        &self.tables
    }

    /// The spec from which the task was created.
    pub fn task_spec(&self, task: &Task) -> Option<&Arc<TaskSpec>> {
        self.service(task.service)
            .map(|it| it.task_spec(task.template))
    }

    /// Resources that the task reserves on its node while it is live.
    pub(crate) fn reservation(&self, task: &Task) -> Resources {
        self.task_spec(task)
            .map_or(Resources::NONE, |it| it.reservations)
    }

    // --- Mutations: only `apply` calls these methods

    pub(crate) fn put_task(&mut self, task: Arc<Task>) {
        if let Some(previous) = self.tables.tasks.insert(Arc::clone(&task)) {
            debug_assert!(
                task.status.state >= previous.status.state && task.desired >= previous.desired,
                "a task's state and desired state only move forward"
            );
            debug_assert_eq!(
                task.template, previous.template,
                "a task's spec never changes"
            );

            self.unindex_task(&previous);
        }
        self.index_task(&task);
    }

    pub(crate) fn remove_task(&mut self, id: TaskId) {
        if let Some(task) = self.tables.tasks.remove(id) {
            self.unindex_task(&task);
        }
    }

    fn index_task(&mut self, task: &Arc<Task>) {
        if !task.status.state.is_terminal() {
            self.indexes
                .allocated
                .insert(&task.addresses, AddressHolder::Task(task.id));
        }

        if !task.is_live() {
            return;
        }
        let Some(node) = task.placement.node() else {
            self.indexes.unplaced.insert(task.id, Arc::clone(task));
            return;
        };

        let reserved = self.reservation(task);
        let load = self.indexes.load.get_or_default(node);
        load.reserved = load.reserved.saturating_add(reserved);
        load.tasks += 1;
    }

    fn unindex_task(&mut self, task: &Task) {
        self.indexes.unplaced.remove(&task.id);
        self.indexes
            .allocated
            .remove(&task.addresses, AddressHolder::Task(task.id));
        let Some(node) = task.placement.node() else {
            return;
        };
        if task.is_live() {
            let reserved = self.reservation(task);
            let load = self.indexes.load.get_or_default(node);
            load.reserved = load.reserved.saturating_sub(reserved);
            load.tasks = load.tasks.saturating_sub(1);
            if load.tasks == 0 {
                self.indexes.load.remove(&node);
            }
        }
    }

    pub(crate) fn put_service(&mut self, service: Arc<Service>) {
        self.unindex_addresses(service.id);
        self.index_addresses(&service);
        self.index_sidecar(&service);

        let name = service.spec.name.as_str().to_owned();
        let by_name = &mut self.indexes.service_by_name;
        if service.phase == ServicePhase::Active {
            by_name.insert(name, service.id);
        } else if by_name.get(&name) == Some(&service.id) {
            // Otherwise, a new service already uses the name.
            by_name.remove(&name);
        }

        self.tables.services.insert(service.id, service);
    }

    /// Also updates the nodes' load: the new spec may reserve other amounts.
    pub(crate) fn replace_service(&mut self, service: Service) {
        let is_affected =
            |it: &&Arc<Task>| self.reservation(it) != service.task_spec(it.template).reservations;
        let tasks: Vec<Arc<Task>> = self
            .tasks_of(service.id)
            .filter(is_affected)
            .cloned()
            .collect();

        // A task must leave the index with the same reservation with which it has entered it.
        for task in &tasks {
            self.unindex_task(task);
        }
        self.put_service(Arc::new(service));
        for task in &tasks {
            self.index_task(task);
        }
    }

    pub(crate) fn put_node(&mut self, node: Arc<Node>) {
        self.indexes
            .node_by_name
            .insert(node.name.as_str().to_owned(), node.id);
        self.tables.nodes.insert(node.id, node);
    }

    pub(crate) fn remove_node(&mut self, id: NodeId) {
        if let Some(node) = self.tables.nodes.remove(&id) {
            self.indexes.node_by_name.remove(node.name.as_str());
            self.tables.removed_nodes.insert(id);
            self.tables.certificate_serials.remove(&id);
            self.tables.node_keys.remove(&id);
            self.tables.ca_rotation.left_out.remove(&id);
            self.forget_former_manager(id);
            self.record_removed_node(&node);
            self.drop_replications_to(id);
            self.release_node_addresses(id);
        }
    }
}

impl From<Tables> for State {
    /// Rebuilds the indexes. They are never stored, so they always match the tables.
    fn from(tables: Tables) -> State {
        let mut state = State {
            tables: tables.clone(),
            indexes: Indexes::default(),
        };

        for service in tables.services.values() {
            state.put_service(Arc::clone(service));
        }
        for node in tables.nodes.values() {
            state.put_node(Arc::clone(node));
        }
        for task in tables.tasks.all() {
            state.index_task(task);
        }
        state
    }
}
