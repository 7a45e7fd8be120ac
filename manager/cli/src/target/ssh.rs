//! `--host ssh://…`: runs the user's `ssh`, with their keys and settings. On the other machine,
//! `skep dial-stdio` connects its standard input and output to the daemon's socket.

use super::{Address, BadAddress, DEFAULT_SOCKET};
use crate::error::CliError;
use crate::terminal::out;
use std::io::{self, Read as _};
use std::{fmt, net::Shutdown, path::Path, process::Stdio, str::FromStr};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, Command};
use tonic::transport::Channel;

/// Precedes the daemon's first bytes. A login script may print other lines before it.
const CONNECTED: &str = "skep is connected\n";
/// `ssh` must survive Ctrl-C, so that the command can pass it on or clean up.
const RUN_SSH: &str = "trap '' INT; exec ssh \"$@\"";
const OPTIONS: [&str; 4] = [
    "-T",
    "-oConnectTimeout=10",
    "-oServerAliveInterval=3",
    "-oServerAliveCountMax=3",
];
const SSH_FAILED: i32 = 255;
const NO_SUCH_COMMAND: i32 = 127;

/// `[USER@]HOST[:PORT]`
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Destination(String);

impl FromStr for Destination {
    type Err = BadAddress;
    fn from_str(text: &str) -> Result<Destination, BadAddress> {
        let text = text.trim_end_matches('/');
        let is_allowed = |it: char| it.is_alphanumeric() || "@.-_:[]%".contains(it);
        let is_valid = !text.is_empty() && !text.starts_with('-') && text.chars().all(is_allowed);
        is_valid
            .then(|| Destination(text.to_owned()))
            .ok_or(BadAddress)
    }
}

impl fmt::Display for Destination {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "ssh://{}", self.0)
    }
}

impl Destination {
    /// The same user and port on another machine.
    pub(crate) fn with_host(&self, host: std::net::IpAddr) -> Destination {
        let (user, rest) = self.0.split_at(self.0.rfind('@').map_or(0, |it| it + 1));
        let port = rest
            .rfind(':')
            .filter(|_| !rest.ends_with(']'))
            .map_or("", |it| &rest[it..]);
        let host = if host.is_ipv6() {
            format!("[{host}]")
        } else {
            host.to_string()
        };
        Destination(format!("{user}{host}{port}"))
    }

    /// Runs a script of `sh`, and returns its output. Its errors go to the user.
    pub(crate) async fn run(&self, script: &str, input: &[u8]) -> Result<String, CliError> {
        let failed = |error| CliError::Failed(format!("cannot run ssh: {error}"));
        let remote = format!("sh -c '{}'", script.replace('\'', r"'\''"));
        let mut ssh = Command::new("ssh");
        ssh.args(OPTIONS)
            .args([self.to_string(), remote])
            .kill_on_drop(true);
        let mut ssh = ssh
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .map_err(failed)?;
        let mut pipe = ssh.stdin.take().expect("it is a pipe");
        // If the script does not read, its exit code tells why.
        let write = async move { drop(pipe.write_all(input).await) };
        let output = tokio::join!(write, ssh.wait_with_output())
            .1
            .map_err(failed)?;
        match output.status.code() {
            Some(0) => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
            code @ (Some(SSH_FAILED) | None) => Err(CliError::Failed(format!(
                "cannot connect to {self}: {}",
                remedy(code)
            ))),
            Some(_) => Err(CliError::Failed(format!(
                "the command on {self} has failed"
            ))),
        }
    }
}

pub(super) struct Tunnel {
    pub(super) channel: Channel,
    ssh: Child,
}

impl Tunnel {
    pub(super) async fn open(destination: &Destination) -> Result<Tunnel, CliError> {
        let url = destination.to_string();
        let failed = |error| CliError::Failed(format!("cannot run ssh: {error}"));
        let remote = format!(
            "sh -c 'if [ -S {DEFAULT_SOCKET} ] && [ ! -w {DEFAULT_SOCKET} ] && \
             command -v sudo >/dev/null; then exec sudo -n skep dial-stdio; \
             else exec skep dial-stdio; fi'"
        );
        let mut ssh = Command::new("sh");
        ssh.args(["-c", RUN_SSH, "ssh"])
            .args(OPTIONS)
            .args([&url, &remote])
            .kill_on_drop(true);
        let mut ssh = ssh
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .map_err(failed)?;
        let (input, output) = ssh
            .stdin
            .take()
            .zip(ssh.stdout.take())
            .expect("both are pipes");
        let (mut output, mut line) = (BufReader::new(output), Vec::new());
        while !line.ends_with(CONNECTED.as_bytes()) {
            line.clear();
            if output.read_until(b'\n', &mut line).await.map_err(failed)? == 0 {
                let remedy = remedy(ssh.wait().await.map_err(failed)?.code());
                return Err(CliError::NoTunnel(format!(
                    "cannot connect to {url}: {remedy}"
                )));
            }
        }
        let channel = runtime::net::connect_tunnel(&url, tokio::io::join(output, input)).await?;
        Ok(Tunnel { channel, ssh })
    }

    pub(super) fn channel_if_open(&mut self) -> Option<Channel> {
        matches!(self.ssh.try_wait(), Ok(None)).then(|| self.channel.clone())
    }
}

/// The programs have printed the cause.
fn remedy(exit_code: Option<i32>) -> &'static str {
    match exit_code {
        Some(SSH_FAILED) | None => "check that you can log in there with ssh",
        Some(NO_SUCH_COMMAND) => "install skep there, and ssh on this machine",
        Some(_) => {
            "skep must run there, and the user must be in the group `skep` or have sudo \
            without a password"
        }
    }
}

/// `skep dial-stdio`. Ends when either side closes the connection.
pub(crate) async fn dial_stdio(address: Address) -> Result<(), CliError> {
    let socket = match &address {
        Address::Socket(path) => path,
        Address::Ssh(_) | Address::Operator(_) => Path::new(DEFAULT_SOCKET),
    };
    let failed = |error: io::Error| CliError::Failed(format!("lost the connection: {error}"));
    let mut daemon = runtime::net::connect_socket(socket)
        .await?
        .into_std()
        .map_err(failed)?;
    daemon.set_nonblocking(false).map_err(failed)?;
    let mut to_daemon = daemon.try_clone().map_err(failed)?;
    // A read cannot be cancelled, so the thread ends with the program.
    std::thread::spawn(move || {
        drop(io::copy(&mut io::stdin(), &mut to_daemon));
        to_daemon.shutdown(Shutdown::Both)
    });
    out::write(CONNECTED)?;
    let mut buffer = vec![0; 64 << 10];
    while let Ok(count @ 1..) = daemon.read(&mut buffer) {
        out::write(&buffer[..count])?;
    }
    Ok(())
}
