//! How a machine becomes a member of a cluster, and how it leaves.
//!
//! Except for join tokens, these calls go to the daemon itself. So they also work outside a
//! cluster.

use crate::connection::{Client, Force};
use crate::error::Error;
use common::command::{Command, Risks};
use common::node::{Availability, Role};
use common::status::node::OfflineStatus;
use common::{Name, NodeId};
use proto::v1;
use std::fmt;

/// The settings with which the daemon's machine becomes a node.
#[derive(Debug, Clone)]
pub struct Membership {
    /// Where other nodes reach this one, as IP or IP:PORT. `None` lets the daemon detect it.
    pub advertise_addr: Option<String>,
    /// Where a manager listens. `None` means all interfaces, on the advertised port.
    pub listen_addr: Option<String>,
    /// `None` means the host name.
    pub name: Option<Name>,
    pub availability: Availability,
}

/// All that a machine needs to join a cluster.
#[derive(Clone)]
pub struct Invitation {
    /// The join token. It determines the role of the new node.
    pub token: String,
    /// The address of any manager, as HOST:PORT.
    pub manager: String,
}

/// A new cluster.
#[derive(Debug, Clone)]
pub struct Initialized {
    /// The first manager.
    pub node: NodeId,
    pub for_workers: Invitation,
}

/// A new node.
#[derive(Debug, Clone)]
pub struct Joined {
    pub node: NodeId,
    pub name: String,
    pub role: Role,
}

/// What a daemon reports about itself, even outside a cluster.
#[derive(Debug, Clone)]
pub struct DaemonStatus {
    pub program_version: String,
    /// The daemon is a manager that waits for the unlock key.
    pub is_locked: bool,
    /// This is `None` outside a cluster, and while the daemon is locked.
    pub role: Option<Role>,
    /// This is empty outside a cluster.
    pub node_name: String,
    /// It is `Some` while the node has no leader, and keeps its tasks running by itself.
    pub offline: Option<OfflineStatus>,
}

/// What stays on a machine that has left its cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaveReport {
    /// What stays on purpose, such as volumes.
    pub notes: Vec<String>,
    /// What is lost, and what could not be removed, each with its remedy.
    pub warnings: Vec<String>,
}

impl Client {
    /// Creates a cluster, with the daemon's machine as its first manager.
    pub async fn init(&self, membership: &Membership) -> Result<Initialized, Error> {
        let response = self.local().await?.init(membership.init_request()).await?;

        let answer = self.read(response);
        Ok(Initialized {
            node: NodeId(answer.node),
            for_workers: Invitation {
                token: answer.worker_token,
                manager: answer.address,
            },
        })
    }

    pub async fn join(
        &self,
        invitation: &Invitation,
        membership: &Membership,
    ) -> Result<Joined, Error> {
        let own = membership.init_request();
        let request = v1::LocalJoinRequest {
            token: invitation.token.clone(),
            manager: invitation.manager.clone(),
            advertise_addr: own.advertise_addr,
            listen_addr: own.listen_addr,
            name: own.name,
            availability: own.availability,
            replace_state: false,
        };
        let response = self.local().await?.join(request).await?;

        let answer = self.read(response);
        Ok(Joined {
            node: NodeId(answer.node),
            role: Role::try_from(answer.role())?,
            name: answer.name,
        })
    }

    /// Leaves the cluster. A manager must be forced, because the others may lose their quorum.
    pub async fn leave(&self, force: Force) -> Result<LeaveReport, Error> {
        let request = v1::LeaveRequest {
            force: force == Force::Yes,
        };
        let response = self.local().await?.leave(request).await?;

        let v1::LeaveResponse { notes, warnings } = self.read(response);
        Ok(LeaveReport { notes, warnings })
    }

    /// Returns the join token for a role.
    pub async fn join_token(&self, role: Role) -> Result<Invitation, Error> {
        let request = v1::GetJoinTokenRequest {
            role: v1::Role::from(role).into(),
        };
        let response = self.control().await?.get_join_token(request).await?;

        let answer = self.read(response);
        Ok(Invitation {
            token: answer.token,
            manager: answer.address,
        })
    }

    /// Replaces the join token for a role, and returns the new one.
    pub async fn rotate_join_token(&self, role: Role) -> Result<Invitation, Error> {
        let command = Command::RotateJoinToken { role };
        self.execute(&command, Risks::Refuse).await?;

        self.join_token(role).await
    }

    pub async fn daemon_status(&self) -> Result<DaemonStatus, Error> {
        let response = self.local().await?.status(v1::Empty {}).await?;

        let answer = self.read(response);
        Ok(DaemonStatus {
            role: Role::try_from(answer.role()).ok(),
            program_version: answer.program_version,
            is_locked: answer.locked,
            node_name: answer.name,
            offline: answer.offline.map(TryInto::try_into).transpose()?,
        })
    }
}

impl Membership {
    pub(crate) fn init_request(&self) -> v1::InitRequest {
        v1::InitRequest {
            advertise_addr: self.advertise_addr.clone().unwrap_or_default(),
            listen_addr: self.listen_addr.clone().unwrap_or_default(),
            name: self.name.as_ref().map(Name::to_string).unwrap_or_default(),
            availability: v1::Availability::from(self.availability).into(),
        }
    }
}

/// Leaves out the token.
impl fmt::Debug for Invitation {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Invitation")
            .field("manager", &self.manager)
            .finish_non_exhaustive()
    }
}
