//! The records of volumes: their primaries, their owners, and the nodes that have a copy.
//!
//! A primary is set in the same change that places the volume's first task, so no failure can come
//! between a write and its record. After that, only a user's command or a failover changes it. The
//! one exception is a primary whose node has rejected all its tasks: nothing was written there.

use crate::state::State;
use crate::state::change::VolumeChange;
use crate::state::outcome::{Conflict, Event, Outcome};
use crate::state::primaries::{self, TaskVolume, Tie};
use common::container::VolumeMount;
use common::node::{DownReason, Node, NodeState};
use common::service::{Mode, Service, ServiceSpec, UPDATE_HOOK_LABEL};
use common::task::{Task, TaskState};
use common::volume::{
    NodeIdentity, Primary, PrimaryReason, Volume, VolumeHolder, VolumeHolderPhase, VolumeInstance,
    VolumeKind, VolumeName, VolumeOptions,
};
use common::{Name, NodeId, ServiceId};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Named volumes whose copy the node must remove.
pub fn volumes_to_remove(state: &State, node: NodeId) -> BTreeSet<String> {
    state
        .volumes()
        .filter(|it| it.is_leaving(node))
        .map(|it| it.name.to_string())
        .collect()
}

impl State {
    pub fn volume(&self, name: &VolumeName) -> Option<&Arc<Volume>> {
        self.tables.volumes.get(name)
    }

    pub fn volumes(&self) -> impl Iterator<Item = &Arc<Volume>> {
        self.tables.volumes.values()
    }

    /// The volume's primary, which may be a removed node.
    pub fn primary(&self, volume: &VolumeName) -> Option<NodeId> {
        self.volume(volume)?.primary_node()
    }

    /// The primary of the volumes, if they all have the same one.
    pub(crate) fn common_primary(&self, volumes: &BTreeSet<VolumeName>) -> Option<NodeId> {
        let first = self.primary(volumes.first()?)?;
        volumes
            .iter()
            .all(|it| self.primary(it) == Some(first))
            .then_some(first)
    }

    /// Whether files that the node has under the volume's name would be of no use, and no snapshot
    /// is waiting for them.
    pub(crate) fn is_stray_on(&self, node: NodeId, name: &VolumeName) -> bool {
        let Some(volume) = self.volume(name) else {
            return false;
        };

        // A primary that is no longer a member may be this very machine, which has joined again.
        let is_member = |it| self.node(it).is_some() && self.former_member(volume, it).is_none();
        let is_awaited = self
            .snapshots_of(name)
            .any(|it| it.node == node && self.may_archive(it));

        volume.primary_node().is_some_and(is_member)
            && !is_awaited
            && !volume.is_leaving(node)
            && self.operation_on(name).is_none()
            && self.is_unused_beside_primary(volume, node)
    }

    pub(crate) fn phase_on(&self, volume: &VolumeName, node: NodeId) -> Option<VolumeHolderPhase> {
        self.volume(volume)?.phase_on(node)
    }

    /// The named volume in which the node has last reported files.
    pub(crate) fn instance_on(&self, volume: &VolumeName, node: NodeId) -> Option<VolumeInstance> {
        self.volume(volume)?.holders.get(&node)?.instance
    }

    /// The name of a node that holds the volume, even of a removed one.
    pub fn holder_name(&self, volume: &VolumeName, node: NodeId) -> String {
        let holder = self.volume(volume).and_then(|it| it.holders.get(&node));
        match holder.and_then(|it| it.removed_node.as_ref()) {
            Some(removed) => removed.name.to_string(),
            None => super::lookup::node_name(self, node),
        }
    }

    /// Names a holder in a message, after the word "on": `rasp2`, or `a removed node, rasp3`.
    pub(crate) fn describe_holder(&self, volume: &VolumeName, node: NodeId) -> String {
        let name = self.holder_name(volume, node);
        if self.node(node).is_some() {
            name
        } else {
            format!("a removed node, {name}")
        }
    }

    /// Services whose spec or remaining tasks mount the volume, including services being removed.
    pub fn services_with_volume<'a>(
        &'a self,
        volume: &'a VolumeName,
    ) -> impl Iterator<Item = &'a Arc<Service>> {
        self.services().filter(move |service| {
            self.is_in_spec(service, volume)
                || self
                    .tasks_of(service.id)
                    .any(|it| self.is_mounted_by(it, volume))
        })
    }

    /// The containers outside the cluster that may write to the service's data. The job of a
    /// migration has those of its service.
    pub fn accepted_writers(&self, spec: &ServiceSpec) -> BTreeSet<String> {
        let migrated = spec
            .labels
            .get(UPDATE_HOOK_LABEL)
            .and_then(|it| it.parse().ok());
        let name: &Name = migrated.as_ref().unwrap_or(&spec.name);
        self.tables
            .accepted_writers
            .get(name)
            .cloned()
            .unwrap_or_default()
    }

    /// The node for the service's new data, unless another node has that data or its stack's.
    pub(crate) fn deployed_on(&self, service: &Service) -> Option<NodeId> {
        self.tables.deployed_on.get(&service.spec.name).copied()
    }

    pub(crate) fn is_mounted_by(&self, task: &Task, volume: &VolumeName) -> bool {
        primaries::volumes_of_task(self, task)
            .iter()
            .any(|it| it.name == *volume)
    }

    /// Whether the node has a copy beside the primary, which no task uses or is going to use.
    pub fn is_unused_beside_primary(&self, volume: &Volume, node: NodeId) -> bool {
        let is_beside_primary = volume.primary_node().is_some_and(|primary| primary != node);
        let mut tasks = self
            .tasks_on(node)
            .filter(|it| !it.status.state.is_terminal());
        is_beside_primary && !tasks.any(|it| self.is_mounted_by(it, &volume.name))
    }

    /// The machine of a node that has left the cluster or was removed. It may join again.
    pub(crate) fn former_member(&self, volume: &Volume, node: NodeId) -> Option<NodeIdentity> {
        match self.node(node) {
            Some(node) if node.status.state == NodeState::Down(DownReason::Left) => {
                Some(self.identity(node))
            }
            Some(_) => None,
            None => volume.holders.get(&node)?.removed_node.clone(),
        }
    }

    /// Fails if a service uses the volume. But other data under its name can be removed while
    /// services use the primary.
    pub(crate) fn check_removable(
        &self,
        name: &VolumeName,
        nodes: &BTreeSet<NodeId>,
    ) -> Result<(), Conflict> {
        let volume = self
            .volume(name)
            .ok_or_else(|| Conflict::not_found("volume", name))?;
        self.check_not_moving(name)?;

        if !nodes.is_empty()
            && nodes
                .iter()
                .all(|node| self.is_unused_beside_primary(volume, *node))
        {
            return Ok(());
        }

        let users = self
            .services_with_volume(name)
            .map(|it| super::networks::describe_user(it));
        Conflict::check_unused(name.describe(), users.collect())
    }

    fn is_in_spec(&self, service: &Service, volume: &VolumeName) -> bool {
        primaries::volumes_of_service(self, service)
            .iter()
            .any(|it| it.name == *volume)
    }

    fn identity(&self, node: &Node) -> NodeIdentity {
        let left = if node.status.state.is_down() {
            node.status.since
        } else {
            self.clock()
        };
        NodeIdentity {
            name: node.name.clone(),
            hostname: node.description.hostname.clone(),
            left_at: left.at,
        }
    }
}

/// What a task or service mounts, copied out of the state so that the state can change.
struct Mounted {
    name: VolumeName,
    tie: Tie,
    is_input: bool,
    options: VolumeOptions,
}

impl From<&TaskVolume<'_>> for Mounted {
    fn from(volume: &TaskVolume<'_>) -> Mounted {
        let options = volume
            .source
            .named
            .map(VolumeMount::volume_options)
            .unwrap_or_default();
        Mounted {
            name: volume.name.clone(),
            tie: volume.tie,
            is_input: volume.is_input(),
            options,
        }
    }
}

// Mutations: only `apply` calls these methods.
impl State {
    pub(crate) fn change_volume(&mut self, change: &VolumeChange) -> Outcome {
        match change {
            VolumeChange::Create {
                volume,
                node,
                options,
            } => {
                self.node(*node).ok_or(Conflict::NoSuchNode(*node))?;
                let recorded = self.add_holder(volume, options, *node, VolumeHolderPhase::Present);
                recorded.primary.get_or_insert(Primary {
                    node: *node,
                    reason: PrimaryReason::Command,
                });
            }
            VolumeChange::SetPrimary { volume, primary } => self.set_primary(volume, *primary)?,
            VolumeChange::Found { volume, node } => self.record_found(volume, *node, false)?,
            VolumeChange::FoundBeforeTask { volume, node } => {
                self.record_found(volume, *node, true)?;
            }
            VolumeChange::Filled {
                volume,
                node,
                instance,
            } => {
                let recorded = self.volume_mut(volume);
                if let Some(holder) = recorded.and_then(|it| it.holders.get_mut(node)) {
                    holder.instance = Some(*instance);
                }
            }
            VolumeChange::NodeReturned { previous, node } => self.move_holders(*previous, *node)?,
            VolumeChange::Remove { volume, nodes } => self.remove_copies(volume, nodes)?,
            VolumeChange::Gone { volume, node } => {
                if self.phase_on(volume, *node) == Some(VolumeHolderPhase::Leaving) {
                    self.drop_holder(volume, *node);
                }
            }
            VolumeChange::Forget { volume, nodes } => self.forget_copies(volume, nodes)?,
            VolumeChange::DeployedOn { service, node } => {
                Arc::make_mut(&mut self.tables.deployed_on).insert(service.clone(), *node);
            }
            VolumeChange::Adopt {
                volume,
                service,
                target,
            } => self.adopt_volume(volume, service, target),
            VolumeChange::AcceptWriter { service, container } => {
                let accepted = Arc::make_mut(&mut self.tables.accepted_writers);
                accepted
                    .entry(service.clone())
                    .or_default()
                    .insert(container.clone());
            }
            VolumeChange::LeftBehind { .. } => {}
        }

        self.drop_unused_records();
        Ok(Event::VolumesChanged)
    }

    fn set_primary(&mut self, name: &VolumeName, primary: Primary) -> Result<(), Conflict> {
        self.node(primary.node)
            .ok_or(Conflict::NoSuchNode(primary.node))?;
        if self.phase_on(name, primary.node) == Some(VolumeHolderPhase::Leaving) {
            return Err(Conflict::VolumeBeingRemoved(name.clone()));
        }
        // A deployment was checked against a state without a primary, and must not move one.
        let is_moved = self.primary(name).is_some_and(|it| it != primary.node);
        if is_moved && primary.reason != PrimaryReason::Command {
            return Err(Conflict::Outdated);
        }
        if self.primary(name) != Some(primary.node) {
            self.check_not_moving(name)?;
            self.abandon_data(name);
        }

        let options = VolumeOptions::default();
        let volume = self.add_holder(name, &options, primary.node, VolumeHolderPhase::Expected);
        volume.primary = Some(primary);
        volume.move_failure = None;
        Ok(())
    }

    /// Only the node of a task can add a record, so that a hostile node cannot fill the state.
    fn record_found(
        &mut self,
        name: &VolumeName,
        node: NodeId,
        is_older_than_task: bool,
    ) -> Result<(), Conflict> {
        self.node(node).ok_or(Conflict::NoSuchNode(node))?;
        let mut mounted = self.tasks_on(node).flat_map(|it| self.mounted_by(it));
        let Some(Mounted { options, .. }) = mounted.find(|it| it.name == *name) else {
            return Err(Conflict::VolumeNotMounted {
                volume: name.clone(),
                node,
            });
        };
        drop(mounted);

        let volume = self.add_holder(name, &options, node, VolumeHolderPhase::Present);
        if is_older_than_task
            && let Some(primary) = &mut volume.primary
            && primary.node == node
            && primary.reason == PrimaryReason::FirstTask
        {
            primary.reason = PrimaryReason::ExistingData;
        }

        // A user may have forgotten the volume while the node was cut off, and its task ran on.
        let running = self
            .tasks_on(node)
            .filter(|it| it.is_live() && it.ran.is_some());
        for task in running.cloned().collect::<Vec<_>>() {
            self.record_writer(&task);
        }
        Ok(())
    }

    fn move_holders(&mut self, previous: NodeId, node: NodeId) -> Result<(), Conflict> {
        self.node(node).ok_or(Conflict::NoSuchNode(node))?;

        // Its standbys find out by themselves whether it still has what they have.
        let standbys = self.standbys().filter(|it| it.primary == previous);
        for standby in Vec::from_iter(standbys.cloned()) {
            if standby.node == node {
                self.retire_standby(&standby);
            } else {
                self.restart_standby(standby.id, node);
            }
        }

        for volume in self.tables.volumes.values_mut() {
            let Some(holder) = volume.holders.get(&previous).cloned() else {
                continue;
            };
            let volume = Arc::make_mut(volume);
            volume.holders.remove(&previous);

            // An old `volume rm` must not delete what the machine has got since it joined again.
            volume.holders.entry(node).or_insert(VolumeHolder {
                removed_node: None,
                ..holder
            });

            if let Some(primary) = volume.primary.as_mut().filter(|it| it.node == previous) {
                primary.node = node;
            }
        }
        Ok(())
    }

    fn remove_copies(
        &mut self,
        name: &VolumeName,
        nodes: &BTreeSet<NodeId>,
    ) -> Result<(), Conflict> {
        self.check_removable(name, nodes)?;
        let removes_primary = self.primary(name).is_some_and(|it| nodes.contains(&it));

        for node in nodes {
            // skep deletes no files of the host, and cannot reach a removed node.
            if name.kind() != VolumeKind::Named || self.node(*node).is_none() {
                self.drop_holder(name, *node);
            } else {
                self.order_removal(name, *node);
            }
        }

        if removes_primary {
            self.abandon_data(name);
        }
        Ok(())
    }

    fn forget_copies(
        &mut self,
        name: &VolumeName,
        nodes: &BTreeSet<NodeId>,
    ) -> Result<(), Conflict> {
        self.check_not_moving(name)?;
        if self.primary(name).is_some_and(|it| nodes.contains(&it)) {
            self.abandon_data(name);
        }

        for node in nodes {
            self.drop_holder(name, *node);
        }

        // A task that still runs keeps writing, so its node is the primary again.
        let on_up_nodes = nodes.iter().filter(|it| self.is_up(**it));
        let tasks = on_up_nodes
            .flat_map(|it| self.tasks_on(*it))
            .filter(|it| it.is_live());
        for task in tasks.cloned().collect::<Vec<_>>() {
            self.record_writer(&task);
            if let Some(node) = task.placement.node()
                && task.ran.is_some()
            {
                self.record_start(&task, node);
            }
        }
        Ok(())
    }

    /// Records owners and primaries. Call this after a service was created or has a new spec.
    pub(crate) fn record_volumes_of_service(&mut self, id: ServiceId) {
        let Some(service) = self.service(id).cloned() else {
            return;
        };
        let is_owner = |it: &Arc<Volume>| it.owners.contains_key(&service.spec.name);
        if !primaries::has_sources(&service, &service.spec.task) && !self.volumes().any(is_owner) {
            return;
        }

        self.separate_paths(&service);
        self.record_owner(&service);

        // Tasks that had their node's own data may be tied to it now. The first slot keeps its data
        // when a service is scaled down, so it comes first.
        let mut tasks: Vec<Arc<Task>> = self
            .tasks_of(id)
            .filter(|it| it.is_live() && service.spec.mode != Mode::Replicated { replicas: 0 })
            .cloned()
            .collect();
        tasks.sort_by_key(|it| (it.slot, it.created.at));
        for task in tasks {
            self.record_writer(&task);
        }
        self.drop_unused_records();
    }

    /// Two services with the same path mean two directories if their constraints keep them apart,
    /// such as a database and its replica with `/data` on two nodes.
    fn separate_paths(&mut self, service: &Service) {
        let volumes = primaries::volumes_of_service(self, service);
        let paths = volumes
            .iter()
            .filter(|it| it.name.kind() == VolumeKind::Bind);
        let tied = paths.filter(|it| it.tie == Tie::Primary && !it.source.is_relative);

        for volume in tied {
            let recorded = self.volume(&volume.name);
            if recorded.is_some_and(|it| self.is_out_of_reach(it, service)) {
                let own = VolumeName::of_service(&service.spec.name, volume.name.source());
                let record = self.add_record(&own, &VolumeOptions::default());
                record.is_input = !volume.source.is_writable && volume.policy.is_none();
            }
        }
    }

    /// Whether the volume belongs to other services, on nodes where this one must not run.
    fn is_out_of_reach(&self, volume: &Volume, service: &Service) -> bool {
        let is_own = volume.owners.contains_key(&service.spec.name)
            || self
                .tasks_of(service.id)
                .any(|it| self.has_run_with(it, volume));
        // No constraint keeps a service from a removed primary, whose machine may join again.
        let is_primary_removed = volume
            .primary_node()
            .is_some_and(|it| self.node(it).is_none());
        if is_own || volume.owners.is_empty() || is_primary_removed {
            return false;
        }

        let owners = || {
            volume
                .owners
                .keys()
                .filter_map(|it| self.service_named(it.as_str()))
        };
        let may_be_primary = |node: &Node| match volume.primary_node() {
            Some(primary) => primary == node.id,
            None => owners().all(|it| it.spec.task.allows(node)),
        };
        let mut allowed = self
            .nodes()
            .filter(|it| service.spec.task.allows(it))
            .peekable();
        allowed.peek().is_some() && !allowed.any(|it| may_be_primary(it))
    }

    fn has_run_with(&self, task: &Task, volume: &Volume) -> bool {
        let is_on_primary =
            volume.primary.is_some() && task.placement.node() == volume.primary_node();
        is_on_primary && self.is_mounted_by(task, &volume.name)
    }

    fn record_owner(&mut self, service: &Service) {
        let name = &service.spec.name;

        for volume in primaries::volumes_of_service(self, service) {
            if primaries::is_owned_by(service, &volume) {
                let Mounted { options, .. } = Mounted::from(&volume);
                let record = self.add_record(&volume.name, &options);
                record
                    .owners
                    .insert(name.clone(), volume.source.target.to_owned());
            } else if let Some(recorded) = self.volume_mut(&volume.name) {
                recorded.owners.remove(name);
            }
        }
    }

    /// Refuses a placement that was planned before a user changed a primary.
    pub(crate) fn check_primaries(&self, task: &Task) -> Result<(), Conflict> {
        let Some(node) = task.placement.node() else {
            return Ok(());
        };
        match primaries::forbidding_volume(self, task, node) {
            Some(_) => Err(Conflict::Outdated),
            None => Ok(()),
        }
    }

    /// The task may write from now on, so its node becomes the primary of volumes without one.
    pub(crate) fn record_placement(&mut self, task: &Task) {
        debug_assert!(
            self.check_primaries(task).is_ok(),
            "a task is placed only where its data is"
        );
        self.record_primaries(task, self.mounted_by(task));
    }

    /// Records the primaries for a task that was placed before it had ties. The scheduler has not
    /// looked for the data then, so a reader's node says nothing about what others have written.
    pub(super) fn record_writer(&mut self, task: &Task) {
        let volumes = primaries::volumes_of_task(self, task);
        let written = volumes
            .iter()
            .filter(|it| it.source.is_writable || it.is_input())
            .map(Mounted::from)
            .collect();
        self.record_primaries(task, written);
    }

    fn record_primaries(&mut self, task: &Task, volumes: Vec<Mounted>) {
        let Some(node) = task.placement.node().filter(|it| self.node(*it).is_some()) else {
            return;
        };

        for Mounted {
            name,
            tie,
            is_input,
            options,
        } in volumes
        {
            let is_leaving = self.phase_on(&name, node) == Some(VolumeHolderPhase::Leaving);
            if tie.sets_primary() && self.primary(&name).is_none() && !is_leaving {
                let is_new = self.volume(&name).is_none();
                let volume = self.add_holder(&name, &options, node, VolumeHolderPhase::Expected);
                volume.is_input |= is_new && is_input;
                volume.primary = Some(Primary {
                    node,
                    reason: PrimaryReason::FirstTask,
                });
            }
        }
    }

    /// Records that the node has the volumes of a task that has run there.
    pub(crate) fn record_start(&mut self, task: &Task, node: NodeId) {
        if self.node(node).is_none() {
            return;
        }

        for Mounted {
            name, tie, options, ..
        } in self.mounted_by(task)
        {
            // A path is only worth a record if some task is tied to it.
            let is_recorded = name.kind() == VolumeKind::Named || self.volume(&name).is_some();
            if is_recorded && tie != Tie::Shared {
                self.add_holder(&name, &options, node, VolumeHolderPhase::Present);
            }
        }
    }

    /// Call this when a user replaces the volume's live data without an operation, or gives it up.
    fn abandon_data(&mut self, name: &VolumeName) {
        self.retire_standbys_of(name);
        self.begin_epoch(name, self.next_epoch());
    }

    /// The node deletes its named volume.
    pub(super) fn order_removal(&mut self, name: &VolumeName, node: NodeId) {
        if let Some(volume) = self.volume_mut(name)
            && let Some(holder) = volume.holders.get_mut(&node)
        {
            holder.phase = VolumeHolderPhase::Leaving;
            volume.primary.take_if(|it| it.node == node);
        }
    }

    /// Gives up primaries that only rejected tasks have had, so that another node can run them.
    pub(crate) fn record_rejection(&mut self, task: &Task, node: NodeId) {
        let first_choice = Some(Primary {
            node,
            reason: PrimaryReason::FirstTask,
        });

        for Mounted { name, .. } in self.mounted_by(task) {
            let is_unused = self.volume(&name).is_some_and(|it| {
                it.primary == first_choice && it.phase_on(node) == Some(VolumeHolderPhase::Expected)
            });
            let may_write = |it: &Arc<Task>| {
                it.status.state != TaskState::Rejected && self.is_mounted_by(it, &name)
            };
            if is_unused && !self.tasks_on(node).any(may_write) {
                self.drop_holder(&name, node);
                self.drop_unused_records();
            }
        }
    }

    /// The data stays on the machine's disk, so volumes with a primary keep their record of it.
    pub(crate) fn record_removed_node(&mut self, node: &Node) {
        let identity = self.identity(node);
        let held = self
            .volumes()
            .filter(|it| it.holders.contains_key(&node.id));

        for volume in held.cloned().collect::<Vec<_>>() {
            if volume.primary.is_none() || volume.is_leaving(node.id) {
                self.drop_holder(&volume.name, node.id);
            } else if let Some(volume) = self.volume_mut(&volume.name)
                && let Some(holder) = volume.holders.get_mut(&node.id)
            {
                holder.removed_node = Some(identity.clone());
            }
        }
        self.drop_unused_records();
    }

    /// Call this after a service is gone. The jobs of `skep run` and `x-before-update` only borrow
    /// a device or path, and no later service takes over their records.
    pub(crate) fn record_dropped_service(&mut self, spec: &ServiceSpec) {
        if spec.is_one_off() || spec.is_update_hook() {
            let is_own = |it: &VolumeName| *it == VolumeName::of_service(&spec.name, it.source());
            self.tables.volumes.retain(|name, _| !is_own(name));
        }
        if self.service_named(spec.name.as_str()).is_none() {
            Arc::make_mut(&mut self.tables.accepted_writers).remove(&spec.name);
            Arc::make_mut(&mut self.tables.deployed_on).remove(&spec.name);
        }
        self.drop_unused_records();
    }

    fn mounted_by(&self, task: &Task) -> Vec<Mounted> {
        primaries::volumes_of_task(self, task)
            .iter()
            .map(Mounted::from)
            .collect()
    }

    pub(super) fn volume_mut(&mut self, name: &VolumeName) -> Option<&mut Volume> {
        self.tables.volumes.get_mut(name).map(Arc::make_mut)
    }

    pub(super) fn add_record(&mut self, name: &VolumeName, options: &VolumeOptions) -> &mut Volume {
        let now = self.clock();
        let new = || Arc::new(Volume::new(name.clone(), options.clone(), now));
        Arc::make_mut(self.tables.volumes.entry(name.clone()).or_insert_with(new))
    }

    pub(super) fn add_holder(
        &mut self,
        name: &VolumeName,
        options: &VolumeOptions,
        node: NodeId,
        phase: VolumeHolderPhase,
    ) -> &mut Volume {
        let since = self.clock();
        let volume = self.add_record(name, options);

        let new = VolumeHolder {
            since,
            phase,
            removed_node: None,
            instance: None,
        };
        let holder = volume.holders.entry(node).or_insert(new);
        if holder.phase == VolumeHolderPhase::Expected {
            holder.phase = phase;
        }
        volume
    }

    pub(super) fn drop_holder(&mut self, name: &VolumeName, node: NodeId) {
        if let Some(volume) = self.volume_mut(name) {
            volume.holders.remove(&node);
            volume.primary.take_if(|it| it.node == node);
        }
    }

    /// An input ends with its service. If another service begins to write to the same directory,
    /// both share that record instead, and so move together.
    fn is_obsolete_input(&self, volume: &Volume) -> bool {
        if !volume.is_input {
            return false;
        }

        let primary_of_data = self.primary(&VolumeName::new(volume.name.source()));
        let is_written = primary_of_data.is_some() && primary_of_data == volume.primary_node();
        is_written || self.services_with_volume(&volume.name).next().is_none()
    }

    /// A record without a copy is only needed while a service waits to create the volume.
    pub(super) fn drop_unused_records(&mut self) {
        let is_awaited = |volume: &Volume| {
            let is_claimed = !volume.owners.is_empty() || volume.name.is_of_one_service();
            is_claimed
                && self
                    .active_services()
                    .any(|it| self.is_in_spec(it, &volume.name))
        };
        let has_copy = |volume: &Volume| {
            self.standbys_of(&volume.name).next().is_some()
                || self.snapshots_of(&volume.name).next().is_some()
        };
        let unused = self.volumes().filter(|it| {
            (it.holders.is_empty() && !has_copy(it) && !is_awaited(it))
                || self.is_obsolete_input(it)
        });

        for name in unused.map(|it| it.name.clone()).collect::<Vec<_>>() {
            self.tables.volumes.remove(&name);
        }
    }
}
