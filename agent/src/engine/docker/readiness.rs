//! Waits until a container listens. It reads the container's sockets, because test connections
//! would appear in the application's log.

use super::{Docker, health_checks};
use agent_core::container::ContainerId;
use agent_core::readiness::{ExpectedPorts, next_look_in, ports_to_report};
use common::network::ListeningPorts;
use std::time::Duration;
use tokio::time::Instant;

const CHECK_EVERY: Duration = Duration::from_millis(50);

impl Docker {
    /// Returns a remark if the container does not listen in time.
    pub(crate) async fn wait_for_port(
        &self,
        id: &ContainerId,
        published: &[u16],
        of_other_tasks: ListeningPorts,
    ) -> Option<String> {
        let inspected = health_checks::inspect(&self.client().await.ok()?, &id.0).await.ok()?;
        let exposed = inspected.config?.exposed_ports.into_iter().flatten();
        let exposed: Vec<u16> =
            exposed.filter_map(|it| it.strip_suffix("/tcp")?.parse().ok()).collect();
        let expected = ExpectedPorts::new(published, &exposed, of_other_tasks)?;
        let process = inspected.state?.pid?;

        let started = Instant::now();
        loop {
            let sockets = read_sockets(process).unwrap_or_default();
            let remark = expected.check(&sockets, started.elapsed())?;
            if started.elapsed() >= expected.limit() {
                return Some(remark);
            }
            tokio::time::sleep(CHECK_EVERY).await;
        }
    }

    /// Returns the container's ports as soon as they differ from the known ones. `None`: that has
    /// not happened in time, or the container has stopped.
    pub(crate) async fn wait_for_other_ports(
        &self,
        id: &ContainerId,
        known: Option<&ListeningPorts>,
    ) -> Option<ListeningPorts> {
        let inspected = health_checks::inspect(&self.client().await.ok()?, &id.0).await.ok()?;
        let process = inspected.state?.pid?;

        let started = Instant::now();
        loop {
            let found = ports_to_report(&read_sockets(process)?, started.elapsed());
            if found.is_some() && found.as_ref() != known {
                return found;
            }
            tokio::time::sleep(next_look_in(started.elapsed())?).await;
        }
    }
}

/// `None`: the process has ended.
fn read_sockets(process: i64) -> Option<String> {
    let read = |file| std::fs::read_to_string(format!("/proc/{process}/net/{file}"));
    // The kernel may have no IPv6.
    Some(read("tcp").ok()? + &read("tcp6").unwrap_or_default())
}
