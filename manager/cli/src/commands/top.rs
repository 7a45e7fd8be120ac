//! `skep top`: draws the screen, reads keys, and runs other commands for the selected row.

use super::stats;
use crate::error::CliError;
use crate::render::top::{Action, Key, Screen};
use crate::target::Target;
use crate::terminal::out;
use crate::terminal::raw_mode::RawMode;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use proto::v1;
use std::io::{self, IsTerminal as _};
use std::os::fd::AsFd as _;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;

/// Polling leaves no reader behind that would take the input of a shell.
const KEY_POLL_PERIOD: Duration = Duration::from_millis(30);
/// The shortest time between two measurements.
const REFRESH_PERIOD: Duration = Duration::from_secs(2);

/// The terminal's alternate screen, without a cursor.
struct FullScreen {
    _raw_mode: Option<RawMode>,
}

impl FullScreen {
    fn enter() -> Result<FullScreen, CliError> {
        out::write("\x1b[?1049h\x1b[?25l")?;
        Ok(FullScreen {
            _raw_mode: RawMode::enter(),
        })
    }
}

impl Drop for FullScreen {
    fn drop(&mut self) {
        // The terminal may be gone.
        drop(out::write("\x1b[?25h\x1b[?1049l"));
    }
}

pub(super) async fn run(target: &Target) -> Result<(), CliError> {
    if !io::stdin().is_terminal() || !io::stdout().is_terminal() {
        return Err(CliError::Usage(
            "skep top needs a terminal: use `skep stats`".to_owned(),
        ));
    }
    // Errors and the questions of ssh belong on the normal screen.
    let nodes = stats::read(target, v1::ReadUsageRequest::default()).await?;
    let mut screen = Screen::new();
    screen.update(nodes, REFRESH_PERIOD);
    let mut updated_at = Instant::now();
    let failed = |error| CliError::Failed(format!("cannot handle signals: {error}"));
    let mut terminate = signal(SignalKind::terminate()).map_err(failed)?;
    // Ctrl-C must end only the command that runs.
    let _interrupt = signal(SignalKind::interrupt()).map_err(failed)?;
    loop {
        let action = tokio::select! {
            action = show(target, &mut screen, &mut updated_at) => action?,
            _ = terminate.recv() => Action::Quit,
        };
        let Action::Run(arguments) = action else {
            return Ok(());
        };
        run_command(target, &arguments).await?;
    }
}

async fn show(
    target: &Target,
    screen: &mut Screen,
    updated_at: &mut Instant,
) -> Result<Action, CliError> {
    let _full_screen = FullScreen::enter()?;
    let measure = |delay| async move {
        tokio::time::sleep(delay).await;
        stats::read(target, v1::ReadUsageRequest { with_tasks: true }).await
    };
    let (mut measured, mut started) = (Box::pin(measure(Duration::ZERO)), Instant::now());
    let mut drawn_size = None;
    loop {
        let size = console::Term::stdout().size();
        if drawn_size.replace(size) != Some(size) {
            let lines = screen.lines(size.0.into(), size.1.into());
            out::write(format!("\x1b[H\x1b[2K{}", lines.join("\r\n\x1b[2K")))?;
        }
        tokio::select! {
            result = &mut measured => {
                screen.notice = result.as_ref().err().map(|it| format!("not up to date: {it}"));
                if let Ok(nodes) = result {
                    screen.update(nodes, std::mem::replace(updated_at, Instant::now()).elapsed());
                }
                let delay = REFRESH_PERIOD.saturating_sub(started.elapsed());
                (measured, started) = (Box::pin(measure(delay)), Instant::now() + delay);
                drawn_size = None;
            }
            () = tokio::time::sleep(KEY_POLL_PERIOD) => for key in pressed_keys() {
                match screen.press(key) {
                    Action::Redraw => drawn_size = None,
                    action => return Ok(action),
                }
            }
        }
    }
}

/// A closed terminal counts as Ctrl-C.
fn pressed_keys() -> Vec<Key> {
    let (input, mut buffer) = (io::stdin(), [0; 256]);
    if poll(
        &mut [PollFd::new(input.as_fd(), PollFlags::POLLIN)],
        PollTimeout::ZERO,
    ) != Ok(1)
    {
        return Vec::new();
    }
    let Ok(count @ 1..) = nix::unistd::read(&input, &mut buffer) else {
        return vec![Key::Char('\x03')];
    };
    let (mut keys, mut rest) = (Vec::new(), &buffer[..count]);
    loop {
        let (key, length) = match rest {
            [] => return keys,
            [0x1b, b'[' | b'O', b'A', ..] => (Some(Key::Up), 3),
            [0x1b, b'[' | b'O', b'B', ..] => (Some(Key::Down), 3),
            [0x1b, b'[' | b'O', ..] => (None, rest.len()),
            [byte, ..] => (Some(Key::Char(char::from(*byte))), 1),
        };
        keys.extend(key);
        rest = &rest[length..];
    }
}

async fn run_command(target: &Target, arguments: &[String]) -> Result<(), CliError> {
    let failed = |error| CliError::Failed(format!("cannot run skep: {error}"));
    out::line(&format!("$ skep {}", arguments.join(" ")))?;
    let mut command = tokio::process::Command::new(std::env::current_exe().map_err(failed)?);
    command
        .args(["--host", &target.address().to_string()])
        .args(arguments);
    command.status().await.map_err(failed)?;
    out::line("Press a key to return to skep top.")?;
    let _raw_mode = RawMode::enter();
    while pressed_keys().is_empty() {
        tokio::time::sleep(KEY_POLL_PERIOD).await;
    }
    Ok(())
}
