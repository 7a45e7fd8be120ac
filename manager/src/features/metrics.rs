//! The Prometheus metrics of a manager. Only the leader has those of services and nodes, so that
//! sums over all managers are right.

use crate::cluster::ClusterHandle;
use common::formats::metrics::{Metrics, labels};
use common::service::Service;
use common::service::schedule::RunState;
use common::status::ServiceStatus;
use common::status::volume::CopyState;
use common::volume::VolumeName;
use common::{Stamp, WallTime};
use manager_core::planner::reported_state::ReportedState;
use manager_core::state::State;
use manager_core::status::{self, ClusterView, Goal, Protection};
use std::collections::BTreeMap;

struct ServiceMetric {
    name: &'static str,
    help: &'static str,
    /// Returns `None` if the service has no such value.
    read: fn(&Service, &ServiceStatus) -> Option<f64>,
}

const SERVICE_METRICS: &[ServiceMetric] = &[
    ServiceMetric {
        name: "skep_service_tasks_running",
        help: "Running tasks.",
        read: |_, status| Some(status.running.into()),
    },
    ServiceMetric {
        name: "skep_service_tasks_desired",
        help: "Desired tasks.",
        read: |_, status| Some(status.desired.into()),
    },
    ServiceMetric {
        name: "skep_service_version",
        help: "The number of its spec.",
        read: |service, _| Some(service.number.into()),
    },
    ServiceMetric {
        name: "skep_service_replicas_max",
        help: "The limit of autoscaling.",
        read: |service, _| Some(service.spec.autoscale.as_ref()?.max.into()),
    },
    ServiceMetric {
        name: "skep_job_next_run_timestamp_seconds",
        help: "The next run.",
        read: |service, _| service.schedule.next_run.map(seconds),
    },
    ServiceMetric {
        name: "skep_job_last_success_timestamp_seconds",
        help: "The last good run.",
        read: |service, _| last_success(service).map(seconds),
    },
];

pub async fn collect(cluster: &ClusterHandle) -> Metrics {
    let mut metrics = Metrics::default();
    add_stored(&mut metrics, cluster);

    // Only the leader has the reports on standbys. If it steps down just now, they are left out.
    if cluster.leader().is_some()
        && let Ok(protections) = cluster.read(status::protections).await
    {
        add_volumes(&mut metrics, &cluster.state(), &protections);
    }
    metrics
}

fn add_stored(metrics: &mut Metrics, cluster: &ClusterHandle) {
    let state = cluster.state();
    let is_leader = cluster.leader().is_some();
    let term = cluster.raft_node().term() as f64;
    let applied = state.version().0 as f64;
    let voters = cluster.raft_node().voters().voters.len() as f64;

    metrics.add_one("skep_raft_leader", "1 on the leader.", f64::from(is_leader));
    metrics.add_one("skep_raft_term", "Each election raises it.", term);
    metrics.add_one(
        "skep_raft_applied_index",
        "The last applied log entry.",
        applied,
    );
    metrics.add_one("skep_raft_voters", "Voting managers.", voters);
    if !is_leader {
        return;
    }

    let reachable = cluster.quorum().reachable as f64;
    metrics.add_one(
        "skep_raft_voters_reachable",
        "Voters that respond.",
        reachable,
    );
    add_nodes(metrics, &state);
    add_services(metrics, &state, cluster.now());
    add_backups(metrics, &state);
    add_certificates(metrics, &state);
    add_alerts(metrics, &state);
}

fn add_certificates(metrics: &mut Metrics, state: &State) {
    let samples = state.names_with_tls().into_iter().filter_map(|name| {
        let certificate = state.domains().certificates.get(name)?;
        Some((
            labels(&[("domain", name.as_str())]),
            seconds(certificate.expires),
        ))
    });

    let name = "skep_domain_certificate_expiry_timestamp_seconds";
    metrics.add(name, "The end of its certificate.", samples);
}

fn add_backups(metrics: &mut Metrics, state: &State) {
    let samples = state.volumes().filter_map(|volume| {
        let newest = state.backups().snapshots_of(&volume.name).next()?;
        let labels = labels(&[("volume", volume.name.as_str())]);
        Some((labels, seconds(newest.time)))
    });

    let name = "skep_volume_last_backup_timestamp_seconds";
    metrics.add(name, "The newest snapshot.", samples);
}

fn add_volumes(
    metrics: &mut Metrics,
    state: &State,
    protections: &BTreeMap<VolumeName, Protection>,
) {
    let mut primaries = Vec::new();
    let mut sizes = Vec::new();
    let mut ages = Vec::new();

    for (volume, protection) in protections {
        let name = ("volume", volume.as_str());
        let on_node = |node| labels(&[name, ("node", &state.holder_name(volume, node))]);

        if let Some(primary) = state.primary(volume) {
            primaries.push((on_node(primary), f64::from(state.is_up(primary))));
        }
        // A sum must count each group once.
        let is_first_of_group = protection.group.iter().all(|other| volume < other);
        if let Some(bytes) = protection.size_bytes.filter(|_| is_first_of_group) {
            sizes.push((labels(&[name]), bytes as f64));
        }

        let copies = protection.copies.iter();
        for standby in copies.filter(|it| it.state == CopyState::Standby) {
            let age = standby.point.and_then(|it| it.age);
            let seconds = age.map_or(f64::INFINITY, |it| it.as_secs_f64());
            ages.push((on_node(standby.node), seconds));
        }
    }

    metrics.add(
        "skep_volume_primary_up",
        "0 if its primary is down.",
        primaries,
    );
    metrics.add("skep_volume_size_bytes", "The size of its group.", sizes);
    metrics.add(
        "skep_volume_standby_age_seconds",
        "What a failover would lose. It is infinite while the standby is incomplete.",
        ages,
    );
}

fn add_nodes(metrics: &mut Metrics, state: &State) {
    let samples = state.nodes().map(|node| {
        let labels = labels(&[
            ("node", node.name.as_str()),
            ("role", node.spec.role.as_str()),
            ("availability", node.spec.availability.as_str()),
        ]);
        (labels, f64::from(state.is_up(node.id)))
    });
    metrics.add("skep_node_up", "0 if the node is down.", samples);
}

fn add_services(metrics: &mut Metrics, state: &State, now: Stamp) {
    struct Described<'a> {
        service: &'a Service,
        labels: String,
        status: ServiceStatus,
    }

    let view = ClusterView {
        state,
        reported: &ReportedState::default(),
        waiting: &BTreeMap::new(),
        now,
    };
    let mut services = Vec::new();
    for service in state.active_services() {
        let stack = service.spec.stack.as_ref().map_or("", |it| it.as_str());
        services.push(Described {
            service,
            labels: labels(&[("service", service.spec.name.as_str()), ("stack", stack)]),
            status: status::service(view, service, Goal::Spec),
        });
    }

    for metric in SERVICE_METRICS {
        let samples = services.iter().filter_map(|described| {
            let value = (metric.read)(described.service, &described.status)?;
            Some((&described.labels, value))
        });
        metrics.add(metric.name, metric.help, samples);
    }
}

fn add_alerts(metrics: &mut Metrics, state: &State) {
    let firing = state.alerts().firing.len() as f64;
    let undelivered = state.alerts().outbox.len() as f64;

    metrics.add_one("skep_alerts_firing", "Open alerts.", firing);
    metrics.add_one(
        "skep_alerts_undelivered",
        "Notifications that wait for a receiver.",
        undelivered,
    );
}

fn last_success(service: &Service) -> Option<WallTime> {
    let mut runs = service.schedule.runs.iter();
    let run = runs.rfind(|it| it.state == RunState::Succeeded)?;
    Some(run.ended?.wall)
}

fn seconds(time: WallTime) -> f64 {
    (time.0 / 1000) as f64
}
