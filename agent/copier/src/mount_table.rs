//! Reads the mount points from a table in the format of `/etc/fstab`.

use std::path::PathBuf;
use std::{fs, io};

/// The table of what is mounted now. A thread can have a mount namespace of its own.
pub const MOUNTED: &str = "/proc/thread-self/mounts";

pub fn read(table: &str) -> io::Result<Vec<PathBuf>> {
    let bytes = fs::read(table)?;
    let text = String::from_utf8_lossy(&bytes);
    Ok(text.lines().filter_map(mount_point).collect())
}

fn mount_point(line: &str) -> Option<PathBuf> {
    if line.trim_start().starts_with('#') {
        return None;
    }

    let escaped = line.split_ascii_whitespace().nth(1)?;
    let path = escaped
        .replace(r"\040", " ")
        .replace(r"\011", "\t")
        .replace(r"\012", "\n")
        .replace(r"\134", r"\");
    Some(PathBuf::from(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mount_point_is_the_second_field() {
        for (line, expected) in [
            ("UUID=1f \t /mnt/usb/  ext4 nofail", Some("/mnt/usb")),
            (r"/dev/sda1 /media/My\040Disk ext4", Some("/media/My Disk")),
            (" #UUID=1f /mnt/old ext4", None),
            ("", None),
        ] {
            assert_eq!(mount_point(line), expected.map(PathBuf::from), "{line}");
        }
    }
}
