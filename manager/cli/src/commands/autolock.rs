//! `skep autolock`, `unlock` and `unlock-key`.

use crate::args::choices::{Words, choice};
use crate::error::CliError;
use crate::terminal::out;
use clap::Subcommand;
use client::Client;
use console::Term;
use proto::v1;
use proto::v1::autolock_request::Action;
use std::io::{self, IsTerminal as _};

const SETTINGS: Words<Action> = &[("on", Action::Enable), ("off", Action::Disable)];

#[derive(Debug, Subcommand)]
pub(super) enum AutolockCommand {
    /// Turn autolock on or off (when on, managers need a key to start)
    ///
    /// With autolock, the data on a manager's disk is encrypted with an unlock key, so a stolen
    /// disk gives no access to the cluster. After a restart, a manager is locked until you run
    /// `skep unlock` on it. While locked, it runs no tasks and does not count towards the quorum.
    Autolock {
        /// on or off
        #[arg(value_parser = choice(SETTINGS))]
        setting: Action,
    },
    /// Unlock this manager after a restart, if autolock is on
    #[command(after_help = "\
Examples:
  skep unlock                          # asks for the unlock key
  skep unlock < /mnt/usb/unlock-key")]
    Unlock,
    /// Show or replace the unlock key
    UnlockKey {
        /// Only print the key
        #[arg(long, short)]
        quiet: bool,
        /// Replace the key; the previous one becomes invalid
        #[arg(long)]
        rotate: bool,
    },
}

pub(super) async fn run(client: &Client, command: AutolockCommand) -> Result<(), CliError> {
    match command {
        AutolockCommand::Autolock { setting } => set(client, setting).await,
        AutolockCommand::Unlock => unlock(client).await,
        AutolockCommand::UnlockKey { quiet, rotate } => {
            let action = if rotate {
                Action::Rotate
            } else {
                Action::Unspecified
            };
            match request(client, action).await? {
                Some(key) if quiet => out::line(&key),
                Some(key) => out::line(&instructions(&key)),
                None => Err(CliError::failed("autolock is off: run `skep autolock on`")),
            }
        }
    }
}

pub(super) async fn set(client: &Client, action: Action) -> Result<(), CliError> {
    match request(client, action).await? {
        Some(key) => out::line(&format!("Autolock is on. {}", instructions(&key))),
        None => out::line("Autolock is off."),
    }
}

/// Returns the unlock key after the action. `Action::Unspecified` only reads it.
async fn request(client: &Client, action: Action) -> Result<Option<String>, CliError> {
    let request = v1::AutolockRequest {
        action: action.into(),
    };
    let answer = client.read(client.control().await?.autolock(request).await?);

    if action != Action::Unspecified && !answer.managers_down.is_empty() {
        out::warning(&format!(
            "these managers are down, and keep their previous unlock key or none until they are \
             back: {}",
            answer.managers_down.join(", ")
        ));
    }

    let key = answer.unlock_key;
    Ok(key.map(|it| String::from_utf8_lossy(&it).into_owned()))
}

fn instructions(key: &str) -> String {
    format!(
        "After a manager restarts, run `skep unlock` on it and enter this key:\n\n    {key}\n\n\
         Store the key in a password manager. Without it, no manager can start again, and the\n\
         daily backups cannot be restored."
    )
}

async fn unlock(client: &Client) -> Result<(), CliError> {
    let mut local = client.local().await?;
    let status = local.status(v1::Empty {}).await?.into_inner();
    if !status.locked {
        return out::line("This node is not locked.");
    }

    let key = if io::stdin().is_terminal() {
        out::ask(
            "Unlock key: ",
            Term::read_secure_line,
            "pass the key on standard input",
        )?
    } else {
        out::read_input()?
    };

    let request = v1::UnlockRequest {
        unlock_key: key.trim().into(),
    };
    local.unlock(request).await?;
    out::line("This manager is unlocked.")
}
