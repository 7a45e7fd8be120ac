//! Facts about the kernel, the firewall, the clock and the hardware.

use super::programs;
use crate::engine::docker::FreeSpace;
use crate::usage::machine::{DEVICE_CLASSES, number, voltage_alarm};
use agent_core::doctor::MODULES;
use agent_core::doctor::facts::{Disk, File, Kernel, Modules, TimeService, Uplink, Voltage, WiFi};
use agent_core::doctor::firewall::Firewall;
use common::network::{Subnet, is_virtual_interface};
use nix::ifaddrs::InterfaceAddress;
use std::collections::BTreeSet;
use std::fs;
use std::net::IpAddr;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

const UFW_PROFILE: &str = "/etc/ufw/applications.d/skep";
const MODULES_FOLDER: &str = "/lib/modules";
/// Raspberry Pi OS has had the first since bookworm. The second is then only a note that says so.
const CMDLINE_FILES: [&str; 2] = ["/boot/firmware/cmdline.txt", "/boot/cmdline.txt"];
/// The bit of `vcgencmd get_throttled` for under-voltage at any time since the boot.
const WAS_UNDER_VOLTAGE: u32 = 1 << 16;

/// Returns `None` if the rules cannot be read, which needs root.
pub(super) async fn firewall() -> Option<Firewall> {
    let mut iptables = String::new();
    if programs::exists("iptables") {
        iptables = programs::output("iptables", &["-w", "-S"]).await?;
    }

    Some(Firewall {
        iptables,
        firewalld: programs::output("nft", &["list", "table", "inet", "firewalld"]).await,
        has_ufw_profile: Path::new(UFW_PROFILE).exists(),
    })
}

pub(super) fn kernel() -> Kernel {
    let release = read("/proc/sys/kernel/osrelease").trim().to_owned();

    let controllers = read("/sys/fs/cgroup/cgroup.controllers");
    let has_memory_v2 = controllers.split_whitespace().any(|it| it == "memory");
    let has_memory_v1 = Path::new("/sys/fs/cgroup/memory").exists();

    let cmdline = CMDLINE_FILES.into_iter().find_map(|path| {
        let content = fs::read_to_string(path).ok()?;
        let path = path.to_owned();
        Some(File { path, content })
    });

    Kernel {
        modules: modules(&release),
        release,
        has_memory_cgroup: has_memory_v2 || has_memory_v1,
        cmdline,
    }
}

fn modules(release: &str) -> Modules {
    let is_loaded = |name: &str| Path::new("/sys/module").join(name).exists();
    let mut missing: BTreeSet<&str> = MODULES.into_iter().filter(|it| !is_loaded(it)).collect();

    let folder = Path::new(MODULES_FOLDER).join(release);
    if !folder.join("modules.dep").exists() {
        let mut kernels = fs::read_dir(MODULES_FOLDER).into_iter().flatten().flatten();
        let has_other_kernel = kernels.any(|it| it.path().join("modules.dep").exists());
        let can_load_modules = Path::new("/proc/modules").exists();
        return if has_other_kernel && can_load_modules {
            Modules::Replaced { missing }
        } else {
            Modules::Unknown
        };
    }

    // Both lists have paths such as `kernel/drivers/net/veth.ko.xz`.
    for list in ["modules.builtin", "modules.dep"] {
        let paths = read(folder.join(list));
        missing.retain(|name| !paths.contains(&format!("/{name}.ko")));
    }
    Modules::Installed { missing }
}

/// The unit's sandbox forbids `adjtimex`, with which the kernel would answer directly.
pub(super) async fn time_service() -> Option<TimeService> {
    let properties = programs::output("timedatectl", &["show"]).await?;
    let has = |property: &str| properties.lines().any(|it| it == property);

    let service = if has("NTPSynchronized=yes") {
        TimeService::Synchronized
    } else if has("NTP=yes") {
        TimeService::Waiting
    } else if has("CanNTP=yes") {
        TimeService::Disabled
    } else {
        TimeService::NotInstalled
    };
    Some(service)
}

/// Returns the device with this address. Otherwise it is the first that other machines can reach.
pub(super) fn uplink(address: Option<IpAddr>) -> Option<Uplink> {
    let interfaces = nix::ifaddrs::getifaddrs().ok()?;
    let mut all: Vec<Uplink> = interfaces.filter_map(as_uplink).collect();

    let is_reachable = |it: &Uplink| !it.address.is_loopback() && !is_virtual_interface(&it.device);
    let with_address = all.iter().position(|it| Some(it.address) == address);
    let position = with_address.or_else(|| all.iter().position(is_reachable))?;
    Some(all.swap_remove(position))
}

fn as_uplink(interface: InterfaceAddress) -> Option<Uplink> {
    let address = IpAddr::V4(interface.address?.as_sockaddr_in()?.ip());
    let mask = interface.netmask?.as_sockaddr_in()?.ip();
    let prefix_bits = u8::try_from(mask.to_bits().count_ones()).ok()?;

    // A further address of a device can have a label such as `eth0:1`.
    let device = interface.interface_name.split(':').next()?.to_owned();
    Some(Uplink {
        address,
        subnet: Subnet::new(address, prefix_bits)?,
        mtu: mtu(&device)?,
        device,
    })
}

/// Returns `None` if there is no such device.
pub(super) fn mtu(device: &str) -> Option<u32> {
    number(&device_folder(device).join("mtu"))
}

pub(super) async fn wifi(uplink: Option<&Uplink>) -> Option<WiFi> {
    let device = &uplink?.device;
    if !device_folder(device).join("phy80211").exists() {
        return None;
    }

    let mode = programs::output("iw", &["dev", device, "get", "power_save"]).await;
    Some(WiFi {
        saves_power: mode.map(|it| it.trim() == "Power save: on"),
        has_network_manager: Path::new("/etc/NetworkManager/conf.d").exists(),
    })
}

/// Returns `None` on other machines than a Raspberry Pi.
pub(super) async fn voltage() -> Option<Voltage> {
    let alarm = voltage_alarm(Path::new(DEVICE_CLASSES))?;
    if number(&alarm) == Some(1) {
        return Some(Voltage::Low);
    }

    let output = programs::output("vcgencmd", &["get_throttled"]).await;
    let flags = output.as_deref().and_then(parse_throttled).unwrap_or(0);
    if flags & WAS_UNDER_VOLTAGE == 0 {
        Some(Voltage::Normal)
    } else {
        Some(Voltage::WasLow)
    }
}

fn parse_throttled(output: &str) -> Option<u32> {
    let digits = output.trim().strip_prefix("throttled=0x")?;
    u32::from_str_radix(digits, 16).ok()
}

/// Returns the disks of these folders, each once. A folder need not exist yet.
pub(super) fn disks(folders: impl Iterator<Item = PathBuf>) -> Vec<Disk> {
    let mut devices = BTreeSet::new();
    let mut disks = Vec::new();

    for wanted in folders {
        let mut ancestors = wanted.ancestors();
        let Some((folder, metadata)) = ancestors.find_map(|it| Some((it, it.metadata().ok()?)))
        else {
            continue;
        };

        if devices.insert(metadata.dev())
            && let Ok(space) = FreeSpace::of(folder.to_owned())
        {
            disks.push(Disk {
                folder: folder.display().to_string(),
                free_bytes: space.bytes,
                total_bytes: space.total_bytes,
            });
        }
    }
    disks
}

fn device_folder(device: &str) -> PathBuf {
    Path::new(DEVICE_CLASSES).join("net").join(device)
}

/// A file that cannot be read counts as empty.
fn read(path: impl AsRef<Path>) -> String {
    fs::read_to_string(path).unwrap_or_default()
}
