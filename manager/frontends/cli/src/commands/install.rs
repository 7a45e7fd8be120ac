//! `skep add` and `skep upgrade`: log in to machines with SSH, and run `deploy/install.sh` there.

mod add;
mod health;
mod installer;
mod machine;
mod package;
mod release;
mod remote;
mod upgrade;

use super::local_node::LocalNode;
use crate::error::CliError;
use clap::Subcommand;
use client::Client;

#[derive(Debug, Subcommand)]
pub(super) enum InstallCommand {
    /// Install skep on other machines over SSH, and let them join the cluster
    ///
    /// Each machine downloads its package from the release that this skep was installed from, and
    /// verifies its signature. A skep that is not from a release installs a copy of itself.
    #[command(after_help = "\
Examples:
  skep add pi@rasp2 pi@rasp3
  skep add --role manager pi@rasp2 pi@rasp3
  skep add --package skep_0.1.0-1_arm64.deb pi@rasp2")]
    Add(add::Add),
    /// Upgrade skep on one node after another, over SSH; tasks keep running
    ///
    /// Each node downloads its newest package from the address that this skep was installed from,
    /// and verifies its signature.
    #[command(after_help = "\
Examples:
  skep upgrade --ssh-user pi
  skep upgrade --ssh-user pi --node rasp2 skep_0.1.0-1_arm64.deb")]
    Upgrade(upgrade::Upgrade),
}

pub(super) async fn run(
    client: &Client,
    command: InstallCommand,
    node: Option<LocalNode>,
) -> Result<(), CliError> {
    match command {
        InstallCommand::Add(given) => add::run(client, given, node).await,
        InstallCommand::Upgrade(given) => upgrade::run(client, given).await,
    }
}
