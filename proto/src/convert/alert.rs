//! Problems, the receivers of alerts, and the dashboard.

use super::field::enums;
use crate::v1;
use common::cluster::alert::{Problem, ReceiverKind};
use std::fmt;

enums! {
    "receiver.kind": v1::ReceiverKind = ReceiverKind { Ntfy Webhook Gotify Email Heartbeat }
}

impl From<Problem> for v1::Problem {
    fn from(problem: Problem) -> v1::Problem {
        v1::Problem {
            kind: problem.kind.to_string(),
            text: problem.text(),
            summary: problem.summary,
            reason: problem.reason.unwrap_or_default(),
            subject: problem.subject,
            command: problem.command,
            is_of_service: problem.kind.is_of_service(),
            is_of_volume: problem.kind.is_of_volume(),
        }
    }
}

impl fmt::Debug for v1::AddReceiverRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AddReceiverRequest")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for v1::OpenDashboardResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OpenDashboardResponse")
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for v1::DashboardToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DashboardToken").finish_non_exhaustive()
    }
}
