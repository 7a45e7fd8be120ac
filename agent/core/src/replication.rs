//! The decisions of a node that carries out an order for a standby or a snapshot.

pub mod backup_attempts;
pub mod too_busy;

use common::volume::replication::{ReplicatedVolume, ReplicationOrder, ReplicationReport};

/// Makes the report one about this order, by forgetting what concerned the previous one.
pub fn begin(report: &mut ReplicationReport, order: &ReplicationOrder) {
    if report.version == order.version && report.work == order.work {
        return;
    }

    report.version = order.version;
    report.work = order.work;
    report.is_done = false;
    report.failure = None;
}

/// Whether an installation skips a volume. A restored cluster fills only the places without data.
pub fn leaves_alone(order: &ReplicationOrder, has_data: bool) -> bool {
    order.keeps_existing() && has_data
}

/// Whether no sync may begin, because its installation would displace data that is not skep's.
pub fn is_blocked(volume: &ReplicatedVolume, has_data: bool) -> bool {
    has_data && !volume.has_listed_data
}
