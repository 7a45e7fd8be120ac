//! `skep network …`.

use super::confirmation::ConfirmFlag;
use super::waiting::WaitFlags;
use crate::args::filter::NetworkFilter;
use crate::args::network::CreateNetwork;
use crate::args::objects::{InspectJson, Ls, Names};
use crate::args::unsupported_flags::UnsupportedConnectFlags;
use crate::error::CliError;
use crate::render::networks;
use crate::terminal::out;
use clap::{Args, Subcommand};
use client::Client;
use common::command::{Command, Risks};
use common::image::ResolveImage;
use common::network::{Attachment, Network};
use std::net::IpAddr;
use std::slice;
use std::sync::Arc;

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
    /// Remove all networks that no service or container uses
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

/// What happens to the connection of a service to a network.
enum ConnectionChange {
    Connect(Attachment),
    Disconnect { force: bool },
}

pub(super) async fn run(client: &Client, command: NetworkCommand) -> Result<(), CliError> {
    match command {
        NetworkCommand::Create(given) => create(client, *given).await,
        NetworkCommand::Ls(given) => list(client, &given.list).await,
        NetworkCommand::Inspect(given) => {
            let found = client.networks(&given.names).await?;
            out::write(networks::inspect(&found).render(&given.format)?)
        }
        NetworkCommand::Rm { force, networks } => remove(client, networks.names, force).await,
        NetworkCommand::Prune { force, filters } => prune(client, &filters, force).await,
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
            let change = ConnectionChange::Connect(attachment);
            Box::pin(change_connection(client, connection, change)).await
        }
        NetworkCommand::Disconnect { force, connection } => {
            let change = ConnectionChange::Disconnect { force };
            Box::pin(change_connection(client, connection, change)).await
        }
    }
}

async fn create(client: &Client, given: CreateNetwork) -> Result<(), CliError> {
    let spec = given.spec()?;
    let id = client.create_network(&spec).await?;

    out::warnings(spec.unsupported_options());
    out::line(&id.to_string())
}

async fn list(client: &Client, given: &Ls<NetworkFilter>) -> Result<(), CliError> {
    let mut found = client.networks(&[]).await?;
    found.retain(|it| networks::matches(it, &given.filters));

    if given.quiet {
        return out::lines(found.iter().map(|it| it.network.id));
    }
    out::write(networks::list(&found).render(&given.format)?)
}

async fn remove(client: &Client, mut names: Vec<String>, force: bool) -> Result<(), CliError> {
    if force {
        let all = client.networks(&[]).await?;
        names.retain(|name| all.iter().any(|it| is_named(&it.network, name)));
    }

    let command = Command::RemoveNetworks {
        networks: names.clone(),
    };
    client.execute(&command, Risks::Refuse).await?;
    out::lines(&names)
}

fn is_named(network: &Network, given: &str) -> bool {
    network.spec.name.as_str() == given || network.id.to_string().starts_with(given)
}

async fn prune(client: &Client, filters: &[NetworkFilter], force: bool) -> Result<(), CliError> {
    if !force && !out::confirm_prune("This removes all networks that no service or container uses")?
    {
        return Ok(());
    }

    let mut keep = Vec::new();
    if !filters.is_empty() {
        let all = client.networks(&[]).await?;
        let excluded = all.iter().filter(|it| !networks::matches(it, filters));
        keep = excluded.map(|it| it.network.id).collect();
    }

    let removed = client.prune_networks(&keep).await?;
    out::lines(&removed)
}

async fn change_connection(
    client: &Client,
    given: Connection,
    change: ConnectionChange,
) -> Result<(), CliError> {
    let name = &given.service;
    let service = client.service(name).await?.value.service;

    // A spec has the names of its networks, but the user may have given an ID.
    let found = client.networks(slice::from_ref(&given.network)).await?;
    let network = match found.first() {
        Some(view) => view.network.spec.name.as_str(),
        None => &given.network,
    };

    let mut spec = service.spec.clone();
    let attachments = &mut Arc::make_mut(&mut spec.task).networks;
    match change {
        ConnectionChange::Connect(attachment) => {
            if attachments.insert(network.to_owned(), attachment).is_some() {
                return Err(CliError::Failed(format!(
                    "{name} is already connected to {network}"
                )));
            }
        }
        ConnectionChange::Disconnect { force } => {
            if attachments.remove(network).is_none() && !force {
                return Err(CliError::Failed(format!(
                    "{name} is not connected to {network}"
                )));
            }
        }
    }

    let send = async |risks| {
        client
            .update_service(&service, &spec, ResolveImage::Never, risks)
            .await
    };
    let watched = ConfirmFlag::default().send(send).await?;
    out::line(name)?;

    given
        .waiting
        .wait_for_service(client, spec.name.as_str(), watched)
        .await
}
