//! IDs of clusters, nodes, services, tasks, configs and networks.
//!
//! Each has its own type, so that swapped arguments do not compile.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// Crockford's Base32 in lower case: without `i`, `l`, `o` and `u`, which are easily misread.
const ALPHABET: &[u8; 32] = b"0123456789abcdefghjkmnpqrstvwxyz";
/// 13 digits of 5 bits each hold 64 bits.
const DIGITS: usize = 13;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not an ID: 13 characters of 0-9 and a-z are expected")]
pub struct NotAnId(pub String);

fn write_id(value: u64, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    let mut text = [0_u8; DIGITS];
    for (position, digit) in text.iter_mut().rev().enumerate() {
        let five_bits = (value >> (5 * position)) & 0b1_1111;
        *digit = ALPHABET[five_bits as usize];
    }

    let text = std::str::from_utf8(&text).map_err(|_| fmt::Error)?;
    f.pad(text)
}

fn read_id(text: &str) -> Result<u64, NotAnId> {
    let wrong = || NotAnId(text.to_owned());
    if text.len() != DIGITS {
        return Err(wrong());
    }

    let mut value: u64 = 0;
    for byte in text.bytes() {
        let digit = ALPHABET
            .iter()
            .position(|it| *it == byte)
            .ok_or_else(wrong)?;

        // 13 digits can hold 65 bits, so a high first digit overflows.
        let shifted = value.checked_mul(32).ok_or_else(wrong)?;
        value = shifted | digit as u64;
    }
    Ok(value)
}

/// Defines ID types. The second name is the method of [`IdGen`] that generates one.
macro_rules! id {
    ($($(#[$doc:meta])* $name:ident $generate:ident)*) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
        #[derive(Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(pub u64);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write_id(self.0, f)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write_id(self.0, f)
            }
        }

        impl FromStr for $name {
            type Err = NotAnId;
            fn from_str(text: &str) -> Result<Self, NotAnId> {
                read_id(text).map(Self)
            }
        }

        impl IdGen {
            pub fn $generate(&mut self) -> $name {
                $name(self.next_u64())
            }
        }
    )*};
}

id! {
    /// Identifies a cluster. Every certificate contains it, so nodes of two clusters never mix.
    ClusterId cluster
    /// Identifies a node, for as long as it keeps its data directory.
    NodeId node
    /// Identifies a manager's store with its Raft log. An empty store always gets a new ID.
    StoreId store
    ServiceId service
    /// Identifies a task: one run of one container. Tasks are never restarted, only replaced.
    TaskId task
    /// Identifies a config or a secret.
    ConfigId config
    /// Identifies a network. A network with other settings for its tasks gets a new ID.
    NetworkId network
    /// Identifies a snapshot or a standby, which is a folder on one node.
    SnapshotId snapshot
}

/// The index of the Raft log entry that last changed an object.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Version(pub u64);

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Generates IDs from a seed. The runtime draws the seed, because pure code has no randomness.
#[derive(Debug, Clone)]
pub struct IdGen {
    state: u64,
}

impl IdGen {
    pub fn from_seed(seed: u64) -> Self {
        Self { state: seed }
    }

    /// Returns the next value of `SplitMix64`, in which every value occurs once in 2^64 steps.
    pub fn next_u64(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);

        let mut mixed = self.state;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// Returns a number below `bound`, or 0 if that is 0. The distribution is even enough for
    /// delays and choices.
    pub fn below(&mut self, bound: u64) -> u64 {
        if bound == 0 {
            0
        } else {
            self.next_u64() % bound
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn printed_ids_can_be_parsed() {
        for value in [0, 1, 31, 32, u64::MAX, 0x0123_4567_89ab_cdef] {
            let text = TaskId(value).to_string();
            assert_eq!(text.len(), 13);
            assert_eq!(text.parse(), Ok(TaskId(value)));
        }
    }

    #[test]
    fn invalid_ids_are_rejected() {
        for text in [
            "",
            "0",
            "zzzzzzzzzzzzz",
            "00000000000O0",
            "00000000000000",
            "ééééééé",
        ] {
            assert!(text.parse::<NodeId>().is_err(), "{text}");
        }
    }

    #[test]
    fn printed_ids_sort_like_their_numbers() {
        let mut ids = IdGen::from_seed(7);
        let mut tasks: Vec<TaskId> = (0..100).map(|_| ids.task()).collect();
        tasks.sort();
        let printed: Vec<String> = tasks.iter().map(TaskId::to_string).collect();
        assert!(printed.is_sorted());
    }
}
