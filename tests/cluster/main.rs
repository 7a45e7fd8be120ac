//! Tests of clusters in one process, with real connections and disks. Only the container engines
//! are fake.

mod alerts;
mod certificates;
mod configs;
mod failures;
mod formats;
mod forming;
mod joining;
mod lives;
mod map_sizes;
mod membership;
mod panics;
mod quorum;
mod scale;
mod status;
mod streams;
mod thefts;
mod writes;
