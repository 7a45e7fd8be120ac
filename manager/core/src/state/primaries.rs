//! The volumes of a task, and what each means for its placement.
//!
//! A volume that exists on one node has a *primary* there, and tasks that need its data run only on
//! that node. The [placement table](common::volume::placement) says which mounts do so, and this
//! module finds their records. The state machine records the primaries (`volumes`), and the
//! scheduler, the eviction, the confirmations and the status all read the same [`Tie`]s.

pub use common::volume::placement::{Source, Tie};

use crate::state::State;
use common::NodeId;
use common::service::placeholder::expand_for_slot;
use common::service::{Mode, Service, TaskSpec};
use common::task::{Slot, Task};
use common::volume::standby::StandbyPolicy;
use common::volume::{VolumeKind, VolumeName, VolumePolicy, anonymous, parent_paths, placement};

/// The slot that keeps the data when a service is scaled up or down.
pub(crate) const FIRST_SLOT: Slot = Slot::Replica(1);
/// All further slots have the same ties as this one.
pub(crate) const SECOND_SLOT: Slot = Slot::Replica(2);

/// A volume, bind mount or device of the tasks in one slot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskVolume<'a> {
    pub name: VolumeName,
    pub tie: Tie,
    /// The policy that the user has chosen. Without one, the tie follows from the table.
    pub policy: Option<VolumePolicy>,
    pub source: Source<'a>,
}

impl TaskVolume<'_> {
    /// Returns the key of its settings in the spec, such as `x-backup: false`.
    pub(crate) fn key(&self) -> &str {
        key(self.source, &self.name)
    }

    /// Returns the standbys that the spec asks for.
    pub(crate) fn standby_policy(&self, spec: &TaskSpec) -> Option<StandbyPolicy> {
        let policies = &spec.standby_policies;
        if let Some(own) = policies.get(self.key()) {
            return Some(*own);
        }

        if self.source.is_anonymous() && self.tie.sets_primary() {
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

    /// Whether it is a host path that pins the task, and that no service writes to: see
    /// [`Volume::is_input`](common::volume::Volume::is_input).
    pub(crate) fn is_input(&self) -> bool {
        self.is_read_only_path() && self.name.is_of_one_service()
    }

    /// Whether the task may run on the node, if the volume has this primary.
    pub(crate) fn allows(&self, node: NodeId, primary: Option<NodeId>) -> bool {
        self.tie != Tie::Primary || primary.is_none_or(|it| it == node)
    }

    /// Whether the task must not run, because the volume is changing its primary.
    pub(crate) fn is_stopped_for_move(&self, state: &State) -> bool {
        self.tie.sets_primary() && state.stopping_operation(&self.name).is_some()
    }

    /// With the policy `strict`, a user declares such a path as data.
    fn is_read_only_path(&self) -> bool {
        self.tie == Tie::Primary
            && self.policy.is_none()
            && self.name.kind() == VolumeKind::Bind
            && !self.source.is_writable
            && !self.source.is_relative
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
        let name = name(service, source, slot)?;
        let policy = policy(service, spec, source, &name);
        let mut volume = TaskVolume {
            name,
            tie: placement::tie(&service.spec, source, policy)?,
            policy,
            source,
        };

        if let Some(own) = own_name(state, service, &volume) {
            volume.name = own;
        }
        Some(volume)
    };
    sources(service, spec).filter_map(volume).collect()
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
    let pinning =
        volumes.find(|it| it.tie == Tie::Primary && state.primary(&it.name) == Some(node));
    pinning.map(|it| it.name)
}

/// The volume whose primary forbids this node to the task, or that is changing its primary.
pub(crate) fn forbidding_volume<'a>(
    state: &'a State,
    task: &Task,
    node: NodeId,
) -> Option<TaskVolume<'a>> {
    let mut volumes = volumes_of_task(state, task).into_iter();
    volumes.find(|it| !it.allows(node, state.primary(&it.name)) || it.is_stopped_for_move(state))
}

/// The directories with a primary that Docker would create for these mounts if they were missing.
/// The task that owns such a directory would then take the empty one for its data.
pub(crate) fn created_directories(state: &State, volumes: &[TaskVolume<'_>]) -> Vec<VolumeName> {
    let paths = volumes
        .iter()
        .filter(|it| it.name.kind() == VolumeKind::Bind);
    let untied = paths.filter(|it| it.tie == Tie::EachNode || it.is_input());

    let mut directories = Vec::new();
    for path in untied.map(|it| it.name.source()) {
        let created = parent_paths(path).chain([path]).map(VolumeName::new);
        directories.extend(created.filter(|it| state.primary(it).is_some()));
    }
    directories
}

/// Whether a global service may have a task on the node. Only relative paths tie it.
pub(crate) fn allows_global_task(state: &State, service: &Service, node: NodeId) -> bool {
    let volumes = volumes(state, service, &service.spec.task, Slot::Node(node));
    volumes
        .iter()
        .all(|it| it.allows(node, state.primary(&it.name)))
}

/// Whether the service keeps its data in the volume. A job only borrows the data, and a volume per
/// slot stays with its slot anyway.
pub(crate) fn is_owned_by(service: &Service, volume: &TaskVolume<'_>) -> bool {
    volume.tie == Tie::Primary
        && volume.source.is_writable
        && !volume.source.is_per_slot()
        && matches!(service.spec.mode, Mode::Replicated { .. })
}

/// Whether the volumes of two services have data in common. Within a stack, that includes paths
/// inside each other.
pub(crate) fn is_same_data(
    (service, volume): (&Service, &VolumeName),
    (other, theirs): (&Service, &VolumeName),
) -> bool {
    let is_same_stack = service.spec.stack.is_some() && service.spec.stack == other.spec.stack;
    volume == theirs || is_same_stack && overlap(volume, theirs)
}

/// Whether the volumes have files in common if both are on the same node.
pub(crate) fn overlap(one: &VolumeName, other: &VolumeName) -> bool {
    let is_same = one.source() == other.source() && one.kind() != VolumeKind::Device;
    is_same || contains_path(one, other) || contains_path(other, one)
}

/// Whether `inner` lies inside `outer` if both are on the same node.
pub(crate) fn contains_path(outer: &VolumeName, inner: &VolumeName) -> bool {
    parent_paths(inner.source()).any(|it| it == outer.source())
}

fn sources<'a>(service: &'a Service, spec: &'a TaskSpec) -> impl Iterator<Item = Source<'a>> {
    let container = &spec.container;
    let mounts = container.mounts.iter().filter_map(Source::of_mount);
    let devices = container.kernel.devices.iter().map(Source::of_device);

    let declared = service.image_volumes.keys();
    let of_image = declared
        .map(|it| it.trim_end_matches('/'))
        .filter(|it| !container.has_mount_at(it))
        .map(Source::of_image_volume);

    mounts.chain(of_image).chain(devices)
}

/// The name of the volume in the cluster. There is none if the source depends on the node or on the
/// task, because then no later task looks for the same data.
fn name(service: &Service, source: Source<'_>, slot: Slot) -> Option<VolumeName> {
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
    Some(match source.named {
        Some(_) => VolumeName::new(text),
        None => VolumeName::new(placement::normalized_path(&text)),
    })
}

/// Returns the name of a path that the service shares with no other one.
///
/// Two services with `/dev/ttyUSB0` may well mean two sticks in two nodes, and two that read
/// `/etc/letsencrypt` two directories. But a path that a service writes to is the same data for
/// all, unless their constraints keep them apart.
fn own_name(state: &State, service: &Service, volume: &TaskVolume<'_>) -> Option<VolumeName> {
    let path = volume.name.as_str();
    let own = || VolumeName::of_service(&service.spec.name, path);

    let is_own = match volume.name.kind() {
        VolumeKind::Named => false,
        VolumeKind::Device => true,
        VolumeKind::Bind if volume.is_read_only_path() => {
            let mut around = parent_paths(path).chain([path]).map(VolumeName::new);
            state.volume(&own()).is_some() || around.all(|it| state.volume(&it).is_none())
        }
        VolumeKind::Bind => state.volume(&own()).is_some_and(|it| !it.is_input),
    };
    is_own.then(own)
}

fn key<'a>(source: Source<'a>, name: &'a VolumeName) -> &'a str {
    if source.is_anonymous() {
        name.as_str()
    } else {
        source.text
    }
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
    policies.get(key(source, name)).copied()
}
