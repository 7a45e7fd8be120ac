//! Running tasks that see other files than they should: their disk was mounted, unmounted or
//! unplugged after their start.

use super::ClusterView;
use crate::state::lookup::slot_name;
use common::formats::text::one_line;
use common::node::Node;
use common::status::problem::{Problem, ProblemKind, Subject};
use common::task::{Task, TaskState};

pub(super) fn problems(view: ClusterView<'_>, node: &Node) -> Vec<Problem> {
    view.state
        .tasks_on(node.id)
        .filter(|it| it.status.state == TaskState::Running)
        .filter_map(|it| of_changed_disk(view, node, it))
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
