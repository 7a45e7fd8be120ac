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
    /// Run a command in a running task, on any node
    #[command(after_help = "\
Examples:
  skep exec web                          # a shell in one of the replicas
  skep exec -i db psql < dump.sql
  skep exec --all web nginx -s reload")]
    Exec(exec::Exec),
    /// Run a command once in a new container, as a job on any node
    #[command(
        override_usage = "skep run [OPTIONS] IMAGE [COMMAND] [ARG...]\n       \
            skep run [OPTIONS] --like SERVICE [COMMAND] [ARG...]",
        after_help = "\
Examples:
  skep run --rm -it --network shop_default alpine sh
  skep run --rm --like web ./manage.py migrate"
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
