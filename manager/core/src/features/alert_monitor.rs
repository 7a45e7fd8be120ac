//! Decides when a problem becomes an alert, and when that is resolved. Both need some time, so that
//! a problem that comes and goes is one alert.
//!
//! The alert of a cause names its effects. An effect gets an alert of its own only if it begins
//! later, or outlasts the cause.

use crate::state::alerts::{AlertChange, Cause, FiringAlert};
use crate::status::{self, ClusterView, Goal};
use common::Timestamp;
use common::node::load::NodeLoad;
use common::status::ServiceStatus;
use common::status::problem::{Entry, Problem, ProblemKind, entries};
use common::volume::VolumeName;
use std::collections::BTreeMap;
use std::time::Duration;

/// The text of an alert lists so many effects. Some receivers refuse long messages.
const EFFECTS_MAX: usize = 10;

/// Compares the problems with the alerts that fire. Only the leader has a monitor, so the delays
/// start again after an election.
#[derive(Debug, Default)]
pub struct AlertMonitor {
    /// Since when a problem exists without an alert, or an alert without its problem.
    differs_since: BTreeMap<Cause, Timestamp>,
}

impl AlertMonitor {
    /// Returns the changes of alerts whose delay has passed.
    pub fn check(&mut self, view: ClusterView<'_>, problems: &[Problem]) -> Vec<AlertChange> {
        let firing = &view.state.alerts().firing;
        let now = view.now.at;
        let by_cause: BTreeMap<Cause, &Problem> =
            problems.iter().map(|it| (cause_of(it), it)).collect();

        // Only a cause that still waits keeps its time. So an alert that changes back needs its
        // own delay.
        let before = std::mem::take(&mut self.differs_since);
        let mut is_due = |cause: &Cause, delay: Duration| {
            let since = before.get(cause).copied().unwrap_or(now);
            let is_due = now.since(since) >= delay;
            if !is_due {
                self.differs_since.insert(cause.clone(), since);
            }
            is_due
        };

        let mut changes = Vec::new();
        let news: BTreeMap<Cause, Entry<'_>> =
            entries(problems.iter().filter(|it| is_news(view, it)))
                .into_iter()
                .map(|it| (cause_of(it.cause), it))
                .collect();
        for (cause, entry) in &news {
            if delays(entry.cause.kind).is_some_and(|it| is_due(cause, it.fire)) {
                changes.push(fire(entry));
            }
        }

        for cause in firing.keys() {
            let delay = delays(cause.0).unwrap_or_default().resolve;
            if !is_unchanged(view, cause, &by_cause) && is_due(cause, delay) {
                changes.push(AlertChange::Resolve {
                    cause: cause.clone(),
                });
            }
        }

        changes
    }
}

fn cause_of(problem: &Problem) -> Cause {
    (problem.kind, problem.subject.to_string())
}

/// Whether the problem needs attention, and no alert that fires has named it.
fn is_news(view: ClusterView<'_>, problem: &Problem) -> bool {
    let firing = &view.state.alerts().firing;
    let own = cause_of(problem);

    let of_cause = problem
        .caused_by
        .as_ref()
        .and_then(|it| firing.get(&(it.kind, it.subject.to_string())));
    let is_named =
        firing.contains_key(&own) || of_cause.is_some_and(|it| it.effects.contains(&own));
    problem.needs_attention() && !is_named && !is_explained(view, &own)
}

fn fire(entry: &Entry<'_>) -> AlertChange {
    let Entry { cause, effects } = entry;

    let mut text = cause.summary.clone();
    for effect in effects.iter().take(EFFECTS_MAX) {
        text += &format!("; {}", effect.summary);
    }
    if effects.len() > EFFECTS_MAX {
        text += &format!("; and {} more", effects.len() - EFFECTS_MAX);
    }

    let command = if effects.is_empty() {
        &cause.command
    } else {
        "skep status"
    };
    AlertChange::Fire {
        cause: cause_of(cause),
        alert: FiringAlert {
            summary: cause.summary.clone(),
            effects: effects.iter().map(|it| cause_of(it)).collect(),
        },
        text,
        command: command.to_owned(),
    }
}

#[derive(Debug, Default)]
struct Delays {
    /// How long a problem must exist before its alert fires.
    fire: Duration,
    /// How long the problem must be gone before its alert is resolved.
    resolve: Duration,
}

/// Returns `None` for the kinds of problems that never become alerts.
fn delays(kind: ProblemKind) -> Option<Delays> {
    let (fire, resolve) = match kind {
        ProblemKind::SplitBrain => (0, 60),
        ProblemKind::OldState | ProblemKind::Quorum | ProblemKind::NodeDown => (10, 10),
        ProblemKind::UpdateFailed
        | ProblemKind::JobFailed
        | ProblemKind::Backup
        | ProblemKind::NotDeployed => (0, 10),
        ProblemKind::CrashLoop => (0, 60),
        ProblemKind::ReplicasMissing | ProblemKind::Unhealthy => (120, 30),
        ProblemKind::DiskFull | ProblemKind::TooHot | ProblemKind::Certificate => (30, 120),
        ProblemKind::Proxy | ProblemKind::Stalled | ProblemKind::DataMissing => (30, 30),
        // A new leader waits for minutes before it calls anything overdue.
        ProblemKind::Overdue => (60, 240),
        ProblemKind::FailoverPossible | ProblemKind::Address => (30, 10),
        ProblemKind::WritesLost
        | ProblemKind::OldData
        | ProblemKind::SecondWriter
        | ProblemKind::StaleMount
        | ProblemKind::Stolen
        | ProblemKind::NodeCloned => (0, 60),
        ProblemKind::Standby | ProblemKind::Domain | ProblemKind::PlainTunnel => (300, 60),
        // A restarted agent needs a minute to find these again.
        ProblemKind::PathBlocked | ProblemKind::PortClosed => (60, 120),
        // A new leader must see a minute of failures first.
        ProblemKind::Receiver => (300, 120),
        ProblemKind::UnderVoltage => (0, 300),
        ProblemKind::Overloaded => (600, 120),
        ProblemKind::Progressing
        | ProblemKind::FailoverDelayed
        | ProblemKind::Unbalanced
        | ProblemKind::NoRoom
        | ProblemKind::NodeWarning
        | ProblemKind::WrongClock
        | ProblemKind::Versions
        | ProblemKind::Notice => return None,
    };

    Some(Delays {
        fire: Duration::from_secs(fire),
        resolve: Duration::from_secs(resolve),
    })
}

/// Returns whether another alert covers this cause: a crash loop needs no second alert about its
/// missing replicas.
fn is_explained(view: ClusterView<'_>, cause: &Cause) -> bool {
    let (kind, subject) = cause;
    let firing = &view.state.alerts().firing;
    *kind == ProblemKind::ReplicasMissing
        && firing.contains_key(&(ProblemKind::CrashLoop, subject.clone()))
}

/// Whether tasks can use the volume again, or a user has given it up.
fn is_on_primary(
    view: ClusterView<'_>,
    problems: &BTreeMap<Cause, &Problem>,
    volume: &str,
) -> bool {
    let name = VolumeName::new(volume);
    let has_problem = |kind| problems.contains_key(&(kind, volume.to_owned()));

    view.state
        .primary(&name)
        .is_none_or(|it| view.state.is_up(it))
        && view.state.check_not_moving(&name).is_ok()
        && !has_problem(ProblemKind::FailoverPossible)
        && !has_problem(ProblemKind::DataMissing)
}

/// Returns whether the problem of an alert still exists, or the leader has no data that shows its
/// end.
fn is_unchanged(
    view: ClusterView<'_>,
    cause: &Cause,
    problems: &BTreeMap<Cause, &Problem>,
) -> bool {
    let (kind, subject) = cause;

    // What was failing is not over while another attempt is under way.
    let is_under_way = problems.contains_key(&(ProblemKind::Progressing, subject.clone()));
    let awaits_operation = matches!(
        kind,
        ProblemKind::Stalled | ProblemKind::Standby | ProblemKind::Domain
    );
    let awaits_data = matches!(
        kind,
        ProblemKind::FailoverPossible | ProblemKind::DataMissing
    );
    if awaits_operation && is_under_way || awaits_data && !is_on_primary(view, problems, subject) {
        return true;
    }

    // A new leader has no measurements until the node has reported them.
    let node = view.state.node_named(subject);
    let lacks_value = |load: NodeLoad| *kind == ProblemKind::DiskFull && load.disk_bytes == 0;
    let is_measured = matches!(
        kind,
        ProblemKind::Proxy
            | ProblemKind::DiskFull
            | ProblemKind::TooHot
            | ProblemKind::UnderVoltage
            | ProblemKind::Certificate
    );
    let is_unknown =
        is_measured && node.is_some_and(|it| status::node(view, it).load.is_none_or(lacks_value));

    // A service can change between a crash loop and missing replicas without recovering.
    let is_about_replicas = matches!(kind, ProblemKind::CrashLoop | ProblemKind::ReplicasMissing);
    let service = view.state.service_named(subject);
    let is_still_broken = is_about_replicas
        && service.is_some_and(|service| {
            let ServiceStatus {
                running, desired, ..
            } = status::service(view, service, Goal::Spec);
            running < desired || problems.contains_key(&(ProblemKind::CrashLoop, subject.clone()))
        });

    problems.contains_key(cause) || is_unknown || is_still_broken
}
