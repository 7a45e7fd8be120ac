//! What ties a task to a node.
//!
//! A volume that exists on one node has a *home* there, and tasks that need its data run only on
//! that node. This module is the one place that decides which mounts of a task do so. The state
//! machine records the homes (`volumes`), and the scheduler, the eviction, the confirmations and
//! the status all read the same [`Tie`]s.

use crate::state::State;
use common::NodeId;
use common::container::{Access, Mount, MountSource, VolumeMount};
use common::service::placeholder::{depends_on_slot, expand_for_slot};
use common::service::{Mode, Service, TaskSpec};
use common::task::{Slot, Task};
use common::volume::standby::StandbyPolicy;
use common::volume::{
    Volume, VolumeKind, VolumeName, VolumePolicy, anonymous, is_system_path, parent_paths,
};
use std::collections::BTreeMap;

/// The slot that keeps the data when a service is scaled up or down.
pub(crate) const FIRST_SLOT: Slot = Slot::Replica(1);
/// All further slots have the same ties as this one.
pub(crate) const SECOND_SLOT: Slot = Slot::Replica(2);

/// What the `VOLUME` of an image mounts.
static VOLUME_OF_IMAGE: VolumeMount = VolumeMount {
    name: None,
    driver: None,
    options: BTreeMap::new(),
    labels: BTreeMap::new(),
    nocopy: false,
    subpath: None,
};

/// What a mount means for the placement of a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tie {
    /// The task runs only on the volume's home. Without a home, the task's node becomes it.
    Home,
    /// The task runs on the home if it can, and otherwise with other data.
    PreferHome,
    /// The task only reads files that it does not own. The first one prefers a node that has them,
    /// and later ones need such a node.
    PreferContent,
    /// The service was scaled up, and its first replica writes to the data. This one must not.
    AvoidHome,
    /// Each node has its own data, as in Docker Swarm.
    EachNode,
    /// All nodes see the same data.
    Shared,
}

/// A volume, bind mount or device of the tasks in one slot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskVolume<'a> {
    pub name: VolumeName,
    pub tie: Tie,
    /// The policy that the user has chosen. Without one, the tie follows from the defaults.
    pub policy: Option<VolumePolicy>,
    pub source: Source<'a>,
}

/// A mount or device as the spec has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Source<'a> {
    /// A name or a path, which may contain placeholders. It is empty for an anonymous volume.
    pub text: &'a str,
    /// The path in the container.
    pub target: &'a str,
    pub is_writable: bool,
    pub is_relative: bool,
    pub named: Option<&'a VolumeMount>,
}

impl TaskVolume<'_> {
    /// Returns the key of its settings in the spec, such as `x-backup: false`.
    pub(crate) fn key(&self) -> &str {
        self.source.key(&self.name)
    }

    /// Returns the standbys that the spec asks for.
    pub(crate) fn standby_policy(&self, spec: &TaskSpec) -> Option<StandbyPolicy> {
        let policies = &spec.standby_policies;
        if let Some(own) = policies.get(self.key()) {
            return Some(*own);
        }

        if self.source.is_anonymous() && self.tie.sets_home() {
            policies.get(anonymous::POLICY_KEY).copied()
        } else {
            None
        }
    }

    /// Whether a second writer would matter. It does not for scratch space and devices.
    pub(crate) fn is_written_data(&self) -> bool {
        self.source.is_writable
            && self.policy != Some(VolumePolicy::None)
            && self.name.kind() != VolumeKind::Device
    }

    /// Whether the task must not run, because the volume is changing its home.
    pub(crate) fn is_stopped_for_move(&self, state: &State) -> bool {
        self.tie.sets_home() && state.stopping_replication(&self.name).is_some()
    }
}

impl Source<'_> {
    fn key<'a>(&'a self, name: &'a VolumeName) -> &'a str {
        if self.is_anonymous() {
            name.as_str()
        } else {
            self.text
        }
    }

    pub(crate) fn is_anonymous(&self) -> bool {
        self.named.is_some_and(|it| it.name.is_none())
    }

    pub(crate) fn is_per_slot(&self) -> bool {
        depends_on_slot(self.text)
    }
}

/// The volumes of the slot's tasks that have this spec.
pub fn volumes<'a>(
    state: &State,
    service: &'a Service,
    spec: &'a TaskSpec,
    slot: Slot,
) -> Vec<TaskVolume<'a>> {
    let volume = |source: Source<'a>| {
        let name = name(state, service, source, slot)?;
        let policy = policy(service, spec, source, &name);
        if policy.is_none() && !source.is_relative && is_system_path(name.source()) {
            return None;
        }
        let mut volume = TaskVolume {
            name,
            tie: Tie::EachNode,
            policy,
            source,
        };
        volume.tie = tie(state, service, &volume, slot);
        Some(volume)
    };
    let mut volumes: Vec<TaskVolume<'a>> = sources(service, spec).filter_map(volume).collect();

    // A replica that another mount keeps beside the first one cannot avoid its data.
    let is_beside_first = |it: &TaskVolume<'_>| it.tie == Tie::Home && !it.source.is_per_slot();
    if volumes.iter().any(is_beside_first) {
        for volume in volumes.iter_mut().filter(|it| it.tie == Tie::AvoidHome) {
            volume.tie = Tie::Home;
        }
    }
    volumes
}

pub fn volumes_of_task<'a>(state: &'a State, task: &Task) -> Vec<TaskVolume<'a>> {
    match state.service(task.service) {
        Some(service) => volumes(state, service, service.task_spec(task.template), task.slot),
        None => Vec::new(),
    }
}

/// The volumes of the service's current spec, each once, as the first slot that mounts it has it.
pub fn volumes_of_service<'a>(state: &State, service: &'a Service) -> Vec<TaskVolume<'a>> {
    let spec = &service.spec.task;
    let mut all = volumes(state, service, spec, FIRST_SLOT);

    if all.iter().any(|it| it.source.is_per_slot()) {
        for number in 2..=service.spec.mode.slot_count() {
            let of_slot = volumes(state, service, spec, Slot::Replica(number));
            all.extend(of_slot.into_iter().filter(|it| it.source.is_per_slot()));
        }
    }
    all
}

/// A quick check before [`volumes`]: if this is false, there are none.
pub(crate) fn has_sources(service: &Service, spec: &TaskSpec) -> bool {
    sources(service, spec).next().is_some()
}

/// The volume that keeps the task on this node, even while the node is down.
pub fn pinning_volume(state: &State, task: &Task, node: NodeId) -> Option<VolumeName> {
    let mut volumes = volumes_of_task(state, task).into_iter();
    let pinning = volumes.find(|it| it.tie == Tie::Home && state.home(&it.name) == Some(node));
    pinning.map(|it| it.name)
}

/// The volume whose home forbids this node to the task, or that is changing its home.
pub(crate) fn forbidding_volume<'a>(
    state: &'a State,
    task: &Task,
    node: NodeId,
) -> Option<TaskVolume<'a>> {
    let mut volumes = volumes_of_task(state, task).into_iter();
    volumes.find(|it| !it.tie.allows(node, state.home(&it.name)) || it.is_stopped_for_move(state))
}

/// The directories with a home that Docker would create for these mounts if they were missing.
/// The task that owns such a directory would then take the empty one for its data.
pub(crate) fn created_directories(state: &State, volumes: &[TaskVolume<'_>]) -> Vec<VolumeName> {
    let paths = volumes
        .iter()
        .filter(|it| it.name.kind() == VolumeKind::Bind);
    let untied = paths.filter(|it| !matches!(it.tie, Tie::Home | Tie::Shared));

    let mut directories = Vec::new();
    for path in untied.map(|it| it.name.source()) {
        let created = parent_paths(path).chain([path]).map(VolumeName::new);
        directories.extend(created.filter(|it| state.home(it).is_some()));
    }
    directories
}

/// Whether a global service may have a task on the node. Only relative paths tie it.
pub(crate) fn allows_global_task(state: &State, service: &Service, node: NodeId) -> bool {
    let volumes = volumes(state, service, &service.spec.task, Slot::Node(node));
    volumes
        .iter()
        .all(|it| it.tie.allows(node, state.home(&it.name)))
}

impl Tie {
    pub(crate) fn allows(self, node: NodeId, home: Option<NodeId>) -> bool {
        match self {
            Tie::Home => home.is_none_or(|it| it == node),
            Tie::AvoidHome => home != Some(node),
            Tie::PreferHome | Tie::PreferContent | Tie::EachNode | Tie::Shared => true,
        }
    }

    /// Whether the task's node becomes the home of a volume that has none.
    pub(crate) fn sets_home(self) -> bool {
        matches!(self, Tie::Home | Tie::PreferHome)
    }
}

/// Whether the service keeps its data in the volume: see [`Volume::owners`]. A job only borrows the
/// data, and a volume per slot stays with its slot anyway.
pub(crate) fn is_owned_by(service: &Service, volume: &TaskVolume<'_>) -> bool {
    volume.tie == Tie::Home
        && volume.source.is_writable
        && !volume.source.is_per_slot()
        && matches!(service.spec.mode, Mode::Replicated { .. })
}

/// Whether one path lies inside the other.
pub(crate) fn are_nested(one: &VolumeName, other: &VolumeName) -> bool {
    let contains = |outer: &VolumeName, inner: &VolumeName| {
        !inner.is_of_one_service() && !outer.is_of_one_service() && contains_path(outer, inner)
    };
    contains(one, other) || contains(other, one)
}

/// Whether `inner` lies inside `outer` if both are on the same node.
pub(crate) fn contains_path(outer: &VolumeName, inner: &VolumeName) -> bool {
    parent_paths(inner.source()).any(|it| it == outer.source())
}

fn sources<'a>(service: &'a Service, spec: &'a TaskSpec) -> impl Iterator<Item = Source<'a>> {
    let mounts = spec.container.mounts.iter().filter_map(source_of_mount);
    let of_image = service
        .image_volumes
        .keys()
        .filter_map(|it| source_of_image(spec, it));
    let devices = spec.container.kernel.devices.iter().map(|device| Source {
        text: &device.source,
        target: &device.target,
        is_writable: true,
        is_relative: false,
        named: None,
    });
    mounts.chain(of_image).chain(devices)
}

/// Returns `None` if a mount replaces the `VOLUME` of the image.
fn source_of_image<'a>(spec: &TaskSpec, path: &'a str) -> Option<Source<'a>> {
    let target = path.trim_end_matches('/');
    if spec.container.has_mount_at(target) {
        return None;
    }

    Some(Source {
        text: "",
        target,
        is_writable: true,
        is_relative: false,
        named: Some(&VOLUME_OF_IMAGE),
    })
}

fn source_of_mount(mount: &Mount) -> Option<Source<'_>> {
    let target = mount.target.trim_end_matches('/');
    let is_writable = mount.access == Access::ReadWrite;
    match &mount.source {
        MountSource::Bind(bind) => Some(Source {
            text: &bind.path,
            target,
            is_writable,
            is_relative: bind.is_relative,
            named: None,
        }),
        MountSource::Volume(volume) => Some(Source {
            text: volume.name.as_deref().unwrap_or_default(),
            target,
            is_writable,
            is_relative: false,
            named: Some(volume),
        }),
        MountSource::Tmpfs(_) => None,
    }
}

/// The name of the volume's record. There is none if the source depends on the node or on the task,
/// because then no later task looks for the same data.
fn name(state: &State, service: &Service, source: Source<'_>, slot: Slot) -> Option<VolumeName> {
    if source.is_anonymous() {
        if !service.names_anonymous_volumes(slot) {
            return None;
        }
        if let Some(known) = service.image_volumes.get(source.target) {
            return Some(VolumeName::new(known));
        }

        let target = expand_for_slot(source.target, service, slot)?;
        let name = anonymous::name(service.spec.name.as_str(), &target);
        return Some(VolumeName::new(name));
    }

    let text = expand_for_slot(source.text, service, slot)?;
    if source.named.is_some() {
        return Some(VolumeName::new(text));
    }

    // `/srv/pg/` and `/srv//pg` are the same directory.
    let parts: Vec<&str> = text
        .split('/')
        .filter(|it| !matches!(*it, "" | "."))
        .collect();
    let path = VolumeName::new(format!("/{}", parts.join("/")));

    // Two services with `/dev/ttyUSB0` may well mean two sticks in two nodes.
    let own = VolumeName::of_service(&service.spec.name, path.as_str());
    let is_own = path.kind() == VolumeKind::Device || state.volume(&own).is_some();
    Some(if is_own { own } else { path })
}

/// The user's policy for a source. A new policy replaces no task, so it applies to the tasks of
/// previous specs too.
fn policy(
    service: &Service,
    spec: &TaskSpec,
    source: Source<'_>,
    name: &VolumeName,
) -> Option<VolumePolicy> {
    let current = &*service.spec.task;
    let is_still_mounted = sources(service, current).any(|it| it.text == source.text);
    let policies = if is_still_mounted {
        &current.volume_policies
    } else {
        &spec.volume_policies
    };
    policies.get(source.key(name)).copied()
}

fn tie(state: &State, service: &Service, volume: &TaskVolume<'_>, slot: Slot) -> Tie {
    let is_on_network = volume.source.named.is_some_and(VolumeMount::is_on_network);
    let is_global = service.spec.mode.is_per_node();

    match volume.policy {
        Some(VolumePolicy::Shared) => Tie::Shared,
        Some(VolumePolicy::None) => Tie::EachNode,
        None if is_on_network => Tie::Shared,
        // No other node has the files, whatever the task does with them.
        _ if volume.source.is_relative => Tie::Home,
        // Each task of a global service belongs to its node anyway.
        _ if is_global => Tie::EachNode,
        Some(VolumePolicy::Strict) => Tie::Home,
        Some(VolumePolicy::Preferred) => Tie::PreferHome,
        None if volume.source.is_writable => default_of_writer(state, service, volume, slot),
        None => default_of_reader(state, service, volume),
    }
}

fn default_of_writer(state: &State, service: &Service, volume: &TaskVolume<'_>, slot: Slot) -> Tie {
    if service.spec.mode.is_job() && is_written_on_each_node(state, &volume.name) {
        return Tie::EachNode;
    }

    // Autoscaling must not switch between two meanings, so all its replicas stay with the data.
    // They cannot share an anonymous volume, so a service that scales out keeps no data in one.
    let is_single = if volume.source.is_anonymous() {
        service.spec.has_single_replica()
    } else {
        service.spec.mode.slot_count() == 1 || service.spec.autoscale.is_some()
    };
    if is_single || volume.source.is_per_slot() {
        return Tie::Home;
    }

    let recorded = state.volume(&volume.name);
    if recorded.is_some_and(|it| it.owners.contains_key(&service.spec.name)) {
        return if slot == FIRST_SLOT {
            Tie::Home
        } else {
            Tie::AvoidHome
        };
    }
    if is_data_of_another_service(state, service, &volume.name) {
        Tie::Home
    } else {
        Tie::EachNode
    }
}

/// Whether the replicas of a service each write to their node's own copy. A job with the same
/// mounts, such as a migration, must not give that volume a home, which would pin its readers.
fn is_written_on_each_node(state: &State, volume: &VolumeName) -> bool {
    let recorded = state.volume(volume);
    if recorded.is_some_and(|it| it.home.is_some() || !it.owners.is_empty()) {
        return false;
    }

    let writes = |service: &Service| {
        let written =
            sources(service, &service.spec.task).filter(|it| it.is_writable && !it.is_per_slot());
        written
            .filter_map(|it| name(state, service, it, FIRST_SLOT))
            .any(|it| it == *volume)
    };
    state
        .active_services()
        .any(|it| !it.spec.mode.is_job() && writes(it))
}

fn default_of_reader(state: &State, service: &Service, volume: &TaskVolume<'_>) -> Tie {
    // A job or a user has filled it.
    let is_filled = volume.name.kind() == VolumeKind::Named && state.home(&volume.name).is_some();
    if is_filled || is_data_of_another_service(state, service, &volume.name) {
        Tie::Home
    } else if service.spec.mode.slot_count() == 1 {
        Tie::PreferContent
    } else {
        Tie::EachNode
    }
}

/// The name of a volume means the same data in the whole cluster. A path does so for certain only
/// within a stack, and there it includes the paths above and below it.
fn is_data_of_another_service(state: &State, service: &Service, name: &VolumeName) -> bool {
    let is_other = |owner: &&common::Name| **owner != service.spec.name;
    if name.kind() == VolumeKind::Named {
        return state
            .volume(name)
            .is_some_and(|it| it.owners.keys().any(|it| is_other(&it)));
    }
    if service.spec.stack.is_none() {
        return false;
    }

    let owners = overlapping(state, name)
        .flat_map(|it| it.owners.keys())
        .filter(is_other);
    let mut owners = owners.filter_map(|it| state.service_named(it.as_str()));
    owners.any(|it| it.spec.stack == service.spec.stack)
}

/// The records of this path, and of the paths above and below it.
fn overlapping<'a>(state: &'a State, path: &'a VolumeName) -> impl Iterator<Item = &'a Volume> {
    let above = parent_paths(path.as_str()).filter_map(|it| state.volume(&VolumeName::new(it)));
    let from_path = state.tables.volumes.range(path..).map(|(_, it)| it);
    let with_prefix = from_path.take_while(|it| it.name.as_str().starts_with(path.as_str()));
    let rest = with_prefix.filter(move |it| it.name == *path || are_nested(&it.name, path));
    above.chain(rest).map(|it| &**it)
}
