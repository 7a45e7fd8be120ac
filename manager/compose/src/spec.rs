//! Converts a loaded project to the service and network specs that the managers deploy.
//!
//! Errors and warnings refer to the position in the compose file. Every setting that has no effect
//! causes a warning.

mod builds;
mod configs;
mod mounts;
mod network;
mod networks;
mod task;

pub use builds::{BuildMode, Builds, DueBuild, builds};
pub use configs::{DeclaredConfig, configs};

use crate::load::Loaded;
use crate::model::{Link, Pairs, Service};
use crate::problem::{Fault, Problem, Problems, Report, quote};
use common::name::BadName;
use common::network::NetworkSpec;
use common::service::STACK_IMAGE_LABEL;
use common::service::{Dependency, DependencyCondition, ServiceSpec};
use common::{Name, NodeId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Docker's label, so that existing tools recognize the stack.
const STACK_LABEL: &str = "com.docker.stack.namespace";
/// Networks that exist on every node. Swarm files use them as external networks.
const NODE_NETWORKS: [&str; 2] = ["host", "none"];

#[derive(Debug, PartialEq, Eq)]
pub struct Specs {
    /// Sorted by name.
    pub services: Vec<ServiceSpec>,
    /// The networks that the stack creates.
    pub networks: Vec<NetworkSpec>,
    pub warnings: Vec<Problem>,
}

/// Returns all problems at once instead of only the first. `node` is the node on which the command
/// runs, if this machine is a node. Relative paths exist there.
pub fn services(loaded: &Loaded, node: Option<NodeId>) -> Result<Specs, Problems> {
    let report = Report::default();
    let convert = |(key, service): (&String, &Service)| {
        ServiceConverter {
            loaded,
            node,
            key,
            service,
            report: &report,
        }
        .spec()
    };
    let services: Vec<ServiceSpec> = loaded.project.services.iter().filter_map(convert).collect();
    let networks = networks::networks(loaded, &report);
    let unsupported_options = networks.iter().flat_map(|it| it.unsupported_options());
    let unsupported_options: BTreeSet<String> = unsupported_options.collect();
    unsupported_options
        .into_iter()
        .for_each(|it| report.warn(Fault::named_at(None, it)));
    let warnings = loaded.finish(report)?;
    Ok(Specs {
        services,
        networks,
        warnings,
    })
}

/// Converts one service.
struct ServiceConverter<'a> {
    loaded: &'a Loaded,
    node: Option<NodeId>,
    key: &'a str,
    service: &'a Service,
    report: &'a Report,
}

impl ServiceConverter<'_> {
    fn spec(&self) -> Option<ServiceSpec> {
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

fn fault(loaded: &Loaded, path: &[&str], text: impl Into<String>) -> Fault {
    Fault::new(loaded.position(path), text)
}

/// Reports an invalid name of a resource at this path.
fn parse_name(
    loaded: &Loaded,
    report: &Report,
    path: &[&str],
    kind: &str,
    name: &str,
) -> Option<Name> {
    report.ok(name.parse::<Name>().map_err(|BadName { given, reason }| {
        fault(
            loaded,
            path,
            format!("{} is not a valid {kind} name: {reason}", quote(&given)),
        )
    }))
}

fn stack(loaded: &Loaded) -> Name {
    loaded
        .project
        .name
        .parse()
        .expect("`load` checks the stack name")
}

/// Adds the stack label, which every resource of a stack has.
fn stack_labels(loaded: &Loaded, own: &Pairs) -> Pairs {
    let mut labels = own.clone();
    labels.insert(STACK_LABEL.to_owned(), loaded.project.name.clone());
    labels
}
