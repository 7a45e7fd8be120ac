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
        let problems: BTreeMap<Cause, &Problem> = problems
            .iter()
            .map(|it| ((it.kind, it.subject.clone()), it))
            .collect();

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
        for (cause, problem) in &problems {
            if firing.contains_key(cause) || is_explained(view, cause) {
                continue;
            }
            if let Some(delays) = delays(problem.kind)
                && is_due(cause, delays.fire)
            {
                changes.push(AlertChange::Fire {
                    cause: cause.clone(),
                    text: problem.summary.clone(),
                    command: problem.command.clone(),
                });
            }
        }

        for cause in firing.keys() {
            let delay = delays(cause.0).unwrap_or_default().resolve;
            if !is_unchanged(view, cause, &problems) && is_due(cause, delay) {
                changes.push(AlertChange::Resolve {
                    cause: cause.clone(),
                });
            }
        }

        changes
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
        ProblemKind::OldState | ProblemKind::Quorum | ProblemKind::NodeDown => (10, 10),
        ProblemKind::UpdateFailed | ProblemKind::JobFailed | ProblemKind::Backup => (0, 10),
        ProblemKind::CrashLoop => (0, 60),
        ProblemKind::ReplicasMissing => (120, 30),
        ProblemKind::DiskFull | ProblemKind::TooHot | ProblemKind::Certificate => (30, 120),
        ProblemKind::Firewall => (30, 30),
        ProblemKind::FailoverPossible | ProblemKind::Address => (30, 10),
        ProblemKind::DataLost
        | ProblemKind::OldData
        | ProblemKind::SecondWriter
        | ProblemKind::NodeCloned => (0, 60),
        ProblemKind::Standby | ProblemKind::Domain => (300, 60),
        ProblemKind::UnderVoltage => (0, 300),
        ProblemKind::Overloaded => (600, 120),
        ProblemKind::Progressing
        | ProblemKind::FailoverDelayed
        | ProblemKind::VolumeMoving
        | ProblemKind::Unbalanced
        | ProblemKind::NoRoom
        | ProblemKind::NodeWarning
        | ProblemKind::Versions => return None,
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

/// Returns whether the problem of an alert still exists, or the leader has no data that shows its
/// end.
fn is_unchanged(
    view: ClusterView<'_>,
    cause: &Cause,
    problems: &BTreeMap<Cause, &Problem>,
) -> bool {
    let (kind, subject) = cause;

    // A new leader has no measurements until the node has reported them.
    let node = view.state.node_named(subject);
    let lacks_value = |load: NodeLoad| *kind == ProblemKind::DiskFull && load.disk_bytes == 0;
    let is_unknown = kind.is_measured()
        && node.is_some_and(|it| status::node(view, it).load.is_none_or(lacks_value));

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
