//! `skep network …`.

use super::args::objects::{InspectJson, Ls, Names};
use super::args::{filter::NetworkFilter, network::CreateNetwork};
use super::views::{NetworkView, convert_all};
use super::{CliError, Target, out, render::networks, warn_if_stale};
use clap::{Args, Subcommand};
use common::NetworkId;
use proto::v1;
use std::io::{IsTerminal, stdin};

#[derive(Debug, Subcommand)]
pub(super) enum NetworkCommand {
    /// Create a network
    Create(Box<CreateNetwork>),
    /// List networks
    #[command(alias = "list")]
    Ls(ListNetworks),
    /// Show detailed information about networks
    Inspect(InspectJson),
    /// Remove networks, unless a service uses them
    #[command(alias = "remove")]
    Rm(Names),
    /// Remove all networks that no service uses
    Prune {
        /// Do not ask for confirmation
        #[arg(long, short)]
        force: bool,
    },
}

#[derive(Debug, Args)]
pub(super) struct ListNetworks {
    #[command(flatten)]
    list: Ls<NetworkFilter>,
    /// Accepted for compatibility with Docker; skep never truncates IDs
    #[arg(long, hide = true)]
    no_trunc: bool,
}

pub(super) async fn run(target: &Target, command: NetworkCommand) -> Result<(), CliError> {
    match command {
        NetworkCommand::Create(given) => {
            let spec = given.spec()?;
            let request = v1::CreateNetworkRequest { spec: Some(v1::NetworkSpec::from(&spec)) };
            let answer = warn_if_stale(target.control().await?.create_network(request).await?);
            spec.unsupported_options().iter().for_each(|it| out::warning(it));
            out::line(&NetworkId(answer.id).to_string())
        }
        NetworkCommand::Ls(ListNetworks { list: given, .. }) => {
            let mut found = find(target, Vec::new()).await?;
            found.retain(|it| networks::matches(it, &given.filters));
            if given.quiet {
                return out::lines(found.iter().map(|it| it.network.id));
            }
            out::write(networks::list(&found).render(&given.format)?)
        }
        NetworkCommand::Inspect(given) => {
            out::write(networks::inspect(&find(target, given.names).await?).render(&given.format)?)
        }
        NetworkCommand::Rm(Names { names }) => {
            let request = v1::RemoveNetworksRequest { networks: names.clone() };
            warn_if_stale(target.control().await?.remove_networks(request).await?);
            out::lines(names.iter())
        }
        NetworkCommand::Prune { force } => {
            if !force && !confirm("This removes all networks that no service uses")? {
                return Ok(());
            }
            let answer = warn_if_stale(target.control().await?.prune_networks(v1::Empty {}).await?);
            out::lines(answer.networks.iter())
        }
    }
}

async fn find(target: &Target, networks: Vec<String>) -> Result<Vec<NetworkView>, CliError> {
    let request = v1::ListNetworksRequest { networks };
    let answer = warn_if_stale(target.control().await?.list_networks(request).await?);
    Ok(convert_all(answer.networks)?)
}

pub(super) fn confirm(warning: &str) -> Result<bool, CliError> {
    if !stdin().is_terminal() {
        return Err(CliError::Usage(
            "cannot ask for confirmation without a terminal: use --force".to_owned(),
        ));
    }
    out::write(format!("{warning}. Continue? [y/N] "))?;
    let mut answer = String::new();
    let read = stdin().read_line(&mut answer);
    read.map_err(|it| CliError::Failed(format!("cannot read the answer: {it}")))?;
    Ok(matches!(answer.trim().to_ascii_lowercase().as_str(), "y" | "yes"))
}
