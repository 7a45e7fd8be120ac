//! The entries of listings, and the description of a point.

use super::FormatError;
use super::block::{self, BLOCKS_MAX};
use common::volume::lineage::Lineage;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

/// Each level of folders costs a stack frame, a buffer and an open file.
pub(crate) const DEPTH_MAX: usize = 200;
pub(crate) const PERMISSION_BITS: u32 = 0o7777;

const NAME_BYTES_MAX: usize = 255;
const TARGET_BYTES_MAX: usize = 4095;

/// One consistent state of all volumes of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Point {
    /// The first point of a replica has the number 1.
    pub number: u64,
    /// The time that the sender's caller has given. The point has all writes from before it.
    pub time_ms: u64,
}

/// A point, with the entries from which all its objects can be reached.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Manifest {
    pub(crate) point: Point,
    pub(crate) size_bytes: u64,
    /// There is one for each root, or none if the sender has no markers.
    pub(crate) lineages: Vec<Lineage>,
    pub(crate) roots: Vec<Root>,
}

/// The top folder of a volume.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Root {
    /// The name of this entry is that of the volume.
    pub(crate) entry: Entry,
    pub(crate) origin: Origin,
}

impl Root {
    pub(crate) fn is_empty(&self) -> bool {
        self.entry.content().is_some_and(|it| it.size_bytes == 0)
    }

    pub(crate) fn volume_name(&self) -> String {
        let name = self.entry.display_name();
        name.trim_end_matches(crate::sender::source::FILE_SUFFIX)
            .to_owned()
    }
}

/// Identifies a folder of the source. Device numbers can change in a reboot, so they are left out.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Origin {
    pub(crate) inode: u64,
    pub(crate) created: Timestamp,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) name: ByteBuf,
    pub(crate) kind: Kind,
    pub(crate) metadata: Metadata,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Kind {
    /// Entries with the same object are hard links.
    File(Content),
    Folder(Content),
    Symlink(ByteBuf),
    Fifo,
    CharacterDevice(Device),
    BlockDevice(Device),
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Content {
    pub(crate) object: ObjectId,
    pub(crate) size_bytes: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct ObjectId(pub(crate) u64);

/// While each volume has a replica of its own, the upper bits have the position of the volume.
impl ObjectId {
    const VOLUME_SHIFT: u32 = 40;

    pub(crate) fn in_volume(self, position: u32) -> ObjectId {
        ObjectId(self.0 | u64::from(position) << Self::VOLUME_SHIFT)
    }

    pub(crate) fn volume(self) -> usize {
        (self.0 >> Self::VOLUME_SHIFT) as usize
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Device {
    pub(crate) major: u32,
    pub(crate) minor: u32,
}

/// The owner, mode, modification time and extended attributes of a file or folder. The access time
/// is left out, because reading a volume must not cause writes to its replica.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Metadata {
    pub(crate) user: u32,
    pub(crate) group: u32,
    pub(crate) mode: u32,
    pub(crate) modified: Timestamp,
    /// These include ACLs and file capabilities.
    pub(crate) xattrs: Vec<Xattr>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Timestamp {
    pub(crate) seconds: i64,
    pub(crate) nanoseconds: u32,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Xattr {
    pub(crate) name: ByteBuf,
    pub(crate) value: ByteBuf,
}

impl Entry {
    pub(crate) fn file_name(&self) -> &OsStr {
        OsStr::from_bytes(&self.name)
    }

    pub(crate) fn display_name(&self) -> String {
        self.file_name().display().to_string()
    }

    pub(crate) fn content(&self) -> Option<Content> {
        match self.kind {
            Kind::File(content) | Kind::Folder(content) => Some(content),
            Kind::Symlink(_) | Kind::Fifo | Kind::CharacterDevice(_) | Kind::BlockDevice(_) => None,
        }
    }

    /// Refuses what no file system can have produced.
    pub(crate) fn validate(&self) -> Result<(), FormatError> {
        validate_name(&self.name)?;

        if !self.kind.is_valid() || !self.metadata.is_valid() {
            return Err(FormatError::Metadata(self.display_name()));
        }
        Ok(())
    }
}

impl Kind {
    fn is_valid(&self) -> bool {
        match self {
            Self::File(content) | Self::Folder(content) => {
                block::count(content.size_bytes) <= BLOCKS_MAX
            }
            Self::Symlink(target) => {
                (1..=TARGET_BYTES_MAX).contains(&target.len()) && !target.contains(&0)
            }
            Self::Fifo | Self::CharacterDevice(_) | Self::BlockDevice(_) => true,
        }
    }
}

impl Metadata {
    fn is_valid(&self) -> bool {
        // For `chown`, the largest ID means "unchanged", which would leave a setuid file to root.
        self.user != u32::MAX
            && self.group != u32::MAX
            && self.mode <= PERMISSION_BITS
            && self.modified.nanoseconds < 1_000_000_000
    }
}

/// Accepts only a single part of a path, so that a name cannot lead out of its folder.
pub(crate) fn validate_name(name: &[u8]) -> Result<(), FormatError> {
    let is_special = matches!(name, b"" | b"." | b"..");
    if is_special || name.len() > NAME_BYTES_MAX || name.contains(&b'/') || name.contains(&0) {
        return Err(FormatError::Name(String::from_utf8_lossy(name).into()));
    }
    Ok(())
}
