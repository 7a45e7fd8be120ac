//! The commands that open a firewall for skep. They open all of its ports at once, so that a
//! promotion or a first encrypted network needs no further change.

use super::{ClosedPorts, Hook};
use crate::network::tunnel::{Tunnel, WIREGUARD_DEVICE};
use common::doctor::Fix;
use common::network::{BRIDGE_PREFIX, Protocol, Subnet, ports};

const NFTABLES_CONF: &str = "/etc/nftables.conf";
const RELOAD_FIREWALLD: &str = "sudo firewall-cmd --reload";
const NOT_SAVED: &str = "these rules are lost at the next boot: add them to the file or script \
    from which your firewall is loaded";

/// The program with which the user manages a firewall.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Program {
    Ufw {
        has_profile: bool,
    },
    /// Without a zone, firewalld uses its default one.
    Firewalld {
        zone: Option<String>,
    },
    Nftables {
        table: String,
        chain: String,
        hook: Hook,
        /// Whether the chain is defined in [`NFTABLES_CONF`].
        is_in_conf: bool,
    },
    Iptables,
}

/// Ports from `first` to `last` that are opened for a source.
struct Opening {
    source: Subnet,
    protocol: Protocol,
    first: u16,
    last: u16,
}

impl Opening {
    fn ports(&self, separator: char) -> String {
        if self.first == self.last {
            self.first.to_string()
        } else {
            format!("{}{separator}{}", self.first, self.last)
        }
    }
}

impl Program {
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Program::Ufw { .. } => "ufw",
            Program::Firewalld { .. } => "firewalld",
            Program::Nftables { .. } => "nftables",
            Program::Iptables => "iptables",
        }
    }

    /// Names the packets that [`Program::open_for_containers`] lets pass.
    pub(crate) fn container_packets(&self) -> &'static str {
        match self {
            Program::Nftables {
                hook: Hook::Input, ..
            } => "the DNS queries of containers, or packets from skep's tunnels",
            Program::Nftables {
                hook: Hook::Forward,
                ..
            } => "the traffic between containers on different nodes",
            Program::Firewalld { .. } | Program::Ufw { .. } | Program::Iptables => {
                "packets from skep's tunnels"
            }
        }
    }

    /// Returns the commands that let the packets of containers pass.
    pub(crate) fn open_for_containers(&self) -> Fix {
        let tunnel = Tunnel::Plain.device();
        match self {
            Program::Firewalld { .. } => {
                let devices = [tunnel, Tunnel::Encrypted.device(), WIREGUARD_DEVICE];
                let flags = devices.map(|it| format!("--add-interface={it}")).join(" ");
                let trust = format!("sudo firewall-cmd --permanent --zone=trusted {flags}");
                Fix::automatic([trust.as_str(), RELOAD_FIREWALLD])
            }
            Program::Nftables {
                hook: Hook::Input, ..
            } => self.insert([
                format!(
                    r#"iifname "{BRIDGE_PREFIX}*" meta l4proto {{ tcp, udp }} th dport {}"#,
                    ports::DNS
                ),
                format!(r#"iifname "{tunnel}*" ip protocol icmp"#),
                format!(
                    r#"iifname "{WIREGUARD_DEVICE}" udp dport {}"#,
                    ports::ENCRYPTED_TUNNEL
                ),
            ]),
            // The rules of skep and of Docker Engine still isolate the networks.
            Program::Nftables {
                hook: Hook::Forward,
                ..
            } => self.insert([
                format!(r#"iifname "{BRIDGE_PREFIX}*""#),
                format!(r#"oifname "{BRIDGE_PREFIX}*""#),
                format!(r#"iifname "{tunnel}*""#),
                format!(r#"oifname "{tunnel}*""#),
            ]),
            Program::Ufw { .. } | Program::Iptables => Fix::advice(
                "a rule drops them before those of skep in `DOCKER-USER`: find it with `sudo \
                 iptables -S`, and remove it",
            ),
        }
    }

    /// Returns the commands that open TCP ports for all clients.
    pub(crate) fn open_for_visitors(&self, ports: &[u16]) -> Fix {
        let ports = ports.iter();

        match self {
            Program::Ufw { .. } => {
                Fix::automatic(ports.map(|it| format!("sudo ufw prepend allow {it}/tcp")))
            }
            Program::Firewalld { zone } => {
                let zone = zone
                    .as_ref()
                    .map(|it| format!(" --zone={it}"))
                    .unwrap_or_default();
                let commands = ports
                    .map(|it| format!("sudo firewall-cmd --permanent{zone} --add-port={it}/tcp"));
                Fix::automatic(commands.chain([RELOAD_FIREWALLD.to_owned()]))
            }
            Program::Nftables { .. } => self.insert(ports.map(|it| format!("tcp dport {it}"))),
            Program::Iptables => self.insert(ports.map(|it| format!("-p tcp --dport {it}"))),
        }
    }

    /// Returns the commands that put accepting rules at the start of the chain. `tests` are in the
    /// syntax of nftables or of iptables.
    fn insert(&self, tests: impl IntoIterator<Item = String>) -> Fix {
        let tests = tests.into_iter();
        let Program::Nftables {
            table,
            chain,
            is_in_conf,
            ..
        } = self
        else {
            let commands = tests.map(|it| format!("sudo iptables -I INPUT {it} -j ACCEPT"));
            return Fix::automatic(commands).and_then(NOT_SAVED);
        };

        let mut names = table.splitn(2, ' ').chain([chain.as_str()]);
        if !names.all(is_plain_name) {
            return Fix::advice(format!(
                "accept these packets in the chain {chain:?} of the table {table:?}"
            ));
        }

        let rules = tests.map(|it| format!("insert rule {table} {chain} {it} accept"));
        if *is_in_conf {
            let save_and_load = format!("sudo tee -a {NFTABLES_CONF} | sudo nft -f -");
            Fix::automatic(rules.map(|it| format!("echo '{it}' | {save_and_load}")))
        } else {
            Fix::automatic(rules.map(|it| format!("sudo nft '{it}'"))).and_then(NOT_SAVED)
        }
    }
}

impl ClosedPorts {
    pub(crate) fn fix(&self) -> Fix {
        let fix = self.open_for_sources();
        if !self.is_source_placeholder || fix.commands.is_empty() {
            return fix;
        }

        let mut advice = "this machine is in no private network, so replace the address in these \
            commands with that of each machine that will join"
            .to_owned();
        if !fix.advice.is_empty() {
            advice += &format!("; {}", fix.advice);
        }
        Fix::manual(fix.commands).and_then(advice)
    }

    fn open_for_sources(&self) -> Fix {
        let openings = self.openings().into_iter();

        match &self.program {
            // `prepend` also overrides a rule that denies the ports.
            Program::Ufw { has_profile: true } if self.manager_port == ports::MANAGER => {
                let allow = |it| format!("sudo ufw prepend allow from {it} to any app skep");
                Fix::automatic(self.sources.iter().map(allow))
            }
            Program::Ufw { .. } => Fix::automatic(openings.map(|it| ufw_command(&it))),
            Program::Firewalld { zone } => {
                let rules = openings.map(|it| firewalld_command(&it, zone.as_deref()));
                Fix::automatic(rules.chain([RELOAD_FIREWALLD.to_owned()]))
            }
            Program::Nftables { .. } => self.program.insert(openings.map(|it| nftables_test(&it))),
            Program::Iptables => self.program.insert(openings.map(|it| iptables_test(&it))),
        }
    }

    fn openings(&self) -> Vec<Opening> {
        let mut openings = Vec::new();
        for source in self.sources.iter().copied() {
            for (protocol, last) in [
                (Protocol::Tcp, ports::TRANSFER),
                (Protocol::Udp, ports::WIREGUARD),
            ] {
                let opening = |first, last| Opening {
                    source,
                    protocol,
                    first,
                    last,
                };

                if self.manager_port == ports::MANAGER {
                    openings.push(opening(ports::MANAGER, last));
                } else {
                    openings.push(opening(self.manager_port, self.manager_port));
                    openings.push(opening(ports::TRANSFER, last));
                }
            }
        }
        openings
    }
}

/// Whether a name from the rules is safe in a command for root. The kernel allows any character,
/// and a container on the host's network may have chosen it.
pub(super) fn is_plain_name(name: &str) -> bool {
    name.chars()
        .all(|it| it.is_ascii_alphanumeric() || "_-./+".contains(it))
}

fn ufw_command(opening: &Opening) -> String {
    format!(
        "sudo ufw prepend allow from {} to any port {} proto {}",
        opening.source,
        opening.ports(':'),
        opening.protocol
    )
}

fn firewalld_command(opening: &Opening, zone: Option<&str>) -> String {
    format!(
        "sudo firewall-cmd --permanent{} --add-rich-rule='rule family=ipv4 source address={} port \
         port={} protocol={} accept'",
        zone.map(|it| format!(" --zone={it}")).unwrap_or_default(),
        opening.source,
        opening.ports('-'),
        opening.protocol
    )
}

fn nftables_test(opening: &Opening) -> String {
    format!(
        "ip saddr {} {} dport {}",
        opening.source,
        opening.protocol,
        opening.ports('-')
    )
}

fn iptables_test(opening: &Opening) -> String {
    format!(
        "-s {} -p {} --dport {}",
        opening.source,
        opening.protocol,
        opening.ports(':')
    )
}
