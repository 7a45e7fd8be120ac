//! Logging to standard error.

use std::io::IsTerminal;
use tracing::Level;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::{filter::Targets, fmt, prelude::*};

/// The beginnings of the names of skep's own crates. Libraries log only if the filter names them:
/// h2, for one, writes a line for each bad frame, so any visitor could fill the journal.
const OWN_CRATES: &str = "\
    agent archive cli command_line common compose copier dashboard dns docker_api docker_socket \
    manager netlink overlay proto proxy restic runtime skep";

/// Starts logging. `SKEP_LOG` overrides the filter, as in `SKEP_LOG=debug` or
/// `SKEP_LOG=info,h2=debug`.
pub fn init(default_filter: &str) {
    let from_environment = std::env::var("SKEP_LOG").ok();
    let filter = from_environment
        .and_then(|it| it.parse().ok())
        .or_else(|| default_filter.parse().ok())
        .unwrap_or_else(|| Targets::new().with_default(Level::INFO));

    let lines = fmt::layer()
        .with_writer(std::io::stderr)
        .with_ansi(std::io::stderr().is_terminal());
    let started = tracing_subscriber::registry()
        .with(lines)
        .with(without_libraries(&filter))
        .try_init();
    // Fails if logging is initialized already, as in tests with several daemons in one process.
    drop(started);
}

/// Applies the default level to skep's own crates only.
fn without_libraries(filter: &Targets) -> Targets {
    let level = filter.default_level().unwrap_or(LevelFilter::OFF);
    let own = OWN_CRATES.split(' ').map(|it| (it, level));

    Targets::new().with_targets(own).with_targets(filter)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn libraries_log_only_if_the_filter_names_them() {
        let filter = without_libraries(&"info,agent=debug,sled=error".parse().unwrap());

        for (target, level, expected) in [
            ("manager_core::planner", Level::INFO, true),
            ("manager_core::planner", Level::DEBUG, false),
            ("agent::images", Level::DEBUG, true),
            ("sled", Level::ERROR, true),
            ("h2::proto::ping_pong", Level::ERROR, false),
        ] {
            assert_eq!(filter.would_enable(target, &level), expected, "{target}");
        }
    }

    #[test]
    fn every_crate_of_the_workspace_can_log() {
        let filter = without_libraries(&"info".parse().unwrap());
        let lines = include_str!("../../../Cargo.toml").lines();
        let names = lines.filter_map(|it| Some(it.split_once(" = { path = ")?.0));

        for name in names.filter(|it| *it != "tests") {
            let target = name.replace('-', "_");
            assert!(filter.would_enable(&target, &Level::INFO), "{name}");
        }
    }
}
