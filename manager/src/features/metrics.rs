//! The Prometheus metrics of a manager. Only the leader has those of services and nodes, so that
//! sums over all managers are right.

use crate::grpc::local_role::LocalRole;
use crate::manager::Manager;
use common::formats::metrics::{Metrics, labels};
use common::service::Service;
use common::service::schedule::RunState;
use common::status::ServiceStatus;
use manager_core::planner::reported_state::ReportedState;
use manager_core::status::{self, ClusterView, Goal};
use std::collections::BTreeMap;

type Reader = fn(&Service, &ServiceStatus) -> Option<f64>;

const OF_SERVICES: [(&str, &str, Reader); 6] = [
    ("skep_service_tasks_running", "Running tasks.", |_, it| {
        Some(it.running.into())
    }),
    ("skep_service_tasks_desired", "Desired tasks.", |_, it| {
        Some(it.desired.into())
    }),
    (
        "skep_service_version",
        "The number of its spec.",
        |it, _| Some(it.number.into()),
    ),
    (
        "skep_service_replicas_max",
        "The limit of autoscaling.",
        |it, _| Some(it.spec.autoscale.as_ref()?.max.into()),
    ),
    (
        "skep_job_next_run_timestamp_seconds",
        "The next run.",
        |it, _| Some((it.schedule.next_run?.0 / 1000) as f64),
    ),
    (
        "skep_job_last_success_timestamp_seconds",
        "The last good run.",
        last_success,
    ),
];

pub fn add(metrics: &mut Metrics, role: &LocalRole) {
    let LocalRole::Manager(manager) = role else {
        return;
    };
    let (raft, is_leader) = (manager.raft_node(), manager.leader().is_some());
    metrics.add_one("skep_raft_leader", "1 on the leader.", f64::from(is_leader));
    metrics.add_one(
        "skep_raft_term",
        "Each election raises it.",
        raft.term() as f64,
    );
    let applied = manager.state().version().0 as f64;
    metrics.add_one(
        "skep_raft_applied_index",
        "The last applied log entry.",
        applied,
    );
    metrics.add_one(
        "skep_raft_voters",
        "Voting managers.",
        raft.voters().voters.len() as f64,
    );
    if is_leader {
        let reachable = manager.quorum().reachable as f64;
        metrics.add_one(
            "skep_raft_voters_reachable",
            "Voters that respond.",
            reachable,
        );
        of_cluster(metrics, manager);
    }
}

fn of_cluster(metrics: &mut Metrics, manager: &Manager) {
    let (state, reported, waiting) = (
        &manager.state(),
        &ReportedState::default(),
        &BTreeMap::new(),
    );
    let view = ClusterView {
        state,
        reported,
        waiting,
        now: manager.now(),
    };
    let nodes = state.nodes().map(|it| {
        let (role, availability) = (it.spec.role.as_str(), it.spec.availability.as_str());
        let pairs = [
            ("node", it.name.as_str()),
            ("role", role),
            ("availability", availability),
        ];
        (labels(&pairs), f64::from(state.is_up(it.id)))
    });
    metrics.add("skep_node_up", "0 if the node is down.", nodes);
    let services = state.active_services().map(|it| {
        let stack = it.spec.stack.as_ref().map_or("", |it| it.as_str());
        let labels = labels(&[("service", it.spec.name.as_str()), ("stack", stack)]);
        (labels, it, status::service(view, it, Goal::Spec))
    });
    let services: Vec<_> = services.collect();
    for (name, help, read) in OF_SERVICES {
        let samples = services
            .iter()
            .filter_map(|(labels, it, status)| Some((labels, read(it, status)?)));
        metrics.add(name, help, samples);
    }
    metrics.add_one(
        "skep_alerts_firing",
        "Open alerts.",
        state.alerts().firing.len() as f64,
    );
    let pending = state.alerts().outbox.len() as f64;
    metrics.add_one(
        "skep_alerts_undelivered",
        "Notifications that wait for a receiver.",
        pending,
    );
}

fn last_success(service: &Service, _: &ServiceStatus) -> Option<f64> {
    let run = service
        .schedule
        .runs
        .iter()
        .rfind(|it| it.state == RunState::Succeeded)?;
    Some((run.ended?.wall.0 / 1000) as f64)
}
