//! Stress tests of the Raft storage: daemons are killed, or their disks are slow or full, while
//! clients write. A ledger records the acknowledged writes, which must not be lost.
//!
//! A [`LoopbackCluster`] runs real daemons on loopback addresses, each with its own folder and a
//! fake Docker Engine. It needs no namespaces, so daemons restart quickly. All nodes are drained:
//! services are stored and planned, but never run.

mod client;
mod daemon;
mod engine;
mod ledger;
mod loopback;
mod writers;

pub use client::{Client, Listing, RequestError};
pub use daemon::Daemon;
pub use engine::FakeDocker;
pub use ledger::{Counts, Ledger};
pub use loopback::{LoopbackCluster, WAIT_LIMIT};
pub use writers::{Pace, Writers};

/// The number in an environment variable, for longer test runs, or else `default`.
pub fn number(variable: &str, default: u64) -> u64 {
    let value = std::env::var(variable).ok();
    value.map_or(default, |it| {
        it.parse()
            .unwrap_or_else(|_| panic!("{variable} is `{it}`, but must be a number"))
    })
}
