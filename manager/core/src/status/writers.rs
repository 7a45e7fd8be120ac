//! Containers that a user has started on the data of a running task.
//!
//! The node checks before each start of a task, but cannot keep Docker from starting others.

use super::ClusterView;
use crate::state::homes;
use crate::state::lookup::slot_name;
use common::node::Node;
use common::status::problem::{Problem, ProblemKind, Subject};
use common::task::{Task, TaskState};
use common::volume::writers::{Relation, RunningWriter, WritableMount};

pub(super) fn problems(view: ClusterView<'_>, node: &Node) -> Vec<Problem> {
    let of_writer = |writer| {
        let mut running = view
            .state
            .tasks_on(node.id)
            .filter(|it| it.status.state == TaskState::Running);
        running.find_map(|task| problem(view, node, writer, task))
    };
    view.reported
        .other_writers(node.id)
        .iter()
        .filter_map(of_writer)
        .collect()
}

fn problem(
    view: ClusterView<'_>,
    node: &Node,
    writer: &RunningWriter,
    task: &Task,
) -> Option<Problem> {
    let state = view.state;
    let service = state
        .service(task.service)
        .filter(|it| !it.spec.is_one_off())?;
    let image = &service.task_spec(task.template).container.image;
    let is_accepted = state
        .accepted_writers(&service.spec)
        .contains(&writer.container);
    let container = writer.plain_name();

    for volume in homes::volumes_of_task(state, task)
        .iter()
        .filter(|it| it.is_written_data())
    {
        let mount = WritableMount {
            source: volume.name.source().to_owned(),
            target: volume.source.target.to_owned(),
        };
        let reason = match writer.relation_to(service.spec.name.as_str(), image, &mount) {
            Some(Relation::SecondInstance) => "it runs the same program, which corrupts a database",
            Some(Relation::Sharing) if !is_accepted => {
                "if that is intended, deploy again to confirm it, or else the next task waits"
            }
            Some(Relation::Sharing) | None => continue,
        };

        let subject = Subject::Volume(volume.name.clone());
        let summary = format!(
            "{} and the container {container} on {} both write to {}",
            slot_name(state, task),
            node.name,
            volume.name.describe()
        );
        let command = format!("ssh -t {} sudo docker stop {container}", node.name);
        return Some(
            Problem::new(ProblemKind::SecondWriter, subject, summary, command)
                .because(reason.to_owned()),
        );
    }
    None
}
