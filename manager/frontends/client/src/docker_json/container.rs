//! `ContainerSpec` in Docker's JSON format.

use super::value::{Amount, Object, object, unless_default};
use common::config::{ConfigKind, ConfigRef};
use common::container::*;

/// Converts the settings of a container.
///
/// A new option needs one line here. `service inspect --pretty` then prints it too.
pub(super) fn container(spec: &ContainerSpec) -> Object {
    let pull_policy = unless_default(spec.pull_policy);
    let image_share = unless_default(spec.image_share);
    let docker_api = unless_default(spec.docker_api);
    let dns = object(&[
        ("Nameservers", &spec.dns.servers),
        ("Search", &spec.dns.search),
        ("Options", &spec.dns.options),
    ]);
    let mounts: Vec<Object> = spec.mounts.iter().map(mount).collect();
    let kernel = &spec.kernel;
    let ulimits: Vec<Object> = kernel
        .ulimits
        .iter()
        .map(|(name, limit)| ulimit(name, limit))
        .collect();

    object(&[
        ("Image", &spec.image.as_given()),
        ("Platform", &spec.platform.as_ref().map(ToString::to_string)),
        ("PullPolicy", &pull_policy.map(PullPolicy::as_str)),
        ("ImageShare", &image_share.map(ImageShare::as_str)),
        ("DockerAPI", &docker_api.map(DockerApi::as_str)),
        ("Labels", &spec.labels),
        // The entrypoint. An empty list disables the image's entrypoint.
        ("Command", &spec.entrypoint),
        ("Args", &spec.args),
        ("Hostname", &spec.hostname),
        ("Domainname", &spec.domain_name),
        ("Env", &spec.env),
        ("Dir", &spec.workdir),
        ("User", &spec.user),
        ("Groups", &spec.groups),
        ("Init", &spec.init),
        ("TTY", &spec.tty),
        ("OpenStdin", &spec.stdin_open),
        ("ReadOnly", &spec.read_only),
        ("StopSignal", &spec.stop_signal),
        ("StopGracePeriod", &spec.stop_grace),
        ("Healthcheck", &spec.health.as_ref().map(health)),
        ("Mounts", &mounts),
        ("Secrets", &of_kind(&spec.config_refs, ConfigKind::Secret)),
        ("Configs", &of_kind(&spec.config_refs, ConfigKind::Config)),
        ("Hosts", &hosts(spec)),
        ("DNSConfig", &dns),
        ("Sysctls", &kernel.sysctls),
        ("CapabilityAdd", &kernel.capabilities_added),
        ("CapabilityDrop", &kernel.capabilities_dropped),
        ("Ulimits", &ulimits),
        ("OomScoreAdj", &kernel.oom_score_adjustment),
        // Options that Docker services do not have, with the keys of `docker inspect CONTAINER`.
        ("HostConfig", &host_config(spec)),
    ])
}

/// Returns the extra hosts as `ADDRESS NAME`, like the lines of `/etc/hosts`.
fn hosts(container: &ContainerSpec) -> Vec<String> {
    let mut lines = Vec::new();
    for (host, addresses) in &container.extra_hosts {
        for address in addresses {
            match address {
                HostAddress::Ip(ip) => lines.push(format!("{ip} {host}")),
                HostAddress::HostGateway => lines.push(format!("host-gateway {host}")),
            }
        }
    }
    lines
}

fn health(health: &HealthCheck) -> Object {
    let disabled = Probe::default();
    let (test, probe) = match health {
        HealthCheck::Disabled => (vec!["NONE"], &disabled),
        HealthCheck::Enabled(probe) => (test(probe), probe),
    };

    object(&[
        ("Test", &test),
        ("Interval", &probe.interval),
        ("Timeout", &probe.timeout),
        ("StartPeriod", &probe.start_period),
        ("StartInterval", &probe.start_interval),
        ("Retries", &probe.retries),
    ])
}

fn test(probe: &Probe) -> Vec<&str> {
    match &probe.test {
        None => Vec::new(),
        Some(ProbeCommand::Shell(line)) => vec!["CMD-SHELL", line],
        Some(ProbeCommand::Exec(words)) => std::iter::once("CMD")
            .chain(words.iter().map(String::as_str))
            .collect(),
    }
}

fn mount(mount: &Mount) -> Object {
    let mut bind_options = object(&[]);
    let mut volume_options = object(&[]);
    // Docker prints the options of a tmpfs even if there are none.
    let mut tmpfs_options = None;

    let (kind, source) = match &mount.source {
        MountSource::Bind(source) => {
            bind_options = bind(source);
            ("bind", Some(source.path.clone()))
        }
        MountSource::Volume(source) => {
            volume_options = volume(source);
            ("volume", source.name.clone())
        }
        MountSource::Tmpfs(source) => {
            tmpfs_options = Some(tmpfs(source));
            ("tmpfs", None)
        }
    };

    object(&[
        ("Type", &kind),
        ("Source", &source),
        ("Target", &mount.target),
        ("ReadOnly", &(mount.access == Access::ReadOnly)),
        ("BindOptions", &bind_options),
        ("VolumeOptions", &volume_options),
        ("TmpfsOptions", &tmpfs_options),
    ])
}

fn bind(bind: &BindMount) -> Object {
    let recursion_is = |recursion: Recursion| bind.recursion == recursion;

    object(&[
        ("Propagation", &bind.propagation.map(Propagation::as_str)),
        ("CreateMountpoint", &(bind.missing == MissingPath::Create)),
        ("NonRecursive", &recursion_is(Recursion::Disabled)),
        ("ReadOnlyNonRecursive", &recursion_is(Recursion::Writable)),
        ("ReadOnlyForceRecursive", &recursion_is(Recursion::ReadOnly)),
    ])
}

fn volume(volume: &VolumeMount) -> Object {
    let driver = object(&[("Name", &volume.driver), ("Options", &volume.options)]);

    object(&[
        ("NoCopy", &volume.nocopy),
        ("Labels", &volume.labels),
        ("DriverConfig", &driver),
        ("Subpath", &volume.subpath),
    ])
}

fn tmpfs(tmpfs: &TmpfsMount) -> Object {
    // Each option is `[NAME]` or `[NAME, VALUE]`.
    let options: Vec<Vec<&str>> = tmpfs
        .options
        .iter()
        .map(|it| it.splitn(2, '=').collect())
        .collect();

    object(&[
        ("SizeBytes", &tmpfs.size_bytes.map(Amount::Bytes)),
        ("Mode", &tmpfs.mode),
        ("Options", &options),
    ])
}

fn ulimit(name: &str, limit: &Ulimit) -> Object {
    object(&[
        ("Name", &name),
        ("Hard", &limit.hard),
        ("Soft", &limit.soft),
    ])
}

fn host_config(container: &ContainerSpec) -> Object {
    let kernel = &container.kernel;
    // This limits memory and swap together, and -1 means no limit.
    let memory_swap = kernel.memory_swap.map(|it| match it {
        Swap::Unlimited => -1,
        Swap::Bytes(bytes) => i64::try_from(bytes).unwrap_or(i64::MAX),
    });
    let user_namespace = kernel.user_namespace.map(UserNamespace::as_str);
    let devices: Vec<Object> = kernel.devices.iter().map(device).collect();
    let device_requests: Vec<Object> = kernel.device_requests.iter().map(device_request).collect();

    object(&[
        ("Privileged", &kernel.privileged),
        ("SecurityOpt", &kernel.security_options),
        ("Devices", &devices),
        ("DeviceRequests", &device_requests),
        ("DeviceCgroupRules", &kernel.device_cgroup_rules),
        ("PidMode", &kernel.pid.map(PidNamespace::as_str)),
        ("IpcMode", &kernel.ipc.map(IpcNamespace::as_str)),
        ("UTSMode", &kernel.uts.map(UtsNamespace::as_str)),
        ("UsernsMode", &user_namespace),
        ("CgroupnsMode", &kernel.cgroup.map(CgroupNamespace::as_str)),
        ("CgroupParent", &kernel.cgroup_parent),
        ("Runtime", &kernel.runtime),
        ("StorageOpt", &kernel.storage_options),
        ("ShmSize", &kernel.shm_bytes.map(Amount::Bytes)),
        ("OomKillDisable", &kernel.oom_kill_disable),
        ("MemorySwap", &memory_swap),
        ("MemorySwappiness", &kernel.memory_swappiness),
        ("CpuShares", &kernel.cpu_shares),
        ("CpuPeriod", &kernel.cpu_period_micros),
        ("CpuQuota", &kernel.cpu_quota_micros),
        ("CpuRealtimePeriod", &kernel.cpu_realtime_period_micros),
        ("CpuRealtimeRuntime", &kernel.cpu_realtime_runtime_micros),
        ("CpusetCpus", &kernel.cpu_set),
        ("Annotations", &container.annotations),
    ])
}

fn device(device: &Device) -> Object {
    object(&[
        ("PathOnHost", &device.source),
        ("PathInContainer", &device.target),
        ("CgroupPermissions", &device.permissions),
    ])
}

fn device_request(request: &DeviceRequest) -> Object {
    let (count, ids) = match &request.choice {
        // For Docker, -1 means all devices.
        DeviceChoice::All => (Some(-1), None),
        DeviceChoice::Count(count) => (Some(i64::try_from(*count).unwrap_or(i64::MAX)), None),
        DeviceChoice::Ids(ids) => (None, Some(ids.clone())),
    };

    object(&[
        ("Driver", &request.driver),
        ("Count", &count),
        ("DeviceIDs", &ids),
        ("Capabilities", &vec![request.capabilities.clone()]),
        ("Options", &request.options),
    ])
}

/// Converts the references of one kind, such as those to secrets.
pub(super) fn of_kind(config_refs: &[ConfigRef], kind: ConfigKind) -> Vec<Object> {
    config_refs
        .iter()
        .filter(|it| it.kind == kind)
        .map(config_ref)
        .collect()
}

fn config_ref(reference: &ConfigRef) -> Object {
    let (id_key, name_key) = match reference.kind {
        ConfigKind::Secret
        | ConfigKind::Files
        | ConfigKind::InitialData
        | ConfigKind::Variables => ("SecretID", "SecretName"),
        ConfigKind::Config => ("ConfigID", "ConfigName"),
    };
    let file = object(&[
        ("Name", &reference.target),
        ("UID", &reference.uid.to_string()),
        ("GID", &reference.gid.to_string()),
        ("Mode", &reference.mode),
    ]);

    object(&[
        ("File", &file),
        (id_key, &reference.file.to_string()),
        (name_key, &reference.name.as_str()),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;
    use common::ConfigId;
    use expect_test::expect;

    #[test]
    fn configs_and_secrets_are_separated() {
        let name = |text: &str| text.parse().expect("a name");
        let config_refs = [
            ConfigRef::of(ConfigId(1), ConfigKind::Secret, name("password")),
            ConfigRef {
                target: "/etc/app".to_owned(),
                uid: 5,
                ..ConfigRef::of(ConfigId(2), ConfigKind::Config, name("app.conf"))
            },
        ];
        let json = |kind| {
            serde_json::to_string(&of_kind(&config_refs, kind)).expect("all keys are strings")
        };
        let expected = expect![[
            r#"[{"File":{"Name":"password","UID":"0","GID":"0","Mode":292},"SecretID":"0000000000001","SecretName":"password"}]"#
        ]];
        expected.assert_eq(&json(ConfigKind::Secret));
        let expected = expect![[
            r#"[{"File":{"Name":"/etc/app","UID":"5","GID":"0","Mode":292},"ConfigID":"0000000000002","ConfigName":"app.conf"}]"#
        ]];
        expected.assert_eq(&json(ConfigKind::Config));
    }
}
