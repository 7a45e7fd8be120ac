//! An image that a node has.

use super::ImageRef;
use crate::id::NodeId;
use crate::image::platform::Platform;
use crate::time::WallTime;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The number of hexadecimal digits in a SHA-256 digest.
const DIGITS: usize = 64;
/// No image has a real digest that begins like this.
const BUILD_DIGEST: &str = "sha256:000000000000000000000000";

/// The label of an image with a digest of the files and options that it was built from. It is no
/// part of the image's version, so a change without an effect on the image replaces no task.
pub const BUILT_FROM_LABEL: &str = "skep.built-from";

/// Returns the digest that one build gives to its images for all platforms. `seed` must be random.
pub fn build_digest(seed: u64) -> String {
    format!("sha256:{seed:0DIGITS$x}")
}

/// Shortens an image reference like Docker: without default parts, and without a digest after a
/// tag.
pub fn display_image(given: &str) -> String {
    let Ok(image) = given.parse::<ImageRef>() else {
        return given.to_owned();
    };

    if let Some((tagged, _)) = given.split_once('@') {
        let last = tagged.rsplit('/').next().unwrap_or(tagged);
        return if last.contains(':') {
            tagged.to_owned()
        } else {
            given.to_owned()
        };
    }

    let full = image.full();
    let familiar = full.strip_prefix("docker.io/library/");
    familiar
        .or_else(|| full.strip_prefix("docker.io/"))
        .unwrap_or(full)
        .to_owned()
}

/// Shortens the digest at the end of an image reference. Any other text stays as it is.
pub fn short_digest(text: &str) -> String {
    match text.split_once("@sha256:") {
        // Digests of builds for several platforms begin with zeros.
        Some((name, digits)) if digits.bytes().all(|it| it.is_ascii_hexdigit()) => {
            format!("{name}@{:.12}", digits.trim_start_matches("000000000000"))
        }
        Some(_) | None => text.to_owned(),
    }
}

/// What a tag means on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalTag {
    pub node: NodeId,
    /// The [`NodeImage::version`], or `None` if the node doesn't have the tag.
    pub version: Option<String>,
}

/// One version of an image that a node has.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct NodeImage {
    /// `sha256:…`, the digest of the layers and the configuration. It is the same on all nodes. The
    /// IDs of Docker Engine are not: they depend on the image store.
    pub version: String,
    /// All names in full form, with a tag, with the version, or with the digest of a registry.
    pub references: BTreeSet<String>,
    pub platform: Platform,
    pub bytes: u64,
    pub created: WallTime,
    /// When the image last got a tag on this node. 0 means that it never got one, or only by a pull
    /// or `docker load`.
    pub tagged: WallTime,
    /// skep has pulled or copied the image, and no user has tagged it since.
    pub is_copy: bool,
    /// One of the digests, which may be in no registry: the containerd image store lists one for
    /// each image, even for a local build.
    pub unconfirmed_digest: Option<String>,
    /// The paths that the image declares with `VOLUME`.
    pub volumes: Vec<String>,
    /// The values of [`BUILT_FROM_LABEL`]. Different files can result in the same version.
    pub built_from: BTreeSet<String>,
}

impl NodeImage {
    /// Of the versions with one tag, the one with the latest such time counts. A build from the
    /// cache has an old creation time, but a new tag.
    pub fn chosen_at(&self) -> WallTime {
        if self.is_copy {
            self.created
        } else {
            self.created.max(self.tagged)
        }
    }

    /// Returns an image with one name, for fake engines.
    pub fn named(full: &str) -> NodeImage {
        NodeImage {
            version: full.to_owned(),
            references: [full.to_owned()].into(),
            ..NodeImage::default()
        }
    }

    /// Adds a name. If it has a tag, the version can be used instead of the tag. A tag from
    /// [`ImageRef::digest_tag`] counts as the digest.
    pub fn add_name(&mut self, name: &ImageRef) {
        let Some((repository, tag)) = name.repository_and_tag() else {
            self.references.insert(name.full().to_owned());
            return;
        };

        let by_version = format!("{repository}@{}", self.version);
        self.references.insert(by_version);

        let by_tag = match tag.strip_prefix("sha256-") {
            Some(digits) if digits.len() == DIGITS => format!("{repository}@sha256:{digits}"),
            _ => name.full().to_owned(),
        };
        self.references.insert(by_tag);
    }

    /// Whether the reference means this image. A version does, even after the image has lost its
    /// names to a newer build.
    pub fn is(&self, image: &ImageRef) -> bool {
        self.references.contains(image.full()) || image.digest() == Some(&self.version)
    }

    /// Returns the names that have a tag.
    pub fn tags(&self) -> impl Iterator<Item = &String> {
        self.references.iter().filter(|it| !it.contains('@'))
    }

    /// Returns the digests of this image in a repository: the version, and those of a registry.
    pub fn digests<'a>(&'a self, repository: &'a str) -> impl Iterator<Item = &'a str> {
        self.repositories_and_digests()
            .filter(move |(it, _)| *it == repository)
            .map(|(_, digest)| digest)
            .filter(|it| self.is_confirmed(it))
    }

    /// Whether a registry has the image, perhaps also for other platforms.
    pub fn is_in_registry(&self) -> bool {
        self.repositories_and_digests()
            .any(|(repository, _)| self.is_in_repository(repository))
    }

    /// Whether a registry has the image under this name.
    pub fn is_in_repository(&self, repository: &str) -> bool {
        self.digests(repository).any(|it| self.is_from_registry(it))
    }

    /// Whether a registry has this image under the reference. Another name does not help a service.
    pub fn can_be_pulled_as(&self, image: &ImageRef) -> bool {
        if let Some((repository, _)) = image.repository_and_tag() {
            return self.is_in_repository(repository);
        }

        let Some(digest) = image.digest() else {
            return false;
        };
        self.is_confirmed(digest) && self.is_from_registry(digest)
    }

    fn repositories_and_digests(&self) -> impl Iterator<Item = (&str, &str)> {
        self.references.iter().filter_map(|it| it.split_once('@'))
    }

    /// Whether one of this image's digests is a registry's, as opposed to one that skep has made.
    pub fn is_from_registry(&self, digest: &str) -> bool {
        digest != self.version && !digest.starts_with(BUILD_DIGEST)
    }

    fn is_confirmed(&self, digest: &str) -> bool {
        self.unconfirmed_digest.as_deref() != Some(digest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_can_replace_the_tag() {
        let mut image = NodeImage {
            version: "sha256:01".to_owned(),
            ..NodeImage::default()
        };
        image.add_name(&"app:1".parse().unwrap());
        let expected = ["docker.io/library/app:1", "docker.io/library/app@sha256:01"];
        assert_eq!(image.references.iter().collect::<Vec<_>>(), expected);
        assert_eq!(image.tags().collect::<Vec<_>>(), expected[..1]);
        assert!(!image.is_in_registry());
        image.add_name(&format!("other@{}", build_digest(u64::MAX)).parse().unwrap());
        assert!(!image.is_in_registry());
        image.add_name(&"app@sha256:02".parse().unwrap());
        assert!(image.is_in_registry());
        assert_eq!(
            image.digests("docker.io/library/app").collect::<Vec<_>>(),
            ["sha256:01", "sha256:02"]
        );
    }

    #[test]
    fn a_tag_for_a_digest_is_no_tag() {
        let mut image = NodeImage {
            version: "sha256:01".to_owned(),
            ..NodeImage::default()
        };
        let digits = "5e".repeat(32);
        image.add_name(&format!("app:sha256-{digits}").parse().unwrap());
        assert_eq!(image.tags().count(), 0);
        assert!(
            image
                .references
                .contains(&format!("docker.io/library/app@sha256:{digits}"))
        );
    }
}
