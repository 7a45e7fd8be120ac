//! Encryption of secrets between the command line and the nodes that mount them.
//!
//! Managers store the key and the encrypted secrets, but decrypt only those of domains.

use crate::clock;
use crate::codec::{SealContext, SealKey};
use common::config::{Blob, ConfigContent, ConfigKind, Digest, SECRETS_KEY_BYTES};
use common::image::registry::{Registry, RegistryCredentials};
use common::secret::Secret;
use common::{ConfigId, Name};
use ring::hmac;
use std::fmt;
use zeroize::Zeroizing;

const SEALING: &[u8] = b"skep: sealing of secrets, 1";
const DIGESTS: &[u8] = b"skep: digests of files, 1";
/// Separates secrets from database values: neither can be decrypted as the other.
const TREE: &str = "secret";
const REGISTRY_TREE: &str = "registry";

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SealingError {
    #[error("the cluster's key for secrets has {0} bytes instead of {SECRETS_KEY_BYTES}")]
    KeyLength(usize),
    #[error("it is too large to encrypt")]
    TooLarge,
    #[error(
        "it was encrypted with another key or for another name, or is damaged: remove it and \
         create it again"
    )]
    NotOpened,
}

/// Two keys derived from the cluster's key: one for encryption and one for digests.
pub struct SecretsKey {
    sealing: SealKey,
    digests: hmac::Key,
}

impl fmt::Debug for SecretsKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretsKey(…)")
    }
}

pub fn new_secrets_key() -> Secret {
    Secret::new(clock::random_bytes::<SECRETS_KEY_BYTES>().to_vec())
}

/// Returns the digest of `USER:PASSWORD`, with which a proxy checks basic auth.
pub fn login_digest(salt: ConfigId, login: &[u8]) -> Digest {
    keyed_digest(
        &hmac::Key::new(hmac::HMAC_SHA256, &salt.0.to_be_bytes()),
        login,
    )
}

fn keyed_digest(key: &hmac::Key, content: &[u8]) -> Digest {
    let mut digest = [0; 32];
    digest.copy_from_slice(hmac::sign(key, content).as_ref());
    Digest(digest)
}

impl SecretsKey {
    pub fn new(key: &Secret) -> Result<SecretsKey, SealingError> {
        if key.reveal().len() != SECRETS_KEY_BYTES {
            return Err(SealingError::KeyLength(key.reveal().len()));
        }

        let root = hmac::Key::new(hmac::HMAC_SHA256, key.reveal());
        let derived = |purpose| hmac::sign(&root, purpose);

        let mut sealing = Zeroizing::new([0; SECRETS_KEY_BYTES]);
        sealing.copy_from_slice(derived(SEALING).as_ref());
        Ok(SecretsKey {
            sealing: SealKey::from_bytes(&sealing),
            digests: hmac::Key::new(hmac::HMAC_SHA256, derived(DIGESTS).as_ref()),
        })
    }

    /// Returns a keyed digest, to compare contents. Without the key, it does not help to guess the
    /// content.
    pub fn digest(&self, content: &[u8]) -> Digest {
        keyed_digest(&self.digests, content)
    }

    /// Returns the content to store: secrets are encrypted, configs are not.
    pub fn content(
        &self,
        kind: ConfigKind,
        name: &Name,
        content: &[u8],
    ) -> Result<ConfigContent, SealingError> {
        let blob = if kind.is_encrypted() {
            self.seal(name, content)?
        } else {
            Blob::from(content.to_vec())
        };
        Ok(ConfigContent::new(kind, blob))
    }

    /// Binds the encrypted secret to its name, so that it cannot replace another secret.
    fn seal(&self, name: &Name, content: &[u8]) -> Result<Blob, SealingError> {
        let sealed = self.sealing.encode_bytes(context(name), content);
        sealed.map(Blob::from).map_err(|_| SealingError::TooLarge)
    }

    pub fn unseal(&self, name: &Name, sealed: &Blob) -> Result<Zeroizing<Vec<u8>>, SealingError> {
        let opened = self.sealing.decode_bytes(context(name), sealed.bytes());
        opened
            .map(Zeroizing::new)
            .map_err(|_| SealingError::NotOpened)
    }

    /// Binds the encrypted credentials to their registry.
    pub fn seal_login(
        &self,
        registry: &Registry,
        credentials: &RegistryCredentials,
    ) -> Result<Blob, SealingError> {
        let sealed = self.sealing.encode(login_context(registry), credentials);
        sealed.map(Blob::from).map_err(|_| SealingError::TooLarge)
    }

    pub fn unseal_login(
        &self,
        registry: &Registry,
        sealed: &Blob,
    ) -> Result<RegistryCredentials, SealingError> {
        let opened = self.sealing.decode(login_context(registry), sealed.bytes());
        opened.map_err(|_| SealingError::NotOpened)
    }
}

fn context(name: &Name) -> SealContext<'_> {
    SealContext {
        tree: TREE,
        key: name.as_str().as_bytes(),
    }
}

fn login_context(registry: &Registry) -> SealContext<'_> {
    SealContext {
        tree: REGISTRY_TREE,
        key: registry.as_str().as_bytes(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use common::config::SEAL_BYTES;

    #[test]
    fn a_secret_can_be_decrypted_only_with_its_name_and_key() {
        let name: Name = "db-password".parse().expect("a name");
        let key = SecretsKey::new(&new_secrets_key()).expect("a valid key");
        let clear = clock::random_bytes::<100>();
        let sealed = key
            .content(ConfigKind::Secret, &name, &clear)
            .expect("a small secret");
        assert_eq!(
            (sealed.blob().bytes().len(), sealed.length()),
            (100 + SEAL_BYTES, 100)
        );
        assert!(!sealed.blob().bytes().windows(8).any(|it| it == &clear[..8]));
        let opened = key.unseal(&name, sealed.blob()).expect("same key and name");
        assert_eq!(opened.as_slice(), clear);
        let again = key
            .content(ConfigKind::Secret, &name, &clear)
            .expect("a small secret");
        assert_ne!(again, sealed, "equal secrets must not look equal");

        let other_name = "other".parse().expect("a name");
        let other_key = SecretsKey::new(&new_secrets_key()).expect("a valid key");
        let cut = Blob::from(sealed.blob().bytes()[..50].to_vec());
        for opened in [
            key.unseal(&other_name, sealed.blob()),
            other_key.unseal(&name, sealed.blob()),
            key.unseal(&name, &cut),
        ] {
            assert_eq!(opened.map(drop), Err(SealingError::NotOpened));
        }
    }

    #[test]
    fn a_login_can_be_decrypted_only_for_its_registry() {
        let key = SecretsKey::new(&new_secrets_key()).expect("a valid key");
        let [registry, other]: [Registry; 2] =
            ["ghcr.io", "docker.io"].map(|it| it.parse().expect("a registry"));
        let password = Secret::new(b"raspberry".to_vec());
        let login = RegistryCredentials {
            user: "pi".to_owned(),
            password,
        };
        let sealed = key.seal_login(&registry, &login).expect("it is small");
        assert_eq!(key.unseal_login(&registry, &sealed), Ok(login));
        assert_eq!(
            key.unseal_login(&other, &sealed),
            Err(SealingError::NotOpened)
        );
    }

    #[test]
    fn digests_depend_on_content_and_key() {
        let secret = new_secrets_key();
        let key = SecretsKey::new(&secret).expect("a valid key");
        let same = SecretsKey::new(&secret).expect("a valid key");
        let other = SecretsKey::new(&new_secrets_key()).expect("a valid key");
        assert_eq!(key.digest(b"one"), same.digest(b"one"));
        assert_ne!(key.digest(b"one"), key.digest(b"two"));
        assert_ne!(key.digest(b"one"), other.digest(b"one"));
        let short = SecretsKey::new(&Secret::new(vec![1; 31]));
        assert_eq!(short.map(drop), Err(SealingError::KeyLength(31)));
    }
}
