//! What the specs of one stack have in common: its name, its label and the checks of names.

use crate::load::Loaded;
use crate::model::Pairs;
use crate::problem::{Fault, Report, quote};
use common::Name;
use common::name::BadName;
use common::service::STACK_LABEL;

/// Networks that exist on every node. Swarm files use them as external networks.
pub(super) const NODE_NETWORKS: [&str; 2] = ["host", "none"];

/// The network of a container that has no other one.
pub(super) const DEFAULT_BRIDGE: &str = "bridge";

/// Returns a problem at a path in the project, such as `["networks", "front", "name"]`.
pub(super) fn fault(loaded: &Loaded, path: &[&str], text: impl Into<String>) -> Fault {
    Fault::new(loaded.position(path), text)
}

/// Parses the name of a resource. An invalid name is reported at this path.
pub(super) fn parse_name(
    loaded: &Loaded,
    report: &Report,
    path: &[&str],
    kind: &str,
    name: &str,
) -> Option<Name> {
    let parsed = name.parse::<Name>().map_err(|BadName { given, reason }| {
        let text = format!("{} is not a valid {kind} name: {reason}", quote(&given));
        fault(loaded, path, text)
    });
    report.ok(parsed)
}

pub(super) fn stack(loaded: &Loaded) -> Name {
    loaded
        .project
        .name
        .parse()
        .expect("`load` checks the stack name")
}

/// Adds the stack label, which every resource of a stack has.
pub(super) fn stack_labels(loaded: &Loaded, own: &Pairs) -> Pairs {
    let mut labels = own.clone();
    labels.insert(STACK_LABEL.to_owned(), loaded.project.name.clone());
    labels
}
