//! What the sender and the replica share: the formats on the network and on disk.
//!
//! Each regular file and each folder is an *object*: a number, and a row of blocks. The blocks of a
//! folder contain its *listing*, with one entry for each name in it. So the same few messages copy
//! contents, names and metadata, and a rename or a hard link copies no content.
//!
//! Streams and files start with a header that has the version. Messages and entries are *frames*: a
//! length in four bytes, and a value in MessagePack.

pub(crate) mod block;
pub(crate) mod connection;
pub(crate) mod entry;
pub(crate) mod messages;

use serde::{Deserialize, Serialize};

/// The version covers messages, listings and the files of a replica.
const VERSION: u32 = 1;
const MAGIC: [u8; 8] = *b"skepcopy";
pub(crate) const HEADER_BYTES: usize = MAGIC.len() + size_of::<u32>();

pub(crate) const LENGTH_BYTES: usize = size_of::<u32>();
/// A frame must have room for an entry with several extended attributes of 64 KiB.
const FRAME_BYTES_MAX: usize = 256 << 10;

/// Why data cannot be encoded, or why received or stored data is refused.
#[derive(Debug, thiserror::Error)]
pub enum FormatError {
    #[error("the data is not from skep's copier")]
    Foreign,
    #[error("the format has version {0} instead of {VERSION} (run the same version of skep)")]
    Version(u32),
    #[error("a message or an entry has {0} bytes, and the limit is {FRAME_BYTES_MAX}")]
    TooLarge(usize),
    #[error("a value cannot be encoded")]
    Encode(#[from] rmp_serde::encode::Error),
    #[error("a value cannot be decoded")]
    Decode(#[from] rmp_serde::decode::Error),
    #[error("a checksum does not match")]
    Checksum,
    #[error("a message is not allowed at this step")]
    UnexpectedMessage,
    #[error("a block is too large, or beyond the largest file")]
    Block,
    #[error("a file or the listing of a folder ends too early")]
    CutShort,
    #[error("{0:?} is not the name of a file")]
    Name(String),
    #[error("the name {0:?} occurs twice in a folder")]
    DuplicateName(String),
    #[error("{0:?} has an invalid type, size, owner, mode, time or target")]
    Metadata(String),
    #[error("{0:?} shares its content with an entry that is not a hard link to it")]
    SharedObject(String),
    #[error("folders are nested more than {} levels deep", entry::DEPTH_MAX)]
    TooDeep,
}

pub(crate) fn header() -> Vec<u8> {
    [MAGIC.as_slice(), &VERSION.to_le_bytes()].concat()
}

pub(crate) fn check_header(header: [u8; HEADER_BYTES]) -> Result<(), FormatError> {
    let [magic @ .., a, b, c, d] = header;
    if magic != MAGIC {
        return Err(FormatError::Foreign);
    }

    match u32::from_le_bytes([a, b, c, d]) {
        VERSION => Ok(()),
        other => Err(FormatError::Version(other)),
    }
}

/// Appends a value to the buffer as a frame. After an error, the buffer is as it was.
pub(crate) fn append_frame(
    buffer: &mut Vec<u8>,
    value: &impl Serialize,
) -> Result<(), FormatError> {
    let start = buffer.len();
    let value_start = start + LENGTH_BYTES;
    buffer.resize(value_start, 0);

    if let Err(error) = rmp_serde::encode::write(buffer, value) {
        buffer.truncate(start);
        return Err(error.into());
    }

    let length = buffer.len() - value_start;
    if length > FRAME_BYTES_MAX {
        buffer.truncate(start);
        return Err(FormatError::TooLarge(length));
    }

    buffer[start..value_start].copy_from_slice(&(length as u32).to_le_bytes());
    Ok(())
}

/// Checks the length of a frame, before its reader allocates memory for it.
pub(crate) fn frame_length(prefix: [u8; LENGTH_BYTES]) -> Result<usize, FormatError> {
    let length = u32::from_le_bytes(prefix) as usize;
    if length > FRAME_BYTES_MAX {
        return Err(FormatError::TooLarge(length));
    }
    Ok(length)
}

pub(crate) fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, FormatError> {
    Ok(rmp_serde::from_slice(bytes)?)
}
