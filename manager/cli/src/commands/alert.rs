//! `skep alert …`.

use crate::args::choices::choice;
use crate::args::format::ListFormat;
use crate::error::CliError;
use crate::render::alerts;
use crate::target::{Target, warn_if_stale};
use crate::terminal::out;
use clap::Subcommand;
use common::Name;
use common::cluster::alert::ReceiverKind;
use proto::v1;

#[derive(Debug, Subcommand)]
pub(super) enum AlertCommand {
    /// Add a receiver, which gets a message when a problem begins and when it ends
    #[command(after_help = "\
Examples:
  skep alert add ntfy https://ntfy.sh/my-topic
  skep alert add gotify 'https://gotify.example.com/message?token=TOKEN'
  skep alert add email 'smtp://USER:PASSWORD@mail.example.com:587?to=me@example.com'")]
    Add {
        /// Name for the receiver [default: its type]
        #[arg(long)]
        name: Option<Name>,
        /// Type of the receiver: ntfy, webhook, gotify or email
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
        names: Vec<String>,
    },
    /// Send a test message
    Test {
        /// Name of a receiver [default: all receivers]
        #[arg(value_name = "RECEIVER")]
        names: Vec<String>,
    },
}

pub(super) async fn run(target: &Target, command: AlertCommand) -> Result<(), CliError> {
    let mut control = target.control().await?;
    match command {
        AlertCommand::Add { name, kind, url } => {
            let url = if url == "-" {
                std::io::read_to_string(std::io::stdin())
            } else {
                Ok(url)
            };
            let url = url
                .map_err(|it| CliError::unreadable("-".as_ref(), &it))?
                .trim()
                .to_owned();
            let name = name.map_or(kind.to_string(), |it| it.to_string());
            let kind = v1::ReceiverKind::from(kind).into();
            control
                .add_receiver(v1::AddReceiverRequest {
                    name: name.clone(),
                    kind,
                    url,
                })
                .await?;
            out::line(&format!(
                "Added {name}. To send a message now: skep alert test {name}"
            ))
        }
        AlertCommand::Ls { format } => {
            let receivers = warn_if_stale(control.list_receivers(v1::Empty {}).await?).receivers;
            out::write(alerts::receivers(&receivers).render(&format)?)
        }
        AlertCommand::Rm { names } => {
            control
                .remove_receivers(v1::ReceiverNames {
                    names: names.clone(),
                })
                .await?;
            out::lines(names.iter())
        }
        AlertCommand::Test { names } => {
            let tested = control
                .test_receivers(v1::ReceiverNames { names })
                .await?
                .into_inner();
            report(&tested.receivers)
        }
    }
}

fn report(tested: &[v1::ReceiverView]) -> Result<(), CliError> {
    if tested.is_empty() {
        return Err(CliError::Failed(
            "there is no receiver: see `skep alert add --help`".to_owned(),
        ));
    }
    let (good, bad): (Vec<_>, Vec<_>) = tested.iter().partition(|it| it.failure.is_empty());
    out::lines(
        good.iter()
            .map(|it| format!("{}: delivered to {}", it.name, it.host)),
    )?;
    let failures: Vec<_> = bad
        .iter()
        .map(|it| format!("{}: {}", it.name, it.failure))
        .collect();
    if bad.is_empty() {
        Ok(())
    } else {
        Err(CliError::Failed(failures.join("; ")))
    }
}
