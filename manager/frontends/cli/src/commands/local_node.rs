//! What the command line can only do in a program that also contains a node.

use crate::error::CliError;
use command_line::{DaemonOptions, ExportOptions};
use common::WallTime;
use common::doctor::MachineReport;
use futures_util::future::LocalBoxFuture;
use runtime::net::ConnectError;
use std::path::PathBuf;

/// The entry points of the node. `skep` passes them in, so that this crate depends on neither the
/// agent nor the manager. `skep-client` has none.
#[derive(Debug, Clone, Copy)]
pub struct LocalNode {
    pub run_daemon: fn(DaemonOptions) -> LocalBoxFuture<'static, anyhow::Result<()>>,
    pub purge: fn(DaemonOptions) -> LocalBoxFuture<'static, anyhow::Result<()>>,
    /// Checks this machine while no daemon runs.
    pub examine: fn() -> LocalBoxFuture<'static, MachineReport>,
    pub export_standby: fn(&ExportOptions) -> anyhow::Result<ExportedStandby>,
}

/// The plain files that a standby has become.
#[derive(Debug)]
pub struct ExportedStandby {
    /// They have all that was written before this time.
    pub time: Option<WallTime>,
    pub paths: Vec<PathBuf>,
}

pub(super) fn require(node: Option<LocalNode>) -> Result<LocalNode, CliError> {
    let text = "this skep has only the command line: run the command on a node";
    node.ok_or_else(|| CliError::usage(text))
}

/// Replaces the advice to start a daemon, which a program without a node cannot follow.
pub(super) fn advise_context(error: CliError) -> CliError {
    let CliError::Client(client::Error::NoConnection(ConnectError::NoDaemon(socket))) = &error
    else {
        return error;
    };

    CliError::Failed(format!(
        "nothing answers at {}, and this skep has only the command line: connect to a manager with \
         `skep context create home ssh://USER@MANAGER` and `skep context use home`",
        socket.display()
    ))
}
