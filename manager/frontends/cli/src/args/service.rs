//! The flags of `service create`, and the service spec that they describe.

use super::choices::{MODES, ModeKind, choice};
use super::groups::{KernelFlags, PolicyFlags, ReplicaFlags, ResourceFlags, RunFlags, complete};
use super::pairs::{EnvVar, environment, parse_env, parse_label};
use super::values::{
    Host, NamedUlimit, parse_device, parse_generic, parse_host, parse_preference, parse_sysctl,
    parse_ulimit,
};
use super::{
    Invalid, attachments::NetworkFlags, config_refs::ConfigRefFlags, headings, mount::parse_mount,
    ports::PublishFlags,
};
use clap::Args;
use common::Name;
use common::container::{ContainerSpec, Device, Mount};
use common::image::{ImageRef, ResolveImage};
use common::name::random_name;
use common::service::RestartCondition;
use common::service::constraint::Constraint;
use common::service::{Mode, ServiceSpec, TaskSpec};
use std::{net::IpAddr, path::PathBuf, sync::Arc};

// The order of the fields is the order of the headings in the help text.
#[derive(Debug, Args)]
#[command(mut_args(complete))]
pub(crate) struct CreateFlags {
    /// Image, and optionally a command with arguments to run instead of the image's default
    #[arg(required = true, trailing_var_arg = true, value_name = "IMAGE")]
    image_and_command: Vec<String>,
    /// Service name [default: a random name]
    #[arg(long)]
    pub(crate) name: Option<Name>,
    /// Service mode: replicated or global (one task per node); for tasks that finish:
    /// replicated-job or global-job
    #[arg(long, default_value = "replicated", value_parser = choice(MODES))]
    mode: ModeKind,
    #[command(flatten)]
    replicas: ReplicaFlags,
    /// Service label
    #[arg(long = "label", short, value_name = "NAME=VALUE", value_parser = parse_label)]
    labels: Vec<(String, String)>,
    /// Environment variable; NAME alone takes the value from your shell
    #[arg(long, short, value_name = "NAME=VALUE", value_parser = parse_env)]
    #[arg(help_heading = headings::CONTAINER)]
    env: Vec<EnvVar>,
    /// File with one environment variable per line
    #[arg(long = "env-file", value_name = "FILE", help_heading = headings::CONTAINER)]
    pub(crate) env_files: Vec<PathBuf>,
    /// Volume or path to mount, such as source=data,target=/data or
    /// type=bind,source=/srv,target=/srv
    #[arg(long = "mount", value_name = "MOUNT", value_parser = parse_mount)]
    #[arg(help_heading = headings::STORAGE)]
    mounts: Vec<Mount>,
    #[command(flatten)]
    run: RunFlags,
    /// Additional group of the container's user
    #[arg(long = "group", value_name = "GROUP", help_heading = headings::CONTAINER)]
    groups: Vec<String>,
    /// Container label
    #[arg(long = "container-label", value_name = "NAME=VALUE", value_parser = parse_label)]
    #[arg(help_heading = headings::CONTAINER)]
    container_labels: Vec<(String, String)>,
    #[command(flatten)]
    config_refs: ConfigRefFlags,
    #[command(flatten)]
    publish: PublishFlags,
    #[command(flatten)]
    networks: NetworkFlags,
    /// Entry for /etc/hosts, such as db:10.0.0.7 or db:host-gateway (the node)
    #[arg(long = "host", value_name = "NAME:ADDRESS", value_parser = parse_host)]
    #[arg(help_heading = headings::NETWORKING)]
    hosts: Vec<Host>,
    /// DNS server
    #[arg(long = "dns", value_name = "ADDRESS", help_heading = headings::NETWORKING)]
    dns_servers: Vec<IpAddr>,
    /// DNS resolver option, such as ndots:2
    #[arg(long = "dns-option", value_name = "OPTION", help_heading = headings::NETWORKING)]
    dns_options: Vec<String>,
    /// DNS search domain
    #[arg(long = "dns-search", value_name = "DOMAIN", help_heading = headings::NETWORKING)]
    dns_search: Vec<String>,
    /// Placement constraint, such as node.labels.zone==west
    #[arg(long = "constraint", value_name = "CONSTRAINT", help_heading = headings::PLACEMENT)]
    constraints: Vec<Constraint>,
    /// Placement preference, such as spread=node.labels.zone (spreads tasks evenly over zones)
    #[arg(long = "placement-pref", value_name = "PREFERENCE", value_parser = parse_preference)]
    #[arg(help_heading = headings::PLACEMENT)]
    spread: Vec<String>,
    /// Maximum number of tasks per node; 0 means unlimited [default: 0]
    #[arg(long, value_name = "NUMBER", help_heading = headings::PLACEMENT)]
    replicas_max_per_node: Option<u32>,
    #[command(flatten)]
    resources: ResourceFlags,
    /// Generic resource reserved for each task, such as gpu=2
    #[arg(long = "generic-resource", value_name = "KIND=NUMBER", value_parser = parse_generic)]
    #[arg(help_heading = headings::RESOURCES)]
    generic: Vec<(String, u64)>,
    /// Ulimit of the container's processes, such as nofile=1024:2048
    #[arg(long = "ulimit", value_name = "NAME=SOFT[:HARD]", value_parser = parse_ulimit)]
    #[arg(help_heading = headings::RESOURCES)]
    ulimits: Vec<NamedUlimit>,
    #[command(flatten)]
    kernel: KernelFlags,
    /// Device of the node, such as /dev/ttyUSB0
    #[arg(long = "device", value_name = "DEVICE", value_parser = parse_device)]
    #[arg(help_heading = headings::SECURITY)]
    devices: Vec<Device>,
    /// Security option, such as no-new-privileges
    #[arg(long = "security-opt", value_name = "OPTION", help_heading = headings::SECURITY)]
    security_options: Vec<String>,
    /// Kernel parameter, such as net.core.somaxconn=1024
    #[arg(long = "sysctl", value_name = "NAME=VALUE", value_parser = parse_sysctl)]
    #[arg(help_heading = headings::SECURITY)]
    sysctls: Vec<(String, String)>,
    #[command(flatten)]
    policies: PolicyFlags,
}

/// Input for [`CreateFlags::spec`] from outside the command line.
pub(crate) struct CreateContext<'a> {
    /// The variables of all `--env-file`s, in order.
    pub(crate) env_files: &'a [EnvVar],
    /// Looks up a variable of the current environment.
    pub(crate) variable: &'a dyn Fn(&str) -> Option<String>,
    /// Seed for a random service name.
    pub(crate) random: u64,
}

impl CreateFlags {
    pub(crate) fn resolve_image(&self) -> ResolveImage {
        self.run.resolve_image()
    }

    pub(crate) fn spec(&self, context: &CreateContext<'_>) -> Result<ServiceSpec, Invalid> {
        let (image, args) = self
            .image_and_command
            .split_first()
            .expect("clap requires at least one value");
        let image: ImageRef = image.parse()?;
        let task = TaskSpec::of_container(ContainerSpec::of_image(image));

        let mode = match self.mode {
            ModeKind::Replicated => Mode::Replicated { replicas: 1 },
            ModeKind::Global => Mode::Global,
            ModeKind::ReplicatedJob => Mode::ReplicatedJob {
                completions: 1,
                concurrent_max: 0,
            },
            ModeKind::GlobalJob => Mode::GlobalJob,
        };
        let name = self
            .name
            .clone()
            .unwrap_or_else(|| random_name(context.random));

        let mut spec = ServiceSpec::new(name, mode, task);
        if self.policies.times.schedule.is_some() {
            spec.mode = mode.as_job();
            // As with cron, the next run is the next attempt.
            Arc::make_mut(&mut spec.task).restart.condition = RestartCondition::Never;
        }
        self.replicas
            .apply(&mut spec, &self.replicas_max_per_node)?;
        self.publish.apply(&mut spec);
        self.policies.apply(&mut spec)?;
        spec.labels = self.labels.iter().cloned().collect();

        let task = Arc::make_mut(&mut spec.task);
        self.resources.apply(task);
        self.networks.apply(task)?;
        task.constraints.clone_from(&self.constraints);
        task.spread.clone_from(&self.spread);
        task.generic = self.generic.iter().cloned().collect();

        let container = &mut task.container;
        container.args = (!args.is_empty()).then(|| args.to_vec());
        self.run.apply(container)?;
        self.kernel.apply(&mut container.kernel);
        self.set_lists(container, context);

        self.policies.apply_default_of_at_most_one(&mut spec, None);
        Ok(spec)
    }

    fn set_lists(&self, container: &mut ContainerSpec, context: &CreateContext<'_>) {
        container.env = environment(context.env_files.iter().chain(&self.env), context.variable);
        container.labels = self.container_labels.iter().cloned().collect();
        container.mounts.clone_from(&self.mounts);
        container.config_refs = self.config_refs.requested();
        container.groups.clone_from(&self.groups);
        for (host, address) in &self.hosts {
            let addresses = container.extra_hosts.entry(host.clone()).or_default();
            addresses.push(*address);
        }

        container.dns.servers.clone_from(&self.dns_servers);
        container.dns.options.clone_from(&self.dns_options);
        container.dns.search.clone_from(&self.dns_search);

        let kernel = &mut container.kernel;
        kernel.sysctls = self.sysctls.iter().cloned().collect();
        kernel.ulimits = self.ulimits.iter().cloned().collect();
        kernel.devices.clone_from(&self.devices);
        kernel.security_options.clone_from(&self.security_options);
    }
}

#[cfg(test)]
#[path = "service_tests.rs"]
mod tests;
