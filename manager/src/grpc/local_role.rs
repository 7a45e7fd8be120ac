//! The current role of this node: manager, worker, or not a member of a cluster.

use crate::manager::Manager;

#[derive(Debug, Clone, Default)]
pub enum LocalRole {
    /// The daemon has not loaded its member record yet.
    #[default]
    Starting,
    /// Not a member of a cluster.
    None,
    /// A manager that waits for the unlock key.
    Locked,
    Worker {
        managers: Vec<String>,
    },
    Manager(Box<Manager>),
    /// The daemon tries to start it again.
    FailedManager {
        reason: String,
    },
}
