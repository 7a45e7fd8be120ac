//! Lets a process run for a tenth of the time, as the CPU limit of a container would.

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::Duration;

const RUNS_FOR: Duration = Duration::from_millis(10);
const WAITS_FOR: Duration = Duration::from_millis(90);

/// The process runs freely again when this is dropped.
pub(super) struct Throttle {
    end: SyncSender<()>,
    thread: Option<JoinHandle<()>>,
}

impl Throttle {
    pub(super) fn start(process: u32) -> Throttle {
        let process = Pid::from_raw(process.cast_signed());
        let (end, ended) = sync_channel(1);

        let thread = std::thread::spawn(move || {
            while ended.recv_timeout(RUNS_FOR) == Err(RecvTimeoutError::Timeout) {
                kill(process, Signal::SIGSTOP).expect("the process exists");
                std::thread::sleep(WAITS_FOR);
                kill(process, Signal::SIGCONT).expect("the process exists");
            }
        });
        Throttle {
            end,
            thread: Some(thread),
        }
    }
}

impl Drop for Throttle {
    fn drop(&mut self) {
        // Both fail only if the thread has panicked, which it has reported.
        self.end.send(()).ok();
        drop(self.thread.take().map(JoinHandle::join));
    }
}
