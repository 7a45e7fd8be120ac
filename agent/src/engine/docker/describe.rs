//! Converts what Docker reports about the machine and the engine.

use crate::engine::host;
use bollard::models::{Network, SystemInfo, SystemVersion};
use common::image::platform::Platform;
use common::node::resources::{GenericResources, Resources};
use common::node::{Engine, NodeDescription, UnsupportedLimit};
use std::collections::BTreeSet;

const NANOS_PER_CPU: u64 = 1_000_000_000;
/// These connect a container to the LAN, so a network means the same on each node that has it.
pub(super) const NODE_NETWORK_DRIVERS: [&str; 2] = ["macvlan", "ipvlan"];

/// The engine has a driver for GPUs if it finds the program of its vendor, but does not list it.
const GPU_PROGRAMS: [(&str, &str); 3] = [
    ("nvidia", "nvidia-container-runtime-hook"),
    ("nvidia", "nvidia-cdi-hook"),
    ("amd", "amd-container-runtime"),
];

pub(super) fn description(
    info: &SystemInfo,
    version: &SystemVersion,
    networks: &[Network],
) -> NodeDescription {
    let number = |it: Option<i64>| it.and_then(|it| u64::try_from(it).ok()).unwrap_or(0);
    let os = info.os_type.as_deref().unwrap_or(std::env::consts::OS);
    let machine = info
        .architecture
        .as_deref()
        .unwrap_or(std::env::consts::ARCH);

    // 32-bit Raspberry Pi OS has a 64-bit kernel, but its engine needs 32-bit images.
    let is_32_bit = machine == "aarch64" && version.arch.as_deref() == Some("arm");
    let machine = if is_32_bit { "armv7l" } else { machine };

    NodeDescription {
        platform: Platform::from_machine(os, machine),
        resources: Resources {
            cpu_nanos: number(info.ncpu).saturating_mul(NANOS_PER_CPU),
            memory_bytes: number(info.mem_total),
        },
        generic: generic(info),
        engine: Engine {
            version: version.version.clone().unwrap_or_default(),
            api_version: version.api_version.clone().unwrap_or_default(),
            labels: info.labels.iter().flatten().map(|it| label(it)).collect(),
            unsupported_limits: unsupported_limits(info),
            networks: networks.iter().filter_map(node_network).collect(),
            gpu_drivers: gpu_drivers(info),
        },
        ..host::description()
    }
}

/// Returns the discrete resources, which are counted. Named ones are not supported: skep would have
/// to assign a specific one to each task.
fn generic(info: &SystemInfo) -> GenericResources {
    let all = info.generic_resources.iter().flatten();
    let counted = all.filter_map(|resource| {
        let discrete = resource.discrete_resource_spec.as_ref()?;
        let count = u64::try_from(discrete.value?).ok()?;
        Some((discrete.kind.clone()?, count))
    });
    counted.collect()
}

fn gpu_drivers(info: &SystemInfo) -> BTreeSet<String> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let is_installed = |program| std::env::split_paths(&path).any(|it| it.join(program).is_file());
    let has_runtime = |name| info.runtimes.iter().any(|it| it.contains_key(name));

    GPU_PROGRAMS
        .into_iter()
        .filter(|(driver, program)| has_runtime(*driver) || is_installed(*program))
        .map(|(driver, _)| driver.to_owned())
        .collect()
}

fn node_network(network: &Network) -> Option<String> {
    if !NODE_NETWORK_DRIVERS.contains(&network.driver.as_deref()?) {
        return None;
    }
    network.name.clone()
}

fn label(text: &str) -> (String, String) {
    let (name, value) = text.split_once('=').unwrap_or((text, ""));
    (name.to_owned(), value.to_owned())
}

/// Only an explicit `false` counts: an engine that omits the value may support the limit.
fn unsupported_limits(info: &SystemInfo) -> Vec<UnsupportedLimit> {
    let limits = [
        (info.memory_limit, UnsupportedLimit::MemoryLimit),
        (info.cpu_cfs_quota, UnsupportedLimit::CpuLimit),
        (info.pids_limit, UnsupportedLimit::PidsLimit),
    ];
    let unsupported = limits
        .into_iter()
        .filter(|(supported, _)| *supported == Some(false));
    unsupported.map(|(_, limit)| limit).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use bollard::models::{GenericResourcesInner, GenericResourcesInnerDiscreteResourceSpec};

    #[test]
    fn a_pi_without_memory_limits() {
        let info = SystemInfo {
            os_type: Some("linux".to_owned()),
            architecture: Some("aarch64".to_owned()),
            ncpu: Some(4),
            mem_total: Some(1 << 30),
            labels: Some(vec!["zone=west".to_owned(), "ssd".to_owned()]),
            memory_limit: Some(false),
            generic_resources: Some(vec![
                GenericResourcesInner {
                    named_resource_spec: None,
                    discrete_resource_spec: Some(GenericResourcesInnerDiscreteResourceSpec {
                        kind: Some("gpu".to_owned()),
                        value: Some(2),
                    }),
                },
                GenericResourcesInner::default(),
            ]),
            cpu_cfs_quota: Some(true),
            ..SystemInfo::default()
        };
        let version = SystemVersion {
            version: Some("20.10.24".to_owned()),
            arch: Some("arm".to_owned()),
            api_version: Some("1.41".to_owned()),
            ..SystemVersion::default()
        };
        let description = description(&info, &version, &[]);
        assert_eq!(description.platform.to_string(), "linux/arm/v7");
        assert_eq!(description.resources.cpu_nanos, 4 * NANOS_PER_CPU);
        assert_eq!(
            description.engine.labels.get("zone").map(String::as_str),
            Some("west")
        );
        assert_eq!(
            description.engine.labels.get("ssd").map(String::as_str),
            Some("")
        );
        assert_eq!(
            description.engine.unsupported_limits,
            [UnsupportedLimit::MemoryLimit]
        );
        assert_eq!(description.engine.version, "20.10.24");
        assert_eq!(description.generic, [("gpu".to_owned(), 2)].into());
    }
}
