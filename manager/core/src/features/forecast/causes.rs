//! Explains why a service stays down. That it does is decided already.

use super::ClusterCopy;
use super::failure::is_running;
use super::trial::Trial;
use crate::planner::draft::Draft;
use crate::planner::local_inputs::LocalInputs;
use crate::planner::replications::failover;
use crate::state::volume_groups::{self, VolumeGroup};
use common::forecast::DownCause;
use common::service::Service;
use common::volume::VolumeName;
use common::{Name, NodeId};

/// `pinning` are the volumes that have tied the service to the failed node.
pub(super) fn after_trial<'v>(
    trial: &Trial<'_>,
    node: NodeId,
    service: &Service,
    mut pinning: impl Iterator<Item = &'v VolumeName>,
) -> DownCause {
    let state = &trial.cluster.state;
    if let Some(volume) = pinning.find(|it| state.home(it) == Some(node)) {
        return trial.cluster.view().with_draft(|it| of_volume(it, volume));
    }

    let missing_input = trial.cluster.view().with_draft(|draft| {
        let inputs = LocalInputs::of(draft, service, &service.spec.task);
        inputs.missing_on_all_nodes(draft).cloned()
    });
    if let Some(path) = missing_input {
        return DownCause::OnlyThere(path);
    }

    let is_down = |name: &&Name| {
        let needed = state.service_named(name.as_str());
        needed.is_some_and(|needed| {
            let mut tasks = state.tasks_of(needed.id);
            !needed.spec.mode.is_job() && !tasks.any(|it| is_running(state, it))
        })
    };
    if let Some(needed) = needed_services(service).find(is_down) {
        return DownCause::Needs(needed.clone());
    }

    match state
        .tasks_of(service.id)
        .find_map(|it| trial.waiting.get(&it.id))
    {
        Some(reason) if reason.lacks_image() => DownCause::NoImage,
        Some(reason) => DownCause::Pending(reason.to_string()),
        None => DownCause::NoOtherNode,
    }
}

/// Names the data first if it has no copy, because then more managers would not help.
pub(super) fn without_leader(cluster: &ClusterCopy, volume: &VolumeName) -> DownCause {
    let group = cluster.view().with_draft(|it| copied_group(it, volume));
    group.err().unwrap_or(DownCause::NoLeader)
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

fn of_volume(draft: &Draft<'_>, volume: &VolumeName) -> DownCause {
    let group = match copied_group(draft, volume) {
        Ok(group) => group,
        Err(cause) => return cause,
    };
    let policy = group.standby_policy(draft.state).map(|(it, _)| it);
    let Some(policy) = policy.filter(|it| it.is_automatic()) else {
        return DownCause::ManualFailover(volume.clone());
    };

    // The agents of a trial leave a failover unfinished only after a real failure.
    let obstacle = match failover::plan_automatic(draft, &group, policy, draft.now.at) {
        Err(obstacle) if group.changing_home(draft.state).is_none() => obstacle.to_string(),
        Ok(_) | Err(_) => "its last sync has failed".to_owned(),
    };
    DownCause::NoFailover {
        volume: volume.clone(),
        obstacle,
    }
}

/// Returns the volume's group, if another node has a current copy of all that its tasks need.
fn copied_group(draft: &Draft<'_>, volume: &VolumeName) -> Result<VolumeGroup, DownCause> {
    let only_there = DownCause::OnlyThere(volume.clone());
    let Some(group) = volume_groups::group_of(draft.state, volume) else {
        return Err(only_there);
    };
    if let Some(anchor) = group.anchors.first() {
        return Err(DownCause::OnlyThere(anchor.clone()));
    }

    let candidates = failover::candidates(draft, &group);
    let has_standby = candidates.iter().any(|it| it.replication.kept.is_none());
    if has_standby || group.changing_home(draft.state).is_some() {
        Ok(group)
    } else {
        Err(only_there)
    }
}
