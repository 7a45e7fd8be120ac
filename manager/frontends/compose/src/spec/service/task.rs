//! The options of a task and its container that refer to other parts of the project.

use super::ServiceConverter;
use crate::model::{ConfigDefinition, ConfigRef, Named};
use crate::problem::quote;
use crate::spec::stack::stack_labels;
use common::ConfigId;
use common::config::{self, CONFIG_MODE_DEFAULT, ConfigKind};
use common::container::{ContainerNetwork, ContainerSpec, DockerApi};
use common::network::ExposedPort;
use common::service::TaskSpec;
use common::service::constraint::Constraint;
use common::service::update::UpdateOrder;

impl ServiceConverter<'_> {
    pub(super) fn task(&self) -> TaskSpec {
        self.reject_start_first();
        TaskSpec {
            container: self.container(),
            at_most_one: self.service.at_most_one == Some(true),
            networks: self.networks(),
            volume_policies: self.volume_policies(),
            standby_policies: self.standby_policies(),
            backup: self.backup_policy(),
            constraints: self.constraints(),
            ..self.service.task.clone()
        }
    }

    /// Only a manager has the tasks of all nodes, so `x-docker-api: all-nodes` needs one.
    fn constraints(&self) -> Vec<Constraint> {
        let given = &self.service.task;
        let mut constraints = given.constraints.clone();

        let on_manager = "node.role==manager".parse().expect("it is a constraint");
        if given.container.docker_api == DockerApi::AllNodes && !constraints.contains(&on_manager) {
            constraints.push(on_manager);
        }
        constraints
    }

    /// Reports `start-first` in a service with `x-at-most-one`: it runs the old and the new task at
    /// the same time.
    fn reject_start_first(&self) {
        if self.service.at_most_one != Some(true) {
            return;
        }

        let policies = [
            ("update_config", &self.service.update),
            ("rollback_config", &self.service.rollback),
        ];
        for (key, policy) in policies {
            if policy.order == UpdateOrder::StartFirst {
                let text = "`start-first` runs two tasks at a time, which `x-at-most-one` forbids";
                let fault = self.fault(&["deploy", key, "order"], text);
                self.report.error(fault.hint("use `stop-first`"));
            }
        }
    }

    fn container(&self) -> ContainerSpec {
        let given = &self.service.task.container;
        ContainerSpec {
            labels: stack_labels(self.loaded, &given.labels),
            mounts: self.mounts(),
            network: self.container_network(),
            exposed: self.exposed_ports(),
            config_refs: self.config_refs(),
            ..given.clone()
        }
    }

    /// Returns the ports of `expose` and the targets of `ports`.
    fn exposed_ports(&self) -> Vec<ExposedPort> {
        // The engine refuses them for a container in the network of another one.
        if matches!(self.container_network(), ContainerNetwork::Service(_)) {
            return Vec::new();
        }

        let mut exposed = self.service.expose.clone();
        for port in &self.service.ports {
            let target = ExposedPort {
                first: port.target,
                last: port.target,
                protocol: port.protocol,
            };
            if !exposed.contains(&target) {
                exposed.push(target);
            }
        }
        exposed
    }

    fn config_refs(&self) -> Vec<config::ConfigRef> {
        let project = &self.loaded.project;
        let kinds = [
            (
                ConfigKind::Config,
                "configs",
                &self.service.configs,
                &project.configs,
            ),
            (
                ConfigKind::Secret,
                "secrets",
                &self.service.secrets,
                &project.secrets,
            ),
        ];

        let mut config_refs = Vec::new();
        for (kind, plural, all_given, definitions) in kinds {
            for (index, given) in all_given.iter().enumerate() {
                let index = index.to_string();
                config_refs.extend(self.config_ref(kind, given, definitions, plural, &index));
            }
        }

        config_refs
    }

    fn config_ref(
        &self,
        kind: ConfigKind,
        given: &ConfigRef,
        definitions: &Named<ConfigDefinition>,
        plural: &str,
        index: &str,
    ) -> Option<config::ConfigRef> {
        // `spec::configs` reports invalid names.
        let name = definitions.get(&given.source)?.owner.name().parse().ok()?;

        let numeric_id = |key: &'static str, id: &Option<String>| {
            let Some(text) = id else { return Some(0) };
            self.report.ok(text.parse::<u32>().map_err(|_| {
                let text = format!("`{key}` must be a number, not {}", quote(text));
                self.fault(&[plural, index, key], text)
            }))
        };

        let uid = numeric_id("uid", &given.uid);
        let gid = numeric_id("gid", &given.gid);
        Some(config::ConfigRef {
            file: ConfigId::default(),
            kind,
            name,
            target: given.target.clone(),
            uid: uid?,
            gid: gid?,
            mode: given.mode.unwrap_or(CONFIG_MODE_DEFAULT),
            is_template: false,
        })
    }
}
