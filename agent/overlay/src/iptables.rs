//! Accept rules in Docker's iptables chains, which otherwise drop skep's packets. Only the program
//! `iptables` can edit the legacy backend, which Docker may use.

use crate::firewall::{INGRESS_MARK_MASK, LOCAL_INGRESS_MARK};
use agent_core::network::tunnel::{Tunnel, WIREGUARD_DEVICE, WIREGUARD_PORT};
use agent_core::network::{BRIDGE_PREFIX, DNS_PORT};
use common::network::proxies;
use tokio::process::Command;

const PROGRAM: &str = "iptables";
/// Comment that identifies skep's rules.
const COMMENT: &str = "skep";
/// Docker evaluates this chain first and leaves its content to users.
const DOCKER_USER: &str = "DOCKER-USER";
const INPUT: &str = "INPUT";

#[derive(Default)]
pub(crate) struct Iptables {
    /// Whether the missing chain was already logged.
    has_warned: bool,
}

impl Iptables {
    /// Adds missing rules. Errors are ignored, because Docker may not be running yet or may have no
    /// such chain.
    pub(crate) async fn allow(&mut self) {
        let mut is_complete = true;
        for rule in forward_rules() {
            let exists = run(&["-C", DOCKER_USER], &rule).await;
            if !exists {
                is_complete &= append(DOCKER_USER, &rule).await;
            }
        }

        // With its nftables backend, Docker has no such chain, and drops none of these packets.
        let is_blocked = !is_complete && drops_forwarded_packets().await;
        if is_blocked && !self.has_warned {
            tracing::warn!(
                "iptables drops forwarded packets and has no chain {DOCKER_USER} (yet), so \
                 containers cannot reach other nodes: if Docker Engine uses nftables, run \
                 `iptables -P FORWARD ACCEPT`"
            );
        }
        self.has_warned = is_blocked;

        if has_input_rules().await {
            for rule in input_rules() {
                if !run(&["-C", INPUT], &rule).await {
                    run(&["-I", INPUT], &rule).await;
                }
            }
        }
    }

    pub(crate) async fn clear(&mut self) {
        for (chain, rules) in [(DOCKER_USER, forward_rules()), (INPUT, input_rules())] {
            for rule in rules {
                while run(&["-D", chain], &rule).await {}
            }
        }
    }
}

/// skep's nftables rules are evaluated before and have already filtered these packets.
fn forward_rules() -> Vec<String> {
    let tunnels = Tunnel::Plain.device();
    vec![
        format!("-i {BRIDGE_PREFIX}+ -o {tunnels}+"),
        format!("-i {tunnels}+ -o {BRIDGE_PREFIX}+"),
        format!("-m connmark --mark {LOCAL_INGRESS_MARK:#x}/{INGRESS_MARK_MASK:#x}"),
    ]
}

fn input_rules() -> Vec<String> {
    let plain = Tunnel::Plain;
    let encrypted_port = Tunnel::Encrypted.port();
    vec![
        // Containers ask port 53, and the nftables rules redirect them.
        format!("-m conntrack --ctstate DNAT -p udp --dport {DNS_PORT}"),
        format!("-m conntrack --ctstate DNAT -p tcp --dport {DNS_PORT}"),
        // Tasks connect to a floating address, and the nftables rules redirect them to the proxy.
        format!("-i {BRIDGE_PREFIX}+ -m conntrack --ctstate DNAT -p tcp"),
        // `skep doctor` pings other nodes through the tunnels.
        format!("-i {}+ -p icmp", plain.device()),
        // The proxies of this node and of others connect to the tasks on the host's network.
        format!("-s {} -i lo -p tcp", proxies::subnet()),
        format!("-s {} -i {} -p tcp", proxies::subnet(), plain.device()),
        // The nftables rules have already dropped packets from other hosts than cluster nodes.
        format!("-p udp --dport {}", plain.port()),
        format!("-p udp --dport {WIREGUARD_PORT}"),
        format!("-i {WIREGUARD_DEVICE} -p udp --dport {encrypted_port}"),
    ]
}

async fn drops_forwarded_packets() -> bool {
    let rules = output(&["-w", "-S", "FORWARD"]).await;
    rules.is_some_and(|it| it.starts_with("-P FORWARD DROP"))
}

/// Whether the INPUT chain filters at all: it has other rules than skep's, or a policy other than
/// ACCEPT.
pub async fn has_input_rules() -> bool {
    let Some(rules) = output(&["-w", "-S", INPUT]).await else {
        return false;
    };

    let own_comment = format!("--comment {COMMENT} ");
    let foreign: Vec<&str> = rules
        .lines()
        .filter(|it| !it.contains(&own_comment))
        .collect();

    let accepts_all = format!("-P {INPUT} ACCEPT");
    foreign != [accepts_all.as_str()]
}

/// Appends after the user's own rules, which may restrict access to containers.
async fn append(chain: &str, rule: &str) -> bool {
    let Some(rules) = output(&["-w", "-S", chain]).await else {
        return false;
    };
    let position = position_at_end(chain, &rules).to_string();
    run(&["-I", chain, &position], rule).await
}

/// Older Docker versions end the chain with a RETURN rule: insert before it.
fn position_at_end(chain: &str, rules: &str) -> usize {
    let rules: Vec<&str> = rules.lines().filter(|it| it.starts_with("-A ")).collect();
    let ends_with_return = rules
        .last()
        .is_some_and(|it| **it == format!("-A {chain} -j RETURN"));

    // Positions begin at 1.
    if ends_with_return {
        rules.len()
    } else {
        rules.len() + 1
    }
}

async fn run(verb: &[&str], rule: &str) -> bool {
    let mut arguments = vec!["-w"];
    arguments.extend(verb);
    arguments.extend(rule.split(' '));
    arguments.extend(["-m", "comment", "--comment", COMMENT, "-j", "ACCEPT"]);
    output(&arguments).await.is_some()
}

/// Runs `iptables` and returns its output, or `None` if it fails or is not installed.
async fn output(arguments: &[&str]) -> Option<String> {
    let output = Command::new(PROGRAM)
        .args(arguments)
        .kill_on_drop(true)
        .output()
        .await
        .ok()?;
    if !output.status.success() {
        return None;
    }

    Some(String::from_utf8_lossy_owned(output.stdout))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_rules_come_first() {
        let own = "-N DOCKER-USER\n-A DOCKER-USER ! -s 192.168.0.0/24 -i eth0 -j DROP\n";
        for (rules, position) in [
            ("-N DOCKER-USER\n".to_owned(), 1),
            ("-N DOCKER-USER\n-A DOCKER-USER -j RETURN\n".to_owned(), 1),
            (own.to_owned(), 2),
            (format!("{own}-A DOCKER-USER -j RETURN\n"), 2),
        ] {
            assert_eq!(position_at_end(DOCKER_USER, &rules), position, "{rules}");
        }
    }
}
