//! Containers that a user has started on the data of a running task.
//!
//! The node checks before each start of a task, but cannot keep Docker from starting others. It
//! kills only those with which Docker Compose runs the task's own service again.

use super::ClusterView;
use crate::state::lookup::slot_name;
use crate::state::primaries;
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
    let writers = view.reported.other_writers(node.id).iter();

    let report = view.reported.networks.get(&node.id);
    let duplicated = report.into_iter().flat_map(|it| &it.duplicated_tasks);
    let duplicated = duplicated.filter_map(|it| view.state.task(*it));
    let killed = duplicated.filter_map(|it| problem_of_killed_duplicate(view, node, it));

    writers.filter_map(of_writer).chain(killed).collect()
}

/// The user may still take Compose for what runs the service, so this lasts until they clean up.
fn problem_of_killed_duplicate(view: ClusterView<'_>, node: &Node, task: &Task) -> Option<Problem> {
    // A node may be hostile, and name the tasks of others.
    if task.placement.node() != Some(node.id) {
        return None;
    }
    let spec = &view.state.service(task.service)?.spec;
    let stack = spec.stack.as_ref()?;

    let summary = format!(
        "skep killed a second {} that `docker compose up` started on {}",
        spec.name, node.name
    );
    let reason = "two instances would corrupt the data, so use `skep up` instead";
    let command = format!("ssh -t {} sudo docker compose -p {stack} down", node.name);

    let subject = Subject::Service(spec.name.clone());
    let problem = Problem::new(ProblemKind::SecondWriter, subject, summary, command);
    Some(problem.because(reason.to_owned()))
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

    for volume in primaries::volumes_of_task(state, task)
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
