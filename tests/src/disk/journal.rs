//! The shim's journal: file operations, and notes from the program under test.

use super::notes::Note;
use anyhow::{Context, ensure};
use std::fs::OpenOptions;
use std::io::Write as _;
use std::path::Path;
use std::sync::Arc;

/// The size of `struct record` in `shim.c`, which has no padding.
const HEAD_BYTES: usize = 32;
const NOTE: u32 = 9;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct InodeNumber(pub(super) u64);

/// Identifies files by inode, because open files are renamed. Paths are relative to the watched
/// folder.
#[derive(Debug)]
pub(super) enum Record {
    Create {
        path: String,
        inode: InodeNumber,
    },
    Folder {
        path: String,
        inode: InodeNumber,
    },
    Write {
        inode: InodeNumber,
        offset: usize,
        data: Arc<[u8]>,
    },
    Resize {
        inode: InodeNumber,
        bytes: usize,
    },
    Rename {
        from: String,
        to: String,
    },
    Remove {
        path: String,
    },
    SyncBegin {
        thread: u64,
    },
    SyncEnd {
        inode: InodeNumber,
        thread: u64,
    },
    Note(Note),
}

pub(super) fn read(path: &Path) -> anyhow::Result<Vec<Record>> {
    let bytes = std::fs::read(path).with_context(|| path.display().to_string())?;
    let mut rest = bytes.as_slice();
    let mut records = Vec::new();
    while !rest.is_empty() {
        records.push(read_one(&mut rest).with_context(|| format!("record {}", records.len()))?);
    }
    Ok(records)
}

/// Appends a note to the shim's journal. Like the shim, in one call, so that records stay whole.
pub fn append(path: &Path, note: &Note) -> anyhow::Result<()> {
    let text = serde_json::to_vec(note)?;
    let mut record = Vec::with_capacity(HEAD_BYTES + text.len());
    record.extend(NOTE.to_ne_bytes());
    record.extend([0; HEAD_BYTES - 12]);
    record.extend((text.len() as u64).to_ne_bytes());
    record.extend(text);
    let mut journal = OpenOptions::new().append(true).open(path)?;
    ensure!(
        journal.write(&record)? == record.len(),
        "the note was only partly written"
    );
    Ok(())
}

fn read_one(rest: &mut &[u8]) -> anyhow::Result<Record> {
    let head = take(rest, HEAD_BYTES)?;
    let small =
        |at| u32::from_ne_bytes(*head[at..].first_chunk().expect("the head has this field"));
    let large =
        |at| u64::from_ne_bytes(*head[at..].first_chunk().expect("the head has this field"));
    let kind = small(0);
    let path_bytes = small(4) as usize;
    let inode = InodeNumber(large(8));
    let offset = large(16);
    let path = text(take(rest, path_bytes)?)?;
    let data = take(rest, usize::try_from(large(24))?)?;
    let size = usize::try_from(offset);
    Ok(match kind {
        1 => Record::Create { path, inode },
        2 => Record::Folder { path, inode },
        3 => Record::Write {
            inode,
            offset: size?,
            data: data.into(),
        },
        4 => Record::Resize {
            inode,
            bytes: size?,
        },
        5 => Record::Rename {
            from: path,
            to: text(data)?,
        },
        6 => Record::Remove { path },
        7 => Record::SyncBegin { thread: offset },
        8 => Record::SyncEnd {
            inode,
            thread: offset,
        },
        NOTE => Record::Note(serde_json::from_slice(data)?),
        unknown => anyhow::bail!("unknown kind {unknown}"),
    })
}

fn take<'a>(rest: &mut &'a [u8], bytes: usize) -> anyhow::Result<&'a [u8]> {
    let (taken, left) = rest
        .split_at_checked(bytes)
        .context("the journal ends too early")?;
    *rest = left;
    Ok(taken)
}

fn text(bytes: &[u8]) -> anyhow::Result<String> {
    Ok(String::from_utf8(bytes.to_vec())?)
}
