//! Tests of a sender and a replica together, on real file systems.

// Only with this does Clippy allow `unwrap` in helpers too.
#![cfg(test)]

mod fidelity;
mod freezer;
mod full_disk;
mod hostile_container;
mod install;
mod large_files;
mod markers;
mod mmap;
mod power_cuts;
mod random_changes;
mod rounds;
mod snapshots;
mod support;
