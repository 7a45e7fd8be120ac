//! The resource usage of a container, computed like `docker stats` does.

use super::Docker;
use agent_core::container::ContainerId;
use bollard::models::{ContainerCpuStats, ContainerStatsResponse};
use bollard::query_parameters::StatsOptionsBuilder;
use proto::v1::Usage;
use tokio_stream::StreamExt as _;

impl Docker {
    /// Takes a second or two. `None`: the container or the engine has stopped.
    pub(crate) async fn usage(&self, id: &ContainerId) -> Option<Usage> {
        let options = StatsOptionsBuilder::new().stream(false).build();
        let client = self.client().await.ok()?;
        usage(Box::pin(client.stats(&id.0, Some(options))).next().await?.ok()?)
    }
}

fn usage(stats: ContainerStatsResponse) -> Option<Usage> {
    let memory = stats.memory_stats.unwrap_or_default();
    // The names of cgroup v1 and v2.
    let cache = memory
        .stats
        .as_ref()
        .and_then(|it| it.get("total_inactive_file").or(it.get("inactive_file")));
    let networks = stats.networks.unwrap_or_default();
    let disks = stats.blkio_stats.and_then(|it| it.io_service_bytes_recursive).unwrap_or_default();
    let disk_bytes = |operation: &str| {
        let is_wanted =
            |it: &Option<String>| it.as_ref().is_some_and(|it| it.eq_ignore_ascii_case(operation));
        disks.iter().filter(|it| is_wanted(&it.op)).filter_map(|it| it.value).sum()
    };
    Some(Usage {
        cpu_percent: cpu_percent(&stats.precpu_stats?, &stats.cpu_stats?)?,
        memory_bytes: memory.usage.unwrap_or(0).saturating_sub(cache.copied().unwrap_or(0)),
        memory_limit_bytes: memory.limit.unwrap_or(0),
        received_bytes: networks.values().filter_map(|it| it.rx_bytes).sum(),
        sent_bytes: networks.values().filter_map(|it| it.tx_bytes).sum(),
        read_bytes: disk_bytes("read"),
        written_bytes: disk_bytes("write"),
        processes: stats.pids_stats.and_then(|it| it.current).unwrap_or(0),
    })
}

fn cpu_percent(before: &ContainerCpuStats, after: &ContainerCpuStats) -> Option<f64> {
    let own = |it: &ContainerCpuStats| it.cpu_usage.as_ref()?.total_usage;
    let used = own(after)?.checked_sub(own(before)?)?;
    let elapsed = after.system_cpu_usage?.checked_sub(before.system_cpu_usage?)?;
    Some(100.0 * f64::from(after.online_cpus?) * used as f64 / elapsed.max(1) as f64)
}
