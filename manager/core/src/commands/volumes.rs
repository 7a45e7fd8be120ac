//! The commands that create, restore and remove volumes.

use super::{Context, Decided, Decision, describe};
use crate::requests::{RequestError, replications, snapshots, volumes};
use crate::state::{State, lookup};
use common::command::{NewVolume, Risks, VolumeRemoval, VolumeRestore};
use common::container::VolumeMount;
use common::volume::VolumeName;
use common::{IdGen, NodeId};

/// The node creates the volume first, so that the state never lists one that doesn't exist.
pub(super) fn create(context: Context<'_>, volume: &NewVolume) -> Decided {
    let state = context.view.state;
    let mount = VolumeMount {
        name: Some(volume.name.to_string()),
        driver: Some(volume.driver.clone()),
        options: volume.options.clone(),
        labels: volume.labels.clone(),
        ..VolumeMount::default()
    };
    let (node, changes) = volumes::create(state, &context.node(&volume.node), mount)?;
    context.state_after(&changes)?;

    let name = VolumeName::new(volume.name.as_str());
    context
        .view
        .with_draft(|draft| volumes::check_not_lost(draft, &name, node))?;

    check_answer(state, node, context.facts.created_volume(node, volume)?)?;
    Ok(changes.into())
}

pub(super) fn fail_over(context: Context<'_>, volume: &str, node: Option<&str>) -> Decided {
    let view = context.view;
    let answer = context.caller.risks;

    if let (None, Risks::Accept(_)) = (node, answer)
        && let Some(confirmed) =
            view.with_draft(|it| replications::confirmed_failover(it, volume, answer))
    {
        return Ok(confirmed.into());
    }

    let node = node.map(|it| context.node(it));
    let proposal = view.with_draft(|it| replications::fail_over(it, volume, node.as_deref()))?;
    Ok(proposal.into())
}

pub(super) fn restore(context: Context<'_>, given: &VolumeRestore, ids: &mut IdGen) -> Decided {
    let restore = VolumeRestore {
        node: given.node.as_deref().map(|it| context.node(it)),
        ..given.clone()
    };

    let view = context.view;
    let proposal = view.with_draft(|it| snapshots::restore(it, &restore, ids))?;
    Ok(proposal.into())
}

pub(super) fn remove(context: Context<'_>, removal: &VolumeRemoval) -> Decided {
    let view = context.view;
    let changes = volumes::remove(view.state, removal)?;
    let risks = view.with_draft(|it| volumes::risks_of_removal(it, removal, &changes));

    Ok(Decision {
        risks: describe(&risks),
        changes,
        ..Decision::default()
    })
}

fn check_answer(state: &State, node: NodeId, answer: &Result<(), String>) -> Decided<()> {
    match answer {
        Ok(()) => Ok(()),
        Err(reason) => {
            let name = lookup::node_name(state, node);
            Err(RequestError::Conflict(format!("{name}: {reason}")).into())
        }
    }
}
