//! Running tasks that see other files than they should: their disk was mounted, unmounted or
//! unplugged after their start, or the data that they read has moved to another node.

use super::ClusterView;
use crate::state::homes::{self, Tie};
use crate::state::lookup::slot_name;
use common::formats::text::one_line;
use common::node::Node;
use common::status::RemedyAction;
use common::status::problem::{Problem, ProblemKind, Subject};
use common::task::{Task, TaskState};

pub(super) fn problems(view: ClusterView<'_>, node: &Node) -> Vec<Problem> {
    view.state
        .tasks_on(node.id)
        .filter(|it| it.status.state == TaskState::Running)
        .filter_map(|it| of_changed_disk(view, node, it).or_else(|| of_moved_data(view, node, it)))
        .collect()
}

fn of_changed_disk(view: ClusterView<'_>, node: &Node, task: &Task) -> Option<Problem> {
    let path = one_line(view.reported.stale_mount(node.id, task.id)?);
    let service = &view.state.service(task.service)?.spec.name;

    let summary = format!(
        "a disk or a folder on {} has changed under {}",
        node.name,
        slot_name(view.state, task)
    );
    let reason = format!(
        "the task still has what was at {path} when it started. If it has written there, first save \
         that with a dump or `skep cp`, because a restart hides it. Then mount the right disk, and \
         run `skep restart {service}`"
    );

    let subject = Subject::Service(service.clone());
    let command = format!("ssh {} findmnt --real", node.name);
    Some(Problem::new(ProblemKind::StaleMount, subject, summary, command).because(reason))
}

/// A task of another stack that only reads a volume does not move with it.
fn of_moved_data(view: ClusterView<'_>, node: &Node, task: &Task) -> Option<Problem> {
    let state = view.state;
    let volume = homes::volumes_of_task(state, task)
        .into_iter()
        .find(|it| it.tie == Tie::PreferContent && state.is_former_home(&it.name, node.id))?
        .name;
    let home = state.holder_name(&volume, state.home(&volume)?);
    let service = &state.service(task.service)?.spec.name;

    let summary = format!(
        "{} reads an old copy of {volume} on {}, because the data has moved to {home}",
        slot_name(state, task),
        node.name
    );
    let restart = RemedyAction::Restart {
        service: service.to_string(),
    };
    let remedy = restart.remedy(format!("let it follow, if its constraints allow {home}"));

    let subject = Subject::Service(service.clone());
    Some(Problem::with_remedy(
        ProblemKind::StaleMount,
        subject,
        summary,
        remedy,
    ))
}
