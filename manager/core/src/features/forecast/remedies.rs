//! The commands that would improve a forecast.

use crate::planner::draft::Draft;
use crate::planner::replications::leases::MANAGERS_MIN;
use crate::planner::replications::target;
use crate::state::State;
use crate::state::volume_groups::{self, PolicyOrigin};
use common::Name;
use common::forecast::{Effect, QuorumOutcome};
use common::formats::text::quoted;
use common::node::{Node, NodeKind, Role};
use common::status::Remedy;
use common::volume::VolumeName;

pub(super) fn for_failure(
    state: &State,
    node: &Node,
    quorum: QuorumOutcome,
    effects: &[Effect],
) -> Vec<Remedy> {
    let mut remedies = Vec::new();
    if quorum != QuorumOutcome::Kept {
        remedies.extend(more_managers(state));
    }

    let problems = effects.iter().filter_map(|it| it.outcome.cause());
    for remedy in problems.flat_map(|it| &it.remedies) {
        if remedies.iter().all(|it| it.command != remedy.command) {
            remedies.push(remedy.clone());
        }
    }

    let has_domain = effects.iter().any(|it| it.domain.is_some());
    if has_domain && state.floating_addresses().next().is_none() {
        let purpose = format!("give visitors an address that works without {}", node.name);
        remedies.push(remedy(purpose, "address add ADDRESS"));
    }
    remedies
}

/// Returns the remedies for a service whose data stays on the failed node.
pub(super) fn for_data(draft: &Draft<'_>, service: &Name, volume: &VolumeName) -> Vec<Remedy> {
    if lacks_node_for_standby(draft, volume) {
        return for_placement(service);
    }

    match automatic_failover(draft.state, volume) {
        Some(remedy) => [remedy]
            .into_iter()
            .chain(more_managers(draft.state))
            .collect(),
        None => Vec::new(),
    }
}

pub(super) fn for_image() -> Vec<Remedy> {
    vec![remedy("see which nodes have which images", "image ls")]
}

pub(super) fn for_placement(service: &Name) -> Vec<Remedy> {
    let purpose = format!("see what {service} requires of a node, such as by a constraint");
    let inspect = remedy(purpose, &format!("service inspect --pretty {service}"));
    vec![inspect, add_node()]
}

pub(super) fn add_node() -> Remedy {
    remedy("add a suitable node", "add USER@HOST")
}

/// Whether a policy for standbys would not help, because no other node may run the services.
fn lacks_node_for_standby(draft: &Draft<'_>, volume: &VolumeName) -> bool {
    let group = volume_groups::group_of(draft.state, volume);
    group.is_some_and(|it| target::possible_targets(draft, &it).is_empty())
}

/// Returns `None` for what skep cannot copy, such as a device.
fn automatic_failover(state: &State, volume: &VolumeName) -> Option<Remedy> {
    let group = volume_groups::group_of(state, volume)?;
    let name = quoted(group.name());
    let purpose = format!("let {} fail over automatically", group.name().describe());

    Some(match group.standby_policy(state) {
        Some((policy, _)) if policy.is_automatic() => {
            let purpose = format!("see the state of the standbys of {name}");
            remedy(purpose, &format!("volume inspect {name}"))
        }
        Some((_, PolicyOrigin::Service(_))) => {
            let purpose = purpose + ", set `x-standby: {failover: auto}` in its Compose file";
            remedy(purpose, "up")
        }
        Some(_) | None => remedy(purpose, &format!("volume update --failover auto {name}")),
    })
}

/// Returns `None` if the cluster has enough managers to lose one.
fn more_managers(state: &State) -> Option<Remedy> {
    let managers = state.nodes().filter(|it| it.spec.role == Role::Manager);
    let missing = MANAGERS_MIN.saturating_sub(managers.count());
    if missing == 0 {
        return None;
    }

    let workers: Vec<&str> = state
        .nodes()
        .filter(|it| it.spec.role == Role::Worker && it.kind == NodeKind::Full)
        .filter(|it| state.is_up(it.id))
        .map(|it| it.name.as_str())
        .take(missing)
        .collect();
    let promotion = format!("node promote {}", workers.join(" "));
    let purpose = "have three managers, of which any two can move tasks and data";

    Some(if workers.len() == missing {
        remedy(purpose, &promotion)
    } else if state.node_count() == 2 && workers.len() == 1 {
        remedy("let either node continue with `skep recover`", &promotion)
    } else {
        remedy(purpose, "add --role manager USER@HOST")
    })
}

fn remedy(purpose: impl Into<String>, arguments: &str) -> Remedy {
    Remedy {
        purpose: purpose.into(),
        command: format!("skep {arguments}"),
        action: None,
    }
}
