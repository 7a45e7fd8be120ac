//! Finds all risks of a command that changes the specs of services, including those that the state
//! doesn't show: other containers on the same data, and data that has moved to another path.

use super::{Context, Decided, describe};
use crate::requests::risks::{self};
use crate::requests::stacks::TakeoverPlan;
use crate::requests::writers::{Request, SecondWriter};
use crate::state::change::Change;
use common::Name;
use common::command::Risks;
use common::service::ServiceSpec;
use common::volume::writers::Relation;
use std::collections::BTreeSet;

/// Changes of services whose risks are to be found.
pub(super) struct SpecChanges<'a> {
    pub(super) changes: &'a [Change],
    /// The services that the user has written down together.
    pub(super) declared: BTreeSet<Name>,
    /// The specs of a deployment, whose tags have just got their digests.
    pub(super) resolved: &'a [ServiceSpec],
    pub(super) takeover: Option<&'a TakeoverPlan>,
}

#[derive(Debug, Default)]
pub(super) struct Findings {
    pub(super) risks: Vec<String>,
    pub(super) details: Vec<String>,
    pub(super) warnings: Vec<String>,
    /// The changes that record the user's answer, so that the nodes start the tasks.
    pub(super) acceptances: Vec<Change>,
}

impl<'a> SpecChanges<'a> {
    pub(super) fn new(changes: &'a [Change], declared: BTreeSet<Name>) -> SpecChanges<'a> {
        SpecChanges {
            changes,
            declared,
            resolved: &[],
            takeover: None,
        }
    }

    pub(super) fn examine(&self, context: Context<'_>) -> Decided<Findings> {
        let state = context.view.state;
        let reported = context.view.reported;
        let after = super::stacks::preview_of(state, self.changes);
        let request = Request {
            before: state,
            after: &after,
            declared: &self.declared,
        };
        let writers = self.second_writers(context, request)?;

        let mut of_state = risks::of_changes(state, self.changes);
        of_state.extend(risks::of_unused_snapshots(state, reported, self.changes));
        of_state.extend(risks::of_pruning(state, self.changes));
        of_state.extend(risks::of_resolved_images(state, self.resolved));

        let mut findings = Findings::default();
        findings.risks.extend(describe(&of_state));
        if let Some(takeover) = self.takeover {
            findings.risks.extend_from_slice(&takeover.description);
            findings.details.extend_from_slice(&takeover.details);
        }
        let declared = self
            .declared
            .iter()
            .filter_map(|it| after.service_named(it.as_str()));
        let specs = Vec::from_iter(declared.map(|it| it.spec.clone()));
        let of_paths = risks::of_moved_image_volumes(state, reported, &specs);
        findings.risks.extend(describe(&of_paths));

        for writer in writers {
            if *context.caller.risks == Risks::CannotAsk && writer.relation == Relation::Sharing {
                findings.warnings.push(writer.to_string());
            } else {
                findings.risks.push(writer.to_string());
            }
            findings.acceptances.extend(writer.acceptance());
        }
        Ok(findings)
    }

    fn second_writers(
        &self,
        context: Context<'_>,
        request: Request<'_>,
    ) -> Decided<Vec<SecondWriter>> {
        let mut containers = context.facts.writers(request.nodes_to_ask())?.clone();

        if let Some(takeover) = self.takeover
            && let Some(on_node) = containers.get_mut(&takeover.node)
        {
            on_node.retain(|it| !takeover.stops(&it.container));
        }
        Ok(request.second_writers(&containers))
    }
}
