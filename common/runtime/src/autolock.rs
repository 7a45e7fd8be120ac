//! Autolock: a manager's keys are encrypted on its disk, with an unlock key that is kept elsewhere.
//!
//! A random file key encrypts the key files, and the unlock key encrypts only that one. So a new
//! unlock key changes a single file, and a power cut cannot leave files with different keys.

use crate::codec::{SealContext, SealKey};
use crate::manager_files::ManagerFiles;
use crate::{clock, files};
use common::secret::Secret;
use ring::digest::{SHA256, digest};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::{fs, io};

/// Contains the encrypted file key. Autolock is on while it exists.
const LOCK_FILE: &str = "autolock";
const NODE_KEY_FILE: &str = "identity/node.pem";
const HEADER: &[u8] = b"skep autolock 1\n";
const CONTEXT: SealContext<'static> = SealContext {
    tree: "autolock",
    key: HEADER,
};

pub const LOCKED: &str = "this manager is locked: run `skep unlock` and enter the unlock key";

#[derive(Debug, thiserror::Error)]
pub enum UnlockError {
    #[error("this node is not locked")]
    NotLocked,
    #[error(
        "the unlock key is wrong: `skep autolock` on another manager shows it. If it was rotated \
         while this manager was down, enter the previous one"
    )]
    WrongKey,
    #[error("cannot read the file `{LOCK_FILE}` in the data directory: {0}")]
    Unreadable(#[from] io::Error),
}

/// Reads and writes the key files of a data directory. Clones share the lock. The default is for
/// files without autolock.
#[derive(Debug, Clone, Default)]
pub struct KeyFiles {
    data_dir: PathBuf,
    lock: Arc<Mutex<Lock>>,
}

#[derive(Debug, Clone, Default)]
enum Lock {
    #[default]
    Off,
    Locked,
    Unlocked {
        file_key: Secret,
        unlock_key: Secret,
    },
}

pub fn new_unlock_key() -> Secret {
    let digits = hex::encode(clock::random_bytes::<20>());
    Secret::new(format!("SKEPKEY-1-{digits}").into_bytes())
}

impl KeyFiles {
    pub fn open(data_dir: &Path) -> KeyFiles {
        let lock = if data_dir.join(LOCK_FILE).exists() {
            Lock::Locked
        } else {
            Lock::Off
        };
        KeyFiles {
            data_dir: data_dir.to_owned(),
            lock: Arc::new(Mutex::new(lock)),
        }
    }

    pub fn is_locked(&self) -> bool {
        matches!(*self.lock(), Lock::Locked)
    }

    /// Returns `None` while autolock is off, and while the files are locked.
    pub fn unlock_key(&self) -> Option<Secret> {
        match &*self.lock() {
            Lock::Unlocked { unlock_key, .. } => Some(unlock_key.clone()),
            Lock::Off | Lock::Locked => None,
        }
    }

    pub fn unlock(&self, unlock_key: Secret) -> Result<(), UnlockError> {
        if !self.is_locked() {
            return Err(UnlockError::NotLocked);
        }

        let lock_file = fs::read(self.data_dir.join(LOCK_FILE))?;
        let Some(file_key) = decrypt(&unlock_key, &lock_file).map(Secret::new) else {
            return Err(UnlockError::WrongKey);
        };

        *self.lock() = Lock::Unlocked {
            file_key,
            unlock_key,
        };
        Ok(())
    }

    /// Encrypts the key files, or decrypts them if there is no key. Also completes an earlier call
    /// that was interrupted. Writes nothing if nothing has changed.
    pub fn set_unlock_key(&self, new: Option<&Secret>) -> io::Result<()> {
        let Some(unlock_key) = new else {
            self.convert_files(None)?;
            if self.unlock_key().is_some() {
                self.remove_lock()?;
            }
            return Ok(());
        };

        // The file key is on the disk before any file depends on it.
        let file_key = self.file_key()?.unwrap_or_else(new_unlock_key);
        if self.unlock_key().as_ref() != new {
            let content = encrypt(unlock_key, file_key.reveal())?;
            files::write_and_shred(&self.data_dir.join(LOCK_FILE), &content)?;
            *self.lock() = Lock::Unlocked {
                file_key: file_key.clone(),
                unlock_key: unlock_key.clone(),
            };
        }

        self.convert_files(Some(&file_key))
    }

    /// Call this before a former manager turns autolock off. Each database that it has set aside
    /// gets a copy of the lock file, and stays encrypted with the present unlock key. The daily
    /// backups are erased, because they would be decrypted.
    pub fn seal_manager_files(&self) -> io::Result<()> {
        let lock = fs::read(self.data_dir.join(LOCK_FILE))?;
        let manager_files = ManagerFiles::at(&self.data_dir);

        for key in manager_files.set_aside_keys()? {
            if !is_sealed(&key) {
                files::write_atomic(&key.with_file_name(LOCK_FILE), &lock)?;
            }
        }
        manager_files.erase_backups()
    }

    /// Turns autolock off. Key files that are still encrypted can never be read again.
    pub fn remove_lock(&self) -> io::Result<()> {
        files::erase(&self.data_dir.join(LOCK_FILE))?;
        *self.lock() = Lock::Off;
        Ok(())
    }

    pub(crate) fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let content = fs::read(path)?;
        if !content.starts_with(HEADER) {
            return Ok(content);
        }

        let decrypted = self.file_key()?.and_then(|it| decrypt(&it, &content));
        decrypted.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "cannot decrypt it"))
    }

    pub(crate) fn write(&self, path: &Path, content: &[u8]) -> io::Result<()> {
        match self.file_key()? {
            Some(key) => files::write_atomic(path, &encrypt(&key, content)?),
            None => files::write_atomic(path, content),
        }
    }

    /// Encrypts the key files that are in clear text. Without a key, decrypts the encrypted ones.
    fn convert_files(&self, file_key: Option<&Secret>) -> io::Result<()> {
        let manager_files = ManagerFiles::at(&self.data_dir);
        let mut paths = manager_files.set_aside_keys()?;
        paths.retain(|it| !is_sealed(it));
        paths.push(manager_files.store_key());
        paths.push(self.data_dir.join(NODE_KEY_FILE));

        for path in paths {
            let Some(stored) = files::if_exists(fs::read(&path))? else {
                continue;
            };

            match (stored.starts_with(HEADER), file_key) {
                (false, Some(key)) => files::write_and_shred(&path, &encrypt(key, &stored)?)?,
                (true, None) => files::write_atomic(&path, &self.read(&path)?)?,
                (true, Some(_)) | (false, None) => {}
            }
        }
        Ok(())
    }

    /// Returns `None` if autolock is off, and fails while the files are locked.
    fn file_key(&self) -> io::Result<Option<Secret>> {
        match &*self.lock() {
            Lock::Off => Ok(None),
            Lock::Locked => Err(io::Error::other(LOCKED)),
            Lock::Unlocked { file_key, .. } => Ok(Some(file_key.clone())),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Lock> {
        // Each change is one assignment, so the value is valid even after a panic.
        self.lock.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Derives the cipher from an unlock key or a file key. Both are random, so a fast hash is enough.
fn cipher(key: &Secret) -> SealKey {
    let hash = digest(&SHA256, key.reveal());
    SealKey::from_bytes(
        hash.as_ref()
            .try_into()
            .expect("SHA-256 digests have 32 bytes"),
    )
}

fn encrypt(key: &Secret, content: &[u8]) -> io::Result<Vec<u8>> {
    let encrypted = cipher(key)
        .encode_bytes(CONTEXT, content)
        .map_err(io::Error::other)?;
    Ok([HEADER, &encrypted].concat())
}

fn decrypt(key: &Secret, file: &[u8]) -> Option<Vec<u8>> {
    cipher(key)
        .decode_bytes(CONTEXT, file.strip_prefix(HEADER)?)
        .ok()
}

fn is_sealed(set_aside_key: &Path) -> bool {
    set_aside_key.with_file_name(LOCK_FILE).exists()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::assert_matches;

    #[test]
    fn only_the_current_unlock_key_opens_the_files() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("store.key");
        let restart = || KeyFiles::open(folder.path());
        let first = new_unlock_key();
        let second = new_unlock_key();
        let keys = restart();
        keys.write(&path, b"clear").unwrap();
        keys.set_unlock_key(Some(&first)).unwrap();
        keys.set_unlock_key(Some(&second)).unwrap();
        assert!(!fs::read(&path).unwrap().ends_with(b"clear"));

        let keys = restart();
        assert!(keys.is_locked() && keys.read(&path).is_err() && keys.write(&path, b"").is_err());
        assert_matches!(keys.unlock(first), Err(UnlockError::WrongKey));
        keys.unlock(second).unwrap();
        assert_eq!(keys.read(&path).unwrap(), b"clear");

        keys.set_unlock_key(None).unwrap();
        assert!(!restart().is_locked());
        assert_eq!(fs::read(&path).unwrap(), b"clear");
    }

    #[test]
    fn a_store_that_was_set_aside_stays_locked_on_a_worker() {
        let folder = tempfile::tempdir().unwrap();
        let manager_files = ManagerFiles::at(folder.path());
        let key = new_unlock_key();
        let keys = KeyFiles::open(folder.path());
        keys.set_unlock_key(Some(&key)).unwrap();
        keys.write(&manager_files.store_key(), b"clear").unwrap();
        fs::create_dir(manager_files.store_folder()).unwrap();

        manager_files.set_store_aside().unwrap();
        keys.seal_manager_files().unwrap();
        keys.set_unlock_key(None).unwrap();

        let aside = folder.path().join("set-aside/1");
        let path = aside.join("store.key");
        let keys = KeyFiles::open(&aside);
        assert!(keys.read(&path).is_err());
        keys.unlock(key).unwrap();
        assert_eq!(keys.read(&path).unwrap(), b"clear");
    }

    #[test]
    fn an_interrupted_encryption_is_completed() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("store.key");
        let key = new_unlock_key();
        KeyFiles::open(folder.path())
            .set_unlock_key(Some(&key))
            .unwrap();
        fs::write(&path, b"clear").unwrap();
        let keys = KeyFiles::open(folder.path());
        keys.unlock(key.clone()).unwrap();
        assert_eq!(keys.read(&path).unwrap(), b"clear");
        keys.set_unlock_key(Some(&key)).unwrap();
        assert!(fs::read(&path).unwrap().starts_with(HEADER));
    }
}
