//! The verdicts of `skep doctor`: turns the [`Facts`] about a machine into [`Finding`]s, and these
//! into the checks that a user sees. `finding.rs` has all messages and remedies.

pub mod facts;
mod finding;
pub mod firewall;

pub use finding::{Finding, Urgency};

use common::doctor::{Check, Topic};
use common::formats::units::display_bytes;
use common::node::load::{is_clock_wrong, is_disk_almost_full};
use facts::{Daemon, Engine, Facts, Kernel, Modules, Route, TimeService, Voltage, WiFi};
use std::net::IpAddr;
use std::ops::RangeInclusive;

/// The kernel modules that skep uses. It needs all, except [`WIREGUARD`].
pub const MODULES: [&str; 12] = [
    "bridge",
    "veth",
    "vxlan",
    "nf_tables",
    "nft_ct",
    "nft_fib_ipv4",
    "nft_masq",
    "nft_nat",
    "nft_numgen",
    "nft_redir",
    "nft_reject_ipv4",
    WIREGUARD,
];
const WIREGUARD: &str = "wireguard";

/// The major, minor and patch number.
type Version = [u32; 3];

/// The kernel of Debian 11, the oldest release with Docker Engine 20.10.
const KERNEL_MIN: Version = [5, 10, 0];
const ENGINE_MIN: Version = [20, 10, 0];
/// These engines forward no DNS queries of containers that are only on internal networks.
const ENGINES_WITH_BROKEN_DNS: [RangeInclusive<Version>; 3] = [
    [23, 0, 11]..=[23, 0, u32::MAX],
    [25, 0, 5]..=[25, 0, 17],
    [26, 0, 0]..=[26, 1, 2],
];

/// Returns a check for each fault, and one for each topic without a fault.
pub fn judge(facts: &Facts) -> Vec<Check> {
    let mut checks: Vec<Check> = findings(facts).iter().map(Finding::check).collect();

    for (_, topic) in Topic::VALUES {
        if checks.iter().all(|it| it.topic != *topic) {
            checks.extend(without_fault(*topic, facts));
        }
    }
    checks.sort_by_key(|it| it.topic);
    checks
}

fn findings(facts: &Facts) -> Vec<Finding> {
    let mut findings = Vec::new();
    findings.extend(of_daemon(facts));
    findings.extend(facts.engine.as_ref().and_then(of_engine));
    findings.extend(of_kernel(&facts.kernel));
    findings.extend(
        facts
            .cluster
            .network_error
            .clone()
            .map(Finding::NetworksFail),
    );
    findings.extend(of_clock(facts));

    if let (Some(firewall), Some(uplink)) = (&facts.firewall, &facts.uplink) {
        findings.extend(firewall.findings(uplink, &facts.cluster));
    }
    findings.extend(of_mtu(facts));
    findings.extend(of_subnets(facts));

    findings.extend(of_wifi(facts));
    match facts.voltage {
        Some(Voltage::Low) => findings.push(Finding::UnderVoltage(Urgency::Now)),
        Some(Voltage::WasLow) => findings.push(Finding::UnderVoltage(Urgency::Later)),
        Some(Voltage::Normal) | None => {}
    }
    for disk in &facts.disks {
        if is_disk_almost_full(disk.free_bytes, disk.total_bytes) {
            findings.push(Finding::DiskFull(disk.clone()));
        }
    }
    findings
}

fn of_daemon(facts: &Facts) -> Option<Finding> {
    match facts.daemon {
        Daemon::Running => facts.cluster.refusal.clone().map(Finding::Refused),
        Daemon::Locked => Some(Finding::DaemonLocked),
        Daemon::Stopped => Some(Finding::DaemonStopped(facts.kind)),
    }
}

fn of_engine(engine: &Engine) -> Option<Finding> {
    let text = match engine {
        Engine::Running { version } => version,
        Engine::NotInstalled => return Some(Finding::EngineNotInstalled),
        Engine::Stopped => return Some(Finding::EngineStopped),
        Engine::Busy => return Some(Finding::EngineBusy),
        Engine::Hanging => return Some(Finding::EngineHangs),
        Engine::Unusable { reason } => return Some(Finding::EngineUnusable(reason.clone())),
    };

    let version = parse_version(text)?;
    if version < ENGINE_MIN {
        return Some(Finding::EngineTooOld(text.clone()));
    }
    let has_broken_dns = ENGINES_WITH_BROKEN_DNS
        .iter()
        .any(|it| it.contains(&version));
    has_broken_dns.then(|| Finding::EngineWithBrokenDns(text.clone()))
}

/// Parses the start of a text such as `20.10.24+dfsg1` or `6.6.31-v8+`.
fn parse_version(text: &str) -> Option<Version> {
    let mut numbers = text.split(|it: char| !it.is_ascii_digit());
    let mut next = || numbers.next()?.parse().ok();
    Some([next()?, next()?, next().unwrap_or(0)])
}

fn of_kernel(kernel: &Kernel) -> Vec<Finding> {
    let release = || kernel.release.clone();

    let mut findings = Vec::new();
    if parse_version(&kernel.release).is_some_and(|it| it < KERNEL_MIN) {
        findings.push(Finding::KernelTooOld(release()));
    }

    match &kernel.modules {
        Modules::Installed { missing } if missing.iter().eq(&[WIREGUARD]) => {
            findings.push(Finding::NoWireGuard);
        }
        Modules::Installed { missing } if !missing.is_empty() => {
            findings.push(Finding::ModulesMissing {
                release: release(),
                names: missing.clone(),
            });
        }
        Modules::Replaced { missing } if !missing.is_empty() => {
            findings.push(Finding::KernelReplaced(release()));
        }
        Modules::Installed { .. } | Modules::Replaced { .. } | Modules::Unknown => {}
    }

    if !kernel.has_memory_cgroup {
        findings.push(Finding::NoMemoryCgroup(kernel.cmdline.clone()));
    }
    findings
}

fn of_clock(facts: &Facts) -> Option<Finding> {
    let service = facts.clock.time_service;
    if let Some(offset_millis) = facts.clock.offset_millis
        && is_clock_wrong(offset_millis)
    {
        return Some(Finding::ClockDiffers {
            seconds: offset_millis.unsigned_abs() / 1000,
            service,
        });
    }

    let service = service?;
    (service != TimeService::Synchronized).then_some(Finding::ClockNotSynchronized(service))
}

/// One setting mends all paths, so only the narrowest one is reported.
fn of_mtu(facts: &Facts) -> Option<Finding> {
    let uplink = facts.uplink.as_ref()?;
    let measured = facts
        .links
        .iter()
        .filter_map(|it| Some((it.path_mtu?, it.address)));
    let (path_mtu, peer) = measured.min()?;

    (path_mtu < uplink.mtu).then(|| Finding::LargePacketsLost {
        uplink: uplink.clone(),
        peer,
        path_mtu,
    })
}

fn of_subnets(facts: &Facts) -> Vec<Finding> {
    let mut findings = Vec::new();
    for network in &facts.cluster.networks {
        let mut routes = facts.routes.iter();
        if let Some(route) = routes.find(|it| network.subnet.conflicts_with_route(it.subnet)) {
            findings.push(Finding::NetworkOverlaps {
                network: network.clone(),
                route: route.clone(),
            });
        }
    }

    // dhcpcd and Avahi add the same link-local route to each device that gets no lease.
    let is_link_local =
        |it: &Route| matches!(it.subnet.first(), IpAddr::V4(first) if first.is_link_local());
    let routes = facts.routes.iter().filter(|it| !is_link_local(it));
    let (bridges, others): (Vec<&Route>, Vec<&Route>) = routes.partition(|it| it.is_of_engine());
    for bridge in bridges {
        if let Some(route) = others
            .iter()
            .find(|it| bridge.subnet.conflicts_with_route(it.subnet))
        {
            findings.push(Finding::BridgeOverlaps {
                bridge: bridge.clone(),
                route: (*route).clone(),
            });
        }
    }
    findings
}

fn of_wifi(facts: &Facts) -> Option<Finding> {
    let wifi = facts.wifi?;
    let uplink = facts.uplink.as_ref()?;

    wifi.saves_power?.then(|| Finding::WiFiSavesPower {
        device: uplink.device.clone(),
        has_network_manager: wifi.has_network_manager,
    })
}

/// Says what was checked, or why not. Returns `None` if the topic is of no interest here.
fn without_fault(topic: Topic, facts: &Facts) -> Option<Check> {
    let passed = |text: &str| Some(Check::passed(topic, text));
    let skipped = |reason: &str| Some(Check::skipped(topic, reason));
    let release = &facts.kernel.release;

    match topic {
        Topic::Daemon if facts.cluster.is_member => passed("runs, and is a member of a cluster"),
        Topic::Daemon => passed("runs, but isn't in a cluster yet"),
        Topic::Engine => match &facts.engine {
            Some(Engine::Running { version }) => passed(&format!("Docker Engine {version}")),
            Some(_) | None => skipped("cannot use the socket of Docker Engine: run with sudo"),
        },
        Topic::Kernel if facts.kernel.modules == Modules::Unknown => {
            skipped(&format!("Linux {release} has no list of its modules"))
        }
        Topic::Kernel => passed(&format!("Linux {release} has all modules")),
        Topic::Cgroups => passed("memory limits work"),
        Topic::Clock => match (facts.clock.time_service, facts.clock.offset_millis) {
            (Some(_), _) => passed("synchronized with a time server"),
            (None, Some(_)) => passed("agrees with the leader's"),
            (None, None) => skipped("`timedatectl` does not answer"),
        },
        Topic::Firewall => match (&facts.firewall, &facts.uplink) {
            // Only without a daemon can the check lack the permission.
            (None, _) if facts.daemon == Daemon::Stopped => {
                skipped("cannot read its rules: run with sudo")
            }
            (None, _) => skipped("`iptables -S` fails, or takes too long"),
            (Some(_), None) => skipped("this machine has no IPv4 address"),
            (Some(_), Some(_)) => passed("neither ufw nor firewalld needs a rule for skep"),
        },
        // `common::doctor::judge_links` has the verdict about these.
        Topic::Connections => None,
        // Only the leader asks for this check.
        Topic::Lego => None,
        Topic::Mtu => {
            let path_mtu = facts.links.iter().filter_map(|it| it.path_mtu).min()?;
            passed(&format!("packets of {path_mtu} bytes arrive"))
        }
        Topic::Subnets => passed("none overlap"),
        Topic::WiFi => match facts.wifi? {
            WiFi {
                saves_power: None, ..
            } => skipped("cannot read the power saving mode: install `iw`"),
            WiFi { .. } => passed("power saving is off"),
        },
        Topic::Power => facts.voltage.and(passed("the voltage is normal")),
        Topic::Disk => {
            let disk = facts.disks.iter().min_by_key(|it| it.free_bytes)?;
            let free = display_bytes(disk.free_bytes);
            passed(&format!("{free} free in {}", disk.folder))
        }
    }
}

#[cfg(test)]
mod tests;
