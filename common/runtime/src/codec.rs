//! Encoding and encryption of stored and transmitted values.
//!
//! Format: one byte for the format version, one byte for the encryption, then the payload. The
//! payload is `MessagePack` with field names, so that later versions can add fields with a default.
//! An encrypted value is bound to its database key, so that values cannot be swapped.

mod reader;

use crate::autolock::KeyFiles;
use crate::manager_files::REMEDY;
use crate::{clock, files};
use reader::Reader;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const FORMAT_VERSION: u8 = 1;
const SEAL_CLEAR: u8 = 0;
const SEAL_CHACHA20_POLY1305: u8 = 1;
const HEADER_BYTES: usize = 2;
const KEY_BYTES: usize = 32;
/// Starts data that is compressed with LZ4. `MessagePack` never uses this byte.
const COMPRESSED: u8 = 0xc1;
/// Smaller data needs only a few pages of the disk anyway.
const COMPRESSED_BYTES_MIN: usize = 16 << 10;
/// Far more levels than any value of skep has. The default of 1024 overflows the stack of a program
/// that is built without optimization.
const NESTING_MAX: usize = 64;

/// Why a value cannot be encoded or decoded. Messages include their causes, because openraft keeps
/// only the text of an error.
#[derive(Debug, Clone, thiserror::Error)]
pub enum CodecError {
    #[error(
        "written by a newer skep (format {found}, this version reads up to {FORMAT_VERSION}): \
         install that version or a later one on this node"
    )]
    Newer { found: u8 },
    #[error("damaged ({detail}): {REMEDY}")]
    Damaged { detail: String },
    #[error(
        "encrypted with another key, or damaged: if the key file was replaced, restore the old \
         one; otherwise {REMEDY}"
    )]
    WrongKey,
    /// Its encryption or TLS shows that the value is intact, so another version of skep wrote it.
    #[error(
        "not readable by this version of skep ({detail}): install the version that wrote it, or a \
         later one, on this node"
    )]
    Unknown { detail: String },
    #[error("a value cannot be encoded: {detail}. Please report this as a bug in skep")]
    Unwritable { detail: String },
    #[error(
        "the key file {path} cannot be used ({cause}): free some disk space, or correct its \
         owner and permissions"
    )]
    KeyFile {
        path: PathBuf,
        cause: Arc<io::Error>,
    },
    #[error("the key file {path} has {found_bytes} bytes instead of {KEY_BYTES}: {REMEDY}")]
    KeyLength { path: PathBuf, found_bytes: usize },
}

/// Encodes a value without encryption: for data that is sent over TLS or contains no secrets.
pub fn encode<T: Serialize>(value: &T) -> Result<Vec<u8>, CodecError> {
    append_payload(vec![FORMAT_VERSION, SEAL_CLEAR], value)
}

pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    read_payload(open(bytes, SEAL_CLEAR)?)
}

/// Compresses encoded data. Returns `None` if it is too small to be worth it.
pub fn compress(encoded: &[u8]) -> Option<Vec<u8>> {
    if encoded.len() < COMPRESSED_BYTES_MIN {
        return None;
    }

    let compressed = lz4_flex::block::compress_prepend_size(encoded);
    Some([&[COMPRESSED], &compressed[..]].concat())
}

/// Reverses [`compress`]. Data that is not compressed is returned as it is.
pub fn decompress(stored: Vec<u8>) -> Result<Vec<u8>, CodecError> {
    let Some(compressed) = stored.strip_prefix(&[COMPRESSED]) else {
        return Ok(stored);
    };
    lz4_flex::block::decompress_size_prepended(compressed).map_err(|it| damaged(&it.to_string()))
}

/// The database tree and key of an encrypted value. It cannot be decrypted for another key.
#[derive(Debug, Clone, Copy)]
pub struct SealContext<'a> {
    pub tree: &'a str,
    pub key: &'a [u8],
}

/// An encryption key. The key of a node's database never leaves the node.
#[derive(Clone)]
pub struct SealKey(LessSafeKey);

impl fmt::Debug for SealKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SealKey(…)")
    }
}

impl SealKey {
    pub fn from_bytes(bytes: &[u8; KEY_BYTES]) -> SealKey {
        let key = UnboundKey::new(&CHACHA20_POLY1305, bytes);
        SealKey(LessSafeKey::new(key.expect("ChaCha20 keys have 32 bytes")))
    }

    /// Reads the key file, or creates one that only its owner can read.
    pub fn load_or_create(path: &Path, keys: &KeyFiles) -> Result<SealKey, CodecError> {
        let fails = |cause| CodecError::KeyFile {
            path: path.to_owned(),
            cause: Arc::new(cause),
        };

        let key: [u8; KEY_BYTES] = match files::if_exists(keys.read(path)).map_err(fails)? {
            Some(bytes) => bytes
                .as_slice()
                .try_into()
                .map_err(|_| CodecError::KeyLength {
                    path: path.to_owned(),
                    found_bytes: bytes.len(),
                })?,
            None => {
                let key = clock::random_bytes();
                keys.write(path, &key).map_err(fails)?;
                key
            }
        };
        Ok(SealKey::from_bytes(&key))
    }

    pub fn encode<T: Serialize>(
        &self,
        context: SealContext<'_>,
        value: &T,
    ) -> Result<Vec<u8>, CodecError> {
        let payload = append_payload(Vec::new(), value)?;
        self.seal(context, clock::random_bytes(), payload)
    }

    /// Compresses a large value before it is encrypted. [`SealKey::decode`] reads this too.
    pub fn encode_compressed<T: Serialize>(
        &self,
        context: SealContext<'_>,
        value: &T,
    ) -> Result<Vec<u8>, CodecError> {
        let payload = append_payload(Vec::new(), value)?;
        self.seal(
            context,
            clock::random_bytes(),
            compress(&payload).unwrap_or(payload),
        )
    }

    pub fn decode<T: DeserializeOwned>(
        &self,
        context: SealContext<'_>,
        bytes: &[u8],
    ) -> Result<T, CodecError> {
        let payload = decompress(self.decode_bytes(context, bytes)?)?;
        read_payload(&payload)
    }

    /// Encrypts bytes that are already encoded, such as parts of a snapshot.
    pub fn encode_bytes(
        &self,
        context: SealContext<'_>,
        bytes: &[u8],
    ) -> Result<Vec<u8>, CodecError> {
        self.seal(context, clock::random_bytes(), bytes.to_vec())
    }

    fn seal(
        &self,
        context: SealContext<'_>,
        nonce: [u8; NONCE_LEN],
        mut payload: Vec<u8>,
    ) -> Result<Vec<u8>, CodecError> {
        let unique = Nonce::assume_unique_for_key(nonce);
        self.0
            .seal_in_place_append_tag(unique, Aad::from(associated_data(context)), &mut payload)
            .map_err(|_| CodecError::Unwritable {
                detail: "it is too large to encrypt".into(),
            })?;

        let mut bytes = vec![FORMAT_VERSION, SEAL_CHACHA20_POLY1305];
        bytes.extend_from_slice(&nonce);
        bytes.append(&mut payload);
        Ok(bytes)
    }

    /// Decrypts the result of [`SealKey::encode_bytes`].
    ///
    /// Rejects clear text: otherwise, anyone with write access to the disk could replace values.
    pub fn decode_bytes(
        &self,
        context: SealContext<'_>,
        bytes: &[u8],
    ) -> Result<Vec<u8>, CodecError> {
        let sealed = open(bytes, SEAL_CHACHA20_POLY1305)?;
        let Some((nonce, ciphertext)) = sealed.split_first_chunk::<NONCE_LEN>() else {
            return Err(damaged("truncated"));
        };

        let mut payload = ciphertext.to_vec();
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let length = self
            .0
            .open_in_place(nonce, Aad::from(associated_data(context)), &mut payload)
            .map_err(|_| CodecError::WrongKey)?
            .len();

        payload.truncate(length);
        Ok(payload)
    }
}

/// Returns the data that is authenticated, but not encrypted. It includes the header bytes, so that
/// changes to them are detected.
fn associated_data(context: SealContext<'_>) -> Vec<u8> {
    let mut data = vec![FORMAT_VERSION, SEAL_CHACHA20_POLY1305];
    data.extend_from_slice(context.tree.as_bytes());
    // Separates tree and key, so that different pairs never produce the same bytes.
    data.push(0);
    data.extend_from_slice(context.key);
    data
}

/// Returns the payload, if it has the expected encryption.
fn open(bytes: &[u8], expected: u8) -> Result<&[u8], CodecError> {
    match bytes.split_first_chunk::<HEADER_BYTES>() {
        Some(([FORMAT_VERSION, seal], payload)) if *seal == expected => Ok(payload),
        Some(([FORMAT_VERSION, seal], _)) => Err(match *seal {
            SEAL_CLEAR => damaged("clear text, but encryption is expected"),
            SEAL_CHACHA20_POLY1305 => damaged("encrypted, but clear text is expected"),
            other => damaged(&format!("unknown encryption {other}")),
        }),
        Some(([found, _], _)) if *found > FORMAT_VERSION => {
            Err(CodecError::Newer { found: *found })
        }
        Some(_) => Err(damaged("no format version at the start")),
        None => Err(damaged("too short")),
    }
}

fn append_payload<T: Serialize>(mut bytes: Vec<u8>, value: &T) -> Result<Vec<u8>, CodecError> {
    rmp_serde::encode::write_named(&mut bytes, value).map_err(|error| CodecError::Unwritable {
        detail: error.to_string(),
    })?;
    Ok(bytes)
}

fn read_payload<T: DeserializeOwned>(payload: &[u8]) -> Result<T, CodecError> {
    let mut reader = Reader::new(payload, NESTING_MAX);

    let value = T::deserialize(&mut reader).map_err(|error| CodecError::Unknown {
        detail: error.to_string(),
    })?;
    if !reader.is_at_end() {
        return Err(CodecError::Unknown {
            detail: "unexpected bytes after the value".to_owned(),
        });
    }
    Ok(value)
}

fn damaged(detail: &str) -> CodecError {
    CodecError::Damaged {
        detail: detail.to_owned(),
    }
}

#[cfg(test)]
mod tests;
