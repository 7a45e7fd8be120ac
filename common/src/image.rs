//! Image references, normalized like Docker does.

mod node_image;
pub mod platform;
pub mod registry;

pub use node_image::{
    BUILT_FROM_LABEL, LocalTag, NodeImage, build_digest, display_image, short_digest,
};

use crate::image::registry::Registry;
use std::fmt;
use std::str::FromStr;

const OFFICIAL: &str = "docker.io/library/";
const LENGTH_MAX: usize = 512;
/// A reference can contain these characters, besides letters and digits.
const PUNCTUATION: &str = "-_./:@+";

/// An image reference: `redis` and `docker.io/library/redis:latest` have the same full form.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ImageRef {
    given: String,
    full: String,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{given}` is not an image reference: {reason}")]
pub struct BadImage {
    pub given: String,
    pub reason: ImageDefect,
}

/// The rule that an image reference breaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ImageDefect {
    #[error("it is empty")]
    Empty,
    #[error("it is longer than {LENGTH_MAX} characters")]
    TooLong,
    #[error("only letters, digits and `{PUNCTUATION}` are allowed")]
    ForbiddenCharacter,
    #[error("a part of its path is empty")]
    EmptyPathPart,
    #[error("the name must be in lower case")]
    UpperCaseName,
    #[error("the tag after the colon is missing")]
    EmptyTag,
    #[error("a digest such as sha256:… is expected after `@`")]
    DigestWithoutAlgorithm,
}

impl ImageRef {
    /// Returns the reference as the user wrote it.
    pub fn as_given(&self) -> &str {
        &self.given
    }

    /// Returns the name for messages, which omits the digest that a deployment adds.
    pub fn name(&self) -> &str {
        let (name, _digest) = split_optional(&self.given, '@');
        name
    }

    /// Returns the full form with registry, path, and tag or digest. Use it to compare references.
    pub fn full(&self) -> &str {
        &self.full
    }

    /// Whether the name is like those of Docker Hub's official images: `redis`, but also `my-app`.
    /// They are public, and no user can push one.
    pub fn has_official_name(&self) -> bool {
        self.full.starts_with(OFFICIAL)
    }

    pub fn registry(&self) -> Registry {
        Registry::of_image(&self.full)
    }

    /// Splits the full form, as into `docker.io/library/redis` and `latest`. Returns `None` if the
    /// reference has a digest or is an image ID.
    pub fn repository_and_tag(&self) -> Option<(&str, &str)> {
        if self.is_pinned() {
            return None;
        }
        self.full.rsplit_once(':')
    }

    /// Whether the reference always means the same image: it has a digest, or is an image ID.
    fn is_pinned(&self) -> bool {
        self.digest().is_some() || is_image_id(&self.full)
    }

    /// Adds a digest, as in `redis:7@sha256:…`. Returns `None` if the reference has a digest
    /// already, or is an image ID.
    pub fn with_digest(&self, digest: &str) -> Option<ImageRef> {
        if self.is_pinned() {
            return None;
        }

        let default_tag = if has_tag(&self.given) { "" } else { ":latest" };
        let pinned = format!("{}{default_tag}@{digest}", self.given);
        pinned.parse().ok()
    }

    /// Returns `redis:7` for `redis:7@sha256:…`, or `None` if the reference has no tag.
    pub fn without_digest(&self) -> Option<ImageRef> {
        match self.given.split_once('@') {
            Some((name, _)) if has_tag(name) => name.parse().ok(),
            Some(_) => None,
            None if self.is_pinned() => None,
            None => Some(self.clone()),
        }
    }

    pub fn digest(&self) -> Option<&str> {
        self.full.split_once('@').map(|(_, digest)| digest)
    }

    /// Returns the tag that stands for the digest, as in `redis:sha256-…`, or `None` if the
    /// reference has no digest. OCI tools use such tags too.
    pub fn digest_tag(&self) -> Option<ImageRef> {
        let (repository, digest) = self.full.split_once('@')?;
        let tag = digest.replace(':', "-");
        format!("{repository}:{tag}").parse().ok()
    }
}

string_enum! {
    /// When a deployment looks up which version of an image a tag means.
    pub enum ResolveImage {
        /// The registry is asked for the newest version, as in Docker Swarm.
        Always = "always",
        /// The registry is asked only if no node has the image, as in Docker Compose. A version
        /// that a user has built or pulled on a node still replaces the current one.
        Missing = "missing",
        /// The tag is looked up if the service is new or its image has another name.
        Changed = "changed",
        Never = "never",
    }
}

/// Splits at the first separator. The second part is `None` if there is no separator.
fn split_optional(text: &str, separator: char) -> (&str, Option<&str>) {
    match text.split_once(separator) {
        Some((before, after)) => (before, Some(after)),
        None => (text, None),
    }
}

/// Splits a reference without a digest into its name and its tag. A colon before the last slash
/// belongs to the port of a registry.
fn split_tag(path: &str) -> (&str, Option<&str>) {
    let last_part_start = path.rfind('/').map_or(0, |slash| slash + 1);
    let (last_name, tag) = split_optional(&path[last_part_start..], ':');

    let name_end = last_part_start + last_name.len();
    (&path[..name_end], tag)
}

fn has_tag(path: &str) -> bool {
    let (_, tag) = split_tag(path);
    tag.is_some()
}

fn is_image_id(text: &str) -> bool {
    text.starts_with("sha256:")
}

fn check(text: &str) -> Result<(), ImageDefect> {
    if text.is_empty() {
        return Err(ImageDefect::Empty);
    }
    if text.len() > LENGTH_MAX {
        return Err(ImageDefect::TooLong);
    }
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || PUNCTUATION.contains(c);
    if !text.chars().all(is_allowed) {
        return Err(ImageDefect::ForbiddenCharacter);
    }

    let (path, digest) = split_optional(text, '@');
    let last_part = path.rsplit('/').next().unwrap_or(path);
    let (name, tag) = split_optional(last_part, ':');

    if path.split('/').any(str::is_empty) || name.is_empty() {
        return Err(ImageDefect::EmptyPathPart);
    }
    if name.chars().any(|c| c.is_ascii_uppercase()) {
        return Err(ImageDefect::UpperCaseName);
    }
    if tag.is_some_and(str::is_empty) {
        return Err(ImageDefect::EmptyTag);
    }
    if digest.is_some_and(|it| !it.contains(':')) {
        return Err(ImageDefect::DigestWithoutAlgorithm);
    }
    Ok(())
}

fn normalize(text: &str) -> String {
    // Image IDs have no registry, path or tag.
    if is_image_id(text) {
        return text.to_owned();
    }

    let (path, digest) = split_optional(text, '@');
    let (name, tag) = split_tag(path);

    let repository = match name.split_once('/') {
        Some(("docker.io" | "index.docker.io", rest)) if rest.contains('/') => {
            format!("docker.io/{rest}")
        }
        Some(("docker.io" | "index.docker.io", rest)) => format!("{OFFICIAL}{rest}"),
        Some((host, _)) if Registry::is_host(host) => name.to_owned(),
        Some(_) => format!("docker.io/{name}"),
        None => format!("{OFFICIAL}{name}"),
    };

    match (digest, tag) {
        (Some(digest), _) => format!("{repository}@{digest}"),
        (None, Some(tag)) => format!("{repository}:{tag}"),
        (None, None) => format!("{repository}:latest"),
    }
}

impl FromStr for ImageRef {
    type Err = BadImage;
    fn from_str(text: &str) -> Result<Self, BadImage> {
        match check(text) {
            Ok(()) => Ok(Self {
                given: text.to_owned(),
                full: normalize(text),
            }),
            Err(reason) => Err(BadImage {
                given: text.to_owned(),
                reason,
            }),
        }
    }
}

serde_as_text! { ImageRef }

impl fmt::Display for ImageRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.given)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_are_normalized() {
        let cases = [
            ("redis", "docker.io/library/redis:latest"),
            ("redis:7", "docker.io/library/redis:7"),
            ("docker.io/redis:7", "docker.io/library/redis:7"),
            ("me/app", "docker.io/me/app:latest"),
            ("localhost:5000/app:1", "localhost:5000/app:1"),
            ("ghcr.io/a/b@sha256:00ff", "ghcr.io/a/b@sha256:00ff"),
            (
                "index.docker.io/library/redis",
                "docker.io/library/redis:latest",
            ),
            ("a:1@sha256:00ff", "docker.io/library/a@sha256:00ff"),
        ];
        for (given, full) in cases {
            assert_eq!(
                given.parse::<ImageRef>().map(|it| it.full),
                Ok(full.to_owned())
            );
        }
    }

    #[test]
    fn a_tag_can_have_a_digest() {
        for (given, pinned, tagged) in [
            ("redis", "redis:latest@sha256:00ff", "redis:latest"),
            (
                "localhost:5000/app:1",
                "localhost:5000/app:1@sha256:00ff",
                "localhost:5000/app:1",
            ),
        ] {
            let image = given
                .parse::<ImageRef>()
                .unwrap()
                .with_digest("sha256:00ff")
                .unwrap();
            assert_eq!(image.as_given(), pinned);
            assert_eq!(image.without_digest(), tagged.parse().ok());
            let tag = image.digest_tag().unwrap();
            assert_eq!(tag.repository_and_tag().unwrap().1, "sha256-00ff");
            assert_eq!(image.with_digest("sha256:01"), None);
        }
        let untagged: ImageRef = "redis@sha256:00ff".parse().unwrap();
        assert_eq!(untagged.without_digest(), None);
    }

    #[test]
    fn invalid_references_are_rejected() {
        for text in ["", "a b", "A", "x:", "/x", "x//y", "x@sha256", "é"] {
            assert!(text.parse::<ImageRef>().is_err(), "{text}");
        }
    }
}
