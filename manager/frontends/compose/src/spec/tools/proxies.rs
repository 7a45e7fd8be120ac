//! Reverse proxies that find their routes in labels, and labels that none of them reads.

use super::{Subject, Tool, program_of, tool_of};
use crate::model::Pairs;
use common::container::DockerApi;
use common::service::ServiceSpec;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Family {
    Traefik,
    Caddy,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Proxy {
    family: Family,
    /// It reads `deploy.labels`.
    reads_services: bool,
    /// It reads `labels`.
    reads_containers: bool,
}

/// The route that labels describe.
#[derive(Debug)]
struct LabeledRoute<'a> {
    family: Family,
    host: Option<&'a str>,
    port: Option<&'a str>,
    /// The proxy calls the container with HTTPS.
    is_https: bool,
    /// The labels say more than a host and a port, such as a login or a path.
    has_more: bool,
}

impl Proxy {
    pub(super) fn of(spec: &ServiceSpec) -> Option<Proxy> {
        let container = &spec.task.container;
        let words = container.args.iter().flatten().chain(&container.env);
        let settings: Vec<String> = words
            .map(|it| it.to_lowercase().replace('_', "."))
            .collect();
        let has = |name: &str| {
            let is_off = |it: &str| it.ends_with(&format!("{name}=false"));
            settings.iter().any(|it| it.contains(name) && !is_off(it))
        };

        let swarm = has("providers.swarm") || has("docker.swarmmode");
        let docker = has("providers.docker");
        let (family, reads_services, reads_containers) = match program_of(spec) {
            _ if swarm || docker => (Family::Traefik, swarm, docker && !has("docker.swarmmode")),
            // Its settings are in a file.
            "traefik" => (Family::Traefik, true, true),
            "caddy-docker-proxy" => (Family::Caddy, true, true),
            _ => return None,
        };
        Some(Proxy {
            family,
            reads_services,
            reads_containers,
        })
    }

    pub(super) fn only_reads_services(self) -> bool {
        self.reads_services && !self.reads_containers
    }
}

pub(super) fn check_labels(subject: &Subject<'_>) {
    let spec = subject.spec;
    if !spec.domains.is_empty() {
        return;
    }

    let of_service = LabeledRoute::of(&spec.labels);
    let of_containers = LabeledRoute::of(&spec.task.container.labels);
    let Some(route) = of_service.as_ref().or(of_containers.as_ref()) else {
        return;
    };
    let path: &[&str] = match of_service {
        Some(_) => &["deploy", "labels"],
        None => &["labels"],
    };

    let proxies = subject
        .all
        .iter()
        .filter_map(|it| Some((*it, Proxy::of(it)?)));
    let proxies: Vec<_> = proxies
        .filter(|(_, it)| it.family == route.family)
        .collect();
    let Some((first, _)) = proxies.first() else {
        let text = "no proxy in the cluster reads these labels";
        return subject.warn(path, text, &route.replacement());
    };

    if of_service.is_some() && proxies.iter().any(|(_, it)| it.reads_services) {
        return;
    }
    let mut readers = proxies
        .iter()
        .filter(|(_, it)| it.reads_containers)
        .peekable();

    let name = &first.name;
    match (of_containers, readers.peek()) {
        (None, _) => {
            let text = format!("{name} reads only the labels of containers");
            subject.warn(path, &text, "move these from `deploy.labels` to `labels`");
        }
        (Some(_), None) => {
            let text = format!("{name} reads only the labels of services");
            subject.warn(path, &text, "move these from `labels` to `deploy.labels`");
        }
        (Some(_), Some((reader, _))) => {
            // The proxy of this stack has a warning of its own.
            let name = &reader.name;
            let is_warned = reader.stack == spec.stack && has_socket(reader);

            if !is_warned && !readers.any(|(it, _)| sees_all_nodes(it, subject.all)) {
                let text = format!("{name} routes only to the tasks on its own node");
                let hint = "add `x-docker-api: all-nodes` to the service with its Docker socket";
                subject.warn(path, &text, hint);
            }
        }
    }
}

fn has_socket(spec: &ServiceSpec) -> bool {
    let mounts = &spec.task.container.mounts;
    mounts.iter().any(|it| it.is_docker_socket())
}

/// A proxy without a socket gets the API from a socket proxy.
fn sees_all_nodes(proxy: &ServiceSpec, all: &[&ServiceSpec]) -> bool {
    let has_key = |it: &ServiceSpec| it.task.container.docker_api == DockerApi::AllNodes;
    if has_socket(proxy) {
        return has_key(proxy);
    }

    let mut socket_proxies = all
        .iter()
        .filter(|it| tool_of(it) == Some(Tool::SocketProxy));
    socket_proxies.any(|it| has_key(it))
}

impl LabeledRoute<'_> {
    fn of(labels: &Pairs) -> Option<LabeledRoute<'_>> {
        if let Some(site) = labels.get("caddy") {
            let upstream = labels.get("caddy.reverse_proxy");
            let words = upstream.map(|it| it.split(|it: char| !it.is_ascii_digit()));

            return Some(LabeledRoute {
                family: Family::Caddy,
                host: site.split([' ', ',']).next(),
                port: words.and_then(|mut it| it.rfind(|word| !word.is_empty())),
                is_https: upstream.is_some_and(|it| it.contains("https")),
                has_more: labels.keys().filter(|it| it.starts_with("caddy")).count() > 2,
            });
        }

        let of_traefik = || labels.iter().filter(|(key, _)| key.starts_with("traefik."));
        let value_of = |end: &str| of_traefik().find(|(key, _)| key.ends_with(end));
        let rule = value_of(".rule").map(|(_, it)| it.as_str());

        match labels.get("traefik.enable").map(String::as_str) {
            Some("false") => return None,
            None if rule.is_none() => return None,
            Some(_) | None => {}
        }

        let has_paths = rule.is_some_and(|it| it.contains("Path"));
        Some(LabeledRoute {
            family: Family::Traefik,
            host: rule.and_then(|it| it.split_once("Host(`")?.1.split('`').next()),
            port: value_of(".port").map(|(_, it)| it.as_str()),
            is_https: value_of(".server.scheme").is_some_and(|(_, it)| it == "https"),
            has_more: has_paths || value_of(".middlewares").is_some(),
        })
    }

    fn replacement(&self) -> String {
        let host = self.host.filter(|it| !it.is_empty()).unwrap_or("NAME");
        let port = self.port.unwrap_or("PORT");
        let program = match self.family {
            Family::Traefik => "Traefik",
            Family::Caddy => "caddy-docker-proxy",
        };

        let route = if self.is_https {
            format!("{{name: {host}, port: {port}, protocol: https}}")
        } else {
            format!("{host}:{port}")
        };

        let mut hint = format!("deploy {program}, or let skep route: `x-domain: {route}`");
        if self.has_more {
            hint += ", with `path`, `auth` and `allow` for what else the labels say";
        }
        hint
    }
}
