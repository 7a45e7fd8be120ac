//! `skep node rm --stolen` and `skep ca --rotate --stolen`.

use super::confirmation::ConfirmFlag;
use crate::error::CliError;
use crate::terminal::out;
use client::{Client, Force};
use common::command::{Command, Reply};
use common::formats::text::wrapped;
use std::time::Duration;

const POLL_PERIOD: Duration = Duration::from_millis(250);
/// After this many polls, the command leaves the rest to `skep status`.
const POLLS_MAX: u32 = 120;

/// No nodes stand for a copy of the cluster state.
pub(super) async fn report(
    client: &Client,
    nodes: &[String],
    force: Force,
    confirm: ConfirmFlag,
) -> Result<(), CliError> {
    let command = Command::ReportTheft {
        nodes: nodes.to_vec(),
        force: force == Force::Yes,
    };
    let Reply::TheftReported { steps } = confirm.execute(client, &command).await? else {
        return Err(client::Error::UnexpectedReply.into());
    };

    // The cluster doesn't keep this list, so it comes before the wait, which may be interrupted.
    out::line(
        "Only you can change the following. Save this list, because skep won't show it again.",
    )?;
    for step in &steps {
        out::write(wrapped("  - ", step, out::columns()))?;
    }

    out::note("The cluster is replacing its own keys, and continues even if you press Ctrl-C.");
    for _ in 0..POLLS_MAX {
        tokio::time::sleep(POLL_PERIOD).await;

        // A call can fail while the managers renew their certificates.
        let status = client.ca_status().await;
        if status.is_ok_and(|it| !it.is_replacing_keys) {
            return out::line("The cluster's keys were replaced.");
        }
    }
    out::line("That is taking longer than usual. Run `skep status` to see why.")
}
