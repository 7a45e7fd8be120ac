//! The node's part in its cluster, as Docker's API shows that of a node in a swarm.

use crate::answer::ApiError;
use common::node::Role;
use common::{ClusterId, NodeId};
use proto::v1::{self, local_client::LocalClient};
use serde_json::{Value, json};
use std::path::Path;
use std::time::Duration;

/// `docker ps` must also work while the daemon hangs.
const STATUS_LIMIT: Duration = Duration::from_secs(3);

/// Whether this node is in a cluster, according to its daemon.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Membership {
    /// The daemon does not answer, as during its restart.
    Unknown,
    None,
    /// The node is a manager that waits for its unlock key.
    Locked,
    Member(Member),
}

/// This node as a member of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    pub node: NodeId,
    pub cluster: ClusterId,
    pub role: Role,
    /// The advertised IP address.
    pub address: String,
    /// The addresses of the managers.
    pub managers: Vec<String>,
}

impl Membership {
    pub(crate) async fn ask(daemon: &Path) -> Membership {
        let asking = async {
            let channel = runtime::net::connect_local(daemon).await.ok()?;
            let response = LocalClient::new(channel).status(v1::Empty {}).await.ok()?;
            Some(response.into_inner())
        };
        let Ok(Some(status)) = tokio::time::timeout(STATUS_LIMIT, Box::pin(asking)).await else {
            return Membership::Unknown;
        };

        match Role::try_from(status.role()) {
            Ok(role) => Membership::Member(Member {
                node: NodeId(status.node),
                cluster: ClusterId(status.cluster),
                role,
                address: status.address,
                managers: status.managers,
            }),
            Err(_) if status.locked => Membership::Locked,
            Err(_) => Membership::None,
        }
    }

    /// Returns the node if it can answer for the cluster. Clients look for Docker's words at the
    /// start of the errors.
    pub(crate) fn manager(&self) -> Result<&Member, ApiError> {
        let reason = match self {
            Membership::Member(member) if member.role == Role::Manager => return Ok(member),
            Membership::Member(_) => {
                "This node is not a swarm manager. It is a skep worker: run the command on a \
                 manager, or give the service the constraint `node.role == manager`"
            }
            Membership::None => {
                "This node is not a swarm manager. It isn't in a skep cluster: create one with \
                 `skep init`, or join one with `skep join`"
            }
            Membership::Locked => runtime::autolock::LOCKED,
            Membership::Unknown => "the skep daemon does not answer: see `systemctl status skep`",
        };
        Err(ApiError::Unavailable(reason.to_owned()))
    }

    /// Returns the value of the header `Swarm` in the answer to `/_ping`.
    pub(crate) fn header(&self) -> &'static str {
        match self {
            Membership::Member(member) if member.role == Role::Manager => "active/manager",
            Membership::Member(_) => "active/worker",
            Membership::Unknown | Membership::None | Membership::Locked => self.state(),
        }
    }

    /// Returns the section `Swarm` in the answer to `/info`.
    pub(crate) fn info(&self) -> Value {
        let mut info = json!({
            "NodeID": "",
            "NodeAddr": "",
            "LocalNodeState": self.state(),
            "ControlAvailable": self.manager().is_ok(),
            "Error": "",
            "RemoteManagers": null,
        });

        if let Membership::Member(member) = self {
            let manager = |address| json!({ "NodeID": "", "Addr": address });
            info["NodeID"] = member.node.to_string().into();
            info["NodeAddr"] = member.address.as_str().into();
            info["RemoteManagers"] = member.managers.iter().map(manager).collect();
        }
        info
    }

    fn state(&self) -> &'static str {
        match self {
            Membership::Unknown => "pending",
            Membership::None => "inactive",
            Membership::Locked => "locked",
            Membership::Member(_) => "active",
        }
    }
}
