//! Whether a drained node can be switched off.

use super::{ClusterView, Goal};
use crate::state::lookup;
use common::NodeId;
use common::service::Service;
use common::status::Progress;
use std::sync::Arc;

/// Returns the progress of a drain. It is complete when the node runs no task, and the `moving`
/// services have their replicas.
pub fn drain(view: ClusterView<'_>, node: NodeId, moving: &[Arc<Service>]) -> Progress {
    // A node that is down cannot report the end of its tasks.
    let is_up = view.state.is_up(node);
    let mut tasks = view
        .state
        .tasks_on(node)
        .filter(|it| !it.status.state.is_terminal());
    if let Some(task) = tasks.find(|it| is_up || it.is_live()) {
        let task = lookup::slot_name(view.state, task);
        let reason = format!(
            "{task} is stopping on {}",
            lookup::node_name(view.state, node)
        );
        return Progress::Progressing { reason };
    }

    let progress: Vec<Progress> = moving
        .iter()
        .map(|it| super::service(view, it, Goal::Replicas).progress)
        .collect();
    let names = moving.iter().map(|it| it.spec.name.as_str());
    super::combined(&names.zip(&progress).collect::<Vec<_>>())
}
