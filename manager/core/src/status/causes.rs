//! Which problem follows from which, so that one cause is one entry.

use super::ClusterView;
use crate::planner::pending_reason::{PendingReason, Refusal};
use crate::planner::scheduler::filter;
use crate::state::State;
use crate::state::volume_groups::{self, VolumeGroup};
use common::NodeId;
use common::service::Service;
use common::status::problem::{Problem, ProblemId, ProblemKind, Severity, Subject};
use common::task::{DesiredState, Task, TaskState};
use std::collections::BTreeMap;

/// A longer chain of causes is a cycle, as among services that depend on each other.
const CHAIN_MAX: usize = 16;

/// The problems that exist, each with its direct cause.
type Causes = BTreeMap<ProblemId, Option<ProblemId>>;

/// Returns the problem that the node has if it is down.
pub(super) fn node_down(state: &State, node: NodeId) -> Option<ProblemId> {
    let node = state.node(node).filter(|it| it.status.state.is_down())?;
    Some(ProblemId {
        kind: ProblemKind::NodeDown,
        subject: Subject::Node(node.name.clone()),
    })
}

/// Finds the causes of missing replicas, and then replaces each cause by the first of its chain.
pub(super) fn link(view: ClusterView<'_>, groups: &[VolumeGroup], problems: &mut [Problem]) {
    let mut causes: Causes = problems
        .iter()
        .map(|it| (it.id(), it.caused_by.clone()))
        .collect();

    for problem in problems
        .iter()
        .filter(|it| it.kind == ProblemKind::ReplicasMissing)
    {
        let service = problem
            .subject
            .service()
            .and_then(|it| view.state.service_named(it.as_str()));
        let cause = service.and_then(|it| of_service(view, groups, &causes, it));
        causes.insert(problem.id(), cause);
    }

    for problem in problems {
        problem.caused_by = first_cause(&causes, &problem.id());

        // A move stops its tasks on purpose.
        if problem
            .caused_by
            .as_ref()
            .is_some_and(|it| it.kind == ProblemKind::Progressing)
        {
            problem.severity = Severity::Progress;
        }
    }
}

/// A chain ends before a suspected cause that turns out not to exist.
fn first_cause(causes: &Causes, effect: &ProblemId) -> Option<ProblemId> {
    let cause_of = |id: &ProblemId| {
        causes
            .get(id)?
            .as_ref()
            .filter(|it| causes.contains_key(it))
    };

    let mut cause = cause_of(effect)?;
    for _ in 0..CHAIN_MAX {
        match cause_of(cause) {
            Some(earlier) => cause = earlier,
            None => return Some(cause.clone()),
        }
    }
    None
}

/// Returns `None` if a task is missing for a reason that no other problem has.
fn of_service(
    view: ClusterView<'_>,
    groups: &[VolumeGroup],
    causes: &Causes,
    service: &Service,
) -> Option<ProblemId> {
    let runs = |task: &Task| task.status.state == TaskState::Running && view.is_on_up_node(task);
    let missing = view
        .state
        .tasks_of(service.id)
        .filter(|it| it.desired <= DesiredState::Running && !runs(it));

    let of_task = |task: &Task| {
        of_data(view.state, groups, causes, task)
            .or_else(|| node_down(view.state, task.placement.node()?))
            .or_else(|| of_wait(view, causes, service, task))
    };
    let found: Option<Vec<ProblemId>> = missing.map(|it| of_task(it)).collect();
    found?.into_iter().min()
}

fn of_data(
    state: &State,
    groups: &[VolumeGroup],
    causes: &Causes,
    task: &Task,
) -> Option<ProblemId> {
    let group = groups.iter().find(|group| {
        group.services.contains(&task.service)
            && !volume_groups::tied_mounts(state, task, &group.volumes).is_empty()
    })?;

    let kinds = match state.stopping_operation(group.name()) {
        Some(_) => [ProblemKind::Stalled, ProblemKind::Progressing],
        None => [ProblemKind::FailoverPossible, ProblemKind::DataMissing],
    };
    find(causes, kinds, &Subject::Volume(group.name().clone()))
        .or_else(|| node_down(state, group.primary))
}

fn of_wait(
    view: ClusterView<'_>,
    causes: &Causes,
    service: &Service,
    task: &Task,
) -> Option<ProblemId> {
    let state = view.state;

    match view.waiting.get(&task.id)? {
        PendingReason::NoSuitableNode { refusals } => {
            // A task that has waited before the node failed has another reason.
            let down = refusals.iter().filter(|(_, it)| *it == Refusal::Down);
            let node = down.filter_map(|(id, _)| state.node(*id)).find(|node| {
                (service.updated.at..=task.created.at).contains(&node.status.since.at)
                    && filter::check_constraints(node, &service.spec.task).is_ok()
            })?;
            node_down(state, node.id)
        }
        PendingReason::Dependencies { .. } => {
            let kinds = [ProblemKind::CrashLoop, ProblemKind::ReplicasMissing];
            let mut dependencies = service.spec.depends_on.iter();
            dependencies.find_map(|it| find(causes, kinds, &Subject::Service(it.service.clone())))
        }
        PendingReason::PreviousTask { node, .. } => {
            node_down(state, state.node_named(node.as_ref()?.as_str())?.id)
        }
    }
}

fn find(causes: &Causes, kinds: [ProblemKind; 2], subject: &Subject) -> Option<ProblemId> {
    let ids = kinds.map(|kind| ProblemId {
        kind,
        subject: subject.clone(),
    });
    ids.into_iter().find(|it| causes.contains_key(it))
}
