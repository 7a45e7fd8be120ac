//! The orders and reports of replications, and the policies of standbys.

use super::Malformed;
use super::field::{Field, enums, oneof_messages, oneofs, same_messages};
use crate::{limits, v1};
use common::volume::lineage::{Branch, Lineage};
use common::volume::primary_report::{DiskFailure, PrimaryReport};
use common::volume::replication::{
    CopyProgress, FailureKind, ReplicatedVolume, ReplicationFailure, ReplicationOrder,
    ReplicationReport, ReplicationReports, ReplicationWork, Restore, RestoreSource, SyncTime,
};
use common::volume::snapshot::SnapshotContent;
use common::volume::standby::{FailoverMode, StandbyPolicy, StandbyPolicyUpdate};
use common::volume::{VolumeInstance, VolumeName};

same_messages! {
    "standby": StandbyPolicy;
    "standby": StandbyPolicyUpdate;
    "order": ReplicationOrder;
    "order.volumes": ReplicatedVolume;
    "order.restore": Restore;
    "primary": PrimaryReport;
    "report": ReplicationReport;
    "report.synced": SyncTime;
    "report.progress": CopyProgress;
    "report.failure": ReplicationFailure;
    "snapshot": SnapshotContent;
    "lineage": Lineage;
    "lineage.branches": Branch;
}

enums! {
    "standby.failover": v1::FailoverMode = FailoverMode { Manual Auto }
    "primary.disk": v1::DiskFailure = DiskFailure { ReadOnly Missing Unreadable }
    "order.work": v1::ReplicationWork = ReplicationWork {
        Sync Pause LastSync Fetch Install Archive Keep Remove
    }
    "report.failure.kind": v1::replication_failure::Kind = FailureKind {
        Temporary UnsuitableTarget NoSpace Diverged DamagedRepository
    }
}

oneof_messages! {
    "order.restore.source": v1::RestoreSource = RestoreSource;
}

oneofs! {
    v1::restore_source::Of = RestoreSource {
        [Snapshot(id)] = [Snapshot(id)] id;
        [Backup(id)] = [Backup(id)] id;
    }
}

impl Field<u64> for VolumeInstance {
    fn read(wire: u64, _: &'static str) -> Result<VolumeInstance, Malformed> {
        Ok(VolumeInstance(wire))
    }

    fn write(&self) -> u64 {
        self.0
    }
}

impl Field<String> for VolumeName {
    fn read(wire: String, _: &'static str) -> Result<VolumeName, Malformed> {
        Ok(VolumeName::new(wire))
    }

    fn write(&self) -> String {
        self.to_string()
    }
}

impl TryFrom<v1::ReplicationOrders> for Vec<ReplicationOrder> {
    type Error = Malformed;

    fn try_from(wire: v1::ReplicationOrders) -> Result<Self, Malformed> {
        Field::read(wire.orders, "orders")
    }
}

impl From<&[ReplicationOrder]> for v1::ReplicationOrders {
    fn from(orders: &[ReplicationOrder]) -> v1::ReplicationOrders {
        v1::ReplicationOrders {
            orders: orders.iter().map(Into::into).collect(),
        }
    }
}

impl TryFrom<v1::ReplicationReports> for ReplicationReports {
    type Error = Malformed;

    /// Texts and snapshots can reach the Raft log and a terminal.
    fn try_from(wire: v1::ReplicationReports) -> Result<Self, Malformed> {
        let mut reports = ReplicationReports {
            of_orders: Field::read(wire.of_orders, "reports")?,
            unlisted: Field::read(wire.unlisted, "unlisted")?,
            lineages: Field::read(wire.lineages, "lineages")?,
        };

        reports.unlisted.retain(|_, it| it.is_plausible());
        for report in reports.of_orders.values_mut() {
            report.content.take_if(|it| !it.is_plausible());

            let failure = report.failure.iter_mut().map(|it| &mut it.text);
            for text in failure.chain(&mut report.snapshot_failure) {
                *text = limits::text(common::formats::text::one_line(text));
            }
        }
        Ok(reports)
    }
}

impl From<&ReplicationReports> for v1::ReplicationReports {
    fn from(reports: &ReplicationReports) -> v1::ReplicationReports {
        v1::ReplicationReports {
            of_orders: reports.of_orders.write(),
            unlisted: reports.unlisted.write(),
            lineages: reports.lineages.write(),
        }
    }
}
