//! `skep add` and `skep upgrade`: log in to machines with SSH, and run `deploy/install.sh` there.

mod add;
mod health;
mod installer;
mod machine;
mod package;
mod upgrade;

use crate::error::CliError;
use clap::Subcommand;
use client::Client;

#[derive(Debug, Subcommand)]
pub(super) enum InstallCommand {
    /// Install skep on other machines over SSH, and let them join the cluster
    #[command(after_help = "\
Examples:
  skep add pi@rasp2 pi@rasp3
  skep add --role manager --package skep_0.1.0-1_arm64.deb pi@rasp2 pi@rasp3")]
    Add(add::Add),
    /// Upgrade skep on one node after another, over SSH; tasks keep running
    #[command(after_help = "\
Examples:
  skep upgrade target/packages/*.deb
  skep upgrade --ssh-user pi --node rasp2 skep_0.1.0-1_arm64.deb")]
    Upgrade(upgrade::Upgrade),
}

pub(super) async fn run(client: &Client, command: InstallCommand) -> Result<(), CliError> {
    match command {
        InstallCommand::Add(given) => add::run(client, given).await,
        InstallCommand::Upgrade(given) => upgrade::run(client, given).await,
    }
}
