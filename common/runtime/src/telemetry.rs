//! Logging to standard error.

use std::io::IsTerminal;
use tracing::Level;
use tracing_subscriber::{filter::Targets, fmt, prelude::*};

/// This crate logs every unreachable peer.
const SILENCED: &str = "boringtun=off";

/// `SKEP_LOG` overrides what is logged, as in `SKEP_LOG=debug` or `SKEP_LOG=manager=debug`.
pub fn init(default_filter: &str) {
    let filter = std::env::var("SKEP_LOG")
        .ok()
        .and_then(|it| it.parse().ok());
    let filter = filter.or_else(|| format!("{default_filter},{SILENCED}").parse().ok());
    let filter = filter.unwrap_or_else(|| Targets::new().with_default(Level::INFO));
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
