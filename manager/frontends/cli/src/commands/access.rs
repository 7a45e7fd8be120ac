//! `skep exec`, `run` and `cp`: finds a task, and opens a stream to it.

mod cp;
mod exec;
mod find;
mod run;
mod terminal;

use crate::error::CliError;
use clap::Subcommand;
use client::Client;

#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub(super) enum AccessCommand {
    /// Run a command in a running service, on any node
    #[command(after_help = "\
Examples:
  skep exec web                          # a shell in one of the replicas
  skep exec db psql < dump.sql
  skep exec --all web nginx -s reload")]
    Exec(exec::Exec),
    /// Run a one-off command in a new container of a service
    #[command(
        override_usage = "skep run [OPTIONS] SERVICE [COMMAND] [ARG...]\n       \
            skep run [OPTIONS] --image IMAGE [COMMAND] [ARG...]",
        after_help = "\
The container has the image, environment, networks, secrets and volumes of the deployed service.

Examples:
  skep run --rm web ./manage.py migrate
  skep run --rm --network shop_default --image alpine sh"
    )]
    Run(Box<run::Run>),
    /// Copy files between this machine and a task or volume
    #[command(after_help = "\
Examples:
  skep cp web:/var/log/app.log .
  skep cp site/. web.2:/srv              # the contents of a directory
  skep cp shop_data:/ - > data.tar       # a volume, as a tar archive")]
    Cp(cp::Cp),
}

pub(super) async fn run(client: &Client, command: AccessCommand) -> Result<(), CliError> {
    match command {
        AccessCommand::Exec(given) => Box::pin(exec::run(client, given)).await,
        AccessCommand::Run(given) => Box::pin(run::run(client, *given)).await,
        AccessCommand::Cp(given) => Box::pin(cp::run(client, given)).await,
    }
}
