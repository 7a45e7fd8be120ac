//! Disk faults for real programs and the real database: power cuts, slow syncs and full disks.

mod finding;
pub mod journal;
pub mod notes;
mod power_cuts;
mod shim;
mod simulated_disk;

pub use finding::Finding;
pub use power_cuts::{PowerCuts, Summary};
pub use shim::{DiskFaults, Shim};
