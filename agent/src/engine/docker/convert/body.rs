//! Converts the spec of a task to the body of Docker's request to create a container.

use super::{
    CLUSTER_LABEL, CONTAINER_NAME_LABEL, NODE_LABEL, SERVICE_NAME_LABEL, TASK_LABEL,
    TASK_NAME_LABEL, mount,
};
use crate::engine::Owner;
use bollard::models::{
    ContainerCreateBody, DeviceMapping, DeviceRequest, HostConfig, HostConfigCgroupnsModeEnum,
    HostConfigLogConfig, PortBinding, PortMap, ResourcesUlimits, RestartPolicy,
    RestartPolicyNameEnum,
};
use common::container::{
    CgroupNamespace, ContainerNetwork, ContainerSpec, Device, DeviceChoice,
    DeviceRequest as DeviceRequestSpec, HostAddress, Kernel, Logging, Swap, Ulimit,
};
use common::task::assignment::Assignment;
use common::{network::Port, service::STACK_LABEL, service::TaskSpec};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

pub(in crate::engine::docker) fn container(
    owner: Owner,
    assignment: &Assignment,
) -> ContainerCreateBody {
    let spec = &assignment.spec.container;

    ContainerCreateBody {
        image: Some(spec.image.as_given().to_owned()),
        // An empty entry point means none. A missing one means the image's own.
        entrypoint: spec.entrypoint.clone(),
        cmd: spec.args.clone(),
        env: non_empty(&environment(&assignment.spec)),
        labels: Some(labels(owner, assignment)),
        hostname: spec.hostname.clone(),
        domainname: spec.domain_name.clone(),
        working_dir: spec.workdir.clone(),
        user: spec.user.clone(),
        tty: Some(spec.tty),
        open_stdin: Some(spec.stdin_open),
        // The end of the client's input is the end of the process's input.
        stdin_once: assignment.is_one_off().then_some(true),
        stop_signal: spec.stop_signal.clone(),
        stop_timeout: Some(whole_seconds(spec.stop_grace)),
        exposed_ports: non_empty(&exposed_ports(&assignment.spec)),
        host_config: Some(HostConfig {
            network_mode: network_mode(assignment),
            ..host_config(&assignment.spec)
        }),
        ..ContainerCreateBody::default()
    }
}

/// Adds the reserved generic resources as variables, like Swarm.
fn environment(task: &TaskSpec) -> Vec<String> {
    let mut variables = task.container.env.clone();
    for (kind, count) in &task.generic {
        variables.push(format!("DOCKER_RESOURCE_{}={count}", kind.to_uppercase()));
    }
    variables
}

fn non_empty(texts: &[String]) -> Option<Vec<String>> {
    (!texts.is_empty()).then(|| texts.to_vec())
}

fn pairs(pairs: &BTreeMap<String, String>) -> Option<HashMap<String, String>> {
    (!pairs.is_empty()).then(|| pairs.clone().into_iter().collect())
}

fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

/// Rounds up, so that half a second does not become zero.
fn whole_seconds(duration: Duration) -> i64 {
    signed(duration.as_secs() + u64::from(duration.subsec_nanos() > 0))
}

fn host_config(task: &TaskSpec) -> HostConfig {
    let spec = &task.container;
    let positive = |amount: u64| (amount > 0).then(|| signed(amount));
    let dns = &spec.dns;
    let servers: Vec<String> = dns.servers.iter().map(ToString::to_string).collect();
    let mounts = mount::mounts(&spec.mounts);

    HostConfig {
        memory: positive(task.limits.memory_bytes),
        memory_reservation: positive(task.reservations.memory_bytes),
        nano_cpus: positive(task.limits.cpu_nanos),
        pids_limit: task.pids_max.map(signed),
        init: spec.init,
        readonly_rootfs: Some(spec.read_only),
        mounts: Some(mounts.mounts),
        binds: non_empty(&mounts.binds),
        tmpfs: pairs(&mounts.tmpfs),
        dns: non_empty(&servers),
        dns_search: non_empty(&dns.search),
        dns_options: non_empty(&dns.options),
        extra_hosts: non_empty(&hosts(spec)),
        port_bindings: port_bindings(&task.host_ports),
        group_add: non_empty(&spec.groups),
        log_config: spec.logging.as_ref().map(log_config),
        annotations: pairs(&spec.annotations),
        // Managers replace tasks that end. If the engine restarted them as well, they would run
        // twice.
        restart_policy: Some(RestartPolicy {
            name: Some(RestartPolicyNameEnum::NO),
            maximum_retry_count: None,
        }),
        ..kernel(&spec.kernel)
    }
}

fn network_mode(assignment: &Assignment) -> Option<String> {
    match &assignment.spec.container.network {
        ContainerNetwork::Engine => None,
        mode @ (ContainerNetwork::Host | ContainerNetwork::None) => Some(mode.to_string()),
        // A sidecar of a VPN must never get a network of its own. Without its owner, it has none.
        ContainerNetwork::Service(_) => match &assignment.network_container {
            Some(owner) => Some(format!("container:{owner}")),
            None => Some(ContainerNetwork::None.to_string()),
        },
    }
}

fn hosts(spec: &ContainerSpec) -> Vec<String> {
    let pairs = spec.extra_hosts.iter().flat_map(|(host, addresses)| {
        addresses.iter().map(move |address| match address {
            HostAddress::Ip(ip) => format!("{host}:{ip}"),
            HostAddress::HostGateway => format!("{host}:host-gateway"),
        })
    });
    pairs.collect()
}

fn exposed_ports(task: &TaskSpec) -> Vec<String> {
    let mut ports: BTreeSet<String> = task.host_ports.iter().map(exposed).collect();
    for range in &task.container.exposed {
        let protocol = range.protocol.as_str();
        ports.extend((range.first..=range.last).map(|it| format!("{it}/{protocol}")));
    }
    ports.into_iter().collect()
}

fn exposed(port: &Port) -> String {
    format!("{}/{}", port.target, port.protocol.as_str())
}

fn port_bindings(ports: &[Port]) -> Option<PortMap> {
    let mut bindings = PortMap::new();
    for port in ports {
        let binding = PortBinding {
            host_ip: port.host_ip.map(|it| it.to_string()),
            // An empty string means any free port.
            host_port: Some(port.published.map(|it| it.to_string()).unwrap_or_default()),
        };
        let of_port = bindings.entry(exposed(port)).or_default();
        of_port.get_or_insert_default().push(binding);
    }
    (!bindings.is_empty()).then_some(bindings)
}

fn log_config(logging: &Logging) -> HostConfigLogConfig {
    HostConfigLogConfig {
        typ: logging.driver.clone(),
        config: pairs(&logging.options),
    }
}

fn kernel(kernel: &Kernel) -> HostConfig {
    let devices: Vec<DeviceMapping> = kernel.devices.iter().map(device).collect();
    let requests: Vec<DeviceRequest> = kernel.device_requests.iter().map(device_request).collect();
    let ulimits: Vec<ResourcesUlimits> = kernel
        .ulimits
        .iter()
        .map(|(name, limit)| ulimit(name, limit))
        .collect();

    // The API does not have this option. Docker's command line also replaces it by empty lists.
    let mut security = kernel.security_options.clone();
    let is_unconfined = security.iter().any(|it| it == SYSTEM_PATHS_UNCONFINED);
    security.retain(|it| it != SYSTEM_PATHS_UNCONFINED);
    let unmasked = is_unconfined.then(Vec::new);

    HostConfig {
        privileged: Some(kernel.privileged),
        cap_add: non_empty(&kernel.capabilities_added),
        cap_drop: non_empty(&kernel.capabilities_dropped),
        security_opt: non_empty(&security),
        masked_paths: unmasked.clone(),
        readonly_paths: unmasked,
        devices: (!devices.is_empty()).then_some(devices),
        device_requests: (!requests.is_empty()).then_some(requests),
        device_cgroup_rules: non_empty(&kernel.device_cgroup_rules),
        pid_mode: kernel.pid.map(|it| it.as_str().to_owned()),
        ipc_mode: kernel.ipc.map(|it| it.as_str().to_owned()),
        uts_mode: kernel.uts.map(|it| it.as_str().to_owned()),
        userns_mode: kernel.user_namespace.map(|it| it.as_str().to_owned()),
        cgroupns_mode: kernel.cgroup.map(|it| match it {
            CgroupNamespace::Host => HostConfigCgroupnsModeEnum::HOST,
            CgroupNamespace::Private => HostConfigCgroupnsModeEnum::PRIVATE,
        }),
        cgroup_parent: kernel.cgroup_parent.clone(),
        runtime: kernel.runtime.clone(),
        storage_opt: pairs(&kernel.storage_options),
        sysctls: pairs(&kernel.sysctls),
        ulimits: (!ulimits.is_empty()).then_some(ulimits),
        shm_size: kernel.shm_bytes.map(signed),
        oom_kill_disable: kernel.oom_kill_disable.then_some(true),
        oom_score_adj: kernel.oom_score_adjustment,
        memory_swap: kernel.memory_swap.map(|it| match it {
            Swap::Unlimited => -1,
            Swap::Bytes(bytes) => signed(bytes),
        }),
        memory_swappiness: kernel.memory_swappiness.map(signed),
        cpu_shares: kernel.cpu_shares.map(signed),
        cpu_period: kernel.cpu_period_micros.map(signed),
        cpu_quota: kernel.cpu_quota_micros,
        cpu_realtime_period: kernel.cpu_realtime_period_micros.map(signed),
        cpu_realtime_runtime: kernel.cpu_realtime_runtime_micros.map(signed),
        cpuset_cpus: kernel.cpu_set.clone(),
        ..HostConfig::default()
    }
}

const SYSTEM_PATHS_UNCONFINED: &str = "systempaths=unconfined";

fn device(device: &Device) -> DeviceMapping {
    DeviceMapping {
        path_on_host: Some(device.source.clone()),
        path_in_container: Some(device.target.clone()),
        cgroup_permissions: Some(device.permissions.clone()),
    }
}

/// A count of -1 means all devices. IDs replace the count.
fn device_request(request: &DeviceRequestSpec) -> DeviceRequest {
    let (count, ids) = match &request.choice {
        DeviceChoice::All => (Some(-1), None),
        DeviceChoice::Count(count) => (Some(signed(*count)), None),
        DeviceChoice::Ids(ids) => (None, Some(ids.clone())),
    };
    DeviceRequest {
        driver: request.driver.clone(),
        count,
        device_ids: ids,
        capabilities: Some(vec![request.capabilities.clone()]),
        options: pairs(&request.options),
    }
}

fn ulimit(name: &str, limit: &Ulimit) -> ResourcesUlimits {
    ResourcesUlimits {
        name: Some(name.to_owned()),
        soft: Some(limit.soft),
        hard: Some(limit.hard),
    }
}

/// Returns skep's labels, and Swarm's labels with the same meaning, so that existing dashboards and
/// queries keep working.
pub(super) fn labels(owner: Owner, assignment: &Assignment) -> HashMap<String, String> {
    let of_user = assignment.spec.container.labels.clone();
    let mut labels: HashMap<_, _> = of_user.into_iter().collect();

    let mut add = |ours: &str, in_swarm: &str, value: String| {
        labels.insert(ours.to_owned(), value.clone());
        labels.insert(format!("com.docker.swarm.{in_swarm}"), value);
    };
    add(
        SERVICE_NAME_LABEL,
        "service.name",
        assignment.service_name.clone(),
    );
    add(
        "skep.service.id",
        "service.id",
        assignment.service.to_string(),
    );
    add(TASK_LABEL, "task.id", assignment.task.to_string());
    add(TASK_NAME_LABEL, "task.name", assignment.task_name());
    add(NODE_LABEL, "node.id", owner.node.to_string());

    labels.insert("com.docker.swarm.task".to_owned(), String::new());
    labels.insert(CLUSTER_LABEL.to_owned(), owner.cluster.to_string());
    labels.insert(CONTAINER_NAME_LABEL.to_owned(), assignment.container_name());
    labels.insert("skep.task.slot".to_owned(), assignment.slot.to_string());
    if let Some(stack) = assignment.service_labels.get(STACK_LABEL) {
        labels.insert("skep.stack".to_owned(), stack.clone());
        labels.insert(STACK_LABEL.to_owned(), stack.clone());
    }
    labels
}
