//! What needs attention. Each cause is one card, with its effects, the answer of `skep why`, and
//! the remedies.

use super::Page;
use super::forms::Button;
use super::widgets::{ROWS_MAX, Tone, ago, capitalized, prose};
use crate::actions::Action;
use crate::error::PageError;
use crate::session::Session;
use client::LastLines;
use client::views::NodeView;
use common::Stamp;
use common::cluster::alert::ProblemKind;
use common::node::{Availability, Role};
use common::status::{Diagnosis, Finding, Remedy, RemedyAction, TaskView};
use maud::{Markup, html};
use proto::v1::{Problem, VolumeView};
use std::collections::BTreeSet;

/// A finding about more tasks names only their number.
const TASK_NAMES_MAX: usize = 3;

/// What is known about the cluster, as far as a page has read it.
#[derive(Clone, Copy, Default)]
pub(super) struct Facts<'a> {
    pub(super) nodes: &'a [NodeView],
    pub(super) tasks: &'a [TaskView],
    pub(super) volumes: &'a [VolumeView],
}

pub(super) struct Card<'a> {
    cause: &'a Problem,
    effects: Vec<&'a Problem>,
}

/// The answer of `skep why`.
#[derive(Default)]
struct Answers {
    diagnoses: Vec<Diagnosis>,
    last_lines: LastLines,
    now: Stamp,
}

fn kind_of(problem: &Problem) -> Option<ProblemKind> {
    let (_, kind) = ProblemKind::VALUES
        .iter()
        .find(|(name, _)| *name == problem.kind)?;
    Some(*kind)
}

/// Puts what follows from a node's failure into the card of that node.
pub(super) fn cards<'a>(
    problems: impl Iterator<Item = &'a Problem>,
    facts: Facts<'_>,
) -> Vec<Card<'a>> {
    let card = |cause| Card {
        cause,
        effects: Vec::new(),
    };
    let (down, others): (Vec<_>, Vec<_>) =
        problems.partition(|it| kind_of(it) == Some(ProblemKind::NodeDown));

    let mut of_nodes: Vec<Card<'a>> = down.into_iter().map(card).collect();
    let mut separate = Vec::new();
    for problem in others {
        match of_nodes
            .iter_mut()
            .find(|it| facts.follows_from(problem, &it.cause.subject))
        {
            Some(of_node) => of_node.effects.push(problem),
            None => separate.push(card(problem)),
        }
    }

    of_nodes.extend(separate);
    of_nodes
}

impl Facts<'_> {
    fn follows_from(&self, problem: &Problem, down_node: &str) -> bool {
        let subject = &problem.subject;

        match kind_of(problem) {
            Some(ProblemKind::Quorum) => self
                .node(down_node)
                .is_some_and(|it| it.spec.role == Role::Manager),
            Some(ProblemKind::FailoverDelayed) => true,
            Some(ProblemKind::ReplicasMissing) => {
                self.tasks.iter().any(|task| {
                    task.service_name == *subject
                        && task.node_name == down_node
                        && super::tasks::is_current(task)
                }) || self
                    .volumes
                    .iter()
                    .any(|it| it.services.contains(subject) && has_home(it, down_node))
            }
            Some(
                ProblemKind::FailoverPossible
                | ProblemKind::DataLost
                | ProblemKind::OldData
                | ProblemKind::Standby,
            ) => self.volumes.iter().any(|volume| {
                let has_copy = volume.copies.iter().any(|it| it.node_name == down_node);
                volume.name == *subject && (has_home(volume, down_node) || has_copy)
            }),
            Some(_) | None => false,
        }
    }

    fn node(&self, name: &str) -> Option<&NodeView> {
        self.nodes.iter().find(|it| it.name == name)
    }
}

pub(super) fn has_home(volume: &VolumeView, node: &str) -> bool {
    volume
        .holders
        .iter()
        .any(|it| it.is_home && it.node_name == node)
}

impl Card<'_> {
    /// Whether it only says that something is under way.
    pub(super) fn is_progress(&self) -> bool {
        matches!(
            kind_of(self.cause),
            Some(ProblemKind::Progressing | ProblemKind::VolumeMoving)
        )
    }

    fn tone(&self) -> Tone {
        match kind_of(self.cause) {
            _ if self.is_progress() => Tone::Idle,
            Some(
                ProblemKind::Unbalanced
                | ProblemKind::NoRoom
                | ProblemKind::NodeWarning
                | ProblemKind::Overloaded
                | ProblemKind::DataLost
                | ProblemKind::OldData
                | ProblemKind::Standby
                | ProblemKind::Versions,
            ) => Tone::Busy,
            Some(_) | None => Tone::Bad,
        }
    }

    fn problems(&self) -> impl Iterator<Item = &Problem> {
        [self.cause].into_iter().chain(self.effects.iter().copied())
    }
}

pub(super) async fn section(
    page: &mut Page<'_>,
    cards: &[Card<'_>],
    facts: Facts<'_>,
) -> Result<Markup, PageError> {
    let cards = &cards[..cards.len().min(ROWS_MAX)];
    let mut answers = Box::pin(ask_why(page, cards)).await?;

    Ok(html! {
        section #problems {
            @for card in cards { (render(page.session, card, facts, &mut answers)) }
        }
    })
}

async fn ask_why(page: &mut Page<'_>, cards: &[Card<'_>]) -> Result<Answers, PageError> {
    let problems = cards
        .iter()
        .filter(|it| !it.is_progress())
        .flat_map(Card::problems);
    let services: BTreeSet<&str> = problems
        .filter(|it| it.is_of_service)
        .map(|it| it.subject.as_str())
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
        .filter_map(|it| Some(it.failures.first()?.id))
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
        let found = diagnoses.find(|it| problem.is_of_service && it.service == problem.subject);
        found
            .map(|it| std::mem::take(&mut it.findings))
            .unwrap_or_default()
    }
}

fn render(session: &Session, card: &Card<'_>, facts: Facts<'_>, answers: &mut Answers) -> Markup {
    let cause = card.cause;
    let findings = if card.is_progress() {
        Vec::new()
    } else {
        answers.take_findings(cause)
    };
    let of_effects: Vec<Finding> = card
        .effects
        .iter()
        .flat_map(|it| answers.take_findings(it))
        .collect();

    let of_findings = findings
        .iter()
        .chain(&of_effects)
        .flat_map(|it| it.remedies.clone());
    let mut remedies: Vec<Remedy> = card
        .problems()
        .filter_map(|it| remedy_of(it, facts))
        .chain(of_findings)
        .collect();
    let mut commands = BTreeSet::new();
    remedies.retain(|it| commands.insert(it.command.clone()));

    html! {
        article class={ "problem " (card.tone().class()) } {
            h3 { (title(cause)) }
            @if findings.is_empty() && !cause.reason.is_empty() {
                p.muted { (prose(&cause.reason)) }
            }
            @for it in &findings { (finding(it, answers)) }
            @if !card.effects.is_empty() {
                ul.effects { @for it in &card.effects { li { (title(it)) } } }
            }
            @if !card.is_progress() { (offers(session, cause, &remedies)) }
        }
    }
}

/// Links to the page with the subject of the problem.
fn title(problem: &Problem) -> Markup {
    let subject = &problem.subject;
    let path = match kind_of(problem) {
        _ if problem.is_of_service => Some(format!("services/{subject}")),
        _ if problem.is_of_volume => Some("data".to_owned()),
        Some(ProblemKind::Domain | ProblemKind::Address) => Some("domains".to_owned()),
        _ if subject.is_empty() => None,
        Some(_) | None => Some(format!("nodes/{subject}")),
    };

    let begins_with_name = !subject.is_empty() && problem.summary.starts_with(subject);
    let text = if begins_with_name {
        problem.summary.clone()
    } else {
        capitalized(&problem.summary)
    };
    html! { a href=[path] { (prose(&text)) } }
}

fn finding(finding: &Finding, answers: &Answers) -> Markup {
    let tasks = match finding.tasks.len() {
        ..=TASK_NAMES_MAX => finding.tasks.join(", "),
        count => format!("{count} tasks"),
    };

    let latest = finding.failures.first();
    let last_lines = latest.and_then(|it| Some((it, answers.last_lines.get(&it.id)?)));

    html! {
        div.finding {
            p { @if !tasks.is_empty() { b { (tasks) } ": " } (prose(&finding.cause)) }
            @if !finding.nodes.is_empty() {
                dl {
                    @for (node, reason) in finding.nodes.iter().take(ROWS_MAX) {
                        dt { (node) } dd { (reason) }
                    }
                }
            }
            @if let Some((task, lines)) = last_lines {
                div.log {
                    p.muted {
                        (task.name()) " on " (task.node_name) ", " (ago(task.since, answers.now))
                    }
                    @for line in lines { p { (format!("{line:.500}")) } }
                }
            }
        }
    }
}

/// The findings of `skep why` only concern services.
fn remedy_of(problem: &Problem, facts: Facts<'_>) -> Option<Remedy> {
    let subject = problem.subject.clone();

    match kind_of(problem)? {
        ProblemKind::FailoverPossible => {
            let action = RemedyAction::FailOver { volume: subject };
            Some(action.remedy("use the standby, which lacks the last changes"))
        }
        ProblemKind::NodeWarning
            if facts.node(&subject)?.spec.availability != Availability::Active =>
        {
            let purpose = format!("let {subject} run tasks");
            Some(RemedyAction::ActivateNode { node: subject }.remedy(purpose))
        }
        _ => None,
    }
}

/// Renders the remedies as buttons. The others, and all for a viewer, are commands to copy.
fn offers(session: &Session, cause: &Problem, remedies: &[Remedy]) -> Markup {
    let mut buttons = Vec::from_iter(button_of_kind(session, cause));
    let mut commands = Vec::new();

    for remedy in remedies {
        match button_of_remedy(session, remedy, buttons.is_empty()) {
            Some(button) => buttons.push(button),
            None => commands.push(remedy),
        }
    }

    html! {
        @if !buttons.is_empty() { div.actions { @for it in &buttons { (it) } } }
        @for it in &commands {
            p.command { span.muted { "To " (it.purpose) ": " } code { (it.command) } }
        }
        @if buttons.is_empty() && commands.is_empty() { p.command { code { (cause.command) } } }
    }
}

fn button_of_kind(session: &Session, problem: &Problem) -> Option<Markup> {
    let (action, label) = match kind_of(problem).filter(|_| session.is_admin())? {
        ProblemKind::DiskFull => (Action::PruneImages, "Remove unused images"),
        ProblemKind::Backup => (Action::BackUp, "Back up now"),
        ProblemKind::Unbalanced => (Action::Rebalance, "Spread its tasks"),
        _ => return None,
    };
    Some(
        Button::new(action, &problem.subject, label)
            .primary(true)
            .render(session),
    )
}

fn button_of_remedy(session: &Session, remedy: &Remedy, is_first: bool) -> Option<Markup> {
    let label = capitalized(&remedy.purpose);
    let link = |path: String| Some(html! { a.button href=(path) { (label) } });
    let button = |action, subject| Button::new(action, subject, &label).primary(is_first);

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
        // It loses data, so it must not look like the obvious choice.
        RemedyAction::FailOver { volume } => button(Action::FailOver, volume).primary(false),
        RemedyAction::MoveVolume { volume, node } => button(Action::MoveVolume, volume).value(node),
    };
    session.is_admin().then(|| button.render(session))
}
