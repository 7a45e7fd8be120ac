//! `skep node reboot`. The cluster does the work, and this only watches.

use crate::error::CliError;
use crate::render::progress::Line;
use crate::terminal::out;
use crate::terminal::progress::{Screen, Verbosity};
use clap::Args;
use client::{Client, POLL_INTERVAL};
use std::time::Duration;
use tokio::time::Instant;

/// With fewer than three managers, there is no leader while one of them reboots.
const NO_LEADER_LIMIT: Duration = Duration::from_secs(600);
const CONTINUES: &str = "The cluster carries the reboots out. `skep status` shows their progress.";

#[derive(Debug, Args)]
pub(super) struct Reboot {
    /// Reboot all nodes: first the workers, and this node last
    #[arg(long, conflicts_with = "nodes")]
    all: bool,
    /// Reboot no further node
    #[arg(long, conflicts_with_all = ["all", "nodes", "detach"])]
    cancel: bool,
    /// Do not wait until the nodes are back
    #[arg(long, short)]
    detach: bool,
    /// Name, ID or ID prefix of a node, or `self`
    #[arg(value_name = "NODE", required_unless_present_any = ["all", "cancel"])]
    nodes: Vec<String>,
}

pub(super) async fn run(client: &Client, given: Reboot) -> Result<(), CliError> {
    if given.cancel {
        client.cancel_reboots().await?;
        return out::line("No further node is rebooted.");
    }

    client
        .reboot_nodes((!given.all).then_some(given.nodes))
        .await?;
    out::line(CONTINUES)?;
    if given.detach {
        return Ok(());
    }

    let mut screen = Screen::open(Verbosity::Progress);
    let ended = wait_for_end(&client.silent(), &mut screen).await;
    screen.close();

    ended?;
    out::line("The nodes are back, and all services run.")
}

async fn wait_for_end(client: &Client, screen: &mut Screen) -> Result<(), CliError> {
    let mut answered_at = Instant::now();

    loop {
        let activity = match client
            .reboot_status()
            .await
            .map(|it| (it.activity, it.failure))
        {
            Ok((Some(activity), _)) => {
                answered_at = Instant::now();
                activity
            }
            Ok((None, None)) => return Ok(()),
            Ok((None, Some(failure))) => {
                return Err(CliError::Failed(format!(
                    "the reboots were stopped: {failure}"
                )));
            }
            Err(error) if answered_at.elapsed() > NO_LEADER_LIMIT => return Err(error.into()),
            Err(_) => "waiting for the managers".to_owned(),
        };

        screen.show(&[Line::new("reboot".to_owned(), activity)])?;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
