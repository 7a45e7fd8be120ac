//! Validation of kernel settings: capabilities, devices, ulimits, sysctls, memory and CPU.

use super::contains;
use common::container::{
    ContainerNetwork, Device, DeviceChoice, DeviceRequest, IpcNamespace, Kernel, Swap, Ulimit,
};
use common::formats::units::display_bytes;
use common::service::TaskSpec;

/// Why the kernel settings of a container are invalid.
#[derive(Debug, thiserror::Error)]
pub(super) enum KernelError {
    #[error("there is no capability `{0}`: use for example NET_ADMIN, CAP_CHOWN or ALL")]
    Capability(String),
    #[error(
        "`{0}` is not a security option: use no-new-privileges, seccomp=unconfined, seccomp={{…}} \
         (the profile itself), apparmor=PROFILE, label=… or systempaths=unconfined"
    )]
    SecurityOption(String),
    #[error(
        "`{}:{}:{}` is not a device: use two absolute paths and some of `rwm`",
        .0.source,
        .0.target,
        .0.permissions
    )]
    Device(Device),
    #[error("`{0}` is not a device rule such as `c 188:* rwm`")]
    DeviceRule(String),
    #[error("there is no ulimit `{name}`: use one of {}", ULIMITS.replace(' ', ", "))]
    UnknownUlimit { name: String },
    #[error(
        "ulimit {name}: the soft limit {} is not within the hard limit {}",
        limit.soft,
        limit.hard
    )]
    SoftAboveHard { name: String, limit: Ulimit },
    #[error(
        "sysctl `{0}` cannot be set for one container: only net.…, fs.mqueue.…, and those for IPC \
         (kernel.msg…, kernel.sem, kernel.shm…) can"
    )]
    SysctlOfNode(String),
    #[error("sysctl `{0}` cannot be set for a container with the host network")]
    SysctlOfHostNetwork(String),
    #[error("sysctl `{0}` cannot be set for a container with the host's IPC namespace")]
    SysctlOfHostIpc(String),
    #[error("a limit for memory and swap also needs a memory limit")]
    SwapWithoutMemoryLimit,
    #[error(
        "the limit for memory and swap ({}) is below the memory limit ({})",
        display_bytes(*.swap),
        display_bytes(*.memory)
    )]
    SwapBelowMemory { swap: u64, memory: u64 },
    #[error("the swappiness is a number from 0 to 100")]
    Swappiness,
    #[error("{0} is not an OOM adjustment: use a number from -1000 to 1000")]
    OomAdjustment(i64),
    #[error("a CPU limit excludes a CPU quota or period: leave one of them out")]
    CpuLimitWithQuota,
    #[error("the CPU period must be from 1ms to 1s")]
    CpuPeriod,
    #[error("the CPU quota must be at least 1ms, or -1 for no limit")]
    CpuQuota,
    #[error("the real-time runtime is longer than the real-time period")]
    RealtimeRuntime,
    #[error("a device request selects no device: leave it out")]
    EmptyDeviceRequest,
    #[error("`{0}` is not a set of CPUs such as 0-2,4")]
    CpuSet(String),
}

type Checked = Result<(), KernelError>;

pub(super) fn check(task: &TaskSpec) -> Checked {
    let kernel = &task.container.kernel;
    check_privileges(kernel)?;
    check_devices(kernel)?;
    check_ulimits(kernel)?;
    check_sysctls(task)?;
    check_memory(task)?;
    check_processors(task)
}

fn check_privileges(kernel: &Kernel) -> Checked {
    for capability in kernel
        .capabilities_added
        .iter()
        .chain(&kernel.capabilities_dropped)
    {
        if !is_capability(capability) {
            return Err(KernelError::Capability(capability.clone()));
        }
    }

    for option in &kernel.security_options {
        if !is_security_option(option) {
            return Err(KernelError::SecurityOption(option.clone()));
        }
    }
    Ok(())
}

fn check_devices(kernel: &Kernel) -> Checked {
    for device in &kernel.devices {
        if !is_device(device) {
            return Err(KernelError::Device(device.clone()));
        }
    }

    for rule in &kernel.device_cgroup_rules {
        if !is_device_rule(rule) {
            return Err(KernelError::DeviceRule(rule.clone()));
        }
    }
    Ok(())
}

fn check_ulimits(kernel: &Kernel) -> Checked {
    for (name, &limit) in &kernel.ulimits {
        if !contains(ULIMITS, name) {
            return Err(KernelError::UnknownUlimit { name: name.clone() });
        }
        if !is_ulimit(limit) {
            return Err(KernelError::SoftAboveHard {
                name: name.clone(),
                limit,
            });
        }
    }
    Ok(())
}

const CAPABILITIES: &str = "\
    AUDIT_CONTROL AUDIT_READ AUDIT_WRITE BLOCK_SUSPEND BPF CHECKPOINT_RESTORE CHOWN DAC_OVERRIDE \
    DAC_READ_SEARCH FOWNER FSETID IPC_LOCK IPC_OWNER KILL LEASE LINUX_IMMUTABLE MAC_ADMIN \
    MAC_OVERRIDE MKNOD NET_ADMIN NET_BIND_SERVICE NET_BROADCAST NET_RAW PERFMON SETFCAP SETGID \
    SETPCAP SETUID SYSLOG SYS_ADMIN SYS_BOOT SYS_CHROOT SYS_MODULE SYS_NICE SYS_PACCT SYS_PTRACE \
    SYS_RAWIO SYS_RESOURCE SYS_TIME SYS_TTY_CONFIG WAKE_ALARM";

fn is_capability(text: &str) -> bool {
    let name = text.to_ascii_uppercase();
    name == "ALL" || contains(CAPABILITIES, name.trim_prefix("CAP_"))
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
    device.source.starts_with('/')
        && device.target.starts_with('/')
        && is_access(&device.permissions)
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

/// Whether the soft limit is within the hard one. -1 means that there is no limit.
fn is_ulimit(limit: Ulimit) -> bool {
    match (limit.soft, limit.hard) {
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
    let kernel = &task.container.kernel;
    let has_host_network = task.container.network == ContainerNetwork::Host;
    let has_host_ipc = kernel.ipc == Some(IpcNamespace::Host);

    for name in kernel.sysctls.keys() {
        if !is_sysctl(name) {
            return Err(KernelError::SysctlOfNode(name.clone()));
        }
        if has_host_network && name.starts_with("net.") {
            return Err(KernelError::SysctlOfHostNetwork(name.clone()));
        }

        let is_for_ipc = name.starts_with("fs.mqueue.")
            || name.starts_with("kernel.") && !name.ends_with("name");
        if has_host_ipc && is_for_ipc {
            return Err(KernelError::SysctlOfHostIpc(name.clone()));
        }
    }
    Ok(())
}

fn check_memory(task: &TaskSpec) -> Checked {
    let kernel = &task.container.kernel;
    let memory = task.limits.memory_bytes;
    let swap = match kernel.memory_swap {
        Some(Swap::Bytes(bytes)) => bytes,
        Some(Swap::Unlimited) | None => 0,
    };

    if swap > 0 && memory == 0 {
        return Err(KernelError::SwapWithoutMemoryLimit);
    }
    if swap > 0 && swap < memory {
        return Err(KernelError::SwapBelowMemory { swap, memory });
    }
    if kernel.memory_swappiness.is_some_and(|it| it > 100) {
        return Err(KernelError::Swappiness);
    }

    let adjustment = kernel.oom_score_adjustment.unwrap_or_default();
    if !(-1000..=1000).contains(&adjustment) {
        return Err(KernelError::OomAdjustment(adjustment));
    }
    Ok(())
}

fn check_processors(task: &TaskSpec) -> Checked {
    let kernel = &task.container.kernel;
    let period = kernel.cpu_period_micros.filter(|it| *it != 0);
    let quota = kernel.cpu_quota_micros.filter(|it| *it != 0);

    let is_limited = period.is_some() || quota.is_some_and(|it| it > 0);
    if task.limits.cpu_nanos != 0 && is_limited {
        return Err(KernelError::CpuLimitWithQuota);
    }
    if period.is_some_and(|it| !(1_000..=1_000_000).contains(&it)) {
        return Err(KernelError::CpuPeriod);
    }
    if quota.is_some_and(|it| it < 1_000 && it != -1) {
        return Err(KernelError::CpuQuota);
    }

    let realtime_period = kernel.cpu_realtime_period_micros.unwrap_or_default();
    let realtime_runtime = kernel.cpu_realtime_runtime_micros.unwrap_or_default();
    if realtime_period != 0 && realtime_runtime > realtime_period {
        return Err(KernelError::RealtimeRuntime);
    }

    if kernel.device_requests.iter().any(is_empty_request) {
        return Err(KernelError::EmptyDeviceRequest);
    }
    if let Some(set) = &kernel.cpu_set
        && !is_cpu_set(set)
    {
        return Err(KernelError::CpuSet(set.clone()));
    }
    Ok(())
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
