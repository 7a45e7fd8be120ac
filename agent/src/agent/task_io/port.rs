//! `skep forward`: a TCP connection to a port of a task.

use super::{Input, Outcome, Output, TaskIoError};
use nix::sched::{CloneFlags, setns};
use proto::limits::TASK_DATA_BYTES_MAX;
use proto::v1::{Empty, task_frame::Of};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::oneshot;

const CONNECT_LIMIT: Duration = Duration::from_secs(5);

/// Connects from inside the container, so that ports on its `localhost` are reachable too.
pub(super) async fn connect(process: i32, addresses: Vec<IpAddr>, port: u32) -> Outcome<TcpStream> {
    let port = u16::try_from(port).map_err(|_| TaskIoError::InvalidPort(port))?;

    let (done, connected) = oneshot::channel();
    // The thread stays in the container's network namespace, so it must not be reused.
    let thread = std::thread::Builder::new().spawn(move || {
        let stream = connect_inside(process, addresses, port);
        drop(done.send(stream));
    });

    let connected = async {
        thread?;
        let stream = connected.await.map_err(io::Error::other)??;
        stream.set_nonblocking(true)?;
        stream.set_nodelay(true)?;
        TcpStream::from_std(stream)
    };
    connected
        .await
        .map_err(|source| TaskIoError::Connect { port, source })
}

/// Moves this thread into the network namespace of the process, and tries `localhost` first. If no
/// address accepts the connection, returns the error of that first attempt.
fn connect_inside(process: i32, others: Vec<IpAddr>, port: u16) -> io::Result<std::net::TcpStream> {
    let namespace = std::fs::File::open(format!("/proc/{process}/ns/net"))?;
    setns(namespace, CloneFlags::CLONE_NEWNET)?;

    let connect =
        |ip: IpAddr| std::net::TcpStream::connect_timeout(&(ip, port).into(), CONNECT_LIMIT);
    let first_error = match connect(Ipv4Addr::LOCALHOST.into()) {
        Ok(stream) => return Ok(stream),
        Err(error) => error,
    };

    let mut others = others.into_iter().chain([Ipv6Addr::LOCALHOST.into()]);
    others.find_map(|it| connect(it).ok()).ok_or(first_error)
}

/// Copies data in both directions until both sides have closed the connection.
pub(super) async fn relay(
    mut stream: TcpStream,
    mut input: Input<'_>,
    output: Output<'_>,
) -> Outcome {
    output.started().await?;

    let (mut from_task, mut to_task) = stream.split();
    let broken = TaskIoError::ConnectionClosed;
    let send = async {
        while let Some(data) = input.data().await? {
            to_task.write_all(&data).await.map_err(broken)?;
        }
        // The task may have closed its side already.
        drop(to_task.shutdown().await);
        Ok(())
    };
    let receive = async {
        let mut buffer = vec![0; TASK_DATA_BYTES_MAX];
        while let count @ 1.. = from_task.read(&mut buffer).await.map_err(broken)? {
            output.data(&buffer[..count]).await?;
        }
        output.send(Of::EndOfData(Empty {})).await
    };

    tokio::try_join!(send, receive).map(drop)
}
