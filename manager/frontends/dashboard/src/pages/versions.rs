//! The versions of a service or a stack, each with what it has changed.

use super::forms::Button;
use super::widgets::{Tone, ago, badge};
use crate::actions::Action;
use crate::session::Session;
use client::spec_diff::differences;
use common::image::short_digest;
use common::service::{Service, ServiceSpec};
use common::stack::git::short_commit;
use common::status::stack::StackVersionView;
use common::{Name, Stamp};
use maud::{Markup, html};

const CHANGES_MAX: usize = 12;
/// A read-only visitor sees the values of these keys. Others may contain passwords.
const PUBLIC_KEYS: [&str; 5] = [
    "image",
    "deploy.replicas",
    "deploy.resources",
    "ports",
    "x-scale",
];

struct Version {
    number: u32,
    since: Stamp,
    author: String,
    has_failed: bool,
    changes: Markup,
}

pub(super) fn of_service(session: &Session, service: &Service, now: Stamp) -> Markup {
    let mut versions = Vec::new();
    let mut previous: Option<&ServiceSpec> = None;
    let mut describe = |spec| match previous.replace(spec) {
        Some(old) => changes(session, old, spec),
        None => html! { p { (image_of(spec)) } },
    };

    for it in &service.history {
        versions.push(Version {
            number: it.number,
            since: it.since,
            author: it.author.clone(),
            has_failed: it.has_failed,
            changes: describe(&it.spec),
        });
    }
    versions.push(Version {
        number: service.number,
        since: service.renewed,
        author: service.author.clone(),
        has_failed: service
            .update
            .as_ref()
            .is_some_and(|it| it.state.is_paused()),
        changes: describe(&service.spec),
    });

    list(
        session,
        &versions,
        (Action::RollBack, &service.spec.name),
        now,
    )
}

pub(super) fn of_stack(
    session: &Session,
    stack: &Name,
    history: &[StackVersionView],
    now: Stamp,
) -> Markup {
    let mut versions = Vec::new();
    let mut previous = None;

    for it in history {
        let before = previous.map_or(&[][..], |it: &StackVersionView| &it.services);
        let changes = html! {
            @if let Some(number) = it.restored { p.muted { "restores version " (number) } }
            @if let Some(commit) = &it.commit { p.muted { "commit " (short_commit(commit)) } }
            (stack_changes(session, before, &it.services))
        };
        versions.push(Version {
            number: it.number,
            since: it.since,
            author: it.author.clone(),
            has_failed: !it.failed_services.is_empty(),
            changes,
        });
        previous = Some(it);
    }

    list(session, &versions, (Action::RollBackStack, stack), now)
}

/// The versions are given with the oldest first.
fn list(
    session: &Session,
    versions: &[Version],
    (rollback, subject): (Action, &Name),
    now: Stamp,
) -> Markup {
    let button = |number| {
        let question = format!("Return {subject} to version {number}?");
        Button::new(rollback, subject, "Back to this one")
            .value(number)
            .question(question)
    };

    html! {
        section #versions {
            h2 { "Versions" }
            ol.versions {
                @for (age, it) in versions.iter().rev().enumerate() {
                    li {
                        header {
                            b { "Version " (it.number) }
                            @if it.has_failed { (badge(Tone::Bad, "failed")) }
                            @if age == 0 {
                                (badge(if it.has_failed { Tone::Idle } else { Tone::Good }, "current"))
                            }
                            span.muted.grow {
                                (ago(it.since, now)) @if !it.author.is_empty() {
                                    ", by " (it.author)
                                }
                            }
                            @if age > 0 && !it.has_failed { (button(it.number).render(session)) }
                        }
                        div.diff { (it.changes) }
                    }
                }
            }
        }
    }
}

fn stack_changes(session: &Session, old: &[ServiceSpec], new: &[ServiceSpec]) -> Markup {
    let is_kept = |spec: &ServiceSpec| new.iter().any(|it| it.name == spec.name);

    html! {
        @for spec in new.iter().filter(|it| !old.contains(it)) {
            @match old.iter().find(|it| it.name == spec.name) {
                Some(before) => (changed(session, before, spec)),
                None => (added(spec)),
            }
        }
        @for spec in old.iter().filter(|it| !is_kept(it)) {
            p.removed { "− " (spec.name) }
        }
    }
}

pub(super) fn added(spec: &ServiceSpec) -> Markup {
    html! { p.added { "+ " (spec.name) " " span.muted { (image_of(spec)) } } }
}

pub(super) fn changed(session: &Session, old: &ServiceSpec, new: &ServiceSpec) -> Markup {
    html! { p.changed { "~ " (new.name) } div.inner { (changes(session, old, new)) } }
}

fn changes(session: &Session, old: &ServiceSpec, new: &ServiceSpec) -> Markup {
    let all = differences(old, new);
    let is_shown =
        |key: &str| session.is_admin() || PUBLIC_KEYS.iter().any(|it| key.starts_with(it));

    html! {
        @for it in all.iter().take(CHANGES_MAX) {
            @let key = it.compose_key();
            p {
                @if it.field() == "force" { "restarted" }
                @else if is_shown(&key) {
                    (key) ": " del { (it.old_text()) } " → " ins { (it.new_text()) }
                }
                @else { (key) " has changed" }
            }
        }
        (super::widgets::more(all.len(), CHANGES_MAX))
    }
}

fn image_of(spec: &ServiceSpec) -> String {
    short_digest(spec.task.container.image.as_given())
}
