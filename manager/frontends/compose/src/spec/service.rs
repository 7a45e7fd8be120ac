//! Converts one service of a project to its spec.

mod mounts;
mod network;
mod task;

use super::stack::{fault, parse_name, stack, stack_labels};
use crate::load::Loaded;
use crate::model::{self, Service};
use crate::problem::{Fault, Report};
use common::Name;
use common::domains::{Auth, Route};
use common::name::BadName;
use common::service::{Dependency, DependencyCondition, STACK_IMAGE_LABEL, ServiceSpec};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Converts one service.
pub(super) struct ServiceConverter<'a> {
    pub(super) loaded: &'a Loaded,
    pub(super) key: &'a str,
    pub(super) service: &'a Service,
    pub(super) report: &'a Report,
}

impl ServiceConverter<'_> {
    pub(super) fn spec(&self) -> Option<ServiceSpec> {
        let name = format!("{}_{}", self.loaded.project.name, self.key);
        let name = parse_name(
            self.loaded,
            self.report,
            &["services", self.key],
            "service",
            &name,
        );

        self.check_network_owner();

        // An invalid name ends the conversion only below, so that the other errors are reported
        // too.
        let task = self.task();
        let given = self.service;

        let mut labels = stack_labels(self.loaded, &given.labels);
        labels.insert(
            STACK_IMAGE_LABEL.to_owned(),
            task.container.image.to_string(),
        );

        let mut spec = ServiceSpec {
            labels,
            stack: Some(stack(self.loaded)),
            update: given.update.clone(),
            rollback: given.rollback.clone(),
            depends_on: self.depends_on(),
            ports: self.ports(),
            domains: self.domains(),
            endpoint: given.endpoint,
            no_rebalance: given.no_rebalance,
            autoscale: given.autoscale.clone(),
            schedule: given.schedule.clone(),
            on_unhealthy: given.on_unhealthy,
            ..ServiceSpec::new(name?, given.mode, task)
        };

        if given.at_most_one.is_none() && spec.is_at_most_one_by_default() {
            Arc::make_mut(&mut spec.task).at_most_one = true;
        }

        self.name_container(&mut spec);
        spec.set_default_hostname();
        Some(spec)
    }

    fn name_container(&self, spec: &mut ServiceSpec) {
        let Some(name) = &self.service.container_name else {
            return;
        };

        if spec.has_one_container() {
            Arc::make_mut(&mut spec.task).container.name = Some(name.clone());
        } else {
            let text = "`container_name` is only a network alias here, because this service can \
                        run several containers at once";
            let hint = "to keep the alias without this warning, move it to `aliases` in `networks`";
            self.report
                .warn(self.fault(&["container_name"], text).hint(hint));
        }
    }

    /// Returns the name in the cluster of the service with this key.
    fn full_name(&self, key: &str) -> Result<Name, BadName> {
        format!("{}_{key}", self.loaded.project.name).parse()
    }

    /// Returns the routes, with the names that their secrets and services have in the cluster.
    fn domains(&self) -> Vec<Route> {
        // Undefined secrets and invalid names are reported elsewhere.
        let rename_secret = |name: &mut Name| {
            let defined = self.loaded.project.secrets.get(name.as_str());
            if let Some(in_cluster) = defined.and_then(|it| it.owner.name().parse().ok()) {
                *name = in_cluster;
            }
        };

        let mut routes = self.service.domains.clone();
        for route in &mut routes {
            route.certificate.iter_mut().for_each(rename_secret);

            match &mut route.auth {
                Some(Auth::Basic(secret)) => rename_secret(secret),
                Some(Auth::Forward(forward)) => {
                    // Any other name is that of a service in another stack.
                    let key = forward.service.as_str();
                    if self.loaded.project.services.contains_key(key)
                        && let Ok(name) = self.full_name(key)
                    {
                        forward.service = name;
                    }
                }
                None => {}
            }
        }
        routes
    }

    /// Returns the dependencies of the service. Links count too, because Docker Compose starts
    /// linked services first. An entry in `depends_on` overrides a link.
    fn depends_on(&self) -> Vec<Dependency> {
        let mut by_key = BTreeMap::new();
        for link in self.links() {
            if link.service != self.key {
                let started = model::Dependency {
                    condition: DependencyCondition::Started,
                    required: true,
                };
                by_key.insert(&link.service, started);
            }
        }
        for (key, given) in &self.service.depends_on {
            by_key.insert(key, *given);
        }

        // An invalid name is reported by the service that has it.
        let dependencies = by_key.into_iter().filter_map(|(key, given)| {
            Some(Dependency {
                service: self.full_name(key).ok()?,
                condition: given.condition,
                required: given.required,
            })
        });
        dependencies.collect()
    }

    /// Reports an error at a path below the service.
    fn error(&self, path: &[&str], text: impl Into<String>) {
        self.report.error(self.fault(path, text));
    }

    fn fault(&self, path: &[&str], text: impl Into<String>) -> Fault {
        fault(
            self.loaded,
            &[&["services", self.key][..], path].concat(),
            text,
        )
    }
}
