//! The resource usage of this node and its tasks, read from the kernel. Asking Docker Engine would
//! cost a hundred times as much.

mod cgroup;
pub(crate) mod machine;
pub mod metrics;
pub(crate) mod sampler;
mod traffic;
pub(crate) mod volumes;

use crate::engine::host;
use agent_core::container::ContainerId;
use agent_core::usage::{History, Sample};
use cgroup::Cgroup;
use common::node::load::{NodeLoad, PROXY_FAILURES_PERIOD, ScalingMetrics};
use common::task::assignment::Assignment;
use common::{ServiceId, TaskId};
use proto::v1;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

const CPU_SAMPLE_MIN: Duration = Duration::from_millis(500);
const PROXY_FAILURES_MAX: usize = 100;
const PROXY_FULL_REPORTED_FOR: Duration = Duration::from_secs(120);

/// What the sampler has found, and the proxy has reported. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct Usage(watch::Sender<Sampled>);

#[derive(Debug, Default)]
struct Sampled {
    tasks: BTreeMap<TaskId, Arc<RunningTask>>,
    history: History,
    node: NodeLoad,
    traffic: traffic::RecordedTraffic,
    /// When the proxy has crashed or failed to start, the oldest first.
    proxy_failures: VecDeque<Instant>,
    /// When the proxy has last had no room for a request.
    proxy_full_at: Option<Instant>,
}

#[derive(Debug)]
struct RunningTask {
    assignment: Arc<Assignment>,
    container: ContainerId,
    cgroup: Cgroup,
}

impl RunningTask {
    fn usage_since(&self, before: &Sample, node: &NodeLoad) -> v1::TaskUsage {
        let load = self.cgroup.sample_all().load_since(before);
        let network = self.cgroup.network_bytes();
        let disk = self.cgroup.disk_bytes();

        // A task without a limit can use all memory of the node.
        let memory_limit_bytes = match self.assignment.spec.limits.memory_bytes {
            0 => node.memory_total_bytes,
            limit => limit,
        };

        let usage = v1::Usage {
            cpu_percent: f64::from(load.millicores) / 10.0,
            memory_bytes: load.memory_bytes.unwrap_or(0),
            is_memory_unknown: load.memory_bytes.is_none(),
            memory_limit_bytes,
            received_bytes: network.received,
            sent_bytes: network.sent,
            read_bytes: disk.read,
            written_bytes: disk.written,
            processes: self.cgroup.processes().unwrap_or(0),
        };
        v1::TaskUsage {
            task: self.assignment.task.0,
            usage: Some(usage),
            ..Default::default()
        }
    }
}

impl Usage {
    pub(crate) fn add_proxy_failure(&self) {
        self.0.send_modify(|sampled| {
            if sampled.proxy_failures.len() == PROXY_FAILURES_MAX {
                sampled.proxy_failures.pop_front();
            }
            sampled.proxy_failures.push_back(Instant::now());
        });
    }

    pub(crate) fn set_proxy_full(&self) {
        self.0
            .send_modify(|it| it.proxy_full_at = Some(Instant::now()));
    }

    fn was_proxy_full(&self) -> bool {
        let full_at = self.0.borrow().proxy_full_at;
        full_at.is_some_and(|it| it.elapsed() < PROXY_FULL_REPORTED_FOR)
    }

    fn recent_proxy_failures(&self) -> u32 {
        let sampled = self.0.borrow();
        let recent = sampled
            .proxy_failures
            .iter()
            .filter(|it| it.elapsed() < PROXY_FAILURES_PERIOD);
        recent.count() as u32
    }

    fn tasks(&self) -> Vec<Arc<RunningTask>> {
        self.0.borrow().tasks.values().cloned().collect()
    }

    pub(crate) fn history(&self, request: &v1::NodeHistoryRequest) -> v1::LoadHistory {
        let period = request.period().try_into().unwrap_or_default();
        let loads = self
            .0
            .borrow()
            .history
            .of(ServiceId(request.service), period);

        v1::LoadHistory {
            loads: loads.iter().map(Into::into).collect(),
        }
    }

    /// Measures the usage of this moment, for `skep top`.
    pub(crate) async fn measure(&self, request: v1::UsageRequest) -> v1::NodeUsage {
        let mut tasks = self.tasks();
        tasks.retain(|it| request.tasks.contains(&it.assignment.task.0));

        let cpu = ScalingMetrics {
            cpu: true,
            ..ScalingMetrics::default()
        };
        let before: Vec<_> = tasks.iter().map(|it| it.cgroup.sample(cpu)).collect();
        let ticks = host::cpu_ticks();
        let interval = if request.with_cpu {
            CPU_SAMPLE_MIN
        } else {
            Duration::ZERO
        };
        tokio::time::sleep(interval).await;

        let node = self.0.borrow().node;
        let tasks = tasks
            .iter()
            .zip(before)
            .map(|(task, before)| task.usage_since(&before, &node));

        let memory = machine::memory();
        let usage = v1::Usage {
            cpu_percent: machine::cpu_percent(ticks, host::cpu_ticks()),
            memory_bytes: memory.used_bytes,
            memory_limit_bytes: memory.total_bytes,
            ..Default::default()
        };
        v1::NodeUsage {
            usage: Some(usage),
            disk_bytes: node.disk_bytes,
            disk_free_bytes: node.disk_free_bytes,
            tasks: proto::limits::list(tasks),
            ..Default::default()
        }
    }
}
