//! SHA-256 digests of layers and other files of an image.

use ring::digest::{Context, SHA256};
use std::fmt;
use std::str::FromStr;

const PREFIX: &str = "sha256:";
/// The folder of files that are named by their digests.
const BLOBS: &str = "blobs/sha256/";

/// A SHA-256 digest, which is printed as `sha256:` and 64 hexadecimal digits.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Digest {
    hex: String,
}

/// Computes the digest of content that comes in pieces.
#[derive(Clone)]
pub struct Hasher(Context);

impl Default for Hasher {
    fn default() -> Hasher {
        Hasher(Context::new(&SHA256))
    }
}

impl Hasher {
    pub fn update(&mut self, piece: &[u8]) {
        self.0.update(piece);
    }

    pub fn finish(self) -> Digest {
        Digest::finish(self.0)
    }
}

impl std::io::Write for Hasher {
    fn write(&mut self, piece: &[u8]) -> std::io::Result<usize> {
        self.update(piece);
        Ok(piece.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

impl fmt::Debug for Hasher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Hasher").finish_non_exhaustive()
    }
}

impl Digest {
    pub fn of(content: &[u8]) -> Digest {
        let mut context = Context::new(&SHA256);
        context.update(content);
        Digest::finish(context)
    }

    pub(crate) fn finish(context: Context) -> Digest {
        Digest {
            hex: hex::encode(context.finish()),
        }
    }

    pub fn hex(&self) -> &str {
        &self.hex
    }

    /// Returns the path of the file with this digest in an archive.
    pub(crate) fn path(&self) -> String {
        format!("{BLOBS}{}", self.hex)
    }

    pub(crate) fn of_path(path: &str) -> Option<Digest> {
        Digest::from_hex(path.strip_prefix(BLOBS)?)
    }

    pub(crate) fn from_hex(hex: &str) -> Option<Digest> {
        let is_digit = |it: u8| it.is_ascii_digit() || (b'a'..=b'f').contains(&it);
        if hex.len() != 64 || !hex.bytes().all(is_digit) {
            return None;
        }
        Some(Digest {
            hex: hex.to_owned(),
        })
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a SHA-256 digest")]
pub struct BadDigest(String);

impl FromStr for Digest {
    type Err = BadDigest;
    fn from_str(text: &str) -> Result<Digest, BadDigest> {
        let digest = text.strip_prefix(PREFIX).and_then(Digest::from_hex);
        digest.ok_or_else(|| BadDigest(text.to_owned()))
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}{}", self.hex)
    }
}

/// Counts the layers of an image that a receiver has already, as part of its `stored` images.
///
/// All lists have the base layer first. A layer depends on all layers below it, so only a common
/// beginning counts.
pub fn common_layers<'a>(
    layers: &[Digest],
    stored: impl IntoIterator<Item = &'a [Digest]>,
) -> usize {
    let common = |other: &[Digest]| layers.iter().zip(other).take_while(|(a, b)| a == b).count();
    stored.into_iter().map(common).max().unwrap_or(0)
}
