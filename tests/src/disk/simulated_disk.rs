//! Simulates the contents of a disk after a power cut: all synced data, and any part of the rest.
//!
//! It guarantees only what POSIX does. A file's data is durable after a successful sync of the file
//! that started after the write. Its name is durable after such a sync of its folder. All other
//! data may be lost in any order, because file systems and disks reorder writes.

use super::journal::{InodeNumber, Record};
use anyhow::Context;
use common::IdGen;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;

/// An index into `nodes`. Never reused, unlike the inode numbers in the journal.
type Inode = usize;

#[derive(Debug, Clone, Default)]
pub(super) struct SimulatedDisk {
    nodes: Vec<Node>,
    by_number: BTreeMap<InodeNumber, Inode>,
    names: Names,
    /// The value of `now` when each thread's sync started.
    syncs: BTreeMap<u64, u64>,
    /// The number of the latest change.
    now: u64,
}

#[derive(Debug, Clone, Default)]
struct Node {
    is_folder: bool,
    durable: Arc<Vec<u8>>,
    pending: Vec<(u64, Change)>,
}

#[derive(Debug, Clone)]
enum Change {
    Write { offset: usize, data: Arc<[u8]> },
    Resize { bytes: usize },
}

#[derive(Debug, Clone, Default)]
struct Names {
    durable: BTreeMap<String, Inode>,
    /// The names that the running program sees.
    current: BTreeMap<String, Inode>,
    pending: Vec<(u64, NameChange)>,
}

#[derive(Debug, Clone)]
enum NameChange {
    Link {
        path: String,
        inode: Inode,
    },
    Rename {
        from: String,
        to: String,
        inode: Inode,
    },
    Remove {
        path: String,
    },
}

/// How a power cut treats unsynced changes.
#[derive(Debug, Clone, Copy)]
struct CutPolicy {
    /// Keep all changes up to a point in time, or else decide for each piece.
    is_sorted: bool,
    kept_percent: u64,
    piece_bytes: usize,
}

impl SimulatedDisk {
    /// Creates a disk with the current contents of a folder, all of it durable.
    pub(super) fn of(folder: &Path) -> anyhow::Result<SimulatedDisk> {
        let mut disk = SimulatedDisk::default();
        disk.load(folder, "")?;
        disk.names.current = disk.names.durable.clone();
        Ok(disk)
    }

    fn load(&mut self, folder: &Path, path: &str) -> anyhow::Result<()> {
        let whole = folder.join(path);
        let metadata = fs::metadata(&whole)?;
        let number = InodeNumber(metadata.ino());
        if metadata.is_dir() {
            let inode = self.add(number, true);
            self.names.durable.insert(path.to_owned(), inode);
            for entry in fs::read_dir(&whole)? {
                let name = entry?.file_name();
                let name = name.to_str().context("a file name is not UTF-8")?;
                let below = if path.is_empty() {
                    name.to_owned()
                } else {
                    format!("{path}/{name}")
                };
                self.load(folder, &below)?;
            }
        } else {
            let inode = self.add(number, false);
            self.nodes[inode].durable = Arc::new(fs::read(&whole)?);
            self.names.durable.insert(path.to_owned(), inode);
        }
        Ok(())
    }

    fn add(&mut self, number: InodeNumber, is_folder: bool) -> Inode {
        let inode = self.nodes.len();
        self.nodes.push(Node {
            is_folder,
            ..Node::default()
        });
        self.by_number.insert(number, inode);
        inode
    }

    pub(super) fn apply(&mut self, record: &Record) -> anyhow::Result<()> {
        self.now += 1;
        match record {
            Record::Create { path, inode } => self.link(path, *inode, false),
            Record::Folder { path, inode } => self.link(path, *inode, true),
            Record::Write {
                inode,
                offset,
                data,
            } => {
                let change = Change::Write {
                    offset: *offset,
                    data: Arc::clone(data),
                };
                self.change(*inode, change)?;
            }
            Record::Resize { inode, bytes } => {
                self.change(*inode, Change::Resize { bytes: *bytes })?;
            }
            Record::Rename { from, to } => {
                let inode = self
                    .names
                    .current
                    .remove(from)
                    .context("renamed a missing file")?;
                self.names.current.insert(to.clone(), inode);
                let change = NameChange::Rename {
                    from: from.clone(),
                    to: to.clone(),
                    inode,
                };
                self.names.pending.push((self.now, change));
            }
            Record::Remove { path } => {
                self.names.current.remove(path);
                self.names
                    .pending
                    .push((self.now, NameChange::Remove { path: path.clone() }));
            }
            Record::SyncBegin { thread } => {
                self.syncs.insert(*thread, self.now);
            }
            Record::SyncEnd { inode, thread } => {
                let started = self
                    .syncs
                    .remove(thread)
                    .context("a sync ended, but never started")?;
                self.sync(self.inode(*inode)?, started);
            }
            Record::Note(_) => {}
        }
        Ok(())
    }

    fn inode(&self, number: InodeNumber) -> anyhow::Result<Inode> {
        self.by_number
            .get(&number)
            .copied()
            .with_context(|| format!("unknown {number:?}"))
    }

    fn link(&mut self, path: &str, number: InodeNumber, is_folder: bool) {
        let inode = self.add(number, is_folder);
        self.names.current.insert(path.to_owned(), inode);
        self.names.pending.push((
            self.now,
            NameChange::Link {
                path: path.to_owned(),
                inode,
            },
        ));
    }

    fn change(&mut self, number: InodeNumber, change: Change) -> anyhow::Result<()> {
        let inode = self.inode(number)?;
        self.nodes[inode].pending.push((self.now, change));
        Ok(())
    }

    fn sync(&mut self, inode: Inode, started: u64) {
        let node = &mut self.nodes[inode];
        let covered = node.pending.partition_point(|(at, _)| *at < started);
        for (_, change) in node.pending.drain(..covered) {
            change.apply(Arc::make_mut(&mut node.durable));
        }
        let paths = self.names.current.iter().filter(|(_, of)| **of == inode);
        let folders: Vec<String> = paths.map(|(path, _)| path.clone()).collect();
        let is_covered = |at: u64, change: &NameChange| {
            at < started && folders.iter().any(|it| change.touches(it))
        };
        let durable = &mut self.names.durable;
        self.names.pending.retain(|(at, change)| {
            let covered = is_covered(*at, change);
            if covered {
                change.apply(durable);
            }
            !covered
        });
    }

    /// Simulates a power cut now, and writes the remaining files into an empty folder.
    pub(super) fn cut(&self, rng: &mut IdGen, folder: &Path) -> anyhow::Result<()> {
        let policy = CutPolicy {
            is_sorted: rng.below(3) == 0,
            kept_percent: [0, 10, 50, 90, 99, 100][rng.below(6) as usize],
            piece_bytes: [512, 4_096][rng.below(2) as usize],
        };
        // A disk that keeps the order of changes loses all changes after this one.
        let oldest = self.pending().min().unwrap_or(self.now);
        let until = oldest + rng.below(self.now - oldest + 1);
        let mut names = self.names.durable.clone();
        for (at, change) in &self.names.pending {
            if policy.keeps(rng, *at, until) {
                change.apply(&mut names);
            }
        }
        let folders: BTreeSet<&str> = names
            .iter()
            .filter(|(_, inode)| self.nodes[**inode].is_folder)
            .map(|(path, _)| path.as_str())
            .collect();
        // In this order, folders come before their files.
        for (path, inode) in names.iter().filter(|(path, _)| !path.is_empty()) {
            if !ancestors(path).all(|it| folders.contains(it)) {
                continue;
            }
            let node = &self.nodes[*inode];
            if node.is_folder {
                fs::create_dir(folder.join(path))?;
            } else {
                fs::write(folder.join(path), node.cut(policy, rng, until))?;
            }
        }
        Ok(())
    }

    fn pending(&self) -> impl Iterator<Item = u64> {
        let of_nodes = self
            .nodes
            .iter()
            .flat_map(|it| &it.pending)
            .map(|(at, _)| *at);
        of_nodes.chain(self.names.pending.iter().map(|(at, _)| *at))
    }

    /// All files without any loss, as the running program sees them.
    pub(super) fn contents(&self) -> BTreeMap<String, Vec<u8>> {
        let files = self
            .names
            .current
            .iter()
            .filter(|(_, it)| !self.nodes[**it].is_folder);
        let contents = files.map(|(path, inode)| {
            let node = &self.nodes[*inode];
            let mut content = node.durable.to_vec();
            node.pending
                .iter()
                .for_each(|(_, change)| change.apply(&mut content));
            (path.clone(), content)
        });
        contents.collect()
    }
}

impl CutPolicy {
    fn keeps(self, rng: &mut IdGen, at: u64, until: u64) -> bool {
        if self.is_sorted {
            at < until
        } else {
            rng.below(100) < self.kept_percent
        }
    }
}

impl Node {
    fn cut(&self, policy: CutPolicy, rng: &mut IdGen, until: u64) -> Vec<u8> {
        let mut content = self.durable.to_vec();
        for (at, change) in &self.pending {
            match change {
                Change::Resize { .. } => {
                    if policy.keeps(rng, *at, until) {
                        change.apply(&mut content);
                    }
                }
                Change::Write { offset, data } => {
                    // A file's size may be durable before its data.
                    if rng.below(4) == 0 {
                        let bytes = content.len().max(offset + data.len());
                        content.resize(bytes, 0);
                    }
                    for (offset, piece) in pieces(*offset, data, policy.piece_bytes) {
                        // The power cut may tear the write during which it happens.
                        let is_torn = policy.is_sorted && *at == until && rng.below(2) == 0;
                        if is_torn || policy.keeps(rng, *at, until) {
                            write(&mut content, offset, piece);
                        }
                    }
                }
            }
        }
        content
    }
}

/// Splits a write at the disk's sectors, because only whole sectors are atomic.
fn pieces(offset: usize, data: &[u8], bytes: usize) -> impl Iterator<Item = (usize, &[u8])> {
    let first = (bytes - offset % bytes).min(data.len());
    let (head, rest) = data.split_at(first);
    let starts = (offset + first..).step_by(bytes);
    std::iter::once((offset, head)).chain(starts.zip(rest.chunks(bytes)))
}

fn write(content: &mut Vec<u8>, offset: usize, data: &[u8]) {
    let end = offset + data.len();
    if content.len() < end {
        content.resize(end, 0);
    }
    content[offset..end].copy_from_slice(data);
}

impl Change {
    fn apply(&self, content: &mut Vec<u8>) {
        match self {
            Change::Write { offset, data } => write(content, *offset, data),
            Change::Resize { bytes } => content.resize(*bytes, 0),
        }
    }
}

impl NameChange {
    fn apply(&self, names: &mut BTreeMap<String, Inode>) {
        match self {
            NameChange::Link { path, inode } => {
                names.insert(path.clone(), *inode);
            }
            NameChange::Rename { from, to, inode } => {
                names.remove(from);
                names.insert(to.clone(), *inode);
            }
            NameChange::Remove { path } => {
                names.remove(path);
            }
        }
    }

    fn touches(&self, folder: &str) -> bool {
        match self {
            NameChange::Link { path, .. } | NameChange::Remove { path } => parent(path) == folder,
            NameChange::Rename { from, to, .. } => parent(from) == folder || parent(to) == folder,
        }
    }
}

fn parent(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(folder, _)| folder)
}

/// All parent folders, without the watched folder itself.
fn ancestors(path: &str) -> impl Iterator<Item = &str> {
    path.match_indices('/').map(|(at, _)| &path[..at])
}
