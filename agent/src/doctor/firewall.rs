//! Reads the rules of the machine's firewall, and watches them for `skep status`.

use super::{Member, machine, programs};
use crate::membership::Membership;
use crate::network::Networks;
use crate::waiting::send_if_new;
use agent_core::doctor::Finding;
use agent_core::doctor::facts::Cluster;
use agent_core::doctor::firewall::{Firewall, filtering_tables, parse_iptables, parse_nftables};
use common::doctor::{Check, Outcome};
use runtime::threads::nearest_timer_tick;
use std::path::Path;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

const UFW_PROFILE: &str = "/etc/ufw/applications.d/skep";
const NFTABLES_CONF: &str = "/etc/nftables.conf";
/// How often the kernel is asked whether any rule has changed. That is a single request.
const POLL_EVERY: Duration = Duration::from_secs(10);
/// The kernel does not count changes in the legacy backend of iptables.
const READ_AT_LEAST_EVERY: Duration = Duration::from_secs(600);
/// This applies instead while `skep status` shows a problem, or may show an outdated result.
const READ_AGAIN_SOON: Duration = Duration::from_secs(60);

/// Returns `None` if the rules cannot be read, which needs root.
pub(super) async fn read() -> Option<Firewall> {
    let mut tables = Vec::new();
    if programs::exists("iptables") {
        let rules = programs::output("iptables", &["-w", "-S"]).await?;
        tables.push(parse_iptables(&rules));
    }

    if programs::exists("nft") {
        let chains = programs::output("nft", &["--json", "list", "chains"]).await?;
        for name in filtering_tables(&chains)? {
            let (family, table) = name.split_once(' ')?;
            let arguments = ["--json", "--terse", "list", "table", family, table];
            let rules = programs::output("nft", &arguments).await?;
            tables.push(parse_nftables(&name, &rules)?);
        }
    }

    Some(Firewall {
        tables,
        has_ufw_profile: Path::new(UFW_PROFILE).exists(),
        nftables_conf: std::fs::read_to_string(NFTABLES_CONF).unwrap_or_default(),
    })
}

/// Publishes the problems of the firewall. It reads the rules only after they, or the needs of the
/// cluster, have changed.
pub(crate) async fn watch(
    membership: watch::Receiver<Membership>,
    networks: Networks,
    problems: watch::Sender<Vec<Check>>,
) {
    let mut last_read = None;
    let mut read_again_at = Instant::now();
    let mut active_programs = None;

    loop {
        let member = Member::new(&membership.borrow(), &networks);
        let cluster = member.cluster();
        let current = Some((overlay::rules_generation().await, cluster.clone()));

        if current != last_read || Instant::now() >= read_again_at {
            last_read = current;

            let mut found = None;
            if let Some(firewall) = Box::pin(read()).await {
                // A new firewall does not have skep's rules for DNS and the tunnels yet.
                let programs = firewall.active_programs();
                if active_programs.is_some_and(|before| before != programs) {
                    networks.repair();
                }
                active_programs = Some(programs);

                found = Some(find_problems(&firewall, &member, &cluster));
            }

            read_again_at = Instant::now() + time_until_next_read(found.as_deref());
            if let Some(found) = found {
                send_if_new(&problems, found);
            }
        }

        sleep_until(nearest_timer_tick(Instant::now() + POLL_EVERY)).await;
    }
}

/// `problems` is `None` if the rules could not be read, as when a busy board exceeds the limit.
fn time_until_next_read(problems: Option<&[Check]>) -> Duration {
    match problems {
        Some([]) => READ_AT_LEAST_EVERY,
        Some(_) | None => READ_AGAIN_SOON,
    }
}

fn find_problems(firewall: &Firewall, member: &Member, cluster: &Cluster) -> Vec<Check> {
    let Some(uplink) = machine::uplink(Some(member.address.ip())) else {
        return Vec::new();
    };

    let findings = firewall.findings(&uplink, cluster);
    let checks = findings.iter().map(Finding::check);
    checks.filter(|it| it.outcome == Outcome::Problem).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use common::doctor::Topic;

    #[test]
    fn only_a_clean_result_lasts_long() {
        let problem = [Check {
            outcome: Outcome::Problem,
            ..Check::passed(Topic::Firewall, "")
        }];

        for (problems, expected) in [
            (Some(&[][..]), READ_AT_LEAST_EVERY),
            (Some(&problem[..]), READ_AGAIN_SOON),
            (None, READ_AGAIN_SOON),
        ] {
            assert_eq!(time_until_next_read(problems), expected, "{problems:?}");
        }
    }
}
