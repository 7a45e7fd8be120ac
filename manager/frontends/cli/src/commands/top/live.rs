//! The live `skep top`: draws the screen and reads keys.

use crate::error::CliError;
use crate::render::top::{Action, Key, Screen};
use crate::terminal::out;
use crate::terminal::raw_mode::RawMode;
use client::{Client, Measure};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use std::io;
use std::os::fd::AsFd as _;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;

/// Polling leaves no reader behind that would take the next input of the shell.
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

pub(super) async fn run(client: &Client) -> Result<(), CliError> {
    // Errors and the questions of ssh belong on the normal screen.
    let nodes = client.usage(Measure::MemoryAndDisks).await?;
    let mut screen = Screen::new();
    screen.update(nodes, REFRESH_PERIOD);

    let failed = |error| CliError::Failed(format!("cannot handle signals: {error}"));
    let mut terminate = signal(SignalKind::terminate()).map_err(failed)?;

    tokio::select! {
        result = show(client, screen) => result,
        _ = terminate.recv() => Ok(()),
    }
}

/// Keeps the screen up to date, until a key ends the command.
async fn show(client: &Client, mut screen: Screen) -> Result<(), CliError> {
    let _full_screen = FullScreen::enter()?;

    let measure_after = |delay| async move {
        tokio::time::sleep(delay).await;
        tokio::try_join!(client.usage(Measure::Everything), client.traffic())
    };
    let mut measurement = Box::pin(measure_after(Duration::ZERO));
    let mut started = Instant::now();
    let mut updated_at = started;

    // `None` means that the content has changed.
    let mut drawn_size = None;
    loop {
        let size = console::Term::stdout().size();
        if drawn_size != Some(size) {
            let (rows, columns) = size;
            let lines = screen.lines(rows.into(), columns.into());
            out::write(format!("\x1b[H\x1b[2K{}", lines.join("\r\n\x1b[2K")))?;
            drawn_size = Some(size);
        }

        tokio::select! {
            result = &mut measurement => {
                match result {
                    Ok((nodes, traffic)) => {
                        screen.traffic = traffic;
                        screen.notice = None;
                        screen.update(nodes, updated_at.elapsed());
                        updated_at = Instant::now();
                    }
                    Err(error) => screen.notice = Some(format!("not up to date: {error}")),
                }
                drawn_size = None;

                let delay = REFRESH_PERIOD.saturating_sub(started.elapsed());
                measurement = Box::pin(measure_after(delay));
                started = Instant::now() + delay;
            }
            () = tokio::time::sleep(KEY_POLL_PERIOD) => for key in pressed_keys() {
                match screen.press(key) {
                    Action::Redraw => drawn_size = None,
                    Action::Quit => return Ok(()),
                }
            }
        }
    }
}

/// Returns the keys that have arrived, without waiting. A closed terminal counts as Ctrl-C.
fn pressed_keys() -> Vec<Key> {
    let input = io::stdin();
    let mut readable = [PollFd::new(input.as_fd(), PollFlags::POLLIN)];
    if poll(&mut readable, PollTimeout::ZERO) != Ok(1) {
        return Vec::new();
    }

    let mut buffer = [0; 256];
    match nix::unistd::read(&input, &mut buffer) {
        Ok(count @ 1..) => parse_keys(&buffer[..count]),
        Ok(0) | Err(_) => vec![Key::Char('\x03')],
    }
}

fn parse_keys(mut bytes: &[u8]) -> Vec<Key> {
    let mut keys = Vec::new();
    loop {
        let (key, rest) = match bytes {
            [0x1b, b'[' | b'O', b'A', rest @ ..] => (Key::Up, rest),
            [0x1b, b'[' | b'O', b'B', rest @ ..] => (Key::Down, rest),
            // The length of another escape sequence is unknown, so the rest is dropped.
            [0x1b, b'[' | b'O', ..] | [] => return keys,
            [byte, rest @ ..] => (Key::Char(char::from(*byte)), rest),
        };
        keys.push(key);
        bytes = rest;
    }
}
