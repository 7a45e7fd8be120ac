//! Reads extended attributes without following symlinks.

use crate::format::entry::Xattr;
use rustix::io::Errno;
use serde_bytes::ByteBuf;
use std::ffi::OsStr;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::path::{Path, PathBuf};

/// The kernel limits both a value and the list of names to this size.
const BYTES_MAX: usize = 64 << 10;

/// Returns a path that leads to an open file, even if the file or a folder above it was replaced.
pub(crate) fn proc_path(file: BorrowedFd<'_>) -> PathBuf {
    Path::new("/proc/self/fd").join(file.as_raw_fd().to_string())
}

/// Returns the attributes of a name in an open folder. Before Linux 6.13, no system call takes
/// these two, and symlinks and devices cannot be opened for it. So the path goes through `/proc`.
pub(crate) fn read(folder: BorrowedFd<'_>, name: &OsStr) -> Result<Vec<Xattr>, Errno> {
    let path = proc_path(folder).join(name);
    if matches!(
        rustix::fs::llistxattr_query(&path),
        Ok(0) | Err(Errno::NOTSUP)
    ) {
        return Ok(Vec::new());
    }

    let mut list = vec![0; BYTES_MAX];
    let list_bytes = rustix::fs::llistxattr(&path, &mut list[..])?;
    let mut names: Vec<&[u8]> = list[..list_bytes].split(|it| *it == 0).collect();
    names.retain(|it| !it.is_empty());
    names.sort_unstable();

    let mut value = vec![0; BYTES_MAX];
    let mut xattrs = Vec::new();
    for xattr_name in names {
        let value_bytes = rustix::fs::lgetxattr(&path, xattr_name, &mut value[..])?;
        xattrs.push(Xattr {
            name: ByteBuf::from(xattr_name),
            value: ByteBuf::from(&value[..value_bytes]),
        });
    }
    Ok(xattrs)
}
