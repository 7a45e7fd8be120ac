//! Shutdown signals, and whether the whole machine shuts down or only the daemon.

use crate::node::ShutdownReason;
use std::path::Path;
use tokio::signal::unix::{SignalKind, signal};

/// Init systems other than systemd create this file before they stop services.
const SHUTDOWN_FILE: &str = "machine-stops";

pub async fn wait(run_dir: std::path::PathBuf) -> ShutdownReason {
    let (mut term, mut interrupt) = match (
        signal(SignalKind::terminate()),
        signal(SignalKind::interrupt()),
    ) {
        (Ok(term), Ok(interrupt)) => (term, interrupt),
        (Err(error), _) | (_, Err(error)) => {
            tracing::error!(%error, "cannot receive signals");
            return std::future::pending().await;
        }
    };
    tokio::select! {
        _ = term.recv() => {}
        _ = interrupt.recv() => {}
    }
    if is_machine_shutting_down(&run_dir).await {
        ShutdownReason::MachineShutdown
    } else {
        ShutdownReason::Restart
    }
}

async fn is_machine_shutting_down(run_dir: &Path) -> bool {
    if run_dir.join(SHUTDOWN_FILE).exists() {
        return true;
    }
    if !Path::new("/run/systemd/system").exists() {
        return false;
    }
    // It prints `stopping` as soon as a shutdown or reboot has begun.
    let state = tokio::process::Command::new("systemctl")
        .arg("is-system-running")
        .output()
        .await;
    state.is_ok_and(|it| it.stdout.starts_with(b"stopping"))
}
