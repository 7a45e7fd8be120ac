//! Validation of kernel settings: capabilities, devices, ulimits, sysctls, memory and CPU.

use super::{Checked, contains, refuse_if};
use common::container::{
    ContainerNetwork, Device, DeviceChoice, DeviceRequest, IpcNamespace, Kernel, Swap, Ulimit,
};
use common::formats::units::display_bytes;
use common::service::TaskSpec;

pub(super) fn check(task: &TaskSpec) -> Checked {
    let kernel = &task.container.kernel;
    let mut capabilities = kernel
        .capabilities_added
        .iter()
        .chain(&kernel.capabilities_dropped);
    if let Some(it) = capabilities.find(|it| !is_capability(it)) {
        return Err(format!(
            "there is no capability `{it}`: use for example NET_ADMIN, CAP_CHOWN or ALL"
        ));
    }
    if let Some(it) = kernel
        .security_options
        .iter()
        .find(|it| !is_security_option(it))
    {
        return Err(format!(
            "`{it}` is not a security option: use no-new-privileges, seccomp=unconfined, \
             seccomp={{…}} (the profile itself), apparmor=PROFILE, label=… or \
             systempaths=unconfined"
        ));
    }
    if let Some(it) = kernel.devices.iter().find(|it| !is_device(it)) {
        let Device {
            source,
            target,
            permissions,
        } = it;
        return Err(format!(
            "`{source}:{target}:{permissions}` is not a device: use two absolute paths and some \
             of `rwm`"
        ));
    }
    if let Some(it) = kernel
        .device_cgroup_rules
        .iter()
        .find(|it| !is_device_rule(it))
    {
        return Err(format!("`{it}` is not a device rule such as `c 188:* rwm`"));
    }
    for (name, limit) in &kernel.ulimits {
        if !contains(ULIMITS, name) {
            let all = ULIMITS.replace(' ', ", ");
            return Err(format!("there is no ulimit `{name}`: use one of {all}"));
        }
        if !is_ulimit(*limit) {
            let Ulimit { soft, hard } = limit;
            return Err(format!(
                "ulimit {name}: the soft limit {soft} is not within the hard limit {hard}"
            ));
        }
    }
    check_sysctls(task)?;
    check_memory(task)?;
    check_processors(task)
}

const CAPABILITIES: &str = "\
    AUDIT_CONTROL AUDIT_READ AUDIT_WRITE BLOCK_SUSPEND BPF CHECKPOINT_RESTORE CHOWN DAC_OVERRIDE \
    DAC_READ_SEARCH FOWNER FSETID IPC_LOCK IPC_OWNER KILL LEASE LINUX_IMMUTABLE MAC_ADMIN \
    MAC_OVERRIDE MKNOD NET_ADMIN NET_BIND_SERVICE NET_BROADCAST NET_RAW PERFMON SETFCAP SETGID \
    SETPCAP SETUID SYSLOG SYS_ADMIN SYS_BOOT SYS_CHROOT SYS_MODULE SYS_NICE SYS_PACCT SYS_PTRACE \
    SYS_RAWIO SYS_RESOURCE SYS_TIME SYS_TTY_CONFIG WAKE_ALARM";

fn is_capability(text: &str) -> bool {
    let name = text.to_ascii_uppercase();
    name == "ALL" || contains(CAPABILITIES, name.strip_prefix("CAP_").unwrap_or(&name))
}

/// A seccomp profile is given as JSON text: the engine has no access to the user's files.
fn is_security_option(text: &str) -> bool {
    let (name, value) = text.split_once(['=', ':']).unwrap_or((text, ""));
    match name {
        "no-new-privileges" => matches!(value, "" | "true" | "false"),
        "seccomp" => {
            matches!(value, "unconfined" | "builtin") || value.trim_start().starts_with('{')
        }
        "apparmor" | "label" => !value.is_empty(),
        "systempaths" => text == "systempaths=unconfined",
        _ => false,
    }
}

fn is_device(device: &Device) -> bool {
    let Device {
        source,
        target,
        permissions,
    } = device;
    source.starts_with('/') && target.starts_with('/') && is_access(permissions)
}

fn is_access(text: &str) -> bool {
    let is_once = |it: char| text.matches(it).count() == 1;
    !text.is_empty() && text.chars().all(|it| "rwm".contains(it) && is_once(it))
}

fn is_device_rule(text: &str) -> bool {
    let is_number =
        |it: &str| it == "*" || !it.is_empty() && it.bytes().all(|it| it.is_ascii_digit());
    match text.split(' ').collect::<Vec<_>>()[..] {
        [kind, numbers, access] => {
            let numbers = numbers.split_once(':');
            matches!(kind, "a" | "b" | "c")
                && numbers.is_some_and(|(major, minor)| is_number(major) && is_number(minor))
                && is_access(access)
        }
        _ => false,
    }
}

const ULIMITS: &str = "\
    core cpu data fsize locks memlock msgqueue nice nofile nproc rss rtprio rttime sigpending \
    stack";

fn is_ulimit(Ulimit { soft, hard }: Ulimit) -> bool {
    match (soft, hard) {
        (-1, -1) => true,
        (-1, _) => false,
        (soft, -1) => soft >= 0,
        (soft, hard) => (0..=hard).contains(&soft),
    }
}

/// Sysctls that belong to the namespaces of a container. All others apply to the whole node.
fn is_sysctl(name: &str) -> bool {
    const IPC_SYSCTLS: &str = "\
        kernel.msgmax kernel.msgmnb kernel.msgmni kernel.sem kernel.shmall kernel.shmmax \
        kernel.shmmni kernel.shm_rmid_forced";
    let is_inner = |it: u8| it.is_ascii_alphanumeric() || b"_-./".contains(&it);
    let is_path = |it: &str| !it.is_empty() && it.bytes().all(is_inner);
    contains(IPC_SYSCTLS, name)
        || name == "kernel.domainname"
        || ["net.", "fs.mqueue."]
            .iter()
            .any(|it| name.strip_prefix(it).is_some_and(is_path))
}

fn check_sysctls(task: &TaskSpec) -> Checked {
    let (container, kernel) = (&task.container, &task.container.kernel);
    let has_host_network = container.network == ContainerNetwork::Host;
    let has_host_ipc = kernel.ipc == Some(IpcNamespace::Host);
    for name in kernel.sysctls.keys() {
        let is_for_ipc = name.starts_with("fs.mqueue.")
            || name.starts_with("kernel.") && !name.ends_with("name");
        refuse_if([
            (!is_sysctl(name), &|| {
                format!(
                    "sysctl `{name}` cannot be set for one container: only net.…, fs.mqueue.…, and \
                     those for IPC (kernel.msg…, kernel.sem, kernel.shm…) can"
                )
            }),
            (has_host_network && name.starts_with("net."), &|| {
                format!("sysctl `{name}` cannot be set for a container with the host network")
            }),
            (has_host_ipc && is_for_ipc, &|| {
                format!(
                    "sysctl `{name}` cannot be set for a container with the host's IPC namespace"
                )
            }),
        ])?;
    }
    Ok(())
}

fn check_memory(task: &TaskSpec) -> Checked {
    let Kernel {
        memory_swap,
        memory_swappiness,
        oom_score_adjustment,
        ..
    } = &task.container.kernel;
    let memory = task.limits.memory_bytes;
    let swap = match memory_swap {
        Some(Swap::Bytes(bytes)) => *bytes,
        Some(Swap::Unlimited) | None => 0,
    };
    let adjustment = oom_score_adjustment.unwrap_or_default();
    refuse_if([
        (swap > 0 && memory == 0, &|| {
            "a limit for memory and swap also needs a memory limit".to_owned()
        }),
        (swap > 0 && swap < memory, &|| {
            let [swap, memory] = [swap, memory].map(|it| display_bytes(it).to_string());
            format!("the limit for memory and swap ({swap}) is below the memory limit ({memory})")
        }),
        (memory_swappiness.is_some_and(|it| it > 100), &|| {
            "the swappiness is a number from 0 to 100".to_owned()
        }),
        (!(-1000..=1000).contains(&adjustment), &|| {
            format!("{adjustment} is not an OOM adjustment: use a number from -1000 to 1000")
        }),
    ])
}

fn check_processors(task: &TaskSpec) -> Checked {
    let kernel = &task.container.kernel;
    let period = kernel.cpu_period_micros.filter(|it| *it != 0);
    let quota = kernel.cpu_quota_micros.filter(|it| *it != 0);
    let [real_period, real_runtime] = [
        kernel.cpu_realtime_period_micros,
        kernel.cpu_realtime_runtime_micros,
    ]
    .map(Option::unwrap_or_default);
    let set = kernel.cpu_set.as_deref();
    let is_limited = period.is_some() || quota.is_some_and(|it| it > 0);
    refuse_if([
        (task.limits.cpu_nanos != 0 && is_limited, &|| {
            "a CPU limit excludes a CPU quota or period: leave one of them out".to_owned()
        }),
        (
            period.is_some_and(|it| !(1_000..=1_000_000).contains(&it)),
            &|| "the CPU period must be from 1ms to 1s".to_owned(),
        ),
        (quota.is_some_and(|it| it < 1_000 && it != -1), &|| {
            "the CPU quota must be at least 1ms, or -1 for no limit".to_owned()
        }),
        (real_period != 0 && real_runtime > real_period, &|| {
            "the real-time runtime is longer than the real-time period".to_owned()
        }),
        (kernel.device_requests.iter().any(is_empty_request), &|| {
            "a device request selects no device: leave it out".to_owned()
        }),
        (set.is_some_and(|it| !is_cpu_set(it)), &|| {
            format!(
                "`{}` is not a set of CPUs such as 0-2,4",
                set.unwrap_or_default()
            )
        }),
    ])
}

fn is_empty_request(request: &DeviceRequest) -> bool {
    match &request.choice {
        DeviceChoice::All => false,
        DeviceChoice::Count(count) => *count == 0,
        DeviceChoice::Ids(ids) => ids.is_empty(),
    }
}

fn is_cpu_set(text: &str) -> bool {
    let number = |it: &str| it.parse::<u16>().ok();
    text.split(',').all(|part| match part.split_once('-') {
        Some((first, last)) => number(first)
            .zip(number(last))
            .is_some_and(|(first, last)| first <= last),
        None => number(part).is_some(),
    })
}
