//! The control plane without a cluster: requests and events go in, changes and messages come out.

mod addresses;
mod at_most_one;
mod automatic_updates;
mod backups;
mod builders;
mod ca_rotation;
mod configs;
mod crash_loops;
mod dependencies;
mod disconnect;
mod domains;
mod failed_updates;
#[path = "world/leader.rs"]
mod failover;
mod feature_levels;
mod homes;
mod hostile_nodes;
mod image_requests;
mod image_versions;
mod images;
#[path = "../shared/invariants.rs"]
mod invariants;
mod jobs;
mod large_clusters;
mod leases;
mod liveness;
mod log_reader;
mod networks;
mod new_cluster;
#[path = "world/long_runs.rs"]
mod over_time;
mod plan;
mod replications;
mod restart_delay;
mod sidecars;
mod spare_copies;
mod stall_reason;
mod status;
mod unexpected_changes;
mod update;
mod volumes;
mod world;
