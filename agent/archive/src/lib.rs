//! Image archives, as container engines export and load them. No IO.
//!
//! Engines export different formats. [`Export`] converts all of them into one that all engines
//! load, without the layers that the receiver already has. [`Verifier`] checks the layers on
//! arrival.

mod digest;
mod export;
pub mod tar;
mod verifier;

pub use digest::{Digest, Hasher, common_layers};
pub use export::{Export, old_directories};
pub use verifier::Verifier;

/// Files that are not layers are kept in memory. Configurations and manifests are much smaller.
const BLOB_MAX: u64 = 4 << 20;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ArchiveError {
    #[error("the archive is damaged: {0}")]
    Damaged(&'static str),
    #[error("{found} does not have the digest {expected}: it was damaged on the way")]
    WrongDigest { expected: Digest, found: Digest },
    /// It could replace other images of the receiver.
    #[error("the archive names images, or has unexpected files")]
    Unexpected,
    /// Engines with the containerd image store may run an image without having all its files.
    #[error("the engine does not have all files of the image")]
    Incomplete,
    /// The engine's version stores layers under names that were not expected.
    #[error("the engine exports the image in an unknown format")]
    UnknownFormat,
}
