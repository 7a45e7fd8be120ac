//! `skep alert …`.

use crate::args::choices::choice;
use crate::args::format::ListFormat;
use crate::error::CliError;
use crate::render::alerts;
use crate::terminal::out;
use clap::{ArgAction, Subcommand};
use client::Client;
use common::Name;
use common::cluster::alert::ReceiverKind;
use common::command::{Command, Risks};
use common::secret::Secret;
use common::status::alert::ReceiverView;

#[derive(Debug, Subcommand)]
pub(super) enum AlertCommand {
    /// Add a receiver, which gets a message when a problem begins and when it ends
    #[command(after_help = "\
Examples:
  skep alert add ntfy https://ntfy.sh/my-topic
  skep alert add gotify 'https://gotify.example.com/message?token=TOKEN'
  skep alert add heartbeat https://hc-ping.com/UUID    # requested twice a minute, by the leader")]
    Add {
        /// Name for the receiver [default: its type]
        #[arg(long)]
        name: Option<Name>,
        /// Type of the receiver: ntfy, webhook, gotify or heartbeat
        #[arg(value_name = "TYPE", value_parser = choice(ReceiverKind::VALUES))]
        kind: ReceiverKind,
        /// Address of the receiver; `-` reads it from standard input
        url: String,
    },
    /// List receivers
    #[command(alias = "list")]
    Ls {
        #[arg(long, default_value = "table", help = ListFormat::HELP)]
        format: ListFormat,
    },
    /// Remove receivers
    #[command(alias = "remove")]
    Rm {
        /// Name of a receiver
        #[arg(value_name = "RECEIVER", required = true)]
        names: Vec<Name>,
    },
    /// Check for newer images once a day, and notify the receivers
    ///
    /// Each new version is reported once, and nothing is updated automatically. `skep outdated`
    /// checks right now, and `skep up --pull` applies the updates.
    Updates {
        /// Whether to check
        #[arg(value_name = "on|off", value_parser = choice(&[("on", true), ("off", false)]))]
        #[arg(action = ArgAction::Set)]
        is_on: bool,
    },
    /// Send a test message
    Test {
        /// Name of a receiver [default: all receivers]
        #[arg(value_name = "RECEIVER")]
        names: Vec<String>,
    },
}

pub(super) async fn run(client: &Client, command: AlertCommand) -> Result<(), CliError> {
    match command {
        AlertCommand::Add { name, kind, url } => {
            let url = if url == "-" { out::read_input()? } else { url };
            let name = name.unwrap_or_else(|| kind.default_name());

            let command = Command::AddReceiver {
                name: name.clone(),
                kind,
                url: Secret::new(url.trim().into()),
            };
            client.execute(&command, Risks::Refuse).await?;
            out::line(&format!(
                "Added {name}. To send a message now: skep alert test {name}"
            ))
        }
        AlertCommand::Ls { format } => {
            let receivers = client.receivers().await?;
            out::write(alerts::receivers(&receivers).render(&format)?)
        }
        AlertCommand::Rm { names } => {
            let command = Command::RemoveReceivers {
                names: names.clone(),
            };
            client.execute(&command, Risks::Refuse).await?;
            out::lines(&names)
        }
        AlertCommand::Updates { is_on } => {
            let command = Command::SetUpdateCheck { is_on };
            client.execute(&command, Risks::Refuse).await?;

            out::line(if is_on {
                "skep checks for newer images now, and then once a day."
            } else {
                "skep no longer checks for newer images."
            })
        }
        AlertCommand::Test { names } => {
            let tested = client.test_receivers(&names).await?;
            report(&tested)
        }
    }
}

fn report(tested: &[ReceiverView]) -> Result<(), CliError> {
    if tested.is_empty() {
        return Err(CliError::failed(
            "there is no receiver: see `skep alert add --help`",
        ));
    }

    let mut failures = Vec::new();
    for receiver in tested {
        let name = &receiver.name;
        match &receiver.failure {
            None => out::line(&format!("{name}: delivered to {}", receiver.host))?,
            Some(failure) => failures.push(format!("{name}: {failure}")),
        }
    }

    if !failures.is_empty() {
        return Err(CliError::Failed(failures.join("; ")));
    }
    Ok(())
}
