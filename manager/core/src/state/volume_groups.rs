//! Volumes that share a task form a group. A group has one primary, is copied at one point in time,
//! and moves as a whole. Groups are derived from the specs of the services.
//!
//! The groups of a stack that have standbys are joined further: see [`stacks`].

mod stacks;

use crate::state::State;
use crate::state::primaries::{self, FIRST_SLOT, TaskVolume};
use crate::state::standbys::Standby;
use crate::state::volume_operations::VolumeOperation;
use common::node::Node;
use common::service::Service;
use common::task::{Slot, Task};
use common::volume::standby::StandbyPolicy;
use common::volume::{
    Volume, VolumeHolderPhase, VolumeKind, VolumeName, bound_folder, parent_paths,
};
use common::{NodeId, ServiceId};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

/// Volumes that belong together, such as those of one task. A group has one primary, is copied at
/// one point in time, and moves as a whole.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeGroup {
    pub primary: NodeId,
    /// The volumes on the primary that skep can copy. There is at least one.
    pub volumes: BTreeSet<VolumeName>,
    /// Those of them to which a service may write.
    pub written: BTreeSet<VolumeName>,
    /// What else ties the same tasks to a node, such as a device. It stays where it is.
    pub anchors: BTreeSet<VolumeName>,
    /// The services that mount the volumes.
    pub services: BTreeSet<ServiceId>,
    /// Those of them that may write to the volumes.
    pub writers: BTreeSet<ServiceId>,
    /// Its service has such volumes for each slot.
    is_of_one_replica: bool,
    /// The service that asks for the most standbys, with its policy.
    of_spec: Option<(ServiceId, StandbyPolicy)>,
    /// The policy of a group that was joined from several.
    of_stack: Option<(StandbyPolicy, PolicyOrigin)>,
}

/// Where the standby policy of a group is set. An earlier variant overrides the later ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PolicyOrigin {
    Service(ServiceId),
    Volume,
    ClusterDefault,
    /// The services were removed, and the volumes keep the standbys that they had.
    RemovedService,
}

/// A volume as one slot of a service mounts it.
struct Use {
    service: ServiceId,
    is_writable: bool,
    is_per_slot: bool,
    policy: Option<StandbyPolicy>,
}

/// Which volumes must stay together, as an undirected graph.
#[derive(Default)]
struct Graph {
    neighbors: BTreeMap<VolumeName, Vec<VolumeName>>,
    uses: BTreeMap<VolumeName, Vec<Use>>,
}

/// Returns the groups of all volumes that have a primary.
pub fn groups(state: &State) -> Vec<VolumeGroup> {
    let graph = Graph::of(state);
    let mut seen = BTreeSet::new();
    let mut groups = Vec::new();

    for volume in state.volumes() {
        if !seen.contains(&volume.name) {
            let connected = graph.connected_to(&volume.name);
            groups.extend(graph.split_by_primary(state, &connected));
            seen.extend(connected);
        }
    }
    stacks::join(state, groups)
}

pub fn group_of(state: &State, volume: &VolumeName) -> Option<VolumeGroup> {
    groups(state)
        .into_iter()
        .find(|it| it.volumes.contains(volume))
}

/// Returns the group that the volume would have without the rest of its stack.
pub(crate) fn unjoined_group_of(state: &State, volume: &VolumeName) -> Option<VolumeGroup> {
    let graph = Graph::of(state);
    let groups = graph.split_by_primary(state, &graph.connected_to(volume));
    groups.into_iter().find(|it| it.volumes.contains(volume))
}

/// Whether the volume is plain files. skep does not know what a driver or other options mount.
///
/// A bound folder that shares files with another volume cannot be replaced without changing that.
pub fn is_copyable(state: &State, volume: &Volume) -> bool {
    let options = &volume.options;
    let is_local = options.driver.as_deref().is_none_or(|it| it == "local");
    let is_own_folder = match bound_folder(&options.driver_options) {
        Some(_) => !state.volumes().any(|it| share_files(volume, it)),
        None => options.driver_options.is_empty(),
    };
    volume.is_data() && is_local && is_own_folder
}

/// Whether two volumes have the same folder on their primary, or one is inside the other.
pub(crate) fn share_files(one: &Volume, other: &Volume) -> bool {
    if one.name == other.name || one.primary_node() != other.primary_node() {
        return false;
    }
    let paths = path_on_node(one).zip(path_on_node(other));
    paths.is_some_and(|(one, other)| one.starts_with(other) || other.starts_with(one))
}

fn path_on_node(volume: &Volume) -> Option<&Path> {
    match volume.name.kind() {
        VolumeKind::Named => bound_folder(&volume.options.driver_options).map(Path::new),
        VolumeKind::Bind if volume.is_input => None,
        VolumeKind::Bind => Some(Path::new(volume.name.source())),
        VolumeKind::Device => None,
    }
}

/// Returns the task's volumes among these, if their primary decides where it runs.
pub(crate) fn tied_mounts<'a>(
    state: &'a State,
    task: &Task,
    volumes: &BTreeSet<VolumeName>,
) -> Vec<TaskVolume<'a>> {
    let mut mounts = primaries::volumes_of_task(state, task);
    mounts.retain(|it| it.tie.sets_primary() && volumes.contains(&it.name));
    mounts
}

/// Returns the tasks on the node that may still use one of the volumes.
pub(crate) fn tasks_using<'a>(
    state: &'a State,
    node: NodeId,
    volumes: &'a BTreeSet<VolumeName>,
) -> impl Iterator<Item = &'a Arc<Task>> {
    state
        .tasks_on(node)
        .filter(|it| !it.status.state.is_terminal())
        .filter(|it| !tied_mounts(state, it, volumes).is_empty())
}

impl VolumeGroup {
    /// The volume that stands for the group in messages and commands. Named volumes come first.
    pub fn name(&self) -> &VolumeName {
        main_volume(&self.volumes)
    }

    pub fn standby_policy(&self, state: &State) -> Option<(StandbyPolicy, PolicyOrigin)> {
        if self.of_stack.is_some() {
            return self.of_stack;
        }
        if let Some((service, policy)) = self.of_spec {
            return Some((policy, PolicyOrigin::Service(service)));
        }

        let of_volumes = self
            .volumes
            .iter()
            .filter_map(|it| state.volume(it)?.standby);
        if let Some(policy) = of_volumes.max_by_key(|it| it.copies) {
            return Some((policy, PolicyOrigin::Volume));
        }

        if self.services.is_empty() {
            let kept = self
                .standbys(state)
                .map(|it| it.policy)
                .max_by_key(|it| it.copies)?;
            return Some((kept, PolicyOrigin::RemovedService));
        }
        if self.writers.is_empty() {
            return None;
        }
        Some((state.standby_default()?, PolicyOrigin::ClusterDefault))
    }

    /// The standbys that have exactly these volumes.
    pub fn standbys<'a>(&self, state: &'a State) -> impl Iterator<Item = &'a Standby> {
        state.standbys().filter(|it| self.is_copied_by(it))
    }

    pub fn is_copied_by(&self, standby: &Standby) -> bool {
        standby.primary == self.primary && standby.volumes == self.volumes
    }

    /// The move, failover or restore that is under way.
    pub fn operation<'a>(&self, state: &'a State) -> Option<&'a VolumeOperation> {
        self.volumes.iter().find_map(|it| state.operation_on(it))
    }

    /// Whether the group has an operation, or still shares a standby with a group that has one.
    pub(crate) fn is_busy(&self, state: &State) -> bool {
        let standbys = state.standbys().filter(|it| it.overlaps(&self.volumes));
        let mut volumes = standbys.flat_map(|it| &it.volumes).chain(&self.volumes);
        volumes.any(|it| state.operation_on(it).is_some())
    }

    /// Whether the primary has created all of the volumes.
    pub fn exists(&self, state: &State) -> bool {
        let is_kept = |it| state.phase_on(it, self.primary) == Some(VolumeHolderPhase::Present);
        self.volumes.iter().all(is_kept)
    }

    /// Whether a task on the node writes to its own volume of the same name.
    pub(crate) fn has_other_writer_on(&self, state: &State, node: NodeId) -> bool {
        let writes = |task: &Arc<Task>| {
            let mut mounts = primaries::volumes_of_task(state, task).into_iter();
            mounts.any(|it| it.source.is_writable && self.volumes.contains(&it.name))
        };
        state.tasks_on(node).filter(|it| it.is_live()).any(writes)
    }

    /// Whether the node has a different CPU architecture than the primary. The files of a database
    /// such as PostgreSQL differ between those.
    pub(crate) fn has_other_processor(&self, state: &State, node: &Node) -> bool {
        let primary = state.node(self.primary);
        primary.is_some_and(|it| it.description.platform.arch != node.description.platform.arch)
    }
}

/// Leaves out the paths that are inside another one.
pub(crate) fn outermost(volumes: &BTreeSet<VolumeName>) -> impl Iterator<Item = &VolumeName> {
    let is_inside = |inner| {
        volumes
            .iter()
            .any(|outer| primaries::contains_path(outer, inner))
    };
    volumes.iter().filter(move |it| !is_inside(it))
}

/// Returns the first named volume, or else the first path.
pub fn main_volume(volumes: &BTreeSet<VolumeName>) -> &VolumeName {
    let named = volumes.iter().find(|it| it.kind() == VolumeKind::Named);
    named.or(volumes.first()).expect("a group has a volume")
}

impl Graph {
    fn of(state: &State) -> Graph {
        let mut graph = Graph::default();

        // The job of `skep run` only borrows the volumes, and must not change their group.
        for service in state.active_services() {
            if primaries::has_sources(service, &service.spec.task) && !service.spec.is_one_off() {
                graph.add_service(state, service);
            }
        }

        for sidecar in state.sidecars() {
            graph.add_sidecar(state, sidecar);
        }

        for volume in state
            .volumes()
            .filter(|it| it.name.kind() == VolumeKind::Bind && it.is_data())
        {
            let parents = parent_paths(volume.name.source()).map(VolumeName::new);
            for parent in parents.filter(|it| state.primary(it) == volume.primary_node()) {
                if volume.primary.is_some() {
                    graph.link(&volume.name, &parent);
                }
            }
        }

        // After `stack rm`, only its standbys and snapshots show which volumes belong together.
        let of_standbys = state.standbys().map(|it| &it.volumes);
        let of_snapshots = state
            .snapshots()
            .filter(|it| it.is_listed())
            .map(|it| &it.volumes);
        let of_operations = state.volume_operations().map(|it| &it.volumes);

        for volumes in of_standbys.chain(of_snapshots).chain(of_operations) {
            if !volumes.iter().any(|it| graph.uses.contains_key(it)) {
                for volume in volumes {
                    graph.link(main_volume(volumes), volume);
                }
            }
        }
        graph
    }

    fn add_service(&mut self, state: &State, service: &Service) {
        let spec = &service.spec.task;
        let of_first_slot = primaries::volumes(state, service, spec, FIRST_SLOT);

        let mut slot_count = 1;
        if of_first_slot.iter().any(|it| it.source.is_per_slot()) {
            slot_count = service.spec.mode.slot_count().max(1);
        }

        for number in 1..=slot_count {
            let mut mounts = primaries::volumes(state, service, spec, Slot::Replica(number));
            mounts.retain(|it| it.tie.sets_primary());

            for mount in &mounts {
                self.link(&mounts[0].name, &mount.name);
                self.uses.entry(mount.name.clone()).or_default().push(Use {
                    service: service.id,
                    is_writable: mount.source.is_writable,
                    is_per_slot: mount.source.is_per_slot(),
                    policy: mount.standby_policy(spec),
                });
            }
        }
    }

    /// All services that share a network run on one node.
    fn add_sidecar(&mut self, state: &State, sidecar: &Service) {
        let members = state.sharing_network(sidecar);
        let mounts =
            members.flat_map(|it| primaries::volumes(state, it, &it.spec.task, FIRST_SLOT));
        let tied: Vec<TaskVolume<'_>> = mounts.filter(|it| it.tie.sets_primary()).collect();

        for mount in &tied {
            self.link(&tied[0].name, &mount.name);
        }
    }

    fn link(&mut self, one: &VolumeName, other: &VolumeName) {
        for (from, to) in [(one, other), (other, one)] {
            let neighbors = self.neighbors.entry(from.clone()).or_default();
            neighbors.push(to.clone());
        }
    }

    fn connected_to(&self, start: &VolumeName) -> BTreeSet<VolumeName> {
        let mut connected = BTreeSet::new();
        let mut open = vec![start];

        while let Some(volume) = open.pop() {
            if connected.insert(volume.clone()) {
                open.extend(self.neighbors.get(volume).into_iter().flatten());
            }
        }
        connected
    }

    /// Connected volumes have several primaries only if a user has changed one of them.
    fn split_by_primary(
        &self,
        state: &State,
        connected: &BTreeSet<VolumeName>,
    ) -> Vec<VolumeGroup> {
        let mut by_primary: BTreeMap<NodeId, BTreeSet<VolumeName>> = BTreeMap::new();
        let mut with_primary = BTreeSet::new();

        for volume in connected.iter().filter_map(|it| state.volume(it)) {
            let Some(primary) = volume.primary_node() else {
                continue;
            };
            with_primary.insert(volume.name.clone());
            if is_copyable(state, volume) {
                by_primary
                    .entry(primary)
                    .or_default()
                    .insert(volume.name.clone());
            }
        }

        let group = |(primary, volumes): (NodeId, BTreeSet<VolumeName>)| {
            let uses: Vec<&Use> = volumes
                .iter()
                .filter_map(|it| self.uses.get(it))
                .flatten()
                .collect();
            let writing = uses.iter().filter(|it| it.is_writable);
            let policies = uses.iter().filter_map(|it| Some((it.service, it.policy?)));

            let is_written = |name: &&VolumeName| {
                self.uses
                    .get(name)
                    .into_iter()
                    .flatten()
                    .any(|it| it.is_writable)
            };

            VolumeGroup {
                primary,
                written: volumes.iter().filter(is_written).cloned().collect(),
                anchors: &with_primary - &volumes,
                services: uses.iter().map(|it| it.service).collect(),
                writers: writing.map(|it| it.service).collect(),
                of_spec: policies.max_by_key(|(_, it)| it.copies),
                of_stack: None,
                is_of_one_replica: uses.iter().any(|it| it.is_per_slot),
                volumes,
            }
        };
        by_primary.into_iter().map(group).collect()
    }
}
