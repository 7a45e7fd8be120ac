//! What a user must confirm before a request is carried out: a task that would start beside empty
//! data, a second writer, a task that stops and cannot run anywhere else, or a stop that cannot be
//! finished or undone.
//!
//! The risks follow from comparing the state before and after the changes. So they are the same
//! whether a flag, a Compose file or a rollback causes them.

use crate::planner::reported_state::ReportedState;
use crate::state::change::{Change, VolumeChange};
use crate::state::primaries::{self, FIRST_SLOT, TaskVolume, Tie};
use crate::state::volume_groups::main_volume;
use crate::state::{State, lookup};
use common::config::ConfigKind;
use common::formats::text::quoted;
use common::image::ImageRef;
use common::node::{Availability, Node};
use common::service::update::UpdateState;
use common::service::{Mode, PreviousVersion, Service, ServicePhase, ServiceSpec};
use common::task::{Slot, Task};
use common::volume::snapshot::SnapshotKind;
use common::volume::{PrimaryReason, Volume, VolumeHolderPhase, VolumeName};
use common::{Name, NodeId, ServiceId};
use std::collections::{BTreeMap, BTreeSet};

/// A consequence of a request that the user must confirm, such as a task that would start without
/// its data.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Risk {
    #[error(
        "several replicas of {service} would write to {} at the same time, which corrupts most \
         databases",
        volume.describe()
    )]
    SeveralWriters { service: Name, volume: VolumeName },
    #[error("{service} would start with {instead}, not with the data in {data}")]
    OtherData {
        service: String,
        instead: String,
        data: String,
    },
    #[error(
        "{service} would get an image again that has failed or was rolled \
         back: {tag} still means it. Fix that, or name only the other services in `skep stack \
         deploy STACK SERVICE`"
    )]
    RejectedImage { service: Name, tag: ImageRef },
    #[error("{task} would not run: {reason}")]
    NoNode { task: String, reason: String },
    #[error(
        "{} is on {node}. Its tasks wait until the machine joins again, or until {}",
        volume.describe(),
        way_without_primary(volume, *has_standby)
    )]
    PrimaryRemoved {
        volume: VolumeName,
        node: String,
        has_standby: bool,
    },
    #[error(
        "no data is copied from {from}: tasks use whatever {to} has as {}, which may be nothing",
        volume.describe()
    )]
    PrimaryChanged {
        volume: VolumeName,
        from: String,
        to: String,
    },
    #[error("this does not use {copy}: `{command}` does")]
    CopyNotUsed { copy: String, command: String },
    #[error("this gives up {what} on {node}, which may have data that exists nowhere else")]
    DataGivenUp { what: String, node: String },
    #[error(
        "the update of {service} has failed, and a start would use that version: first deploy one \
         that works, or roll back"
    )]
    WorkingTasksStopped { service: Name },
    #[error("{node} is down, so {service} stops there only when it is back")]
    StopDelayed { service: Name, node: String },
}

impl Risk {
    pub(super) fn standby_not_used(state: &State, volume: &VolumeName, node: NodeId) -> Risk {
        let node = lookup::node_name(state, node);
        Risk::CopyNotUsed {
            copy: format!("the standby on {node}, which becomes a snapshot"),
            command: format!("skep volume failover {}", quoted(volume)),
        }
    }
}

fn way_without_primary(volume: &VolumeName, has_standby: bool) -> String {
    if has_standby {
        format!("you continue with a standby or a snapshot (see `skep snapshot ls {volume}`)")
    } else {
        format!("`skep volume rm --forget {volume}` gives up the data")
    }
}

/// The risks of a request. A request that the state refuses has none.
pub fn of_changes(before: &State, changes: &[Change]) -> Vec<Risk> {
    let Ok(after) = before.dry_run(changes.to_vec()) else {
        return Vec::new();
    };
    let comparison = Comparison {
        before,
        after: &after,
    };

    let mut risks = Vec::new();
    let mut services = BTreeSet::new();
    let mut nodes = BTreeSet::new();
    for change in changes {
        if let Change::SetNodeSpec { node, .. } | Change::RemoveNode { node, .. } = change {
            nodes.insert(*node);
            services.extend(before.services_on(*node));
        }
        if let Change::SetStopped {
            service,
            is_stopped: true,
        } = change
        {
            risks.extend(of_stop(before, *service));
        }
        risks.extend(comparison.of_primaries(change));
    }

    // A new primary or a new writer also affects the other services that mount the same volume.
    let all = before.active_services().chain(after.active_services());
    services.extend(
        all.filter(|it| primaries::has_sources(it, &it.spec.task))
            .map(|it| it.id),
    );

    for service in after
        .active_services()
        .filter(|it| services.contains(&it.id))
    {
        risks.extend(comparison.of_scaling(service));
        risks.extend(comparison.of_mounts(service));
        risks.extend(comparison.of_moved_tasks(service));
        risks.extend(comparison.of_stranded_tasks(service, &nodes));
    }
    risks
}

/// Returns the volumes that services get, and whose newest data is in a snapshot. That happens when
/// a recovered state is older than the service.
pub fn of_unused_snapshots(
    before: &State,
    reported: &ReportedState,
    changes: &[Change],
) -> Vec<Risk> {
    let Ok(after) = before.dry_run(changes.to_vec()) else {
        return Vec::new();
    };
    let comparison = Comparison {
        before,
        after: &after,
    };

    after
        .active_services()
        .flat_map(|it| comparison.of_unused_snapshots(reported, it))
        .collect()
}

/// Returns the risks of removing the services that a file no longer has. Their anonymous volumes
/// have the name of the service, so a renamed one gets others.
pub fn of_pruning(before: &State, changes: &[Change]) -> Vec<Risk> {
    let is_removal = |it: &Change| matches!(it, Change::RemoveService { .. });
    if !changes.iter().any(is_removal) {
        return Vec::new();
    }

    let Ok(after) = before.dry_run(changes.to_vec()) else {
        return Vec::new();
    };
    let is_still_mounted = |name: &VolumeName| {
        let mut users = after.services_with_volume(name);
        users.any(|it| it.phase == ServicePhase::Active)
    };

    let mut risks = Vec::new();
    for change in changes {
        if let Change::RemoveService { service, .. } = change
            && let Some(service) = before.service(*service)
        {
            let mut targets = service.anonymous_volumes(&service.spec.task);
            for volume in primaries::volumes_of_service(before, service) {
                if is_still_mounted(&volume.name) {
                    targets.remove(volume.source.target);
                }
            }

            let name = &service.spec.name;
            risks.extend(targets.into_iter().map(|target| Risk::OtherData {
                service: format!("{name} is removed, and a renamed service"),
                instead: format!("an empty volume at {target}"),
                data: "its anonymous volume".to_owned(),
            }));
        }
    }
    risks
}

/// Returns the services whose new image keeps its data at another path than the present one, as
/// Postgres 18 does. Only an image that some node has already can show that.
pub fn of_moved_image_volumes(
    state: &State,
    reported: &ReportedState,
    specs: &[ServiceSpec],
) -> Vec<Risk> {
    let risk = |spec: &ServiceSpec| {
        let service = state.service_named(spec.name.as_str())?;
        let container = &spec.task.container;

        let of_old = reported.volumes_of_image(&service.spec.task.container.image);
        let of_new = reported.volumes_of_image(&container.image);
        let old = of_old.iter().find(|it| !of_new.contains(it))?;

        let anonymous = container.anonymous_volumes(of_new);
        let known = container.anonymous_volumes(of_old.iter().chain(service.image_volumes.keys()));
        let new = anonymous.difference(&known).next()?;

        Some(Risk::OtherData {
            service: spec.name.to_string(),
            instead: format!("a new volume at {new}, which the new image declares"),
            data: old.clone(),
        })
    };
    specs.iter().filter_map(risk).collect()
}

fn of_stop(state: &State, id: ServiceId) -> Vec<Risk> {
    let Some(service) = state.service(id) else {
        return Vec::new();
    };
    let mut risks = Vec::new();

    // The old tasks of a paused update are all that still works.
    let update = service.update.as_ref();
    if update.is_some_and(|it| it.state.is_paused()) {
        let service = service.spec.name.clone();
        risks.push(Risk::WorkingTasksStopped { service });
    }

    // A node that is only cut off goes on writing, while its user may begin to copy the data.
    let tasks = state
        .tasks_of(id)
        .filter(|it| !it.status.state.is_terminal());
    let nodes: BTreeSet<NodeId> = tasks.filter_map(|it| it.placement.node()).collect();

    for node in nodes.into_iter().filter(|it| !state.is_up(*it)) {
        risks.push(Risk::StopDelayed {
            service: service.spec.name.clone(),
            node: lookup::node_name(state, node),
        });
    }
    risks
}

/// Returns the services whose tags have led back to an image that did not work. A Compose file does
/// not show that, so any edit of it would repeat the failure.
pub fn of_resolved_images(state: &State, specs: &[ServiceSpec]) -> Vec<Risk> {
    let risk = |spec: &ServiceSpec| {
        let service = state.service_named(spec.name.as_str())?;
        let image = &spec.task.container.image;
        let current = &service.spec.task.container.image;

        let tag = image.without_digest()?;
        if image == current || current.without_digest().as_ref() != Some(&tag) {
            return None;
        }

        let mut versions = service.history.iter().rev();
        let version = versions.find(|it| it.spec.task.container.image == *image)?;

        (version.has_failed || was_rolled_back(state, service, version)).then(|| {
            Risk::RejectedImage {
                service: spec.name.clone(),
                tag,
            }
        })
    };
    specs.iter().filter_map(risk).collect()
}

/// Whether the service has left this version by a rollback, alone or with its stack.
pub(crate) fn was_rolled_back(state: &State, service: &Service, version: &PreviousVersion) -> bool {
    let is_rollback = service.update.as_ref().is_some_and(|it| {
        use UpdateState::{RollbackPaused, RolledBack, RollingBack};
        matches!(it.state, RollingBack | RollbackPaused | RolledBack)
    });

    is_rollback && version.number + 1 == service.number
        || was_rolled_back_with_stack(state, &version.spec)
}

/// Whether a rollback has followed the last version of the stack with the image of this spec.
fn was_rolled_back_with_stack(state: &State, spec: &ServiceSpec) -> bool {
    let Some(stack) = &spec.stack else {
        return false;
    };
    let has_image = |it: &ServiceSpec| {
        it.name == spec.name && it.task.container.image == spec.task.container.image
    };

    let versions = state.stack_history(stack);
    let last_use = versions
        .iter()
        .rposition(|it| it.services.iter().any(has_image));
    let next = last_use.and_then(|it| versions.get(it + 1));
    next.is_some_and(|it| it.restored.is_some())
}

/// The services whose tasks on this drained node can move, and that have all their replicas now.
///
/// That includes tasks that are on their way already: with `--move-volumes`, the leader has moved
/// and drained before a user asks what to wait for.
pub fn movable_services(state: &State, node: NodeId) -> BTreeSet<ServiceId> {
    let mut movable = BTreeSet::new();
    let mut stuck = BTreeSet::new();
    let is_current = |task: &Task| task.is_live() || is_being_replaced(state, task);

    for task in state.tasks_on(node).filter(|it| is_current(it)) {
        let Some(service) = state.service(task.service) else {
            continue;
        };
        let running = state
            .tasks_of(service.id)
            .filter(|it| it.ran.is_some() && is_current(it));
        let is_complete = running.count() >= service.spec.mode.slot_count() as usize;
        let is_replicated = matches!(service.spec.mode, Mode::Replicated { .. });

        if is_replicated && is_complete && obstacle(state, service, task.slot).is_none() {
            movable.insert(service.id);
        } else {
            stuck.insert(service.id);
        }
    }
    &movable - &stuck
}

/// Whether the leader has stopped the task, and its replacement has yet to run.
fn is_being_replaced(state: &State, task: &Task) -> bool {
    if task.is_live() || task.ran.is_none() || task.status.failure.is_some() {
        return false;
    }

    let of_slot = || {
        state
            .tasks_of(task.service)
            .filter(|it| it.slot == task.slot)
    };
    of_slot().all(|it| it.ran <= task.ran) && of_slot().any(|it| it.is_live())
}

struct Comparison<'a> {
    before: &'a State,
    after: &'a State,
}

impl Comparison<'_> {
    fn of_primaries(&self, change: &Change) -> Vec<Risk> {
        let before = self.before;
        if let Change::RemoveNode { node, .. } = change {
            let placed = before
                .volumes()
                .filter(|it| it.primary_node() == Some(*node));
            let mut risks = self.of_removed_copies(*node);

            let node = lookup::node_name(before, *node);
            let risk = |volume: &VolumeName| Risk::PrimaryRemoved {
                has_standby: before.standbys_of(volume).next().is_some(),
                volume: volume.clone(),
                node: node.clone(),
            };
            risks.extend(placed.map(|it| risk(&it.name)));
            return risks;
        }

        if let Change::Volume(VolumeChange::SetPrimary { volume, primary }) = change
            && primary.reason == PrimaryReason::Command
            && before.primary(volume) != Some(primary.node)
            && let Some(from) = self.primary_before(volume)
        {
            let to = lookup::node_name(before, primary.node);
            let mut risks = vec![Risk::PrimaryChanged {
                volume: volume.clone(),
                from,
                to,
            }];

            let standbys = before.standbys_of(volume);
            risks.extend(standbys.map(|it| Risk::standby_not_used(before, volume, it.node)));
            risks.extend(self.of_archived_files(volume, primary.node));
            return risks;
        }
        Vec::new()
    }

    /// A user who knows that the node had the newest data may not know that it is a snapshot now.
    fn of_archived_files(&self, volume: &VolumeName, node: NodeId) -> Option<Risk> {
        let newest = self.before.newest_snapshot(volume);
        let snapshot =
            newest.filter(|it| it.node == node && it.kind == SnapshotKind::FormerPrimary)?;

        let node = lookup::node_name(self.before, node);
        Some(Risk::CopyNotUsed {
            copy: format!("the files that {node} had, which are a snapshot now"),
            command: format!("skep snapshot restore {} {}", quoted(volume), snapshot.id),
        })
    }

    /// The copies that are no longer listed without the node. Any of them counts, because the
    /// primary may have lost its data since the last sync.
    fn of_removed_copies(&self, node: NodeId) -> Vec<Risk> {
        let standbys = self.before.standbys().filter(|it| it.node == node);
        let snapshots = self
            .before
            .snapshots()
            .filter(|it| it.node == node && it.is_listed());
        let groups = standbys
            .map(|it| &it.volumes)
            .chain(snapshots.map(|it| &it.volumes));
        let mut volumes = BTreeSet::from_iter(groups.map(main_volume));

        // What each node has for itself, such as a cache, is no copy of a service's data.
        for volume in self.before.volumes() {
            let name = &volume.name;
            let is_copy = volume.is_data() && !volume.owners.is_empty();
            let is_dropped = volume.phase_on(node) == Some(VolumeHolderPhase::Present)
                && self.after.phase_on(name, node).is_none();

            if is_copy && is_dropped {
                volumes.insert(name);
            }
        }

        let risk = |volume: &VolumeName| Risk::DataGivenUp {
            what: format!("the copies of {}", volume.describe()),
            node: lookup::node_name(self.before, node),
        };
        volumes.into_iter().map(risk).collect()
    }

    /// The name of the volume's primary before the changes.
    fn primary_before(&self, volume: &VolumeName) -> Option<String> {
        let primary = self.before.primary(volume)?;
        Some(self.before.describe_holder(volume, primary))
    }

    /// Names the nodes with the data before the changes: its primary, or each node that has its
    /// own.
    fn nodes_before(&self, name: &VolumeName) -> Option<String> {
        if let Some(primary) = self.primary_before(name) {
            return Some(primary);
        }

        let holders = self.before.volume(name)?.holders.iter();
        let with_data = holders.filter(|(_, it)| it.phase == VolumeHolderPhase::Present);
        let nodes = Vec::from_iter(with_data.map(|(it, _)| self.before.holder_name(name, *it)));
        match &nodes[..] {
            [] => None,
            [only] => Some(only.clone()),
            [first, others @ ..] => Some(format!("{first} and {} more", others.len())),
        }
    }

    /// Finds the files that one replica has written, and that several would write to at once.
    fn of_scaling(&self, service: &Service) -> Vec<Risk> {
        let Some(old) = self.before.service(service.id) else {
            return Vec::new();
        };
        if !old.spec.has_single_replica() || !service.spec.has_several_replicas() {
            return Vec::new();
        }

        let has_had_one_writer = |it: &TaskVolume<'_>| match it.tie {
            Tie::Primary => self.before.primary(&it.name).is_some(),
            Tie::Shared => old.spec.task.at_most_one || old.spec.mode.slot_count() > 0,
            Tie::EachNode => false,
        };
        let volumes = primaries::volumes(
            self.after,
            service,
            &service.spec.task,
            primaries::SECOND_SLOT,
        );

        volumes
            .into_iter()
            .filter(|it| it.is_written_data() && !it.source.is_per_slot())
            .filter(has_had_one_writer)
            .map(|it| Risk::SeveralWriters {
                service: service.spec.name.clone(),
                volume: it.name,
            })
            .collect()
    }

    /// Finds the paths in the container that would lose their data. That happens when a volume is
    /// renamed or renamed back, when a mount has a typo, or when a file with relative paths moves.
    fn of_mounts(&self, service: &Service) -> Vec<Risk> {
        let volumes = primaries::volumes(self.after, service, &service.spec.task, FIRST_SLOT);
        let mut risks = Vec::new();

        for (target, old) in self.expected_data(service, &volumes) {
            let instead = match volumes.iter().find(|it| it.source.target == target) {
                Some(new) if new.name == old => continue,
                Some(new) if new.name.source() == old.source() => {
                    "a directory of its own on another node".to_owned()
                }
                Some(new) => format!("{} at {target}", new.name.describe()),
                None if has_files_at(service, target) => format!("uploaded files at {target}"),
                None => format!("no volume at {target}"),
            };

            risks.extend(self.nodes_before(&old).map(|nodes| Risk::OtherData {
                service: service.spec.name.to_string(),
                instead,
                data: format!("{} on {nodes}", old.describe()),
            }));
        }
        risks
    }

    fn of_unused_snapshots(&self, reported: &ReportedState, service: &Service) -> Vec<Risk> {
        let before = self.before;
        let old = before.service(service.id);
        let had =
            old.map_or_default(|it| primaries::volumes(before, it, &it.spec.task, FIRST_SLOT));

        let mut volumes = primaries::volumes(self.after, service, &service.spec.task, FIRST_SLOT);
        volumes.retain(|new| had.iter().all(|it| it.name != new.name));
        volumes.retain(|it| it.is_written_data() && self.nodes_before(&it.name).is_none());

        // The task goes to a node that has the data in place.
        volumes.retain(|it| {
            let node = reported.node_with_newest_data(before, &it.name);
            let node = node.and_then(|it| before.node(it));
            node.is_none_or(|it| !service.spec.task.allows(it))
        });

        let risk = |volume: &TaskVolume<'_>| {
            let snapshot = before.newest_snapshot(&volume.name)?;
            let node = lookup::node_name(before, snapshot.node);
            Some(Risk::OtherData {
                service: service.spec.name.to_string(),
                instead: format!("{}, which may be empty", volume.name.describe()),
                data: format!(
                    "its snapshot on {node}. To use that, first run `skep snapshot restore {} {}`",
                    quoted(&volume.name),
                    snapshot.id
                ),
            })
        };
        volumes.iter().filter_map(risk).collect()
    }

    /// Returns the data that a user expects at each path in the container. `volumes` are those of
    /// the new spec.
    fn expected_data<'a>(
        &'a self,
        service: &Service,
        volumes: &[TaskVolume<'a>],
    ) -> BTreeMap<&'a str, VolumeName> {
        let old = self.before.service(service.id);
        let had =
            old.map_or_default(|it| primaries::volumes(self.before, it, &it.spec.task, FIRST_SLOT));
        let mut expected = BTreeMap::new();

        for new in volumes.iter().filter(|it| it.is_written_data()) {
            let is_known = had.iter().any(|it| it.name == new.name);
            if is_known || self.before.primary(&new.name).is_some() || service.spec.mode.is_job() {
                continue;
            }

            // It is that of another service with the same path, or of a removed one with this name.
            let is_expected = |it: &Volume| {
                let owned_at = it.owners.get(&service.spec.name);
                it.name.as_str() == new.name.source()
                    || (old.is_none() && owned_at.is_some_and(|it| it == new.source.target))
            };
            let mut with_data = self.before.volumes().filter(|it| it.primary.is_some());
            if let Some(volume) = with_data.find(|it| is_expected(it)) {
                expected.insert(new.source.target, volume.name.clone());
            }
        }

        // A read-only path of the project may be removed, but must not be replaced by accident.
        let is_replaced = |target| {
            volumes.iter().any(|it| it.source.target == target) || has_files_at(service, target)
        };
        for old in had {
            let is_data = old.is_written_data() && old.tie != Tie::Shared;
            if is_data || (old.source.is_relative && is_replaced(old.source.target)) {
                expected.insert(old.source.target, old.name);
            }
        }
        expected
    }

    /// Tasks that write to their node's own copy, and must use the volume's primary from now on.
    fn of_moved_tasks(&self, service: &Service) -> Vec<Risk> {
        let mut risks = Vec::new();
        let tasks = self.after.tasks_of(service.id);
        for task in tasks.filter(|it| stays_desired(service, it)) {
            let Some(node) = task.placement.node() else {
                continue;
            };
            let old_volumes = primaries::volumes_of_task(self.before, task);
            let new_volumes = primaries::volumes_of_task(self.after, task);

            for (old, new) in old_volumes.iter().zip(new_volumes) {
                let is_newly_tied = old.tie != Tie::Primary && new.tie == Tie::Primary;
                let is_on_primary = self.after.primary(&new.name) == Some(node);
                if is_newly_tied && !is_on_primary && new.source.is_writable {
                    let node = lookup::node_name(self.after, node);
                    risks.push(Risk::OtherData {
                        service: lookup::slot_name(self.after, task),
                        instead: "the copy on the primary node".to_owned(),
                        data: format!("{} on {node}", new.name.describe()),
                    });
                }
            }
        }
        risks
    }

    /// Tasks that could run before, but not afterwards. `nodes` are those that the request changes.
    fn of_stranded_tasks(&self, service: &Service, nodes: &BTreeSet<NodeId>) -> Vec<Risk> {
        let live = || self.before.tasks_of(service.id).filter(|it| it.is_live());
        let is_finished_job = service.spec.mode.is_job()
            && service.spec.schedule.is_none()
            && live().next().is_none();
        if is_finished_job || service.spec.mode.slot_count() == 0 {
            return Vec::new();
        }

        let on_nodes =
            live().filter(|it| it.placement.node().is_some_and(|it| nodes.contains(&it)));
        let mut slots: BTreeSet<Slot> = on_nodes.map(|it| it.slot).collect();
        let volumes = primaries::volumes(self.after, service, &service.spec.task, FIRST_SLOT);
        let is_pinning =
            |it: &TaskVolume<'_>| it.tie == Tie::Primary && self.after.primary(&it.name).is_some();
        if volumes.iter().any(is_pinning) {
            let is_per_slot = volumes.iter().any(|it| it.source.is_per_slot());
            let count = if is_per_slot {
                service.spec.mode.slot_count()
            } else {
                1
            };
            slots.extend((1..=count).map(Slot::Replica));
        }

        let old = self.before.service(service.id);
        let risk = |slot| {
            let could_run = old.is_none_or(|old| obstacle(self.before, old, slot).is_none());
            if !could_run {
                return None;
            }
            let reason = obstacle(self.after, service, slot)?;
            Some(Risk::NoNode {
                task: format!("{}.{slot}", service.spec.name),
                reason,
            })
        };
        slots.into_iter().filter_map(risk).collect()
    }
}

/// Whether the service's containers have files at this path that a deployment has sent along.
fn has_files_at(service: &Service, target: &str) -> bool {
    let mut config_refs = service.spec.task.container.config_refs.iter();
    config_refs.any(|it| it.kind == ConfigKind::Files && it.target == target)
}

/// Whether the task is live, and its slot is not about to be removed.
fn stays_desired(service: &Service, task: &Task) -> bool {
    task.is_live() && task.slot <= Slot::Replica(service.spec.mode.slot_count())
}

/// Why no node can run the slot's task. A primary that is only down is no obstacle, because no
/// request is the cause of that.
fn obstacle(state: &State, service: &Service, slot: Slot) -> Option<String> {
    let spec = &service.spec.task;
    let volumes = primaries::volumes(state, service, spec, slot);
    let tied = volumes.iter().filter(|it| it.tie == Tie::Primary);
    let mut placed = tied.filter_map(|it| Some((&it.name, state.primary(&it.name)?)));

    let Some((volume, primary)) = placed.next() else {
        let is_suitable = |node: &Node| {
            let has_task = || {
                let mut tasks = state.tasks_on(node.id);
                tasks.any(|it| it.service == service.id && it.slot == slot && it.is_live())
            };
            let is_available = match node.spec.availability {
                Availability::Active => !node.status.state.is_down(),
                Availability::Pause => has_task(),
                Availability::Drain => false,
            };
            is_available && spec.allows(node)
        };
        let has_node = state.nodes().any(|it| is_suitable(it));
        return (!has_node).then(|| "no other node is available and suitable".to_owned());
    };

    let place = format!(
        "{} is on {}",
        volume.describe(),
        state.describe_holder(volume, primary)
    );
    if let Some((other, node)) = placed.find(|(_, node)| *node != primary) {
        let on = state.describe_holder(other, node);
        return Some(format!("{place}, but {} is on {on}", other.describe()));
    }
    let Some(node) = state.node(primary) else {
        return Some(place);
    };
    if node.spec.availability == Availability::Drain {
        let remedy = "`--move-volumes` takes the data along";
        return Some(format!(
            "{place}, and a drained node runs no tasks ({remedy})"
        ));
    }
    let unmet = spec
        .constraints
        .iter()
        .find(|it| !it.matches(&node.attributes()))?;
    Some(format!("{place}, which does not match {unmet}"))
}
