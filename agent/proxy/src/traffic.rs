//! Counts and logs the requests until the next report to the agent.

use crate::control::Report;
use common::ServiceId;
use common::domains::traffic::{LoggedRequest, REPORT_EVERY};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

const REQUESTS_PER_REPORT_MAX: usize = 100;
/// Limits the early reports that many requests for a service without a task cause.
const WAKE_EVERY_MIN: Duration = Duration::from_millis(250);

/// Counts and logs the requests until the next report to the agent. Receivers are notified only
/// when the time of the next report changes.
#[derive(Debug, Default)]
pub(crate) struct Recorder(watch::Sender<Pending>);

#[derive(Debug, Default)]
struct Pending {
    report: Report,
    /// It is `None` while there is nothing to report, so that an idle proxy needs no timer.
    due_at: Option<Instant>,
    reported_at: Option<Instant>,
}

impl Recorder {
    /// `service` is `None` if the request has not been admitted to any.
    pub(crate) fn record(&self, service: Option<ServiceId>, request: LoggedRequest) {
        self.edit(REPORT_EVERY, |report| {
            if let Some(service) = service {
                let counted = report.traffic.services.entry(service).or_default();
                counted.count(request.status, request.latency_micros);
            }

            if report.requests.len() == REQUESTS_PER_REPORT_MAX {
                report.requests.pop_front();
            }
            report.requests.push_back(request);
        });
    }

    pub(crate) fn record_full(&self) {
        self.edit(REPORT_EVERY, |report| report.was_full = true);
    }

    /// The next report has the service, even if none of its requests has an answer by then.
    pub(crate) fn keep_awake(&self, service: ServiceId) {
        self.mention(service, REPORT_EVERY);
    }

    /// Reports the service at once, because a request waits for its first task.
    pub(crate) fn wake(&self, service: ServiceId) {
        let since_report = self.0.borrow().reported_at.map(|it| it.elapsed());
        let within = WAKE_EVERY_MIN.saturating_sub(since_report.unwrap_or(Duration::MAX));
        self.mention(service, within);
    }

    fn mention(&self, service: ServiceId, within: Duration) {
        self.edit(within, |report| {
            report.traffic.services.entry(service).or_default();
        });
    }

    /// The call can be cancelled without losing a report.
    pub(crate) async fn next_report(&self) -> Report {
        let mut pending = self.0.subscribe();

        loop {
            let due_at = pending.borrow_and_update().due_at;
            let due = tokio::time::sleep_until(due_at.unwrap_or_else(Instant::now));

            tokio::select! {
                () = due, if due_at.is_some() => break,
                _ = pending.changed() => {}
            }
        }

        let next = Pending {
            reported_at: Some(Instant::now()),
            ..Pending::default()
        };
        self.0.send_replace(next).report
    }

    /// The report is sent within this time.
    fn edit(&self, within: Duration, edit: impl FnOnce(&mut Report)) {
        self.0.send_if_modified(|pending| {
            edit(&mut pending.report);

            let due_at = Instant::now() + within;
            let is_earlier = pending.due_at.is_none_or(|it| due_at < it);
            if is_earlier {
                pending.due_at = Some(due_at);
            }
            is_earlier
        });
    }
}
