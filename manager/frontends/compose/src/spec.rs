//! Converts a loaded project to the service and network specs that the managers deploy.
//!
//! Errors and warnings refer to the position in the compose file. Every setting that has no effect
//! causes a warning.

mod builds;
mod configs;
mod networks;
mod pitfalls;
mod relative_paths;
mod service;
mod stack;
mod variables;

pub use builds::{BuildMode, Builds, DueBuild, builds};
pub use configs::{DeclaredConfig, configs};
pub use relative_paths::{
    PathRemark, STACKS_DIRECTORY, SentFiles, Surroundings, has_relative_paths,
};

use crate::load::Loaded;
use crate::problem::{Fault, Problem, Problems, Report};
use common::Name;
use common::NodeId;
use common::network::NetworkSpec;
use common::service::ServiceSpec;
use common::service::placeholder::secrets::Variables;
use relative_paths::RelativePaths;
use service::ServiceConverter;
use std::collections::{BTreeMap, BTreeSet};

/// The specs and the files that a project is converted to for its deployment.
#[derive(Debug, PartialEq, Eq)]
pub struct Specs {
    /// Sorted by name.
    pub services: Vec<ServiceSpec>,
    /// The commands of `x-before-update`, by the name of their service.
    pub migrations: BTreeMap<Name, Vec<String>>,
    /// The values that each service gets from variables. The specs have placeholders for them.
    pub variables: BTreeMap<Name, Variables>,
    /// The networks that the stack creates.
    pub networks: Vec<NetworkSpec>,
    /// The content of the relative paths that are sent along.
    pub files: Vec<SentFiles>,
    /// What becomes of relative paths, for the plan.
    pub remarks: Vec<PathRemark>,
    /// The node that has the relative paths which are not sent along, if it is this machine.
    pub node: Option<NodeId>,
    pub warnings: Vec<Problem>,
}

/// Returns all problems at once instead of only the first.
pub fn services(loaded: &Loaded, surroundings: &Surroundings<'_>) -> Result<Specs, Problems> {
    let report = Report::default();
    let mut relative_paths = RelativePaths::new(loaded, surroundings, &report);

    let mut services = Vec::new();
    let mut migrations = BTreeMap::new();
    let mut variables = BTreeMap::new();
    for (key, service) in &loaded.project.services {
        let converter = ServiceConverter {
            loaded,
            key,
            service,
            report: &report,
        };
        let Some(mut spec) = converter.spec() else {
            continue;
        };
        relative_paths.apply(key, &mut spec);

        let mut migration = service.before_update.clone();
        let values = variables::extract(loaded, key, &mut spec, migration.as_mut());
        if !values.is_empty() {
            variables.insert(spec.name.clone(), values);
        }

        if let Some(command) = migration {
            migrations.insert(spec.name.clone(), command);
        }
        services.push(spec);
    }

    pitfalls::warn(loaded, &services, &report);

    let networks = networks::networks(loaded, &report);
    let unsupported_options = networks.iter().flat_map(|it| it.unsupported_options());
    let unsupported_options: BTreeSet<String> = unsupported_options.collect();
    for text in unsupported_options {
        report.warn(Fault::named_at(None, text));
    }

    let RelativePaths {
        files,
        remarks,
        node,
        ..
    } = relative_paths;
    let warnings = loaded.finish(report)?;
    Ok(Specs {
        services,
        migrations,
        variables,
        networks,
        files,
        remarks,
        node,
        warnings,
    })
}
