//! Connects this terminal, or standard input and output, to a process in a task.

use crate::error::CliError;
use crate::terminal::out;
use crate::terminal::raw_mode::RawMode;
use clap::Args;
use client::access::{Input, Process, ProcessEvent};
use nix::sys::signal::Signal;
use std::io::{self, IsTerminal as _};
use tokio::signal::unix::{SignalKind, signal};

// As under Docker Compose, a process gets the input, and a terminal if the user has one.
#[derive(Debug, Clone, Copy, Args)]
pub(super) struct TerminalFlags {
    /// Pass standard input to the command, which is the default
    #[arg(long, short, hide = true)]
    interactive: bool,
    /// Allocate a pseudo-terminal, even if the input or the output is redirected
    #[arg(long, short)]
    tty: bool,
    /// Do not allocate a pseudo-terminal
    #[arg(long, short = 'T', alias = "no-TTY", conflicts_with = "tty")]
    no_tty: bool,
}

/// How a process is connected to this program.
#[derive(Debug, Clone, Copy)]
pub(super) struct Streams {
    pub(super) has_input: bool,
    pub(super) has_tty: bool,
}

impl TerminalFlags {
    pub(super) fn streams(self) -> Result<Streams, CliError> {
        let is_typing = io::stdin().is_terminal();
        if self.interactive && self.tty && !is_typing {
            return Err(CliError::usage("the input is not a terminal: leave out -t"));
        }

        // A pseudo-terminal would change the bytes of a redirected dump.
        let has_tty = self.tty || !self.no_tty && is_typing && io::stdout().is_terminal();
        Ok(Streams {
            has_input: is_typing || !has_tty,
            has_tty,
        })
    }
}

/// Returns when the process has exited. Its exit code becomes the command's.
pub(super) async fn attach(mut process: Process, streams: Streams) -> Result<(), CliError> {
    let _raw_mode = (streams.has_input && streams.has_tty).then(RawMode::enter);

    let input = process.input();
    if streams.has_tty {
        send_size(&input).await;
    }
    if streams.has_input {
        let input = input.clone();
        // A read cannot be cancelled, so the thread ends with the program.
        std::thread::spawn(move || input.blocking_send_all(io::stdin()));
    }

    let exit_code = until_exit(&mut process, |it| out::write(it), out::to_stderr);
    tokio::select! {
        code = exit_code => CliError::of_process(code?),
        result = forward_signals(&input, streams) => result,
    }
}

/// Passes on the output of a process, and returns its exit code.
pub(super) async fn until_exit(
    process: &mut Process,
    mut stdout: impl FnMut(&[u8]) -> Result<(), CliError>,
    mut stderr: impl FnMut(&[u8]),
) -> Result<i32, CliError> {
    loop {
        match process.next().await? {
            ProcessEvent::Stdout(data) => stdout(&data)?,
            ProcessEvent::Stderr(data) => stderr(&data),
            ProcessEvent::Exited { code } => return Ok(code),
        }
    }
}

async fn send_size(input: &Input) {
    if let Some((rows, columns)) = console::Term::stdout().size_checked() {
        input.resize(rows, columns).await;
    }
}

/// A second SIGINT or SIGTERM disconnects, which kills a process that has ignored the first.
async fn forward_signals(input: &Input, streams: Streams) -> Result<(), CliError> {
    let listen = |kind| signal(kind).map_err(|_| CliError::failed("cannot handle signals"));
    let mut interrupt = listen(SignalKind::interrupt())?;
    let mut terminate = listen(SignalKind::terminate())?;
    let mut resize = listen(SignalKind::window_change())?;

    let mut is_signalled = false;
    loop {
        let signal = tokio::select! {
            _ = interrupt.recv() => Signal::SIGINT,
            _ = terminate.recv() => Signal::SIGTERM,
            _ = resize.recv(), if streams.has_tty => {
                send_size(input).await;
                continue;
            }
        };

        let is_sent = input.try_signal(signal as i32);
        if is_signalled || !is_sent {
            // Shells report a process that a signal has killed in this way.
            return CliError::of_process(128 + signal as i32);
        }
        is_signalled = true;
    }
}
