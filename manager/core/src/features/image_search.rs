//! Decides where a node gets an image that it lacks: from other nodes, or from the registry. One
//! node at a time pulls an image, so that a slow line or a rate limit counts only once.
//!
//! A worker can report any image under any digest. So unless the digest proves itself, or a manager
//! has the same image, the receiver has the registry confirm its copy.

use crate::leader::Leader;
use common::image::platform::Platform;
use common::image::{ImageRef, NodeImage};
use common::node::{Node, Role};
use common::{NodeId, Timestamp};
use std::collections::BTreeMap;
use std::time::Duration;

/// A node reports a new image within this time after the pull.
const REPORT_TIME: Duration = Duration::from_secs(1);
/// For so long after a pull, waiting nodes can read why it has failed.
const REFUSAL_MEMORY: Duration = Duration::from_secs(60);
/// After this time, a node stops waiting for the pull of another one, which may hang. It is shorter
/// than the progress deadline of updates.
pub const WAIT_LIMIT: Duration = Duration::from_secs(300);

/// The image pulls of all nodes.
#[derive(Debug, Clone, Default)]
pub struct ImagePulls(BTreeMap<PulledImage, Pull>);

/// The full name of an image, and its platform: nodes with other platforms need another pull.
pub type PulledImage = (String, Platform);

/// The latest pull of an image.
#[derive(Debug, Clone)]
struct Pull {
    node: NodeId,
    /// `None` means that the pull is running. If no node reports the image after the end, the pull
    /// has failed.
    ended: Option<Timestamp>,
    /// Why the registry gives the image to no node.
    refusal: Option<String>,
}

impl ImagePulls {
    /// Returns whether a node may pull the image now. If so, the caller must call
    /// [`ImagePulls::end`] afterwards.
    pub fn begin(&mut self, node: NodeId, image: &PulledImage, now: Timestamp) -> bool {
        self.0
            .retain(|_, it| it.ended.is_none_or(|at| now.since(at) < REFUSAL_MEMORY));
        if self.is_under_way(image, now) {
            return false;
        }

        self.0.insert(
            image.clone(),
            Pull {
                node,
                ended: None,
                refusal: None,
            },
        );
        true
    }

    /// Records that the registry does not have the image, or refuses access. Other nodes would get
    /// the same answer.
    pub fn refuse(&mut self, node: NodeId, image: &PulledImage, reason: String) {
        if let Some(pull) = self.0.get_mut(image).filter(|it| it.node == node) {
            pull.refusal = Some(reason);
        }
    }

    /// Returns why a node that has been waiting since `asked` cannot pull the image either.
    pub fn refusal(&self, image: &PulledImage, asked: Timestamp) -> Option<String> {
        let pull = self.0.get(image)?;
        if pull.ended? < asked {
            // The image may have been pushed since that answer.
            return None;
        }
        pull.refusal.clone()
    }

    /// Returns whether a node may report the image soon. `asked` is when another node began to wait
    /// for it. The image may have been built just before that.
    pub fn is_expected(&self, image: &PulledImage, asked: Timestamp, now: Timestamp) -> bool {
        now.since(asked) < REPORT_TIME || self.is_under_way(image, now)
    }

    fn is_under_way(&self, image: &PulledImage, now: Timestamp) -> bool {
        let pull = self.0.get(image);
        pull.is_some_and(|it| it.ended.is_none_or(|at| now.since(at) < REPORT_TIME))
    }

    pub fn end(&mut self, node: NodeId, image: &PulledImage, now: Timestamp) {
        if let Some(pull) = self.0.get_mut(image).filter(|it| it.node == node) {
            pull.ended = Some(now);
        }
    }
}

impl Leader {
    /// Returns the nodes from which `node` can copy the image, and what they have under its name.
    /// If `platform` is given, it takes the place of the node's own.
    pub fn image_sources(
        &self,
        node: NodeId,
        image: &ImageRef,
        platform: Option<&Platform>,
    ) -> Vec<(&Node, &NodeImage)> {
        let state = self.state();
        let own = state.node(node).map(|it| &it.description.platform);
        let Some(wanted) = platform.or(own) else {
            return Vec::new();
        };

        let sources = self
            .reported()
            .image_sources(state.nodes().map(|it| &**it), image);
        let mut sources: Vec<(&Node, &NodeImage)> = sources
            .filter(|(source, it)| source.id != node && wanted.runs(&it.platform))
            .collect();

        // An image for older processors is only the second choice.
        prefer(&mut sources, |it| it.platform.arch == wanted.arch);
        prefer(&mut sources, |it| self.can_vouch_for(image, it));

        sources
    }

    /// Whether the registry must confirm a copy from these sources.
    pub fn needs_confirmation(&self, image: &ImageRef, sources: &[(&Node, &NodeImage)]) -> bool {
        sources.iter().any(|(_, it)| !self.can_vouch_for(image, it))
    }

    /// Whether `stored` is known to be what the reference means, without asking a registry.
    fn can_vouch_for(&self, image: &ImageRef, stored: &NodeImage) -> bool {
        // The receiver computes the version itself. And no registry has the digest of a build.
        if image
            .digest()
            .is_some_and(|it| !stored.is_from_registry(it))
        {
            return true;
        }

        let mut managers = self
            .state()
            .nodes()
            .filter(|it| it.spec.role == Role::Manager);
        managers.any(|manager| {
            let own = self.reported().image_on(manager.id, image);
            own.is_some_and(|it| it.version == stored.version)
        })
    }

    /// Returns whether the registry may have the image for this platform, while the nodes have it
    /// only for older processors.
    pub fn prefers_pull(sources: &[(&Node, &NodeImage)], wanted: &Platform) -> bool {
        let is_second_choice = |(node, it): &(&Node, &NodeImage)| {
            // A node like this one has asked the registry already.
            let has_tried = node.description.platform.arch == wanted.arch;
            it.is_in_registry() && it.platform.arch != wanted.arch && !has_tried
        };
        !sources.is_empty() && sources.iter().all(is_second_choice)
    }

    /// Returns whether a node that is not down has yet to report its images to this leader.
    pub fn expects_image_reports(&self, image: &ImageRef) -> bool {
        let mut up = self.state().nodes().filter(|it| !it.status.state.is_down());
        up.any(|it| self.reported().has_image(it.id, image).is_none())
    }
}

/// Keeps only the better sources, if there are any.
fn prefer(sources: &mut Vec<(&Node, &NodeImage)>, is_better: impl Fn(&NodeImage) -> bool) {
    if sources.iter().any(|(_, it)| is_better(it)) {
        sources.retain(|(_, it)| is_better(it));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use common::node::{NodeKind, NodeSpec};

    const NODE: NodeId = NodeId(1);

    fn redis() -> PulledImage {
        ("docker.io/library/redis:7".to_owned(), Platform::default())
    }

    #[test]
    fn a_64_bit_node_asks_the_registry_unless_another_one_has() {
        let platform = |it: &str| it.parse::<Platform>().unwrap();
        let mut image = NodeImage {
            platform: platform("linux/arm/v7"),
            ..NodeImage::default()
        };
        image.add_name(&"redis@sha256:d7".parse().unwrap());
        let spec = NodeSpec::of_role(Role::Worker);
        let address = ([10, 0, 0, 1], 7373).into();
        let mut source = Node::joining(
            NodeId(1),
            "a".parse().unwrap(),
            spec,
            address,
            NodeKind::Full,
        );
        for (of_source, wanted, expected) in [
            ("linux/arm/v7", "linux/arm64", true),
            ("linux/arm/v7", "linux/arm/v7", false),
            ("linux/arm64", "linux/arm64", false),
        ] {
            source.description.platform = platform(of_source);
            assert_eq!(
                Leader::prefers_pull(&[(&source, &image)], &platform(wanted)),
                expected
            );
        }
    }

    #[test]
    fn one_node_at_a_time_pulls_an_image() {
        let mut pulls = ImagePulls::default();
        let image = redis();
        let at = |seconds: u64| Timestamp(seconds * 1_000);
        assert!(pulls.begin(NODE, &image, at(0)));
        assert!(!pulls.begin(NODE, &image, at(1)));
        let arm = Platform {
            arch: "arm64".to_owned(),
            ..Platform::default()
        };
        assert!(
            pulls.begin(NODE, &(image.0.clone(), arm), at(1)),
            "it is another download"
        );
        pulls.end(NODE, &image, at(2));
        assert!(
            !pulls.begin(NODE, &image, at(2)),
            "the node may report the image soon"
        );
        assert!(pulls.begin(NODE, &image, at(3)), "the pull has failed");
        assert!(!pulls.begin(NODE, &image, at(4)));
    }

    #[test]
    fn waiting_nodes_get_the_answer_of_the_registry() {
        let mut pulls = ImagePulls::default();
        let image = redis();
        let at = |seconds: u64| Timestamp(seconds * 1_000);
        pulls.begin(NODE, &image, at(0));
        pulls.refuse(NODE, &image, "no such tag".to_owned());
        pulls.refuse(
            NodeId(2),
            &image,
            "from a node that does not pull".to_owned(),
        );
        pulls.end(NODE, &image, at(2));
        assert_eq!(pulls.refusal(&image, at(1)).as_deref(), Some("no such tag"));
        assert_eq!(
            pulls.refusal(&image, at(3)),
            None,
            "the tag may have been pushed"
        );
    }

    #[test]
    fn a_node_that_must_not_pull_waits_for_others() {
        let mut pulls = ImagePulls::default();
        let image = redis();
        let at = |seconds: u64| Timestamp(seconds * 1_000);
        assert!(
            pulls.is_expected(&image, at(5), at(5)),
            "it may just have been built"
        );
        assert!(!pulls.is_expected(&image, at(5), at(6)));
        pulls.begin(NODE, &image, at(6));
        assert!(pulls.is_expected(&image, at(5), at(60)));
        pulls.end(NODE, &image, at(60));
        assert!(pulls.is_expected(&image, at(5), at(60)));
        assert!(!pulls.is_expected(&image, at(5), at(61)));
    }
}
