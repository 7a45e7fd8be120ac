//! The memory of this machine, as Linux reports it.

use std::io;

pub fn total_bytes() -> io::Result<u64> {
    read("MemTotal:")
}

/// Returns the memory that programs can still use without swapping.
pub fn available_bytes() -> io::Result<u64> {
    read("MemAvailable:")
}

fn read(field: &str) -> io::Result<u64> {
    let text = std::fs::read_to_string("/proc/meminfo")?;
    let value = text.lines().find_map(|it| it.strip_prefix(field));
    let value = value.ok_or(io::ErrorKind::InvalidData)?;

    let kibibytes = value.trim_end_matches("kB").trim().parse::<u64>();
    Ok(kibibytes.map_err(io::Error::other)? << 10)
}
