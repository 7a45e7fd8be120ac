//! `skep forward`.

use super::find::{TASK_HELP, find_task};
use crate::error::CliError;
use crate::terminal::out;
use clap::Args;
use client::Client;
use client::access::PortEvent;
use futures_util::stream::{self, StreamExt as _};
use std::net::IpAddr;
use std::time::Duration;
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpListener, TcpStream};

/// Further connections wait. A node has a limited number of streams for all commands.
const CONNECTIONS_MAX: usize = 32;
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

#[derive(Debug, Args)]
pub(crate) struct Forward {
    /// Local address to listen on
    #[arg(long, default_value = "127.0.0.1")]
    address: IpAddr,
    #[arg(value_name = "TASK", help = TASK_HELP)]
    task: String,
    /// TCP port to forward, such as 80, or 8080:80 (local port 8080 to port 80 of the task); 0:80
    /// picks a free local port
    #[arg(value_name = "[LOCAL:]PORT", required = true, value_parser = parse_ports)]
    ports: Vec<Ports>,
}

#[derive(Debug, Clone, Copy)]
struct Ports {
    /// With 0, the kernel picks a free port.
    local: u16,
    remote: u16,
}

/// An accepted connection, and the port of the task that it is meant for.
struct Connection {
    socket: TcpStream,
    remote_port: u16,
}

#[derive(Debug, thiserror::Error)]
#[error("expected a port such as 5432, or two such as 8080:80")]
struct BadPorts;

fn parse_ports(text: &str) -> Result<Ports, BadPorts> {
    let (local, remote) = text.split_once(':').unwrap_or((text, text));
    match (local.parse(), remote.parse()) {
        (Ok(local), Ok(remote @ 1..)) => Ok(Ports { local, remote }),
        _ => Err(BadPorts),
    }
}

/// Runs until it is interrupted.
pub(super) async fn run(client: &Client, given: Forward) -> Result<(), CliError> {
    let task = &given.task;
    find_task(client, task).await?;

    let mut listeners = Vec::new();
    for Ports { local, remote } in given.ports {
        let failed = |error| {
            CliError::Failed(format!(
                "cannot listen on port {local} ({error}): use LOCAL:{remote} with another port"
            ))
        };
        let listener = TcpListener::bind((given.address, local))
            .await
            .map_err(failed)?;
        let address = listener.local_addr().map_err(failed)?;
        out::line(&format!("Forwarding {address} to port {remote} of {task}"))?;

        let connections = stream::unfold(listener, move |listener| async move {
            Some((accept(&listener, remote).await, listener))
        });
        listeners.push(Box::pin(connections));
    }

    let forward = async |connection| {
        if let Err(error) = Box::pin(relay(client, task, connection)).await {
            out::warning(&error.to_string());
        }
    };
    stream::select_all(listeners)
        .for_each_concurrent(CONNECTIONS_MAX, forward)
        .await;
    Ok(())
}

async fn accept(listener: &TcpListener, remote_port: u16) -> Connection {
    loop {
        match listener.accept().await {
            Ok((socket, _)) => {
                return Connection {
                    socket,
                    remote_port,
                };
            }
            Err(_) => tokio::time::sleep(ACCEPT_RETRY).await,
        }
    }
}

/// Each connection looks for the task again, so that the command survives updates and failovers.
async fn relay(client: &Client, task: &str, mut connection: Connection) -> Result<(), CliError> {
    let task = find_task(client, task).await?;
    let mut remote = client.connect_to_port(task, connection.remote_port).await?;

    // If this fails, the connection is only slower.
    drop(connection.socket.set_nodelay(true));
    let (from_client, mut to_client) = connection.socket.split();

    let input = remote.input();
    let send = async {
        input.send_all(from_client).await;
        // The task may still answer, so only the other direction ends the connection.
        std::future::pending().await
    };

    let receive = async {
        loop {
            let written = match remote.next().await? {
                PortEvent::Data(data) => to_client.write_all(&data).await,
                PortEvent::EndOfData => to_client.shutdown().await,
                PortEvent::Closed => return Ok(()),
            };
            if written.is_err() {
                return Ok(());
            }
        }
    };

    tokio::select! {
        result = receive => result,
        never = send => never,
    }
}
