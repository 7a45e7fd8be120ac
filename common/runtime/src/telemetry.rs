//! Logging to standard error.

use std::io::IsTerminal;
use tracing::Level;
use tracing_subscriber::{filter::Targets, fmt, prelude::*};

/// boringtun would log every unreachable peer.
const SILENCED: &str = "boringtun=off";

/// Starts logging. `SKEP_LOG` overrides the filter, as in `SKEP_LOG=debug` or
/// `SKEP_LOG=manager=debug`.
pub fn init(default_filter: &str) {
    let from_environment = std::env::var("SKEP_LOG")
        .ok()
        .and_then(|it| it.parse().ok());
    let filter = from_environment
        .or_else(|| format!("{default_filter},{SILENCED}").parse().ok())
        .unwrap_or_else(|| Targets::new().with_default(Level::INFO));

    let lines = fmt::layer()
        .with_writer(std::io::stderr)
        .with_ansi(std::io::stderr().is_terminal());
    let started = tracing_subscriber::registry()
        .with(lines)
        .with(filter)
        .try_init();
    // Fails if logging is initialized already, as in tests with several daemons in one process.
    drop(started);
}
