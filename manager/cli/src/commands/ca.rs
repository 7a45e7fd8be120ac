//! `skep ca`: the certificate authority of the cluster.

use crate::error::CliError;
use crate::terminal::out;
use clap::{Args, Subcommand};
use client::Client;
use proto::v1;
use proto::v1::ca_status::Step;
use std::time::Duration;

const POLL_PERIOD: Duration = Duration::from_millis(250);
/// After this many polls in one step, the command names the nodes that it waits for.
const QUIET_POLLS: u32 = 20;

#[derive(Debug, Subcommand)]
pub(super) enum CaCommand {
    /// Print the certificate of the cluster's certificate authority (CA)
    Show,
    /// Replace the CA, the certificates of all nodes, and the join tokens
    ///
    /// Run it if an unencrypted backup or a manager's disk was lost or stolen. Services keep
    /// running. If a rotation is in progress already, the command waits for that one.
    Rotate(Rotate),
}

#[derive(Debug, Args)]
pub(super) struct Rotate {
    /// Exit immediately instead of waiting until all nodes have new certificates
    #[arg(long, short)]
    detach: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
}

pub(super) async fn run(client: &Client, command: CaCommand) -> Result<(), CliError> {
    let status = status(client).await?;
    let CaCommand::Rotate(given) = command else {
        return out::write(status.certificate_pem);
    };

    let is_rotating = status.step() != Step::Unspecified;
    if !is_rotating {
        start_rotation(client, &status, given.yes).await?;
    }
    if given.detach {
        return out::line("The rotation continues in the background.");
    }

    wait(client).await?;
    out::line(
        "The CA was replaced. Make a new backup with `skep backup`: nodes do not trust a cluster\n\
         that is restored from an earlier one.",
    )
}

async fn status(client: &Client) -> Result<v1::CaStatus, CliError> {
    let response = client.control().await?.get_ca(v1::Empty {}).await?;
    Ok(client.read(response))
}

async fn start_rotation(
    client: &Client,
    status: &v1::CaStatus,
    is_confirmed: bool,
) -> Result<(), CliError> {
    // If the managers would refuse, the user is not asked.
    let dry_run = v1::RotateCaRequest { dry_run: true };
    client.control().await?.rotate_ca(dry_run).await?;

    out::line("All nodes get new certificates. The current join tokens become invalid.")?;
    out::line("A stolen key of the old CA gives full access until the rotation is complete.")?;
    if !status.down.is_empty() {
        let names = status.down.join(", ");
        out::line(&format!(
            "The rotation waits until you start or remove these nodes: {names}"
        ))?;
    }
    out::confirm(is_confirmed)?;

    let request = v1::RotateCaRequest { dry_run: false };
    client.control().await?.rotate_ca(request).await?;
    Ok(())
}

/// Prints each step, and the nodes that it waits for if it takes long.
async fn wait(client: &Client) -> Result<(), CliError> {
    let mut shown_step = Step::Unspecified;
    let mut shown_nodes = Vec::new();
    let mut polls = 0;

    loop {
        let status = status(client).await?;
        let Some(description) = describe(status.step()) else {
            return Ok(());
        };

        if status.step() != shown_step {
            out::note(description);
            shown_step = status.step();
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

/// Returns `None` if the rotation is complete.
fn describe(step: Step) -> Option<&'static str> {
    match step {
        Step::Unspecified => None,
        Step::TrustNew => Some("[1/3] nodes add the new CA"),
        Step::Reissue => Some("[2/3] nodes get certificates from the new CA"),
        Step::DistrustOld => Some("[3/3] nodes remove the old CA"),
    }
}
