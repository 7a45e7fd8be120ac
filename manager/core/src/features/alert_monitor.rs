//! Decides when a problem becomes an alert, and when that is resolved. Both need some time, so that
//! a problem that comes and goes is one alert.

use crate::state::alerts::{AlertChange, Cause};
use crate::status::{self, ClusterView, Goal};
use common::Timestamp;
use common::cluster::alert::{Problem, ProblemKind};
use common::node::load::NodeLoad;
use common::status::ServiceStatus;
use std::collections::BTreeMap;
use std::time::Duration;

/// Only the leader has it. After an election, the delays start again.
#[derive(Debug, Default)]
pub struct AlertMonitor {
    /// Since when a problem exists without an alert, or an alert without its problem.
    differs_since: BTreeMap<Cause, Timestamp>,
}

impl AlertMonitor {
    pub fn check(&mut self, view: ClusterView<'_>, problems: &[Problem]) -> Vec<AlertChange> {
        let (firing, now) = (&view.state.alerts().firing, view.now.at);
        let problems: BTreeMap<Cause, &Problem> = problems
            .iter()
            .map(|it| ((it.kind, it.subject.clone()), it))
            .collect();
        let new = problems.iter().filter(|(it, _)| !firing.contains_key(it));
        let new = new
            .filter(|(it, _)| !is_explained(view, it))
            .filter_map(|(cause, it)| {
                let (text, command) = (it.summary.clone(), it.command.clone());
                let fire = AlertChange::Fire {
                    cause: cause.clone(),
                    text,
                    command,
                };
                Some((cause, delays(cause.0)?.0, fire))
            });
        let gone = firing
            .keys()
            .filter(|it| !is_unchanged(view, it, &problems));
        let gone = gone.map(|cause| {
            let delay = delays(cause.0).unwrap_or_default().1;
            (
                cause,
                delay,
                AlertChange::Resolve {
                    cause: cause.clone(),
                },
            )
        });
        let before = std::mem::take(&mut self.differs_since);
        let due = new.chain(gone).filter(|(cause, delay, _)| {
            let since = before.get(cause).copied().unwrap_or(now);
            self.differs_since.insert((*cause).clone(), since);
            now.since(since) >= *delay
        });
        let due: Vec<_> = due.collect();
        // An alert that changes back needs its own delay.
        self.differs_since
            .retain(|it, _| due.iter().all(|(cause, ..)| *cause != it));
        due.into_iter().map(|(.., change)| change).collect()
    }
}

/// How long a problem must exist before its alert fires, and be gone before it is resolved.
fn delays(kind: ProblemKind) -> Option<(Duration, Duration)> {
    let (fire, resolve) = match kind {
        ProblemKind::Quorum | ProblemKind::NodeDown => (10, 10),
        ProblemKind::UpdateFailed | ProblemKind::JobFailed => (0, 10),
        ProblemKind::CrashLoop => (0, 60),
        ProblemKind::ReplicasMissing => (120, 30),
        ProblemKind::DiskFull | ProblemKind::TooHot | ProblemKind::Certificate => (30, 120),
        ProblemKind::UnderVoltage => (0, 300),
        ProblemKind::Progressing
        | ProblemKind::FailoverDelayed
        | ProblemKind::Unbalanced
        | ProblemKind::NoRoom
        | ProblemKind::NodeWarning
        | ProblemKind::Versions => return None,
    };
    Some((Duration::from_secs(fire), Duration::from_secs(resolve)))
}

/// A crash loop needs no second alert about its missing replicas.
fn is_explained(view: ClusterView<'_>, (kind, subject): &Cause) -> bool {
    *kind == ProblemKind::ReplicasMissing
        && view
            .state
            .alerts()
            .firing
            .contains_key(&(ProblemKind::CrashLoop, subject.clone()))
}

/// Whether the problem of an alert still exists, or may exist for all that the leader has received.
fn is_unchanged(
    view: ClusterView<'_>,
    cause: &Cause,
    problems: &BTreeMap<Cause, &Problem>,
) -> bool {
    let (kind, subject) = cause;
    let is_measured = kind.is_measured();
    let node = view.state.node_named(subject).filter(|_| is_measured);
    let is_unknown = |load: NodeLoad| *kind == ProblemKind::DiskFull && load.disk_bytes == 0;
    let is_unknown = node.is_some_and(|it| status::node(view, it).load.is_none_or(is_unknown));
    // The problem of a service can change its kind without an end.
    let of_service = [ProblemKind::CrashLoop, ProblemKind::ReplicasMissing];
    let service = view
        .state
        .service_named(subject)
        .filter(|_| of_service.contains(kind));
    let is_still_broken = service.is_some_and(|service| {
        let ServiceStatus {
            running, desired, ..
        } = status::service(view, service, Goal::Spec);
        running < desired || problems.contains_key(&(ProblemKind::CrashLoop, subject.clone()))
    });
    problems.contains_key(cause) || is_unknown || is_still_broken
}
