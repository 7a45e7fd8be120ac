//! The orders and reports of replications, and the policies of standbys.

use super::Malformed;
use super::field::{Field, enums, same_messages};
use crate::{limits, v1};
use common::ReplicationId;
use common::volume::home_report::{DiskFailure, HomeReport};
use common::volume::replication::{
    CopyProgress, Installation, Loss, PointTime, ReplicatedVolume, ReplicationFailure,
    ReplicationOrder, ReplicationReport, ReplicationWork, Rescue, Rescued, Restore, RestoreOrder,
};
use common::volume::standby::{FailoverMode, StandbyPolicy, StandbyPolicyUpdate};
use common::volume::{VolumeInstance, VolumeName};
use std::collections::BTreeMap;

same_messages! {
    "standby": StandbyPolicy;
    "standby": StandbyPolicyUpdate;
    "order": ReplicationOrder;
    "order.volumes": ReplicatedVolume;
    "order.restore": RestoreOrder;
    "order.restore.restore": Restore;
    "order.rescue": Rescue;
    "loss": Loss;
    "home": HomeReport;
    "report.rescued": Rescued;
    "report": ReplicationReport;
    "report.point": PointTime;
    "report.progress": CopyProgress;
    "report.failure": ReplicationFailure;
    "report.result": Installation;
}

enums! {
    "standby.failover": v1::FailoverMode = FailoverMode { Manual Auto }
    "home.disk": v1::DiskFailure = DiskFailure { ReadOnly Missing Unreadable }
    "order.work": v1::replication_order::Work = ReplicationWork {
        Sync Keep Finish Download Promote Remove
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

impl TryFrom<v1::ReplicationReports> for BTreeMap<ReplicationId, ReplicationReport> {
    type Error = Malformed;

    /// The text of a failure can reach the Raft log and a terminal.
    fn try_from(wire: v1::ReplicationReports) -> Result<Self, Malformed> {
        let mut reports: Self = Field::read(wire.reports, "reports")?;
        for failure in reports.values_mut().filter_map(|it| it.failure.as_mut()) {
            failure.text = limits::text(common::formats::text::one_line(&failure.text));
        }
        Ok(reports)
    }
}

impl From<&BTreeMap<ReplicationId, ReplicationReport>> for v1::ReplicationReports {
    fn from(reports: &BTreeMap<ReplicationId, ReplicationReport>) -> v1::ReplicationReports {
        v1::ReplicationReports {
            reports: reports.write(),
        }
    }
}
