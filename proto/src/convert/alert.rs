//! Problems, the receivers of alerts, and the dashboard.

use super::field::{enums, oneof_messages, oneofs, same_messages};
use crate::v1::{self, Empty, subject};
use common::cluster::alert::ReceiverKind;
use common::status::problem::{
    ClusterStatus, HealthCount, Problem, ProblemId, ProblemKind, Severity, Subject,
};
use std::fmt;

enums! {
    "receiver.kind": v1::ReceiverKind = ReceiverKind { Ntfy Webhook Gotify Heartbeat }
    "problem.severity": v1::Severity = Severity { Progress Warning Critical }
    "problem.kind": v1::ProblemKind = ProblemKind {
        Quorum OldState FailoverDelayed FailoverPossible DataMissing WritesLost OldData
        SecondWriter StaleMount Receiver SplitBrain PortClosed PathBlocked WrongClock Stolen
        NotDeployed PlainTunnel
        NodeCloned NodeDown CrashLoop UpdateFailed JobFailed ReplicasMissing Unhealthy
        Stalled Address Proxy Domain Standby Backup Overdue Progressing Unbalanced NoRoom Overloaded
        DiskFull TooHot UnderVoltage Certificate NodeWarning Versions Notice
    }
}

same_messages! {
    "status": ClusterStatus;
    "status.count": HealthCount;
    "problem": Problem;
    "problem.caused_by": ProblemId;
}

oneof_messages! {
    "problem.subject": v1::Subject = Subject;
}

oneofs! {
    subject::Of = Subject {
        [Cluster(Empty {})] = [Cluster];
        [Node(node)] = [Node(node)] node;
        [Service(service)] = [Service(service)] service;
        [Volume(volume)] = [Volume(volume)] volume;
        [Domain(domain)] = [Domain(domain)] domain;
        [Address(address)] = [Address(address)] address;
        [Backup(part)] = [Backup(part)] part;
        [Receiver(receiver)] = [Receiver(receiver)] receiver;
        [Stack(stack)] = [Stack(stack)] stack;
        [Repository(source)] = [Repository(source)] source;
    }
}

impl fmt::Debug for v1::OpenDashboardResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OpenDashboardResponse")
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for v1::DashboardToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DashboardToken").finish_non_exhaustive()
    }
}
