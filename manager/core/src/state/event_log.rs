//! The event log: which changes are worth an entry, and how many entries are kept. Each manager
//! derives it from the changes, so it needs no writes of its own.

use crate::state::alerts::AlertChange;
use crate::state::autoscaling::AutoscalingChange;
use crate::state::backups::{BackupChange, BackupPart};
use crate::state::change::{Change, ConfigChange, NetworkChange, VolumeChange};
use crate::state::compose_takeovers::{TakeoverChange, TakeoverStep};
use crate::state::dashboard::DashboardChange;
use crate::state::deployments::{DeploymentChange, DeploymentStep};
use crate::state::domains::DomainChange;
use crate::state::git::GitChange;
use crate::state::rebalancing::RebalancingChange;
use crate::state::restore_points::PointChange;
use crate::state::schedule::ScheduleChange;
use crate::state::snapshots::SnapshotChange;
use crate::state::standbys::StandbyChange;
use crate::state::thefts::TheftChange;
use crate::state::volume_groups::main_volume;
use crate::state::volume_operations::{OperationChange, OperationKind};
use crate::state::{State, lookup};
use common::cluster::event::{ClusterEvent, ObjectKind};
use common::config::{ConfigKind, ConfigObject};
use common::node::{Availability, NodeSpec, NodeState, Role};
use common::service::Service;
use common::service::update::{UpdateFailure, UpdateState};
use common::service::{Mode, ServiceSpec};
use common::task::{Observation, TaskState};
use common::time::calendar::rfc3339;
use common::volume::VolumeName;
use common::volume::replication::RestoreSource;
use common::volume::standby::StandbyPolicy;
use common::{Name, NetworkId, NodeId, ServiceId, TaskId, Version};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::collections::VecDeque;
use std::sync::Arc;

/// The length of each of the two lists of events.
const EVENTS_MAX: usize = 500;
const DETAIL_BYTES_MAX: usize = 200;

type Events = Arc<VecDeque<Arc<ClusterEvent>>>;

/// The recent events of the cluster, for `skep events`. It has two lists, so that a crash loop does
/// not displace the changes of users.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct EventLog {
    of_tasks: Events,
    of_others: Events,
}

/// An event whose change may still be refused.
pub(super) struct Entry {
    kind: ObjectKind,
    action: &'static str,
    name: String,
    id: Option<u64>,
    detail: String,
    node: String,
    /// The event can repeat without a user's command. It is kept with the events of tasks, where it
    /// cannot displace the changes of users.
    is_frequent: bool,
    /// The change may replace the spec with this number.
    replaces: Option<(ServiceId, u32)>,
}

impl State {
    /// Returns the events of later versions than this one, oldest first.
    pub fn events_after(&self, version: Version) -> Vec<&ClusterEvent> {
        let EventLog {
            of_tasks,
            of_others,
        } = &self.tables.events;
        let all = of_others.iter().chain(of_tasks.iter()).map(|it| &**it);
        let mut events: Vec<&ClusterEvent> = all.filter(|it| it.version > version).collect();
        events.sort_by_key(|it| it.version);
        events
    }

    pub(super) fn record(&mut self, entry: Entry, author: &str) {
        // If the change has given a service a new spec, the user is the author of that spec.
        if let Some((id, number)) = entry.replaces
            && let Some(service) = self.tables.services.get_mut(&id)
            && service.number != number
        {
            author.clone_into(&mut Arc::make_mut(service).author);
        }

        let mut detail = entry.detail;
        detail.truncate(detail.floor_char_boundary(DETAIL_BYTES_MAX));
        detail.shrink_to_fit();
        let event = ClusterEvent {
            version: self.version(),
            stamp: self.clock(),
            kind: entry.kind,
            action: entry.action.to_owned(),
            // An object that the change has created had no ID before it.
            id: entry.id.or_else(|| id_of(self, entry.kind, &entry.name)),
            name: entry.name,
            author: author.to_owned(),
            detail,
            node: entry.node,
        };

        let log = &mut self.tables.events;
        let list = if entry.is_frequent {
            &mut log.of_tasks
        } else {
            &mut log.of_others
        };

        let events = Arc::make_mut(list);
        if events.len() == EVENTS_MAX {
            events.pop_front();
        }
        events.push_back(Arc::new(event));
    }
}

fn entry(kind: ObjectKind, action: &'static str, name: impl ToString) -> Entry {
    Entry {
        kind,
        action,
        name: name.to_string(),
        id: None,
        detail: String::new(),
        node: String::new(),
        is_frequent: kind == ObjectKind::Task,
        replaces: None,
    }
}

impl Entry {
    fn frequent(self) -> Entry {
        Entry {
            is_frequent: true,
            ..self
        }
    }

    fn with(self, detail: impl ToString) -> Entry {
        Entry {
            detail: detail.to_string(),
            ..self
        }
    }
}

/// Returns the event for a change, if it is worth one. `state` is the one before the change.
/// Details never contain values of variables or labels.
pub(super) fn describe(state: &State, change: &Change) -> Option<Entry> {
    let entry = of_change(state, change)?;
    let id = entry.id.or_else(|| id_of(state, entry.kind, &entry.name));
    Some(Entry { id, ..entry })
}

fn id_of(state: &State, kind: ObjectKind, name: &str) -> Option<u64> {
    match kind {
        ObjectKind::Service => Some(state.service_named(name)?.id.0),
        ObjectKind::Node => Some(state.node_named(name)?.id.0),
        // The name of these is not unique, so their entries have the ID from the start.
        ObjectKind::Network | ObjectKind::Config | ObjectKind::Secret => None,
        ObjectKind::Alert
        | ObjectKind::Cluster
        | ObjectKind::Domain
        | ObjectKind::Registry
        | ObjectKind::Stack
        | ObjectKind::Task
        | ObjectKind::Volume => None,
    }
}

fn of_change(state: &State, change: &Change) -> Option<Entry> {
    use ObjectKind::{Cluster, Node, Registry, Service, Stack};
    Some(match change {
        Change::InitCluster(cluster) => entry(Cluster, "create", cluster.id),
        Change::SetJoinSecret { role, .. } => entry(Cluster, "rotate", "join-token").with(role),
        Change::RotateCa { .. } => entry(Cluster, "rotate", "ca"),
        Change::Theft(TheftChange::Report { .. }) => entry(Cluster, "report", "theft"),
        Change::Theft(TheftChange::ReplaceKeys { .. }) => entry(Cluster, "rotate", "stolen keys"),
        Change::SetUnlockKey { key } => {
            let detail = if key.is_some() { "new key" } else { "off" };
            entry(Cluster, "update", "autolock").with(detail)
        }
        Change::SetLogin { registry, login } => {
            let action = if login.is_some() { "login" } else { "logout" };
            entry(Registry, action, registry)
        }
        Change::Config(change) => of_config(state, change)?,
        Change::Network(change) => of_network(state, change)?,
        Change::Volume(change) => of_volume(state, change)?,
        Change::Standby(change) => of_standby(state, change)?,
        Change::Snapshot(change) => of_snapshot(state, change)?,
        Change::VolumeOperation(change) => of_volume_operation(state, change)?,
        Change::Backup(change) => of_backup(change)?,
        Change::AddNode(node) => entry(Node, "join", &node.name).with(node.spec.role),
        Change::SetNodeSpec { node, spec, .. } => of_node_spec(state, *node, spec)?,
        Change::SetNodeState {
            node, state: new, ..
        } => of_node_state(state, *node, new)?,
        Change::RemoveNode { node, .. } => entry(Node, "remove", lookup::node_name(state, *node)),
        Change::CreateService { id, spec } => {
            let created = entry(Service, "create", &spec.name).with(image(spec));
            Entry {
                replaces: Some((*id, 0)),
                ..created
            }
        }
        Change::SetServiceSpec { service, spec, .. } => of_service_spec(state, *service, spec)?,
        Change::RollBackService {
            service,
            from,
            to,
            trouble,
        } => {
            let reason = trouble
                .as_ref()
                .map_or(String::new(), |it| format!(": {it}"));
            let rollback = entry(Service, "rollback", lookup::service_name(state, *service));
            let rollback = rollback.with(format!("to version {to}{reason}"));
            Entry {
                replaces: Some((*service, *from)),
                ..rollback
            }
        }
        Change::SetUpdateState {
            service,
            state: new,
            trouble,
            ..
        } => of_update(
            lookup::service_name(state, *service),
            *new,
            trouble.as_ref(),
        )?,
        Change::AddImageVolumes { .. } => return None,
        Change::SetStopped {
            service,
            is_stopped,
        } => {
            let action = if *is_stopped { "stop" } else { "start" };
            entry(Service, action, lookup::service_name(state, *service))
        }
        Change::RemoveService { service, .. } => {
            entry(Service, "remove", lookup::service_name(state, *service))
        }
        Change::RecordStack {
            stack,
            restored: None,
            ..
        } => entry(Stack, "deploy", stack),
        Change::RecordStack {
            stack,
            restored: Some(to),
            ..
        } => entry(Stack, "rollback", stack).with(format!("to version {to}")),
        Change::Autoscaling { service, change } => of_autoscaling(state.service(*service)?, change),
        Change::Schedule { service, change } => of_schedule(state.service(*service)?, change)?,
        Change::Rebalancing { service, change } => {
            of_rebalancing(state, state.service(*service)?, change)?
        }
        Change::ComposeTakeover { stack, change } => of_takeover(stack, change)?,
        Change::RestorePoint { stack, change } => of_restore_point(stack, *change)?,
        Change::Git(change) => of_git(change)?,
        Change::Deployment { stack, change, .. } => of_deployment(stack, change)?,
        Change::AddFloatingAddress(it) => entry(Cluster, "add-address", it.address.to_string()),
        Change::RemoveFloatingAddress(it) => entry(Cluster, "remove-address", it.to_string()),
        Change::Domain(change) => of_domain(change)?,
        Change::Dashboard(change) => of_dashboard(change)?,
        Change::Alert(change) => of_alert(change)?,
        Change::ObserveTask {
            task,
            node,
            observed,
        } => of_failure(state, *task, *node, observed)?,
        Change::DescribeNode { .. }
        | Change::DropService { .. }
        | Change::CreateTask(_)
        | Change::PlaceTask { .. }
        | Change::RaiseDesired { .. }
        | Change::OrphanTask { .. }
        | Change::RemoveTask { .. }
        | Change::RevokeCertificates { .. }
        | Change::SetPeerKey { .. } => return None,
    })
}

fn of_dashboard(change: &DashboardChange) -> Option<Entry> {
    let event = |action| entry(ObjectKind::Cluster, action, "dashboard");

    Some(match change {
        DashboardChange::Start(_) => event("start"),
        DashboardChange::Configure(_) => event("update"),
        DashboardChange::Stop => event("stop"),
        DashboardChange::Invite(login) if login.is_read_only => event("login").with("read-only"),
        DashboardChange::Invite(_) => event("login"),
        DashboardChange::LogOut { .. } => event("logout"),
        DashboardChange::LogIn { .. } => return None,
    })
}

fn image(spec: &ServiceSpec) -> &str {
    let image = spec.task.container.image.as_given();
    image.split_once('@').map_or(image, |(name, _)| name)
}

fn of_config(state: &State, change: &ConfigChange) -> Option<Entry> {
    let (action, config): (_, &ConfigObject) = match change {
        ConfigChange::Create(config) => ("create", config),
        ConfigChange::SetLabels { config, .. } => ("update", state.config(*config)?),
        ConfigChange::Remove { config } => ("remove", state.config(*config)?),
    };
    let kind = match config.kind() {
        ConfigKind::Config => ObjectKind::Config,
        ConfigKind::Secret => ObjectKind::Secret,
        // They are a detail of a deployment, which has events of its own.
        ConfigKind::Files | ConfigKind::InitialData | ConfigKind::Variables => return None,
    };
    Some(Entry {
        id: Some(config.id.0),
        ..entry(kind, action, &config.name)
    })
}

fn of_network(state: &State, change: &NetworkChange) -> Option<Entry> {
    let name_of = |id: &NetworkId| state.network(*id).map(|it| &it.spec.name);
    let (action, id, name) = match change {
        NetworkChange::Create { id, spec, .. } => ("create", id, &spec.name),
        NetworkChange::Set { network, spec, .. } => ("update", network, &spec.name),
        NetworkChange::Remove { network } => ("remove", network, name_of(network)?),
    };
    Some(Entry {
        id: Some(id.0),
        ..entry(ObjectKind::Network, action, name)
    })
}

fn of_volume(state: &State, change: &VolumeChange) -> Option<Entry> {
    let event = |action, volume| entry(ObjectKind::Volume, action, volume);
    let name_of = |node: &NodeId| lookup::node_name(state, *node);

    Some(match change {
        VolumeChange::Create { volume, .. } => event("create", volume),
        VolumeChange::Remove { volume, nodes } => {
            let names: Vec<String> = nodes.iter().map(name_of).collect();
            event("remove", volume).with(format!("on {}", names.join(", ")))
        }
        VolumeChange::Forget { volume, .. } => event("forget", volume),
        VolumeChange::SetPrimary { volume, primary } => {
            event("update", volume).with(format!("primary {}", name_of(&primary.node)))
        }
        VolumeChange::FoundBeforeTask { volume, node } => {
            event("find", volume).with(format!("existing data on {}", name_of(node)))
        }
        VolumeChange::NodeReturned { node, .. } => entry(ObjectKind::Node, "return", name_of(node))
            .with("it has the volumes of its earlier membership"),
        VolumeChange::LeftBehind { task, from } => {
            let task = lookup::slot_name(state, state.task(*task)?);
            let detail = format!(
                "without its anonymous volumes, which stay on {}",
                name_of(from)
            );
            entry(ObjectKind::Task, "move", task).with(detail)
        }
        VolumeChange::Adopt {
            volume,
            service,
            target,
        } => entry(ObjectKind::Volume, "update", volume).with(format!("is {target} of {service}")),
        VolumeChange::AcceptWriter { service, container } => {
            entry(ObjectKind::Service, "update", service)
                .with(format!("shares its data with the container {container}"))
        }
        VolumeChange::DeployedOn { .. }
        | VolumeChange::Found { .. }
        | VolumeChange::Filled { .. }
        | VolumeChange::Gone { .. } => {
            return None;
        }
    })
}

/// Returns `None` without volumes. A change is described before it is checked.
fn of_group(action: &'static str, volumes: &BTreeSet<VolumeName>) -> Option<Entry> {
    volumes.first()?;
    Some(entry(ObjectKind::Volume, action, main_volume(volumes)))
}

fn of_standby(state: &State, change: &StandbyChange) -> Option<Entry> {
    let name_of = |node: NodeId| lookup::node_name(state, node);
    let describe = |policy: &Option<StandbyPolicy>| match policy {
        Some(policy) => policy.to_string(),
        None => "no policy for standbys".to_owned(),
    };

    Some(match change {
        StandbyChange::Create { volumes, node, .. } => {
            of_group("standby", volumes)?.with(format!("on {}", name_of(*node)))
        }
        StandbyChange::Retire(id) => {
            let standby = state.standby(*id)?;
            let detail = format!("the standby on {}, as snapshot {id}", name_of(standby.node));
            of_group("retire", &standby.volumes)?.with(detail)
        }
        StandbyChange::SetVolumePolicy { volume, policy } => {
            entry(ObjectKind::Volume, "update", volume).with(describe(policy))
        }
        StandbyChange::SetDefaultPolicy(policy) => {
            entry(ObjectKind::Cluster, "update", "volumes").with(describe(policy))
        }
        StandbyChange::Configure { .. }
        | StandbyChange::SetBehind { .. }
        | StandbyChange::OrderLeases { .. }
        | StandbyChange::ConfirmLeases { .. } => return None,
    })
}

fn of_snapshot(state: &State, change: &SnapshotChange) -> Option<Entry> {
    let id = match change {
        SnapshotChange::Remove(id) => id,
        SnapshotChange::Request { .. }
        | SnapshotChange::Archive { .. }
        | SnapshotChange::Record { .. }
        | SnapshotChange::Drop { .. } => return None,
    };

    let snapshot = state.snapshot(*id)?;
    let node = lookup::node_name(state, snapshot.node);
    let detail = format!("snapshot {id} on {node} ({})", snapshot.kind);
    Some(of_group("remove", &snapshot.volumes)?.with(detail))
}

fn of_volume_operation(state: &State, change: &OperationChange) -> Option<Entry> {
    let name_of = |node: NodeId| lookup::node_name(state, node);

    Some(match change {
        OperationChange::Start {
            kind,
            volumes,
            target,
            ..
        } => {
            let target = name_of(*target);
            let way = || {
                Some(format!(
                    "from {} to {target}",
                    name_of(state.common_primary(volumes)?)
                ))
            };
            match kind {
                OperationKind::Move => of_group("move", volumes)?.with(way()?),
                OperationKind::Failover(_) => of_group("failover", volumes)?.with(way()?),
                OperationKind::Restore(restore) => {
                    let source = match &restore.source {
                        RestoreSource::Snapshot(id) => format!("snapshot {id}"),
                        RestoreSource::Backup(id) => format!("backup {id:.8}"),
                    };
                    of_group("restore", volumes)?.with(format!("{source} on {target}"))
                }
            }
        }
        OperationChange::Complete { id, .. } => {
            let operation = state.volume_operation(*id)?;
            let detail = format!("primary {}", name_of(operation.target));
            of_group("complete", &operation.volumes)?.with(detail)
        }
        OperationChange::Abort { id, reason, .. } => {
            of_group("abort", &state.volume_operation(*id)?.volumes)?.with(reason)
        }
        OperationChange::AcceptLoss { volumes, .. } => {
            of_group("accept", volumes)?.with("the live data, with whatever it lacks")
        }
        OperationChange::GiveUpDrain(node) => entry(ObjectKind::Node, "abort", name_of(*node))
            .with("the drain: it has got other data"),
        OperationChange::Advance { .. } | OperationChange::RequestDrain(_) => return None,
    })
}

/// The text of a failure is left out, because it can contain the names of files.
fn of_backup(change: &BackupChange) -> Option<Entry> {
    match change {
        BackupChange::Configure(settings) => {
            let location = settings.repository.location.to_string();
            Some(entry(ObjectKind::Cluster, "update", "backups").with(location))
        }
        BackupChange::EndPart { part, result, .. } => {
            let event = match part {
                BackupPart::Volumes(volume) => entry(ObjectKind::Volume, "backup", volume),
                BackupPart::State => entry(ObjectKind::Cluster, "backup", "state"),
                BackupPart::Check | BackupPart::Cleanup => return None,
            };
            match (&result.snapshot, &result.failure) {
                (Some(snapshot), _) => Some(event.with(format!("snapshot {:.8}", snapshot.id))),
                (None, Some(_)) => Some(event.with("failed")),
                (None, None) => None,
            }
        }
        BackupChange::Start
        | BackupChange::Retry
        | BackupChange::StartForRestorePoints
        | BackupChange::Checked { .. }
        | BackupChange::MarkLost(_)
        | BackupChange::MarkFound(_) => None,
    }
}

fn of_node_spec(state: &State, node: NodeId, new: &NodeSpec) -> Option<Entry> {
    let node = state.node(node)?;

    let action = if new.role != node.spec.role {
        match new.role {
            Role::Manager => "promote",
            Role::Worker => "demote",
        }
    } else if new.availability != node.spec.availability {
        match new.availability {
            Availability::Active => "activate",
            Availability::Pause | Availability::Drain => new.availability.as_str(),
        }
    } else {
        "update"
    };
    Some(entry(ObjectKind::Node, action, &node.name))
}

fn of_node_state(state: &State, node: NodeId, new: &NodeState) -> Option<Entry> {
    let name = &state.node(node).filter(|it| it.status.state != *new)?.name;
    match new {
        NodeState::Joining => None,
        NodeState::Ready => Some(entry(ObjectKind::Node, "ready", name)),
        NodeState::Down(reason) => Some(entry(ObjectKind::Node, "down", name).with(reason)),
    }
}

fn of_service_spec(state: &State, id: ServiceId, new: &ServiceSpec) -> Option<Entry> {
    let service = state.service(id)?;
    let old = &service.spec;
    let mut details = Vec::new();

    if let (Mode::Replicated { replicas: from }, Mode::Replicated { replicas: to }) =
        (old.mode, new.mode)
        && from != to
    {
        details.push(format!("replicas {from} -> {to}"));
    }
    if image(old) != image(new) {
        details.push(format!("image {} -> {}", image(old), image(new)));
    }

    let is_scaled_only = old != new && old.equals_except_mode(new);
    let action = if is_scaled_only { "scale" } else { "update" };
    let changed = entry(ObjectKind::Service, action, &new.name).with(details.join(", "));
    Some(Entry {
        replaces: Some((id, service.number)),
        ..changed
    })
}

fn of_update(service: String, state: UpdateState, reason: Option<&UpdateFailure>) -> Option<Entry> {
    let (action, detail) = match state {
        UpdateState::Updating | UpdateState::RollingBack => return None,
        UpdateState::Completed => ("complete", "the update has completed".to_owned()),
        UpdateState::RolledBack => ("complete", "the rollback has completed".to_owned()),
        UpdateState::Paused | UpdateState::RollbackPaused => {
            ("pause", reason.map(ToString::to_string).unwrap_or_default())
        }
    };
    Some(entry(ObjectKind::Service, action, service).with(detail))
}

fn of_autoscaling(service: &Service, change: &AutoscalingChange) -> Entry {
    let event = |action| entry(ObjectKind::Service, action, &service.spec.name);
    match change {
        AutoscalingChange::Scale {
            from, to, reason, ..
        } => {
            let scaled = event("autoscale").frequent();
            if from == to {
                scaled.with(reason)
            } else {
                scaled.with(format!("replicas {from} -> {to}: {reason}"))
            }
        }
        AutoscalingChange::Pause => event("pause").with("autoscaling"),
        AutoscalingChange::Resume => event("resume").with("autoscaling"),
    }
}

fn of_schedule(service: &Service, change: &ScheduleChange) -> Option<Entry> {
    let event = |action| entry(ObjectKind::Service, action, &service.spec.name);
    Some(match change {
        ScheduleChange::Tick {
            missed: Some(missed),
            ..
        } => {
            let since = rfc3339(missed.gap.first);
            event("miss").with(format!("missed runs since {since}: {}", missed.count))
        }
        ScheduleChange::Tick { run: Some(due), .. } | ScheduleChange::RunInGap { due } => {
            event("due").frequent().with(rfc3339(*due))
        }
        ScheduleChange::Tick { .. } => return None,
        ScheduleChange::RunNow => event("run"),
        ScheduleChange::EndRun { number, failure } => match failure {
            None => event("succeed").frequent().with(format!("run {number}")),
            Some(failure) => event("fail")
                .frequent()
                .with(format!("run {number}: {failure}")),
        },
        ScheduleChange::Pause => event("pause").with("schedule"),
        ScheduleChange::Resume => event("resume").with("schedule"),
    })
}

fn of_rebalancing(state: &State, service: &Service, change: &RebalancingChange) -> Option<Entry> {
    let event = |action| entry(ObjectKind::Service, action, &service.spec.name);
    Some(match change {
        RebalancingChange::StartMove(task_move) => {
            let old = state.task(task_move.old)?;
            let new = state.task(task_move.new)?;
            let slot = lookup::slot_name(state, old);
            let from = lookup::node_name(state, old.placement.node()?);
            let to = lookup::node_name(state, new.placement.node()?);
            event("rebalance").with(format!("{slot} from {from} to {to}"))
        }
        RebalancingChange::EndMove {
            failure: Some(failure),
        } => event("fail")
            .frequent()
            .with(format!("cannot move {failure}")),
        RebalancingChange::EndMove { failure: None } => return None,
    })
}

/// The start of a rollout is in the log as the new version of the stack.
fn of_deployment(stack: &Name, change: &DeploymentChange) -> Option<Entry> {
    let event = |action| entry(ObjectKind::Stack, action, stack);

    match change {
        DeploymentChange::Start { jobs, .. } if !jobs.is_empty() => Some(event("migrate")),
        DeploymentChange::Start {
            step: DeploymentStep::DataRollback(rollback),
            ..
        } => Some(event("restore").with(format!("the data of version {}", rollback.stack_version))),
        DeploymentChange::Stop { reason, .. } => Some(event("stop").with(reason)),
        DeploymentChange::Start { .. } | DeploymentChange::RollOut(_) => None,
    }
}

fn of_restore_point(stack: &Name, change: PointChange) -> Option<Entry> {
    let action = match change {
        PointChange::Begin => return None,
        PointChange::Finish { .. } => "save",
        PointChange::Skip => "skip",
    };
    Some(entry(ObjectKind::Stack, action, stack).with("snapshot before the upgrade"))
}

fn of_domain(change: &DomainChange) -> Option<Entry> {
    let event = |action, name: &str| entry(ObjectKind::Domain, action, name);

    Some(match change {
        DomainChange::Configure { .. } => event("update", "settings"),
        DomainChange::Issued { name, certificate } => {
            let until = rfc3339(certificate.expires);
            event("certify", name.as_str()).with(format!("by {} until {until}", certificate.issuer))
        }
        DomainChange::OrderFailed { name, failure } => Entry {
            is_frequent: true,
            ..event("fail", name.as_str()).with(&failure.reason)
        },
        DomainChange::Retry { name } => event("retry", name.as_str()),
        DomainChange::SetAccount(_)
        | DomainChange::SetLocalCa(_)
        | DomainChange::OrderOpened { .. }
        | DomainChange::ClearFailure { .. }
        | DomainChange::SetLogins { .. }
        | DomainChange::SuggestRenewal { .. }
        | DomainChange::Forget { .. } => return None,
    })
}

fn of_alert(change: &AlertChange) -> Option<Entry> {
    let event = |action, name: &str| entry(ObjectKind::Alert, action, name);
    Some(match change {
        AlertChange::SetReceiver {
            name,
            receiver: Some(_),
        } => event("create", name.as_str()),
        AlertChange::SetReceiver {
            name,
            receiver: None,
        } => event("remove", name.as_str()),
        AlertChange::Fire { cause, text, .. } => event("fire", cause.0.as_str()).with(text),
        AlertChange::Resolve { cause } => event("resolve", cause.0.as_str()).with(&cause.1),
        AlertChange::SetUpdateCheck { is_on } => {
            event("update", "updates").with(if *is_on { "on" } else { "off" })
        }
        AlertChange::Delivered { .. } | AlertChange::UpdatesChecked { .. } => return None,
    })
}

fn of_failure(state: &State, task: TaskId, node: NodeId, observed: &Observation) -> Option<Entry> {
    let failure = observed.failure.as_ref()?;
    let keeps_running = observed.state == TaskState::Running;

    let task = state.task(task)?;
    // The exit code of a task that was stopped is no failure.
    if !task.is_live() {
        return None;
    }

    let name = lookup::slot_name(state, task);
    let node = lookup::node_name(state, node);
    let detail = format!("on {node}: {failure}");
    let action = if keeps_running { "unhealthy" } else { "fail" };
    Some(Entry {
        node,
        ..entry(ObjectKind::Task, action, name).with(detail)
    })
}

fn of_takeover(stack: &Name, change: &TakeoverChange) -> Option<Entry> {
    let event = |action| entry(ObjectKind::Stack, action, stack);

    match change {
        TakeoverChange::Begin(_) => Some(event("take-over").with("from Docker Compose")),
        TakeoverChange::Continue {
            step: Some(TakeoverStep::GivenBack { reason }),
            ..
        } => Some(event("give-back").with(reason)),
        TakeoverChange::Continue { .. } => None,
    }
}

fn of_git(change: &GitChange) -> Option<Entry> {
    match change {
        GitChange::Follow { source, .. } => Some(entry(ObjectKind::Stack, "follow", source)),
        GitChange::Unfollow(source) => Some(entry(ObjectKind::Stack, "unfollow", source)),
        GitChange::Deployed { stack, origin } => {
            Some(entry(ObjectKind::Stack, "commit", stack).with(&origin.commit))
        }
        GitChange::RequireNoPause(_) | GitChange::Checked { .. } => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_of_tasks_do_not_displace_other_events() {
        let mut state = State::default();
        state.skip_to(Version(1));
        state.record(entry(ObjectKind::Node, "drain", "rasp1"), "pi@rasp1");
        for number in 2..1_000 {
            state.skip_to(Version(number));
            state.record(
                entry(ObjectKind::Task, "fail", "web.1").with("ä".repeat(500)),
                "",
            );
        }
        let events = state.events_after(Version(0));
        assert_eq!(events.len(), EVENTS_MAX + 1);
        assert_eq!(
            (&*events[0].action, &*events[0].author),
            ("drain", "pi@rasp1")
        );
        assert_eq!(
            (events[1].version, events[1].detail.len()),
            (Version(500), DETAIL_BYTES_MAX)
        );
        assert_eq!(state.events_after(Version(997)).len(), 2);
    }
}
