//! Runs scripts as root on another machine. `serve.sh` is the other end.

use super::machine::Machine;
use crate::error::CliError;
use crate::render::one_line;
use crate::terminal::out;
use client::ssh::Session;
use client::{Client, Destination};

const SERVE: &str = include_str!("serve.sh");
const PROBE: &str = include_str!("probe.sh");
/// `serve.sh` prints this before the exit code of a script.
const FINISHED: &str = "skep has finished a step: ";

/// A machine to which this program has logged in.
pub(super) struct Remote {
    destination: Destination,
    session: Session,
}

/// A file that a script finds in its directory.
#[derive(Clone, Copy)]
pub(super) struct File<'a> {
    pub(super) name: &'a str,
    pub(super) content: &'a [u8],
}

/// What a script has printed, without empty lines.
pub(super) struct Output {
    pub(super) lines: Vec<String>,
    pub(super) is_success: bool,
}

#[derive(Clone, Copy)]
pub(super) enum Echo<'a> {
    Off,
    /// Prints each line at once, after this name.
    As(&'a str),
}

impl Remote {
    pub(super) async fn log_in(
        client: &Client,
        destination: &Destination,
    ) -> Result<Remote, CliError> {
        let session = client.run_as_root(destination, SERVE).await?;
        let destination = destination.clone();
        Ok(Remote {
            destination,
            session,
        })
    }

    pub(super) async fn probe(&mut self) -> Result<Machine, CliError> {
        let output = self.run(PROBE, &[], Echo::Off).await?;
        let text = output.lines.join("\n");
        Ok(Machine::read(&text, runtime::clock::wall()))
    }

    /// The script appears in no command line, so it can contain a token.
    pub(super) async fn run(
        &mut self,
        script: &str,
        files: &[File<'_>],
        echo: Echo<'_>,
    ) -> Result<Output, CliError> {
        let step = File {
            name: "step",
            content: script.as_bytes(),
        };
        let archive = pack(&[files, &[step]].concat());
        let size = format!("{}\n", archive.len());
        self.session.write(size.as_bytes()).await;
        self.session.write(&archive).await;

        let mut lines = Vec::new();
        while let Some(raw) = self.session.read_line().await? {
            let line = one_line(raw.trim_end());
            if let Some(code) = line.strip_prefix(FINISHED) {
                let is_success = code == "0";
                return Ok(Output { lines, is_success });
            }
            if line.is_empty() {
                continue;
            }

            if let Echo::As(name) = echo {
                out::note(&format!("{name}: {line}"));
            }
            lines.push(line);
        }

        let mut message = format!("lost the connection to {}", self.destination);
        if let Some(last) = lines.last() {
            message += &format!(" after `{last}`");
        }
        Err(CliError::Failed(message))
    }
}

/// Returns a tar archive in which the files are executable.
fn pack(files: &[File<'_>]) -> Vec<u8> {
    let mut archive = tar::Builder::new(Vec::new());
    for file in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(file.content.len() as u64);
        header.set_mode(0o700);
        header.set_uid(0);
        header.set_gid(0);
        archive
            .append_data(&mut header, file.name, file.content)
            .expect("it is written to memory");
    }
    archive.into_inner().expect("it is written to memory")
}
