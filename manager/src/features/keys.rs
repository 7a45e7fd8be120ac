//! Draws random keys and IDs.

use common::IdGen;
use common::cluster::token::SECRET_LENGTH;
use common::secret::Secret;
use manager_core::commands::NewKeys;
use runtime::autolock::new_unlock_key;
use runtime::clock::random_bytes;

const PEER_KEY_BYTES: usize = 32;

pub fn new_join_secret() -> Secret {
    Secret::new(random_bytes::<SECRET_LENGTH>().to_vec())
}

/// Draws the key that authenticates the heartbeat datagrams between nodes.
pub fn new_peer_key() -> Secret {
    Secret::new(random_bytes::<PEER_KEY_BYTES>().to_vec())
}

pub(super) fn new_keys() -> NewKeys {
    NewKeys {
        worker_token: new_join_secret(),
        manager_token: new_join_secret(),
        peer_key: new_peer_key(),
        unlock_key: new_unlock_key(),
    }
}

pub(super) fn new_ids() -> IdGen {
    IdGen::from_seed(runtime::clock::seed())
}
