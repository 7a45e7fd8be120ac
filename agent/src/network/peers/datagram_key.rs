//! Authenticates the datagrams between nodes with HMAC-SHA256.

use agent_core::peers::Datagram;
use common::secret::Secret;
use ring::hmac;
use std::fmt;

/// Derives a separate key, so that a signature is not valid for any other purpose.
const PURPOSE: &[u8] = b"skep: words between nodes, 1";
/// Half of the digest, which is 128 bits.
const SIGNATURE_BYTES: usize = 16;

pub(super) struct DatagramKey(hmac::Key);

impl fmt::Debug for DatagramKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DatagramKey(…)")
    }
}

impl DatagramKey {
    pub(super) fn new(key: &Secret) -> DatagramKey {
        let root = hmac::Key::new(hmac::HMAC_SHA256, key.reveal());
        let derived = hmac::sign(&root, PURPOSE);
        DatagramKey(hmac::Key::new(hmac::HMAC_SHA256, derived.as_ref()))
    }

    pub(super) fn sign(&self, datagram: &Datagram) -> Vec<u8> {
        let mut bytes = datagram.write();
        let signature = self.signature(&bytes);
        bytes.extend(signature.reveal());
        bytes
    }

    /// Returns `None` if the signature is wrong, or if the datagram's version is not supported.
    pub(super) fn verify(&self, bytes: &[u8]) -> Option<Datagram> {
        let (content, signature) = bytes.split_last_chunk::<SIGNATURE_BYTES>()?;
        if !self.signature(content).matches(signature) {
            return None;
        }
        Datagram::read(content)
    }

    fn signature(&self, bytes: &[u8]) -> Secret {
        let digest = hmac::sign(&self.0, bytes);
        Secret::new(digest.as_ref()[..SIGNATURE_BYTES].to_vec())
    }
}
