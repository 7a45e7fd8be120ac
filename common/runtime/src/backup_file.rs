//! The format of backups: a header line, then either a SHA-256 checksum and the cluster state, or a
//! salt and the state, encrypted with ChaCha20-Poly1305 and a key from a passphrase (PBKDF2).

use crate::codec::{CodecError, SealContext, SealKey};
use common::secret::Secret;
use ring::digest::{SHA256, digest};
use ring::pbkdf2;
use std::num::NonZeroU32;

const PLAIN: &[u8] = b"skep backup 1\n";
const ENCRYPTED: &[u8] = b"skep backup 1, encrypted\n";
/// The number that OWASP recommends for PBKDF2. A Raspberry Pi needs a few seconds for it.
const ITERATIONS: NonZeroU32 = NonZeroU32::new(600_000).expect("it is not zero");
const CONTEXT: SealContext<'static> = SealContext {
    tree: "backup",
    key: ENCRYPTED,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BackupError {
    #[error("this is not a skep backup, or it is from a newer version")]
    UnknownFormat,
    #[error("the backup is damaged: use another one")]
    Damaged,
    #[error("the passphrase is wrong, or the backup is damaged")]
    WrongPassphrase,
}

/// Returns the content of a backup file, which is encrypted if there is a passphrase.
pub fn pack(state: &[u8], passphrase: Option<&Secret>) -> Result<Vec<u8>, CodecError> {
    let Some(passphrase) = passphrase else {
        return Ok([PLAIN, digest(&SHA256, state).as_ref(), state].concat());
    };

    let salt = crate::clock::random_bytes();
    let sealed = key(passphrase, &salt).encode_bytes(CONTEXT, state)?;
    Ok([ENCRYPTED, &salt, &sealed].concat())
}

pub fn is_encrypted(file: &[u8]) -> bool {
    file.starts_with(ENCRYPTED)
}

/// Returns the cluster state in a backup file. A file without encryption needs no passphrase.
pub fn unpack(file: &[u8], passphrase: Option<&Secret>) -> Result<Vec<u8>, BackupError> {
    if let Some(content) = file.strip_prefix(PLAIN) {
        let (checksum, state) = content
            .split_first_chunk::<32>()
            .ok_or(BackupError::Damaged)?;
        if digest(&SHA256, state).as_ref() != checksum {
            return Err(BackupError::Damaged);
        }
        return Ok(state.to_vec());
    }

    let content = file
        .strip_prefix(ENCRYPTED)
        .ok_or(BackupError::UnknownFormat)?;
    let (salt, sealed) = content.split_first_chunk().ok_or(BackupError::Damaged)?;
    let passphrase = passphrase.ok_or(BackupError::WrongPassphrase)?;
    key(passphrase, salt)
        .decode_bytes(CONTEXT, sealed)
        .map_err(|_| BackupError::WrongPassphrase)
}

fn key(passphrase: &Secret, salt: &[u8; 16]) -> SealKey {
    let mut key = zeroize::Zeroizing::new([0; 32]);
    pbkdf2::derive(
        pbkdf2::PBKDF2_HMAC_SHA256,
        ITERATIONS,
        salt,
        passphrase.reveal(),
        &mut *key,
    );
    SealKey::from_bytes(&key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damage_is_detected() {
        let passphrase = Secret::new(crate::clock::random_bytes::<8>().to_vec());
        for (passphrase, error) in [
            (None, BackupError::Damaged),
            (Some(&passphrase), BackupError::WrongPassphrase),
        ] {
            let file = pack(b"state", passphrase).unwrap();
            assert_eq!(file.ends_with(b"state"), passphrase.is_none());
            assert_eq!(unpack(&file, passphrase).unwrap(), b"state");
            assert_eq!(unpack(&file[..file.len() - 1], passphrase), Err(error));
            assert_eq!(
                unpack(&file[1..], passphrase),
                Err(BackupError::UnknownFormat)
            );
        }
    }
}
