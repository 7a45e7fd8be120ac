//! `skep forward`.

use super::{Operation, StreamTarget, TASK_HELP, TaskStream, find_tasks};
use crate::error::CliError;
use crate::target::Target;
use crate::terminal::out;
use clap::Args;
use futures_util::stream::{self, StreamExt as _};
use proto::limits::TASK_DATA_BYTES_MAX;
use proto::v1::{Empty, task_frame::Of};
use std::net::IpAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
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
    ports: Vec<(u16, u16)>,
}

fn parse_ports(text: &str) -> Result<(u16, u16), &'static str> {
    let (local, remote) = text.split_once(':').unwrap_or((text, text));
    let ports = local
        .parse()
        .ok()
        .zip(remote.parse().ok().filter(|it| *it > 0));
    ports.ok_or("expected a port such as 5432, or two such as 8080:80")
}

/// Runs until it is interrupted.
pub(super) async fn run(target: &Target, given: Forward) -> Result<(), CliError> {
    find_tasks(target, &given.task).await?;
    let mut listeners = Vec::new();
    for (local, remote) in given.ports {
        let failed = |error| {
            CliError::Failed(format!(
                "cannot listen on port {local} ({error}): use LOCAL:{remote} with another port"
            ))
        };
        let listener = TcpListener::bind((given.address, local))
            .await
            .map_err(failed)?;
        let address = listener.local_addr().map_err(failed)?;
        out::line(&format!(
            "Forwarding {address} to port {remote} of {}",
            given.task
        ))?;
        listeners.push(Box::pin(stream::unfold(listener, move |it| {
            accept(it, remote)
        })));
    }
    let forward = async |(connection, port)| {
        if let Err(error) = Box::pin(relay(target, &given.task, connection, port)).await {
            out::warning(&error.to_string());
        }
    };
    stream::select_all(listeners)
        .for_each_concurrent(CONNECTIONS_MAX, forward)
        .await;
    Ok(())
}

async fn accept(listener: TcpListener, port: u16) -> Option<((TcpStream, u16), TcpListener)> {
    loop {
        match listener.accept().await {
            Ok((connection, _)) => return Some(((connection, port), listener)),
            Err(_) => tokio::time::sleep(ACCEPT_RETRY).await,
        }
    }
}

/// Each connection looks for the task again, so that the command survives updates and failovers.
async fn relay(
    target: &Target,
    task: &str,
    mut local: TcpStream,
    port: u16,
) -> Result<(), CliError> {
    let task = StreamTarget::Task(find_tasks(target, task).await?[0].id.0);
    let mut stream = TaskStream::open(target, task, Operation::Connect(port.into())).await?;
    // Without it, the connection is only slower.
    drop(local.set_nodelay(true));
    let ((mut from_client, mut to_client), input) = (local.split(), stream.input.clone());
    let send = async {
        let mut buffer = vec![0; TASK_DATA_BYTES_MAX];
        while let Ok(count @ 1..) = from_client.read(&mut buffer).await {
            input.send(Of::Data(buffer[..count].to_vec())).await;
        }
        input.send(Of::EndOfData(Empty {})).await;
        std::future::pending().await
    };
    let receive = async {
        loop {
            let written = match stream.next().await? {
                Of::Data(data) => to_client.write_all(&data).await,
                Of::EndOfData(_) => to_client.shutdown().await,
                Of::ExitCode(_) => return Ok(()),
                Of::Request(_)
                | Of::Started(_)
                | Of::Consumed(_)
                | Of::StandardError(_)
                | Of::Resize(_)
                | Of::Signal(_) => Ok(()),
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
