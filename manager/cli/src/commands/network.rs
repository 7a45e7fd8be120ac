//! `skep network …`.

use super::progress::WaitFlags;
use super::service;
use crate::args::filter::NetworkFilter;
use crate::args::network::CreateNetwork;
use crate::args::objects::{InspectJson, Ls, Names};
use crate::args::unsupported_flags::UnsupportedConnectFlags;
use crate::error::CliError;
use crate::render::networks;
use crate::target::{Target, warn_if_stale};
use crate::terminal::out;
use crate::views::{NetworkView, convert_all};
use clap::{Args, Subcommand};
use common::network::{Attachment, Network};
use common::{NetworkId, image::ResolveImage};
use proto::v1;
use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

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
    Rm {
        /// Do not fail if a network does not exist
        #[arg(long, short)]
        force: bool,
        #[command(flatten)]
        networks: Names,
    },
    /// Connect a service to a network; this replaces its tasks
    Connect {
        /// Additional DNS name of the service on the network
        #[arg(long = "alias", value_name = "NAME")]
        aliases: Vec<String>,
        /// Fixed address, for a service with one task
        #[arg(long, value_name = "ADDRESS")]
        ip: Option<IpAddr>,
        #[command(flatten)]
        unsupported: UnsupportedConnectFlags,
        #[command(flatten)]
        connection: Connection,
    },
    /// Disconnect a service from a network; this replaces its tasks
    Disconnect {
        /// Do not fail if the service is not connected
        #[arg(long, short)]
        force: bool,
        #[command(flatten)]
        connection: Connection,
    },
    /// Remove all networks that no service uses
    Prune {
        /// Do not ask for confirmation
        #[arg(long, short)]
        force: bool,
        /// Only remove matching networks, for example label=test (keys as in `network ls`)
        #[arg(long = "filter", value_name = "KEY=VALUE")]
        filters: Vec<NetworkFilter>,
    },
}

#[derive(Debug, Args)]
pub(super) struct Connection {
    #[command(flatten)]
    waiting: WaitFlags,
    /// Name, ID or ID prefix of the network
    network: String,
    /// Name, ID or ID prefix of the service
    service: String,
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
            let request = v1::CreateNetworkRequest {
                spec: Some(v1::NetworkSpec::from(&spec)),
            };
            let answer = warn_if_stale(target.control().await?.create_network(request).await?);
            spec.unsupported_options()
                .iter()
                .for_each(|it| out::warning(it));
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
        NetworkCommand::Rm {
            force,
            networks: Names { mut names },
        } => {
            if force {
                let all = find(target, Vec::new()).await?;
                names.retain(|name| all.iter().any(|it| is_named(&it.network, name)));
            }
            remove(target, names).await
        }
        NetworkCommand::Prune { force, filters } => {
            if !force && !out::confirm_prune("This removes all networks that no service uses")? {
                return Ok(());
            }
            prune(target, &filters).await
        }
        NetworkCommand::Connect {
            aliases,
            ip,
            connection,
            ..
        } => {
            let attachment = Attachment {
                aliases,
                ipv4_address: ip,
                ..Attachment::default()
            };
            reconnect(target, connection, |networks, name| {
                networks
                    .insert(name.to_owned(), attachment)
                    .is_none()
                    .then_some(())
                    .ok_or("already")
            })
            .await
        }
        NetworkCommand::Disconnect { force, connection } => {
            reconnect(target, connection, |networks, name| {
                (networks.remove(name).is_some() || force)
                    .then_some(())
                    .ok_or("not")
            })
            .await
        }
    }
}

fn is_named(network: &Network, given: &str) -> bool {
    network.spec.name.as_str() == given || network.id.to_string().starts_with(given)
}

async fn remove(target: &Target, names: Vec<String>) -> Result<(), CliError> {
    let request = v1::RemoveNetworksRequest {
        networks: names.clone(),
    };
    warn_if_stale(target.control().await?.remove_networks(request).await?);
    out::lines(names.iter())
}

async fn prune(target: &Target, filters: &[NetworkFilter]) -> Result<(), CliError> {
    let mut request = v1::PruneNetworksRequest::default();
    if !filters.is_empty() {
        let all = find(target, Vec::new()).await?;
        let excluded = all.iter().filter(|it| !networks::matches(it, filters));
        request.keep = excluded.map(|it| it.network.id.0).collect();
    }
    let answer = warn_if_stale(target.control().await?.prune_networks(request).await?);
    out::lines(answer.networks.iter())
}

/// The error of `change` completes "the service is … connected".
async fn reconnect(
    target: &Target,
    Connection {
        waiting,
        network,
        service: name,
    }: Connection,
    change: impl FnOnce(&mut BTreeMap<String, Attachment>, &str) -> Result<(), &'static str>,
) -> Result<(), CliError> {
    let service = service::find_one(target, name.clone()).await?.0.service;
    let found = find(target, vec![network.clone()]).await?;
    let network = found
        .first()
        .map_or(&*network, |it| it.network.spec.name.as_str());
    let mut spec = service.spec.clone();
    change(&mut Arc::make_mut(&mut spec.task).networks, network)
        .map_err(|it| CliError::Failed(format!("{name} is {it} connected to {network}")))?;
    let update = service::send_update(
        target,
        (&name, &service),
        (spec, ResolveImage::Never),
        Default::default(),
        &waiting,
    );
    Box::pin(update).await
}

async fn find(target: &Target, networks: Vec<String>) -> Result<Vec<NetworkView>, CliError> {
    let request = v1::ListNetworksRequest { networks };
    let answer = warn_if_stale(target.control().await?.list_networks(request).await?);
    Ok(convert_all(answer.networks)?)
}
