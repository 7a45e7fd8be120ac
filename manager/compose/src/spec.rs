//! Converts a loaded project to the service and network specs that the managers deploy.
//!
//! Errors and warnings refer to the position in the compose file. Every setting that has no effect
//! causes a warning.

mod builds;
mod configs;
mod networks;
mod service;
mod stack;

pub use builds::{BuildMode, Builds, DueBuild, builds};
pub use configs::{DeclaredConfig, configs};

use crate::load::Loaded;
use crate::problem::{Fault, Problem, Problems, Report};
use common::Name;
use common::NodeId;
use common::network::NetworkSpec;
use common::service::ServiceSpec;
use service::ServiceConverter;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, PartialEq, Eq)]
pub struct Specs {
    /// Sorted by name.
    pub services: Vec<ServiceSpec>,
    /// The commands of `x-before-update`, by the name of their service.
    pub migrations: BTreeMap<Name, Vec<String>>,
    /// The networks that the stack creates.
    pub networks: Vec<NetworkSpec>,
    pub warnings: Vec<Problem>,
}

/// Returns all problems at once instead of only the first. `node` is the node on which the command
/// runs, if this machine is a node. Relative paths exist there.
pub fn services(loaded: &Loaded, node: Option<NodeId>) -> Result<Specs, Problems> {
    let report = Report::default();

    let mut services = Vec::new();
    let mut migrations = BTreeMap::new();
    for (key, service) in &loaded.project.services {
        let converter = ServiceConverter {
            loaded,
            node,
            key,
            service,
            report: &report,
        };
        let Some(spec) = converter.spec() else {
            continue;
        };

        if let Some(command) = &service.before_update {
            migrations.insert(spec.name.clone(), command.clone());
        }
        services.push(spec);
    }

    let networks = networks::networks(loaded, &report);
    let unsupported_options = networks.iter().flat_map(|it| it.unsupported_options());
    let unsupported_options: BTreeSet<String> = unsupported_options.collect();
    for text in unsupported_options {
        report.warn(Fault::named_at(None, text));
    }

    let warnings = loaded.finish(report)?;
    Ok(Specs {
        services,
        migrations,
        networks,
        warnings,
    })
}
