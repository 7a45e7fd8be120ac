//! `skep rebalance`: asks the leader to spread services evenly, and shows its progress.

use super::waiting::WaitFlags;
use crate::args::format::{Format, ListFormat};
use crate::error::CliError;
use crate::render::rebalancing;
use crate::terminal::out;
use crate::terminal::progress::Verbosity;
use clap::Args;
use client::{Client, POLL_INTERVAL, UNAVAILABLE_LIMIT};
use common::status::rebalancing::Rebalancing;
use tokio::time::Instant;

#[derive(Debug, Args)]
pub(super) struct Rebalance {
    /// Only show which tasks would move
    #[arg(long)]
    dry_run: bool,
    /// Output format: table or json
    #[arg(long, default_value = "table")]
    format: Format,
    #[command(flatten)]
    waiting: WaitFlags,
    /// Name, ID or ID prefix of a service [default: all services that have not turned it off]
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

pub(super) async fn run(client: &Client, given: Rebalance) -> Result<(), CliError> {
    let names = super::short_names::expand_all(client, &given.services).await?;
    let services = client.silent().rebalancing(&names).await?;
    let is_table = given.format == Format::Table;

    if !is_table || services.iter().any(|it| !it.moves.is_empty()) {
        out::write(rebalancing::moves(&services).render(&ListFormat::Plain(given.format))?)?;
    }
    for listed in &services {
        if let Some(obstacle) = &listed.obstacle {
            out::note(&format!("{} is not rebalanced: {obstacle}", listed.service));
        }
    }

    let uneven: Vec<String> = services
        .iter()
        .filter(|it| !it.moves.is_empty() || it.current.is_some())
        .map(|it| it.service.to_string())
        .collect();
    if uneven.is_empty() {
        if is_table {
            out::line("No task has to move.")?;
        }
        return Ok(());
    }
    if given.dry_run {
        return Ok(());
    }

    for name in &uneven {
        client.rebalance_service(name).await?;
    }
    if given.waiting.detach {
        return Ok(());
    }

    let finished = wait(client, &uneven, given.waiting.verbosity());
    match tokio::time::timeout(given.waiting.limit(), finished).await {
        Ok(result) => result,
        Err(_) => Err(CliError::failed(
            "timed out; the rebalancing continues in the background",
        )),
    }
}

async fn wait(client: &Client, names: &[String], verbosity: Verbosity) -> Result<(), CliError> {
    let mut shown = None;
    let mut answered_at = Instant::now();

    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let services = match client.silent().rebalancing(names).await {
            Err(error)
                if error.is_lost_connection() && answered_at.elapsed() < UNAVAILABLE_LIMIT =>
            {
                continue;
            }
            result => result?,
        };
        answered_at = Instant::now();

        let current = services.iter().find_map(|it| it.current.clone());
        if let Some(next) = &current
            && current != shown
            && verbosity == Verbosity::Progress
        {
            out::note(&format!(
                "Moving {} from {} to {}",
                next.task, next.from, next.to
            ));
        }
        shown = current;

        if shown.is_none() && services.iter().all(|it| !it.is_requested) {
            services.iter().try_for_each(check_result)?;
            if verbosity == Verbosity::Progress {
                out::note("Rebalancing is complete.");
            }
            return Ok(());
        }
    }
}

fn check_result(service: &Rebalancing) -> Result<(), CliError> {
    let name = &service.service;

    if let Some(failure) = &service.failure {
        return Err(CliError::Failed(format!("cannot move {failure}")));
    }
    if let Some(cause) = &service.obstacle {
        return Err(CliError::Failed(format!(
            "{name} is not rebalanced: {cause} (see `skep why {name}`)"
        )));
    }
    Ok(())
}
