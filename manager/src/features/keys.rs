//! Draws random keys and IDs.

use common::IdGen;
use common::cluster::token::SECRET_LENGTH;
use common::node::Role;
use common::secret::Secret;
use manager_core::state::change::Change;
use runtime::clock::random_bytes;

const PEER_KEY_BYTES: usize = 32;

pub fn new_join_secret() -> Secret {
    Secret::new(random_bytes::<SECRET_LENGTH>().to_vec())
}

/// Draws the key that authenticates the heartbeat datagrams between nodes.
pub fn new_peer_key() -> Secret {
    Secret::new(random_bytes::<PEER_KEY_BYTES>().to_vec())
}

/// Returns the changes that replace both join tokens and the key of the datagrams.
pub(super) fn new_shared_keys() -> Vec<Change> {
    let new_token = |role| Change::SetJoinSecret {
        role,
        secret: new_join_secret(),
    };
    vec![
        new_token(Role::Worker),
        new_token(Role::Manager),
        Change::SetPeerKey {
            key: new_peer_key(),
        },
    ]
}

pub(super) fn new_ids() -> IdGen {
    IdGen::from_seed(runtime::clock::seed())
}
