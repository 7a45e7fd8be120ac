//! Compares the answers of an update's new tasks with those of the old ones.
//!
//! A few errors can be chance, and a broken database fails both versions. So the new tasks must be
//! worse beyond doubt, and an update without traffic never fails here. The proxies leave out the
//! answers to strangers, who could choose requests that always fail.

use crate::state::State;
use common::domains::traffic::Answers;
use common::service::Service;
use common::service::update::{UpdateFailure, UpdateState};
use common::{TaskId, Timestamp};

const ERRORS_MIN: u64 = 5;
/// A smaller increase of the share of errors does not fail an update.
const INCREASE_MIN: f64 = 0.02;
/// A quiet site has few old answers, and a new leader has none. They are taken to be mostly good.
const ASSUMED_SHARE_MAX: f64 = 0.5;
/// The standard deviations for a confidence of 99 %.
const DEVIATIONS: f64 = 2.58;
/// Older answers are halved beyond this number, so that recent ones count more.
const BASELINE_REQUESTS_MAX: u64 = 2_000;

#[derive(Debug, Clone, Default)]
pub(crate) struct Comparison {
    /// The answers between updates.
    baseline: Answers,
    /// The beginning of the update to which `old` and `new` belong.
    update_started_at: Option<Timestamp>,
    old: Answers,
    new: Answers,
}

impl Comparison {
    pub(crate) fn add(&mut self, state: &State, service: &Service, task: TaskId, answers: Answers) {
        let Some(task) = state.task_of(service.id, task) else {
            return;
        };
        let is_current = state
            .task_spec(task)
            .is_some_and(|it| service.spec.task.is_satisfied_by(it));

        match service.update.as_ref().map(|it| (it.state, it.started.at)) {
            Some((UpdateState::Updating, started_at)) => {
                if self.update_started_at.replace(started_at) != Some(started_at) {
                    self.old = Answers::default();
                    self.new = Answers::default();
                }
                if is_current {
                    self.new += answers;
                } else {
                    self.old += answers;
                }
            }
            Some((UpdateState::Completed | UpdateState::RolledBack, _)) | None if is_current => {
                self.add_to_baseline(answers);
            }
            Some(_) | None => {}
        }
    }

    fn add_to_baseline(&mut self, answers: Answers) {
        self.baseline += answers;

        while self.baseline.requests > BASELINE_REQUESTS_MAX {
            self.baseline.requests /= 2;
            self.baseline.errors /= 2;
        }
    }

    pub(crate) fn failure(&self, service: &Service) -> Option<UpdateFailure> {
        let update = service.update.as_ref()?;
        let is_this_update = self.update_started_at == Some(update.started.at);
        if !is_this_update || update.state != UpdateState::Updating {
            return None;
        }

        let mut old = self.baseline;
        old += self.old;
        if self.new.errors < ERRORS_MIN {
            return None;
        }

        let (new_share_min, _) = error_share(self.new);
        let (_, old_share_max) = error_share(old);
        let old_share_max = match old.errors {
            0 => old_share_max.min(ASSUMED_SHARE_MAX),
            _ => old_share_max,
        };
        let old_share_now = self.old.errors as f64 / self.old.requests.max(1) as f64;

        let is_worse = new_share_min > old_share_max.max(old_share_now) + INCREASE_MIN;
        is_worse.then_some(UpdateFailure::ServerErrors { new: self.new, old })
    }
}

/// Returns the range in which the true share of errors lies: the Wilson score interval.
fn error_share(answers: Answers) -> (f64, f64) {
    if answers.requests == 0 {
        return (0.0, 1.0);
    }

    let requests = answers.requests as f64;
    let errors = answers.errors.min(answers.requests) as f64;
    let square = DEVIATIONS * DEVIATIONS;

    let center = errors + square / 2.0;
    let spread = DEVIATIONS * (errors * (requests - errors) / requests + square / 4.0).sqrt();
    let scale = requests + square;
    ((center - spread) / scale, (center + spread) / scale)
}
