//! `skep`: the command line and the daemon of a full node.

use agent::node::doctor::examine_without_daemon;
use common::node::NodeKind;
use std::io::Write as _;
use std::process::ExitCode;

fn main() -> ExitCode {
    if let Some(code) = agent::run_helper_if_requested().or_else(docker_api::run_if_requested) {
        return code;
    }

    let examine = async || examine_without_daemon(NodeKind::Full).await;
    match runtime::threads::runtime() {
        Ok(runtime) => runtime.block_on(cli::run(skep::daemon::run, skep::daemon::purge, examine)),
        Err(error) => {
            // If standard error is closed, there is nowhere to report the error.
            drop(writeln!(
                std::io::stderr(),
                "error: cannot start the async runtime: {error}"
            ));
            ExitCode::FAILURE
        }
    }
}
