//! Services: the desired state that users request.

pub mod autoscaling;
pub mod constraint;
pub mod hostname;
pub mod placeholder;
pub mod rebalancing;
pub mod schedule;
pub mod stop;
pub mod update;

use crate::backup::BackupPolicy;
use crate::container::{Access, ContainerNetwork, ContainerSpec, HealthCheck, Mount, MountSource};
use crate::domains::{Route, protection};
use crate::id::{NetworkId, ServiceId, Version};
use crate::image::LocalTag;
use crate::name::Name;
use crate::network::{Attachment, EndpointMode, INGRESS, Port, PortMode, Protocol};
use crate::node::Node;
use crate::node::resources::{GenericResources, Resources};
use crate::service::autoscaling::{Autoscale, AutoscalingState};
use crate::service::constraint::Constraint;
use crate::service::placeholder::depends_on_slot;
use crate::service::rebalancing::RebalancingState;
use crate::service::schedule::{Schedule, ScheduleState};
use crate::service::stop::StopState;
use crate::service::update::{Update, UpdateOrder, UpdatePolicy};
use crate::time::Stamp;
use crate::volume::VolumePolicy;
use crate::volume::anonymous::ImageVolumes;
use crate::volume::standby::StandbyPolicy;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// Marks the services of `skep run`. Their containers start only when a client has attached.
pub const ONE_OFF_LABEL: &str = "skep.one-off";
/// Docker's label with the name of the stack, which each of its objects has.
pub const STACK_LABEL: &str = "com.docker.stack.namespace";
/// Docker's label with the image as the compose file names it.
pub const STACK_IMAGE_LABEL: &str = "com.docker.stack.image";
/// The directory on the nodes in which the relative paths of the service's Compose file are.
pub const STACK_DIRECTORY_LABEL: &str = "skep.stack.directory";
/// Marks the jobs of `x-before-update`. They belong to a stack only while it is deployed.
pub const UPDATE_HOOK_LABEL: &str = "skep.before-update";

/// The settings of a service, as a user has requested them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceSpec {
    pub name: Name,
    pub mode: Mode,
    pub task: Arc<TaskSpec>,
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    #[serde(default)]
    pub stack: Option<Name>,
    #[serde(default)]
    pub update: UpdatePolicy,
    #[serde(default)]
    pub rollback: UpdatePolicy,
    /// Services that must be ready before the first tasks start.
    #[serde(default)]
    pub depends_on: Vec<Dependency>,
    #[serde(default)]
    pub ports: Vec<Port>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub domains: Vec<Route>,
    #[serde(default)]
    pub endpoint: EndpointMode,
    /// The leader moves no tasks to nodes that have returned or joined, unless a user requests it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_rebalance: bool,
    /// The leader sets the number of replicas by their load.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub autoscale: Option<Autoscale>,
    /// The job runs at these times, instead of once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<Schedule>,
    #[serde(default)]
    pub on_unhealthy: OnUnhealthy,
    /// What the image's tag meant on the deploying node when the service got this image. A later
    /// deployment needs it to tell a tag that a user has moved from one that was left behind.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub local_tag: Option<LocalTag>,
    /// The service got its image from a registry, or by a digest. So a worker's image of that
    /// repository can't replace it, even while the registry doesn't answer.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_from_registry: bool,
}

string_enum! {
    /// What happens to the only task of a service when it fails its health check.
    #[derive(Default)]
    pub enum OnUnhealthy {
        /// It is stopped and replaced, as in Docker Swarm.
        #[default]
        Replace = "replace",
        /// It is reported and keeps running, as in Docker Compose. It may be migrating its data.
        Keep = "keep",
    }
}

impl ServiceSpec {
    /// Returns a spec in which all other settings have the default of their type.
    pub fn new(name: Name, mode: Mode, task: TaskSpec) -> ServiceSpec {
        ServiceSpec {
            name,
            mode,
            task: Arc::new(task),
            labels: BTreeMap::new(),
            stack: None,
            update: UpdatePolicy::default(),
            rollback: UpdatePolicy::default(),
            depends_on: Vec::new(),
            ports: Vec::new(),
            domains: Vec::new(),
            endpoint: EndpointMode::default(),
            no_rebalance: false,
            autoscale: None,
            schedule: None,
            on_unhealthy: OnUnhealthy::default(),
            local_tag: None,
            is_from_registry: false,
        }
    }

    /// Whether the service never has more than one replica.
    pub fn is_single(&self) -> bool {
        !self.mode.is_per_node() && !self.has_several_replicas()
    }

    /// Whether only one of its containers runs at any time, so that it can have a name.
    pub fn has_one_container(&self) -> bool {
        self.has_single_replica() && !self.starts_first()
    }

    /// Whether a task keeps running when it fails its health check. One of several replicas never
    /// does, because the others serve while it is replaced.
    pub fn keeps_unhealthy_task(&self) -> bool {
        self.on_unhealthy == OnUnhealthy::Keep && self.is_single()
    }

    pub fn is_one_off(&self) -> bool {
        self.labels.contains_key(ONE_OFF_LABEL)
    }

    /// Whether the specs differ at most in their mode, which includes the number of replicas.
    pub fn equals_except_mode(&self, other: &ServiceSpec) -> bool {
        let scaled = ServiceSpec {
            mode: other.mode,
            ..self.clone()
        };
        scaled == *other
    }

    pub fn is_update_hook(&self) -> bool {
        self.labels.contains_key(UPDATE_HOOK_LABEL)
    }

    /// Whether the service is at-most-one unless the user says otherwise. Its replacement can start
    /// on another node, and would write to the same data as a task that is only disconnected.
    ///
    /// A task that also writes to local data moves only with that data, and gets a lease for it if
    /// a standby can take over by itself.
    pub fn is_at_most_one_by_default(&self) -> bool {
        let Mode::Replicated { replicas } = self.mode else {
            return false;
        };

        // Replicas that write to the same storage already expect other writers.
        let is_single = replicas <= 1 && !self.scales_out();
        let has_one_writer = |source: &str| is_single || depends_on_slot(source);
        self.task.written_shared_storage().any(has_one_writer) && !self.writes_pinning_data()
    }

    /// Call this on the spec that a rollback restores, so that no failed update opens a site.
    pub fn keep_protection(&mut self, current: &ServiceSpec) {
        protection::keep(&mut self.domains, &current.domains);
    }

    /// Call this on the spec that a rollback restores. A rollback doesn't undo scaling, so it keeps
    /// the volume policies that scaling has required.
    pub fn keep_scale(&mut self, current: &ServiceSpec) {
        self.mode = current.mode;
        if !self.has_several_replicas() {
            return;
        }

        for (key, policy) in &current.task.volume_policies {
            let policies = &mut Arc::make_mut(&mut self.task).volume_policies;
            policies.entry(key.clone()).or_insert(*policy);
        }
    }

    /// Whether autoscaling can lead to several replicas.
    pub fn scales_out(&self) -> bool {
        self.autoscale.as_ref().is_some_and(|it| it.max > 1)
    }

    /// Whether the policy for updates or rollbacks asks for `start-first`. Data can overrule that.
    pub fn starts_first(&self) -> bool {
        self.update.order == UpdateOrder::StartFirst
            || self.rollback.order == UpdateOrder::StartFirst
    }
}

/// How many tasks a service has, and whether they keep running or run to completion.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mode {
    /// A fixed number of tasks on any nodes.
    Replicated { replicas: u32 },
    /// One task on every suitable node.
    Global,
    /// Tasks that run to completion, at most `concurrent_max` at a time. 0 means that there is no
    /// limit.
    ReplicatedJob {
        completions: u32,
        concurrent_max: u32,
    },
    /// One task on every suitable node, which runs to completion.
    GlobalJob,
}

impl Mode {
    /// Whether tasks run to completion and are not replaced afterwards.
    pub fn is_job(self) -> bool {
        matches!(self, Mode::ReplicatedJob { .. } | Mode::GlobalJob)
    }

    pub fn is_per_node(self) -> bool {
        matches!(self, Mode::Global | Mode::GlobalJob)
    }

    /// Returns the number of replicas or completions. It is zero for global modes, whose slots are
    /// nodes.
    pub fn slot_count(self) -> u32 {
        match self {
            Mode::Replicated { replicas } => replicas,
            Mode::ReplicatedJob { completions, .. } => completions,
            Mode::Global | Mode::GlobalJob => 0,
        }
    }

    /// Returns the mode of a job with the same number of tasks.
    pub fn as_job(self) -> Mode {
        match self {
            Mode::Replicated { replicas } => Mode::ReplicatedJob {
                completions: replicas,
                concurrent_max: 0,
            },
            Mode::Global | Mode::GlobalJob => Mode::GlobalJob,
            Mode::ReplicatedJob { .. } => self,
        }
    }

    pub fn is_same_kind(self, other: Mode) -> bool {
        self.is_job() == other.is_job() && self.is_per_node() == other.is_per_node()
    }
}

/// The part of a service spec that defines its tasks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskSpec {
    pub container: ContainerSpec,
    #[serde(default)]
    pub limits: Resources,
    #[serde(default)]
    pub reservations: Resources,
    #[serde(default)]
    pub generic: GenericResources,
    #[serde(default)]
    pub restart: RestartPolicy,
    #[serde(default)]
    pub constraints: Vec<Constraint>,
    /// The maximum number of the service's tasks on one node. `None` means that there is no limit.
    #[serde(default)]
    pub replicas_max_per_node: Option<u32>,
    /// Node labels for the spread placement preference, the most important first.
    #[serde(default)]
    pub spread: Vec<String>,
    /// The maximum number of processes. `None` means that there is no limit.
    #[serde(default)]
    pub pids_max: Option<u64>,
    /// Whether two tasks must never run in one slot, even if a node is only disconnected. The slot
    /// can then be empty for a while.
    #[serde(default)]
    pub at_most_one: bool,
    /// The networks of the tasks, by their full names. They are ignored if the container's network
    /// is `host` or `none`.
    #[serde(default)]
    pub networks: BTreeMap<String, Attachment>,
    /// The policies, by the name of a volume, or by the path on the node. They override the
    /// [placement table](crate::volume::placement).
    #[serde(default)]
    pub volume_policies: BTreeMap<String, VolumePolicy>,
    /// The standbys that the service asks for, with the same keys as `volume_policies`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub standby_policies: BTreeMap<String, StandbyPolicy>,
    #[serde(default, skip_serializing_if = "BackupPolicy::is_default")]
    pub backup: BackupPolicy,
    /// Ports in host mode. The managers copy them from the service, because containers are created
    /// with them.
    #[serde(default)]
    pub host_ports: Vec<Port>,
    /// A counter that forces new tasks when nothing else changes.
    #[serde(default)]
    pub force: u64,
}

impl TaskSpec {
    /// Returns a spec in which all other settings have the default of their type.
    pub fn of_container(container: ContainerSpec) -> TaskSpec {
        TaskSpec {
            container,
            limits: Resources::default(),
            reservations: Resources::default(),
            generic: GenericResources::default(),
            restart: RestartPolicy::default(),
            constraints: Vec::new(),
            replicas_max_per_node: None,
            spread: Vec::new(),
            pids_max: None,
            at_most_one: false,
            networks: BTreeMap::new(),
            volume_policies: BTreeMap::new(),
            standby_policies: BTreeMap::new(),
            backup: BackupPolicy::default(),
            host_ports: Vec::new(),
            force: 0,
        }
    }

    /// Whether tasks created from `other` can keep running with this spec. Only changes to
    /// placement and restart settings allow that.
    pub fn is_satisfied_by(&self, other: &TaskSpec) -> bool {
        self.container == other.container
            && self.networks == other.networks
            && self.host_ports == other.host_ports
            // Containers get their generic resources as environment variables.
            && self.generic == other.generic
            && self.limits == other.limits
            && self.pids_max == other.pids_max
            && self.at_most_one == other.at_most_one
            && self.force == other.force
    }

    /// Whether the node matches all constraints.
    pub fn allows(&self, node: &Node) -> bool {
        self.constraints
            .iter()
            .all(|it| it.matches(&node.attributes()))
    }

    /// Returns the networks that the engine of the task's node must have, such as a macvlan one.
    /// The managers must have resolved the spec.
    pub fn node_networks(&self) -> impl Iterator<Item = (&String, &Attachment)> {
        let is_attached = self.container.network == ContainerNetwork::Engine;
        let all = self.networks.iter();
        all.filter(move |(name, it)| is_attached && it.network.is_none() && *name != INGRESS)
    }

    pub fn has_fixed_address_on_node_network(&self) -> bool {
        self.node_networks()
            .any(|(_, it)| it.ipv4_address.is_some())
    }

    /// Returns the spec for a command that runs once beside the service. It lacks what would
    /// conflict with the service's own tasks, or attract their traffic.
    pub fn for_one_off(&self) -> TaskSpec {
        let mut task = self.clone();
        task.container.name = None;
        task.host_ports = Vec::new();
        task.at_most_one = false;
        task.reservations = Resources::NONE;
        task.restart.condition = RestartCondition::Never;
        task.container.health = Some(HealthCheck::Disabled);

        // A reverse proxy may find its backends by their labels.
        task.container.labels.clear();

        task.networks.remove(INGRESS);
        for attachment in task.networks.values_mut() {
            attachment.aliases = Vec::new();
            attachment.ipv4_address = None;
            attachment.ipv6_address = None;
        }
        task
    }

    /// Returns the names and paths of the writable mounts whose data is the same on all nodes.
    pub fn written_shared_storage(&self) -> impl Iterator<Item = &str> {
        self.container
            .mounts
            .iter()
            .filter(|mount| mount.access == Access::ReadWrite)
            .filter_map(|mount| self.shared_source(mount))
    }

    /// Returns the name or path of the mount's source, if its data is the same on all nodes.
    fn shared_source<'a>(&self, mount: &'a Mount) -> Option<&'a str> {
        let (source, is_on_network) = match &mount.source {
            MountSource::Bind(bind) => (bind.path.as_str(), false),
            MountSource::Volume(volume) => {
                let name = volume.name.as_deref().unwrap_or(&mount.target);
                (name, volume.is_on_network())
            }
            MountSource::Tmpfs(_) => return None,
        };

        // The user's policy overrides what the driver suggests.
        let is_shared = match self.volume_policies.get(source) {
            Some(policy) => *policy == VolumePolicy::Shared,
            None => is_on_network,
        };
        is_shared.then_some(source)
    }
}

/// When and how often a task that has ended is replaced.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RestartPolicy {
    pub condition: RestartCondition,
    /// `None` means that the first restart is immediate, and that further ones back off.
    pub delay: Option<Duration>,
    /// `None` means that the number of attempts has no limit.
    pub attempts_max: Option<u32>,
    /// Only tasks that ended within this time count as attempts. If it is zero, all of them count.
    pub window: Duration,
}

impl Default for RestartPolicy {
    fn default() -> Self {
        Self {
            condition: RestartCondition::Any,
            delay: None,
            attempts_max: None,
            window: Duration::ZERO,
        }
    }
}

string_enum! {
    /// After which kinds of exit a task is restarted.
    pub enum RestartCondition {
        Never = "none",
        OnFailure = "on-failure",
        Any = "any",
    }
}

/// Another service for which a service waits before it starts, as with `depends_on`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dependency {
    /// The full name of the service.
    pub service: Name,
    pub condition: DependencyCondition,
    /// Whether to wait without a time limit.
    pub required: bool,
}

string_enum! {
    /// The state that a dependency must reach.
    pub enum DependencyCondition {
        /// One of its tasks is running, or was running before.
        Started = "service_started",
        /// One of its tasks is running, and healthy if it has a health check.
        Healthy = "service_healthy",
        /// All of its tasks completed successfully.
        CompletedSuccessfully = "service_completed_successfully",
    }
}

/// A service in the cluster state: its current spec, its previous ones, and the progress of its
/// update.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Service {
    pub id: ServiceId,
    pub version: Version,
    pub created: Stamp,
    pub updated: Stamp,
    pub spec: ServiceSpec,
    /// The version at which the task spec last changed. Tasks with an older version were created
    /// from a previous spec.
    pub template: Version,
    /// The number of the current spec, starting at 1. Scaling does not increase it.
    pub number: u32,
    pub renewed: Stamp,
    /// The user that has requested the current spec. It is empty if the user is unknown, or after
    /// an automatic rollback.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub author: String,
    /// Previous specs, oldest first: the latest, and all that existing tasks were created from.
    pub history: Vec<PreviousVersion>,
    /// The latest update. `None` means that the service was never updated.
    pub update: Option<Update>,
    pub phase: ServicePhase,
    /// Virtual IPs and published ports that the cluster assigned.
    pub endpoint: ServiceEndpoint,
    #[serde(default, skip_serializing_if = "AutoscalingState::is_unused")]
    pub autoscaling: AutoscalingState,
    #[serde(default, skip_serializing_if = "ScheduleState::is_unused")]
    pub schedule: ScheduleState,
    #[serde(default, skip_serializing_if = "RebalancingState::is_unused")]
    pub rebalancing: RebalancingState,
    #[serde(default, skip_serializing_if = "StopState::is_unused")]
    pub stop: StopState,
    /// The volumes that one of its images has declared, or that it has taken over from Docker
    /// Compose. Only a rollback removes one: see [`crate::volume::anonymous`].
    #[serde(default, skip_serializing_if = "ImageVolumes::is_empty")]
    pub image_volumes: ImageVolumes,
}

/// The virtual IPs and the ports that the managers have allocated to a service.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceEndpoint {
    pub virtual_ips: BTreeMap<NetworkId, IpAddr>,
    /// Automatically assigned published ports, by the port in the container.
    pub ports: BTreeMap<(Protocol, u16), u16>,
}

/// An earlier spec of a service, which is kept for rollbacks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreviousVersion {
    pub number: u32,
    pub template: Version,
    /// When this spec became the current one.
    pub since: Stamp,
    pub spec: Arc<ServiceSpec>,
    /// The update to this version was paused, or rolled back before it had completed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_failed: bool,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub author: String,
    /// The service's image volumes under this spec. A rollback returns to them.
    #[serde(default, skip_serializing_if = "ImageVolumes::is_empty")]
    pub image_volumes: ImageVolumes,
}

impl Service {
    pub fn new(id: ServiceId, spec: ServiceSpec, version: Version, created: Stamp) -> Service {
        Service {
            id,
            version,
            created,
            updated: created,
            spec,
            template: version,
            number: 1,
            renewed: created,
            author: String::new(),
            history: Vec::new(),
            update: None,
            phase: ServicePhase::Active,
            endpoint: ServiceEndpoint::default(),
            autoscaling: AutoscalingState::default(),
            schedule: ScheduleState::default(),
            rebalancing: RebalancingState::default(),
            stop: StopState::default(),
            image_volumes: ImageVolumes::new(),
        }
    }

    /// Returns all ports, including the automatically assigned port numbers.
    pub fn ports(&self) -> Vec<Port> {
        let mut ports = self.spec.ports.clone();
        for port in &mut ports {
            if port.mode == PortMode::Ingress {
                port.published = self.published_number(port);
            }
        }
        ports
    }

    /// Returns the number that the user has chosen for an ingress port, or else the assigned one.
    pub fn published_number(&self, port: &Port) -> Option<u16> {
        if let Some(chosen) = port.published {
            return Some(chosen);
        }

        let assigned = self.endpoint.ports.get(&(port.protocol, port.target));
        assigned.copied()
    }

    /// Returns the ports that are open on every node, with their published port numbers.
    pub fn ingress_ports(&self) -> impl Iterator<Item = (u16, &Port)> {
        self.spec
            .ports
            .iter()
            .filter(|port| port.mode == PortMode::Ingress)
            .filter_map(|port| Some((self.published_number(port)?, port)))
    }

    /// Describes the range of replicas, such as `1–6`, with the reason if the autoscaler does not
    /// follow the load.
    pub fn describe_autoscaling(&self) -> Option<String> {
        let Autoscale { min, max, .. } = self.spec.autoscale.as_ref()?;

        if self.autoscaling.is_paused {
            return Some(format!("{min}–{max}, paused"));
        }
        if let Some(wanted) = self.autoscaling.replicas_wanted
            && let Mode::Replicated { replicas } = self.spec.mode
        {
            return Some(format!("{min}–{max}, wants {wanted}, room for {replicas}"));
        }
        Some(format!("{min}–{max}"))
    }

    /// Whether a task of a scheduled job belongs to an earlier run.
    pub fn is_of_earlier_run(&self, created: Stamp) -> bool {
        if self.spec.schedule.is_none() {
            return false;
        }

        let current_run = self.schedule.current_run();
        match current_run.and_then(|run| run.started) {
            Some(started) => created.at <= started.at,
            None => true,
        }
    }

    /// Returns the task spec of this template, or the current one if the history does not have it.
    pub fn task_spec(&self, template: Version) -> &Arc<TaskSpec> {
        if template == self.template {
            return &self.spec.task;
        }

        match self.history.iter().rfind(|it| it.template == template) {
            Some(previous) => &previous.spec.task,
            None => &self.spec.task,
        }
    }
}

/// Whether a service is being removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServicePhase {
    Active,
    /// The name can be reused. The service is deleted after its last task.
    Removing,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_some_changes_need_new_tasks() {
        let image = "redis".parse().expect("an image");
        let plain = TaskSpec::of_container(ContainerSpec::of_image(image));
        /// A change, and whether running tasks can stay.
        type Case = (fn(&mut TaskSpec), bool);
        let cases: [Case; 6] = [
            (|_| {}, true),
            (|it| it.spread = vec!["node.labels.zone".to_owned()], true),
            (|it| it.restart.attempts_max = Some(1), true),
            (|it| it.container.tty = true, false),
            (|it| it.force = 1, false),
            (
                |it| it.networks = [("back".to_owned(), Attachment::default())].into(),
                false,
            ),
        ];
        for (number, (edit, can_stay)) in cases.into_iter().enumerate() {
            let mut edited = plain.clone();
            edit(&mut edited);
            assert_eq!(edited.is_satisfied_by(&plain), can_stay, "case {number}");
        }
    }
}
