//! The commands that change and remove nodes.

use super::{Context, Decided, Decision, Question, Undecided};
use crate::requests::{self, risks, thefts};
use crate::state::lookup;
use common::NodeId;
use common::command::{NodeUpdate, Reply};
use common::node::{Availability, Role};

pub(super) fn update(context: Context<'_>, given: &str, update: &NodeUpdate) -> Decided {
    let state = context.view.state;
    let given = context.node(given);
    let node = lookup::node(state, &given)?.id;

    // Only a node that responds is promoted.
    if update.role == Some(Role::Manager) && !context.facts.has_awaited_reconnect {
        return Err(Undecided::Ask(Question::Reconnect(node)));
    }

    let responds = |node| responds(context, node);
    let (changes, warnings) = requests::update_node(state, &given, update.clone(), responds)?;
    let mut decision = Decision::with_risks_of(state, changes);
    decision.warn(warnings);

    let is_drain = update.availability == Some(Availability::Drain);
    if is_drain || update.role == Some(Role::Worker) {
        decision.changes_to_forecast = decision.changes.clone();
    }
    if is_drain {
        let drained = context.state_after(&decision.changes)?;
        let services = Vec::from_iter(risks::movable_services(&drained, node));
        decision.receipt.reply = Reply::Draining { node, services };
    }
    Ok(decision)
}

fn responds(context: Context<'_>, node: NodeId) -> bool {
    match context.view.state.node(node).map(|it| it.spec.role) {
        Some(Role::Manager) => context.responding.managers.contains(&node),
        Some(Role::Worker) | None => context.responding.agents.contains(&node),
    }
}

pub(super) fn remove(context: Context<'_>, given: &str, force: bool) -> Decided {
    let state = context.view.state;
    let changes = requests::remove_node(state, &context.node(given), force)?;
    let mut decision = Decision::with_risks_of(state, changes);

    // The removed node still has the old key.
    let new_key = context.facts.new_keys()?.replace_peer_key();
    decision.changes.push(new_key);

    decision.changes_to_forecast = decision.changes.clone();
    Ok(decision)
}

pub(super) fn report_theft(context: Context<'_>, given: &[String], force: bool) -> Decided {
    let nodes = Vec::from_iter(given.iter().map(|it| context.node(it)));
    let connected = &context.responding.agents;

    let report = thefts::report(context.view.state, &nodes, force, connected)?;
    let reply = Reply::TheftReported {
        steps: report.owner_steps,
    };
    Ok(Decision::from(report.proposal).with_reply(reply))
}
