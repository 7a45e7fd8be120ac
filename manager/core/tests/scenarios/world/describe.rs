//! The planner's changes as text.

use super::World;
use common::TaskId;
use common::service::update::UpdateFailure;
use common::task::{DesiredState, Slot, Task};
use manager_core::features::builders::{self, BuildTarget, Builder, Builders};
use manager_core::planner::reported_state::ReportedState;
use manager_core::state::State;
use manager_core::state::change::{Change, VolumeChange};

impl World {
    pub(super) fn describe(&self, before: &State, change: &Change) -> String {
        let on = |it: &Task| match it.placement.node().and_then(|id| self.state.node(id)) {
            Some(node) => format!(" on {}", node.name),
            None => String::new(),
        };
        match change {
            Change::CreateTask(task) => {
                let image = self
                    .state
                    .task_spec(task)
                    .map(|it| it.container.image.as_given());
                let image = image.filter(|it| *it != "web:1").unwrap_or_default();
                let what = if task.desired == DesiredState::Ready {
                    "prepared"
                } else {
                    "new"
                };
                format!("{}{} {what} {image}", self.name_of(task.id), on(task))
                    .trim_end()
                    .to_owned()
            }
            Change::PlaceTask { task, .. } => {
                let task = self.state.task(*task).expect("a placed task");
                format!("{}{} placed", self.name_of(task.id), on(task))
            }
            Change::RaiseDesired { task, desired } => {
                let old = before.task(*task).expect("a task");
                let name = self.name_in(before, *task);
                format!("{name}{} {}", on(old), desired.as_str().to_lowercase())
            }
            Change::AddImageVolumes { task, paths } => {
                let is_live = self.state.task(*task).is_some_and(|it| it.is_live());
                let remark = if is_live { "" } else { ", and it has to stop" };
                format!(
                    "the image of {} declares {paths:?}{remark}",
                    self.name_of(*task)
                )
            }
            Change::OrphanTask { task } => format!("{} orphaned", self.name_in(before, *task)),
            Change::RemoveTask { task } => format!("{} removed", self.name_in(before, *task)),
            Change::SetUpdateState {
                service,
                state,
                trouble,
                ..
            } => {
                let name = &before.service(*service).expect("a service").spec.name;
                let why = trouble
                    .as_ref()
                    .map_or(String::new(), |it| format!(": {}", without_ids(it)));
                format!("{name} {}{why}", state.as_str())
            }
            Change::RollBackService {
                service,
                from,
                to,
                trouble,
            } => {
                let name = &before.service(*service).expect("a service").spec.name;
                let why = trouble
                    .as_ref()
                    .map_or(String::new(), |it| format!(": {}", without_ids(it)));
                format!("{name} rolled back from {from} to {to}{why}")
            }
            Change::Volume(VolumeChange::Found { volume, node }) => {
                format!(
                    "{volume} found on {}",
                    self.state.node(*node).expect("a node").name
                )
            }
            Change::Volume(VolumeChange::FoundBeforeTask { volume, node }) => {
                format!(
                    "{volume} exists on {}",
                    self.state.node(*node).expect("a node").name
                )
            }
            Change::Volume(VolumeChange::Filled {
                volume, instance, ..
            }) => {
                format!("{volume}#{} has files", instance.0)
            }
            Change::Volume(VolumeChange::NodeReturned { node, .. }) => {
                format!(
                    "{} has returned",
                    self.state.node(*node).expect("a node").name
                )
            }
            Change::Volume(VolumeChange::LeftBehind { task, from }) => {
                let from = &self.state.node(*from).expect("a node").name;
                format!(
                    "{} leaves its anonymous volumes on {from}",
                    self.name_of(*task)
                )
            }
            Change::Volume(VolumeChange::Gone { volume, node }) => {
                format!(
                    "{volume} gone from {}",
                    self.state.node(*node).expect("a node").name
                )
            }
            Change::Standby(_) => "a standby changes".to_owned(),
            Change::Snapshot(_) => "a snapshot changes".to_owned(),
            Change::VolumeOperation(_) => "an operation changes".to_owned(),
            Change::Backup(_) => "the backups change".to_owned(),
            Change::DropService { service } => {
                let name = &before.service(*service).expect("a service").spec.name;
                format!("service {name} dropped")
            }
            Change::Autoscaling { change, .. } => format!("{change:?}"),
            other => panic!("not a change of a planner: {other:?}"),
        }
    }

    pub(super) fn name_of(&self, task: TaskId) -> String {
        self.name_in(&self.state, task)
    }

    pub(super) fn name_in(&self, state: &State, task: TaskId) -> String {
        let Some(task) = state.task(task) else {
            return format!("task {task}");
        };
        let service = state
            .service(task.service)
            .map(|it| it.spec.name.to_string());
        let slot = match task.slot {
            Slot::Replica(number) => number.to_string(),
            Slot::Node(node) => state
                .node(node)
                .map_or("?".to_owned(), |it| it.name.to_string()),
        };
        format!("{}.{slot}", service.unwrap_or_default())
    }
}

/// The nodes that build an image. `on=NODE` is `--build-on`; the other settings are platforms.
pub(super) fn builders(
    state: &State,
    reported: &ReportedState,
    image: &str,
    settings: &[&str],
) -> Vec<String> {
    let platforms = settings.iter().filter(|it| !it.starts_with("on="));
    let target = BuildTarget {
        image: Some(image.parse().expect("an image")),
        platforms: platforms
            .map(|it| it.parse().expect("a platform"))
            .collect(),
        node: settings
            .iter()
            .find_map(|it| it.strip_prefix("on="))
            .map(str::to_owned),
    };
    match builders::choose(state, reported, &target) {
        Ok(Builders { builders, warnings }) => {
            let line = |it: &Builder| {
                let emulated = if it.is_emulated { " (emulated)" } else { "" };
                format!("{} on {}{emulated}", it.platform, it.node_name)
            };
            builders.iter().map(line).chain(warnings).collect()
        }
        Err(error) => vec![error.to_string()],
    }
}

/// Removes the task ID from the message, because IDs are random.
fn without_ids(trouble: &UpdateFailure) -> String {
    let text = trouble.to_string();
    match text.split_once(", such as ") {
        Some((before, after)) => format!("{before}{}", &after[13..]),
        None => text,
    }
}
