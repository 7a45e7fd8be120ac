//! Waits until a container listens. It reads the container's sockets, because test connections
//! would appear in the application's log.

use super::{Docker, health_checks};
use agent_core::container::ContainerId;
use agent_core::readiness::{
    ExpectedPorts, is_listener, next_look_in, open_ports, ports_to_report,
};
use common::network::ListeningPorts;
use runtime::threads::run_blocking;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::time::Duration;
use tokio::time::Instant;

const CHECK_EVERY: Duration = Duration::from_millis(50);
/// A few rows of the table of sockets.
const READ_BYTES: usize = 1_024;

impl Docker {
    pub(super) async fn poll_for_port(
        &self,
        id: &ContainerId,
        published: &[u16],
        of_other_tasks: ListeningPorts,
    ) -> Option<String> {
        let client = self.client().await.ok()?;
        let inspected = health_checks::inspect(&client, &id.0).await.ok()?;

        let exposed = inspected.config?.exposed_ports.into_iter().flatten();
        let exposed: Vec<u16> = exposed
            .filter_map(|it| it.strip_suffix("/tcp")?.parse().ok())
            .collect();
        let expected = ExpectedPorts::new(published, &exposed, of_other_tasks)?;
        let process = inspected.state?.pid?;

        let started = Instant::now();
        loop {
            let sockets = read_listeners(process).unwrap_or_default();
            let remark = expected.check(&sockets, started.elapsed())?;
            if started.elapsed() >= expected.limit() {
                return Some(remark);
            }
            tokio::time::sleep(CHECK_EVERY).await;
        }
    }

    /// Returns the TCP ports that are open to other containers, or `None` if that is unknown.
    pub(crate) async fn open_ports(&self, id: &ContainerId) -> Option<BTreeSet<u16>> {
        let client = self.client().await.ok()?;
        let inspected = health_checks::inspect(&client, &id.0).await.ok()?;
        let sockets = read_listeners(inspected.state?.pid?)?;
        Some(open_ports(&sockets))
    }

    pub(super) async fn poll_for_other_ports(
        &self,
        id: &ContainerId,
        known: Option<&ListeningPorts>,
    ) -> Option<ListeningPorts> {
        let client = self.client().await.ok()?;
        let inspected = health_checks::inspect(&client, &id.0).await.ok()?;
        let process = inspected.state?.pid?;

        let started = Instant::now();
        loop {
            let found = ports_to_report(&read_listeners(process)?, started.elapsed());
            if found.is_some() && found.as_ref() != known {
                return found;
            }
            tokio::time::sleep(next_look_in(started.elapsed())?).await;
        }
    }
}

/// Returns the rows of the listening TCP sockets, or `None` if the process has ended.
fn read_listeners(process: i64) -> Option<String> {
    let read = |name| File::open(format!("/proc/{process}/net/{name}")).map(listeners);

    // The kernel may search its table of all connections, and heartbeats must not wait for that.
    run_blocking(|| {
        let ipv4 = read("tcp").ok()?;
        // The kernel may have no IPv6.
        let ipv6 = read("tcp6").unwrap_or_default();
        Some(ipv4 + &ipv6)
    })
}

/// The kernel lists listening sockets first. The rest of the table can take seconds to read if the
/// container has many connections.
fn listeners(table: impl Read) -> String {
    let rows = BufReader::with_capacity(READ_BYTES, table)
        .lines()
        .skip(1)
        .map_while(Result::ok);
    rows.take_while(|it| is_listener(it))
        .map(|it| it + "\n")
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_connections_of_a_busy_container_are_not_read() {
        let listener = "0: 00000000:0050 00000000:0000 0A\n";
        let connections = "1: 0200C00A:0050 0300C00A:9C40 06\n".repeat(10_000);
        let table = format!("sl local_address rem_address st\n{listener}{connections}");

        let mut unread = table.as_bytes();
        assert_eq!(listeners(&mut unread), listener);
        assert!(table.len() - unread.len() <= READ_BYTES);
    }
}
