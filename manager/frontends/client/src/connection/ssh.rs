//! Connections through the user's `ssh`, with their keys and settings.
//!
//! A login starts a command on the other machine, with `sudo` if necessary, and reads its output
//! until [`CONNECTED`]. If sudo asks for a password before that, it gets it on its standard input.
//! For a tunnel, the command is `skep dial-stdio`, which connects its standard input and output to
//! the daemon's socket. `ssh` inherits standard error, where it reports its own errors.

use super::Client;
use super::address::{DEFAULT_SOCKET, Destination};
use super::passwords::Passwords;
use crate::error::Error;
use std::process::Stdio;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tonic::transport::Channel;

/// The command on the other machine prints this line first. Login scripts and sudo may print others
/// before it.
pub const CONNECTED: &str = "skep is connected\n";
const PASSWORD_PROMPT: &str = "skep needs the password for sudo\n";

/// The limit for connecting includes the exchange of keys, which is slow on a busy board. A machine
/// that is off in the local network is reported much earlier.
const OPTIONS: [&str; 3] = ["-T", "-oConnectTimeout=60", "-oServerAliveInterval=5"];
const SSH_FAILED: i32 = 255;
const NO_SUCH_COMMAND: i32 = 127;

#[derive(Debug, Clone, Copy)]
enum Purpose {
    Tunnel,
    RootScript,
}

pub(super) struct Tunnel {
    pub(super) channel: Channel,
    ssh: Child,
}

/// A command that runs on another machine. Dropping it ends the connection.
#[derive(Debug)]
pub struct Session {
    ssh: Child,
    input: ChildStdin,
    /// Includes the command's standard error.
    output: BufReader<ChildStdout>,
}

impl Tunnel {
    pub(super) async fn open(
        destination: &Destination,
        passwords: &Passwords,
    ) -> Result<Tunnel, Error> {
        let needs_sudo = format!(
            "[ -S {DEFAULT_SOCKET} ] && [ ! -w {DEFAULT_SOCKET} ] && command -v sudo >/dev/null"
        );
        let script = with_sudo_if(&needs_sudo, "skep dial-stdio");
        let Session { ssh, input, output } =
            Session::open(destination, &script, Purpose::Tunnel, passwords).await?;

        let stream = tokio::io::join(output, input);
        let channel = runtime::net::connect_tunnel(&destination.to_string(), stream).await?;
        Ok(Tunnel { channel, ssh })
    }

    pub(super) fn channel_if_open(&mut self) -> Option<Channel> {
        let is_running = matches!(self.ssh.try_wait(), Ok(None));
        is_running.then(|| self.channel.clone())
    }
}

impl Client {
    /// Starts a script of `sh` as root on another machine. Other users there can see the script,
    /// so secrets belong in its input.
    pub async fn run_as_root(
        &self,
        destination: &Destination,
        script: &str,
    ) -> Result<Session, Error> {
        let announced = format!("printf {}; {script}", quote(CONNECTED));
        let command = format!("sh -c {}", quote(&announced));
        let login = with_sudo_if("[ $(id -u) != 0 ]", &command);

        Session::open(destination, &login, Purpose::RootScript, &self.passwords).await
    }
}

impl Session {
    /// A failure is no error: the command has ended then, and its output tells why.
    pub async fn write(&mut self, bytes: &[u8]) {
        drop(self.input.write_all(bytes).await);
    }

    /// Returns the next line with its line break, or `None` if the command or the connection has
    /// ended.
    pub async fn read_line(&mut self) -> Result<Option<String>, Error> {
        let mut line = Vec::new();
        let read = self.output.read_until(b'\n', &mut line).await;

        match read.map_err(Error::CannotRunSsh)? {
            0 => Ok(None),
            _ => Ok(Some(String::from_utf8_lossy_owned(line))),
        }
    }

    async fn open(
        destination: &Destination,
        script: &str,
        purpose: Purpose,
        passwords: &Passwords,
    ) -> Result<Session, Error> {
        let mut session = Session::spawn(destination, script, purpose)?;
        let mut sent = None;
        let mut last_message = String::new();

        // sudo limits the number of attempts.
        while let Some(line) = session.read_line().await? {
            if line.ends_with(CONNECTED) {
                if let Some(accepted) = sent {
                    passwords.keep(destination, accepted);
                }
                return Ok(session);
            }

            if line.ends_with(PASSWORD_PROMPT) {
                let password = match sent {
                    None => passwords.first_attempt(destination),
                    Some(_) => passwords.next_attempt(destination),
                };
                let password = password.ok_or_else(|| purpose.no_password(destination))?;
                session.write(password.as_bytes()).await;
                session.write(b"\n").await;
                sent = Some(password);
            } else if !line.trim().is_empty() {
                last_message = line;
            }
        }

        let status = session.ssh.wait().await.map_err(Error::CannotRunSsh)?;
        Err(purpose.failure(destination, status.code(), &last_message))
    }

    fn spawn(destination: &Destination, script: &str, purpose: Purpose) -> Result<Session, Error> {
        let mut ssh = Command::new("sh")
            .args(["-c", purpose.local_script(), "ssh"])
            .args(OPTIONS)
            .arg(purpose.silence_limit())
            .arg(destination.to_string())
            .arg(format!("sh -c {}", quote(script)))
            .kill_on_drop(true)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .map_err(Error::CannotRunSsh)?;

        let input = ssh.stdin.take().expect("it is a pipe");
        let output = BufReader::new(ssh.stdout.take().expect("it is a pipe"));
        Ok(Session { ssh, input, output })
    }
}

impl Purpose {
    fn local_script(self) -> &'static str {
        match self {
            // A tunnel must survive Ctrl-C, so that the command can pass it on or clean up.
            Purpose::Tunnel => "trap '' INT; exec ssh \"$@\"",
            Purpose::RootScript => "exec ssh \"$@\"",
        }
    }

    /// A tunnel gives up after 30 s without an answer. A script gets three minutes, because a board
    /// with a worn card can stall while it installs packages.
    fn silence_limit(self) -> &'static str {
        match self {
            Purpose::Tunnel => "-oServerAliveCountMax=6",
            Purpose::RootScript => "-oServerAliveCountMax=36",
        }
    }

    fn no_password(self, destination: &Destination) -> Error {
        let remedy = match self {
            Purpose::Tunnel => "add the user to the group `skep` there",
            Purpose::RootScript => "log in as root, or as a user with sudo without a password",
        };

        Error::NoSudoPassword {
            destination: destination.to_string(),
            remedy,
        }
    }

    fn failure(self, destination: &Destination, exit_code: Option<i32>, message: &str) -> Error {
        let remedy = match (exit_code, self) {
            (Some(SSH_FAILED) | None, _) => return no_login(destination),
            // Without a message from the other machine, the shell here has not found ssh.
            (Some(NO_SUCH_COMMAND), _) if message.is_empty() => return no_login(destination),
            (Some(NO_SUCH_COMMAND), Purpose::Tunnel) => "install skep there",
            (Some(_), Purpose::Tunnel) => {
                "skep must run there, and the user must be in the group `skep` or may use sudo"
            }
            (Some(_), Purpose::RootScript) => "log in as root, or as a user who may use sudo",
        };

        Error::NoAccess {
            destination: destination.to_string(),
            cause: message.trim().trim_start_matches("error: ").to_owned(),
            remedy,
        }
    }
}

fn no_login(destination: &Destination) -> Error {
    let destination = destination.to_string();
    Error::NoLogin { destination }
}

/// Returns a script that runs `command`, as root if `condition` holds. sudo asks on standard error,
/// so the script redirects that to its output.
fn with_sudo_if(condition: &str, command: &str) -> String {
    let prompt = quote(PASSWORD_PROMPT);
    format!(
        "exec 2>&1; if {condition}; then exec sudo -S -p {prompt} {command}; else exec {command}; fi"
    )
}

/// Makes the text one word for a shell. It adds no backslash, because the user's login shell may be
/// fish, which interprets one between single quotes too.
fn quote(text: &str) -> String {
    format!("'{}'", text.replace('\'', r#"'"'"'"#))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nested_quotes_keep_the_text_without_a_backslash() {
        let text = "it's \"$HOME\"\n`true`";
        let inner = format!("printf %s {}", quote(text));
        let outer = format!("sh -c {}", quote(&inner));

        let shell = std::process::Command::new("sh")
            .args(["-c", &outer])
            .output();
        assert_eq!(shell.unwrap().stdout, text.as_bytes());
        assert!(!outer.contains('\\'), "{outer}");
    }
}
