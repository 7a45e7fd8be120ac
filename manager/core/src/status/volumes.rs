//! Where the data of a service is, and why: for `stack plan`, `service ps` and `why`.

use super::{ClusterView, replications};
use crate::planner::previous_writer;
use crate::planner::replications::leases;
use crate::state::State;
use crate::state::primaries::{self, TaskVolume, Tie};
use common::formats::units::display_bytes;
use common::service::Service;
use common::status::VolumeLocation;
use common::task::Task;
use common::time::calendar::rfc3339;

/// The list is cut here, because a service with a volume per slot can have thousands.
const LOCATIONS_MAX: usize = 20;

/// Returns an entry for each mount that can hold data.
pub fn volume_locations(view: ClusterView<'_>, service: &Service) -> Vec<VolumeLocation> {
    let volumes = primaries::volumes_of_service(view.state, service);
    let located = volumes.iter().filter_map(|it| location(view, service, it));
    let mut locations: Vec<VolumeLocation> = located.take(LOCATIONS_MAX).collect();

    // The state has the volumes of an image only once a task is placed.
    let spec = &service.spec.task;
    let of_image = view.reported.volumes_of_image(&spec.container.image);
    let mut anonymous = spec.container.anonymous_volumes(of_image);
    let recorded = service.anonymous_volumes(spec);

    let order = remark_on_order(service);
    let explanation = if service.spec.mode.is_job() {
        "each task starts with an empty one".to_owned()
    } else if service.spec.mode.is_per_node() {
        anonymous = &anonymous - &recorded;
        format!("gets a name; each node has its own data{order}")
    } else if service.spec.has_single_replica() {
        anonymous = &anonymous - &recorded;
        format!("gets a name, and stays on the node of its first task{order}")
    } else {
        anonymous.extend(recorded);
        format!("each replica has its own, which is kept in updates, but not in a failover{order}")
    };

    for target in anonymous {
        locations.push(VolumeLocation {
            volume: format!("anonymous volume {target}"),
            primary: String::new(),
            explanation: explanation.clone(),
        });
    }
    locations
}

/// Returns the entries that differ from those in the state `before`. In a plan, the others would
/// bury the changes.
pub fn changed_volume_locations(
    before: &State,
    after: ClusterView<'_>,
    service: &Service,
) -> Vec<VolumeLocation> {
    let mut locations = volume_locations(after, service);

    if let Some(old) = before.service(service.id) {
        let view = ClusterView {
            state: before,
            ..after
        };
        let unchanged = volume_locations(view, old);
        locations.retain(|it| !unchanged.contains(it));
    }
    locations
}

/// Returns a text such as `rasp2 (volume shop_data)`. It is empty if the task is not tied to a
/// node, or has ended.
pub(super) fn primary_of_task(state: &State, task: &Task) -> String {
    if !task.is_live() {
        return String::new();
    }

    let volumes = primaries::volumes_of_task(state, task);
    let mut tied = volumes.iter().filter(|it| it.tie == Tie::Primary);
    let Some((volume, primary)) = tied.find_map(|it| Some((&it.name, state.primary(&it.name)?)))
    else {
        return String::new();
    };

    let removed = if state.node(primary).is_none() {
        ", a removed node"
    } else {
        ""
    };

    format!(
        "{}{removed} ({})",
        state.holder_name(volume, primary),
        volume.describe()
    )
}

fn location(
    view: ClusterView<'_>,
    service: &Service,
    volume: &TaskVolume<'_>,
) -> Option<VolumeLocation> {
    let state = view.state;
    let name = &volume.name;
    let primary = if volume.tie.sets_primary() {
        state.volume(name).and_then(|it| it.primary)
    } else {
        None
    };

    let mut place = match primary {
        Some(primary) => format!(
            "on {}, {}",
            state.describe_holder(name, primary.node),
            primary.reason
        ),
        None => "stays on the node of its first task".to_owned(),
    };
    if let Some(size) = replications::size(view, name) {
        place += &format!("; {}", display_bytes(size.bytes));
        if size.volume_count > 1 {
            place += " with its group";
        }
    }
    if let Some(remark) = replications::remark(view, name) {
        place += &format!("; {remark}");
    }
    if asks_for_automatic_failover(state, service, volume) && !leases::has_enough_managers(state) {
        place += "; with fewer than three managers, it only fails over manually";
    }
    if let Some(snapshot) = state.backups().snapshots_of(name).next() {
        place += &format!("; last backup {}", rfc3339(snapshot.time));
    }

    let mut explanation = match volume.tie {
        Tie::Primary => place + &remark_on_replicas(service, volume),
        Tie::EachNode | Tie::Shared if !volume.source.is_writable => return None,
        // It is listed with those of the other replicas.
        Tie::EachNode if volume.source.is_anonymous() && service.spec.has_several_replicas() => {
            return None;
        }
        Tie::EachNode => "each node has its own data".to_owned(),
        Tie::Shared if service.spec.task.at_most_one => {
            "shared storage; a task starts only after the previous one has stopped".to_owned()
        }
        Tie::Shared => "shared storage; two tasks can write at the same time".to_owned(),
    };
    let is_single_writer = volume.tie == Tie::Shared && service.spec.task.at_most_one;
    if is_single_writer || previous_writer::is_guarded(service, volume) {
        explanation += remark_on_order(service);
    }

    let primary = primary
        .map(|it| state.holder_name(name, it.node))
        .unwrap_or_default();
    Some(VolumeLocation {
        volume: name.describe(),
        primary,
        explanation,
    })
}

/// This does not ask the volume's group, because a plan also shows volumes that have none yet.
fn asks_for_automatic_failover(state: &State, service: &Service, volume: &TaskVolume<'_>) -> bool {
    let of_spec = volume.standby_policy(&service.spec.task);
    let of_volume = state.volume(&volume.name).and_then(|it| it.standby);

    of_spec
        .or(of_volume)
        .or(state.standby_default())
        .is_some_and(|it| it.is_automatic())
}

/// Returns a remark for data that has one writer at a time, if the spec asks for an overlap.
fn remark_on_order(service: &Service) -> &'static str {
    if service.spec.starts_first() {
        "; despite start-first, the old task stops first, so that only one writes"
    } else {
        ""
    }
}

/// Returns a remark on what the primary means for a service with several tasks.
fn remark_on_replicas(service: &Service, volume: &TaskVolume<'_>) -> String {
    if !service.spec.has_several_replicas() || volume.source.is_per_slot() {
        String::new()
    } else if volume.source.is_anonymous() {
        format!("; only {}.1 has this data", service.spec.name)
    } else {
        "; all replicas run there".to_owned()
    }
}
