//! Describes the problem that keeps a service down. That it stays down is decided already.

use super::failure::is_running;
use super::trial::Trial;
use super::{ClusterCopy, remedies};
use crate::planner::draft::Draft;
use crate::planner::replications::failover;
use crate::state::volume_groups::{self, VolumeGroup};
use common::service::Service;
use common::status::Remedy;
use common::status::problem::{Problem, ProblemId, ProblemKind, Subject};
use common::volume::VolumeName;
use common::{Name, NodeId};
use std::net::Ipv4Addr;

const NO_OTHER_NODE: &str = "no other node is suitable for it";

/// `pinning` are the volumes that have tied the service to the failed node.
pub(super) fn after_trial<'v>(
    trial: &Trial<'_>,
    node: NodeId,
    service: &Service,
    mut pinning: impl Iterator<Item = &'v VolumeName>,
) -> Problem {
    let state = &trial.cluster.state;
    if let Some(volume) = pinning.find(|it| state.primary(it) == Some(node)) {
        let problem = trial.cluster.view().with_draft(|it| of_volume(it, volume));
        return with_remedies(trial.before, service, problem);
    }

    let is_down = |name: &&Name| {
        let needed = state.service_named(name.as_str());
        needed.is_some_and(|needed| {
            let mut tasks = state.tasks_of(needed.id);
            !needed.spec.mode.is_job() && !tasks.any(|it| is_running(state, it))
        })
    };
    if let Some(needed) = needed_services(service).find(is_down) {
        return needs(&service.spec.name, needed);
    }

    let name = &service.spec.name;
    let waiting = state
        .tasks_of(service.id)
        .find_map(|it| trial.waiting.get(&it.id));
    match waiting {
        Some(reason) if reason.lacks_image() => {
            let summary = "no other suitable node can get its image";
            missing_replicas(name, summary, remedies::for_image())
        }
        Some(reason) => {
            let summary = format!("its replacement can't start ({reason})");
            missing_replicas(name, summary, remedies::for_placement(name))
        }
        None => missing_replicas(name, NO_OTHER_NODE, remedies::for_placement(name)),
    }
}

/// Names the data first if it has no copy, because then more managers would not help.
pub(super) fn with_data_without_leader(
    cluster: &ClusterCopy,
    service: &Service,
    volume: &VolumeName,
) -> Problem {
    match cluster.view().with_draft(|it| copied_group(it, volume)) {
        // That command needs another manager.
        Ok(_) if cluster.managers.voters.len() > 1 => Problem {
            summary: "there is no leader, until `skep recover` brings it back from its standby"
                .to_owned(),
            ..no_leader(&service.spec.name)
        },
        Ok(_) => no_leader(&service.spec.name),
        Err(uncopied) => with_remedies(cluster, service, without_copy(&uncopied)),
    }
}

/// Its remedy is that of the quorum.
pub(super) fn no_leader(service: &Name) -> Problem {
    let quorum = ProblemId {
        kind: ProblemKind::Quorum,
        subject: Subject::Cluster,
    };
    Problem {
        caused_by: Some(quorum),
        ..missing_replicas(service, "there is no leader to move it", Vec::new())
    }
}

/// The service stops even if its own node survives.
pub(super) fn lease_ends(service: &Name) -> Problem {
    let subject = Subject::Service(service.clone());
    let summary = "it must not run twice, and so stops without a leader";
    Problem::new(ProblemKind::Quorum, subject, summary, "skep node ls")
}

/// Its remedy is that of the needed service.
pub(super) fn needs(service: &Name, needed: &Name) -> Problem {
    let cause = ProblemId {
        kind: ProblemKind::ReplicasMissing,
        subject: Subject::Service(needed.clone()),
    };
    Problem {
        caused_by: Some(cause),
        ..missing_replicas(service, format!("it needs {needed}"), Vec::new())
    }
}

pub(super) fn prevented_failover(
    cluster: &ClusterCopy,
    service: &Service,
    volume: &VolumeName,
) -> Problem {
    let obstacle = "its primary is down already, and the failover needs this node";
    with_remedies(cluster, service, no_failover(volume, obstacle))
}

pub(super) fn no_node_for_address(address: Ipv4Addr) -> Problem {
    let subject = Subject::Address(address);
    let summary = NO_OTHER_NODE.to_owned();
    Problem::with_remedy(ProblemKind::Address, subject, summary, remedies::add_node())
}

/// Returns the services without which this one does not work.
pub(super) fn needed_services(service: &Service) -> impl Iterator<Item = &Name> {
    let required = service.spec.depends_on.iter().filter(|it| it.required);
    let network_owner = service.spec.task.container.network.owner();
    let routes = service.spec.domains.iter();
    let for_logins = routes.filter_map(|it| it.login_service());

    required
        .map(|it| &it.service)
        .chain(network_owner)
        .chain(for_logins.filter(|it| **it != service.spec.name))
}

fn missing_replicas(service: &Name, summary: impl Into<String>, remedies: Vec<Remedy>) -> Problem {
    let subject = Subject::Service(service.clone());
    let command = format!("skep why {service}");
    Problem {
        remedies,
        ..Problem::new(ProblemKind::ReplicasMissing, subject, summary, command)
    }
}

fn of_volume(draft: &Draft<'_>, volume: &VolumeName) -> Problem {
    let group = match copied_group(draft, volume) {
        Ok(group) => group,
        Err(uncopied) => return without_copy(&uncopied),
    };
    let policy = group.standby_policy(draft.state).map(|(it, _)| it);
    let Some(policy) = policy.filter(|it| it.is_automatic()) else {
        return about_volume(
            ProblemKind::FailoverPossible,
            volume,
            "only fails over manually",
        );
    };

    // The agents of a trial leave a failover unfinished only after a real failure.
    let obstacle = match failover::plan_automatic(draft, &group, policy, draft.now.at) {
        Err(obstacle) if group.operation(draft.state).is_none() => obstacle.to_string(),
        Ok(_) | Err(_) => "its last sync has failed".to_owned(),
    };
    no_failover(volume, &obstacle)
}

fn without_copy(volume: &VolumeName) -> Problem {
    about_volume(
        ProblemKind::DataMissing,
        volume,
        "has no copy on another node",
    )
}

fn no_failover(volume: &VolumeName, obstacle: &str) -> Problem {
    let fault = format!("can't fail over ({obstacle})");
    about_volume(ProblemKind::Standby, volume, &fault)
}

fn about_volume(kind: ProblemKind, volume: &VolumeName, fault: &str) -> Problem {
    let summary = format!("{} {fault}", volume.describe());
    Problem::new(
        kind,
        Subject::Volume(volume.clone()),
        summary,
        "skep volume ls",
    )
}

/// Adds the remedies to the problem of a volume. They apply to the cluster before the failure.
fn with_remedies(before: &ClusterCopy, service: &Service, mut problem: Problem) -> Problem {
    if let Subject::Volume(volume) = &problem.subject {
        let find = |draft: &Draft<'_>| remedies::for_data(draft, &service.spec.name, volume);
        problem.remedies = before.view().with_draft(find);
    }
    problem
}

/// Returns the volume's group, if another node has a current copy of all that its tasks need.
/// Otherwise, it returns the data that has no copy.
fn copied_group(draft: &Draft<'_>, volume: &VolumeName) -> Result<VolumeGroup, VolumeName> {
    let Some(group) = volume_groups::group_of(draft.state, volume) else {
        return Err(volume.clone());
    };
    if let Some(anchor) = group.anchors.first() {
        return Err(anchor.clone());
    }

    let candidates = failover::candidates(draft, &group);
    let has_standby = !candidates.is_empty();
    if has_standby || group.operation(draft.state).is_some() {
        Ok(group)
    } else {
        Err(volume.clone())
    }
}
