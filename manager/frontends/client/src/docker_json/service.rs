//! A service as `docker service inspect` prints it.

use super::container::{container, of_kind};
use super::network::with_prefix;
use super::privileges::privileges;
use super::value::{Amount, Json, Object, object, unless_default};
use crate::views::{NetworkView, ServiceView};
use common::config::ConfigKind;
use common::container::ContainerNetwork;
use common::formats::units::display_duration;
use common::network::{Attachment, INGRESS, Port};
use common::node::resources::{GenericResources, Resources};
use common::service::autoscaling::Autoscale;
use common::service::schedule::Schedule;
use common::service::update::{Update, UpdatePolicy, UpdateState};
use common::service::{Mode, RestartPolicy, Service, ServiceSpec, TaskSpec};
use common::time::calendar::rfc3339;
use std::collections::BTreeMap;

/// Who reads the JSON of a service.
#[derive(Debug, Clone, Copy)]
pub enum Audience<'a> {
    /// Users of `skep service inspect`, who get names instead of IDs.
    People,
    /// Clients of Docker's API, which expect what Swarm sends. That needs the cluster's networks.
    Programs(&'a [NetworkView]),
}

impl Audience<'_> {
    fn expects_swarm(self) -> bool {
        matches!(self, Audience::Programs(_))
    }
}

pub(super) fn version(index: u64) -> Object {
    object(&[("Index", &index)])
}

pub fn service(view: &ServiceView, audience: Audience<'_>) -> Object {
    let service = &view.service;
    let completed = service.spec.mode.is_job().then_some(view.status.completed);
    let status = object(&[
        ("RunningTasks", &view.status.running),
        ("DesiredTasks", &view.status.desired),
        ("CompletedTasks", &completed),
    ]);
    let mut update = service
        .update
        .as_ref()
        .map(|it| update_status(it, view.update_problem()));
    let previous = service.history.last().map(|it| spec(&it.spec, audience));

    if audience.expects_swarm() && !has_current_update(service) {
        update = None;
    }
    let has_job_status = audience.expects_swarm() && service.spec.mode.is_job();

    object(&[
        ("ID", &service.id.to_string()),
        ("Version", &version(service.version.0)),
        ("CreatedAt", &rfc3339(service.created.wall)),
        ("UpdatedAt", &rfc3339(service.updated.wall)),
        ("Spec", &spec(&service.spec, audience)),
        ("PreviousSpec", &previous),
        ("Endpoint", &endpoint(service, audience)),
        ("UpdateStatus", &update),
        ("ServiceStatus", &status),
        ("JobStatus", &has_job_status.then(|| job_status(service))),
    ])
}

/// Swarm drops the status with each change. Clients take any status for that of their own change,
/// so `docker service scale` would end at once with the result of an earlier update.
fn has_current_update(service: &Service) -> bool {
    let Some(update) = &service.update else {
        return false;
    };

    let is_current = update.state.is_under_way() || update.since.at >= service.updated.at;
    is_current && !service.spec.mode.is_job()
}

fn job_status(service: &Service) -> Object {
    object(&[
        ("JobIteration", &version(service.template.0)),
        ("LastExecution", &rfc3339(service.renewed.wall)),
    ])
}

fn update_status(update: &Update, problem: Option<String>) -> Object {
    let has_ended = !update.state.is_under_way();
    let completed_at = has_ended.then(|| rfc3339(update.since.wall));
    let message = problem.unwrap_or_else(|| message(update.state).to_owned());

    object(&[
        ("State", &update.state.as_str()),
        ("StartedAt", &rfc3339(update.started.wall)),
        ("CompletedAt", &completed_at),
        ("Message", &message),
    ])
}

/// Returns Docker's message for an update without problems.
fn message(state: UpdateState) -> &'static str {
    match state {
        UpdateState::Updating => "update in progress",
        UpdateState::Paused => "update paused",
        UpdateState::Completed => "update completed",
        UpdateState::RollingBack => "rollback in progress",
        UpdateState::RollbackPaused => "rollback paused",
        UpdateState::RolledBack => "rollback completed",
    }
}

fn spec(spec: &ServiceSpec, audience: Audience<'_>) -> Object {
    let mut json = object(&[
        ("Name", &spec.name.as_str()),
        ("Labels", &Some(spec.labels.clone())),
        ("TaskTemplate", &task_spec(&spec.task, audience)),
        ("Mode", &mode(spec.mode)),
        ("UpdateConfig", &update_policy(&spec.update)),
        ("RollbackConfig", &update_policy(&spec.rollback)),
        ("EndpointSpec", &endpoint_spec(spec)),
        ("Autoscale", &spec.autoscale.as_ref().map(autoscale)),
        ("Schedule", &spec.schedule.as_ref().map(schedule)),
    ]);

    // Programs send a spec back when they update it, and these are not theirs to change.
    if !audience.expects_swarm() {
        let domains: Vec<String> = spec.domains.iter().map(ToString::to_string).collect();
        let files = of_kind(&spec.task.container.config_refs, ConfigKind::Files);
        let for_people = object(&[("Domains", &domains), ("Files", &files)]);
        json.0.extend(for_people.0);
    }
    json
}

fn autoscale(settings: &Autoscale) -> Object {
    let down_delay = display_duration(settings.down_delay).to_string();

    object(&[
        ("Min", &settings.min),
        ("Max", &settings.max),
        ("CPUPercent", &settings.cpu_percent),
        ("Requests", &settings.requests),
        ("DownDelay", &down_delay),
    ])
}

fn schedule(settings: &Schedule) -> Object {
    object(&[
        ("Cron", &settings.cron.to_string()),
        ("TimeZone", &settings.zone.name),
        ("Overlap", &settings.overlap.as_str()),
        ("Missed", &settings.missed.as_str()),
        ("Keep", &settings.keep),
    ])
}

fn endpoint_spec(spec: &ServiceSpec) -> Object {
    let ports: Vec<Object> = spec.ports.iter().map(port).collect();
    object(&[("Mode", &spec.endpoint.as_str()), ("Ports", &ports)])
}

fn mode(mode: Mode) -> Object {
    let (name, settings) = match mode {
        Mode::Replicated { replicas } => ("Replicated", object(&[("Replicas", &replicas)])),
        Mode::Global => ("Global", object(&[])),
        Mode::ReplicatedJob {
            completions,
            concurrent_max,
        } => {
            let max = if concurrent_max == 0 {
                completions
            } else {
                concurrent_max
            };
            let numbers = object(&[("MaxConcurrent", &max), ("TotalCompletions", &completions)]);
            ("ReplicatedJob", numbers)
        }
        Mode::GlobalJob => ("GlobalJob", object(&[])),
    };
    object(&[(name, &Some(settings))])
}

pub fn task_spec(task: &TaskSpec, audience: Audience<'_>) -> Object {
    let limits = resources(task.limits, &GenericResources::new(), task.pids_max);
    let reservations = resources(task.reservations, &task.generic, None);
    let resources = object(&[("Limits", &limits), ("Reservations", &reservations)]);
    let logging = task.container.logging.as_ref();
    let log_driver = logging.map(|it| object(&[("Name", &it.driver), ("Options", &it.options)]));

    let mut container = container(&task.container);
    if audience.expects_swarm()
        && let Some(privileges) = privileges(&task.container.kernel.security_options)
    {
        container.0.push(("Privileges", Json::Value(privileges)));
    }

    object(&[
        ("ContainerSpec", &container),
        ("Resources", &Some(resources)),
        ("RestartPolicy", &restart_policy(&task.restart)),
        ("Placement", &Some(placement(task))),
        ("Networks", &networks(task, audience)),
        ("LogDriver", &log_driver),
        ("ForceUpdate", &task.force),
        ("AtMostOne", &task.at_most_one),
    ])
}

fn placement(task: &TaskSpec) -> Object {
    let constraints: Vec<String> = task.constraints.iter().map(ToString::to_string).collect();
    let preference = |it: &String| object(&[("Spread", &object(&[("SpreadDescriptor", it)]))]);
    let preferences: Vec<Object> = task.spread.iter().map(preference).collect();
    let policies: BTreeMap<String, String> = task
        .volume_policies
        .iter()
        .map(|(name, it)| (name.clone(), it.as_str().to_owned()))
        .collect();
    let standbys: BTreeMap<String, String> = task
        .standby_policies
        .iter()
        .map(|(name, it)| (name.clone(), it.to_string()))
        .collect();

    object(&[
        ("Constraints", &constraints),
        ("Preferences", &preferences),
        ("MaxReplicas", &task.replicas_max_per_node),
        ("VolumePolicies", &policies),
        ("Standbys", &standbys),
        ("NotBackedUp", &Vec::from_iter(task.backup.excluded.clone())),
        ("BeforeBackup", &task.backup.before),
    ])
}

fn update_policy(policy: &UpdatePolicy) -> Object {
    object(&[
        ("Parallelism", &policy.parallelism),
        ("Delay", &policy.delay),
        ("FailureAction", &policy.on_failure.as_str()),
        ("Monitor", &policy.monitor),
        ("MaxFailureRatio", &policy.failure_ratio_max.share()),
        ("Order", &policy.order.as_str()),
    ])
}

fn restart_policy(policy: &RestartPolicy) -> Object {
    let has_window = policy.attempts_max.is_some() || !policy.window.is_zero();

    object(&[
        ("Condition", &policy.condition.as_str()),
        ("Delay", &policy.delay),
        ("MaxAttempts", &policy.attempts_max),
        ("Window", &has_window.then_some(policy.window)),
    ])
}

/// Converts the ports and addresses that the cluster has allocated.
fn endpoint(service: &Service, audience: Audience<'_>) -> Object {
    let ports: Vec<Object> = service.ports().iter().map(port).collect();

    let mut virtual_ips = Vec::new();
    for (network, ip) in &service.endpoint.virtual_ips {
        let address = match audience {
            Audience::People => ip.to_string(),
            Audience::Programs(networks) => with_prefix(networks, *network, *ip),
        };
        virtual_ips.push(object(&[
            ("NetworkID", &network.to_string()),
            ("Addr", &address),
        ]));
    }
    let is_listed = audience.expects_swarm() || !virtual_ips.is_empty();

    object(&[
        ("Spec", &endpoint_spec(&service.spec)),
        ("Ports", &ports),
        ("VirtualIPs", &is_listed.then_some(virtual_ips)),
    ])
}

fn port(port: &Port) -> Object {
    object(&[
        ("Protocol", &port.protocol.as_str()),
        ("TargetPort", &port.target),
        ("PublishedPort", &port.published),
        ("PublishMode", &port.mode.as_str()),
        ("HostIP", &port.host_ip),
        ("AllowFrom", &port.allowed_sources),
    ])
}

fn networks(task: &TaskSpec, audience: Audience<'_>) -> Option<Vec<Object>> {
    let mode = &task.container.network;
    if *mode != ContainerNetwork::Engine {
        return Some(vec![object(&[("Target", &mode.to_string())])]);
    }
    if task.networks.is_empty() {
        return None;
    }

    let mut attachments = Vec::new();
    for (name, attached) in &task.networks {
        let target = match (audience, attached.network) {
            // Users do not ask for the ingress network, so it is no part of their spec.
            (Audience::Programs(_), _) if name == INGRESS => continue,
            (Audience::Programs(_), Some(id)) => id.to_string(),
            (Audience::Programs(_), None) | (Audience::People, _) => name.clone(),
        };
        attachments.push(attachment(&target, attached));
    }
    Some(attachments)
}

/// The keys for addresses and links are skep's own.
fn attachment(network: &str, attachment: &Attachment) -> Object {
    let links: Vec<String> = attachment
        .links
        .iter()
        .map(|(alias, service)| format!("{service}:{alias}"))
        .collect();

    object(&[
        ("Target", &network),
        ("Aliases", &attachment.aliases),
        ("Links", &links),
        ("IPv4Address", &attachment.ipv4_address),
        ("IPv6Address", &attachment.ipv6_address),
        ("Priority", &unless_default(attachment.priority)),
        ("DriverOpts", &attachment.driver_options),
    ])
}

/// Converts the resources of a node or a task.
pub(super) fn resources(
    resources: Resources,
    generic: &GenericResources,
    pids: Option<u64>,
) -> Object {
    let mut discrete = Vec::new();
    for (kind, value) in generic {
        let spec = object(&[("Kind", kind), ("Value", value)]);
        discrete.push(object(&[("DiscreteResourceSpec", &spec)]));
    }

    let cpus = unless_default(resources.cpu_nanos).map(Amount::NanoCpus);
    let memory = unless_default(resources.memory_bytes).map(Amount::Bytes);

    object(&[
        ("NanoCPUs", &cpus),
        ("MemoryBytes", &memory),
        ("Pids", &pids),
        ("GenericResources", &discrete),
    ])
}
