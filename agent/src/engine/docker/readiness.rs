//! Waits until a container listens. It reads the container's sockets, because test connections
//! would appear in the application's log.

use super::{Docker, health_checks};
use agent_core::container::ContainerId;
use agent_core::readiness::ExpectedPorts;
use std::time::Duration;
use tokio::time::Instant;

const CHECK_EVERY: Duration = Duration::from_millis(50);

impl Docker {
    /// Returns a remark if the container does not listen in time.
    pub(crate) async fn wait_for_port(
        &self,
        id: &ContainerId,
        published: &[u16],
    ) -> Option<String> {
        let inspected = health_checks::inspect(&self.client().await.ok()?, &id.0).await.ok()?;
        let exposed = inspected.config?.exposed_ports.into_iter().flatten();
        let exposed: Vec<u16> =
            exposed.filter_map(|it| it.strip_suffix("/tcp")?.parse().ok()).collect();
        let (expected, process) = (ExpectedPorts::new(published, &exposed)?, inspected.state?.pid?);
        let read = |file| {
            std::fs::read_to_string(format!("/proc/{process}/net/{file}")).unwrap_or_default()
        };
        let started = Instant::now();
        loop {
            let remark = expected.check(&(read("tcp") + &read("tcp6")), started.elapsed())?;
            if started.elapsed() >= expected.limit {
                return Some(remark);
            }
            tokio::time::sleep(CHECK_EVERY).await;
        }
    }
}
