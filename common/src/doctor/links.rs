//! Judges the links between nodes. A fault of one node, such as a stopped daemon, breaks the links
//! of all others to it. It is reported once, on the node where it can be fixed.

use super::{Check, Fix, MachineReport, Outcome, Topic};
use crate::network::{Protocol, ports};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;

/// What a node has found out by sending packets to another one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Link {
    pub address: IpAddr,
    /// The ports that are in use and do not answer.
    pub blocked: Vec<NodePort>,
    /// The round-trip time through the tunnel. `None` means that it is not used, or blocked.
    pub tunnel_micros: Option<u32>,
    pub encrypted_micros: Option<u32>,
    /// The size of the largest packet that has arrived. `None` means that no ping was answered.
    pub path_mtu: Option<u32>,
}

/// A port on which nodes reach each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct NodePort {
    pub number: u16,
    pub protocol: Protocol,
}

impl NodePort {
    pub const TRANSFERS: NodePort = NodePort::tcp(ports::TRANSFER);
    pub const HEARTBEATS: NodePort = NodePort::udp(ports::PEER_HEARTBEAT);
    pub const TUNNEL: NodePort = NodePort::udp(ports::TUNNEL);
    pub const WIREGUARD: NodePort = NodePort::udp(ports::WIREGUARD);

    pub const fn tcp(number: u16) -> NodePort {
        NodePort {
            number,
            protocol: Protocol::Tcp,
        }
    }

    const fn udp(number: u16) -> NodePort {
        NodePort {
            number,
            protocol: Protocol::Udp,
        }
    }

    /// Returns what stops working if the port is blocked.
    fn purpose(self) -> &'static str {
        match self {
            NodePort::TRANSFERS => "image copies",
            NodePort::HEARTBEATS => "heartbeats",
            NodePort::TUNNEL => "container traffic",
            NodePort::WIREGUARD => "encrypted networks",
            // All others are those of a manager, whose number the user can choose.
            NodePort {
                protocol: Protocol::Udp,
                ..
            } => "search for managers",
            NodePort { .. } => "joins, logs, exec",
        }
    }
}

impl fmt::Display for NodePort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.number, self.protocol)
    }
}

/// Returns a list such as `7374/tcp (image copies), 7374/udp (heartbeats)`.
fn display_ports(ports: &[NodePort]) -> String {
    let described: Vec<String> = ports
        .iter()
        .map(|it| format!("{it} ({})", it.purpose()))
        .collect();
    described.join(", ")
}

/// Adds the checks of the topic [`Topic::Connections`]. On a worker, there is only one report.
pub fn judge_links(reports: &mut [MachineReport]) {
    ignore_unused_encryption(reports);

    let by_address: BTreeMap<IpAddr, &MachineReport> = reports
        .iter()
        .filter_map(|it| Some((it.address?, it)))
        .collect();
    let judged: Vec<Vec<Check>> = reports.iter().map(|it| judge(it, &by_address)).collect();

    for (report, checks) in reports.iter_mut().zip(judged) {
        report.checks.extend(checks);
        report.checks.sort_by_key(|it| it.topic);
    }
}

/// Only nodes with an encrypted network have its tunnel, so the others cannot answer in it.
fn ignore_unused_encryption(reports: &mut [MachineReport]) {
    let with_tunnel: BTreeSet<IpAddr> = reports
        .iter()
        .filter(|it| it.has_encrypted_tunnel)
        .filter_map(|it| it.address)
        .collect();

    for link in reports.iter_mut().flat_map(|it| &mut it.links) {
        if !with_tunnel.contains(&link.address) {
            link.blocked.retain(|it| *it != NodePort::WIREGUARD);
        }
    }
}

fn judge(report: &MachineReport, all: &BTreeMap<IpAddr, &MachineReport>) -> Vec<Check> {
    if report.links.is_empty() {
        return Vec::new();
    }

    let mut checks = Vec::new();
    let mut culprits = BTreeSet::new();
    for link in report.links.iter().filter(|it| !it.blocked.is_empty()) {
        let other = all.get(&link.address).copied();
        match culprit(report, link, other) {
            Some(culprit) => {
                culprits.insert(culprit.name.as_str());
            }
            None => checks.push(blocked(link, other)),
        }
    }

    if !culprits.is_empty() {
        let names = Vec::from_iter(culprits).join(", ");
        let reason = format!("some fail because of the problems of {names}");
        checks.push(Check::skipped(Topic::Connections, reason));
    }
    if checks.is_empty() {
        let text = match report.links.len() {
            1 => "reaches the other node".to_owned(),
            count => format!("reaches {count} other nodes"),
        };
        checks.push(Check::passed(Topic::Connections, text));
    }
    checks
}

/// Returns the node with a problem that explains why the link is blocked.
fn culprit<'a>(
    own: &'a MachineReport,
    link: &Link,
    other: Option<&'a MachineReport>,
) -> Option<&'a MachineReport> {
    let drops_packets = |it: &MachineReport| it.has_problem(Topic::Kernel);
    if let Some(other) = other
        && (drops_packets(other) || other.has_problem(Topic::Daemon))
    {
        return Some(other);
    }

    // A kernel without the modules for tunnels can still use TCP.
    let is_only_udp = link.blocked.iter().all(|it| it.protocol == Protocol::Udp);
    (is_only_udp && drops_packets(own)).then_some(own)
}

fn blocked(link: &Link, other: Option<&MachineReport>) -> Check {
    let name = other.map_or_else(|| link.address.to_string(), |it| it.name.clone());
    let advice = match other {
        Some(_) => format!(
            "allow these ports in the firewalls of both nodes, and in any router between this one \
             and {name}"
        ),
        None => format!("check that {name} is on, and run `sudo skep doctor` there"),
    };

    Check {
        topic: Topic::Connections,
        outcome: Outcome::Problem,
        text: format!("cannot reach {name} on {}", display_ports(&link.blocked)),
        fix: Fix::advice(advice),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::NodeKind;

    fn report(number: u8, problem: Option<Topic>) -> MachineReport {
        let check = |topic| Check {
            outcome: Outcome::Problem,
            ..Check::passed(topic, "")
        };
        let address = Some([10, 0, 0, number].into());
        MachineReport {
            checks: Vec::from_iter(problem.map(check)),
            ..MachineReport::new(format!("rasp{number}"), address, NodeKind::Full)
        }
    }

    #[test]
    fn a_blocked_link_is_a_problem_unless_another_one_explains_it() {
        let tcp = &[NodePort::TRANSFERS][..];
        let udp = &[NodePort::TUNNEL][..];
        let wireguard = &[NodePort::WIREGUARD][..];
        let encrypting = MachineReport {
            has_encrypted_tunnel: true,
            ..report(2, None)
        };
        let kernel = Some(Topic::Kernel);
        let healthy = || Some(report(2, None));
        let with = |topic| Some(report(2, Some(topic)));
        let of_first = "skipped: some fail because of the problems of rasp1";
        let of_second = "skipped: some fail because of the problems of rasp2";
        let no_images = "problem: cannot reach rasp2 on 7374/tcp (image copies)";
        let no_encryption = "problem: cannot reach rasp2 on 7376/udp (encrypted networks)";
        let no_tunnel = "problem: cannot reach 10.0.0.2 on 7375/udp (container traffic)";

        for (own_problem, blocked, other, expected) in [
            (None, &[][..], healthy(), "ok: reaches the other node"),
            (None, tcp, healthy(), no_images),
            (None, tcp, with(Topic::Disk), no_images),
            (None, tcp, with(Topic::Kernel), of_second),
            (None, udp, with(Topic::Daemon), of_second),
            (kernel, udp, healthy(), of_first),
            (kernel, tcp, healthy(), no_images),
            (None, udp, None, no_tunnel),
            (None, wireguard, healthy(), "ok: reaches the other node"),
            (None, wireguard, Some(encrypting), no_encryption),
        ] {
            let mut own = report(1, own_problem);
            own.links.push(Link {
                address: [10, 0, 0, 2].into(),
                blocked: blocked.to_vec(),
                tunnel_micros: None,
                encrypted_micros: None,
                path_mtu: None,
            });
            let mut reports = vec![own];
            reports.extend(other);

            judge_links(&mut reports);

            let checks = reports[0].checks.iter();
            let found: Vec<String> = checks
                .filter(|it| it.topic == Topic::Connections)
                .map(|it| format!("{}: {}", it.outcome, it.text))
                .collect();
            assert_eq!(found, [expected]);
        }
    }
}
