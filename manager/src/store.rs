//! A manager's database: encrypted values on disk, with one writer thread.
//!
//! Only this module uses sled.

mod fake;
mod sled_disk;
mod writer;

pub use fake::{Counts, FakeDisk, Fault, Loss};
pub use sled_disk::SledDisk;
pub use writer::{WriteCallback, Writer, WriterThread};

use runtime::autolock::KeyFiles;
use runtime::codec::{CodecError, SealContext, SealKey};
use runtime::manager_files::{ManagerFiles, REMEDY};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The maximum size of a value. sled stores larger values in separate files, which are never
/// synced. Callers must split them.
pub const VALUE_BYTES_MAX: usize = 4_096;
/// Encryption adds this many bytes to a value: a header, a nonce and a tag.
pub const SEAL_BYTES: usize = 30;

/// A part of the database with keys of its own, like a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tree {
    /// The vote, the bounds of the log, and the current snapshot.
    RaftState,
    RaftLog,
    RaftSnapshot,
}

impl Tree {
    /// Every encrypted value is bound to this name: a renamed tree cannot be read.
    pub fn name(self) -> &'static str {
        match self {
            Tree::RaftState => "raft-state",
            Tree::RaftLog => "raft-log",
            Tree::RaftSnapshot => "raft-snapshot",
        }
    }

    /// The first byte of the tree's keys on disk, because all trees share one sled tree.
    fn prefix(self) -> u8 {
        match self {
            Tree::RaftState => 1,
            Tree::RaftLog => 2,
            Tree::RaftSnapshot => 3,
        }
    }
}

/// The keys from `from` (inclusive) to `to` (exclusive). Without `to`, the range ends with the
/// tree.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyRange {
    pub from: Vec<u8>,
    pub to: Option<Vec<u8>>,
}

impl KeyRange {
    pub fn all() -> KeyRange {
        KeyRange {
            from: Vec::new(),
            to: None,
        }
    }

    fn is_empty(&self) -> bool {
        self.to.as_ref().is_some_and(|to| *to <= self.from)
    }
}

/// One change to the database, as a part of a batch.
#[derive(Clone, PartialEq, Eq)]
pub enum Write {
    Put {
        tree: Tree,
        key: Vec<u8>,
        value: Vec<u8>,
    },
    Delete {
        tree: Tree,
        key: Vec<u8>,
    },
    DeleteRange {
        tree: Tree,
        keys: KeyRange,
    },
}

impl Write {
    fn bytes(&self) -> usize {
        match self {
            Write::Put { key, value, .. } => key.len() + value.len(),
            Write::Delete { key, .. } => key.len(),
            Write::DeleteRange { keys, .. } => keys.from.len(),
        }
    }
}

impl fmt::Debug for Write {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Write::Put { tree, key, value } => {
                write!(f, "Put({} {key:02x?}: {} bytes)", tree.name(), value.len())
            }
            Write::Delete { tree, key } => write!(f, "Delete({} {key:02x?})", tree.name()),
            Write::DeleteRange { tree, keys } => write!(f, "Delete({} {keys:02x?})", tree.name()),
        }
    }
}

/// A key of the database with its value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    pub key: Vec<u8>,
    pub value: Vec<u8>,
}

/// The storage backend: sled in production, memory in tests. Every call can block.
pub trait Disk: fmt::Debug + Send + Sync {
    /// Applies writes in order. They are durable after `sync` has returned.
    ///
    /// After a crash before that, only the first writes may exist, even within a batch. A deletion
    /// of a range may then be incomplete: its last keys remain.
    fn write(&self, batch: &[Write]) -> Result<(), StoreError>;
    fn sync(&self) -> Result<(), StoreError>;
    fn get(&self, tree: Tree, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError>;
    /// Returns at most `limit` records, sorted by key.
    fn scan(&self, tree: Tree, keys: &KeyRange, limit: usize) -> Result<Vec<Record>, StoreError>;
}

/// Why the manager's database cannot be opened, read or written. Messages include their causes,
/// because openraft keeps only the text of an error.
#[derive(Debug, Clone, thiserror::Error)]
pub enum StoreError {
    #[error(
        "another skep daemon uses the data directory {folder}: stop it, or choose another \
         --data-dir"
    )]
    InUse { folder: PathBuf },
    #[error("the database in {folder} is damaged ({detail}): {REMEDY}")]
    Damaged { folder: PathBuf, detail: String },
    #[error("the disk that holds {folder} is full: free some space")]
    Full { folder: PathBuf },
    #[error(
        "the disk that holds {folder} fails ({cause}): check the kernel's log, repair or replace \
         the disk"
    )]
    Io {
        folder: PathBuf,
        cause: Arc<io::Error>,
    },
    #[error(
        "the database in {folder} has grown to {bytes} bytes, and the limit on 32-bit systems is \
         {bytes_max}: {REMEDY}"
    )]
    TooLarge {
        folder: PathBuf,
        bytes: u64,
        bytes_max: u64,
    },
    #[error("stored value {tree}/{key:02x?} is {cause}")]
    Value {
        tree: &'static str,
        key: Vec<u8>,
        cause: CodecError,
    },
    #[error(transparent)]
    Codec(#[from] CodecError),
    #[error("cannot write to the database: skep is stopping")]
    Stopped,
    #[error("cannot start the database writer thread ({0}): restart skep")]
    NoThread(Arc<io::Error>),
    #[error("the database writer thread panicked. Please report this as a bug in skep")]
    Panicked,
}

/// A handle to the database: reads go to the disk directly, writes go through the writer thread.
#[derive(Debug, Clone)]
pub struct Store {
    disk: Arc<dyn Disk>,
    writer: Writer,
    key: SealKey,
}

impl Store {
    pub fn open(data_dir: &Path, keys: &KeyFiles) -> Result<(Store, WriterThread), StoreError> {
        let files = ManagerFiles::at(data_dir);
        let disk = SledDisk::open(&files.store_folder())?;
        // The database's lock comes first: it prevents a second daemon from creating another key.
        let key = SealKey::load_or_create(&files.store_key(), keys)?;
        Store::with_disk(Arc::new(disk), key)
    }

    pub fn with_disk(
        disk: Arc<dyn Disk>,
        key: SealKey,
    ) -> Result<(Store, WriterThread), StoreError> {
        let (writer, thread) = Writer::start(Arc::clone(&disk))?;
        let store = Store { disk, writer, key };
        Ok((store, thread))
    }

    pub fn disk(&self) -> &dyn Disk {
        self.disk.as_ref()
    }

    pub fn key(&self) -> &SealKey {
        &self.key
    }

    /// Encrypts a value and returns the write for it, so that several writes can share a batch.
    pub fn put<T: Serialize>(
        &self,
        tree: Tree,
        key: Vec<u8>,
        value: &T,
    ) -> Result<Write, StoreError> {
        let context = SealContext {
            tree: tree.name(),
            key: &key,
        };
        let value = self.key.encode(context, value)?;
        Ok(Write::Put { tree, key, value })
    }

    pub fn read<T: DeserializeOwned>(
        &self,
        tree: Tree,
        key: &[u8],
    ) -> Result<Option<T>, StoreError> {
        let Some(stored) = self.disk.get(tree, key)? else {
            return Ok(None);
        };
        self.decode(tree, key, &stored).map(Some)
    }

    pub fn decode<T: DeserializeOwned>(
        &self,
        tree: Tree,
        key: &[u8],
        value: &[u8],
    ) -> Result<T, StoreError> {
        let context = SealContext {
            tree: tree.name(),
            key,
        };
        let decoded = self.key.decode(context, value);
        decoded.map_err(|cause| StoreError::Value {
            tree: tree.name(),
            key: key.to_vec(),
            cause,
        })
    }

    /// Returns when the writes are durable.
    pub async fn write(&self, writes: Vec<Write>) -> Result<(), StoreError> {
        self.writer.write(writes).await
    }

    /// Returns when the writes are queued. Calls `done` when they are durable.
    pub async fn submit(&self, writes: Vec<Write>, done: WriteCallback) -> Result<(), StoreError> {
        self.writer.submit(writes, done).await
    }
}

#[cfg(test)]
mod tests;
