//! Kills the processes of containers. Finds them in `/proc` by their cgroup.

use agent_core::container::ContainerId;
use nix::sys::signal::{Signal, kill};
use nix::{errno::Errno, unistd::Pid};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Killed {
    /// The container has no processes.
    Gone,
    /// Processes were killed and may take a moment to exit.
    Signalled,
    /// The watchdog may not kill the processes, or cannot list them.
    Forbidden,
}

impl Killed {
    /// Combines the results of two processes of one container.
    fn worse(self, other: Killed) -> Killed {
        match (self, other) {
            (Killed::Forbidden, _) | (_, Killed::Forbidden) => Killed::Forbidden,
            (Killed::Signalled, _) | (_, Killed::Signalled) => Killed::Signalled,
            (Killed::Gone, Killed::Gone) => Killed::Gone,
        }
    }
}

/// Kills all processes of these containers, without the container engine.
pub(crate) fn kill_all(containers: &[ContainerId]) -> Vec<Killed> {
    let mut killed = vec![Killed::Gone; containers.len()];
    let Ok(processes) = std::fs::read_dir("/proc") else {
        return vec![Killed::Forbidden; containers.len()];
    };

    for entry in processes.flatten() {
        let Some(pid) = entry.file_name().to_str().and_then(|it| it.parse().ok()) else {
            continue;
        };
        // The process may have exited.
        let Ok(groups) = std::fs::read_to_string(entry.path().join("cgroup")) else {
            continue;
        };

        for (container, killed) in containers.iter().zip(&mut killed) {
            if groups.contains(&container.0) {
                *killed = killed.worse(kill_process(Pid::from_raw(pid)));
            }
        }
    }
    killed
}

fn kill_process(pid: Pid) -> Killed {
    match kill(pid, Signal::SIGKILL) {
        Err(Errno::EPERM) => Killed::Forbidden,
        Err(Errno::ESRCH) => Killed::Gone,
        Ok(()) | Err(_) => Killed::Signalled,
    }
}
