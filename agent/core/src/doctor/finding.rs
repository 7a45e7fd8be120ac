//! The faults that `skep doctor` can find on a machine, each with its message and its remedy.

use super::facts::{Disk, File, Network, Route, TimeService, Uplink};
use common::doctor::{Check, Fix, Outcome, Topic};
use common::formats::units::display_bytes;
use common::node::NodeKind;
use std::collections::BTreeSet;
use std::net::IpAddr;

const MEMORY_CGROUP_OPTIONS: &str = "cgroup_enable=memory cgroup_memory=1";
const REBOOT: &str = "then reboot";

/// A fault that `skep doctor` has found on a machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Finding {
    DaemonStopped(NodeKind),
    DaemonLocked,
    /// This has the manager's error, which contains the remedy.
    Refused(String),
    EngineNotInstalled,
    EngineStopped,
    EngineBusy,
    EngineHangs,
    /// This has the agent's error, which contains the remedy.
    EngineUnusable(String),
    /// This and the next three have the version.
    EngineTooOld(String),
    EngineWithBrokenDns(String),
    KernelTooOld(String),
    KernelReplaced(String),
    ModulesMissing {
        release: String,
        names: BTreeSet<&'static str>,
    },
    NoWireGuard,
    /// This has the agent's error, which contains the remedy.
    NetworksFail(String),
    /// This has the file with the kernel's command line, if there is one.
    NoMemoryCgroup(Option<File>),
    ClockNotSynchronized(TimeService),
    ClockDiffers {
        seconds: u64,
        service: Option<TimeService>,
    },
    /// A firewall is active, and none of its rules mentions skep's ports.
    FirewallClosed {
        program: &'static str,
        fix: Fix,
    },
    LargePacketsLost {
        uplink: Uplink,
        peer: IpAddr,
        path_mtu: u32,
    },
    /// A network of the cluster has addresses that the machine already routes elsewhere.
    NetworkOverlaps {
        network: Network,
        route: Route,
    },
    /// A network of Docker Engine has addresses of the local network or of a VPN.
    BridgeOverlaps {
        bridge: Route,
        route: Route,
    },
    WiFiSavesPower {
        device: String,
        has_network_manager: bool,
    },
    UnderVoltage(Urgency),
    DiskFull(Disk),
}

/// When a fault does harm.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Urgency {
    Later,
    Now,
}

impl Finding {
    pub fn check(&self) -> Check {
        let (topic, urgency) = self.topic_and_urgency();
        Check {
            topic,
            outcome: match urgency {
                Urgency::Now => Outcome::Problem,
                Urgency::Later => Outcome::Warning,
            },
            text: self.cause(),
            fix: self.fix(),
        }
    }

    fn topic_and_urgency(&self) -> (Topic, Urgency) {
        use Urgency::{Later, Now};

        match self {
            Finding::DaemonStopped(_) | Finding::DaemonLocked | Finding::Refused(_) => {
                (Topic::Daemon, Now)
            }
            Finding::EngineNotInstalled
            | Finding::EngineStopped
            | Finding::EngineHangs
            | Finding::EngineUnusable(_)
            | Finding::EngineTooOld(_) => (Topic::Engine, Now),
            Finding::EngineBusy | Finding::EngineWithBrokenDns(_) => (Topic::Engine, Later),
            Finding::KernelTooOld(_) | Finding::NoWireGuard => (Topic::Kernel, Later),
            Finding::KernelReplaced(_)
            | Finding::ModulesMissing { .. }
            | Finding::NetworksFail(_) => (Topic::Kernel, Now),
            Finding::NoMemoryCgroup(_) => (Topic::Cgroups, Later),
            Finding::ClockNotSynchronized(_) => (Topic::Clock, Later),
            Finding::ClockDiffers { .. } => (Topic::Clock, Now),
            Finding::FirewallClosed { .. } => (Topic::Firewall, Later),
            Finding::LargePacketsLost { .. } => (Topic::Mtu, Now),
            Finding::NetworkOverlaps { .. } | Finding::BridgeOverlaps { .. } => {
                (Topic::Subnets, Now)
            }
            Finding::WiFiSavesPower { .. } => (Topic::WiFi, Later),
            Finding::UnderVoltage(urgency) => (Topic::Power, *urgency),
            Finding::DiskFull(_) => (Topic::Disk, Now),
        }
    }

    fn cause(&self) -> String {
        match self {
            Finding::DaemonStopped(kind) => format!("{} is not running", kind.program()),
            Finding::DaemonLocked => "this manager waits for its unlock key".to_owned(),
            Finding::Refused(error) => format!("a manager refuses this machine: {error}"),
            Finding::EngineNotInstalled => "Docker Engine is not installed".to_owned(),
            Finding::EngineStopped => "Docker Engine is not running".to_owned(),
            Finding::EngineBusy => "Docker Engine is slow, so tasks start late".to_owned(),
            Finding::EngineHangs => "Docker Engine does not respond".to_owned(),
            Finding::EngineUnusable(error) | Finding::NetworksFail(error) => error.clone(),
            Finding::EngineTooOld(version) => {
                format!("Docker Engine {version} is too old: skep needs 20.10 or later")
            }
            Finding::EngineWithBrokenDns(version) => format!(
                "with Docker Engine {version}, containers that are only on internal networks \
                 cannot resolve names"
            ),
            Finding::KernelTooOld(release) => {
                format!("networks may not work with Linux {release}: skep needs 5.10 or later")
            }
            Finding::KernelReplaced(release) => format!(
                "an upgrade has removed the modules of the running Linux {release}, so networks \
                 may not start"
            ),
            Finding::ModulesMissing { release, names } => {
                let names = Vec::from_iter(names.iter().copied()).join(", ");
                format!("Linux {release} lacks modules that networks need: {names}")
            }
            Finding::NoWireGuard => {
                "the kernel has no WireGuard, so encrypted networks are slow".to_owned()
            }
            Finding::NoMemoryCgroup(_) => {
                "the memory control group is off, so memory limits have no effect".to_owned()
            }
            Finding::ClockNotSynchronized(_) => "the clock is not synchronized: certificates, \
                schedules and the times of logs depend on it"
                .to_owned(),
            Finding::ClockDiffers { seconds, .. } => {
                format!("the clock differs from the leader's by {seconds} s")
            }
            Finding::FirewallClosed { program, .. } => {
                format!("{program} has no rule for skep's ports, so it may block other nodes")
            }
            Finding::LargePacketsLost {
                uplink,
                peer,
                path_mtu,
            } => format!(
                "packets of {path_mtu} bytes reach {peer}, but those of {} are lost, which stalls \
                 downloads",
                uplink.mtu
            ),
            Finding::NetworkOverlaps { network, route } => format!(
                "the network {} ({}) overlaps with {} on {}",
                network.name, network.subnet, route.subnet, route.device
            ),
            Finding::BridgeOverlaps { bridge, route } => format!(
                "Docker's bridge {} ({}) overlaps with {} on {}, so some packets go the wrong \
                 way",
                bridge.device, bridge.subnet, route.subnet, route.device
            ),
            Finding::WiFiSavesPower { device, .. } => format!(
                "{device} saves power, which delays heartbeats, so the node may be marked as down"
            ),
            Finding::UnderVoltage(Urgency::Now) => {
                "the voltage is too low, which slows the node down and can damage its SD card"
                    .to_owned()
            }
            Finding::UnderVoltage(Urgency::Later) => {
                "the voltage has been too low since the last boot".to_owned()
            }
            Finding::DiskFull(disk) => format!(
                "the disk of {} is almost full: {} of {} are free",
                disk.folder,
                display_bytes(disk.free_bytes),
                display_bytes(disk.total_bytes)
            ),
        }
    }

    fn fix(&self) -> Fix {
        match self {
            Finding::DaemonStopped(kind) => {
                let unit = kind.program();
                Fix::automatic([format!("sudo systemctl start {unit}")])
                    .and_then(format!("if it stops again, see `journalctl -u {unit}`"))
            }
            Finding::DaemonLocked => Fix::manual(["sudo skep unlock"]),
            Finding::EngineNotInstalled => Fix::automatic([install("docker.io")]),
            Finding::EngineStopped => Fix::automatic(["sudo systemctl start docker"]),
            Finding::EngineBusy => Fix::advice(
                "`skep top` shows the load; if that is low, the SD card may be worn out",
            ),
            Finding::EngineHangs => Fix::manual(["sudo systemctl restart docker"])
                .and_then("this restarts all containers; see `journalctl -u docker` first"),
            Finding::EngineTooOld(_) | Finding::EngineWithBrokenDns(_) => {
                Fix::manual(["sudo apt-get update && sudo apt-get upgrade"]).and_then(
                    "this restarts all containers; if there is no newer engine, install docker-ce",
                )
            }
            Finding::KernelTooOld(_) => Fix::advice("upgrade the operating system"),
            Finding::KernelReplaced(_) => Fix::manual(["sudo reboot"]),
            Finding::ModulesMissing { release, .. } => install_modules(release),
            Finding::NoWireGuard => Fix::advice("use a kernel with CONFIG_WIREGUARD"),
            Finding::Refused(_) | Finding::EngineUnusable(_) | Finding::NetworksFail(_) => {
                Fix::default()
            }
            Finding::NoMemoryCgroup(cmdline) => enable_memory_cgroup(cmdline.as_ref()),
            Finding::ClockNotSynchronized(service) => synchronize(Some(*service)),
            Finding::ClockDiffers { service, .. } => synchronize(*service),
            Finding::FirewallClosed { fix, .. } => fix.clone(),
            Finding::LargePacketsLost {
                uplink, path_mtu, ..
            } => Fix::manual([format!(
                "sudo ip link set dev {} mtu {path_mtu}",
                uplink.device
            )])
            .and_then(
                "this lasts until the next boot: set the MTU in the network's configuration \
                     too, or fix the switch or VPN that drops large packets",
            ),
            Finding::NetworkOverlaps { network, route } => {
                remove_bridge(route).unwrap_or_else(|| {
                    let name = &network.name;
                    Fix::advice(format!(
                        "create the network {name} again, with another `--subnet`"
                    ))
                })
            }
            Finding::BridgeOverlaps { bridge, .. } => remove_bridge(bridge).unwrap_or_else(|| {
                Fix::advice(
                    "set `bip` in /etc/docker/daemon.json to an address such as 192.168.200.1/24 \
                     in a free subnet, and run `sudo systemctl restart docker`",
                )
            }),
            Finding::WiFiSavesPower {
                device,
                has_network_manager,
            } => {
                let now = format!("sudo iw dev {device} set power_save off");
                let at_boot = if *has_network_manager {
                    keep_wifi_awake_with_network_manager()
                } else {
                    keep_wifi_awake_with_udev()
                };
                Fix::automatic([now, at_boot])
            }
            Finding::UnderVoltage(_) => Fix::advice(
                "use the official power supply and a short cable, and give USB disks their \
                 own supply",
            ),
            Finding::DiskFull(_) => Fix::manual([
                "sudo apt-get clean",
                "sudo docker builder prune --force",
            ])
            .and_then(
                "these only delete caches; `skep image prune --all` on a manager removes unused \
                     images, and `sudo du -xhd2 /var` shows what else takes the space",
            ),
        }
    }
}

impl Route {
    /// Whether the route leads to a network of Docker Engine that is none of skep's.
    pub(super) fn is_of_engine(&self) -> bool {
        self.device == "docker0" || self.engine_network().is_some()
    }

    /// Docker Engine names a bridge after the first 12 digits of its network's ID.
    fn engine_network(&self) -> Option<&str> {
        let id = self.device.strip_prefix("br-")?;
        let is_id = id.len() == 12 && id.bytes().all(|it| it.is_ascii_hexdigit());
        is_id.then_some(id)
    }
}

/// Without `--no-remove`, apt would remove a conflicting package, such as another time service.
fn install(package: &str) -> String {
    format!("sudo apt-get update && sudo apt-get install -y --no-remove {package}")
}

fn install_modules(release: &str) -> Fix {
    // Ubuntu has a package of its own for the less common modules.
    if release.ends_with("-raspi") || release.ends_with("-generic") {
        return Fix::automatic([install(&format!("linux-modules-extra-{release}"))]);
    }

    Fix::manual([install(&format!("--reinstall linux-image-{release}"))])
        .and_then("a kernel that is not from your distribution must be built with these modules")
}

fn enable_memory_cgroup(cmdline: Option<&File>) -> Fix {
    let Some(File { path, content }) = cmdline else {
        return Fix::advice(format!(
            "add `{MEMORY_CGROUP_OPTIONS}` to the kernel's command line, {REBOOT}"
        ));
    };

    // The firmware reads only the first line.
    let options = content.lines().next().unwrap_or_default();
    if options.contains("cgroup_enable=memory") {
        return Fix::manual(["sudo reboot"]).and_then(format!("{path} already turns it on"));
    }

    let append = format!(r"sudo sed -i.bak '1 s/\s*$/ {MEMORY_CGROUP_OPTIONS}/' {path}");
    Fix::automatic([append]).and_then(REBOOT)
}

fn synchronize(service: Option<TimeService>) -> Fix {
    match service {
        Some(TimeService::NotInstalled) => Fix::automatic([install("systemd-timesyncd")]),
        Some(TimeService::Disabled) | None => Fix::automatic(["sudo timedatectl set-ntp true"]),
        Some(TimeService::Waiting) => Fix::advice(
            "no time server has answered yet: check the internet connection, and port 123/udp",
        ),
        Some(TimeService::Synchronized) => {
            Fix::advice("this clock is synchronized, so correct that of the leader")
        }
    }
}

fn remove_bridge(route: &Route) -> Option<Fix> {
    let id = route.engine_network()?;
    let fix = Fix::manual([format!("sudo docker network rm {id}")]);
    Some(fix.and_then("if you need that network, create it again with another `--subnet`"))
}

/// The value 2 stands for "disable".
fn keep_wifi_awake_with_network_manager() -> String {
    let file = "/etc/NetworkManager/conf.d/wifi-powersave-off.conf";
    format!(r"printf '[connection]\nwifi.powersave = 2\n' | sudo tee {file}")
}

fn keep_wifi_awake_with_udev() -> String {
    let condition = r#"ACTION=="add", SUBSYSTEM=="net", ENV{DEVTYPE}=="wlan""#;
    let action = r#"RUN+="/usr/sbin/iw dev $name set power_save off""#;
    format!("echo '{condition}, {action}' | sudo tee /etc/udev/rules.d/81-wifi-powersave-off.rules")
}
