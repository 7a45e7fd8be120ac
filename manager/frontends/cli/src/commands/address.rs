//! `skep address …`.

use crate::args::format::ListFormat;
use crate::error::CliError;
use crate::render::addresses;
use crate::terminal::out;
use clap::Subcommand;
use client::Client;
use common::command::{Command, Risks};
use common::formats::text::joined;
use common::network::floating::{ELECTED_WITHIN, FloatingAddress};
use std::net::Ipv4Addr;
use std::time::Duration;
use tokio::time::Instant;

/// If the network passes no ARP, a second node takes the address a moment after the first one.
const STABLE_FOR: Duration = Duration::from_secs(1);
const CHECK_EVERY: Duration = Duration::from_millis(200);

#[derive(Debug, Subcommand)]
pub(super) enum AddressCommand {
    /// Add an address for domains and published ports, to which your router can forward
    Add {
        /// Use the MAC address of the holder, for virtual machines that allow no second one
        #[arg(long)]
        node_mac: bool,
        /// Free IPv4 address in the network of the nodes, outside the range of your DHCP server
        address: Ipv4Addr,
    },
    /// List floating addresses and their holders
    #[command(alias = "list")]
    Ls {
        #[arg(long, default_value = "table", help = ListFormat::HELP)]
        format: ListFormat,
    },
    /// Remove a floating address
    #[command(alias = "remove")]
    Rm {
        /// Floating address
        address: Ipv4Addr,
    },
}

pub(super) async fn run(client: &Client, command: AddressCommand) -> Result<(), CliError> {
    match command {
        AddressCommand::Add { node_mac, address } => {
            let floating = FloatingAddress {
                address,
                uses_node_mac: node_mac,
            };
            add(client, floating).await
        }
        AddressCommand::Ls { format } => {
            let listed = client.addresses().await?;
            out::write(addresses::list(&listed).render(&format)?)
        }
        AddressCommand::Rm { address } => {
            let command = Command::RemoveAddress { address };
            client.execute(&command, Risks::Refuse).await?;
            out::line(&address.to_string())
        }
    }
}

/// Adds the address, and waits until a node holds it.
async fn add(client: &Client, floating: FloatingAddress) -> Result<(), CliError> {
    let address = floating.address;
    out::line(&format!("Checking that no device has {address}"))?;

    let command = Command::AddAddress { floating };
    client.execute(&command, Risks::Refuse).await?;
    wait_for_holder(client, address).await
}

async fn wait_for_holder(client: &Client, address: Ipv4Addr) -> Result<(), CliError> {
    let deadline = Instant::now() + ELECTED_WITHIN;
    let mut ready_since = None;

    loop {
        let listed = client.addresses().await?;
        let Some(view) = listed.iter().find(|it| it.floating.address == address) else {
            return Err(CliError::Failed(format!("{address} was removed again")));
        };

        if let Some(problem) = &view.problem {
            if Instant::now() >= deadline {
                return Err(CliError::Failed(format!(
                    "{address} was added, but {problem}"
                )));
            }
            ready_since = None;
        } else if ready_since.get_or_insert_with(Instant::now).elapsed() >= STABLE_FOR {
            return out::line(&format!("{} holds {address}", joined(&view.holders, ", ")));
        }
        tokio::time::sleep(CHECK_EVERY).await;
    }
}
