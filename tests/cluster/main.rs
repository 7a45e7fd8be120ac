//! Tests of clusters in one process, with real connections and disks. Only the container engines
//! are fake. The exceptions are in [`hosts`].

pub mod fixtures;
pub mod inprocess;

mod alerts;
mod certificates;
mod commands;
mod configs;
mod failures;
mod formats;
mod forming;
mod hosts;
mod joining;
mod lives;
mod map_sizes;
mod membership;
mod panics;
mod quorum;
mod status;
mod streams;
mod thefts;
mod writes;
