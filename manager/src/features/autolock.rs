//! Turns autolock on and off, and rotates the unlock key. The leader sends the key to the agents of
//! all managers, which encrypt their key files with it.

use crate::cluster::{ClusterError, ClusterHandle};
use manager_core::state::change::Change;
use runtime::autolock::new_unlock_key;

#[derive(Debug, Clone, Copy)]
pub(crate) enum Action {
    Enable,
    Disable,
    /// Replaces the key if autolock is on.
    Rotate,
}

pub(crate) async fn change(cluster: &ClusterHandle, action: Action) -> Result<(), ClusterError> {
    let is_enabled = cluster.state().unlock_key().is_some();

    let key = match (action, is_enabled) {
        (Action::Enable, false) | (Action::Rotate, true) => Some(new_unlock_key()),
        (Action::Disable, true) => None,
        (Action::Enable, true) | (Action::Disable | Action::Rotate, false) => return Ok(()),
    };
    cluster.commit(vec![Change::SetUnlockKey { key }]).await
}
