//! Runs the program `skep-agent` itself.

use std::process::Command;
use std::time::{Duration, Instant};

#[test]
fn the_daemon_turns_transparent_huge_pages_off() {
    let folder = tempfile::tempdir().unwrap();
    let socket = folder.path().join("skep.sock");
    let mut daemon = Command::new(env!("CARGO_BIN_EXE_skep-agent"))
        .args(["run", "--data-dir=data", "--run-dir=run"])
        .args(["--socket=skep.sock", "--docker=unix:///no-engine"])
        .current_dir(&folder)
        .spawn()
        .unwrap();

    let deadline = Instant::now() + Duration::from_secs(60);
    while !socket.exists() && Instant::now() < deadline {
        std::thread::sleep(Duration::from_millis(10));
    }
    let status = std::fs::read_to_string(format!("/proc/{}/status", daemon.id()));
    daemon.kill().unwrap();
    daemon.wait().unwrap();

    let status = status.unwrap();
    assert!(status.contains("THP_enabled:\t0"), "{status}");
}
