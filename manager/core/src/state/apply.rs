//! The replicated state machine: the same batches give the same state on every manager.
//!
//! While a batch is applied, `version` and `clock` of the state are those of the batch.

mod services;

use crate::state::change::{Atomicity, Batch, Change};
use crate::state::outcome::{Applied, Conflict, Event, Outcome};
use crate::state::{State, event_log, ports};
use common::cluster::{Cluster, KeyDigest};
use common::node::{Node, NodeStatus, Role};
use common::service::ServicePhase;
use common::task::{DesiredState, Failure, Observation, Placement, Task, TaskState, TaskStatus};
use common::{NodeId, Stamp, TaskId, Version};
use std::sync::Arc;

impl State {
    /// Applies the batch with the log index `version`.
    pub fn apply(&mut self, version: Version, batch: &Batch) -> Applied {
        self.tables.version = version;
        // Cluster time never goes back, even if the clock of a new leader is behind.
        self.tables.clock = Stamp {
            at: self.tables.clock.at.max(batch.stamp.at),
            wall: batch.stamp.wall,
        };

        match batch.atomicity {
            Atomicity::BestEffort => self.apply_each(batch),
            Atomicity::AllOrNothing => self.apply_all_or_nothing(batch),
        }
    }

    /// Returns the state after these changes, if they can be applied together now.
    pub fn dry_run(&self, changes: Vec<Change>) -> Result<State, Conflict> {
        let mut after = self.clone();
        let batch = Batch::new(self.clock(), Atomicity::AllOrNothing, changes);
        let applied = after.apply(Version(self.version().0 + 1), &batch);

        match applied.refused.into_iter().next() {
            Some((_, conflict)) => Err(conflict),
            None => Ok(after),
        }
    }

    /// Advances the version for a log entry without a batch, such as a membership change.
    pub fn skip_to(&mut self, version: Version) {
        self.tables.version = version;
    }

    fn apply_each(&mut self, batch: &Batch) -> Applied {
        let mut applied = Applied::default();
        for (position, change) in batch.changes.iter().enumerate() {
            // The entry needs names and values that the change may remove.
            let entry = event_log::describe(self, change);

            match self.apply_one(change, &batch.author) {
                Ok(event) => {
                    applied.events.push(event);
                    if let Some(entry) = entry {
                        self.record(entry, &batch.author);
                    }
                }
                Err(conflict) => applied.refused.push((position, conflict)),
            }
        }
        applied
    }

    /// Applies the batch to a clone, which replaces this state only if nothing was refused.
    fn apply_all_or_nothing(&mut self, batch: &Batch) -> Applied {
        let mut after = self.clone();
        let mut applied = after.apply_each(batch);

        // Ports and domains are checked after the whole batch, so that services can exchange them.
        if applied.refused.is_empty()
            && let Some(conflict) = ports::conflict(self, &after, &applied.events)
                .or_else(|| after.domain_conflict(&applied.events))
        {
            applied.refused.push((0, conflict));
        }

        if applied.refused.is_empty() {
            *self = after;
            if applied
                .events
                .iter()
                .any(|it| matches!(it, Event::ServiceChanged(_)))
            {
                self.record_milestone();
            }
        } else {
            applied.events.clear();
        }
        applied
    }

    fn apply_one(&mut self, change: &Change, author: &str) -> Outcome {
        match change {
            Change::InitCluster(cluster) => self.init_cluster(cluster),
            Change::SetJoinSecret { role, secret } => self.change_cluster(|it| match role {
                Role::Worker => it.worker_secret = secret.clone(),
                Role::Manager => it.manager_secret = secret.clone(),
            }),
            Change::SetPeerKey { key } => self.change_cluster(|it| it.peer_key = key.clone()),
            Change::RevokeCertificates { node, below, key } => {
                self.revoke_certificates(*node, *below, key)
            }
            Change::RotateCa { new } => self.start_ca_rotation(new),
            Change::Theft(change) => self.change_thefts(change),
            Change::SetUnlockKey { key } => {
                self.tables.unlock_key.clone_from(key);
                Ok(Event::ClusterChanged)
            }
            Change::Config(change) => self.change_config(change),
            Change::Volume(change) => self.change_volume(change),
            Change::Standby(change) => self.change_standby(change),
            Change::Snapshot(change) => self.change_snapshot(change),
            Change::VolumeOperation(change) => self.change_volume_operation(change),
            Change::Backup(change) => self.change_backups(change),
            Change::Network(change) => self.change_network(change),
            Change::AddNode(node) => self.add_node(node),
            Change::SetNodeSpec { node, spec, .. }
                if spec.role != Role::Manager && self.is_last_manager(*node) =>
            {
                Err(Conflict::LastManager)
            }
            Change::SetNodeSpec { node, base, spec } => {
                let was_manager = self.has_had_state(*node);
                let previous = self.node(*node).map(|it| it.spec.availability);
                let event = self.change_node(*node, Some(*base), |it| it.spec = spec.clone())?;
                if previous != Some(spec.availability) {
                    self.end_pending_drain(*node);
                }
                if was_manager && spec.role == Role::Worker {
                    self.record_former_manager(*node);
                }
                Ok(event)
            }
            Change::DescribeNode {
                node,
                description,
                kind,
                address,
            } => self.change_node(*node, None, |it| {
                it.description = (**description).clone();
                it.kind = *kind;
                it.address = *address;
            }),
            Change::SetNodeState {
                node,
                state,
                schedulable_at,
                flaps,
            } => {
                let status = NodeStatus {
                    state: state.clone(),
                    since: self.clock(),
                    schedulable_at: *schedulable_at,
                    flaps: *flaps,
                };
                self.change_node(*node, None, |it| it.status = status)
            }
            Change::RemoveNode { node, base } => self.drop_node(*node, *base),
            Change::CreateService { id, spec } => self.create_service(*id, spec),
            Change::SetServiceSpec {
                service,
                base,
                spec,
            } => self.set_service_spec(*service, *base, spec),
            Change::RollBackService {
                service,
                from,
                to,
                trouble,
            } => self.roll_back_service(*service, *from, *to, trouble.clone()),
            Change::SetUpdateState {
                service,
                number,
                state,
                trouble,
            } => self.set_update_state(*service, *number, *state, trouble.as_ref()),
            Change::SetStopped {
                service,
                is_stopped,
            } => self.set_stopped(*service, *is_stopped),
            Change::AddImageVolumes { task, paths } => self.add_image_volumes(*task, paths),
            Change::RemoveService { service, base } => self.remove_service(*service, *base),
            Change::DropService { service } => self.drop_service(*service),
            Change::CreateTask(task) => self.create_task(task),
            Change::PlaceTask { task, node } => self.place_task(*task, *node),
            Change::RaiseDesired { task, desired } => self.raise_desired(*task, *desired),
            Change::ObserveTask {
                task,
                node,
                observed,
            } => self.observe_task(*task, *node, observed),
            Change::OrphanTask { task } => self.orphan_task(*task),
            Change::RemoveTask { task } => self.drop_task(*task),
            Change::SetLogin { registry, login } => self.set_login(registry, login.as_ref()),
            Change::RecordStack {
                stack,
                restored,
                file,
            } => self.record_stack(stack, *restored, file, author),
            Change::Deployment {
                stack,
                number,
                change,
            } => self.change_deployment(stack, *number, change, author),
            Change::ComposeTakeover { stack, change } => self.change_takeover(stack, change),
            Change::RestorePoint { stack, change } => self.change_restore_point(stack, *change),
            Change::Git(change) => self.change_git(change),
            Change::Autoscaling { service, change } => self.change_autoscaling(*service, change),
            Change::Schedule { service, change } => self.change_schedule(*service, change),
            Change::Rebalancing { service, change } => self.change_rebalancing(*service, change),
            Change::AddFloatingAddress(floating) => self.add_floating_address(*floating),
            Change::RemoveFloatingAddress(address) => self.remove_floating_address(*address),
            Change::Domain(change) => self.change_domains(change),
            Change::Dashboard(change) => self.change_dashboard(change),
            Change::Alert(change) => self.change_alerts(change),
        }
    }

    fn init_cluster(&mut self, cluster: &Cluster) -> Outcome {
        if self.tables.cluster.is_some() {
            return Err(Conflict::ClusterExists);
        }

        let cluster = Cluster {
            version: self.version(),
            created: self.clock(),
            ..cluster.clone()
        };
        self.tables.cluster = Some(Arc::new(cluster));
        Ok(Event::ClusterChanged)
    }

    fn revoke_certificates(&mut self, node: NodeId, below: u64, key: &KeyDigest) -> Outcome {
        self.node(node).ok_or(Conflict::NoSuchNode(node))?;
        if !self.accepts_key(node, key) {
            return Err(Conflict::Outdated);
        }

        if below >= self.certificate_serial_min(node) {
            self.tables.node_keys.insert(node, key.clone());
            self.tables.ca_rotation.left_out.remove(&node);
        }

        let serial_min = below.max(self.certificate_serial_min(node));
        self.tables.certificate_serials.insert(node, serial_min);
        self.continue_ca_rotation();
        Ok(Event::NodeChanged(node))
    }

    fn change_cluster(&mut self, change: impl FnOnce(&mut Cluster)) -> Outcome {
        let version = self.version();
        let cluster = self.tables.cluster.as_mut().ok_or(Conflict::NoCluster)?;

        let cluster = Arc::make_mut(cluster);
        change(cluster);
        cluster.version = version;
        Ok(Event::ClusterChanged)
    }

    fn add_node(&mut self, node: &Node) -> Outcome {
        let id = node.id;
        if self.node(id).is_some() {
            return Err(Conflict::IdTaken(id.to_string()));
        }
        if self.node_named(node.name.as_str()).is_some() {
            return Err(Conflict::NameTaken {
                kind: "node",
                name: node.name.clone(),
            });
        }

        let version = self.version();
        let stamp = self.clock();
        let mut node = Node {
            version,
            created: stamp,
            updated: stamp,
            ..node.clone()
        };
        node.status.since = stamp;

        self.assign_node_number(id)?;
        self.put_node(Arc::new(node));
        Ok(Event::NodeChanged(id))
    }

    fn drop_node(&mut self, node: NodeId, base: Version) -> Outcome {
        let event = self.change_node(node, Some(base), |_| {})?;
        self.remove_node(node);
        self.continue_ca_rotation();
        Ok(event)
    }

    fn is_last_manager(&self, node: NodeId) -> bool {
        let mut managers = self.nodes().filter(|it| it.spec.role == Role::Manager);
        managers.next().is_some_and(|it| it.id == node) && managers.next().is_none()
    }

    fn change_node(
        &mut self,
        id: NodeId,
        base: Option<Version>,
        change: impl FnOnce(&mut Node),
    ) -> Outcome {
        let version = self.version();
        let stamp = self.clock();
        let node = self
            .tables
            .nodes
            .get_mut(&id)
            .ok_or(Conflict::NoSuchNode(id))?;
        if base.is_some_and(|base| base != node.version) {
            return Err(Conflict::Outdated);
        }

        let node = Arc::make_mut(node);
        change(node);
        node.version = version;
        node.updated = stamp;
        Ok(Event::NodeChanged(id))
    }

    fn create_task(&mut self, task: &Task) -> Outcome {
        if self.task(task.id).is_some() {
            return Err(Conflict::IdTaken(task.id.to_string()));
        }
        let service = self.service(task.service);
        if service.is_none_or(|it| it.phase != ServicePhase::Active) {
            return Err(Conflict::not_found("service", task.service));
        }
        self.check_primaries(task)?;

        let mut task = task.clone();
        self.assign_addresses(&mut task)?;
        task.created = self.clock();
        task.status.since = self.clock();

        self.record_placement(&task);
        Ok(self.save_task(task))
    }

    fn place_task(&mut self, id: TaskId, node: NodeId) -> Outcome {
        let mut task = self.copy_of(id)?;
        if task.placement != Placement::Unplaced || !task.is_live() {
            return Err(Conflict::TaskAlreadyAssigned);
        }

        place_task(&mut task, node, self.clock());
        self.check_primaries(&task)?;
        self.assign_addresses(&mut task)?;
        self.record_placement(&task);
        Ok(self.save_task(task))
    }

    /// Allocates an address on each of the task's networks, once the task has a node.
    fn assign_addresses(&mut self, task: &mut Task) -> Result<(), Conflict> {
        let Some(node) = task.placement.node() else {
            return Ok(());
        };
        self.node(node).ok_or(Conflict::NoSuchNode(node))?;

        self.assign_network_owner(task)?;
        if let Some(spec) = self.task_spec(task).cloned() {
            task.addresses = self.allocate_addresses(&spec, node)?;
            if spec.container.name.is_some() {
                self.keep_previous_addresses(task, &spec);
            }
        }
        Ok(())
    }

    fn observe_task(&mut self, id: TaskId, node: NodeId, observed: &Observation) -> Outcome {
        let Observation { state, failure, .. } = observed;
        let mut task = self.copy_of(id)?;
        if task.placement != Placement::OnNode(node) {
            return Err(Conflict::TaskNotOnNode(node));
        }
        task.check_report(observed)?;

        let is_new_state = *state != task.status.state;
        set_state(&mut task, *state, failure.clone(), self.clock());
        let event = self.save_task(task.clone());

        if is_new_state && matches!(state, TaskState::Running | TaskState::Complete) {
            self.record_start(&task, node);
        } else if *state == TaskState::Rejected {
            self.record_rejection(&task, node);
        }
        Ok(event)
    }

    fn raise_desired(&mut self, id: TaskId, desired: DesiredState) -> Outcome {
        let mut task = self.copy_of(id)?;
        task.desired = task.desired.max(desired);
        Ok(self.save_task(task))
    }

    fn drop_task(&mut self, id: TaskId) -> Outcome {
        let task = self.copy_of(id)?;
        self.remove_task(id);
        Ok(task_event(&task))
    }

    fn orphan_task(&mut self, id: TaskId) -> Outcome {
        let mut task = self.copy_of(id)?;
        task.check_transition(TaskState::Orphaned)?;

        set_state(
            &mut task,
            TaskState::Orphaned,
            Some(Failure::NodeLost),
            self.clock(),
        );
        Ok(self.save_task(task))
    }

    fn copy_of(&self, id: TaskId) -> Result<Task, Conflict> {
        let task = self
            .task(id)
            .ok_or_else(|| Conflict::not_found("task", id))?;
        Ok((**task).clone())
    }

    fn save_task(&mut self, task: Task) -> Event {
        let event = task_event(&task);
        self.put_task(Arc::new(task));
        event
    }
}

fn task_event(task: &Task) -> Event {
    Event::TaskChanged {
        service: task.service,
        task: task.id,
        node: task.placement.node(),
    }
}

/// Assigns the task to a node. The planner's draft uses this too, so that it matches the state.
pub(crate) fn place_task(task: &mut Task, node: NodeId, since: Stamp) {
    task.placement = Placement::OnNode(node);
    set_state(task, TaskState::Assigned, None, since);
}

/// Sets the task's state. The planner's draft uses this too, so that it matches the state.
pub(crate) fn set_state(task: &mut Task, state: TaskState, failure: Option<Failure>, since: Stamp) {
    task.status = TaskStatus {
        state,
        since,
        failure,
    };
    if state == TaskState::Running {
        task.ran.get_or_insert(since.at);
    }
}
