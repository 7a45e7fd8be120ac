//! A receiver of alerts, and the leader's periodic check for problems.

use crate::world::World;
use common::cluster::alert::ReceiverKind;
use common::command::Command;
use common::secret::Secret;
use manager_core::features::alert_monitor::AlertMonitor;
use manager_core::state::change::Change;
use manager_core::status::{self, ClusterView, Quorum};

#[derive(Debug, Default)]
pub(crate) struct Alerts {
    /// Each leader has its own.
    monitor: AlertMonitor,
    monitor_term: u64,
}

pub(crate) fn add_receiver(world: &mut World) {
    world.execute(&Command::AddReceiver {
        name: "phone".parse().expect("a valid name"),
        kind: ReceiverKind::Ntfy,
        url: Secret::default(),
    });
}

pub(crate) fn check(world: &mut World) {
    let now = world.stamp();
    let state = world.log.state();
    let Some(leading) = world
        .leader
        .as_ref()
        .filter(|_| !state.alerts().receivers.is_empty())
    else {
        return;
    };

    if world.alerts.monitor_term != leading.term {
        world.alerts.monitor = AlertMonitor::default();
        world.alerts.monitor_term = leading.term;
    }

    let reachable = world
        .managers
        .iter()
        .filter(|it| world.reaches(leading.node, **it))
        .count();
    let quorum = Quorum {
        reachable,
        voters: world.managers.len(),
        has_leader: true,
    };
    let core = &leading.core;
    let view = ClusterView {
        state,
        reported: core.reported(),
        waiting: core.waiting(),
        now,
    };

    let changes = world
        .alerts
        .monitor
        .check(view, &status::problems(view, quorum));
    if !changes.is_empty() {
        world.request(changes.into_iter().map(Change::Alert).collect());
    }
}
