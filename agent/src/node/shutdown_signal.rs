//! Shutdown signals, and whether the whole machine shuts down or only the daemon.

use crate::node::ShutdownReason;
use std::path::Path;
use tokio::signal::unix::{SignalKind, signal};

/// Init systems other than systemd create this file before they stop services.
const SHUTDOWN_FILE: &str = "machine-stops";

pub async fn wait(run_dir: std::path::PathBuf) -> ShutdownReason {
    if let Err(error) = termination_signal().await {
        tracing::error!(%error, "cannot receive signals");
        return std::future::pending().await;
    }

    if is_machine_shutting_down(&run_dir).await {
        ShutdownReason::MachineShutdown
    } else {
        ShutdownReason::Restart
    }
}

/// Waits for SIGTERM or SIGINT.
async fn termination_signal() -> std::io::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;

    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    Ok(())
}

async fn is_machine_shutting_down(run_dir: &Path) -> bool {
    if run_dir.join(SHUTDOWN_FILE).exists() {
        return true;
    }
    if !Path::new("/run/systemd/system").exists() {
        return false;
    }

    // systemctl prints `stopping` as soon as a shutdown or reboot has begun.
    let state = tokio::process::Command::new("systemctl")
        .arg("is-system-running")
        .output()
        .await;
    state.is_ok_and(|it| it.stdout.starts_with(b"stopping"))
}
