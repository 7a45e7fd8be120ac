//! When a service needs an explicit `x-volume-policy`.
//!
//! By default, one replica is pinned to its data, and several replicas each use their node's own.
//! Where these two meanings meet, only the user can say whether the data is a database or a cache.
//! So skep refuses the request instead of guessing.

use super::{Answer, invalid};
use crate::state::State;
use crate::state::primaries::{self, FIRST_SLOT, TaskVolume, Tie};
use common::Name;
use common::service::{Mode, Service};

/// Why a mount needs a policy. The text follows the volume in a sentence.
#[derive(Debug, thiserror::Error)]
enum Cause {
    #[error("to scale between one replica and several")]
    Scaling,
    #[error("to run several replicas, because {0} uses the same data on one node")]
    PinnedBy(Name),
    #[error("to run several replicas, because the data is only on {0}")]
    StoredOn(String),
}

/// Refuses a request that leads from one state to the other, if it leaves a policy to guess.
pub fn check(before: &State, after: &State) -> Answer<()> {
    for service in after.active_services() {
        let old = before.service(service.id);
        let old_volumes = old.map_or_default(|it| first_slot_volumes(before, it));

        for volume in first_slot_volumes(after, service) {
            if volume.policy.is_some() {
                continue;
            }

            let mut same = old_volumes.iter().filter(|it| is_same_mount(it, &volume));
            let cause = match old.zip(same.next()) {
                // What the request doesn't cause must not block it.
                Some((old, was)) if split_data(before, old, was).is_some() => None,
                Some((old, was)) if is_rescaled(before, (old, was), (service, &volume)) => {
                    Some(Cause::Scaling)
                }
                Some(_) | None => split_data(after, service, &volume),
            };
            if let Some(cause) = cause {
                return invalid(refusal(service, &volume, &cause));
            }
        }
    }
    Ok(())
}

fn first_slot_volumes<'a>(state: &State, service: &'a Service) -> Vec<TaskVolume<'a>> {
    primaries::volumes(state, service, &service.spec.task, FIRST_SLOT)
}

fn is_same_mount(one: &TaskVolume<'_>, other: &TaskVolume<'_>) -> bool {
    one.name.source() == other.name.source()
}

/// Whether the service goes from one replica to several or back, and that matters for the mount.
/// Zero replicas only stop a service, and count as one if it has data.
fn is_rescaled(
    before: &State,
    (old, was): (&Service, &TaskVolume<'_>),
    (new, volume): (&Service, &TaskVolume<'_>),
) -> bool {
    let stopped = Mode::Replicated { replicas: 0 };
    let is_unused = old.spec.mode == stopped && before.primary(&was.name).is_none();
    if is_unused || new.spec.mode == stopped {
        return false;
    }

    match (
        old.spec.has_several_replicas(),
        new.spec.has_several_replicas(),
    ) {
        (false, true) => {
            let adds_writers = volume.source.is_writable && !volume.source.is_per_slot();
            volume.tie == Tie::EachNode || adds_writers
        }
        (true, false) => was.policy.is_none() && was.tie != volume.tie,
        (false, false) | (true, true) => false,
    }
}

/// Finds out whether replicas would each start with their own copy of data that exists once.
fn split_data(state: &State, service: &Service, volume: &TaskVolume<'_>) -> Option<Cause> {
    let is_split =
        volume.tie == Tie::EachNode && volume.policy.is_none() && !service.spec.mode.is_per_node();
    if !is_split {
        return None;
    }

    for other in state.active_services() {
        let is_pinning = |theirs: &TaskVolume<'_>| {
            theirs.tie == Tie::Primary
                && !theirs.is_input()
                && primaries::is_same_data((service, &volume.name), (other, &theirs.name))
        };
        if other.id != service.id && first_slot_volumes(state, other).iter().any(is_pinning) {
            return Some(Cause::PinnedBy(other.spec.name.clone()));
        }
    }

    let name = &volume.name;
    let primary = state.primary(name)?;
    Some(Cause::StoredOn(state.describe_holder(name, primary)))
}

fn refusal(service: &Service, volume: &TaskVolume<'_>, cause: &Cause) -> String {
    let key = volume.key();
    let target = volume.source.target;

    let advice = if volume.source.is_anonymous() {
        format!(
            "Replicas can't share an anonymous volume. If it's only a cache, mount a tmpfs at \
             {target} or pass `--volume-policy {key}=none`.\n\
             Otherwise mount it there by its name, and set its `x-volume-policy`."
        )
    } else {
        format!(
            "Choose `strict` to run all replicas on the node with the data, `none` to give each \
             node its own copy, or `shared` if every node mounts the same storage.\n\
             Set `x-volume-policy` in the Compose file, or pass `--volume-policy {key}=POLICY` to \
             `skep service create` or `skep service update`."
        )
    };

    let name = &service.spec.name;
    let volume = volume.name.describe();
    format!("{name} needs a policy for {volume} {cause}\n{advice}")
}
