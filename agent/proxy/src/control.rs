//! The messages on the proxy's Unix socket, each a line of JSON.
//!
//! The agent and the proxy differ in their versions during an upgrade. So all messages but the
//! table and the report must keep their form.

use agent_core::proxy::ProxyTable;
use common::domains::traffic::{LoggedRequest, TrafficReport};
use runtime::child_process::{OWN_PROGRAM, json_line};
use rustix::process::{Pid, Signal, kill_process};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::io;
use std::net::IpAddr;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::net::UnixStream;

/// A message to the proxy, from the agent or from the proxy that replaces it.
#[derive(Debug, Serialize, Deserialize)]
pub enum Instruction {
    /// The answer is the [`Identity`].
    Identify,
    Table(Arc<ProxyTable>),
    /// The answer is an empty [`Report`], which shows that the proxy does not hang.
    Ping,
    /// The node has given this floating address away. Its connections end after their requests.
    Release(IpAddr),
    /// A new proxy asks for the listening sockets. The old one then stops.
    HandOver,
    /// The proxy accepts no more connections, and ends when those that it has are closed.
    Stop,
}

/// The program and the ports of a running proxy. A proxy whose identity differs from what the agent
/// would start is replaced.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    pub program: String,
    pub ports: [u16; 2],
}

/// The traffic and the requests since the proxy's last report. The proxy sends these to the caller
/// from which it has its table.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Report {
    pub traffic: TrafficReport,
    /// Under load, these are only the newest ones.
    pub requests: VecDeque<LoggedRequest>,
    /// The connections that were refused or closed while in use, because the proxy was at a limit.
    pub dropped_connections: u64,
}

/// What a new proxy writes to its standard output.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Started {
    Ready,
    PortsInUse(Vec<u16>),
    Failed(String),
}

/// Either end of a connection to the socket.
#[derive(Debug)]
pub struct Link {
    lines: Lines<BufReader<UnixStream>>,
}

pub fn socket_path(run_dir: &Path) -> PathBuf {
    run_dir.join("proxy.sock")
}

impl Identity {
    /// The file tells builds apart that have the same version number.
    pub fn of_this_program(ports: [u16; 2]) -> io::Result<Identity> {
        let file = std::fs::metadata(OWN_PROGRAM)?;
        let version = env!("CARGO_PKG_VERSION");
        let program = format!("{version} {} {} {}", file.ino(), file.size(), file.mtime());
        Ok(Identity { program, ports })
    }
}

impl Link {
    pub async fn connect(run_dir: &Path) -> io::Result<Link> {
        Ok(Link::new(UnixStream::connect(socket_path(run_dir)).await?))
    }

    pub(crate) fn new(stream: UnixStream) -> Link {
        let lines = BufReader::with_capacity(1_024, stream).lines();
        Link { lines }
    }

    pub async fn send(&mut self, message: &impl Serialize) -> io::Result<()> {
        self.stream().write_all(&json_line(message)?).await
    }

    /// A closed connection is an error. The call can be cancelled without losing a message.
    pub async fn receive<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        let line = self.lines.next_line().await?;
        Ok(serde_json::from_str(
            &line.ok_or(io::ErrorKind::UnexpectedEof)?,
        )?)
    }

    /// Kills the process at the other end. One that hangs would keep its ports.
    pub fn kill_peer(&mut self) -> io::Result<()> {
        let process = self.stream().peer_cred()?.pid().and_then(Pid::from_raw);
        Ok(kill_process(
            process.ok_or(io::ErrorKind::NotFound)?,
            Signal::KILL,
        )?)
    }

    pub(crate) fn stream(&mut self) -> &mut UnixStream {
        self.lines.get_mut().get_mut()
    }
}
