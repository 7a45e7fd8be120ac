//! `skep ca`: the certificate authority of the cluster.

use crate::error::CliError;
use crate::target::{Target, warn_if_stale};
use crate::terminal::out;
use clap::{Args, Subcommand};
use proto::v1::{self, ca_status::Step};
use std::time::Duration;

const POLL_PERIOD: Duration = Duration::from_millis(250);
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

pub(super) async fn run(target: &Target, command: CaCommand) -> Result<(), CliError> {
    let status = status(target).await?;
    let CaCommand::Rotate(Rotate { detach, yes }) = command else {
        return out::write(status.certificate_pem);
    };
    if status.step() == Step::Unspecified {
        target
            .control()
            .await?
            .rotate_ca(v1::RotateCaRequest { dry_run: true })
            .await?;
        out::line("All nodes get new certificates. The current join tokens become invalid.")?;
        out::line("A stolen key of the old CA gives full access until the rotation is complete.")?;
        if !status.down.is_empty() {
            let names = status.down.join(", ");
            out::line(&format!(
                "The rotation waits until you start or remove these nodes: {names}"
            ))?;
        }
        out::confirm(yes)?;
        target
            .control()
            .await?
            .rotate_ca(v1::RotateCaRequest { dry_run: false })
            .await?;
    }
    if detach {
        return out::line("The rotation continues in the background.");
    }
    wait(target).await?;
    out::line(
        "The CA was replaced. Make a new backup with `skep backup`: nodes do not trust a cluster\n\
         that is restored from an earlier one.",
    )
}

async fn status(target: &Target) -> Result<v1::CaStatus, CliError> {
    Ok(warn_if_stale(
        target.control().await?.get_ca(v1::Empty {}).await?,
    ))
}

/// Prints each step, and the nodes that it waits for if it takes long.
async fn wait(target: &Target) -> Result<(), CliError> {
    let (mut shown, mut polls) = ((Step::Unspecified, Vec::new()), 0);
    loop {
        let status = status(target).await?;
        let Some(description) = describe(status.step()) else {
            return Ok(());
        };
        if status.step() != shown.0 {
            out::note(description);
            (shown, polls) = ((status.step(), Vec::new()), 0);
        }
        polls += 1;
        if polls > QUIET_POLLS && status.waiting_for != shown.1 {
            let names = status.waiting_for.join(", ");
            out::note(&format!(
                "waiting for {names}: check `skep node ls` and the daemon's log there"
            ));
            shown.1 = status.waiting_for;
        }
        tokio::time::sleep(POLL_PERIOD).await;
    }
}

/// `None`: the rotation is complete.
fn describe(step: Step) -> Option<&'static str> {
    match step {
        Step::Unspecified => None,
        Step::TrustNew => Some("[1/3] nodes add the new CA"),
        Step::Reissue => Some("[2/3] nodes get certificates from the new CA"),
        Step::DistrustOld => Some("[3/3] nodes remove the old CA"),
    }
}
