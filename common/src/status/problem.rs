//! What needs a user's attention. `status`, alerts, `why` and the forecast all report it as a
//! [`Problem`]. The managers judge, and the front ends only show the [`entries`].

use super::Remedy;
use crate::Name;
use crate::domains::DomainName;
use crate::formats::text::capitalized;
use crate::stack::git::GitSource;
use crate::volume::VolumeName;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::Ipv4Addr;

/// The answer to `skep status`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterStatus {
    /// The most urgent problem comes first.
    pub problems: Vec<Problem>,
    pub managers: HealthCount,
    pub nodes: HealthCount,
    pub services: HealthCount,
    /// Data of services that exists on one node only, and has no policy for standbys.
    pub unprotected_volumes: Vec<VolumeName>,
}

/// How many managers, nodes or services there are, and how many of them are healthy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct HealthCount {
    pub healthy: u32,
    pub total: u32,
}

/// Something that is not as a user has asked for, or not yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    pub kind: ProblemKind,
    pub subject: Subject,
    pub severity: Severity,
    /// What is wrong, in skep's own words. Alerts send it out of the cluster.
    pub summary: String,
    /// The details. They can contain the output of a container, so alerts never include them.
    pub reason: Option<String>,
    /// The problem from which this one follows. That one follows from no other.
    pub caused_by: Option<ProblemId>,
    /// The command to begin with. It shows more, or is that of a remedy.
    pub command: String,
    /// What a user can do now, with the best remedy first.
    pub remedies: Vec<Remedy>,
}

/// Identifies a problem. It stays the same while the problem lasts.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProblemId {
    pub kind: ProblemKind,
    pub subject: Subject,
}

/// The object that has a problem.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    Cluster,
    Node(Name),
    Service(Name),
    Volume(VolumeName),
    Domain(DomainName),
    Address(Ipv4Addr),
    /// A part of the backups that belongs to no volume, such as `cluster state`.
    Backup(String),
    /// A receiver of alerts.
    Receiver(Name),
    Stack(Name),
    /// A followed git repository, or a folder in it.
    Repository(GitSource),
}

string_enum! {
    /// How much attention a problem needs, the least first.
    #[derive(PartialOrd, Ord)]
    pub enum Severity {
        /// Nothing needs to be done, as with an operation that ends by itself.
        Progress = "progress",
        /// The services work, but something protects or serves them less than it should.
        Warning = "warning",
        /// Something does not work, or data is at stake.
        Critical = "critical",
    }
}

string_enum! {
    /// The kinds of problems, with the most urgent one first.
    #[derive(PartialOrd, Ord)]
    pub enum ProblemKind {
        Quorum = "quorum",
        /// A node that seems to be down continues the cluster by itself.
        SplitBrain = "split-brain",
        /// Nodes do not follow the leader, because they have seen a newer state.
        OldState = "old-state",
        /// The tasks of unreachable nodes wait for the end of a network outage.
        FailoverDelayed = "failover-delayed",
        /// The primary of a volume is down or lacks it, and a copy could take over.
        FailoverPossible = "volume-failover",
        /// The primary of a volume was removed or lacks it, and no standby could take over.
        DataMissing = "volume-missing",
        /// A standby has taken over by itself, and no user has accepted what that has lost.
        WritesLost = "volume-writes-lost",
        /// The live data lacks changes that a standby or a snapshot has, and a user must choose.
        OldData = "volume-old-data",
        /// A container outside the cluster writes to the data of a running task.
        SecondWriter = "volume-second-writer",
        /// A disk was mounted, unmounted or unplugged under a running task.
        StaleMount = "stale-mount",
        /// A stolen credential is not replaced yet, or a node has missed the new ones.
        Stolen = "stolen",
        /// Two machines have the identity of one node.
        NodeCloned = "node-cloned",
        NodeDown = "node-down",
        /// Two nodes are up, but the tunnel between them carries no packets.
        PathBlocked = "path-blocked",
        CrashLoop = "crash-loop",
        UpdateFailed = "update-failed",
        JobFailed = "job-failed",
        ReplicasMissing = "replicas-missing",
        /// A service's only task fails its health check, and keeps running.
        Unhealthy = "unhealthy",
        /// A task runs, but does not listen where its published ports or domains lead.
        PortClosed = "port-closed",
        /// An operation keeps failing, or makes no progress.
        Stalled = "stalled",
        /// No node holds a floating address, or the network does not deliver it.
        Address = "address",
        /// The proxy of a node keeps crashing, does not start, or has no room for requests.
        Proxy = "proxy",
        /// A domain has no certificate, its renewal fails, or all its requests do.
        Domain = "domain",
        /// A standby is missing, too old, or could not take over by itself.
        Standby = "standby",
        /// A part of the last backup has failed, or a backup is late.
        Backup = "backup",
        /// A receiver of alerts or heartbeats does not accept them.
        Receiver = "receiver",
        /// A commit of a followed repository is not deployed, or the repository cannot be read.
        NotDeployed = "not-deployed",
        /// Something that must happen regularly has not happened, although nothing has failed.
        Overdue = "overdue",
        /// An operation is under way, such as an update, a job, a move or a first copy.
        Progressing = "progressing",
        Unbalanced = "unbalanced",
        NoRoom = "no-room",
        /// A node's engine answers, but is very slow or hangs on some containers.
        Overloaded = "overloaded",
        DiskFull = "disk-full",
        TooHot = "too-hot",
        UnderVoltage = "under-voltage",
        Certificate = "certificate",
        /// The traffic of containers crosses the internet without encryption.
        PlainTunnel = "unencrypted-tunnel",
        NodeWarning = "node-warning",
        /// A node's clock differs from the leader's.
        WrongClock = "wrong-clock",
        Versions = "versions",
        /// Nothing is wrong now, such as with a stopped service. Only `skep why` reports it.
        Notice = "notice",
    }
}

/// A cause with all that follows from it: one item of `skep status`, one card, and one alert.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry<'a> {
    pub cause: &'a Problem,
    pub effects: Vec<&'a Problem>,
}

/// Groups the problems by their causes. One whose cause is not among them is an entry itself.
pub fn entries<'a>(problems: impl IntoIterator<Item = &'a Problem>) -> Vec<Entry<'a>> {
    let problems = Vec::from_iter(problems);
    let ids: BTreeSet<ProblemId> = problems.iter().map(|it| it.id()).collect();

    let mut causes = Vec::new();
    let mut effects: BTreeMap<ProblemId, Vec<&Problem>> = BTreeMap::new();
    for problem in problems {
        match &problem.caused_by {
            Some(id) if ids.contains(id) => effects.entry(id.clone()).or_default().push(problem),
            Some(_) | None => causes.push(problem),
        }
    }

    let entry = |cause: &'a Problem| Entry {
        cause,
        effects: effects.remove(&cause.id()).unwrap_or_default(),
    };
    causes.into_iter().map(entry).collect()
}

impl<'a> Entry<'a> {
    /// Returns the cause, and then its effects.
    pub fn problems(&self) -> impl Iterator<Item = &'a Problem> {
        std::iter::once(self.cause).chain(self.effects.iter().copied())
    }

    pub fn severity(&self) -> Severity {
        self.effects
            .iter()
            .map(|it| it.severity)
            .fold(self.cause.severity, Severity::max)
    }

    pub fn needs_attention(&self) -> bool {
        self.problems().any(Problem::needs_attention)
    }

    pub fn remedies(&self) -> impl Iterator<Item = &'a Remedy> {
        self.problems().flat_map(|it| &it.remedies)
    }
}

impl Problem {
    /// Returns a problem with the usual severity of its kind. The summary must not quote a
    /// container or an engine.
    pub fn new(
        kind: ProblemKind,
        subject: Subject,
        summary: impl Into<String>,
        command: impl Into<String>,
    ) -> Problem {
        Problem {
            kind,
            subject,
            severity: kind.usual_severity(),
            summary: summary.into(),
            reason: None,
            caused_by: None,
            command: command.into(),
            remedies: Vec::new(),
        }
    }

    /// Like [`Problem::new`], for a problem whose command is its remedy.
    pub fn with_remedy(
        kind: ProblemKind,
        subject: Subject,
        summary: String,
        remedy: Remedy,
    ) -> Problem {
        let mut problem = Problem::new(kind, subject, summary, &remedy.command);
        problem.remedies.push(remedy);
        problem
    }

    #[must_use]
    pub fn because(self, reason: impl Into<Option<String>>) -> Problem {
        Problem {
            reason: reason.into(),
            ..self
        }
    }

    pub fn id(&self) -> ProblemId {
        ProblemId {
            kind: self.kind,
            subject: self.subject.clone(),
        }
    }

    pub fn needs_attention(&self) -> bool {
        self.severity != Severity::Progress
    }

    /// Returns the summary as the first line of an entry.
    pub fn headline(&self) -> String {
        self.in_sentence_case(&self.summary)
    }

    /// Returns the reason as a paragraph below the headline.
    pub fn explanation(&self) -> Option<String> {
        let mut text = self.in_sentence_case(self.reason.as_ref()?.trim_end());

        if !text.ends_with(['.', '?', '!']) {
            text.push('.');
        }
        Some(text)
    }

    fn in_sentence_case(&self, text: &str) -> String {
        let first_word = text.split(' ').next().unwrap_or_default();

        if first_word == self.subject.to_string() {
            text.to_owned()
        } else {
            capitalized(text)
        }
    }

    /// Returns the summary and the reason as one line, for users who have access to the cluster.
    pub fn text(&self) -> String {
        match &self.reason {
            Some(reason) => format!("{}: {reason}", self.summary),
            None => self.summary.clone(),
        }
    }
}

impl ProblemKind {
    fn usual_severity(self) -> Severity {
        use ProblemKind as Kind;

        match self {
            Kind::Progressing | Kind::Notice => Severity::Progress,
            Kind::Stalled
            | Kind::Overdue
            | Kind::Standby
            | Kind::Receiver
            | Kind::NotDeployed
            | Kind::Unbalanced
            | Kind::NoRoom
            | Kind::Overloaded
            | Kind::PlainTunnel
            | Kind::NodeWarning
            | Kind::WrongClock
            | Kind::Versions => Severity::Warning,
            Kind::Quorum
            | Kind::OldState
            | Kind::SplitBrain
            | Kind::FailoverDelayed
            | Kind::FailoverPossible
            | Kind::DataMissing
            | Kind::WritesLost
            | Kind::OldData
            | Kind::SecondWriter
            | Kind::StaleMount
            | Kind::Stolen
            | Kind::NodeCloned
            | Kind::NodeDown
            | Kind::PathBlocked
            | Kind::CrashLoop
            | Kind::UpdateFailed
            | Kind::JobFailed
            | Kind::ReplicasMissing
            | Kind::Unhealthy
            | Kind::PortClosed
            | Kind::Address
            | Kind::Proxy
            | Kind::Domain
            | Kind::Backup
            | Kind::DiskFull
            | Kind::TooHot
            | Kind::UnderVoltage
            | Kind::Certificate => Severity::Critical,
        }
    }
}

impl Subject {
    pub fn service(&self) -> Option<&Name> {
        let Subject::Service(name) = self else {
            return None;
        };
        Some(name)
    }
}

/// Prints the name of the object, and nothing for the whole cluster.
impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Subject::Cluster => Ok(()),
            Subject::Repository(source) => source.fmt(f),
            Subject::Node(name)
            | Subject::Service(name)
            | Subject::Receiver(name)
            | Subject::Stack(name) => name.fmt(f),
            Subject::Volume(name) => name.fmt(f),
            Subject::Domain(name) => name.fmt(f),
            Subject::Address(address) => address.fmt(f),
            Subject::Backup(part) => part.fmt(f),
        }
    }
}
