//! What needs attention. Each cause is one card, with its effects, the answer of `skep why`, and
//! the remedies.

use super::Page;
use super::failover::Failover;
use super::forms::Button;
use super::widgets::{ROWS_MAX, Tone, ago, prose};
use crate::actions::Action;
use crate::error::PageError;
use crate::session::Session;
use client::LastLines;
use common::formats::text::capitalized;
use common::status::problem::{Entry, Problem, Severity, Subject};
use common::status::{Diagnosis, Finding, Remedy, RemedyAction};
use common::{Name, Stamp};
use maud::{Markup, html};
use std::collections::BTreeSet;

/// A finding about more tasks names only their number.
const TASK_NAMES_MAX: usize = 3;

/// The answer of `skep why`.
#[derive(Default)]
pub(super) struct Answers {
    pub(super) diagnoses: Vec<Diagnosis>,
    pub(super) last_lines: LastLines,
    pub(super) now: Stamp,
}

fn tone(severity: Severity) -> Tone {
    match severity {
        Severity::Progress => Tone::Idle,
        Severity::Warning => Tone::Busy,
        Severity::Critical => Tone::Bad,
    }
}

pub(super) async fn section(page: &mut Page<'_>, cards: &[Entry<'_>]) -> Result<Markup, PageError> {
    let cards = &cards[..cards.len().min(ROWS_MAX)];
    let mut answers = Box::pin(ask_why(page, cards)).await?;

    Ok(html! {
        section #problems {
            @for card in cards { (render(page.session, card, &mut answers)) }
        }
    })
}

async fn ask_why(page: &mut Page<'_>, cards: &[Entry<'_>]) -> Result<Answers, PageError> {
    let problems = cards
        .iter()
        .filter(|it| it.needs_attention())
        .flat_map(Entry::problems);
    let services: BTreeSet<&str> = problems
        .filter_map(|it| it.subject.service())
        .map(Name::as_str)
        .collect();
    if services.is_empty() {
        return Ok(Answers::default());
    }

    let client = &page.session.client;
    let answer = client.diagnose(None).await?;
    let mut diagnoses = answer.value;
    diagnoses.retain(|it| services.contains(it.service.as_str()));

    let findings = diagnoses.iter().flat_map(|it| &it.findings);
    let failed: Vec<_> = findings
        .flat_map(Finding::quoted_tasks)
        .map(|it| it.id)
        .collect();
    let (read_for, cached) = &mut page.cache.last_lines;
    if *read_for != failed {
        *read_for = failed;
        cached.expire();
    }

    let last_lines = cached
        .get(async { Ok(client.last_lines(&diagnoses).await) })
        .await;
    Ok(Answers {
        last_lines: last_lines.clone(),
        diagnoses,
        now: answer.now,
    })
}

impl Answers {
    /// A service with several problems has its findings in the first card only.
    fn take_findings(&mut self, problem: &Problem) -> Vec<Finding> {
        let mut diagnoses = self.diagnoses.iter_mut();
        let service = problem.subject.service().map(Name::as_str);
        let found = diagnoses.find(|it| Some(it.service.as_str()) == service);
        found
            .map(|it| std::mem::take(&mut it.findings))
            .unwrap_or_default()
    }
}

pub(super) fn render(session: &Session, card: &Entry<'_>, answers: &mut Answers) -> Markup {
    let cause = card.cause;
    let findings = if card.needs_attention() {
        answers.take_findings(cause)
    } else {
        Vec::new()
    };
    let of_effects: Vec<Finding> = card
        .effects
        .iter()
        .flat_map(|it| answers.take_findings(it))
        .collect();

    let of_findings = findings
        .iter()
        .chain(&of_effects)
        .flat_map(|it| it.problem.remedies.clone());
    let mut remedies: Vec<Remedy> = card.remedies().cloned().chain(of_findings).collect();
    let mut commands = BTreeSet::new();
    remedies.retain(|it| commands.insert(it.command.clone()));

    // Findings may name other volumes of a group, which fails over as a whole.
    let failover =
        Failover::of(card.remedies()).or_else(|| remedies.iter().find_map(|it| Failover::of([it])));

    html! {
        article class={ "problem " (tone(card.severity()).class()) } {
            h2 { (title(cause)) }
            @if let (Some(explanation), []) = (cause.explanation(), &findings[..]) {
                p.muted { (prose(&explanation)) }
            }
            @for it in &findings { (finding(it, answers)) }
            @if !card.effects.is_empty() {
                ul.effects { @for it in &card.effects { li { (title(it)) } } }
            }
            @if card.needs_attention() { (offers(session, cause, failover, &remedies)) }
        }
    }
}

/// Links to the page with the subject of the problem.
fn title(problem: &Problem) -> Markup {
    let path = match &problem.subject {
        Subject::Cluster | Subject::Receiver(_) | Subject::Stack(_) | Subject::Repository(_) => {
            None
        }
        Subject::Node(name) => Some(format!("nodes/{name}")),
        Subject::Service(name) => Some(format!("services/{name}")),
        Subject::Volume(_) | Subject::Backup(_) => Some("data".to_owned()),
        Subject::Domain(_) | Subject::Address(_) => Some("domains".to_owned()),
    };

    html! { a href=[path] { (prose(&problem.headline())) } }
}

fn finding(finding: &Finding, answers: &Answers) -> Markup {
    let tasks = match finding.tasks.len() {
        ..=TASK_NAMES_MAX => finding.tasks.join(", "),
        count => format!("{count} tasks"),
    };

    let last_lines = finding
        .quoted_tasks()
        .filter_map(|it| Some((it, answers.last_lines.get(&it.id)?)));

    html! {
        div.finding {
            p { @if !tasks.is_empty() { b { (tasks) } ": " } (prose(&finding.problem.text())) }
            @if !finding.nodes.is_empty() {
                dl {
                    @for (node, reason) in finding.nodes.iter().take(ROWS_MAX) {
                        dt { (node) } dd { (reason) }
                    }
                }
            }
            @for (task, lines) in last_lines {
                div.log {
                    p.muted {
                        @if finding.first_failure.as_ref() == Some(task) { "The first failure: " }
                        (task.name()) " on " (task.node_name) ", " (ago(task.since, answers.now))
                    }
                    @for line in lines { p { (format!("{line:.500}")) } }
                }
            }
        }
    }
}

/// Renders the remedies as buttons. The others, and all for a viewer, are commands to copy.
fn offers(
    session: &Session,
    cause: &Problem,
    failover: Option<Failover<'_>>,
    remedies: &[Remedy],
) -> Markup {
    let mut buttons = Vec::new();
    let mut commands = Vec::new();

    if session.is_admin() {
        buttons.extend(failover.map(|it| it.button().render(session)));
    }

    for remedy in remedies {
        match button_of_remedy(session, remedy, buttons.is_empty()) {
            Some(button) => buttons.push(button),
            None => commands.push(remedy),
        }
    }

    html! {
        @if !buttons.is_empty() { div.actions { @for it in &buttons { (it) } } }
        @for it in &commands {
            p.command { span.muted { "To " (prose(&it.purpose)) ": " } code { (it.command) } }
        }
        @if buttons.is_empty() && commands.is_empty() { p.command { code { (cause.command) } } }
    }
}

fn button_of_remedy(session: &Session, remedy: &Remedy, is_first: bool) -> Option<Markup> {
    let label = capitalized(&remedy.purpose);
    let link = |path: String| Some(html! { a.button href=(path) { (label) } });
    let button = |action, subject: &str| Button::new(action, subject, &label).primary(is_first);

    let button = match remedy.action.as_ref()? {
        RemedyAction::ShowLogs { service } => return link(format!("logs/{service}")),
        RemedyAction::ShowService { service } => return link(format!("services/{service}")),
        RemedyAction::ShowNode { node } => {
            return Some(html! { a.button href={ "nodes/" (node) } { "See " (node) } });
        }
        RemedyAction::RollBack { service } => button(Action::RollBack, service),
        RemedyAction::Restart { service } => button(Action::Restart, service),
        RemedyAction::Scale { service, replicas } => button(Action::Scale, service).value(replicas),
        RemedyAction::LimitMemory { service, mebibytes } => {
            button(Action::LimitMemory, service).value(mebibytes)
        }
        RemedyAction::StartStack { stack } => button(Action::StartStack, stack),
        RemedyAction::ActivateNode { node } => button(Action::Activate, node),
        // All failovers of a card share one button.
        RemedyAction::FailOver { .. } => return session.is_admin().then(Markup::default),
        RemedyAction::MoveVolume { volume, node } => button(Action::MoveVolume, volume).value(node),
        RemedyAction::CancelMove { volume } => button(Action::CancelMove, volume).primary(false),
        RemedyAction::AcceptLoss { volume } => button(Action::AcceptLoss, volume).primary(false),
        RemedyAction::PruneImages => button(Action::PruneImages, ""),
        RemedyAction::BackUp => button(Action::BackUp, ""),
    };
    session.is_admin().then(|| button.render(session))
}
