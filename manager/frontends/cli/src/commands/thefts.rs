//! `skep node rm --stolen`, `skep ca --rotate --stolen` and `skep node stolen`.

use super::confirmation::ConfirmFlag;
use crate::error::CliError;
use crate::render::thefts;
use crate::terminal::out;
use client::{Client, Force};
use common::command::{Command, Risks};
use std::time::Duration;

const POLL_PERIOD: Duration = Duration::from_millis(250);
/// After this many polls, the command lists the steps anyway. The first says what takes so long.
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
    confirm.execute(client, &command).await?;
    out::note("The cluster replaces its keys, even if you end this command.");

    for _ in 0..POLLS_MAX {
        tokio::time::sleep(POLL_PERIOD).await;

        // A call can fail while the managers renew their certificates.
        let status = client.theft_status().await;
        if status.is_ok_and(|it| !it.is_replacing_keys) {
            out::line("The keys of the cluster were replaced.")?;
            break;
        }
    }
    list(client, Vec::new()).await
}

pub(super) async fn list(client: &Client, done: Vec<u32>) -> Result<(), CliError> {
    if !done.is_empty() {
        let command = Command::FinishTheftSteps {
            numbers: done.into_iter().collect(),
        };
        client.execute(&command, Risks::Refuse).await?;
    }

    let status = client.theft_status().await?;
    out::write(thefts::steps(&status.steps, out::columns()))
}
