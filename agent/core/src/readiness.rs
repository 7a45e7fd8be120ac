//! Readiness of tasks without a health check: an application gets connections once it listens.

use std::collections::BTreeSet;
use std::time::Duration;

const PUBLISHED_LIMIT: Duration = Duration::from_secs(10);
/// Shorter, because background workers often use the image of a web server.
const EXPOSED_LIMIT: Duration = Duration::from_secs(5);
/// How long the other published ports are waited for if one is open: some may be unused.
const ALL_PUBLISHED_LIMIT: Duration = Duration::from_secs(2);
const STATE_LISTEN: &str = "0A";

/// A task is ready when it listens on all published ports, or else on one of the exposed ports:
/// images expose optional ones too.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExpectedPorts {
    ports: BTreeSet<u16>,
    /// After this time, one of the ports is enough.
    all_limit: Duration,
    /// After this time, the task counts as ready anyway.
    pub limit: Duration,
}

impl ExpectedPorts {
    /// `None`: the task is ready at once.
    pub fn new(published: &[u16], exposed: &[u16]) -> Option<ExpectedPorts> {
        let (ports, all_limit, limit) = match (published, exposed) {
            ([], []) => return None,
            ([], _) => (exposed, Duration::ZERO, EXPOSED_LIMIT),
            _ => (published, ALL_PUBLISHED_LIMIT, PUBLISHED_LIMIT),
        };
        Some(ExpectedPorts { ports: ports.iter().copied().collect(), all_limit, limit })
    }

    /// `sockets`: the container's `/proc/net/tcp` and `tcp6`. Returns the remark for `service ps`,
    /// or `None` if the task is ready.
    pub fn check(&self, sockets: &str, waited: Duration) -> Option<String> {
        let found = sockets.lines().filter_map(listener).filter(|(_, it)| self.ports.contains(it));
        let found: BTreeSet<(bool, u16)> = found.collect();
        let closed = self.ports.iter().find(|it| !found.contains(&(false, **it)));
        let ports: Vec<String> = self.ports.iter().map(u16::to_string).collect();
        match found.first() {
            Some((false, _)) if waited >= self.all_limit => None,
            Some((false, _)) => closed.map(|port| format!("port {port} is not open yet")),
            Some((true, port)) => Some(format!("port {port} is bound to localhost: use 0.0.0.0")),
            None => Some(format!(
                "port {} was not open {} s after the start",
                ports.join(" or "),
                self.limit.as_secs()
            )),
        }
    }
}

/// Whether a listening socket has a loopback address, and its port. Addresses consist of 32-bit
/// numbers in the machine's byte order.
fn listener(line: &str) -> Option<(bool, u16)> {
    let [_, local, _, STATE_LISTEN, ..] = line.split_whitespace().collect::<Vec<_>>()[..] else {
        return None;
    };
    let (address, port) = local.split_once(':')?;
    let last = u32::from_str_radix(address.get(address.len().checked_sub(8)?..)?, 16).ok()?;
    let is_loopback = matches!(last.to_ne_bytes(), [127, ..] | [0, 0, 0, 1]);
    Some((is_loopback, u16::from_str_radix(port, 16).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_reachable_listeners_count() {
        let closed = Some("port 80 or 443 was not open 10 s after the start");
        let local = Some("port 80 is bound to localhost: use 0.0.0.0");
        for (sockets, expected) in [
            ("0: 00000000:0050 00000000:0000 0A", None),
            ("0: 00000000000000000000000000000000:01BB 0:0000 0A", None),
            ("0: 0100007F:0050 00000000:0000 0A", local),
            ("0: 00000000000000000000000001000000:0050 0:0000 0A", local),
            ("0: 00000000:0016 00000000:0000 0A", closed),
            ("0: 0200C00A:0050 0300C00A:9C40 01", closed),
        ] {
            let ports = ExpectedPorts::new(&[80, 443], &[22]).unwrap();
            assert_eq!(ports.check(sockets, ALL_PUBLISHED_LIMIT).as_deref(), expected, "{sockets}");
        }
        assert_eq!(ExpectedPorts::new(&[], &[]), None);
    }

    #[test]
    fn at_first_all_published_ports_must_be_open() {
        let (metrics, web) = ("0: 00000000:2382 0:0000 0A\n", "1: 00000000:0050 0:0000 0A\n");
        let published = ExpectedPorts::new(&[80, 9090], &[]).unwrap();
        assert!(published.check(metrics, Duration::ZERO).is_some());
        assert_eq!(published.check(&[metrics, web].concat(), Duration::ZERO), None);
        let exposed = ExpectedPorts::new(&[], &[80, 9090]).unwrap();
        assert_eq!(exposed.check(metrics, Duration::ZERO), None);
    }
}
