//! The commands that would improve a forecast.

use crate::planner::draft::Draft;
use crate::planner::replications::leases::MANAGERS_MIN;
use crate::planner::replications::target;
use crate::state::State;
use crate::state::volume_groups::{self, PolicyOrigin};
use common::forecast::{Affected, DownCause, Effect, QuorumOutcome};
use common::formats::text::quoted;
use common::node::{Node, NodeKind, Role};
use common::status::Remedy;
use common::volume::VolumeName;

pub(super) fn for_failure(
    draft: &Draft<'_>,
    node: &Node,
    quorum: QuorumOutcome,
    effects: &[Effect],
) -> Vec<Remedy> {
    let state = draft.state;
    let mut remedies = Vec::new();
    if quorum != QuorumOutcome::Kept {
        remedies.extend(more_managers(state));
    }

    for remedy in effects.iter().flat_map(|it| for_effect(draft, it)) {
        if remedies.iter().all(|it| it.command != remedy.command) {
            remedies.push(remedy);
        }
    }

    let has_domain = effects.iter().any(|it| it.domain.is_some());
    if has_domain && state.floating_addresses().next().is_none() {
        let purpose = format!("give visitors an address that works without {}", node.name);
        remedies.push(remedy(purpose, "address add ADDRESS"));
    }
    remedies
}

fn for_effect(draft: &Draft<'_>, effect: &Effect) -> Vec<Remedy> {
    let Some(cause) = effect.outcome.cause() else {
        return Vec::new();
    };
    let state = draft.state;
    let subject = &effect.subject;

    match cause {
        DownCause::OnlyThere(volume) | DownCause::NoFailover { volume, .. }
            if lacks_node_for_standby(draft, volume) =>
        {
            for_placement(subject)
        }
        DownCause::OnlyThere(volume)
        | DownCause::ManualFailover(volume)
        | DownCause::NoFailover { volume, .. } => match automatic_failover(state, volume) {
            Some(remedy) => [remedy].into_iter().chain(more_managers(state)).collect(),
            None => Vec::new(),
        },
        DownCause::NoImage => {
            vec![remedy("see which nodes have which images", "image ls")]
        }
        DownCause::NoOtherNode | DownCause::Pending(_) => for_placement(subject),
        // The remedies are those for the quorum, and for the other service.
        DownCause::NoLeader | DownCause::LeaseEnds | DownCause::Needs(_) => Vec::new(),
    }
}

fn for_placement(subject: &Affected) -> Vec<Remedy> {
    let mut remedies = Vec::new();
    if let Affected::Service(name) = subject {
        let purpose = format!("see what {name} requires of a node, such as by a constraint");
        remedies.push(remedy(purpose, &format!("service inspect --pretty {name}")));
    }
    remedies.push(remedy("add a suitable node", "add USER@HOST"));
    remedies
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
    let purpose = format!("let {} fail over by itself", group.name().describe());

    Some(match group.standby_policy(state) {
        Some((policy, _)) if policy.is_automatic() => {
            let purpose = format!("see the state of the standbys of {name}");
            remedy(purpose, &format!("volume inspect {name}"))
        }
        Some((_, PolicyOrigin::Service(_))) => {
            let purpose = purpose + ", set `x-standby: {failover: auto}` in its Compose file";
            remedy(purpose, "stack deploy")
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
