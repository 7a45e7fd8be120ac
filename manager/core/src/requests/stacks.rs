//! Requests for stacks: list, deploy, roll back, stop, start and remove.

pub(crate) mod data_rollback;
mod deployment;
mod migrations;
mod plan;
pub(crate) mod restore_points;
pub(crate) mod takeover;

pub use data_rollback::roll_back_with_data;
pub use deployment::{cancel, deploy, remove_jobs, roll_back, roll_out, stop};
pub use plan::StackPlan;
pub use restore_points::skip_restore_point;
pub use takeover::TakeoverPlan;

use crate::requests::{Answer, conflict};
use crate::state::State;
use crate::state::change::Change;
use crate::state::lookup::NotFound;
use crate::state::stack_history::StackVersion;
use common::Name;
use common::service::{Service, ServiceSpec};
use common::stack::ComposeFile;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Returns the number of services of each stack.
pub fn list(state: &State) -> BTreeMap<&Name, u32> {
    let mut counts = BTreeMap::new();
    for service in state.active_services() {
        if let Some(stack) = &service.spec.stack {
            *counts.entry(stack).or_default() += 1;
        }
    }
    counts
}

/// Returns the services of a stack, sorted by name.
pub fn services<'a>(state: &'a State, stack: &Name) -> Vec<&'a Arc<Service>> {
    let mut services: Vec<&Arc<Service>> = state
        .active_services()
        .filter(|it| it.spec.stack.as_ref() == Some(stack))
        .collect();
    services.sort_by(|a, b| a.spec.name.cmp(&b.spec.name));
    services
}

/// Returns the versions of a stack, the oldest first.
pub fn history<'a>(state: &'a State, stack: &Name) -> Answer<&'a [Arc<StackVersion>]> {
    if services(state, stack).is_empty() {
        return Err(no_such_stack(stack.as_str()).into());
    }
    Ok(state.stack_history(stack))
}

/// Names the services whose tasks in this version have failed, when they were last rolled out.
pub fn failed_services<'a>(state: &State, version: &'a StackVersion) -> Vec<&'a Name> {
    let has_failed = |spec: &&ServiceSpec| {
        let Some(service) = state.service_named(spec.name.as_str()) else {
            return false;
        };

        if service.spec.task == spec.task {
            let update = service.update.as_ref();
            return update.is_some_and(|it| it.state.is_paused());
        }
        let latest = service.history.iter().rfind(|it| it.spec.task == spec.task);
        latest.is_some_and(|it| it.has_failed)
    };

    let failed = version.services.iter().filter(has_failed);
    failed.map(|it| &it.name).collect()
}

/// Whether the services no longer are what the stack's file says.
pub fn is_file_outdated(state: &State, stack: &Name) -> bool {
    let Some(last) = state.stack_history(stack).last() else {
        return false;
    };

    let is_rolled_back =
        !failed_services(state, last).is_empty() && state.stack_specs(stack) != last.services;
    is_rolled_back || deployment::is_changed_by_hand(state, stack)
}

/// Returns the Compose file of the stack's current version.
pub fn file<'a>(state: &'a State, stack: &Name) -> Answer<&'a ComposeFile> {
    match history(state, stack)?.last() {
        Some(version) if !version.file.is_empty() => Ok(&version.file),
        Some(_) | None => conflict(format!(
            "the cluster has no Compose file of {stack}: it keeps those of up to 64 KiB that `skep \
             stack deploy` has sent"
        )),
    }
}

/// Removes all services of the stacks. The planner removes configs, secrets and networks when they
/// are no longer in use.
pub fn remove(state: &State, given: &[String]) -> Answer<Vec<Change>> {
    let mut changes = Vec::new();
    let mut seen = BTreeSet::new();

    for given in given {
        if !seen.insert(given) {
            continue;
        }

        let found = match given.parse() {
            Ok(stack) => services(state, &stack),
            Err(_) => Vec::new(),
        };
        if found.is_empty() {
            return Err(no_such_stack(given).into());
        }

        changes.extend(found.into_iter().map(|it| removal(it)));
    }
    Ok(changes)
}

/// Stops the named services of a stack, or else all. A migration that an earlier deployment has
/// left is not disturbed.
pub fn stop_services(state: &State, stack: &Name, names: &[Name]) -> Answer<Vec<Change>> {
    let mut running = select(state, stack, names)?;
    deployment::check_not_busy(state, stack)?;

    running.retain(|it| !it.stop.is_stopped && !it.spec.is_update_hook());

    let stop = |service: &Arc<Service>| Change::SetStopped {
        service: service.id,
        is_stopped: true,
    };
    Ok(running.into_iter().map(stop).collect())
}

/// Starts the named services of a stack with those that they depend on, or else all.
pub fn start_services(state: &State, stack: &Name, names: &[Name]) -> Answer<Vec<Change>> {
    let mut pending = select(state, stack, names)?;
    deployment::check_not_restoring(state, stack)?;

    let mut seen = BTreeSet::new();
    let mut changes = Vec::new();
    while let Some(service) = pending.pop() {
        if service.spec.stack.as_ref() != Some(stack) || !seen.insert(service.id) {
            continue;
        }
        changes.extend(start_if_stopped(service));

        let dependencies = service.spec.depends_on.iter();
        pending.extend(dependencies.filter_map(|it| state.service_named(it.service.as_str())));
    }
    Ok(changes)
}

/// Returns the services of a stack with these names. No names mean all.
fn select<'a>(state: &'a State, stack: &Name, names: &[Name]) -> Answer<Vec<&'a Arc<Service>>> {
    history(state, stack)?;

    let mut selected = services(state, stack);
    for name in names {
        if selected.iter().all(|it| it.spec.name != *name) {
            return conflict(format!("stack {stack} has no service {name}"));
        }
    }

    selected.retain(|it| names.is_empty() || names.contains(&it.spec.name));
    Ok(selected)
}

fn start_if_stopped(service: &Service) -> Option<Change> {
    service.stop.is_stopped.then(|| start(service))
}

fn start(service: &Service) -> Change {
    Change::SetStopped {
        service: service.id,
        is_stopped: false,
    }
}

/// A stack exists as long as it has a service.
pub fn no_such_stack(given: &str) -> NotFound {
    NotFound::Nothing {
        kind: "stack",
        given: given.to_owned(),
    }
}

fn removal(service: &Service) -> Change {
    Change::RemoveService {
        service: service.id,
        base: service.version,
    }
}
