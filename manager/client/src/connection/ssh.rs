//! Connections through the user's `ssh`, with their keys and settings.
//!
//! On the other machine, `skep dial-stdio` connects its standard input and output to the daemon's
//! socket. `ssh` inherits standard error, where it reports its own errors.

use super::address::{DEFAULT_SOCKET, Destination};
use crate::error::Error;
use std::process::Stdio;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, Command};
use tonic::transport::Channel;

/// `skep dial-stdio` prints this before the daemon's first bytes. A login script may print other
/// lines before it.
pub const CONNECTED: &str = "skep is connected\n";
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

pub(super) struct Tunnel {
    pub(super) channel: Channel,
    ssh: Child,
}

impl Tunnel {
    pub(super) async fn open(destination: &Destination) -> Result<Tunnel, Error> {
        let remote = format!(
            "sh -c 'if [ -S {DEFAULT_SOCKET} ] && [ ! -w {DEFAULT_SOCKET} ] && \
             command -v sudo >/dev/null; then exec sudo -n skep dial-stdio; \
             else exec skep dial-stdio; fi'"
        );
        let mut shell = Command::new("sh");
        shell.args(["-c", RUN_SSH, "ssh"]);
        let mut ssh = spawn(shell, destination, &remote)?;

        let input = ssh.stdin.take().expect("it is a pipe");
        let mut output = BufReader::new(ssh.stdout.take().expect("it is a pipe"));

        let mut line = Vec::new();
        while !line.ends_with(CONNECTED.as_bytes()) {
            line.clear();
            let read = output.read_until(b'\n', &mut line).await;
            if read.map_err(Error::CannotRunSsh)? == 0 {
                let status = ssh.wait().await.map_err(Error::CannotRunSsh)?;
                return Err(no_tunnel(destination, status.code()));
            }
        }

        let stream = tokio::io::join(output, input);
        let channel = runtime::net::connect_tunnel(&destination.to_string(), stream).await?;
        Ok(Tunnel { channel, ssh })
    }

    pub(super) fn channel_if_open(&mut self) -> Option<Channel> {
        let is_running = matches!(self.ssh.try_wait(), Ok(None));
        is_running.then(|| self.channel.clone())
    }
}

/// Runs a script of `sh` on another machine, and returns its output.
pub async fn run(destination: &Destination, script: &str, input: &[u8]) -> Result<String, Error> {
    let remote = format!("sh -c '{}'", script.replace('\'', r"'\''"));
    let mut ssh = spawn(Command::new("ssh"), destination, &remote)?;

    let mut pipe = ssh.stdin.take().expect("it is a pipe");
    // If the script does not read, its exit code tells why.
    let write = async move { drop(pipe.write_all(input).await) };
    let ((), output) = tokio::join!(write, ssh.wait_with_output());
    let output = output.map_err(Error::CannotRunSsh)?;

    match output.status.code() {
        Some(0) => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        code @ (Some(SSH_FAILED) | None) => Err(no_tunnel(destination, code)),
        Some(_) => Err(Error::RemoteCommand {
            destination: destination.to_string(),
        }),
    }
}

/// Starts `ssh` with pipes for its input and output. `remote` is the command for the other machine.
fn spawn(mut ssh: Command, destination: &Destination, remote: &str) -> Result<Child, Error> {
    ssh.args(OPTIONS)
        .args([&destination.to_string(), remote])
        .kill_on_drop(true)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .map_err(Error::CannotRunSsh)
}

/// The error has only the remedy, because the programs have printed the cause.
fn no_tunnel(destination: &Destination, exit_code: Option<i32>) -> Error {
    let remedy = match exit_code {
        Some(SSH_FAILED) | None => "check that you can log in there with ssh",
        Some(NO_SUCH_COMMAND) => "install skep there, and ssh on this machine",
        Some(_) => {
            "skep must run there, and the user must be in the group `skep` or have sudo \
            without a password"
        }
    };

    let destination = destination.to_string();
    Error::NoTunnel {
        destination,
        remedy,
    }
}
