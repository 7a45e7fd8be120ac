//! Reboots the machine at the leader's request.

use proto::v1::{self, frame};
use tokio::process::Command;

/// Asks systemd, which then stops this daemon as in any other shutdown.
pub(super) async fn begin() -> frame::Of {
    tracing::warn!("rebooting this machine for `skep node reboot`");

    // This is `systemctl reboot` without logind, which small systems may lack.
    let arguments = [
        "start",
        "reboot.target",
        "--job-mode=replace-irreversibly",
        "--no-block",
    ];
    match Command::new("systemctl").args(arguments).output().await {
        Ok(output) if output.status.success() => frame::Of::Complete(v1::Empty {}),
        Ok(output) => frame::Of::Failure(String::from_utf8_lossy_owned(output.stderr)),
        Err(error) => frame::Of::Failure(format!("cannot run systemctl: {error}")),
    }
}
