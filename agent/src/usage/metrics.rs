//! `GET /metrics` for Prometheus. The metrics of containers have the names and labels of cAdvisor.

use super::{RunningTask, Usage, machine};
use crate::engine::host;
use agent_core::usage;
use common::formats::metrics::{Metrics, labels};
use http::StatusCode;
use runtime::net::http::{Handler, response};
use runtime::net::quota::Quota;
use runtime::supervisor::Scope;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";
/// Limits the scrapes of all clients together: they need no login, and share a thread with Raft
/// and heartbeats.
const SCRAPE_COST: Duration = Duration::from_millis(500);
/// The unit of `/proc/stat`, on all architectures that skep supports.
const TICKS_PER_SECOND: f64 = 100.0;

/// A metric that has one sample for each running task.
struct TaskMetric {
    name: &'static str,
    help: &'static str,
    read: fn(&RunningTask) -> Option<f64>,
}

const OF_TASKS: [TaskMetric; 11] = [
    TaskMetric {
        name: "container_cpu_usage_seconds_total",
        help: "CPU time.",
        read: |it| Some(it.cgroup.cpu_time()?.as_secs_f64()),
    },
    TaskMetric {
        name: "container_memory_usage_bytes",
        help: "Memory, with the page cache.",
        read: |it| Some(it.cgroup.memory_bytes()? as f64),
    },
    TaskMetric {
        name: "container_memory_working_set_bytes",
        help: "Memory in use.",
        read: |it| Some(it.cgroup.working_set_bytes()? as f64),
    },
    TaskMetric {
        name: "container_spec_memory_limit_bytes",
        help: "The limit, or 0.",
        read: |it| Some(it.assignment.spec.limits.memory_bytes as f64),
    },
    TaskMetric {
        name: "container_network_receive_bytes_total",
        help: "Received data.",
        read: |it| Some(it.cgroup.network_bytes().received as f64),
    },
    TaskMetric {
        name: "container_network_transmit_bytes_total",
        help: "Sent data.",
        read: |it| Some(it.cgroup.network_bytes().sent as f64),
    },
    TaskMetric {
        name: "container_network_accepted_connections_total",
        help: "Incoming TCP connections.",
        read: |it| Some(it.cgroup.connections()? as f64),
    },
    TaskMetric {
        name: "container_fs_reads_bytes_total",
        help: "Data read from disks.",
        read: |it| Some(it.cgroup.disk_bytes().read as f64),
    },
    TaskMetric {
        name: "container_fs_writes_bytes_total",
        help: "Data written to disks.",
        read: |it| Some(it.cgroup.disk_bytes().written as f64),
    },
    TaskMetric {
        name: "container_threads",
        help: "Processes and threads.",
        read: |it| Some(it.cgroup.processes()? as f64),
    },
    TaskMetric {
        name: "container_last_seen",
        help: "The time of this scrape.",
        read: |_| Some((runtime::clock::wall().0 / 1000) as f64),
    },
];

/// Serves the metrics if there is an address. `of_manager` adds those of this node's manager, if it
/// has one.
pub fn serve<F: Future<Output = Metrics> + Send>(
    scope: &Scope,
    address: Option<SocketAddr>,
    usage: Usage,
    of_manager: impl Fn() -> F + Send + Sync + 'static,
) -> anyhow::Result<()> {
    let Some(address) = address else {
        return Ok(());
    };

    let scrapes = Quota::new(1).acquire(()).expect("the quota is new");
    let shared = Arc::new((scrapes, usage, of_manager));
    let handler: Handler = Arc::new(move |request| {
        let shared = Arc::clone(&shared);
        Box::pin(async move {
            if request.uri().path() != "/metrics" {
                return response(
                    StatusCode::NOT_FOUND,
                    CONTENT_TYPE,
                    "see /metrics\n".to_owned(),
                );
            }

            let (scrapes, usage, of_manager) = &*shared;
            scrapes.throttle(SCRAPE_COST).await;
            tokio::task::yield_now().await;

            let mut metrics = Metrics::default();
            of_machine(&mut metrics, usage);
            of_network(&mut metrics);
            of_tasks(&mut metrics, usage);
            usage.0.borrow().traffic.add_metrics(&mut metrics);
            metrics.0 += &of_manager().await.0;
            response(StatusCode::OK, CONTENT_TYPE, metrics.0)
        })
    });

    let served = runtime::net::http::serve(scope, address, None, handler);
    served
        .map(drop)
        .map_err(|it| anyhow::anyhow!("cannot serve metrics on {address}: {it}"))
}

fn of_machine(metrics: &mut Metrics, usage: &Usage) {
    let node = usage.0.borrow().node;
    let memory = machine::memory();

    let build = labels(&[
        ("version", env!("CARGO_PKG_VERSION")),
        ("hostname", &host::hostname()),
    ]);
    metrics.add("skep_build_info", "The version of skep.", [(build, 1.0)]);

    let busy = host::cpu_ticks().map(|(busy, _)| busy as f64 / TICKS_PER_SECOND);
    metrics.add_one(
        "skep_node_cpu_busy_seconds_total",
        "CPU time of all cores.",
        busy,
    );
    let cores = std::thread::available_parallelism()
        .ok()
        .map(|it| it.get() as f64);
    metrics.add_one("machine_cpu_cores", "The number of cores.", cores);

    metrics.add_one(
        "machine_memory_bytes",
        "All memory.",
        memory.total_bytes as f64,
    );
    metrics.add_one(
        "skep_node_memory_used_bytes",
        "Memory that is not available.",
        memory.used_bytes as f64,
    );

    let pressure = ["cpu", "memory", "io"].into_iter().filter_map(|it| {
        let waited = usage::pressure(&read(&format!("/proc/pressure/{it}")))?;
        Some((labels(&[("resource", it)]), waited.as_secs_f64()))
    });
    let help = "Time in which some processes have waited for a resource.";
    metrics.add("skep_node_pressure_waiting_seconds_total", help, pressure);

    // These are only sampled while the node is a member of a cluster.
    if node.memory_total_bytes == 0 {
        return;
    }

    metrics.add_one(
        "skep_node_disk_size_bytes",
        "Docker's disk.",
        node.disk_bytes as f64,
    );
    metrics.add_one(
        "skep_node_disk_free_bytes",
        "Free space there.",
        node.disk_free_bytes as f64,
    );

    let temperature = node.temperature_celsius.map(f64::from);
    metrics.add_one(
        "skep_node_temperature_celsius",
        "The hottest thermal zone.",
        temperature,
    );
    let is_low = f64::from(node.is_under_voltage);
    metrics.add_one(
        "skep_node_under_voltage",
        "1 if the power supply is too weak.",
        is_low,
    );

    let left = node.certificate_seconds_left as f64;
    metrics.add_one(
        "skep_node_certificate_expiry_seconds",
        "Time until it expires.",
        left,
    );
}

fn of_network(metrics: &mut Metrics) {
    let table = read("/proc/net/dev");
    let mut add = |direction: &str, counter: fn(usage::NetworkBytes) -> u64| {
        let devices = usage::interfaces(&table).filter(|(name, _)| !name.starts_with("veth"));
        let samples = devices.map(|(name, it)| (labels(&[("device", name)]), counter(it) as f64));
        let name = format!("skep_node_network_{direction}_bytes_total");
        metrics.add(&name, "Data of an interface, bridge or tunnel.", samples);
    };
    add("receive", |it| it.received);
    add("transmit", |it| it.sent);

    let number = |name| machine::number(&Path::new("/proc/sys/net/netfilter").join(name));
    let count = number("nf_conntrack_count").map(f64::from);
    let max = number("nf_conntrack_max").map(f64::from);
    metrics.add_one(
        "skep_node_conntrack_entries",
        "Connections that the kernel tracks.",
        count,
    );
    metrics.add_one(
        "skep_node_conntrack_entries_limit",
        "How many it can track.",
        max,
    );
}

fn of_tasks(metrics: &mut Metrics, usage: &Usage) {
    let tasks: Vec<_> = usage
        .tasks()
        .into_iter()
        .map(|it| (labels_of(&it), it))
        .collect();

    for metric in OF_TASKS {
        let samples = tasks.iter().filter_map(|(labels, task)| {
            let value = (metric.read)(task)?;
            Some((labels, value))
        });
        metrics.add(metric.name, metric.help, samples);
    }
}

fn labels_of(running: &RunningTask) -> String {
    let task = &running.assignment;
    let container = &running.container;
    let stack = task.service_labels.get(common::service::STACK_LABEL);

    labels(&[
        ("id", &format!("/docker/{container}")),
        ("name", &task.container_name()),
        ("image", task.spec.container.image.as_given()),
        (
            "container_label_com_docker_stack_namespace",
            stack.map_or("", String::as_str),
        ),
        (
            "container_label_com_docker_swarm_node_id",
            &task.node.to_string(),
        ),
        (
            "container_label_com_docker_swarm_service_id",
            &task.service.to_string(),
        ),
        (
            "container_label_com_docker_swarm_service_name",
            &task.service_name,
        ),
        (
            "container_label_com_docker_swarm_task_id",
            &task.task.to_string(),
        ),
        (
            "container_label_com_docker_swarm_task_name",
            &task.container_name(),
        ),
    ])
}

fn read(path: &str) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}
