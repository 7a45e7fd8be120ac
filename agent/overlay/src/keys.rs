//! This node's WireGuard key pairs.

use boringtun::x25519;
use common::network::PublicKey;
use runtime::{clock, files};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// A key pair is replaced after this time.
const KEY_LIFETIME: Duration = Duration::from_secs(30 * 24 * 3_600);
const PRIVATE_BYTES: usize = 32;

/// The private keys, in one file. The newest comes first. The previous one stays in use until the
/// managers have sent the new public key to all nodes.
#[derive(Debug, Clone)]
pub struct WireGuardKeys {
    path: PathBuf,
}

impl WireGuardKeys {
    pub fn at(path: &Path) -> WireGuardKeys {
        WireGuardKeys {
            path: path.to_owned(),
        }
    }

    /// Returns the public key for the other nodes. Creates a new key pair if the last one is too
    /// old.
    pub fn current_public_key(&self) -> io::Result<PublicKey> {
        let mut all = self.read()?;
        if all.is_empty() || self.is_old() {
            all.insert(0, clock::random_bytes().into());
            all.truncate(2);

            if let Err(error) = self.write(&all) {
                // If the new key cannot be stored, the old one stays in use.
                let Some(old) = all.get(1) else {
                    return Err(error);
                };
                tracing::warn!(%error, "cannot renew the WireGuard key; trying again later");
                return Ok(public(old));
            }
        }
        Ok(public(&all[0]))
    }

    /// Makes one of these keys the only one of `other`, unless that has it already.
    pub fn copy_to(&self, other: &WireGuardKeys, key: PublicKey) -> io::Result<()> {
        match (self.private_key(key)?, other.private_key(key)?) {
            (Some(private_key), None) => other.write(&[private_key]),
            (None, _) | (_, Some(_)) => Ok(()),
        }
    }

    /// Takes a key of `other` as the previous one, such as the key from before a reboot.
    pub fn add_previous(&self, other: &WireGuardKeys, key: PublicKey) -> io::Result<()> {
        let Some(previous) = other.private_key(key)? else {
            return Ok(());
        };

        let newest = self.private_key(self.current_public_key()?)?;
        self.write(&Vec::from_iter(newest.into_iter().chain([previous])))
    }

    fn write(&self, all: &[x25519::StaticSecret]) -> io::Result<()> {
        let bytes: Vec<u8> = all.iter().flat_map(|it| it.to_bytes()).collect();
        if let Some(folder) = self.path.parent() {
            std::fs::create_dir_all(folder)?;
        }
        files::write_atomic(&self.path, &bytes)
    }

    /// The private key of a public key; `None` if this node no longer has it.
    pub(crate) fn private_key(&self, of: PublicKey) -> io::Result<Option<x25519::StaticSecret>> {
        Ok(self.read()?.into_iter().find(|it| public(it) == of))
    }

    /// Erases the keys, after the node has left the cluster.
    pub fn forget(&self) -> io::Result<()> {
        files::erase(&self.path)
    }

    fn read(&self) -> io::Result<Vec<x25519::StaticSecret>> {
        let bytes = files::if_exists(std::fs::read(&self.path))?.unwrap_or_default();
        let (all, _) = bytes.as_chunks::<PRIVATE_BYTES>();
        Ok(all.iter().map(|it| (*it).into()).collect())
    }

    /// Whether the newest key has to be replaced. That is also so if the clock was set back:
    /// WireGuard peers ignore handshakes with older timestamps, unless the key is new. Other clock
    /// changes do no harm.
    fn is_old(&self) -> bool {
        let modified = std::fs::metadata(&self.path).and_then(|it| it.modified());
        modified.is_ok_and(|it| it.elapsed().map_or(true, |age| age >= KEY_LIFETIME))
    }
}

fn public(private: &x25519::StaticSecret) -> PublicKey {
    PublicKey(x25519::PublicKey::from(private).to_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::File;

    #[test]
    fn old_keys_are_replaced_and_kept_for_one_period() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("run/keys");
        let keys = WireGuardKeys::at(&path);
        let current = || keys.current_public_key().expect("it can be written");
        let has = |it| keys.private_key(it).expect("it can be read").is_some();
        let make_old = || {
            let file = File::options()
                .write(true)
                .open(&path)
                .expect("it is there");
            let now = file
                .metadata()
                .and_then(|it| it.modified())
                .expect("it has a time");
            file.set_modified(now - KEY_LIFETIME)
                .expect("the file is writable");
        };
        let first = current();
        assert_eq!(current(), first);
        make_old();
        let second = current();
        assert!(second != first && has(first) && has(second));
        assert_eq!(current(), second);
        make_old();
        let third = current();
        assert!(!has(first) && has(second) && has(third));
        let file = File::options()
            .write(true)
            .open(&path)
            .expect("it is there");
        let written = file
            .metadata()
            .and_then(|it| it.modified())
            .expect("it has a time");
        file.set_modified(written + KEY_LIFETIME)
            .expect("the file is writable");
        assert!(current() != third, "the clock was set back");
        keys.forget().expect("it can be removed");
        assert!(!has(second) && !has(third));
    }
}
