//! `skep ca`: the certificate authority of the cluster.

use super::confirmation::ConfirmFlag;
use super::thefts;
use crate::args::unsupported_flags::UnsupportedClusterFlags;
use crate::error::CliError;
use crate::terminal::out;
use clap::Args;
use client::{CaStatus, Client, Force, RotationStep};
use common::command::{Command, Risks};
use std::time::Duration;

const POLL_PERIOD: Duration = Duration::from_millis(250);
/// After this many polls in one step, the command names the nodes that it waits for.
const QUIET_POLLS: u32 = 20;

#[derive(Debug, Args)]
pub(super) struct Ca {
    #[command(flatten)]
    unsupported: UnsupportedClusterFlags,
    /// Accepted for compatibility with Docker
    #[arg(long, short, hide = true)]
    quiet: bool,
    /// Replace the CA, the certificates of all nodes, and the join tokens
    #[arg(long)]
    rotate: bool,
    /// Exit immediately instead of waiting until all nodes have new certificates
    #[arg(long, short)]
    detach: bool,
    /// Replace all that a manager has, because a backup, an old card or a removed node is stolen
    #[arg(long, requires = "rotate", conflicts_with = "detach")]
    stolen: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
}

pub(super) async fn run(client: &Client, given: Ca) -> Result<(), CliError> {
    let status = client.ca_status().await?;
    if !given.rotate {
        return out::write(status.certificate_pem);
    }

    if given.stolen {
        let confirm = ConfirmFlag { yes: given.yes };
        return thefts::report(client, &[], Force::No, confirm).await;
    }

    if status.rotation.is_none() {
        start_rotation(client, &status, given.yes).await?;
    }
    if given.detach {
        return out::line("The rotation continues in the background.");
    }

    wait(client).await?;
    out::line(
        "The CA was replaced. Make a new backup with `skep backup run` or `save`: nodes do not trust a cluster\n\
         that is restored from an earlier one.",
    )
}

async fn start_rotation(
    client: &Client,
    status: &CaStatus,
    is_confirmed: bool,
) -> Result<(), CliError> {
    // If the managers would refuse, the user is not asked.
    let command = Command::RotateCa { is_dry_run: true };
    client.execute(&command, Risks::Refuse).await?;

    out::line("All nodes get new certificates. The current join tokens become invalid.")?;
    out::line("This does not lock out a thief of the old CA: use --stolen for that.")?;
    if !status.nodes_down.is_empty() {
        let names = status.nodes_down.join(", ");
        out::line(&format!(
            "The rotation waits until you start or remove these nodes: {names}"
        ))?;
    }
    out::confirm(is_confirmed)?;

    let command = Command::RotateCa { is_dry_run: false };
    client.execute(&command, Risks::Refuse).await?;
    Ok(())
}

/// Prints each step, and the nodes that it waits for if it takes long.
async fn wait(client: &Client) -> Result<(), CliError> {
    let mut shown_step = None;
    let mut shown_nodes = Vec::new();
    let mut polls = 0;

    loop {
        let status = client.ca_status().await?;
        let Some(step) = status.rotation else {
            return Ok(());
        };

        if shown_step != Some(step) {
            out::note(describe(step));
            shown_step = Some(step);
            shown_nodes.clear();
            polls = 0;
        }

        polls += 1;
        if polls > QUIET_POLLS && status.waiting_for != shown_nodes {
            let names = status.waiting_for.join(", ");
            out::note(&format!(
                "waiting for {names}: check `skep node ls` and the daemon's log there"
            ));
            shown_nodes = status.waiting_for;
        }

        tokio::time::sleep(POLL_PERIOD).await;
    }
}

fn describe(step: RotationStep) -> &'static str {
    match step {
        RotationStep::PinKeys => "[0/3] nodes lock out the thief of the old CA",
        RotationStep::TrustNew => "[1/3] nodes add the new CA",
        RotationStep::Reissue => "[2/3] nodes get certificates from the new CA",
        RotationStep::DistrustOld => "[3/3] nodes remove the old CA",
    }
}
