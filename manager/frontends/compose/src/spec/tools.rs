//! Warns about files that are valid, but will not do what their authors meant, because they rely on
//! a tool that uses Docker's API.
//!
//! A tool is recognized by the name of its image. An unknown one gets a general warning.

mod proxies;

use super::stack::fault;
use crate::load::Loaded;
use crate::problem::Report;
use common::container::{Access, DockerApi, HostAddress, Mount, MountSource};
use common::service::ServiceSpec;

/// What a tool does with the Docker socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Tool {
    /// It replaces containers with those of newer images.
    ContainerUpdater,
    /// It runs services at the times in their labels.
    ServiceScheduler,
    /// It runs commands in containers at the times in their labels.
    ContainerScheduler,
    /// It restarts unhealthy containers.
    Healer,
    /// It shows or changes services and containers.
    Console,
    /// It only reads the services.
    Viewer,
    /// It passes the API on to other services.
    SocketProxy,
}

/// The last parts of the names of images.
const TOOLS: [(&str, Tool); 7] = [
    ("watchtower ouroboros", Tool::ContainerUpdater),
    ("swarm-cronjob", Tool::ServiceScheduler),
    ("ofelia", Tool::ContainerScheduler),
    ("autoheal", Tool::Healer),
    (
        "portainer portainer-ce portainer-ee swarmpit shepherd gantry swarm-cd",
        Tool::Console,
    ),
    ("visualizer", Tool::Viewer),
    ("docker-socket-proxy socket-proxy", Tool::SocketProxy),
];

const USE_OUTDATED: &str =
    "remove it: `skep outdated` lists newer images, and `skep stack deploy` installs them";
const USE_X_SCHEDULE: &str = "remove it, and give the jobs `x-schedule`";

/// One service of the project.
struct Subject<'a> {
    loaded: &'a Loaded,
    report: &'a Report,
    key: &'a str,
    spec: &'a ServiceSpec,
    /// The services that the cluster has after the deployment.
    all: &'a [&'a ServiceSpec],
}

/// `new` are the specs of the project, and `existing` those of the cluster.
pub(super) fn warn(
    loaded: &Loaded,
    new: &[ServiceSpec],
    existing: &[ServiceSpec],
    report: &Report,
) {
    let is_kept = |old: &&ServiceSpec| new.iter().all(|it| it.name != old.name);
    let all: Vec<&ServiceSpec> = new.iter().chain(existing.iter().filter(is_kept)).collect();
    let prefix = format!("{}_", loaded.project.name);

    for spec in new {
        let name = spec.name.as_str();
        let subject = Subject {
            loaded,
            report,
            key: name.trim_prefix(&prefix),
            spec,
            all: &all,
        };

        subject.check_socket();
        subject.check_tool_labels();
        subject.check_vpn();
        subject.check_host_gateway();
        proxies::check_labels(&subject);
    }
}

impl Subject<'_> {
    fn check_socket(&self) {
        // Such a tool may also get the API from a socket proxy.
        let tool = tool_of(self.spec);
        if self.warn_of_replacement(tool) {
            return;
        }

        let container = &self.spec.task.container;
        let Some(mount) = container.mounts.iter().find(|it| it.is_docker_socket()) else {
            return;
        };
        if container.docker_api == DockerApi::Engine {
            return;
        }

        let posts = container.env.iter().any(|it| it == "POST=1");
        let writes = tool == Some(Tool::Console) || tool == Some(Tool::SocketProxy) && posts;
        if writes && mount.access == Access::ReadOnly {
            self.warn(
                &["volumes"],
                "with `:ro`, the Docker socket really is read-only, so this tool can change nothing",
                "remove `:ro` to give it full control",
            );
        }

        let proxy = proxies::Proxy::of(self.spec);
        let needs_manager = proxy.is_some_and(|it| it.only_reads_services())
            || matches!(tool, Some(Tool::Viewer | Tool::Console));
        if needs_manager {
            self.check_is_on_manager();
        } else {
            self.check_sees_all_nodes(proxy.is_some());
        }
    }

    /// Returns whether skep does the work of the tool.
    fn warn_of_replacement(&self, tool: Option<Tool>) -> bool {
        let (text, hint) = match tool {
            Some(Tool::ContainerUpdater) => (
                "this tool cannot update services: skep replaces the containers that it creates",
                USE_OUTDATED,
            ),
            Some(Tool::ServiceScheduler) => (
                "this tool needs a manager and a writable socket for what skep does itself",
                USE_X_SCHEDULE,
            ),
            Some(Tool::ContainerScheduler) => (
                "this tool runs only the jobs of containers on its own node",
                USE_X_SCHEDULE,
            ),
            Some(Tool::Healer) => (
                "this tool has nothing to do: skep replaces unhealthy tasks on all nodes",
                "remove it",
            ),
            Some(Tool::Console | Tool::Viewer | Tool::SocketProxy) | None => return false,
        };

        self.warn(&["image"], text, hint);
        true
    }

    /// Any constraint counts, because a label or a name may well mean a manager.
    fn check_is_on_manager(&self) {
        if self.spec.task.constraints.is_empty() {
            self.warn(
                &["volumes"],
                "only the Docker socket of a manager lists services, but this may run on a worker",
                "add `node.role == manager` to `deploy.placement.constraints`",
            );
        }
    }

    fn check_sees_all_nodes(&self, is_proxy: bool) {
        const TEXT: &str =
            "through the Docker socket, this sees only the containers of its own node";

        let task = &self.spec.task;
        if task.container.docker_api == DockerApi::AllNodes {
            return;
        }

        if is_proxy {
            let hint = "add `x-docker-api: all-nodes`, so that it routes to the tasks of all nodes";
            self.warn(&["volumes"], TEXT, hint);
        } else if !self.spec.mode.is_per_node() && task.constraints.is_empty() {
            // A global service would have a separate database on each node.
            let hint = if task.container.mounts.iter().any(is_writable_data) {
                "choose the node with a constraint, or list the tasks of the others too with \
                 `x-docker-api: all-nodes`"
            } else {
                "choose the node with a constraint, run it on each with `deploy.mode: global`, \
                 or list the tasks of the others too with `x-docker-api: all-nodes`"
            };
            self.warn(&["volumes"], TEXT, hint);
        }
    }

    fn check_tool_labels(&self) {
        let has = |tool| self.all.iter().any(|it| tool_of(it) == Some(tool));

        if let Some(schedule) = self.spec.labels.get("swarm.cronjob.schedule")
            && self.spec.schedule.is_none()
            && !has(Tool::ServiceScheduler)
        {
            // swarm-cronjob allows seconds in front.
            let fields: Vec<&str> = schedule.split_whitespace().collect();
            let cron = fields[fields.len().saturating_sub(5)..].join(" ");

            self.warn(
                &["deploy", "labels"],
                "no swarm-cronjob reads these labels, so the job never runs",
                &format!("write `x-schedule: \"{cron}\"`, and remove `replicas: 0`"),
            );
        }

        let watchtower = "com.centurylinklabs.watchtower.enable";
        let labels = &self.spec.task.container.labels;
        if labels.get(watchtower).is_some_and(|it| it == "true") {
            self.warn(
                &["labels"],
                "Watchtower cannot update a service, so its label has no effect",
                USE_OUTDATED,
            );
        }
    }

    /// A service that may change its routes and has sidecars is most likely a VPN.
    fn check_vpn(&self) {
        let is_sidecar =
            |it: &&ServiceSpec| it.task.container.network.owner() == Some(&self.spec.name);
        let added = &self.spec.task.container.kernel.capabilities_added;
        let changes_routes = added
            .iter()
            .any(|it| it.to_ascii_uppercase().ends_with("NET_ADMIN"));

        // gluetun has its own DNS server.
        if changes_routes && self.all.iter().any(is_sidecar) && program_of(self.spec) != "gluetun" {
            self.warn(
                &["cap_add"],
                "the node looks up names for this service and its sidecars, outside of any VPN",
                "let the image write the VPN's DNS server to /etc/resolv.conf",
            );
        }
    }

    /// On one machine, this is how a container reaches a program outside of Docker.
    fn check_host_gateway(&self) {
        let task = &self.spec.task;
        let mut addresses = task.container.extra_hosts.values().flatten();

        let runs_anywhere = !self.spec.mode.is_per_node() && task.constraints.is_empty();
        if runs_anywhere && addresses.any(|it| *it == HostAddress::HostGateway) {
            self.warn(
                &["extra_hosts"],
                "`host-gateway` is the node that happens to run the task",
                "write the address of the machine that you mean, or choose the node with a constraint",
            );
        }
    }

    fn warn(&self, path: &[&str], text: &str, hint: &str) {
        let path = [&["services", self.key], path].concat();
        self.report.warn(fault(self.loaded, &path, text).hint(hint));
    }
}

fn is_writable_data(mount: &Mount) -> bool {
    let is_in_memory = matches!(mount.source, MountSource::Tmpfs(_));
    mount.access == Access::ReadWrite && !is_in_memory && !mount.is_docker_socket()
}

fn tool_of(spec: &ServiceSpec) -> Option<Tool> {
    let program = program_of(spec);
    let is_named = |names: &str| names.split(' ').any(|it| it == program);

    let (_, tool) = TOOLS.iter().find(|(names, _)| is_named(names))?;
    Some(*tool)
}

/// Returns `traefik` for the image `example.org/library/traefik:3`.
fn program_of(spec: &ServiceSpec) -> &str {
    let image = spec.task.container.image.as_given();
    let without_digest = image.split('@').next().unwrap_or(image);
    let last_part = without_digest.rsplit('/').next().unwrap_or(image);
    last_part.split(':').next().unwrap_or(image)
}
