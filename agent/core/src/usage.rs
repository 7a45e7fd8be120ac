//! Resource usage: parses the kernel's counters, computes loads, and keeps those of the last hour.

use common::ServiceId;
use common::node::load::{HISTORY_POINTS, Load};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// This many series need at most 550 KiB.
const SERIES_MAX: usize = 128;
/// The key of the whole machine in the history.
pub const MACHINE: ServiceId = ServiceId(0);

/// The directory of a controller below `/sys/fs/cgroup`, from the text of `/proc/PID/cgroup`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CgroupPath {
    V1(String),
    V2(String),
}

impl CgroupPath {
    /// Prefers cgroup v1: if both are mounted, the controllers are there.
    pub fn of(groups: &str, controller: &str) -> Option<CgroupPath> {
        let entries = groups
            .lines()
            .filter_map(|it| it.split_once(':')?.1.split_once(':'));
        let v1 = entries
            .clone()
            .find(|(names, _)| names.split(',').any(|it| it == controller));
        let v2 = || entries.clone().find(|(names, _)| names.is_empty());
        let v1 = v1.map(|(_, path)| CgroupPath::V1(format!("/{controller}{path}")));
        v1.or_else(|| v2().map(|(_, path)| CgroupPath::V2(path.to_owned())))
    }
}

/// The number after a word at the start of a line, as in `memory.stat`.
pub fn field(text: &str, name: &str) -> Option<u64> {
    let mut lines = text.lines().filter_map(|it| it.split_once(' '));
    let (_, rest) = lines.find(|(key, _)| *key == name)?;
    rest.split_whitespace().next()?.parse().ok()
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskBytes {
    pub read: u64,
    pub written: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct NetworkBytes {
    pub received: u64,
    pub sent: u64,
}

/// Read and written bytes of all disks, from `io.stat` or `blkio.throttle.io_service_bytes`.
pub fn disk_bytes(text: &str) -> DiskBytes {
    let words = text.split([' ', '=', '\n']);
    let sum_after = |names: &[&str]| {
        let pairs = words.clone().zip(words.clone().skip(1));
        let counters = pairs.filter(|(name, _)| names.contains(name));
        counters.filter_map(|(_, it)| it.parse::<u64>().ok()).sum()
    };

    DiskBytes {
        read: sum_after(&["rbytes", "Read"]),
        written: sum_after(&["wbytes", "Write"]),
    }
}

/// Received and sent bytes of each interface but loopback, from `/proc/net/dev`.
pub fn interfaces(text: &str) -> impl Iterator<Item = (&str, NetworkBytes)> {
    text.lines().filter_map(|line| {
        let (name, numbers) = line.trim_start().split_once(':')?;
        if name == "lo" {
            return None;
        }

        let number = |column| numbers.split_whitespace().nth(column)?.parse().ok();
        let bytes = NetworkBytes {
            received: number(0)?,
            sent: number(8)?,
        };
        Some((name, bytes))
    })
}

/// Reads the number of accepted TCP connections, also over IPv6, from `/proc/net/snmp`.
pub fn accepted_connections(text: &str) -> Option<u64> {
    let mut lines = text
        .lines()
        .filter(|it| it.starts_with("Tcp:"))
        .map(str::split_whitespace);
    let mut columns = lines.next()?.zip(lines.next()?);
    let (_, count) = columns.find(|(name, _)| *name == "PassiveOpens")?;
    count.parse().ok()
}

/// How long some processes have waited for a resource, from a file in `/proc/pressure`.
pub fn pressure(text: &str) -> Option<Duration> {
    let (_, total) = text.lines().next()?.rsplit_once("total=")?;
    total.parse().ok().map(Duration::from_micros)
}

/// The counters from which a load is computed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Sample {
    pub at: Duration,
    pub cpu: Option<Duration>,
    pub memory_bytes: Option<u64>,
    pub connections: Option<u64>,
}

impl Sample {
    pub fn load_since(&self, earlier: &Sample) -> Load {
        let seconds = self.at.saturating_sub(earlier.at).as_secs_f64().max(0.001);
        let cpu = self
            .cpu
            .zip(earlier.cpu)
            .map(|(now, then)| now.saturating_sub(then));
        let connections = self.connections.zip(earlier.connections);
        let connections = connections.map_or(0, |(now, then)| now.saturating_sub(then));

        Load {
            millicores: (cpu.unwrap_or_default().as_secs_f64() * 1e3 / seconds).round() as u32,
            memory_bytes: self.memory_bytes,
            requests: (connections as f64 / seconds).round() as u32,
        }
    }
}

/// The load of each service on this node, so that it outlasts tasks and leaders.
#[derive(Debug, Default)]
pub struct History(BTreeMap<ServiceId, VecDeque<Point>>);

/// Half the size of a `Load`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct Point {
    millicores: u32,
    /// 0 means that the memory is unknown.
    memory_kib: u32,
    requests: u32,
}

impl History {
    /// Call this every [`common::node::load::HISTORY_STEP`].
    pub fn push(&mut self, loads: &BTreeMap<ServiceId, Load>) {
        for service in loads.keys() {
            if self.0.len() < SERIES_MAX {
                self.0
                    .entry(*service)
                    .or_insert_with(|| VecDeque::with_capacity(HISTORY_POINTS));
            }
        }

        self.0.retain(|service, points| {
            let Load {
                millicores,
                memory_bytes,
                requests,
            } = loads.get(service).copied().unwrap_or_default();
            let memory_kib = u32::try_from(memory_bytes.unwrap_or(0) >> 10).unwrap_or(u32::MAX);
            points.truncate(HISTORY_POINTS - 1);
            points.push_front(Point {
                millicores,
                memory_kib,
                requests,
            });
            loads.contains_key(service) || points.iter().any(|it| *it != Point::default())
        });
    }

    /// Returns the loads of a service, the newest first.
    pub fn of(&self, service: ServiceId) -> impl Iterator<Item = Load> {
        self.0.get(&service).into_iter().flatten().map(|it| Load {
            millicores: it.millicores,
            memory_bytes: Some(u64::from(it.memory_kib) << 10).filter(|it| *it > 0),
            requests: it.requests,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_versions_of_cgroups_are_parsed() {
        let (v1, v2) = (
            "3:cpu,cpuacct:/docker/a\n0::/b\n",
            "0::/system.slice/docker-a.scope\n",
        );
        assert_eq!(
            CgroupPath::of(v1, "cpuacct"),
            Some(CgroupPath::V1("/cpuacct/docker/a".into()))
        );
        let expected = CgroupPath::V2("/system.slice/docker-a.scope".into());
        assert_eq!(CgroupPath::of(v2, "memory"), Some(expected));
        assert_eq!(
            disk_bytes("8:0 Read 5\n8:0 Write 7\n8:1 Read 1\n8:0 Total 12\nTotal 13"),
            DiskBytes {
                read: 6,
                written: 7
            }
        );
        assert_eq!(
            disk_bytes("8:0 rbytes=5 wbytes=7 rios=1\n8:1 rbytes=1 wbytes=0"),
            DiskBytes {
                read: 6,
                written: 7
            }
        );
        assert_eq!(
            field("active_file 1\ninactive_file 2\n", "inactive_file"),
            Some(2)
        );
        let snmp = "Ip: A\nIp: 1\nTcp: ActiveOpens PassiveOpens\nTcp: 3 4\n";
        assert_eq!(accepted_connections(snmp), Some(4));
    }

    #[test]
    fn the_history_has_a_fixed_size_and_forgets_removed_services() {
        let (mut history, load) = (
            History::default(),
            Load {
                millicores: 5,
                ..Load::default()
            },
        );
        let many = (1..1_000).map(|it| (ServiceId(it), load)).collect();
        (0..HISTORY_POINTS + 5).for_each(|_| history.push(&many));
        assert_eq!(history.0.len(), SERIES_MAX);
        assert!(history.0.values().all(|it| it.capacity() == HISTORY_POINTS));
        history.push(&BTreeMap::new());
        assert_eq!(
            history.of(ServiceId(1)).take(2).collect::<Vec<_>>(),
            [Load::default(), load]
        );
        (1..HISTORY_POINTS).for_each(|_| history.push(&BTreeMap::new()));
        assert!(history.0.is_empty());
    }
}
