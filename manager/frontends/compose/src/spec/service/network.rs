//! The networks, aliases and published ports of a service.

use super::ServiceConverter;
use crate::model::{Attachment, Link, Named, Port, Service, ServiceNetwork};
use crate::problem::quote;
use crate::spec::stack::{DEFAULT_BRIDGE, NODE_NETWORKS};
use common::Name;
use common::container::ContainerNetwork;
use common::service::Mode;
use std::collections::BTreeMap;

impl ServiceConverter<'_> {
    pub(super) fn container_network(&self) -> ContainerNetwork {
        match &self.service.network {
            ServiceNetwork::Host => ContainerNetwork::Host,
            ServiceNetwork::None => ContainerNetwork::None,
            ServiceNetwork::Service(owner) => self.network_of(owner),
            ServiceNetwork::Attached { networks, .. } => {
                let names: Vec<&str> = networks.keys().map(|key| self.network_name(key)).collect();
                let node_network = names.iter().find(|it| NODE_NETWORKS.contains(*it));
                if node_network.is_some() && names.len() > 1 {
                    let text = "the networks `host` and `none` cannot be combined with others";
                    self.error(&["networks"], text);
                }

                match node_network {
                    Some(&"host") => ContainerNetwork::Host,
                    Some(_) => ContainerNetwork::None,
                    None => ContainerNetwork::Engine,
                }
            }
        }
    }

    /// Reports what a sidecar cannot do with the service whose network it uses.
    pub(super) fn check_network_owner(&self) {
        let ServiceNetwork::Service(key) = &self.service.network else {
            return;
        };
        let Some(owner) = self.loaded.project.services.get(key) else {
            return;
        };
        let fault = |text: String| self.fault(&["network_mode"], text);

        if !owner.mode.is_per_node() && owner.mode.slot_count() > 1 {
            let text = format!(
                "{} has several replicas, and so several networks",
                quote(key)
            );
            let hint = "give it one replica, or run both services with `deploy.mode: global`";
            self.report.error(fault(text).hint(hint));
        }

        if owner.before_update.is_some() && self.service.before_update.is_some() {
            let text = format!("{} has `x-before-update` too", quote(key));
            let hint = "keep only one, because this service's job needs a running task of it";
            self.report.error(fault(text).hint(hint));
        }
    }

    /// A name that is not in the project is that of a service in another stack.
    fn network_of(&self, owner: &str) -> ContainerNetwork {
        let services = &self.loaded.project.services;
        let name = if services.contains_key(owner) {
            self.full_name(owner)
        } else {
            owner.parse()
        };

        match name {
            Ok(name) if services.contains_key(owner) || owner.contains('_') => {
                ContainerNetwork::Service(name)
            }
            Ok(_) | Err(_) => {
                let text = format!("no such service: {}", quote(owner));
                let fault = self.fault(&["network_mode"], text);
                let fault =
                    fault.hint("for a service of another stack, write `service:STACK_SERVICE`");
                self.report
                    .error(fault.suggest(owner, services.keys().map(String::as_str)));
                ContainerNetwork::None
            }
        }
    }

    /// Returns the published ports. There are none on the networks `host` and `none`, where the
    /// engine cannot publish any.
    pub(super) fn ports(&self) -> Vec<Port> {
        let reason = match self.container_network() {
            ContainerNetwork::Engine => return self.service.ports.clone(),
            ContainerNetwork::Host => {
                "on the host network, the container opens its ports on the node directly"
            }
            ContainerNetwork::None => "the service has no network",
            ContainerNetwork::Service(_) => "the service whose network it uses must publish them",
        };

        if !self.service.ports.is_empty() {
            let fault = self.fault(&["ports"], format!("`ports` is ignored: {reason}"));
            let hint = "remove it, or connect the service to the stack's networks";
            self.report.warn(fault.hint(hint));
        }

        Vec::new()
    }

    fn network_name(&self, key: &str) -> &str {
        self.loaded.project.networks[key].owner.name()
    }

    /// Returns the attachments by the names that their networks have in the cluster.
    pub(super) fn networks(&self) -> BTreeMap<String, Attachment> {
        let attached = |(key, given): (&String, &Attachment)| {
            (
                self.network_name(key).to_owned(),
                self.attachment(key, given),
            )
        };

        let all = attachments(self.service)
            .into_iter()
            .flatten()
            .map(attached);
        all.filter(|(name, _)| !NODE_NETWORKS.contains(&name.as_str()) && name != DEFAULT_BRIDGE)
            .collect()
    }

    /// Adds the links to an attachment, and the service's key and `container_name` as aliases.
    fn attachment(&self, network: &str, given: &Attachment) -> Attachment {
        self.reject_shared_address(network, given);

        let names = [Some(self.key), self.service.container_name.as_deref()];
        let mut aliases = given.aliases.clone();
        for alias in names.into_iter().flatten() {
            if aliases.iter().all(|it| it != alias) {
                aliases.push(alias.to_owned());
            }
        }

        let links = self
            .links()
            .iter()
            .filter_map(|link| self.linked(network, link))
            .collect();
        Attachment {
            aliases,
            links,
            ..given.clone()
        }
    }

    /// Reports a fixed address in a service with several tasks, because they cannot share it.
    fn reject_shared_address(&self, network: &str, given: &Attachment) {
        let tasks = match self.service.mode {
            Mode::Replicated { replicas: tasks }
            | Mode::ReplicatedJob {
                completions: tasks, ..
            } => match tasks {
                0 | 1 => return,
                _ => format!("{tasks} tasks"),
            },
            Mode::Global | Mode::GlobalJob => "one task per node".to_owned(),
        };

        if given.ipv4_address.is_some() {
            let text = format!("`ipv4_address` needs a single task, but this service has {tasks}");
            let fault = self.fault(&["networks", network, "ipv4_address"], text);
            let hint = "remove it and use the service name, or set `replicas: 1`";
            self.report.error(fault.hint(hint));
        }
    }

    /// Returns the alias of a link and the name of its service. A link works only on networks that
    /// both services use.
    fn linked(&self, network: &str, link: &Link) -> Option<(String, Name)> {
        let target = self.loaded.project.services.get(&link.service)?;
        let is_shared = attachments(target).is_some_and(|it| it.contains_key(network));
        let name = self.full_name(&link.service).ok()?;
        is_shared.then(|| (link.alias.clone(), name))
    }

    pub(super) fn links(&self) -> &[Link] {
        let ServiceNetwork::Attached { links, .. } = &self.service.network else {
            return &[];
        };
        links
    }
}

fn attachments(service: &Service) -> Option<&Named<Attachment>> {
    let ServiceNetwork::Attached { networks, .. } = &service.network else {
        return None;
    };
    Some(networks)
}
