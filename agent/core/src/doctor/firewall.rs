//! The commands that open ufw or firewalld for skep.
//!
//! The rules are not evaluated: only the probes between nodes show what is really blocked. The
//! commands open all ports at once, so that a promotion or a first encrypted network needs no
//! further change.

use super::facts::{Cluster, Uplink};
use super::finding::Finding;
use crate::network::tunnel::{Tunnel, WIREGUARD_DEVICE};
use common::doctor::Fix;
use common::network::{Protocol, Subnet, ports};
use std::net::IpAddr;

/// ufw has rules in this chain while it is enabled.
const UFW_RULE: &str = "-A ufw-before-input";

/// The rules of the machine's own firewall, as text.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Firewall {
    /// The output of `iptables -S`, which has the rules of ufw.
    pub iptables: String,
    /// The nftables table of firewalld, which exists only while that runs.
    pub firewalld: Option<String>,
    /// Whether skep's application profile for ufw is installed.
    pub has_ufw_profile: bool,
}

/// Ports from `first` to `last`.
struct PortRange {
    protocol: Protocol,
    first: u16,
    last: u16,
}

impl Firewall {
    /// Returns a finding for each active firewall whose rules do not mention skep's ports.
    pub(super) fn findings(&self, uplink: &Uplink, cluster: &Cluster) -> Vec<Finding> {
        let sources = sources(uplink, cluster);
        let manager_port = cluster.manager_port.unwrap_or(ports::MANAGER);
        let mut findings = Vec::new();

        let mut ufw_rules = self.iptables.lines().filter(|it| it.starts_with("-A ufw-"));
        if self.iptables.contains(UFW_RULE) && !ufw_rules.any(mentions_skep) {
            findings.push(Finding::FirewallClosed {
                program: "ufw",
                fix: fix(&sources, |it| self.open_ufw(it, manager_port)),
            });
        }

        if self
            .firewalld
            .as_deref()
            .is_some_and(|it| !mentions_skep(it))
        {
            findings.push(Finding::FirewallClosed {
                program: "firewalld",
                fix: fix(&sources, |it| open_firewalld(it, manager_port)),
            });
        }
        findings
    }

    /// `prepend` also overrides a rule that denies the ports.
    fn open_ufw(&self, sources: &[String], manager_port: u16) -> Vec<String> {
        let mut commands = Vec::new();

        for source in sources {
            let allow = format!("sudo ufw prepend allow from {source} to any");
            if self.has_ufw_profile && manager_port == ports::MANAGER {
                commands.push(format!("{allow} app skep"));
                continue;
            }

            for range in port_ranges(manager_port) {
                let numbers = range.numbers(':');
                commands.push(format!("{allow} port {numbers} proto {}", range.protocol));
            }
        }
        commands
    }
}

impl PortRange {
    fn numbers(&self, separator: char) -> String {
        if self.first == self.last {
            self.first.to_string()
        } else {
            format!("{}{separator}{}", self.first, self.last)
        }
    }
}

fn mentions_skep(rules: &str) -> bool {
    let mut numbers = rules.split(|it: char| !it.is_ascii_digit());
    numbers.any(|it| matches!(it.parse(), Ok(ports::MANAGER | ports::TRANSFER)))
}

/// Without any source, the user must fill in the commands.
fn fix(sources: &[String], commands: impl Fn(&[String]) -> Vec<String>) -> Fix {
    if sources.is_empty() {
        return Fix::manual(commands(&["ADDRESS".to_owned()]))
            .and_then("replace ADDRESS with that of each machine that will join");
    }
    Fix::automatic(commands(sources))
}

/// The commands concern the default zone. Unlike with ufw, skep cannot admit its tunnels itself.
fn open_firewalld(sources: &[String], manager_port: u16) -> Vec<String> {
    let mut commands = Vec::new();

    for source in sources {
        for range in port_ranges(manager_port) {
            commands.push(format!(
                "sudo firewall-cmd --permanent --add-rich-rule='rule family=ipv4 source \
                 address={source} port port={} protocol={} accept'",
                range.numbers('-'),
                range.protocol
            ));
        }
    }

    let devices = [
        Tunnel::Plain.device(),
        Tunnel::Encrypted.device(),
        WIREGUARD_DEVICE,
    ];
    let flags = devices.map(|it| format!("--add-interface={it}")).join(" ");
    commands.push(format!(
        "sudo firewall-cmd --permanent --zone=trusted {flags}"
    ));
    commands.push("sudo firewall-cmd --reload".to_owned());
    commands
}

fn port_ranges(manager_port: u16) -> Vec<PortRange> {
    let mut ranges = Vec::new();

    for (protocol, last) in [
        (Protocol::Tcp, ports::TRANSFER),
        (Protocol::Udp, ports::WIREGUARD),
    ] {
        let range = |first, last| PortRange {
            protocol,
            first,
            last,
        };

        if manager_port == ports::MANAGER {
            ranges.push(range(ports::MANAGER, last));
        } else {
            ranges.push(range(manager_port, manager_port));
            ranges.push(range(ports::TRANSFER, last));
        }
    }
    ranges
}

/// Returns the local network, so that the next node needs no new rule, and the nodes outside of it.
fn sources(uplink: &Uplink, cluster: &Cluster) -> Vec<String> {
    let local = is_private_network(uplink.subnet).then_some(uplink.subnet);
    let distant = cluster
        .peers
        .iter()
        .filter(|peer| local.is_none_or(|it| !it.contains(**peer)));

    let mut sources = Vec::from_iter(local.map(|it| it.to_string()));
    sources.extend(distant.map(IpAddr::to_string));
    sources
}

/// Whether the subnet has room for other nodes, and only for the user's machines. That of a rented
/// server has the provider's other customers, and that of a VPN may be a single address.
fn is_private_network(subnet: Subnet) -> bool {
    let is_private = match subnet.first() {
        IpAddr::V4(first) => first.is_private() || first.is_link_local(),
        IpAddr::V6(_) => false,
    };
    is_private && subnet.host_bits() > 0
}
