//! The small files of a replica: a header with the version, one value, and a checksum.

use super::disk::Disk;
use super::error::ReplicaError;
use crate::format::{self, FormatError};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fs;
use std::io::ErrorKind;
use twox_hash::XxHash3_128;

/// Writes a record, and waits until its content is on the disk.
pub(super) fn write(disk: &Disk, name: &str, value: &impl Serialize) -> Result<(), ReplicaError> {
    let bytes = encode(value)?;
    let file = disk.create(name)?;
    disk.write(&file, 0, &bytes)?;
    disk.sync(name)
}

/// Like [`write`], but a crash leaves the whole record or the previous one.
pub(super) fn replace(disk: &Disk, name: &str, value: &impl Serialize) -> Result<(), ReplicaError> {
    let next = format!("{name}.new");
    write(disk, &next, value)?;
    disk.rename(&next, name)?;
    disk.sync(".")
}

pub(crate) fn encode(value: &impl Serialize) -> Result<Vec<u8>, FormatError> {
    let mut bytes = format::header();
    rmp_serde::encode::write(&mut bytes, value)?;
    bytes.extend(checksum(&bytes).to_le_bytes());
    Ok(bytes)
}

pub(super) fn read<T: DeserializeOwned>(
    disk: &Disk,
    name: &str,
) -> Result<Option<T>, ReplicaError> {
    let path = disk.path(name);
    let bytes = match fs::read(&path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(ReplicaError::disk(&path, error)),
    };

    let value = decode(&bytes).map_err(|it| ReplicaError::damaged(&path, it))?;
    Ok(Some(value))
}

/// Detects a card that has lost or changed data which it had confirmed.
pub(super) fn checksum(bytes: &[u8]) -> u32 {
    XxHash3_128::oneshot(bytes) as u32
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, FormatError> {
    let (checked, stored_checksum) = bytes.split_last_chunk().ok_or(FormatError::Checksum)?;
    let (header, value) = checked.split_first_chunk().ok_or(FormatError::Checksum)?;

    format::check_header(*header)?;
    if checksum(checked) != u32::from_le_bytes(*stored_checksum) {
        return Err(FormatError::Checksum);
    }
    format::decode(value)
}
