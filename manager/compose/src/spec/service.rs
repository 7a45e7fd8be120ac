//! Converts one service of a project to its spec.

mod mounts;
mod network;
mod task;

use super::stack::{fault, parse_name, stack, stack_labels};
use crate::load::Loaded;
use crate::model::{Link, Service};
use crate::problem::{Fault, Report};
use common::name::BadName;
use common::service::{Dependency, DependencyCondition, STACK_IMAGE_LABEL, ServiceSpec};
use common::{Name, NodeId};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Converts one service.
pub(super) struct ServiceConverter<'a> {
    pub(super) loaded: &'a Loaded,
    pub(super) node: Option<NodeId>,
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
        let task = self.task();
        let read = self.service;
        let mut labels = stack_labels(self.loaded, &read.labels);
        labels.insert(
            STACK_IMAGE_LABEL.to_owned(),
            task.container.image.to_string(),
        );
        let mut spec = ServiceSpec {
            labels,
            stack: Some(stack(self.loaded)),
            update: read.update.clone(),
            rollback: read.rollback.clone(),
            depends_on: self.depends_on(),
            ports: self.ports(),
            endpoint: read.endpoint,
            sticky: read.sticky,
            no_rebalance: read.no_rebalance,
            autoscale: read.autoscale.clone(),
            schedule: read.schedule.clone(),
            auto_update: read.auto_update.clone(),
            ..ServiceSpec::new(name?, read.mode, task)
        };

        if read.at_most_one.is_none() && spec.is_at_most_one_by_default() {
            Arc::make_mut(&mut spec.task).at_most_one = true;
        }

        Some(spec)
    }

    fn full_name(&self, key: &str) -> Result<Name, BadName> {
        format!("{}_{key}", self.loaded.project.name).parse()
    }

    /// Links are dependencies too: Docker Compose starts linked services first.
    fn depends_on(&self) -> Vec<Dependency> {
        let linked = |link: &Link| {
            let started = (DependencyCondition::Started, true);
            (link.service != self.key).then(|| (link.service.clone(), started))
        };
        let mut all: BTreeMap<String, _> = self.links().iter().filter_map(linked).collect();
        let explicit = self.service.depends_on.iter();
        all.extend(explicit.map(|(key, it)| (key.clone(), (it.condition, it.required))));
        // An invalid name is reported by the service that has it.
        let dependency = |(key, (condition, required)): (String, _)| {
            Some(Dependency {
                service: self.full_name(&key).ok()?,
                condition,
                required,
            })
        };

        all.into_iter().filter_map(dependency).collect()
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
