//! The pause, in which no writer of a group of volumes runs.

pub(crate) mod cgroup;

use std::io;
use std::path::PathBuf;
use std::time::Instant;

/// Stops and continues all processes that write to the volumes of a group.
pub trait Pause {
    /// Does the slow work before a pause, such as finding the writers. It does not count as a part
    /// of the pause.
    fn prepare(&mut self) -> Result<(), PauseError> {
        Ok(())
    }

    /// Whether `prepare` has found a writer that runs. If not, nothing waits for the end of the
    /// pause, which may therefore take as long as it needs.
    fn has_writers(&self) -> bool {
        true
    }

    /// Returns once no writer runs and none is within a write. The writers should continue at the
    /// deadline even without a call of `thaw`, because a slow disk can block the caller.
    fn freeze(&mut self, deadline: Instant) -> Result<(), PauseError>;

    /// Lets the writers continue. It follows each `freeze`, also a failed one. It must fail if a
    /// writer may have run since `freeze`, because the copy would then be torn.
    fn thaw(&mut self) -> Result<(), PauseError>;

    /// Does the slow work after a pause. It must fail if there was a writer that `prepare` has not
    /// found.
    fn verify(&mut self) -> Result<(), PauseError> {
        Ok(())
    }
}

#[derive(Debug, thiserror::Error)]
pub enum PauseError {
    #[error("the pause has reached its limit, or another program has ended it")]
    Expired,
    #[error("cannot use the freezer of {path} (check that the container runs, and run as root)")]
    Cgroup {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("cannot use {path}, the list of frozen containers (check its folder)")]
    Record {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("cannot find the containers that write to the volumes")]
    Writers(#[source] io::Error),
    #[error("cannot start the thread that limits the pause (raise the limit on processes)")]
    Timer(#[source] io::Error),
}

/// Runs `work` in a pause, and thaws after errors and panics too.
pub(crate) fn while_frozen<T>(
    pause: &mut dyn Pause,
    deadline: Instant,
    work: impl FnOnce() -> T,
) -> Result<T, PauseError> {
    let mut guard = ThawOnPanic {
        pause,
        is_armed: true,
    };
    let result = guard.pause.freeze(deadline).map(|()| work());

    guard.is_armed = false;
    match guard.pause.thaw() {
        Ok(()) => result,
        // If the writers were never frozen, the reason for that is the better explanation.
        Err(PauseError::Expired) => result.and(Err(PauseError::Expired)),
        Err(error) => Err(error),
    }
}

struct ThawOnPanic<'a> {
    pause: &'a mut dyn Pause,
    is_armed: bool,
}

impl Drop for ThawOnPanic<'_> {
    fn drop(&mut self) {
        if self.is_armed {
            // The panic is the error that the caller gets.
            drop(self.pause.thaw());
        }
    }
}
