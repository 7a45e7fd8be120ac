//! The configs and secrets of a project, with what is needed to create them.

use super::stack::{parse_name, stack_labels};
use crate::load::Loaded;
use crate::model::{ConfigDefinition, Content, Named, Pairs, Project};
use crate::problem::{Problems, Report};
use common::Name;
use common::config::ConfigKind;
use common::domains::Auth;

/// A config or a secret that the stack creates.
#[derive(Debug, Clone, PartialEq)]
pub struct DeclaredConfig {
    pub kind: ConfigKind,
    /// The name in the cluster.
    pub name: Name,
    pub labels: Pairs,
    pub content: Content,
}

/// Returns the configs and secrets that services of the project use, without external ones.
pub fn configs(loaded: &Loaded) -> Result<Vec<DeclaredConfig>, Problems> {
    let report = Report::default();
    let mut found = Vec::new();

    let kinds: [(ConfigKind, &str, &Named<ConfigDefinition>); 2] = [
        (ConfigKind::Config, "configs", &loaded.project.configs),
        (ConfigKind::Secret, "secrets", &loaded.project.secrets),
    ];
    for (kind, plural, configs) in kinds {
        for (key, config) in configs {
            if kind == ConfigKind::Secret && is_only_for_builds(&loaded.project, key) {
                continue;
            }

            let path = [plural, key, "name"];
            let name = parse_name(loaded, &report, &path, kind.as_str(), config.owner.name());
            let (Some(name), Some(content)) = (name, config.content.clone()) else {
                continue;
            };

            let labels = stack_labels(loaded, &config.labels);
            found.push(DeclaredConfig {
                kind,
                name,
                labels,
                content,
            });
        }
    }

    // This step reports no warnings.
    loaded.finish(report)?;
    Ok(found)
}

/// Whether no task or domain uses a secret, so that the cluster need not store it.
fn is_only_for_builds(project: &Project, key: &str) -> bool {
    project.services.values().all(|service| {
        let is_mounted = service.secrets.iter().any(|it| it.source == key);
        let is_for_domain = service.domains.iter().any(|route| {
            let is_certificate = route.certificate.iter().any(|it| it.as_str() == key);
            let is_login = matches!(&route.auth, Some(Auth::Basic(it)) if it.as_str() == key);
            is_certificate || is_login
        });
        !is_mounted && !is_for_domain
    })
}
