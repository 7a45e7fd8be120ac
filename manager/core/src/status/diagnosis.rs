//! Finds the causes that keep a service from its desired state, for `skep why`.
//!
//! Findings about the service as a whole come first. Then there is one for each cause that affects
//! its slots. `remedies` adds the commands that may help.

mod remedies;

pub(super) use remedies::{replace_data, use_snapshot};

use super::problems::recent_rollback;
use super::service::{Goal, paused_update, shown_tasks};
use super::task::task as task_view;
use super::{ClusterView, network};
use crate::planner::crash_loop;
use crate::planner::pending_reason::{PendingReason, Refusal};
use crate::planner::scheduler::filter;
use crate::state::deployments::{DeploymentStep, StopReason};
use crate::state::{homes, lookup};
use common::formats::units::display_bytes;
use common::node::resources::{Resources, display_cpus};
use common::node::{Node, NodeState};
use common::service::update::UpdateFailure;
use common::service::{Mode, Service, UPDATE_HOOK_LABEL};
use common::status::{Diagnosis, Finding, Progress, TaskView};
use common::task::{Slot, Task, TaskState};
use common::{NodeId, Timestamp};
use remedies::Remedies;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const FAILURES_MAX: usize = 5;
const FINDINGS_MAX: usize = 10;
/// The failures of a slot are no longer shown once a later task has run for so long.
const RECOVERED_AFTER: Duration = Duration::from_secs(60);

/// Explains the state of a service. If `slot` is given, the other slots are left out.
pub fn diagnose(view: ClusterView<'_>, service: &Service, slot: Option<Slot>) -> Diagnosis {
    let status = super::service(view, service, Goal::Spec);
    let remedies = Remedies {
        view,
        service,
        status: &status,
    };

    let histories = histories(view, service);
    let recovered_at = recoveries(view, service);
    let mut findings: Vec<Finding> = of_service(&remedies).into_iter().collect();
    findings.extend(of_rollback(view, &remedies));
    findings.extend(of_migration(view, &remedies));
    findings.extend(of_clients(view, service));

    for (task, is_converged) in shown_tasks(view, service) {
        if slot.is_some_and(|it| it != task.slot) || service.stop.is_stopped {
            continue;
        }

        let mut failures = histories.get(&task.slot).cloned().unwrap_or_default();
        failures.retain(|it| has_failed(service, it));
        failures.sort_by_key(|it| Reverse((it.status.since.at, it.id)));
        let recovered_at = recovered_at.get(&task.slot).copied();
        failures.retain(|it| Some(it.status.since.at) >= recovered_at);

        if let Some(mut finding) = of_task(view, &remedies, task, is_converged, &failures) {
            if let Some(latest) = failures.first() {
                finding.first_failure =
                    first_failure(view, service, &histories[&task.slot], latest);
            }
            add(&mut findings, finding, task_name(view, task));
        }
    }

    let volumes = super::volume_locations(view, service);
    Diagnosis {
        service: service.spec.name.to_string(),
        status,
        findings,
        volumes,
    }
}

/// Returns the tasks of each slot, oldest first.
fn histories<'a>(view: ClusterView<'a>, service: &Service) -> BTreeMap<Slot, Vec<&'a Task>> {
    let mut histories: BTreeMap<Slot, Vec<&Task>> = BTreeMap::new();
    for task in view.state.tasks_of(service.id) {
        histories.entry(task.slot).or_default().push(task);
    }

    for history in histories.values_mut() {
        history.sort_by_key(|it| (it.created.at, it.id));
    }
    histories
}

/// Returns the first failure of the series that ends with `latest`, if that is another task.
fn first_failure(
    view: ClusterView<'_>,
    service: &Service,
    history: &[&Task],
    latest: &Task,
) -> Option<TaskView> {
    let first = crash_loop::first_failure(service, history, latest)?;
    (first.id != latest.id).then(|| task_view(view, first))
}

/// Returns whether a task that satisfies the current spec has failed.
fn has_failed(service: &Service, task: &Task) -> bool {
    let is_current = service
        .spec
        .task
        .is_satisfied_by(service.task_spec(task.template));
    task.status.failure.is_some() && is_current
}

/// Returns for each slot the start of its last task that has run for long enough.
fn recoveries(view: ClusterView<'_>, service: &Service) -> BTreeMap<Slot, Timestamp> {
    let mut starts = BTreeMap::new();
    for task in view.state.tasks_of(service.id) {
        let end = if task.status.state.is_terminal() {
            task.status.since
        } else {
            view.now
        };
        if let Some(start) = task.ran.filter(|it| end.at.since(*it) >= RECOVERED_AFTER) {
            let latest = starts.entry(task.slot).or_insert(start);
            *latest = start.max(*latest);
        }
    }

    starts
}

fn task_name(view: ClusterView<'_>, task: &Task) -> String {
    let service = lookup::service_name(view.state, task.service);
    match task.slot {
        Slot::Replica(number) => format!("{service}.{number}"),
        Slot::Node(node) => format!("{service}.{}", lookup::node_name(view.state, node)),
    }
}

/// Adds the finding about a task. Tasks with the same cause share one finding.
fn add(findings: &mut Vec<Finding>, new: Finding, task: String) {
    let is_same = |it: &&mut Finding| it.cause == new.cause && it.nodes == new.nodes;
    if let Some(same) = findings.iter_mut().find(is_same) {
        same.tasks.push(task);
        same.failures.extend(new.failures);
        same.failures.sort_by_key(|it| Reverse(it.since.at));
        same.failures.truncate(FAILURES_MAX);

        let first_failures = same
            .first_failure
            .take()
            .into_iter()
            .chain(new.first_failure);
        same.first_failure = first_failures.min_by_key(|it| it.since.at);
    } else if findings.len() < FINDINGS_MAX {
        findings.push(Finding {
            tasks: vec![task],
            ..new
        });
    }
}

/// Returns a cause that no task shows: a paused update, zero replicas, or a global service without
/// a suitable node.
fn of_service(remedies: &Remedies<'_>) -> Option<Finding> {
    let Remedies {
        view,
        service,
        status,
    } = *remedies;
    let state = view.state;

    if service.stop.is_stopped {
        return Some(Finding {
            cause: "its stack is stopped".to_owned(),
            remedies: remedies.start_stack().into_iter().collect(),
            ..Finding::default()
        });
    }

    let is_paused = service
        .update
        .as_ref()
        .is_some_and(|it| it.state.is_paused());
    if let Progress::Failed { reason, .. } = &status.progress
        && is_paused
    {
        // The remedies take the place of the advice in the status.
        let cause =
            paused_update(view.state, service).map_or_else(|| reason.clone(), |it| it.cause);
        return Some(Finding {
            cause,
            remedies: remedies.of_paused_update(),
            ..Finding::default()
        });
    }

    if service.spec.mode == (Mode::Replicated { replicas: 0 }) {
        let cause = "the service is scaled to 0".to_owned();
        return Some(Finding {
            cause,
            remedies: vec![remedies.start()],
            ..Finding::default()
        });
    }

    if !service.spec.mode.is_per_node() || status.desired > 0 {
        return None;
    }

    let refusal = |node: &Node| {
        let unmet = filter::check_constraints(node, &service.spec.task).err();
        let inactive = filter::check_availability(node).err();
        Some((node.id, unmet.or(inactive)?))
    };
    let refusals: Vec<_> = state.nodes().filter_map(|it| refusal(it)).collect();
    Some(without_node(remedies, &refusals))
}

/// A service can be as desired, and still answer no client.
fn of_clients(view: ClusterView<'_>, service: &Service) -> Option<Finding> {
    let problem = network::problem_of_pause(view, service)
        .or_else(|| network::problem_of_ports(view, service))?;

    Some(Finding {
        cause: problem.text(),
        remedies: problem.remedies,
        ..Finding::default()
    })
}

/// After an automatic rollback, the service is as desired, but the user wants to know what failed.
fn of_rollback(view: ClusterView<'_>, remedies: &Remedies<'_>) -> Option<Finding> {
    let trouble = recent_rollback(view, remedies.service)?;

    let failed = match trouble {
        UpdateFailure::TasksFailed { task, .. } => view.state.task(*task),
        UpdateFailure::ImageUnavailable { .. } | UpdateFailure::NoProgress { .. } => None,
    };
    Some(Finding {
        cause: format!("its last update was rolled back: {trouble}"),
        failures: failed.map(|it| task_view(view, it)).into_iter().collect(),
        remedies: vec![remedies.logs()],
        ..Finding::default()
    })
}

fn of_migration(view: ClusterView<'_>, remedies: &Remedies<'_>) -> Option<Finding> {
    let spec = &remedies.service.spec;
    let deployment = view.state.deployment(spec.stack.as_ref()?)?;
    let DeploymentStep::Stopped(reason @ StopReason::MigrationFailed(_)) = &deployment.step else {
        return None;
    };

    let jobs = view.state.jobs_of(deployment);
    let is_for_service = |job: &&Arc<Service>| {
        job.spec.labels.get(UPDATE_HOOK_LABEL).map(String::as_str) == Some(spec.name.as_str())
    };
    let job = jobs.into_iter().find(is_for_service)?;

    Some(Finding {
        cause: format!(
            "it still has its previous version, because a migration has failed: {reason}"
        ),
        remedies: vec![remedies::explain(&job.spec.name)],
        ..Finding::default()
    })
}

/// Returns the finding about a slot. `failures` are its failed tasks, the newest first.
fn of_task(
    view: ClusterView<'_>,
    remedies: &Remedies<'_>,
    task: &Task,
    is_converged: bool,
    failures: &[&Task],
) -> Option<Finding> {
    let shown = task_view(view, task);
    let failures = if is_converged && shown.state == TaskState::Complete {
        &[]
    } else {
        failures
    };

    let failure = failures
        .first()
        .and_then(|it| Some((*it, it.status.failure.as_ref()?)));
    let node = task.placement.node().and_then(|it| view.state.node(it));
    let down_node = node.filter(|it| it.status.state.is_down() && task.is_live());

    // Each restart waits a moment for reports, which must not hide why the previous task failed.
    let waiting = view.waiting.get(&task.id);
    let waiting = waiting.filter(|it| failure.is_none() || !waits_for_reports(it));

    let (cause, remedies) = match (waiting, down_node, failure) {
        (Some(PendingReason::NoSuitableNode { refusals }), ..) => {
            let failures = failures
                .iter()
                .take(1)
                .map(|it| task_view(view, it))
                .collect();

            let mut finding = without_node(remedies, refusals);
            finding.failures = failures;
            finding.remedies.extend(remedies.of_previous_writers(task));
            return Some(finding);
        }
        (Some(PendingReason::Dependencies { .. }), ..) => {
            (shown.remark, remedies.of_dependencies())
        }
        (Some(PendingReason::PreviousTask { .. }), ..) => {
            (shown.remark, remedies.of_previous_writers(task))
        }
        (None, Some(node), _) => {
            let volume = homes::pinning_volume(view.state, task, node.id);
            (shown.remark, remedies.of_down_node(node, volume.as_ref()))
        }
        // A crash can happen again, but a task that runs has its image. So nothing is left to do.
        (None, None, Some((_, failure))) if is_converged && failure.is_missing_image() => (
            format!("runs, but an earlier attempt has failed: {failure}"),
            Vec::new(),
        ),
        (None, None, Some((failed, failure))) => {
            let restart = if is_converged {
                "restarted after a failure"
            } else {
                "failed"
            };
            (
                format!("{restart}: {failure}"),
                remedies.of_failure(failed, failure),
            )
        }
        (None, None, None) if is_converged && shown.remark.is_empty() => return None,
        (None, None, None) => {
            let activity = if shown.remark.is_empty() {
                shown.state.as_str()
            } else {
                &shown.remark
            };
            let cause = if shown.node_name.is_empty() {
                activity.to_owned()
            } else {
                format!("on {}: {activity}", shown.node_name)
            };

            // The logs say nothing about a running task's remark, or about a wait for the engine.
            if is_converged || view.reported.delaying_overload(task).is_some() {
                (cause, Vec::new())
            } else {
                (cause, remedies.of_slow_start(shown.state))
            }
        }
    };

    let failures = failures
        .iter()
        .take(FAILURES_MAX)
        .map(|it| task_view(view, it))
        .collect();
    Some(Finding {
        cause,
        failures,
        remedies,
        ..Finding::default()
    })
}

fn waits_for_reports(reason: &PendingReason) -> bool {
    let PendingReason::NoSuitableNode { refusals } = reason else {
        return false;
    };

    refusals
        .iter()
        .any(|(_, it)| matches!(it, Refusal::VolumesNotReported { .. }))
}

fn without_node(remedies: &Remedies<'_>, refusals: &[(NodeId, Refusal)]) -> Finding {
    let reason = |(node, refusal): &(NodeId, Refusal)| {
        let node = remedies.view.state.node(*node)?;
        Some((
            node.name.to_string(),
            describe_refusal(remedies.service, node, refusal),
        ))
    };

    Finding {
        cause: "no suitable node".to_owned(),
        nodes: refusals.iter().filter_map(reason).collect(),
        remedies: remedies.of_refusals(refusals),
        ..Finding::default()
    }
}

/// Describes a refusal with its details: the amounts that are missing, or why the node is down.
fn describe_refusal(service: &Service, node: &Node, refusal: &Refusal) -> String {
    if let Refusal::Resources { shortage, free } = refusal {
        let amount = |resources: Resources| {
            if shortage.memory_bytes > 0 {
                display_bytes(resources.memory_bytes).to_string()
            } else {
                format!("{} CPUs", display_cpus(resources.cpu_nanos))
            }
        };
        let needed = amount(service.spec.task.reservations);
        let free = amount(*free);
        let total = amount(node.description.resources);
        return format!("{refusal}: needs {needed}, but {free} of {total} are unreserved");
    }

    if let Refusal::Generic { needed, free, .. } = refusal {
        return format!("{refusal}: needs {needed}, but {free} are unreserved");
    }
    // The usual text points to `skep why`.
    if let Refusal::VolumeMissing { volume } = refusal {
        return format!("missing {} (is its disk mounted?)", volume.describe());
    }
    if let (Refusal::Down, NodeState::Down(reason)) = (refusal, &node.status.state) {
        return format!("down: {reason}");
    }

    refusal.to_string()
}
