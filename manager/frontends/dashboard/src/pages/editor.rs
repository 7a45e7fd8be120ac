//! The editor for a Compose file, with its plan below it.

use super::forms::{hidden, token};
use super::widgets::{counted, prose};
use super::{Sections, versions};
use crate::actions::ACCEPTS_RISKS;
use crate::deploy::{Draft, Review};
use crate::session::Session;
use client::stack::StackPlan;
use common::Name;
use common::stack::{PlannedAction, PlannedNetwork, ServicePlan};
use maud::{Markup, html};

const EXAMPLE: &str = "services:\n  web:\n    image: nginx:alpine\n    ports: [\"8080:80\"]";

pub(super) async fn sections(session: &Session, stack: Option<&Name>) -> Sections {
    session.require_admin()?;
    let mut draft = Draft::default();
    let mut review = Review::default();

    if let Some(stack) = stack {
        draft.stack = stack.to_string();

        match session.client.stack_file(stack).await {
            Ok(file) => {
                draft.text = file.text;
                if file.is_outdated {
                    let text = "a service was changed or rolled back since this file was deployed";
                    review.warnings.push(text.to_owned());
                }
            }
            Err(error) => review.warnings.push(error.to_string()),
        }
    }
    Ok(vec![editor(session, &draft, &review)])
}

pub(crate) fn editor(session: &Session, draft: &Draft, review: &Review) -> Markup {
    let of_plan = review.plan.iter().flat_map(|it| &it.warnings);
    let risks = review.plan.as_ref().map_or(&[][..], |it| &it.risks);

    html! {
        form #editor method="post" action="deploy#review" {
            (token(session))
            h1 { "Deploy" }
            div.actions {
                input name="stack" value=(draft.stack) placeholder="Name of the stack" aria-label="Name of the stack"
                    required autocapitalize="off" autocomplete="off";
                label {
                    input type="checkbox" name="prune" checked[draft.prunes]; " Remove services that aren't in the file"
                }
                label { input type="checkbox" name="pull" checked[draft.pulls]; " Pull the newest images" }
            }
            // Browsers drop the first line break in this element.
            textarea name="file" placeholder=(EXAMPLE) aria-label="Compose file" required wrap="off"
                autocapitalize="off" spellcheck="false" { "\n" (draft.text) }
            label for="env" { (prose("`.env` (optional). A variable that you leave out keeps its deployed value.")) }
            textarea #env name="env" rows="4" placeholder="DB_PASSWORD=…" wrap="off"
                autocapitalize="off" autocomplete="off" spellcheck="false" { "\n" (draft.env_file) }

            div #review {
                @for it in &review.errors { p.problem.bad { (prose(it)) } }
                @for it in review.warnings.iter().chain(of_plan) { p.problem.busy { (prose(it)) } }
                @if let Some(it) = &review.plan { (plan(session, it)) }
                @for it in risks { p.problem.bad { (prose(it)) } }
            }
            div.actions {
                button #plan .primary[review.plan.is_none()] { "Show the plan" }
                @if review.plan.is_some() {
                    @if !risks.is_empty() { (hidden(ACCEPTS_RISKS, &risks.join("\n"))) }
                    button #deploy .primary[risks.is_empty()].danger[!risks.is_empty()] name="planned" value=(draft.fingerprint()) {
                        @if risks.is_empty() { "Deploy" } @else { "Deploy anyway" }
                    }
                }
            }
        }
    }
}

fn plan(session: &Session, plan: &StackPlan) -> Markup {
    let (unchanged, changed): (Vec<_>, Vec<_>) =
        plan.services.iter().partition(|it| it.is_unchanged());

    html! {
        h2 { "Plan" }
        div.card.diff {
            @for name in &plan.new_configs {
                p.added { "+ " (name) " " span.muted { "new content" } }
            }
            @for network in &plan.networks {
                @match network.action {
                    PlannedNetwork::Create { .. } => p.added {
                        "+ " (network.name) " " span.muted { "network" }
                    },
                    PlannedNetwork::Update { .. } => p.changed {
                        "~ " (network.name) " " span.muted { "network" }
                    },
                    PlannedNetwork::Replace { .. } => p.changed {
                        "~ " (network.name) " " span.muted {
                            "network is replaced, and all tasks on it"
                        }
                    },
                    PlannedNetwork::Keep => {}
                }
            }
            @for it in changed { (service(session, it)) }
            @if !unchanged.is_empty() {
                p.muted { (counted(unchanged.len(), "service")) " unchanged" }
            }
        }
    }
}

fn service(session: &Session, plan: &ServicePlan) -> Markup {
    html! {
        @match &plan.action {
            PlannedAction::Create { spec } => (versions::added(spec)),
            PlannedAction::Update { old, new, replaced } => {
                (versions::changed(session, old, new))
                @if !replaced.is_empty() {
                    p.inner.muted { "replaces " (counted(replaced.len(), "task")) }
                }
            }
            PlannedAction::Remove { tasks } => p.removed {
                "− " (plan.name) " " span.muted { "stops " (counted(tasks.len(), "task")) }
            },
            PlannedAction::Keep => p.muted { "= " (plan.name) },
            PlannedAction::Orphan => p.muted {
                "? " (plan.name) " is not in the file, and keeps running"
            },
        }
        @for volume in &plan.volumes { p.inner.muted { (volume) } }
    }
}
