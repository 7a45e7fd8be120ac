//! The current role of this node: manager, worker, or not a member of a cluster. The services
//! outlive a manager, so they read the role for each call.

use crate::cluster::ClusterHandle;
use crate::features::images::search::SharedPulls;

/// The current role of this node, which decides how it answers gRPC calls.
#[derive(Debug, Clone, Default)]
pub enum LocalRole {
    /// The daemon has not loaded its member record yet.
    #[default]
    Starting,
    /// This node is not a member of a cluster.
    None,
    /// This node is a manager that waits for the unlock key.
    Locked,
    Worker {
        managers: Vec<String>,
    },
    Manager(Box<Backend>),
    /// The manager has stopped, and the daemon tries to start it again.
    FailedManager {
        reason: String,
    },
}

/// What the handlers pass to the features: the cluster, and the state that a feature keeps between
/// calls.
#[derive(Debug, Clone)]
pub struct Backend {
    pub cluster: ClusterHandle,
    pub(crate) image_pulls: SharedPulls,
}
