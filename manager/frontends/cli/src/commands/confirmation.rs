//! Asks before a change that the managers consider a risk to data.

use crate::error::CliError;
use crate::render::wrapped;
use crate::terminal::out;
use clap::Args;
use client::Client;
use common::command::{Command, Reply, Risks};
use std::collections::BTreeSet;

#[derive(Debug, Clone, Copy, Default, Args)]
pub(super) struct ConfirmFlag {
    /// Do not ask if a task would start without its data, or stop because it cannot move
    #[arg(long, short)]
    pub(super) yes: bool,
}

impl ConfirmFlag {
    /// Sends a command. If the managers want a confirmation, gets it and sends the command again.
    pub(super) async fn execute(
        self,
        client: &Client,
        command: &Command,
    ) -> Result<Reply, CliError> {
        self.send(async |risks| client.execute(command, risks).await)
            .await
    }

    /// Like [`ConfirmFlag::execute`], for a method of the client that sends a command.
    pub(super) async fn send<T>(
        self,
        request: impl AsyncFn(Risks) -> Result<T, client::Error>,
    ) -> Result<T, CliError> {
        // Also with `--yes`, the first request is unconfirmed, so that the risks are printed.
        let risks = match Box::pin(request(Risks::Refuse)).await {
            Err(client::Error::Unconfirmed { risks }) => risks,
            answer => return Ok(answer?),
        };
        self.confirm(&risks)?;

        let answer = Box::pin(request(Risks::Accept(risks))).await;
        answer.map_err(after_confirmation)
    }

    pub(super) fn confirm(self, risks: &[String]) -> Result<(), CliError> {
        print_risks(risks);
        out::confirm(self.yes)
    }
}

/// Prints one warning, however many volumes and tasks the command concerns.
fn print_risks(risks: &[String]) {
    let mut seen = BTreeSet::new();
    let distinct = Vec::from_iter(risks.iter().filter(|it| seen.insert(*it)));

    match distinct[..] {
        [] => {}
        [only] => out::warning(only),
        _ => {
            out::warning("if you continue:");
            for risk in distinct {
                out::note(wrapped("  - ", risk, out::columns()).trim_end());
            }
        }
    }
}

/// Explains the error of a confirmed command. New risks mean that the question was out of date.
pub(super) fn after_confirmation(error: client::Error) -> CliError {
    let client::Error::Unconfirmed { risks } = error else {
        return error.into();
    };

    print_risks(&risks);
    CliError::failed(
        "skep did not do this, because the risks changed after it asked. To accept the new ones, \
         run the command again",
    )
}
