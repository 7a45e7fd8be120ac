//! Targets for coverage-guided fuzzing: functions that take any bytes, and panic if skep has a bug.
//!
//! `deploy/dev/fuzz` runs them with libFuzzer. The tests of this crate run them on their seeds, so
//! that they keep working. What a fuzzer finds becomes a test of the crate that has the bug.

mod cluster;
mod generator;
mod stacks;
mod targets;

use targets::{apply, archive, backup, compose, datagram, dns, protobuf, replica, routing};

pub struct Target {
    pub name: &'static str,
    pub run: fn(&[u8]) -> Verdict,
    /// Valid inputs, from which the fuzzer derives others.
    pub seeds: fn() -> Vec<Vec<u8>>,
}

/// Whether an input has passed the first checks, and has reached the code behind them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    Accepted,
    Refused,
}

pub const TARGETS: [Target; 9] = [
    Target {
        name: "apply",
        run: apply::run,
        seeds: apply::seeds,
    },
    Target {
        name: "protobuf",
        run: protobuf::run,
        seeds: protobuf::seeds,
    },
    Target {
        name: "compose",
        run: compose::run,
        seeds: compose::seeds,
    },
    Target {
        name: "backup",
        run: backup::run,
        seeds: backup::seeds,
    },
    Target {
        name: "archive",
        run: archive::run,
        seeds: archive::seeds,
    },
    Target {
        name: "dns",
        run: dns::run,
        seeds: dns::seeds,
    },
    Target {
        name: "datagram",
        run: datagram::run,
        seeds: datagram::seeds,
    },
    Target {
        name: "routing",
        run: routing::run,
        seeds: routing::seeds,
    },
    Target {
        name: "replica",
        run: replica::run,
        seeds: replica::seeds,
    },
];

#[cfg(test)]
mod tests {
    use super::*;

    /// With seeds that are refused, a fuzzer would only test the first check.
    #[test]
    fn all_targets_accept_their_seeds() {
        for target in &TARGETS {
            let seeds = (target.seeds)();
            assert!(!seeds.is_empty(), "{} has no seeds", target.name);

            for (number, seed) in seeds.iter().enumerate() {
                let verdict = (target.run)(seed);
                assert_eq!(
                    verdict,
                    Verdict::Accepted,
                    "seed {number} of {}",
                    target.name
                );
            }
        }
    }
}
