//! The commands that `skep why` suggests for each cause.

use crate::planner::pending_reason::Refusal;
use crate::planner::previous_writer;
use crate::planner::scheduler::filter;
use crate::requests;
use crate::state::deployments::{DeploymentStep, StopReason};
use crate::state::primaries::{self, TaskVolume, Tie};
use crate::state::volume_groups;
use crate::status::service::rollback_with_data;
use crate::status::service::unhealthy_task;
use crate::status::snapshots;
use crate::status::{ClusterView, data};
use common::container::{ImageShare, MountSource};
use common::formats::text::quoted;
use common::node::Node;
use common::node::resources::{Resources, display_cpus};
use common::service::constraint::Constraint;
use common::service::{Mode, RestartCondition, Service};
use common::status::volume::SnapshotStatus;
use common::status::{Remedy, RemedyAction, ServiceStatus};
use common::task::{Failure, Task, TaskState};
use common::time::calendar::rfc3339;
use common::volume::PathState;
use common::volume::VolumeName;
use common::{IdGen, Name, NodeId, ServiceId};
use std::collections::BTreeSet;
use std::time::Duration;

/// A node that has been down for less time is most likely restarting, and has its data.
const GIVE_UP_AFTER: Duration = Duration::from_secs(3_600);
const REMEDIES_MAX: usize = 3;
const MEBIBYTE: u64 = 1 << 20;
/// Docker Engine refuses less than 6 MiB.
const MEMORY_MEBIBYTES_MIN: u64 = 6;
const CPU_NANOS_STEP: u64 = 10_000_000;

#[derive(Clone, Copy)]
pub(super) struct Remedies<'a> {
    pub(super) view: ClusterView<'a>,
    pub(super) service: &'a Service,
    pub(super) status: &'a ServiceStatus,
}

pub(in crate::status) fn remedy(purpose: impl Into<String>, command: String) -> Remedy {
    Remedy {
        purpose: purpose.into(),
        command,
        action: None,
    }
}

/// Returns at least one remedy for a volume whose primary has lost it, or is lost itself.
pub(in crate::status) fn replace_data(view: ClusterView<'_>, volume: &VolumeName) -> Vec<Remedy> {
    let mut remedies = use_copies(view, volume);
    if remedies.is_empty() {
        remedies.push(give_up(view, volume));
    }
    remedies
}

/// Returns the ways to the copies of the volume that may be the best one.
///
/// A standby is usually the newest. Between a snapshot and a backup, the user has to choose. If
/// the node of the standby is down, it may never return.
fn use_copies(view: ClusterView<'_>, volume: &VolumeName) -> Vec<Remedy> {
    let mut remedies = Vec::from_iter(snapshots::use_newest(view, volume));

    if let Some(remedy) = use_standby(view, volume) {
        let is_down = matches!(remedy.action, Some(RemedyAction::ShowNode { .. }));
        remedies.push(remedy);
        if !is_down {
            return remedies;
        }
    }

    remedies.extend(use_snapshot(view, volume));
    remedies.extend(use_backup(view, volume).or_else(|| use_former_repository(view, volume)));
    remedies
}

fn use_standby(view: ClusterView<'_>, volume: &VolumeName) -> Option<Remedy> {
    let state = view.state;
    let group = volume_groups::group_of(state, volume)?;
    let watch = || {
        remedy(
            "see how far the copy has come",
            data::inspect_command(volume),
        )
    };
    if group.is_busy(state) {
        return Some(watch());
    }

    let standbys = Vec::from_iter(state.standbys_of(volume));

    let usable = data::usable_standby(view, &group, volume);
    if standbys.iter().any(|it| Some(it.node) == usable) {
        return data::fail_over(view, &group, volume);
    }

    // A standby that cannot take over now may still have newer data than all other copies.
    standbys.into_iter().find_map(|standby| {
        if !state.is_up(standby.node) {
            let node = state.node(standby.node)?.name.to_string();
            let purpose = format!("see the state of {node}, which has the standby");
            return Some(RemedyAction::ShowNode { node }.remedy(purpose));
        }
        view.reported
            .report_on(standby.id, standby.version)
            .is_none()
            .then(watch)
    })
}

pub(in crate::status) fn use_snapshot(
    view: ClusterView<'_>,
    volume: &VolumeName,
) -> Option<Remedy> {
    let mut listed = snapshots(view).into_iter();
    listed.find(|it| it.volumes.contains(volume) && it.status != SnapshotStatus::Missing)?;

    let command = format!("skep snapshot ls {}", quoted(volume));
    Some(remedy(
        "choose a snapshot for `skep snapshot restore`",
        command,
    ))
}

pub(in crate::status) fn use_backup(view: ClusterView<'_>, volume: &VolumeName) -> Option<Remedy> {
    let state = view.state;
    let snapshot = state.best_snapshot(volume)?;
    let newest = state.backups().snapshots_of(volume).next()?;

    let mut command = "skep snapshot restore ".to_owned();
    if !state.primary(volume).is_some_and(|it| state.is_up(it)) {
        command += "--node NODE ";
    }
    command += &quoted(volume);
    if snapshot != newest {
        command += &format!(" {:.8}", snapshot.id);
    }

    let mut purpose = format!("restore the backup of {}", rfc3339(snapshot.time));
    if state.backups().damage.is_some() {
        purpose += " (if it is damaged, choose an older one from `skep snapshot ls`)";
    }
    Some(remedy(purpose, command))
}

fn use_former_repository(view: ClusterView<'_>, volume: &VolumeName) -> Option<Remedy> {
    let location = view.state.backups().former_location_of(volume)?.to_string();

    let purpose = "return to the earlier repository, from which it can be restored";
    Some(remedy(
        purpose,
        format!("skep backup setup {}", quoted(&location)),
    ))
}

fn give_up(view: ClusterView<'_>, volume: &VolumeName) -> Remedy {
    // Tasks would start with these files instead of an empty volume.
    let recorded = view.state.volume(volume);
    if let Some(node) = recorded.and_then(|it| requests::volumes::copy_in_place(view.state, it)) {
        let is_gone = view.volume_state(node, volume) == Some(PathState::Missing);
        let node = view.state.holder_name(volume, node);
        if is_gone {
            let command = format!("skep volume rm --node {node} {}", quoted(volume));
            return remedy(
                format!("forget the copy that {node} no longer has"),
                command,
            );
        }

        let command = format!("skep volume update --primary {node} {}", quoted(volume));
        return remedy(
            format!("use the files that {node} has under that name"),
            command,
        );
    }

    let purpose = "give up the data, and start with an empty volume";
    remedy(
        purpose,
        format!("skep volume rm --forget {}", quoted(volume)),
    )
}

fn other_primary(view: ClusterView<'_>, node: &Node, refusal: &Refusal) -> Option<Remedy> {
    let Refusal::VolumeOnOtherNode { volume, .. } = refusal else {
        return None;
    };

    let state = view.state;
    let on_primary = state
        .primary(volume)
        .and_then(|it| view.volume_state(it, volume));
    if on_primary == Some(PathState::Missing) {
        return replace_data(view, volume).into_iter().next();
    }

    state.check_not_moving(volume).ok()?;

    let group = volume_groups::group_of(state, volume);

    // The user must first decide which data is to be moved.
    if let Some(problem) = group
        .as_ref()
        .and_then(|it| data::of_diverged_standby(view, it))
    {
        return problem.remedies.into_iter().next();
    }

    if group.is_some_and(|it| data::can_move(view, &it, node.id)) {
        let action = RemedyAction::MoveVolume {
            volume: volume.to_string(),
            node: node.name.to_string(),
        };
        return Some(action.remedy(format!("move the data to {}", node.name)));
    }

    requests::volumes::set_primary(state, volume.as_str(), node.name.as_str()).ok()?;
    let purpose = format!("use {}, after you have copied the data there", node.name);
    Some(remedy(
        purpose,
        format!(
            "skep volume update --primary {} {}",
            node.name,
            quoted(volume)
        ),
    ))
}

fn inspect(node: &Node) -> Remedy {
    let purpose = format!("check on {}, which needs to come back", node.name);
    let node = node.name.to_string();
    RemedyAction::ShowNode { node }.remedy(purpose)
}

pub(super) fn explain(service: &Name) -> Remedy {
    let purpose = format!("see the state of {service}");
    let service = service.to_string();
    RemedyAction::ShowService { service }.remedy(purpose)
}

fn scale(purpose: &str, service: &Service, replicas: u32) -> Remedy {
    let service = service.spec.name.to_string();
    RemedyAction::Scale { service, replicas }.remedy(purpose)
}

impl Remedies<'_> {
    fn update(&self, purpose: &str, flags: &str) -> Remedy {
        remedy(
            purpose,
            format!("skep service update {flags} {}", self.service.spec.name),
        )
    }

    pub(super) fn logs(&self) -> Remedy {
        let service = self.name();
        RemedyAction::ShowLogs { service }.remedy("read the logs")
    }

    fn restart(&self, purpose: &str) -> Remedy {
        // On its own, a migration would not be followed by its rollout.
        if self.service.spec.is_update_hook() {
            return remedy(purpose, "skep up".to_owned());
        }

        let service = self.name();
        RemedyAction::Restart { service }.remedy(purpose)
    }

    fn name(&self) -> String {
        self.service.spec.name.to_string()
    }

    /// A version that a user has rolled back is no remedy. It may ruin the data a second time.
    fn rollback(&self) -> Option<Remedy> {
        let state = self.view.state;
        let service = self.name();
        let to = requests::roll_back(state, &service, None).ok()?.to;

        let version = self.service.history.iter().find(|it| it.number == to)?;
        if requests::risks::was_rolled_back(state, self.service, version) {
            return None;
        }
        Some(RemedyAction::RollBack { service }.remedy(format!("return to version {to}")))
    }

    /// Returns `None` while it would be refused, as when the node of its snapshot is down.
    fn rollback_with_data(&self, purpose: &str) -> Option<Remedy> {
        let state = self.view.state;
        let command = rollback_with_data(state, self.service)?;

        let stack = self.service.spec.stack.as_ref()?;
        let version = state.point_before_upgrade_of(self.service)?.stack_version;
        let mut ids = IdGen::from_seed(0);
        let is_accepted = self.view.with_draft(|draft| {
            requests::stacks::roll_back_with_data(draft, stack, Some(version), &mut ids).is_ok()
        });

        is_accepted.then(|| remedy(purpose, command))
    }

    fn scale_down(&self) -> Option<Remedy> {
        let ServiceStatus {
            running, desired, ..
        } = *self.status;
        let is_replicated = matches!(self.service.spec.mode, Mode::Replicated { .. });
        (is_replicated && (1..desired).contains(&running))
            .then(|| scale("run only the replicas that fit", self.service, running))
    }

    pub(super) fn start(&self) -> Remedy {
        scale("start it", self.service, 1)
    }

    pub(super) fn start_stack(&self) -> Option<Remedy> {
        let stack = self.service.spec.stack.as_ref()?;

        match self.view.state.deployment(stack).map(|it| &it.step) {
            Some(DeploymentStep::DataRollback(_)) => None,
            Some(DeploymentStep::Stopped(StopReason::DataRollbackFailed(_))) => {
                let purpose =
                    "give up the rollback, and run your file on data that may be partly old";
                self.rollback_with_data("try the rollback again")
                    .or_else(|| Some(remedy(purpose, "skep up".to_owned())))
            }
            Some(_) | None => {
                let stack = stack.to_string();
                Some(RemedyAction::StartStack { stack }.remedy("start it"))
            }
        }
    }

    pub(super) fn of_paused_update(&self) -> Vec<Remedy> {
        // It may be in the middle of a migration.
        let unhealthy = unhealthy_task(self.view.state, self.service);

        unhealthy
            .map(|_| self.logs())
            .into_iter()
            .chain(self.rollback_with_data("bring back the version and its data"))
            .chain(self.rollback())
            .chain([self.restart("try again")])
            .collect()
    }

    /// A migration that waits for the missing service keeps any other deployment from starting.
    fn create_dependency(&self, name: &str) -> Remedy {
        let stack = self.service.spec.stack.as_ref();
        let deployment = stack.and_then(|it| Some((it, self.view.state.deployment(it)?)));

        match deployment {
            Some((stack, it)) if matches!(it.step, DeploymentStep::Migration(_)) => remedy(
                format!("end the deployment that is waiting, so that you can deploy {name}"),
                format!("skep stack cancel {stack}"),
            ),
            Some(_) | None => remedy(format!("create {name}"), "skep up".to_owned()),
        }
    }

    pub(super) fn of_dependencies(&self) -> Vec<Remedy> {
        let of_dependency = |name: &str| match self.view.state.service_named(name) {
            None => self.create_dependency(name),
            Some(it) if it.spec.mode == (Mode::Replicated { replicas: 0 }) => {
                scale(&format!("start {name}"), it, 1)
            }
            Some(it) => explain(&it.spec.name),
        };

        self.service
            .spec
            .depends_on
            .iter()
            .map(|it| of_dependency(it.service.as_str()))
            .collect()
    }

    /// Another service writes to the task's data until its own update or removal gets further.
    pub(super) fn of_previous_writers(&self, task: &Task) -> Vec<Remedy> {
        let mut services: BTreeSet<ServiceId> = self.view.with_draft(|draft| {
            previous_writer::tasks(draft, self.service, task)
                .iter()
                .map(|it| it.service)
                .collect()
        });
        services.remove(&self.service.id);

        services
            .into_iter()
            .filter_map(|it| self.view.state.service(it))
            .map(|it| explain(&it.spec.name))
            .collect()
    }

    pub(super) fn of_down_node(&self, node: &Node, volume: Option<&VolumeName>) -> Vec<Remedy> {
        let may_be_lost = node.status.since.age(self.view.now) >= GIVE_UP_AFTER;

        let mut remedies = vec![inspect(node)];
        match volume {
            Some(volume) if may_be_lost => remedies.extend(replace_data(self.view, volume)),
            Some(volume) => remedies.extend(use_copies(self.view, volume)),
            None => {}
        }
        remedies
    }

    pub(super) fn of_slow_start(&self, state: TaskState) -> Vec<Remedy> {
        if state < TaskState::Starting {
            // There are no logs before the container starts.
            return Vec::new();
        }
        vec![self.logs()]
    }

    pub(super) fn of_failure(&self, task: &Task, failure: &Failure) -> Vec<Remedy> {
        let spec = &self.service.spec.task;
        let has_given_up = matches!(
            self.status.progress,
            common::status::Progress::Failed { .. }
        );
        let again = (has_given_up || spec.restart.condition == RestartCondition::Never)
            .then(|| self.restart("start it again"));

        let remedies = match failure {
            Failure::Exited {
                out_of_memory: true,
                ..
            } if spec.limits.memory_bytes > 0 => {
                let action = RemedyAction::LimitMemory {
                    service: self.name(),
                    mebibytes: 2 * spec.limits.memory_bytes.div_ceil(MEBIBYTE),
                };
                vec![action.remedy("double its memory")]
            }
            Failure::Exited { .. } => vec![self.logs()],
            Failure::Unhealthy { .. } => {
                vec![
                    self.logs(),
                    self.update(
                        "turn off the health check, if it's wrong",
                        "--no-healthcheck",
                    ),
                ]
            }
            Failure::NoSuchImage { .. }
            | Failure::RegistryUnreachable { .. }
            | Failure::ImageCopyFailed { .. } => {
                // After an update, a typo in the image is the most likely cause.
                let remedies = self.rollback().into_iter().chain(self.of_missing_image());
                return remedies.take(REMEDIES_MAX).collect();
            }
            Failure::BindSourceMissing { path } => self.of_missing_path(task, path),
            Failure::EngineRefused { .. } => {
                let command = format!("skep service inspect --pretty {}", self.service.spec.name);
                vec![remedy("check its settings", command)]
            }
            Failure::MachineRestarted
            | Failure::ContainerGone
            | Failure::NodeLost
            | Failure::CutOff => return again.into_iter().collect(),
        };

        remedies
            .into_iter()
            .chain(self.rollback())
            .chain(again)
            .take(REMEDIES_MAX)
            .collect()
    }

    fn of_missing_image(&self) -> Vec<Remedy> {
        let container = &self.service.spec.task.container;
        let image = &container.image;
        let name = image.as_given().split('@').next().unwrap_or_default();

        let build = remedy(
            "build the image, if its name is right",
            format!("skep image build -t {} .", quoted(name)),
        );
        let mut remedies = vec![build];

        // A login does not help a service that never asks a registry.
        let source = container.missing_image_source();
        if source.is_some_and(|it| it != ImageShare::Only) {
            let command = format!("skep login {}", image.registry());
            remedies.push(remedy("pull a private image", command));
        }

        remedies.push(self.restart("try again"));
        remedies
    }

    fn of_missing_path(&self, task: &Task, path: &str) -> Vec<Remedy> {
        let node = task
            .placement
            .node()
            .and_then(|it| self.view.state.node(it));
        let create = node.map(|it| {
            remedy(
                format!("create it, on {}", it.name),
                format!("sudo mkdir -p {}", quoted(path)),
            )
        });
        let mut mounts = self.service.spec.task.container.mounts.iter();
        let mount =
            mounts.find(|it| matches!(&it.source, MountSource::Bind(it) if it.path == path));
        let remove = |target| self.update("run without it", &format!("--mount-rm {target}"));
        create
            .into_iter()
            .chain(mount.map(|it| remove(quoted(&it.target))))
            .collect()
    }

    /// Whether the node has data of the service besides the volume for which it refuses the task.
    /// A move to any other node would leave that data behind.
    fn has_other_data(&self, node: &Node, refusal: &Refusal) -> bool {
        let Refusal::VolumeOnOtherNode { volume, .. } = refusal else {
            return false;
        };

        let mut others = primaries::volumes_of_service(self.view.state, self.service);
        others.retain(|it| it.name != *volume);
        others
            .iter()
            .any(|it| self.view.volume_state(node.id, &it.name) == Some(PathState::Content))
    }

    /// Returns the remedies for a task that all nodes refuse. Nodes that fulfill the constraints
    /// come first, because the user has excluded the others on purpose.
    pub(super) fn of_refusals(&self, refusals: &[(NodeId, Refusal)]) -> Vec<Remedy> {
        if let Some(remedies) = refusals
            .iter()
            .find_map(|(_, it)| self.of_removed_primary(it))
        {
            return remedies;
        }

        let known = refusals
            .iter()
            .filter_map(|(id, it)| Some((&**self.view.state.node(*id)?, it)));
        let (mut candidates, excluded): (Vec<_>, Vec<_>) = known.partition(|(node, _)| {
            filter::check_constraints(node, &self.service.spec.task).is_ok()
        });

        // Nothing helps on a node without the data.
        let other_primary = candidates
            .iter()
            .filter_map(|(node, it)| {
                let remedy = other_primary(self.view, node, it)?;
                Some((remedy, self.has_other_data(node, it)))
            })
            .min_by_key(|(remedy, has_other_data)| (remedy.action.is_none(), !has_other_data))
            .map(|(remedy, _)| remedy);
        candidates.retain(|(_, it)| !matches!(it, Refusal::VolumeOnOtherNode { .. }));
        let is_primary_excluded = candidates.is_empty();
        if is_primary_excluded {
            candidates = excluded;
            candidates.retain(|(_, it)| matches!(it, Refusal::Constraint(_)));
        }

        candidates.sort_by_key(|(node, it)| (matches!(it, Refusal::Down), &node.name));
        let mut remedies: Vec<Remedy> = Vec::new();
        for new in candidates
            .iter()
            .flat_map(|(node, it)| self.of_refusal(node, it))
        {
            if remedies.len() < REMEDIES_MAX && remedies.iter().all(|it| it.purpose != new.purpose)
            {
                remedies.push(new);
            }
        }

        if is_primary_excluded {
            remedies.extend(other_primary);
        }
        remedies
    }

    /// Returns the remedies for a volume whose primary is a node that was removed from the cluster.
    fn of_removed_primary(&self, refusal: &Refusal) -> Option<Vec<Remedy>> {
        let Refusal::VolumeOnOtherNode { volume, .. } = refusal else {
            return None;
        };

        let primary = self
            .view
            .state
            .primary(volume)
            .filter(|it| self.view.state.node(*it).is_none())?;

        let purpose = format!(
            "let {} join again",
            self.view.state.holder_name(volume, primary)
        );
        let mut remedies = vec![remedy(purpose, "skep join-token worker".to_owned())];
        remedies.extend(replace_data(self.view, volume));
        Some(remedies)
    }

    /// Returns a volume that ties the service to the node.
    fn volume_on(&self, node: &Node) -> Option<VolumeName> {
        let state = self.view.state;
        let mut volumes = primaries::volumes_of_service(state, self.service).into_iter();

        let is_tied = |it: &TaskVolume<'_>| {
            it.tie == Tie::Primary && state.primary(&it.name) == Some(node.id)
        };
        volumes.find(is_tied).map(|it| it.name)
    }

    fn of_refusal(&self, node: &Node, refusal: &Refusal) -> Vec<Remedy> {
        let scale_down = self.scale_down().into_iter();
        match refusal {
            Refusal::Down => self.of_down_node(node, self.volume_on(node).as_ref()),
            Refusal::Joining => vec![inspect(node)],
            Refusal::Paused | Refusal::Draining => {
                let purpose = format!("let {} run tasks", node.name);
                let node = node.name.to_string();
                vec![RemedyAction::ActivateNode { node }.remedy(purpose)]
            }
            Refusal::Constraint(constraint) => self.of_constraint(node, constraint),
            Refusal::Resources { shortage, free } => self
                .reserve_less(*shortage, *free)
                .into_iter()
                .chain(scale_down)
                .collect(),
            Refusal::Generic { kind, .. } => {
                let flags = format!("--generic-resource-rm {}", quoted(kind));
                scale_down
                    .chain([self.update(&format!("run without {kind}"), &flags)])
                    .collect()
            }
            Refusal::MaxPerNode(max) => {
                let flags = format!("--replicas-max-per-node {}", max + self.missing());
                [self.update("allow more on a node", &flags)]
                    .into_iter()
                    .chain(scale_down)
                    .collect()
            }
            Refusal::PortTaken { port, protocol } => {
                let mut ports = self.service.spec.ports.iter();
                let taken =
                    ports.find(|it| (it.published, it.protocol) == (Some(*port), *protocol));
                let flags =
                    |target| format!("--publish-rm target={target},protocol={protocol},mode=host");
                let remove = taken.map(|it| self.update("run without the port", &flags(it.target)));
                scale_down.chain(remove).collect()
            }
            Refusal::NameTaken => {
                let purpose = "deploy it with another `container_name`";
                vec![remedy(purpose, "skep up".to_owned())]
            }
            Refusal::VolumeMissing { volume } => replace_data(self.view, volume),
            Refusal::DeviceMissing { device } => {
                if self.view.state.primary(device).is_none() {
                    return Vec::new();
                }
                let command = format!("skep volume rm --forget {}", quoted(device));
                vec![remedy("look for it on other nodes", command)]
            }
            Refusal::ImageMissing { .. } | Refusal::ImageForOtherPlatform(_) => {
                self.of_missing_image()
            }
            Refusal::Address(_) => scale_down
                .chain([remedy("see the networks", "skep network ls".to_owned())])
                .collect(),
            // The node with the volume has its own reason. The other states end by themselves.
            Refusal::VolumeOnOtherNode { .. }
            | Refusal::AnonymousVolumesOnOtherNode { .. }
            | Refusal::RecentlyDown { .. }
            | Refusal::VolumeInUse
            | Refusal::VolumeMoving { .. }
            | Refusal::UnsuitableForGroup { .. }
            | Refusal::WithoutGpu
            | Refusal::WithoutNetwork(_)
            | Refusal::WithoutNetworkOwner { .. }
            | Refusal::UnsuitableForSidecar { .. }
            | Refusal::VolumesNotReported { .. }
            | Refusal::VolumeBeingRemoved { .. }
            | Refusal::ImageBeingPulled => Vec::new(),
        }
    }

    fn of_constraint(&self, node: &Node, constraint: &Constraint) -> Vec<Remedy> {
        // If the node has the label with another value, a user has set that on purpose.
        let label = constraint
            .required_label()
            .filter(|it| !node.spec.labels.contains_key(it.0));
        let label = label.map(|(name, value)| {
            let label = quoted(format!("{name}={value}"));
            remedy(
                "label a node",
                format!("skep node update --label-add {label} {}", node.name),
            )
        });
        let flags = format!("--constraint-rm {}", quoted(constraint));
        label
            .into_iter()
            .chain([self.update("remove the constraint", &flags)])
            .collect()
    }

    /// Suggests a reservation with which all missing tasks fit on the node.
    fn reserve_less(&self, shortage: Resources, free: Resources) -> Option<Remedy> {
        let tasks = u64::from(self.missing());
        let mut flags = Vec::new();
        if shortage.memory_bytes > 0 {
            let mebibytes = free.memory_bytes / tasks / MEBIBYTE;
            if mebibytes < MEMORY_MEBIBYTES_MIN {
                return None;
            }
            flags.push(format!("--reserve-memory {mebibytes}M"));
        }

        if shortage.cpu_nanos > 0 {
            let nanos = free.cpu_nanos / tasks / CPU_NANOS_STEP * CPU_NANOS_STEP;
            flags.push(format!("--reserve-cpu {}", display_cpus(nanos)));
        }

        Some(self.update("reserve only what is free", &flags.join(" ")))
    }

    /// Returns the number of tasks without a node. It is at least 1, so callers can divide by it.
    fn missing(&self) -> u32 {
        let tasks = self.view.state.tasks_of(self.service.id);
        let unplaced = tasks.filter(|it| it.is_live() && it.placement.node().is_none());
        (unplaced.count() as u32).max(1)
    }
}
