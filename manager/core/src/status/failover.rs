//! What the leader waits for before it replaces the tasks of a node that is down.

use super::{ClusterView, causes};
use crate::planner::draft::Draft;
use crate::planner::eviction::{self, Failover};
use crate::planner::outage;
use crate::planner::scheduler::stack_affinity::depends_on_data_of;
use common::Timestamp;
use common::node::Node;
use common::status::problem::{Problem, ProblemKind, Subject};
use common::task::Task;

/// Returns why a live task stays on its node, which is down.
pub(super) fn of_task(view: ClusterView<'_>, task: &Task, node: &Node) -> Option<String> {
    let service = view.state.service(task.service)?;
    if service.spec.is_update_hook() {
        return Some("waits for its node, because a migration must not run twice".to_owned());
    }

    view.with_draft(|draft| {
        let remark = match eviction::failover(draft, service, task, node) {
            Failover::Never if depends_on_data_of(draft, service, node.id) => {
                "waits for its node, which has the data of a service in its `depends_on`".to_owned()
            }
            Failover::Now | Failover::Never => return None,
            Failover::At(at) => {
                let left = seconds_until(draft, at);
                format!("waits {left} s for its node, because the job may still run")
            }
            Failover::AfterOutage => {
                let left = seconds_until(draft, outage::waits_until(draft, node)?);
                if left == 0 {
                    "waits for its node, or for its turn on another node with room".to_owned()
                } else {
                    format!("waits {left} s for its node, because the network may have failed")
                }
            }
        };

        Some(remark)
    })
}

/// Returns one problem for all nodes whose tasks wait for the end of a network outage.
pub(super) fn problem(view: ClusterView<'_>) -> Option<Problem> {
    let mut names = Vec::new();
    let mut tasks = 0;
    let mut seconds_left = u64::MAX;

    view.with_draft(|draft| {
        for node in view.state.nodes() {
            let Some(until) = outage::waits_until(draft, node) else {
                continue;
            };
            let waiting = outage::waiting_tasks(draft, node).len();
            if waiting > 0 {
                names.push(node.name.as_str());
                tasks += waiting;
                seconds_left = seconds_left.min(seconds_until(draft, until));
            }
        }
    });

    names.sort_unstable();
    let nodes = names.join(", ");
    let tasks = match tasks {
        0 => return None,
        1 => format!("1 task of {nodes}"),
        _ => format!("{tasks} tasks of {nodes}"),
    };

    let action = match seconds_left {
        0 => format!("replaces {tasks} slowly, and only where a node has room"),
        _ => format!("waits {seconds_left} s before it replaces {tasks}"),
    };

    let first = view.state.node_named(names.first()?)?;
    let summary = "the network may have failed";
    let reason = format!("skep {action}. To skip the wait, drain the node");
    let command = format!("skep node update --availability drain {}", first.name);
    Some(Problem {
        reason: Some(reason),
        caused_by: causes::node_down(view.state, first.id),
        ..Problem::new(
            ProblemKind::FailoverDelayed,
            Subject::Cluster,
            summary,
            command,
        )
    })
}

/// Returns the seconds that are left until this time, rounded up.
fn seconds_until(draft: &Draft<'_>, until: Timestamp) -> u64 {
    common::time::millis(until.since(draft.now.at)).div_ceil(1_000)
}
