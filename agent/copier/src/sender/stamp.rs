//! Decides whether a file has changed, without reading it.
//!
//! A file's *stamp* consists of its size, mtime and ctime. No program can set the ctime, but an
//! equal stamp still does not prove equal content:
//!
//! - `write` sets the times before it copies the data. So a stamp counts only if it was listed in a
//!   pause, when no write is under way.
//! - Two writes within one tick of the kernel's clock can get the same ctime. So a stamp counts
//!   only if it was older than a tick.
//! - A write through `mmap` sets the times only if the page was clean. So the file must be flushed
//!   after the pause, and read after that.

use crate::format::block::Hasher;
use rustix::fs::Statx;
use rustix::time::{ClockId, Timespec};
use std::time::Duration;
use twox_hash::XxHash3_128;

/// This is twice the longest tick of Linux.
const TICK: Duration = Duration::from_millis(20);
/// ext4 with small inodes stores only whole seconds.
const TICK_OF_WHOLE_SECONDS: Duration = Duration::from_secs(2);

/// The metadata by which the sender detects that a file has changed. The stamp is hashed to save
/// memory.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Stamp(pub(super) u64);

/// What a file's stamp proves about the replica's blocks.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum State {
    /// The stamp proves nothing.
    Dirty,
    /// The file had this stamp in a pause. A flush and a read make it clean.
    Listed(Stamp),
    /// The replica has the content of the file for as long as the file has this stamp.
    Clean(Stamp),
}

impl Stamp {
    pub(super) fn of(status: &Statx, hasher: &Hasher) -> Self {
        Self(hasher.hash(parts(status).as_flattened()) as u64)
    }
}

/// Like a stamp, but the same in each process. The top folder of a volume may be renamed, which
/// changes only its ctime.
pub(crate) fn fingerprint(status: &Statx, is_top_folder: bool) -> u64 {
    let all = parts(status);
    let [before_ctime @ .., _, _] = &all;
    let hashed = if is_top_folder {
        &before_ctime[..]
    } else {
        &all[..]
    };
    XxHash3_128::oneshot(hashed.as_flattened()) as u64
}

pub(super) fn parts(status: &Statx) -> [[u8; 8]; 6] {
    [
        status.stx_ino.to_ne_bytes(),
        status.stx_size.to_ne_bytes(),
        status.stx_mtime.tv_sec.to_ne_bytes(),
        u64::from(status.stx_mtime.tv_nsec).to_ne_bytes(),
        status.stx_ctime.tv_sec.to_ne_bytes(),
        u64::from(status.stx_ctime.tv_nsec).to_ne_bytes(),
    ]
}

/// Returns the time that the kernel gives to a file that changes now.
pub(super) fn file_clock() -> Timespec {
    rustix::time::clock_gettime(ClockId::RealtimeCoarse)
}

pub(super) fn ctime(status: &Statx) -> Timespec {
    Timespec {
        tv_sec: status.stx_ctime.tv_sec,
        tv_nsec: status.stx_ctime.tv_nsec.into(),
    }
}

/// Whether the next write will change this ctime. That also holds for a ctime in the future, which
/// all files have on a board that has started with an old clock.
pub(super) fn is_settled(ctime: Timespec, now: Timespec) -> bool {
    let nanoseconds = |it: Timespec| i128::from(it.tv_sec) * 1_000_000_000 + i128::from(it.tv_nsec);
    let tick = match ctime.tv_nsec {
        0 => TICK_OF_WHOLE_SECONDS,
        _ => TICK,
    };
    nanoseconds(ctime).abs_diff(nanoseconds(now)) > tick.as_nanos()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ctime_counts_only_if_it_is_a_tick_away() {
        let at = |ms: i64| Timespec {
            tv_sec: ms / 1000,
            tv_nsec: ms % 1000 * 1_000_000,
        };

        for (case, ctime_ms, expected) in [
            ("the same tick", 100_500, false),
            ("the previous tick", 100_490, false),
            ("ahead of the coarse clock", 100_504, false),
            ("older", 100_470, true),
            ("the clock was set back", 900_001, true),
            ("whole seconds, the same second", 100_000, false),
            ("whole seconds, older", 98_000, true),
        ] {
            assert_eq!(is_settled(at(ctime_ms), at(100_500)), expected, "{case}");
        }
    }
}
