//! The messages between a sender and a replica.
//!
//! The sender says `Hello`. The replica answers with `Welcome` and its *inventory*: each object,
//! followed by the hashes of its blocks. From then on the sender sends changes without waiting, and
//! the replica answers only a `Commit`.

use super::block::Hasher;
use super::entry::{Content, Manifest, ObjectId, Point, Root};
use common::volume::lineage::Lineage;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

#[derive(Serialize, Deserialize)]
pub(crate) enum Request<'a> {
    Hello(Box<Hasher>),
    /// Replaces a block. Zeros fill the rest of it.
    Block {
        object: ObjectId,
        index: u64,
        #[serde(with = "serde_bytes")]
        data: &'a [u8],
    },
    /// Turns all blocks but the first ones into holes.
    Truncate {
        object: ObjectId,
        blocks: u64,
    },
    /// Makes all changes since the last commit a point. Objects that it cannot reach are deleted.
    Commit {
        time_ms: u64,
        size_bytes: u64,
        lineages: Vec<Lineage>,
        roots: Vec<Root>,
    },
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Reply {
    Welcome {
        manifest: Option<Manifest>,
        /// The replica has no object with this or a higher number.
        next_object: ObjectId,
    },
    Object {
        volume: ByteBuf,
        /// The path is relative to the volume.
        path: ByteBuf,
        content: Content,
    },
    /// These belong to the last object. Holes are left out.
    Hashes(Vec<BlockHash>),
    InventoryEnd,
    Committed(Point),
    /// The replica closes the connection after this.
    DiskFull,
    /// The replica closes the connection after this. The text is only shown to the user.
    Failed(String),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct BlockHash {
    pub(crate) index: u64,
    pub(crate) hash: u128,
}
