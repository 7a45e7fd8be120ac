//! Flags that `service create` and `service update` share. A flag that is not given leaves the spec
//! unchanged.

mod autoscaling;
mod capabilities;
mod policies;
mod schedule;

use super::choices::{choice, parse_volume_policy};
use super::{
    Invalid, headings, pairs::parse_label, scale::parse_replicas,
    unsupported_flags::UnsupportedFlags,
};
use autoscaling::AutoscaleFlags;
use capabilities::CapabilityFlags;
use clap::{Arg, Args};
use common::container::{
    ContainerSpec, DockerApi, HealthCheck, ImageShare, IpcNamespace, Kernel, Logging, PidNamespace,
    Probe, ProbeCommand, PullPolicy,
};
use common::formats::units::{parse_bytes, parse_cpus, parse_duration};
use common::image::ResolveImage;
use common::image::platform::Platform;
use common::service::{Mode, ServiceSpec, TaskSpec};
use common::volume::VolumePolicy;
use policies::{RestartFlags, RollbackPolicyFlags, UpdatePolicyFlags};
use schedule::ScheduleFlags;
use std::{sync::Arc, time::Duration};

/// Completes the flags of `service create` and `service update` by the kind of their values.
pub(super) fn complete(flag: Arg) -> Arg {
    let value_names = flag.get_value_names().unwrap_or_default();
    match value_names.first().map(|it| it.as_str()) {
        // `--init`, `--init=true` or `--init=false`
        Some("BOOL") => flag
            .num_args(0..=1)
            .require_equals(true)
            .default_missing_value("true")
            .hide_possible_values(true),
        // `-1` is an invalid value, not an unknown flag.
        Some("NUMBER" | "RATIO") => flag.allow_negative_numbers(true),
        Some("DURATION") => flag.allow_hyphen_values(true),
        Some(_) | None => flag,
    }
}

#[derive(Debug, Args)]
pub(crate) struct ReplicaFlags {
    /// Number of tasks [default: 1]
    #[arg(long, allow_negative_numbers = true, value_parser = parse_replicas)]
    replicas: Option<u32>,
    /// Number of job tasks that run at the same time [default: all]
    #[arg(long, value_name = "NUMBER")]
    max_concurrent: Option<u32>,
    /// Do not move tasks to nodes that return or join
    #[arg(long, value_name = "BOOL")]
    no_rebalance: Option<bool>,
}

impl ReplicaFlags {
    /// `per_node_max` is the value of `--replicas-max-per-node`, which has another heading.
    pub(super) fn apply(
        &self,
        spec: &mut ServiceSpec,
        per_node_max: &Option<u32>,
    ) -> Result<(), Invalid> {
        let is_replicated_job = matches!(spec.mode, Mode::ReplicatedJob { .. });
        if self.max_concurrent.is_some() && !is_replicated_job {
            return Err(Invalid::Requires {
                given: "--max-concurrent",
                required: "--mode replicated-job",
            });
        }

        match &mut spec.mode {
            Mode::Replicated { replicas } => set(replicas, &self.replicas),
            Mode::ReplicatedJob {
                completions,
                concurrent_max,
            } => {
                set(completions, &self.replicas);
                set(concurrent_max, &self.max_concurrent);
            }
            Mode::Global | Mode::GlobalJob if self.replicas.is_some() => {
                return Err(Invalid::NotForGlobalService { flag: "--replicas" });
            }
            Mode::Global | Mode::GlobalJob => {}
        }
        set(&mut spec.no_rebalance, &self.no_rebalance);

        let task = Arc::make_mut(&mut spec.task);
        set_option(&mut task.replicas_max_per_node, per_node_max);
        if spec.mode.is_per_node() && task.replicas_max_per_node.is_some() {
            return Err(Invalid::NotForGlobalService {
                flag: "--replicas-max-per-node",
            });
        }
        Ok(())
    }
}

#[derive(Debug, Args)]
#[command(next_help_heading = headings::CONTAINER)]
pub(crate) struct RunFlags {
    /// Command that replaces the entrypoint of the image
    #[arg(long, value_name = "COMMAND")]
    entrypoint: Option<String>,
    /// User name or UID, and optionally a group
    #[arg(long, short, value_name = "USER[:GROUP]")]
    user: Option<String>,
    /// Working directory in the container
    #[arg(long, short, value_name = "PATH")]
    workdir: Option<String>,
    /// Host name of the container
    #[arg(long)]
    hostname: Option<String>,
    /// Domain name of the container
    #[arg(long, value_name = "NAME")]
    domainname: Option<String>,
    /// Signal that stops the container, such as SIGINT
    #[arg(long, value_name = "SIGNAL")]
    stop_signal: Option<String>,
    /// Time to wait for the container to stop before killing it [default: 10s]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    stop_grace_period: Option<Duration>,
    /// Run an init process that forwards signals and removes zombie processes
    #[arg(long, value_name = "BOOL")]
    init: Option<bool>,
    /// Allocate a pseudo-terminal
    #[arg(long, short, value_name = "BOOL")]
    tty: Option<bool>,
    /// Make the container's root file system read-only
    #[arg(long, value_name = "BOOL", help_heading = headings::STORAGE)]
    read_only: Option<bool>,
    /// Platform of the image, such as linux/arm64
    #[arg(long)]
    platform: Option<Platform>,
    /// When to pull the image: always, missing (if the node does not have it) or never [default:
    /// missing]
    #[arg(long, value_name = "POLICY", value_parser = choice(PullPolicy::VALUES))]
    pull: Option<PullPolicy>,
    /// Whether nodes copy the image from other nodes: prefer (other nodes first, then the
    /// registry), only (other nodes only) or never (registry only) [default: prefer]
    #[arg(long, value_name = "POLICY", value_parser = choice(ImageShare::VALUES))]
    image_share: Option<ImageShare>,
    /// What a mount of /var/run/docker.sock gives: swarm (the node's engine, and skep as a swarm),
    /// all-nodes (also the containers of other nodes) or engine (the bare engine) [default: swarm]
    #[arg(long, value_name = "API", value_parser = choice(DockerApi::VALUES))]
    docker_api: Option<DockerApi>,
    /// Do not look up the newest image for the tag
    #[arg(long)]
    no_resolve_image: bool,
}

impl RunFlags {
    pub(super) fn pulls_always(&self) -> bool {
        self.pull == Some(PullPolicy::Always)
    }

    pub(super) fn resolve_image(&self) -> ResolveImage {
        if self.no_resolve_image {
            ResolveImage::Never
        } else {
            ResolveImage::Always
        }
    }

    pub(super) fn apply(&self, container: &mut ContainerSpec) -> Result<(), Invalid> {
        if let Some(line) = &self.entrypoint {
            container.entrypoint = words("entrypoint", line)?;
        }
        if let Some(path) = &self.workdir
            && !path.is_empty()
            && !path.starts_with('/')
        {
            return Err(Invalid::RelativeWorkdir(path.clone()));
        }

        set_option(&mut container.workdir, &self.workdir);
        set_option(&mut container.user, &self.user);
        set_option(&mut container.hostname, &self.hostname);
        set_option(&mut container.domain_name, &self.domainname);
        set_option(&mut container.stop_signal, &self.stop_signal);
        set(&mut container.stop_grace, &self.stop_grace_period);
        container.init = self.init.or(container.init);
        set(&mut container.tty, &self.tty);
        set(&mut container.read_only, &self.read_only);
        container.platform = self.platform.clone().or(container.platform.take());
        set(&mut container.pull_policy, &self.pull);
        set(&mut container.image_share, &self.image_share);
        set(&mut container.docker_api, &self.docker_api);
        Ok(())
    }
}

/// Splits a command line. An empty one restores the image's value.
pub(super) fn words(flag: &'static str, line: &str) -> Result<Option<Vec<String>>, Invalid> {
    let words = compose::shell_words::split(line).map_err(|source| Invalid::CommandLine {
        flag,
        line: line.to_owned(),
        source,
    })?;
    if words.is_empty() {
        return Ok(None);
    }
    Ok(Some(words))
}

#[derive(Debug, Args)]
#[command(next_help_heading = headings::RESOURCES)]
pub(crate) struct ResourceFlags {
    /// CPU limit per task, such as 0.5
    #[arg(long, value_name = "CPUS", value_parser = parse_cpus)]
    limit_cpu: Option<u64>,
    /// Memory limit per task, such as 64m
    #[arg(long, value_name = "BYTES", value_parser = parse_bytes)]
    limit_memory: Option<u64>,
    /// Maximum number of processes and threads per task; 0 means unlimited
    #[arg(long, value_name = "NUMBER")]
    limit_pids: Option<u64>,
    /// CPUs reserved for each task
    #[arg(long, value_name = "CPUS", value_parser = parse_cpus)]
    reserve_cpu: Option<u64>,
    /// Memory reserved for each task
    #[arg(long, value_name = "BYTES", value_parser = parse_bytes)]
    reserve_memory: Option<u64>,
    /// Where tasks may run that mount VOLUME, which is a name or a path on the node: strict (only
    /// on the node with the data), none (anywhere, each node has its own data) or shared (anywhere,
    /// all nodes see the same data, as with NFS). Required to scale between one replica and several
    /// [default: `strict` for one replica, `none` for several]
    #[arg(long = "volume-policy", value_name = "VOLUME=POLICY", value_parser = parse_volume_policy)]
    #[arg(help_heading = headings::STORAGE)]
    volume_policies: Vec<(String, VolumePolicy)>,
}

impl ResourceFlags {
    pub(super) fn apply(&self, task: &mut TaskSpec) {
        set(&mut task.limits.cpu_nanos, &self.limit_cpu);
        set(&mut task.limits.memory_bytes, &self.limit_memory);
        set_option(&mut task.pids_max, &self.limit_pids);
        set(&mut task.reservations.cpu_nanos, &self.reserve_cpu);
        set(&mut task.reservations.memory_bytes, &self.reserve_memory);
        task.volume_policies
            .extend(self.volume_policies.iter().cloned());
    }
}

#[derive(Debug, Args)]
#[command(next_help_heading = headings::SECURITY)]
pub(crate) struct KernelFlags {
    #[command(flatten)]
    capabilities: CapabilityFlags,
    /// Give the container full access to the node's kernel and devices
    #[arg(long, value_name = "BOOL")]
    privileged: Option<bool>,
    /// PID namespace: host (the container sees all processes of the node)
    #[arg(long, value_name = "NAMESPACE", value_parser = choice(PidNamespace::VALUES))]
    pid: Option<PidNamespace>,
    /// IPC namespace: host, none, private or shareable
    #[arg(long, value_name = "NAMESPACE", value_parser = choice(IpcNamespace::VALUES))]
    ipc: Option<IpcNamespace>,
    /// Size of /dev/shm, such as 64m
    #[arg(long, value_name = "BYTES", value_parser = parse_bytes)]
    #[arg(help_heading = headings::RESOURCES)]
    shm_size: Option<u64>,
    /// Priority for the out-of-memory killer, from -1000 (never killed) to 1000 (killed first)
    #[arg(long, value_name = "NUMBER", help_heading = headings::RESOURCES)]
    #[arg(value_parser = clap::value_parser!(i64).range(-1000..=1000))]
    oom_score_adj: Option<i64>,
}

impl KernelFlags {
    pub(super) fn apply(&self, kernel: &mut Kernel) {
        self.capabilities.apply(kernel);
        set(&mut kernel.privileged, &self.privileged);
        kernel.pid = self.pid.or(kernel.pid);
        kernel.ipc = self.ipc.or(kernel.ipc);
        set_option(&mut kernel.shm_bytes, &self.shm_size);
        kernel.oom_score_adjustment = self.oom_score_adj.or(kernel.oom_score_adjustment);
    }
}

#[derive(Debug, Args)]
#[command(next_help_heading = headings::HEALTH_CHECK)]
struct HealthFlags {
    /// Command to run; exit code 0 means healthy
    #[arg(long, value_name = "COMMAND")]
    health_cmd: Option<String>,
    /// Time between two checks, such as 30s
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    health_interval: Option<Duration>,
    /// Number of failed checks in a row that make the container unhealthy
    #[arg(long, value_name = "NUMBER")]
    health_retries: Option<u64>,
    /// Startup time during which failures do not count, such as 1m
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    health_start_period: Option<Duration>,
    /// Time between two checks during the start period
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    health_start_interval: Option<Duration>,
    /// Maximum duration of a check, such as 5s
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    health_timeout: Option<Duration>,
    /// Run no health check, even if the image has one
    #[arg(long)]
    no_healthcheck: bool,
}

impl HealthFlags {
    fn apply(&self, health: &mut Option<HealthCheck>) -> Result<(), Invalid> {
        let durations = [
            self.health_interval,
            self.health_start_period,
            self.health_start_interval,
            self.health_timeout,
        ];
        let configures_probe = self.health_cmd.is_some()
            || self.health_retries.is_some()
            || durations.iter().any(Option::is_some);

        if self.no_healthcheck && configures_probe {
            return Err(Invalid::DisabledHealthCheck);
        }
        if self.no_healthcheck {
            *health = Some(HealthCheck::Disabled);
        }
        if !configures_probe {
            return Ok(());
        }

        let mut probe = match health.take() {
            Some(HealthCheck::Enabled(probe)) => probe,
            Some(HealthCheck::Disabled) | None => Probe::default(),
        };
        if let Some(line) = &self.health_cmd {
            probe.test = (!line.is_empty()).then(|| ProbeCommand::Shell(line.clone()));
        }

        // As in Docker, zero restores the image's value.
        set_option(&mut probe.interval, &self.health_interval);
        set_option(&mut probe.retries, &self.health_retries);
        set_option(&mut probe.start_period, &self.health_start_period);
        set_option(&mut probe.start_interval, &self.health_start_interval);
        set_option(&mut probe.timeout, &self.health_timeout);

        // A probe without any setting is the image's own health check.
        *health = (probe != Probe::default()).then_some(HealthCheck::Enabled(probe));
        Ok(())
    }
}

#[derive(Debug, Args)]
#[command(next_help_heading = headings::LOGGING)]
struct LogFlags {
    /// Log driver, such as local or journald
    #[arg(long, value_name = "DRIVER")]
    log_driver: Option<String>,
    /// Log driver option, such as max-size=10m
    #[arg(long = "log-opt", value_name = "NAME=VALUE", value_parser = parse_label)]
    log_options: Vec<(String, String)>,
}

impl LogFlags {
    /// `--log-driver` discards the current options, which may not suit the new driver. `--log-opt`
    /// alone adds to them.
    fn apply(&self, logging: &mut Option<Logging>) {
        if let Some(driver) = &self.log_driver {
            *logging = if driver.is_empty() {
                None
            } else {
                Some(Logging {
                    driver: Some(driver.clone()),
                    ..Logging::default()
                })
            };
        }

        if !self.log_options.is_empty() {
            let logging = logging.get_or_insert_default();
            logging.options.extend(self.log_options.iter().cloned());
        }
    }
}

// Flags that are last in both commands.
#[derive(Debug, Args)]
pub(crate) struct PolicyFlags {
    #[command(flatten)]
    health: HealthFlags,
    #[command(flatten)]
    log: LogFlags,
    #[command(flatten)]
    restart: RestartFlags,
    #[command(flatten)]
    update: UpdatePolicyFlags,
    #[command(flatten)]
    rollback: RollbackPolicyFlags,
    #[command(flatten)]
    autoscale: AutoscaleFlags,
    #[command(flatten)]
    pub(super) times: ScheduleFlags,
    #[command(flatten)]
    unsupported: UnsupportedFlags,
}

impl PolicyFlags {
    pub(super) fn apply(&self, spec: &mut ServiceSpec) -> Result<(), Invalid> {
        self.update.apply(&mut spec.update);
        self.rollback.apply(&mut spec.rollback);
        self.autoscale.apply(spec)?;
        self.times.apply(spec)?;

        let task = Arc::make_mut(&mut spec.task);
        self.restart.apply(task);
        self.log.apply(&mut task.container.logging);
        self.health.apply(&mut task.container.health)
    }

    /// Call this when the spec has all its mounts. `previous` is the spec before an update. Its
    /// setting stays unless the default has changed.
    pub(super) fn apply_default_of_at_most_one(
        &self,
        spec: &mut ServiceSpec,
        previous: Option<&ServiceSpec>,
    ) {
        let is_new_default = spec.is_at_most_one_by_default()
            && !previous.is_some_and(ServiceSpec::is_at_most_one_by_default);
        if is_new_default && self.restart.at_most_one.is_none() {
            Arc::make_mut(&mut spec.task).at_most_one = true;
        }
    }
}

/// Sets a field if its flag is given.
fn set<T: Clone>(field: &mut T, given: &Option<T>) {
    if let Some(given) = given {
        field.clone_from(given);
    }
}

/// Sets a field if its flag is given. An empty value or zero unsets it.
fn set_option<T: Clone + Default + PartialEq>(field: &mut Option<T>, given: &Option<T>) {
    match given {
        None => {}
        Some(value) if *value == T::default() => *field = None,
        Some(value) => *field = Some(value.clone()),
    }
}
