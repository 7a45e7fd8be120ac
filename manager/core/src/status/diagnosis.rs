//! Finds the causes that keep a service from its desired state, for `skep why`.
//!
//! Findings about the service as a whole come first. Then there is one for each cause that affects
//! its slots. They explain the problem that `skep status` reports for the service, and take its
//! kind. `remedies` adds the commands that may help.

mod remedies;

pub(super) use remedies::{remedy, replace_data, use_backup, use_snapshot};

use super::service::{Goal, paused_update, shown_tasks};
use super::task::task as task_view;
use super::{ClusterView, data, network, problems};
use crate::planner::crash_loop;
use crate::planner::pending_reason::{PendingReason, Refusal};
use crate::planner::scheduler::filter;
use crate::state::deployments::{DeploymentStep, StopReason};
use crate::state::{lookup, primaries, volume_groups};
use common::formats::units::display_bytes;
use common::node::resources::{Resources, display_cpus};
use common::node::{Node, NodeState};
use common::service::update::UpdateFailure;
use common::service::{Mode, Service, UPDATE_HOOK_LABEL};
use common::status::problem::{Problem, ProblemKind, Subject};
use common::status::{Diagnosis, Finding, Progress, Remedy, TaskView};
use common::task::{Failure, Slot, Task, TaskState};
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

/// A service whose state is being explained.
struct Examination<'a> {
    view: ClusterView<'a>,
    service: &'a Service,
    remedies: Remedies<'a>,
    /// The kind of the problem that `skep status` reports for it.
    kind: ProblemKind,
}

/// Explains the state of a service. If `slot` is given, the other slots are left out.
pub fn diagnose(view: ClusterView<'_>, service: &Service, slot: Option<Slot>) -> Diagnosis {
    let status = super::service(view, service, Goal::Spec);
    let reported = problems::of_progress(view, service, &status);
    let examination = Examination {
        view,
        service,
        remedies: Remedies {
            view,
            service,
            status: &status,
        },
        kind: reported.map_or(ProblemKind::Notice, |it| it.kind),
    };

    let mut findings = Vec::from_iter(examination.of_service());
    findings.extend(examination.of_rollback());
    findings.extend(examination.of_migration());
    findings.extend(examination.of_clients());
    findings.extend(examination.of_data());

    let histories = histories(view, service);
    let recovered_at = recoveries(view, service);
    for (task, is_converged) in shown_tasks(view, service) {
        if slot.is_some_and(|it| it != task.slot) || service.stop.is_stopped {
            continue;
        }

        let mut failures = histories.get(&task.slot).cloned().unwrap_or_default();
        failures.retain(|it| has_failed(service, it));
        failures.sort_by_key(|it| Reverse((it.status.since.at, it.id)));
        let recovered_at = recovered_at.get(&task.slot).copied();
        failures.retain(|it| Some(it.status.since.at) >= recovered_at);

        if let Some(mut finding) = examination.of_task(task, is_converged, &failures) {
            if let Some(latest) = failures.first() {
                finding.first_failure =
                    first_failure(view, service, &histories[&task.slot], latest);
            }
            add(&mut findings, finding, task_name(view, task));
        }
    }

    // Nodes only seem to be down then, so the other remedies would give up data for nothing.
    if let Some(problem) = problems::of_old_state(view) {
        findings = vec![problem.into()];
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
    let cause = new.problem.text();
    let is_same = |it: &&mut Finding| it.problem.text() == cause && it.nodes == new.nodes;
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

impl Examination<'_> {
    fn problem(&self, summary: impl Into<String>, remedies: Vec<Remedy>) -> Problem {
        let name = &self.service.spec.name;
        let subject = Subject::Service(name.clone());

        Problem {
            remedies,
            ..Problem::new(self.kind, subject, summary, format!("skep why {name}"))
        }
    }

    /// Returns a cause that no task shows: a paused update, zero replicas, or a global service
    /// without a suitable node.
    fn of_service(&self) -> Option<Finding> {
        let service = self.service;
        let status = self.remedies.status;
        let state = self.view.state;

        if service.stop.is_stopped {
            let remedies = Vec::from_iter(self.remedies.start_stack());
            return Some(self.problem("it is stopped", remedies).into());
        }

        if let Progress::Failed { reason, .. } = &status.progress
            && self.kind == ProblemKind::UpdateFailed
        {
            // The remedies take the place of the advice in the status.
            let cause = paused_update(state, service).map_or_else(|| reason.clone(), |it| it.cause);
            return Some(self.problem(cause, self.remedies.of_paused_update()).into());
        }

        if service.spec.mode == (Mode::Replicated { replicas: 0 }) {
            let remedies = vec![self.remedies.start()];
            return Some(self.problem("the service is scaled to 0", remedies).into());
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
        Some(self.without_node(&refusals))
    }

    /// A service can be as desired, and still answer no client.
    fn of_clients(&self) -> Option<Finding> {
        network::problem_of_pause(self.view, self.service)
            .or_else(|| network::problem_of_ports(self.view, self.service))
            .map(Finding::from)
    }

    /// Returns what no task shows: that the data is old, or that its move or failover is stuck.
    fn of_data(&self) -> Vec<Finding> {
        volume_groups::groups(self.view.state)
            .iter()
            .filter(|it| it.services.contains(&self.service.id))
            .flat_map(|it| data::problems(self.view, it))
            .filter(|it| matches!(it.kind, ProblemKind::OldData | ProblemKind::Stalled))
            .map(Finding::from)
            .collect()
    }

    /// After an automatic rollback, the service is as desired, but the user wants to know what
    /// failed.
    fn of_rollback(&self) -> Option<Finding> {
        let failure = problems::recent_rollback(self.view, self.service)?;
        let failed = match failure {
            UpdateFailure::TasksFailed { task, .. } => self.view.state.task(*task),
            UpdateFailure::ImageUnavailable { .. } | UpdateFailure::NoProgress { .. } => None,
        };

        let mut finding = Finding::from(problems::of_rollback(self.service, failure));
        finding.problem.remedies.push(self.remedies.logs());
        finding
            .failures
            .extend(failed.map(|it| task_view(self.view, it)));
        Some(finding)
    }

    fn of_migration(&self) -> Option<Finding> {
        let state = self.view.state;
        let spec = &self.service.spec;
        let deployment = state.deployment(spec.stack.as_ref()?)?;
        let DeploymentStep::Stopped(reason @ StopReason::MigrationFailed(_)) = &deployment.step
        else {
            return None;
        };

        let is_for_service = |job: &&Arc<Service>| {
            job.spec.labels.get(UPDATE_HOOK_LABEL).map(String::as_str) == Some(spec.name.as_str())
        };
        let job = state.jobs_of(deployment).into_iter().find(is_for_service)?;

        let summary = "it still has its previous version, because a migration has failed";
        let problem = self.problem(summary, vec![remedies::explain(&job.spec.name)]);
        Some(problem.because(reason.to_string()).into())
    }

    /// Returns the finding about a slot. `failures` are its failed tasks, the newest first.
    fn of_task(&self, task: &Task, is_converged: bool, failures: &[&Task]) -> Option<Finding> {
        let Examination { view, remedies, .. } = *self;
        let shown = task_view(view, task);
        let failures = if is_converged && shown.state == TaskState::Complete {
            &[]
        } else {
            failures
        };
        let latest_failures = |count| {
            let latest = failures.iter().take(count);
            latest.map(|it| task_view(view, it)).collect()
        };

        let failure = failures
            .first()
            .and_then(|it| Some((*it, it.status.failure.as_ref()?)));
        let node = task.placement.node().and_then(|it| view.state.node(it));
        let down_node = node.filter(|it| it.status.state.is_down() && task.is_live());

        // Each restart waits a moment for reports, which must not hide why the previous task
        // failed.
        let waiting = view.waiting.get(&task.id);
        let waiting = waiting.filter(|it| failure.is_none() || !waits_for_reports(it));

        let problem = match (waiting, down_node, failure) {
            (Some(PendingReason::NoSuitableNode { refusals }), ..) => {
                let mut finding = self.without_node(refusals);
                finding.failures = latest_failures(1);
                finding
                    .problem
                    .remedies
                    .extend(remedies.of_previous_writers(task));
                return Some(finding);
            }
            (Some(PendingReason::Dependencies { .. }), ..) => {
                self.problem(shown.remark, remedies.of_dependencies())
            }
            (Some(PendingReason::PreviousTask { .. }), ..) => {
                self.problem(shown.remark, remedies.of_previous_writers(task))
            }
            (None, Some(node), _) => {
                let volume = primaries::pinning_volume(view.state, task, node.id);
                self.problem(shown.remark, remedies.of_down_node(node, volume.as_ref()))
            }
            (None, None, Some((failed, failure))) => self.of_failure(failed, failure, is_converged),
            (None, None, None) if is_converged && shown.remark.is_empty() => return None,
            (None, None, None) => self.of_activity(task, &shown, is_converged),
        };

        Some(Finding {
            failures: latest_failures(FAILURES_MAX),
            ..Finding::from(problem)
        })
    }

    fn of_failure(&self, failed: &Task, failure: &Failure, is_converged: bool) -> Problem {
        let remedies = self.remedies.of_failure(failed, failure);

        let problem = if failed.is_live() {
            self.problem("unhealthy, but still running", remedies)
        } else if !is_converged {
            self.problem("failed", remedies)
        } else if failure.is_missing_image() {
            // A crash can happen again, but a task that runs has its image.
            self.problem("runs, but an earlier attempt has failed", Vec::new())
        } else {
            self.problem("restarted after a failure", remedies)
        };
        problem.because(failure.to_string())
    }

    /// Says what a task is doing that has neither failed nor waits for the planner.
    fn of_activity(&self, task: &Task, shown: &TaskView, is_converged: bool) -> Problem {
        let activity = if shown.remark.is_empty() {
            shown.state.as_str()
        } else {
            &shown.remark
        };

        // The logs say nothing about a running task's remark, or about a wait for the engine.
        let remedies = if is_converged || self.view.reported.delaying_overload(task).is_some() {
            Vec::new()
        } else {
            self.remedies.of_slow_start(shown.state)
        };

        if shown.node_name.is_empty() {
            return self.problem(activity, remedies);
        }
        let place = format!("on {}", shown.node_name);
        self.problem(place, remedies).because(activity.to_owned())
    }

    fn without_node(&self, refusals: &[(NodeId, Refusal)]) -> Finding {
        let reason = |(node, refusal): &(NodeId, Refusal)| {
            let node = self.view.state.node(*node)?;
            let reason = describe_refusal(self.service, node, refusal);
            Some((node.name.to_string(), reason))
        };

        let problem = self.problem("no suitable node", self.remedies.of_refusals(refusals));
        Finding {
            nodes: refusals.iter().filter_map(reason).collect(),
            ..Finding::from(problem)
        }
    }
}

fn waits_for_reports(reason: &PendingReason) -> bool {
    let PendingReason::NoSuitableNode { refusals } = reason else {
        return false;
    };

    refusals
        .iter()
        .any(|(_, it)| matches!(it, Refusal::VolumesNotReported { .. }))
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
