//! Draws random keys and IDs.

use common::IdGen;
use common::cluster::token::SECRET_LENGTH;
use common::secret::Secret;
use runtime::clock::random_bytes;

const PEER_KEY_BYTES: usize = 32;

pub fn new_join_secret() -> Secret {
    Secret::new(random_bytes::<SECRET_LENGTH>().to_vec())
}

/// Draws the key that authenticates the heartbeat datagrams between nodes.
pub fn new_peer_key() -> Secret {
    Secret::new(random_bytes::<PEER_KEY_BYTES>().to_vec())
}

pub(super) fn new_ids() -> IdGen {
    IdGen::from_seed(runtime::clock::seed())
}
