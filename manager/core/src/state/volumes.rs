//! Named volumes: which nodes have a copy, and which tasks are pinned to one.
//!
//! A volume's home is the node whose copy is used by tasks with the policy `strict` or `preferred`.
//! Other nodes may have copies of their own.

use crate::state::State;
use crate::state::change::{Conflict, Event, Outcome, VolumeChange};
use common::NodeId;
use common::container::{MountSource, VolumeMount};
use common::service::{Mode, Service, TaskSpec};
use common::task::Task;
use common::volume::{Volume, VolumeHolder, VolumeHolderPhase, VolumePolicy};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Mounts of named volumes whose data lies on a single node (no network storage).
pub(crate) fn local_volumes(spec: &TaskSpec) -> impl Iterator<Item = (&str, &VolumeMount)> {
    spec.container.mounts.iter().filter_map(|it| match &it.source {
        MountSource::Volume(volume) => Some((volume.local_name()?, volume)),
        MountSource::Bind(_) | MountSource::Tmpfs(_) => None,
    })
}

/// The volume's policy from the spec. By default, a service with one replica is pinned to the
/// volume's data, and the replicas of a larger service each use their node's own copy. Autoscaling
/// must not switch between the two.
pub(crate) fn policy(service: &Service, spec: &TaskSpec, volume: &str) -> VolumePolicy {
    let is_single = match service.spec.mode {
        // Each task of a global service belongs to one node and cannot move.
        Mode::Global | Mode::GlobalJob => return VolumePolicy::None,
        Mode::Replicated { replicas: wanted } => wanted <= 1 || service.spec.autoscale.is_some(),
        Mode::ReplicatedJob { completions: wanted, .. } => wanted <= 1,
    };
    let given = spec.volume_policies.get(volume).copied();
    given.unwrap_or(if is_single { VolumePolicy::Strict } else { VolumePolicy::None })
}

/// Home nodes of the volumes that the tasks mount.
pub(crate) fn home_nodes(state: &State, spec: &TaskSpec) -> BTreeSet<NodeId> {
    local_volumes(spec).filter_map(|(name, _)| state.volume(name)?.home).collect()
}

/// The volume that pins the task to this node.
pub fn pinning_volume<'a>(state: &'a State, task: &Task, node: NodeId) -> Option<&'a str> {
    let (service, spec) = (state.service(task.service)?, state.task_spec(task)?);
    let mut names = local_volumes(spec).map(|(name, _)| name);
    names.find(|name| {
        policy(service, spec, name) == VolumePolicy::Strict
            && state.volume(name).is_some_and(|it| it.home == Some(node))
    })
}

/// Volumes whose copy the node must remove.
pub fn volumes_to_remove(state: &State, node: NodeId) -> BTreeSet<String> {
    state.volumes().filter(|it| it.is_leaving(node)).map(|it| it.name.clone()).collect()
}

impl State {
    pub fn volume(&self, name: &str) -> Option<&Arc<Volume>> {
        self.tables.volumes.get(name)
    }

    pub fn volumes(&self) -> impl Iterator<Item = &Arc<Volume>> {
        self.tables.volumes.values()
    }

    pub(crate) fn has_volume(&self, node: NodeId, volume: &str) -> bool {
        self.volume(volume).is_some_and(|it| it.holders.contains_key(&node))
    }

    /// Services whose spec or remaining tasks mount the volume, including services being removed.
    pub fn services_with_volume<'a>(
        &'a self,
        volume: &'a str,
    ) -> impl Iterator<Item = &'a Arc<Service>> {
        let mounts = move |spec: &TaskSpec| local_volumes(spec).any(|(name, _)| name == volume);
        self.services().filter(move |service| {
            let templates = self.tasks_of(service.id).filter_map(|it| self.task_spec(it));
            mounts(&service.spec.task) || templates.into_iter().any(|it| mounts(it))
        })
    }

    // --- Mutations: only `apply` calls these methods

    pub(crate) fn change_volume(&mut self, change: &VolumeChange) -> Outcome {
        match change {
            VolumeChange::Found { volume, node } => {
                self.node(*node).ok_or(Conflict::NoSuchNode(*node))?;
                let tasks: Vec<Arc<Task>> = self.tasks_on(*node).cloned().collect();
                let mut is_mounted = false;
                for task in &tasks {
                    is_mounted |= self.record_volume(task, volume, *node);
                }
                if !is_mounted {
                    return Err(Conflict::Other(format!(
                        "no task on node {node} mounts volume {volume}"
                    )));
                }
            }
            VolumeChange::Remove { volume, nodes } => {
                self.check_volume_unused(volume)?;
                let recorded = self.volume_mut(volume)?;
                recorded.home = recorded.home.filter(|it| !nodes.contains(it));
                for (id, holder) in &mut recorded.holders {
                    if nodes.contains(id) {
                        holder.phase = VolumeHolderPhase::Leaving;
                    }
                }
            }
            VolumeChange::Create { volume, node, mount } => {
                self.node(*node).ok_or(Conflict::NoSuchNode(*node))?;
                self.add_holder((volume, mount), *node).home.get_or_insert(*node);
            }
            VolumeChange::MoveHome { volume, node } => {
                self.volume_mut(volume)?.home = Some(*node);
            }
            VolumeChange::Gone { volume, node } => {
                if self.volume(volume).is_some_and(|it| it.is_leaving(*node)) {
                    self.drop_holders(volume, |it| it == *node);
                }
            }
            VolumeChange::Forget { volume, nodes } => {
                self.drop_holders(volume, |it| nodes.contains(&it));
            }
        }
        Ok(Event::VolumesChanged)
    }

    pub(crate) fn check_volume_unused(&self, volume: &str) -> Result<(), Conflict> {
        let users = self.services_with_volume(volume).map(|it| it.spec.name.to_string());
        Conflict::check_unused(format!("volume {volume}"), users.collect())
    }

    fn volume_mut(&mut self, name: &str) -> Result<&mut Volume, Conflict> {
        let volume = self.tables.volumes.get_mut(name);
        volume.map(Arc::make_mut).ok_or_else(|| Conflict::not_found("volume", name))
    }

    /// Records that the node has all volumes of a task that runs there.
    pub(crate) fn record_volumes_of(&mut self, task: &Task, node: NodeId) {
        let Some(spec) = self.task_spec(task).cloned() else { return };
        for (name, _) in local_volumes(&spec) {
            self.record_volume(task, name, node);
        }
    }

    /// Records that the task's node has a copy, if the task mounts the volume. The node of the
    /// first task with the policy `strict` or `preferred` becomes the volume's home. Returns
    /// whether the task mounts the volume.
    fn record_volume(&mut self, task: &Task, name: &str, node: NodeId) -> bool {
        let Some(spec) = self.task_spec(task).cloned() else { return false };
        let Some((_, mount)) = local_volumes(&spec).find(|(it, _)| *it == name) else {
            return false;
        };
        let policy = self.service(task.service).map(|it| policy(it, &spec, name));
        let sets_home = policy.is_some_and(|it| it != VolumePolicy::None) && task.is_live();
        if self.node(node).is_some() {
            let volume = self.add_holder((name, mount), node);
            volume.home = volume.home.or(sets_home.then_some(node));
        }
        true
    }

    fn add_holder(&mut self, (name, mount): (&str, &VolumeMount), node: NodeId) -> &mut Volume {
        let since = self.clock();
        let new = || Arc::new(Volume::of_mount(name, mount, since));
        let volume = Arc::make_mut(self.tables.volumes.entry(name.to_owned()).or_insert_with(new));
        volume
            .holders
            .entry(node)
            .or_insert(VolumeHolder { since, phase: VolumeHolderPhase::Kept });
        volume
    }

    /// For a removed node: its copies are gone with its disks.
    pub(crate) fn remove_volume_holder(&mut self, node: NodeId) {
        let names: Vec<String> = self.tables.volumes.keys().cloned().collect();
        for name in names {
            self.drop_holders(&name, |it| it == node);
        }
    }

    fn drop_holders(&mut self, name: &str, which: impl Fn(NodeId) -> bool) {
        let Some(volume) = self.tables.volumes.get_mut(name) else { return };
        let volume = Arc::make_mut(volume);
        volume.holders.retain(|id, _| !which(*id));
        volume.home = volume.home.filter(|it| !which(*it));
        if volume.holders.is_empty() {
            self.tables.volumes.remove(name);
        }
    }
}
