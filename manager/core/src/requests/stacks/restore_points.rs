//! Which deployments need a restore point, and what their plans say about it.

use super::plan::StackPlan;
use crate::requests::{Answer, conflict};
use crate::state::State;
use crate::state::change::Change;
use crate::state::restore_points::{PointChange, PointPart, has_other_image};
use common::Name;
use common::formats::text::joined;
use common::service::ServiceSpec;
use common::stack::{PlannedAction, StackSpec};
use common::volume::VolumeName;
use std::collections::BTreeSet;

/// Lets the upgrade that waits for a point go on without it.
pub fn skip_restore_point(state: &State, stack: &Name) -> Answer<Vec<Change>> {
    if state.point_being_saved(stack).is_none() {
        return conflict(format!("{stack} is not waiting for a snapshot"));
    }
    Ok(vec![PointChange::Skip.of(stack)])
}

pub(super) fn is_due(state: &State, spec: &StackSpec, plan: &StackPlan) -> bool {
    is_upgrade(state, &spec.name, plan) && !state.parts_of_new_point(&spec.name).is_empty()
}

/// Names the data that no rollback could bring back after this deployment.
pub(super) fn warning(state: &State, spec: &StackSpec, plan: &StackPlan) -> Option<String> {
    if !is_upgrade(state, &spec.name, plan) {
        return None;
    }

    let mut unsaved = left_out(state, &spec.name, &state.parts_of_new_point(&spec.name));
    let excluded = state.excluded_from_backups();
    unsaved.retain(|it| !excluded.contains(it));

    (!unsaved.is_empty()).then(|| {
        format!(
            "skep cannot take a snapshot of {}, so a rollback cannot undo what the new image does \
             to that data: `skep backup setup` or a standby gives you one",
            joined(&unsaved, ", ")
        )
    })
}

/// Names the protected data that a new service finds, as after `stack rm`. It gets no point,
/// because the version that has written it is unknown.
pub(super) fn warning_for_unused_data(
    state: &State,
    stack: &Name,
    plan: &StackPlan,
) -> Option<String> {
    if state.volumes().next().is_none() || !is_upgrade(state, stack, plan) {
        return None;
    }

    let saved_in = |state: &State| {
        BTreeSet::from_iter(
            state
                .parts_of_new_point(stack)
                .into_iter()
                .flat_map(|it| it.volumes),
        )
    };
    let after = state.dry_run(plan.changes.clone()).ok()?;
    let unsaved = Vec::from_iter(&saved_in(&after) - &saved_in(state));

    (!unsaved.is_empty()).then(|| {
        format!(
            "no snapshot is taken of {}, because no service of the stack has it at the \
             moment. If this is an upgrade, first deploy the version that has written that data",
            joined(&unsaved, ", ")
        )
    })
}

/// The update of a single service begins at once, as Docker's clients expect.
pub(crate) fn warning_for_service(
    state: &State,
    old: &ServiceSpec,
    new: &ServiceSpec,
) -> Option<String> {
    let stack = old
        .stack
        .as_ref()
        .filter(|_| has_other_image(&old.task, &new.task))?;

    let text = "this takes no snapshot of the stack's data, as `skep up` would";
    (!state.parts_of_new_point(stack).is_empty()).then(|| text.to_owned())
}

/// Returns the volumes to which the stack writes, and that are in none of the parts.
pub(super) fn left_out(state: &State, stack: &Name, parts: &[PointPart]) -> Vec<VolumeName> {
    let written = state
        .data_of_stack(stack)
        .into_iter()
        .flat_map(|it| it.written);
    written
        .filter(|volume| parts.iter().all(|it| !it.volumes.contains(volume)))
        .collect()
}

/// Whether code that has not run in the stack yet is going to meet its data.
fn is_upgrade(state: &State, stack: &Name, plan: &StackPlan) -> bool {
    let current = state.stack_specs(stack);

    plan.services.iter().any(|it| match &it.action {
        PlannedAction::Update { old, new, .. } => has_other_image(&old.task, &new.task),
        PlannedAction::Create { spec } => current
            .iter()
            .all(|it| has_other_image(&it.task, &spec.task)),
        PlannedAction::Keep | PlannedAction::Remove { .. } | PlannedAction::Orphan => false,
    })
}
