//! Starts and stops the manager of a node. `skep` implements it; `skep-agent` has no manager.

use crate::node::member::MemberRecord;
use async_trait::async_trait;
use common::backup::BackupRepository;
use common::{NodeId, Version, node::NodeKind, secret::Secret};
use runtime::{manager_files::ManagerFiles, tls::Credentials};
use std::net::SocketAddr;

/// Why an operation of the manager has failed. The node only shows or logs the message.
pub type ManagerError = Box<dyn std::error::Error + Send + Sync>;

/// Starts and stops the manager of a node. It is a trait because `skep-agent` has no manager.
#[async_trait]
pub trait ManagerLifecycle: Send + Sync + 'static {
    fn kind(&self) -> NodeKind;

    /// Creates a new cluster with this node as its first manager.
    async fn init_cluster(&mut self, request: InitParameters) -> Result<InitResult, ManagerError>;

    /// Describes what `recover` would do.
    async fn plan_recovery(&mut self, recovery: &Recovery) -> Result<Vec<String>, ManagerError>;

    /// Continues a cluster with this node as its only manager, which must be stopped.
    async fn recover(&mut self, recovery: Recovery) -> Result<InitResult, ManagerError>;

    /// Returns the reason when a running manager has failed.
    async fn failed(&self) -> String;

    /// Checks that a manager could listen on this address.
    async fn check(&self, listen: SocketAddr) -> Result<(), ManagerError>;

    /// Starts the manager. If its certificate has expired, it replaces the one in `credentials`,
    /// and the caller saves that.
    async fn start(
        &mut self,
        member: &MemberRecord,
        credentials: &Credentials,
    ) -> Result<(), ManagerError>;

    async fn stop(&mut self, log: RaftLog);

    /// Changes the passphrase of the daily backups, which is the unlock key.
    fn change_backup_passphrase(
        &self,
        old: Option<&Secret>,
        new: Option<&Secret>,
    ) -> std::io::Result<()>;

    /// Publishes the role of a node without a manager to the rest of the program.
    fn set_role(&self, role: NonManagerRole);

    /// Removes this manager from the Raft group. Called before the node leaves the cluster.
    async fn resign(&self) -> Result<(), ManagerError>;

    /// Transfers Raft leadership to another manager. Called before this one stops.
    async fn hand_over(&self);

    /// Whether the manager's own log has the change that makes this node a worker.
    fn has_applied_demotion(&self) -> bool;

    /// Returns how many other managers vote in Raft, or `None` if no manager runs on this node.
    fn other_voters(&self) -> Option<usize>;
}

/// Whether a manager keeps its local Raft log when it stops.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RaftLog {
    Keep,
    /// The next start has an empty log. The previous one and the daily backups stay on the disk.
    SetAside,
    Erase,
}

impl RaftLog {
    /// Moves or erases the files. The database must be closed.
    pub fn apply_to(self, files: &ManagerFiles) {
        let applied = match self {
            RaftLog::Keep => Ok(()),
            RaftLog::SetAside => files.set_store_aside(),
            RaftLog::Erase => files.erase(),
        };
        if let Err(error) = applied {
            tracing::error!(%error, "cannot remove the Raft log from its place");
        }
    }
}

/// The role of a node on which no manager runs.
#[derive(Debug, Clone)]
pub enum NonManagerRole {
    NotMember,
    Locked,
    FailedManager { reason: String },
    Worker { managers: Vec<String> },
}

/// The settings of a cluster's first manager.
#[derive(Debug, Clone)]
pub struct InitParameters {
    pub advertise: SocketAddr,
    pub listen: SocketAddr,
    pub name: String,
    pub availability: common::node::Availability,
}

/// What the first manager of a cluster needs to run as a member, and the join token for workers.
#[derive(Debug)]
pub struct InitResult {
    pub credentials: Credentials,
    pub record: MemberRecord,
    pub worker_token: String,
}

/// A request to continue a cluster with this machine as its only manager.
#[derive(Debug)]
pub struct Recovery {
    pub parameters: InitParameters,
    /// `None` means that the cluster continues with the state on this machine.
    pub backup: Option<Secret>,
    /// The nodes get the volumes that they lack from here.
    pub repository: Option<BackupRepository>,
    /// The first entry of the Raft log that is discarded, because it cannot be applied.
    pub before_entry: Option<Version>,
    /// `None` means that this machine is not a member.
    pub node: Option<NodeId>,
}
