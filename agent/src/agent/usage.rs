//! Measures the resource usage of this node and its tasks, for `skep stats`, `top` and `status`.

use crate::engine::{docker::Docker, host};
use agent_core::container::ContainerId;
use common::TaskId;
use futures_util::future::join_all;
use proto::v1;
use runtime::tls::Credentials;
use std::time::Duration;

const CPU_SAMPLE_MIN: Duration = Duration::from_millis(500);

pub(crate) struct Measurement {
    pub(crate) docker: Docker,
    pub(crate) containers: Vec<(TaskId, ContainerId)>,
    pub(crate) with_cpu: bool,
}

impl Measurement {
    pub(crate) async fn run(self, credentials: &Credentials) -> v1::NodeUsage {
        let (docker, before) = (&self.docker, host::cpu_ticks());
        let tasks = self.containers.iter().map(|(task, container)| async move {
            let usage = Some(Box::pin(docker.usage(container)).await?);
            Some(v1::TaskUsage { task: task.0, usage, ..Default::default() })
        });
        let sample =
            tokio::time::sleep(if self.with_cpu { CPU_SAMPLE_MIN } else { Duration::ZERO });
        let (tasks, disk, ()) =
            tokio::join!(join_all(tasks), Box::pin(docker.free_space_in_known_folder()), sample);
        let cpu_percent = before.zip(host::cpu_ticks()).map(|(before, after)| {
            let total = after.1.saturating_sub(before.1).max(1);
            100.0 * after.0.saturating_sub(before.0) as f64 / total as f64
        });
        let memory = host::total_memory_bytes().unwrap_or(0);
        let usage = v1::Usage {
            cpu_percent: cpu_percent.unwrap_or(0.0),
            memory_bytes: memory.saturating_sub(host::available_memory_bytes().unwrap_or(0)),
            memory_limit_bytes: memory,
            ..Default::default()
        };
        let (disk_bytes, disk_free_bytes) = disk.map_or((0, 0), |it| (it.total_bytes, it.bytes));
        v1::NodeUsage {
            usage: Some(usage),
            disk_bytes,
            disk_free_bytes,
            certificate_seconds_left: certificate_seconds_left(credentials),
            tasks: proto::limits::list(tasks.into_iter().flatten()),
            ..Default::default()
        }
    }
}

fn certificate_seconds_left(credentials: &Credentials) -> i64 {
    let validity = runtime::identity::validity(&credentials.current().certificate_pem);
    let end = validity.map_or(0, |(_, end)| end.0);
    (end.cast_signed() - runtime::clock::wall().0.cast_signed()) / 1000
}
