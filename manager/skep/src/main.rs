//! `skep`: the command line and the daemon of a full node.

use agent::node::doctor::examine_without_daemon;
use cli::{ExportedStandby, LocalNode};
use command_line::ExportOptions;
use common::node::NodeKind;
use std::process::ExitCode;

fn main() -> ExitCode {
    if let Some(code) = agent::run_helper_if_requested().or_else(docker_api::run_if_requested) {
        return code;
    }

    cli::run(Some(LocalNode {
        run_daemon: |options| Box::pin(skep::daemon::run(options)),
        purge: |options| Box::pin(skep::daemon::purge(options)),
        examine: || examine_without_daemon(NodeKind::Full),
        export_standby,
    }))
}

fn export_standby(given: &ExportOptions) -> anyhow::Result<ExportedStandby> {
    let exported = copier::export(&given.from, &given.volume, &given.directory)?;

    Ok(ExportedStandby {
        time: exported.time,
        paths: exported.paths,
    })
}
