//! Problems that need a user's attention, and the notifications about them.

use crate::secret::Secret;
use crate::{Name, Stamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A line of `skep status`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    pub kind: ProblemKind,
    /// The name of the node, service or volume. It is empty for a problem of the whole cluster.
    pub subject: String,
    /// What is wrong, in skep's own words. Alerts send it out of the cluster.
    pub summary: String,
    /// The cause. It can contain the output of a container, so alerts never include it.
    pub reason: Option<String>,
    /// A command that shows more about the problem, or mends it.
    pub command: String,
}

impl Problem {
    /// Returns the summary and the reason as one line, for users who have access to the cluster.
    pub fn text(&self) -> String {
        match &self.reason {
            Some(reason) => format!("{}: {reason}", self.summary),
            None => self.summary.clone(),
        }
    }
}

string_enum! {
    /// The kinds of problems, with the most urgent one first.
    #[derive(PartialOrd, Ord)]
    pub enum ProblemKind {
        Quorum = "quorum",
        /// Nodes do not follow the leader, because they have seen a newer state.
        OldState = "old-state",
        /// The tasks of unreachable nodes wait for the end of a network outage.
        FailoverDelayed = "failover-delayed",
        /// The home of a volume is down or lacks it, and a copy could take over.
        FailoverPossible = "volume-failover",
        /// The home has lost data, which a kept copy still has.
        DataLost = "volume-data-lost",
        /// A kept copy may be newer than the data in use, and only a user can tell.
        OldData = "volume-old-data",
        /// A container outside the cluster writes to the data of a running task.
        SecondWriter = "volume-second-writer",
        /// Two machines have the identity of one node.
        NodeCloned = "node-cloned",
        NodeDown = "node-down",
        /// The firewall of a node drops packets that the cluster needs.
        Firewall = "firewall",
        CrashLoop = "crash-loop",
        UpdateFailed = "update-failed",
        JobFailed = "job-failed",
        ReplicasMissing = "replicas-missing",
        /// No node holds a floating address.
        Address = "address",
        /// A domain has no certificate, or its renewal fails.
        Domain = "domain",
        /// A standby is missing, too old, or could not take over by itself.
        Standby = "standby",
        /// A part of the last backup has failed, or a backup is late.
        Backup = "backup",
        VolumeMoving = "volume-moving",
        /// A job runs, a service starts or changes, a standby is made, or nodes reboot.
        Progressing = "progressing",
        Unbalanced = "unbalanced",
        NoRoom = "no-room",
        /// A node's engine answers, but is very slow or hangs on some containers.
        Overloaded = "overloaded",
        DiskFull = "disk-full",
        TooHot = "too-hot",
        UnderVoltage = "under-voltage",
        Certificate = "certificate",
        NodeWarning = "node-warning",
        Versions = "versions",
    }
}

/// The part of the cluster in which a kind of problem is found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ProblemOrigin {
    Cluster,
    Node,
    NodeLoad,
    Service,
    Volume,
}

/// Where alerts are sent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receiver {
    pub kind: ReceiverKind,
    /// The URL is a secret, because it can contain a password or a token.
    pub url: Secret,
    /// The part of the URL that lists may show.
    pub host: String,
}

string_enum! {
    pub enum ReceiverKind {
        Ntfy = "ntfy",
        Webhook = "webhook",
        Gotify = "gotify",
        Email = "email",
        /// It gets no alerts. The leader requests its URL regularly, so that a service outside the
        /// cluster notices when that ends.
        Heartbeat = "heartbeat",
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notification {
    /// The number is unique in the cluster. A repeated delivery has the same number.
    pub number: u64,
    pub stamp: Stamp,
    pub status: AlertStatus,
    /// What the notification is about, such as `node-down`.
    pub cause: String,
    pub subject: String,
    pub text: String,
    pub command: String,
    /// The receivers that have not accepted it yet.
    pub pending: BTreeSet<Name>,
}

string_enum! {
    pub enum AlertStatus {
        Firing = "firing",
        Resolved = "resolved",
        /// The notification is about something without an end: an image was updated, or a user
        /// tests the receiver.
        Info = "info",
    }
}

impl ProblemKind {
    pub fn is_of_service(self) -> bool {
        self.origin() == ProblemOrigin::Service
    }

    pub fn is_of_volume(self) -> bool {
        self.origin() == ProblemOrigin::Volume
    }

    /// Whether the problem is derived from the load that a node reports. A new leader cannot see
    /// such a problem until the node has reported again.
    pub fn is_measured(self) -> bool {
        self.origin() == ProblemOrigin::NodeLoad
    }

    fn origin(self) -> ProblemOrigin {
        use ProblemKind as Kind;

        match self {
            Kind::Quorum
            | Kind::FailoverDelayed
            | Kind::OldState
            | Kind::Address
            | Kind::Domain
            | Kind::Versions => ProblemOrigin::Cluster,
            Kind::NodeCloned | Kind::NodeDown | Kind::Overloaded | Kind::NodeWarning => {
                ProblemOrigin::Node
            }
            Kind::FailoverPossible
            | Kind::DataLost
            | Kind::OldData
            | Kind::SecondWriter
            | Kind::Standby
            | Kind::Backup
            | Kind::VolumeMoving => ProblemOrigin::Volume,
            Kind::Firewall
            | Kind::DiskFull
            | Kind::TooHot
            | Kind::UnderVoltage
            | Kind::Certificate => ProblemOrigin::NodeLoad,
            Kind::CrashLoop
            | Kind::UpdateFailed
            | Kind::JobFailed
            | Kind::ReplicasMissing
            | Kind::Progressing
            | Kind::Unbalanced
            | Kind::NoRoom => ProblemOrigin::Service,
        }
    }
}

impl Notification {
    /// Returns a title such as `[firing] node-down rasp2`.
    pub fn title(&self) -> String {
        let title = format!("[{}] {} {}", self.status, self.cause, self.subject);
        title.trim_end().to_owned()
    }

    pub fn body(&self) -> String {
        let body = format!("{}\n{}", self.text, self.command);
        body.trim_end().to_owned()
    }
}
