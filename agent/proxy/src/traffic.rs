//! Counts and logs the requests until the next report to the agent.

use crate::control::Report;
use common::ServiceId;
use common::domains::traffic::{LoggedRequest, REPORT_EVERY};
use tokio::sync::watch;
use tokio::time::Instant;

const REQUESTS_PER_REPORT_MAX: usize = 100;

/// Counts and logs the requests until the next report to the agent. Receivers are notified only
/// when the time of the next report changes. Clones share the report.
#[derive(Debug, Clone, Default)]
pub(crate) struct Recorder(watch::Sender<Pending>);

#[derive(Debug, Default)]
struct Pending {
    report: Report,
    /// It is `None` while there is nothing to report, so that an idle proxy needs no timer.
    due_at: Option<Instant>,
}

impl Recorder {
    /// `service` is `None` if the request has not been admitted to any.
    pub(crate) fn record(
        &self,
        service: Option<ServiceId>,
        request: LoggedRequest,
        is_provokable_error: bool,
    ) {
        self.edit(|report| {
            if let Some(service) = service {
                let counted = report.traffic.services.entry(service).or_default();
                counted.count(request.status, request.latency_micros);
                counted.answers.provokable_errors += u64::from(is_provokable_error);
            }

            if report.requests.len() == REQUESTS_PER_REPORT_MAX {
                report.requests.pop_front();
            }
            report.requests.push_back(request);
        });
    }

    pub(crate) fn record_dropped_connection(&self) {
        self.edit(|report| report.dropped_connections += 1);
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

        self.0.send_replace(Pending::default()).report
    }

    /// The first edit of a report decides when it is due.
    fn edit(&self, edit: impl FnOnce(&mut Report)) {
        self.0.send_if_modified(|pending| {
            edit(&mut pending.report);

            let is_first = pending.due_at.is_none();
            if is_first {
                pending.due_at = Some(Instant::now() + REPORT_EVERY);
            }
            is_first
        });
    }
}
