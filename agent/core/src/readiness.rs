//! Readiness of tasks without a health check: an application gets connections once it listens.
//!
//! The agents report where the tasks of a service listen, and the leader puts that into the network
//! map. If the service publishes no port, new tasks wait for the same ports.

use crate::network::ports::needed_ports;
use common::network::ListeningPorts;
use common::network::map::{MappedService, NetworkMap};
use common::task::assignment::Assignment;
use std::collections::BTreeSet;
use std::time::Duration;

const PUBLISHED_LIMIT: Duration = Duration::from_secs(10);
/// The wait for exposed ports is shorter, because background workers often use the image of a web
/// server.
const EXPOSED_LIMIT: Duration = Duration::from_secs(5);
/// How long the other published ports are waited for if one is open: some may be unused.
const ALL_PUBLISHED_LIMIT: Duration = Duration::from_secs(2);
/// The wait for the ports of other tasks is longer, because the application is known to open them.
const OTHER_TASKS_LIMIT: Duration = Duration::from_secs(30);
/// How long the ports of other tasks are waited for if another one is open: an update may have
/// changed the port.
const CHANGED_PORT_LIMIT: Duration = Duration::from_secs(2);
/// For how long a running task is watched for new ports.
const WATCH_LIMIT: Duration = Duration::from_secs(120);
const WATCH_PAUSE_MIN: Duration = Duration::from_millis(100);
/// A watch ends after so many changes, because some programs open new ports all the time.
pub(crate) const WATCH_CHANGES_MAX: u8 = 8;
/// The kernel assigns ports from here on to programs that ask for any port.
const EPHEMERAL_MIN: u16 = 32_768;
const STATE_LISTEN: &str = "0A";

/// What the cluster knows about the ports of a new task. The image's ports come from the engine.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PortWait {
    /// The ports to which published ports and domains lead.
    pub published: Vec<u16>,
    pub of_other_tasks: ListeningPorts,
    /// See [`must_listen`].
    pub must_listen: bool,
}

/// What a new task has to listen on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExpectedPorts {
    Declared(DeclaredPorts),
    OfOtherTasks(ListeningPorts),
}

/// The published or exposed ports of a task, and how long the agent waits for them. A task is ready
/// when it listens on all published ports, or else on one of the exposed ports: images expose
/// optional ones too.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeclaredPorts {
    ports: BTreeSet<u16>,
    /// After this time, one of the ports is enough.
    all_limit: Duration,
    limit: Duration,
}

/// A listening socket.
#[derive(Debug, Clone, Copy)]
struct Listener {
    is_loopback: bool,
    port: u16,
}

impl PortWait {
    /// Each wait reads the map again, so that a user can correct a port while the task waits.
    pub fn of(map: &NetworkMap, assignment: &Assignment) -> PortWait {
        let needed = needed_ports(map, assignment);
        let service = map.services.get(&assignment.service);
        let of_other_tasks = service.and_then(|it| it.listening_ports.clone());

        PortWait {
            published: needed.into_iter().map(|(_, port)| port).collect(),
            of_other_tasks: of_other_tasks.unwrap_or_default(),
            must_listen: service.is_some_and(|it| must_listen(it)),
        }
    }
}

/// Whether a new task gets no connections until it listens, however long that takes.
///
/// That is so while other tasks serve the clients of a published port or a domain. The new task
/// would only refuse its share of them, and an update would stop the other tasks for it. Without
/// such tasks, waiting helps no client, and would hold up the services that depend on this one.
pub fn must_listen(service: &MappedService) -> bool {
    let Some(listening) = &service.listening_ports else {
        return false;
    };

    let serving = service.tasks.iter().filter(|it| it.serves);
    let mut targets = serving.flat_map(|it| service.target_ports(it.id));
    targets.any(|it| listening.tcp.contains(&it))
}

impl ExpectedPorts {
    /// Returns `None` if the task is ready at once.
    pub fn new(
        published: &[u16],
        exposed: &[u16],
        of_other_tasks: ListeningPorts,
    ) -> Option<ExpectedPorts> {
        if !published.is_empty() {
            return Some(ExpectedPorts::Declared(DeclaredPorts {
                ports: published.iter().copied().collect(),
                all_limit: ALL_PUBLISHED_LIMIT,
                limit: PUBLISHED_LIMIT,
            }));
        }

        // A base image may expose a port that the application does not use.
        let uses_exposed = exposed.iter().any(|it| of_other_tasks.tcp.contains(it));
        if !of_other_tasks.tcp.is_empty() && !uses_exposed {
            return Some(ExpectedPorts::OfOtherTasks(of_other_tasks));
        }

        if exposed.is_empty() {
            return None;
        }
        Some(ExpectedPorts::Declared(DeclaredPorts {
            ports: exposed.iter().copied().collect(),
            all_limit: Duration::ZERO,
            limit: EXPOSED_LIMIT,
        }))
    }

    /// After this time, the task counts as ready anyway, unless it [`must_listen`].
    pub fn limit(&self) -> Duration {
        match self {
            ExpectedPorts::Declared(declared) => declared.limit,
            ExpectedPorts::OfOtherTasks(_) => OTHER_TASKS_LIMIT,
        }
    }

    /// Checks the text of the container's `/proc/net/tcp` and `tcp6`. Returns the remark for
    /// `service ps`, or `None` if the task is ready.
    pub fn check(&self, sockets: &str, waited: Duration) -> Option<String> {
        match self {
            ExpectedPorts::Declared(declared) => declared.check(sockets, waited),
            ExpectedPorts::OfOtherTasks(expected) => compare(expected, sockets, waited),
        }
    }
}

impl DeclaredPorts {
    fn check(&self, sockets: &str, waited: Duration) -> Option<String> {
        let mut open = BTreeSet::new();
        let mut on_loopback = BTreeSet::new();
        for Listener { is_loopback, port } in sockets.lines().filter_map(listener) {
            if !self.ports.contains(&port) {
                continue;
            }
            if is_loopback {
                on_loopback.insert(port);
            } else {
                open.insert(port);
            }
        }

        if !open.is_empty() {
            if waited >= self.all_limit {
                return None;
            }
            let port = self.ports.difference(&open).next()?;
            return Some(format!("port {port} is not open yet"));
        }
        if let Some(port) = on_loopback.first() {
            return Some(format!("port {port} is bound to localhost: use 0.0.0.0"));
        }

        let ports: Vec<String> = self.ports.iter().map(u16::to_string).collect();
        Some(format!(
            "port {} was not open {} s after the start",
            ports.join(" or "),
            self.limit.as_secs()
        ))
    }
}

/// Returns the ports of a running task, or `None` if it has none but may still be starting.
pub fn ports_to_report(sockets: &str, watched: Duration) -> Option<ListeningPorts> {
    let ports = listening_ports(sockets);
    if ports.tcp.is_empty() && watched < OTHER_TASKS_LIMIT {
        return None;
    }
    Some(ports)
}

/// Returns when to read the sockets of a running task again. `None` means never, so that idle nodes
/// stay idle.
pub fn next_look_in(watched: Duration) -> Option<Duration> {
    if watched >= WATCH_LIMIT {
        return None;
    }

    // The pauses grow, because most programs open their ports soon after the start.
    let pause = watched / 4;
    Some(pause.max(WATCH_PAUSE_MIN))
}

/// Like [`ExpectedPorts::check`], for the ports of other tasks.
fn compare(expected: &ListeningPorts, sockets: &str, waited: Duration) -> Option<String> {
    let wanted = comparable(expected);
    let found = comparable(&listening_ports(sockets));

    let has_other_port = found.iter().any(|it| !wanted.contains(it));
    if has_other_port && waited >= CHANGED_PORT_LIMIT {
        return None;
    }

    // Both lists have the same order, and the remark needs the real number of the port.
    let (port, _) = expected
        .tcp
        .iter()
        .zip(&wanted)
        .find(|(_, it)| !found.contains(it))?;
    Some(format!(
        "port {port}, which other tasks use, was not open {} s after the start",
        OTHER_TASKS_LIMIT.as_secs()
    ))
}

/// Numbers high ports consecutively, so that only their count matters. The kernel may have chosen
/// them, differently for each task. They cannot be ignored: gRPC servers use 50051.
fn comparable(ports: &ListeningPorts) -> Vec<u16> {
    let fixed = ports.tcp.range(..EPHEMERAL_MIN).copied();
    let ephemeral_count = ports.tcp.range(EPHEMERAL_MIN..).count();
    let renumbered = (EPHEMERAL_MIN..=u16::MAX).take(ephemeral_count);
    fixed.chain(renumbered).collect()
}

fn listening_ports(sockets: &str) -> ListeningPorts {
    ListeningPorts::new(open_ports(sockets))
}

/// Returns the ports that are not on a loopback address, where Docker's DNS resolver listens in
/// every container.
pub fn open_ports(sockets: &str) -> BTreeSet<u16> {
    sockets
        .lines()
        .filter_map(listener)
        .filter(|it| !it.is_loopback)
        .map(|it| it.port)
        .collect()
}

/// Whether a line of `/proc/net/tcp` describes a listening socket.
pub fn is_listener(line: &str) -> bool {
    listener(line).is_some()
}

/// Parses a line of `/proc/net/tcp`, if its socket listens. Addresses consist of 32-bit numbers in
/// the machine's byte order.
fn listener(line: &str) -> Option<Listener> {
    let columns: Vec<&str> = line.split_whitespace().collect();
    let [_number, local, _remote, STATE_LISTEN, ..] = columns[..] else {
        return None;
    };

    let (address, port) = local.split_once(':')?;
    let port = u16::from_str_radix(port, 16).ok()?;

    // The last 32 bits are enough to recognize 127.0.0.0/8, also within IPv6, and `::1`.
    let last_word_start = address.len().checked_sub(8)?;
    let last_word = u32::from_str_radix(address.get(last_word_start..)?, 16).ok()?;
    let is_loopback = matches!(last_word.to_ne_bytes(), [127, ..] | [0, 0, 0, 1]);

    Some(Listener { is_loopback, port })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Docker's DNS resolver.
    const RESOLVER: &str = "0: 0B00007F:A1B2 0:0000 0A\n";

    fn ports(tcp: &[u16]) -> ListeningPorts {
        ListeningPorts::new(tcp.iter().copied().collect())
    }

    fn sockets(ports: &[u16]) -> String {
        let lines = ports
            .iter()
            .map(|it| format!("0: 00000000:{it:04X} 0:0000 0A\n"));
        lines.chain([RESOLVER.to_owned()]).collect()
    }

    #[test]
    fn a_task_waits_for_the_ports_of_other_tasks() {
        /// The ports of other tasks, those of the new task, the seconds since its start, and
        /// whether it is ready.
        type Case = (&'static [u16], &'static [u16], u64, bool);
        let cases: [Case; 11] = [
            (&[4001], &[], 29, false),
            (&[4001], &[4001], 0, true),
            (&[4001, 9090], &[9090], 29, false),
            // High ports may be random.
            (&[4001, 41_000], &[4001, 39_000], 0, true),
            (&[4001, 41_000], &[39_000], 29, false),
            (&[50_051], &[], 29, false),
            (&[41_000, 50_051], &[39_000], 29, false),
            (&[41_000, 50_051], &[50_051, 52_000], 0, true),
            // An update has changed the port.
            (&[4001], &[4002], 1, false),
            (&[4001], &[4002], 2, true),
            (&[4001], &[50_051], 2, true),
        ];
        for (others, own, seconds, is_ready) in cases {
            let expected = ExpectedPorts::new(&[], &[], ports(others)).unwrap();
            let remark = expected.check(&sockets(own), Duration::from_secs(seconds));
            assert_eq!(
                remark.is_none(),
                is_ready,
                "{others:?} {own:?} {seconds}: {remark:?}"
            );
        }
    }

    #[test]
    fn the_ports_of_other_tasks_replace_only_unused_exposed_ones() {
        let limit = |published: &[u16], exposed: &[u16]| {
            ExpectedPorts::new(published, exposed, ports(&[4001]))
                .unwrap()
                .limit()
        };
        assert_eq!(limit(&[80], &[]), PUBLISHED_LIMIT);
        assert_eq!(limit(&[], &[80, 4001]), EXPOSED_LIMIT);
        assert_eq!(limit(&[], &[80]), OTHER_TASKS_LIMIT);
    }

    #[test]
    fn a_task_without_ports_is_reported_only_when_it_had_time_to_start() {
        assert_eq!(
            ports_to_report(&sockets(&[4001]), Duration::ZERO),
            Some(ports(&[4001]))
        );
        assert_eq!(ports_to_report(RESOLVER, Duration::ZERO), None);
        assert_eq!(
            ports_to_report(RESOLVER, OTHER_TASKS_LIMIT),
            Some(ports(&[]))
        );
    }

    #[test]
    fn a_watch_ends_after_a_few_looks() {
        let next = |watched: &Duration| Some(*watched + next_look_in(*watched)?);
        let looks = std::iter::successors(Some(Duration::ZERO), next).take(100);
        assert!(looks.count() < 40);
    }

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
            let expected_ports = ExpectedPorts::new(&[80, 443], &[22], ports(&[])).unwrap();
            let remark = expected_ports.check(sockets, ALL_PUBLISHED_LIMIT);
            assert_eq!(remark.as_deref(), expected, "{sockets}");
        }
        assert_eq!(ExpectedPorts::new(&[], &[], ports(&[])), None);
    }

    #[test]
    fn at_first_all_published_ports_must_be_open() {
        let metrics = "0: 00000000:2382 0:0000 0A\n";
        let web = "1: 00000000:0050 0:0000 0A\n";
        let published = ExpectedPorts::new(&[80, 9090], &[], ports(&[])).unwrap();
        assert!(published.check(metrics, Duration::ZERO).is_some());
        assert_eq!(
            published.check(&[metrics, web].concat(), Duration::ZERO),
            None
        );
        let exposed = ExpectedPorts::new(&[], &[80, 9090], ports(&[])).unwrap();
        assert_eq!(exposed.check(metrics, Duration::ZERO), None);
    }
}
