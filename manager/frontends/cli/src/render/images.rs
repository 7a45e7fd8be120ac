//! Output of `skep image …`: one line for each version of an image.

use super::output::{Column, Inspected, List};
use super::{ago, display_image, table};
use crate::args::filter::{ImageFilter, passes};
use client::docker_json;
use client::views::ImageView;
use common::formats::units::display_bytes;
use common::status::image::RemovedImages;
use common::{Stamp, Timestamp};

const VERSION_LENGTH: usize = 12;
/// With more nodes, the list shows only their number.
const NODES_SHOWN_MAX: usize = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Width {
    Truncated,
    Full,
}

pub(crate) fn matches(view: &ImageView, filters: &[ImageFilter]) -> bool {
    passes(filters, |filter| match filter {
        ImageFilter::Reference(name) => view.image.references.iter().any(|it| it.contains(name)),
        ImageFilter::Dangling(dangling) => view.image.tags().next().is_none() == *dangling,
        ImageFilter::Node(node) => view.nodes.contains(node),
        ImageFilter::Service(name) => view.services.contains(name) || view.rollbacks.contains(name),
    })
}

/// Returns the version, which is truncated to its first digits by default: `5e0b9e41d6a3`.
pub(crate) fn version(view: &ImageView, width: Width) -> String {
    let version = &view.image.version;
    match width {
        Width::Full => version.clone(),
        Width::Truncated => {
            let digits = version.trim_prefix("sha256:");
            digits.chars().take(VERSION_LENGTH).collect()
        }
    }
}

pub(crate) fn list(images: &[ImageView], now: Stamp, width: Width) -> List {
    let age = |it: &ImageView| {
        // Only the wall clock is known.
        let created = Stamp {
            at: Timestamp(u64::MAX),
            wall: it.image.created,
        };
        ago(created.age(now))
    };

    let columns: &[Column<'_, ImageView>] = &[
        ("IMAGE", "", &|it| {
            let remark = if it.is_outdated_among(images) {
                " (outdated)"
            } else {
                ""
            };
            (it.names() + remark).into()
        }),
        ("", "Image", &|it| it.names().into()),
        ("", "Repository", &|it| first_name(it).repository.into()),
        ("", "Tag", &|it| first_name(it).tag.into()),
        ("IMAGE ID", "ID", &|it| version(it, width).into()),
        ("PLATFORM", "Platform", &|it| {
            it.image.platform.to_string().into()
        }),
        ("SIZE", "Size", &|it| {
            display_bytes(it.image.bytes).to_string().into()
        }),
        ("NODES", "", &|it| match it.nodes.len() {
            0..=NODES_SHOWN_MAX => it.nodes.join(", ").into(),
            count => format!("{count} nodes").into(),
        }),
        ("", "Nodes", &|it| it.nodes.join(",").into()),
        ("USED BY", "UsedBy", &|it| users(it).into()),
        ("CREATED", "CreatedSince", &|it| age(it).into()),
    ];
    List::new(images, columns)
}

/// The parts of a name such as `nginx:1.27`.
struct ImageName {
    repository: String,
    tag: String,
}

fn first_name(view: &ImageView) -> ImageName {
    let names = view.names();
    let first = names.split(", ").next().unwrap_or_default();
    let (repository, tag) = first.rsplit_once(':').unwrap_or((first, "<none>"));
    ImageName {
        repository: repository.to_owned(),
        tag: tag.to_owned(),
    }
}

/// Lists the services that use the image: `web, db (rollback)`.
fn users(view: &ImageView) -> String {
    let mut users: Vec<String> = view.services.iter().map(ToString::to_string).collect();
    users.extend(view.rollbacks.iter().map(|it| format!("{it} (rollback)")));
    users.join(", ")
}

pub(crate) fn inspect(images: &[ImageView]) -> Inspected {
    Inspected::new(&images.iter().map(docker_json::image).collect::<Vec<_>>())
}

/// Returns one line for each image and node, after `image rm`.
pub(crate) fn removed(nodes: &[RemovedImages]) -> Vec<String> {
    let mut lines = Vec::new();
    for node in nodes {
        for image in &node.removed {
            lines.push(format!(
                "{}: removed {}",
                node.node_name,
                display_image(image)
            ));
        }
    }
    lines
}

/// Shows the space that `image prune` has freed on each node.
pub(crate) fn pruned(nodes: &[RemovedImages]) -> String {
    let header = ["NODE", "FREED", "IMAGES"].map(str::to_owned).to_vec();
    let mut rows = vec![header];
    for node in nodes.iter().filter(|it| !it.removed.is_empty()) {
        let images: Vec<String> = node.removed.iter().map(|it| display_image(it)).collect();
        let freed = display_bytes(node.freed_bytes).to_string();
        rows.push(vec![node.node_name.clone(), freed, images.join(", ")]);
    }

    let table = table(rows.into_iter());
    let total = display_bytes(nodes.iter().map(|it| it.freed_bytes).sum());
    format!("{table}Total reclaimed space: {total}\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use common::WallTime;
    use common::image::NodeImage;
    use expect_test::expect;

    fn sample() -> Vec<ImageView> {
        let words = |it: &str| it.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
        let image = |version: &str, names: &str| {
            let mut image = NodeImage {
                version: format!("sha256:{}", version.repeat(32)),
                platform: "linux/arm/v7".parse().expect("a platform"),
                bytes: 80 << 20,
                created: WallTime(1_000),
                ..NodeImage::default()
            };
            for name in names.split_whitespace() {
                image.add_name(&name.parse().expect("an image"));
            }
            image
        };
        vec![
            ImageView {
                image: image("5e", "web:2 web:latest"),
                nodes: words("rasp1 rasp2"),
                services: words("shop_web"),
                rollbacks: words("test_web"),
            },
            ImageView {
                image: image("0a", ""),
                nodes: words("rasp1 rasp2 rasp3 rasp4"),
                services: Vec::new(),
                rollbacks: Vec::new(),
            },
        ]
    }

    #[test]
    fn ls() {
        let now = Stamp {
            at: Timestamp(0),
            wall: WallTime(3_601_000),
        };
        let text = list(&sample(), now, Width::Truncated).table();
        let lines: Vec<Vec<&str>> = text
            .lines()
            .map(|it| {
                it.split("   ")
                    .map(str::trim)
                    .filter(|it| !it.is_empty())
                    .collect()
            })
            .collect();
        assert_eq!(
            lines[0],
            [
                "IMAGE", "IMAGE ID", "PLATFORM", "SIZE", "NODES", "USED BY", "CREATED"
            ]
        );
        let first = [
            "web:2, web:latest",
            "5e5e5e5e5e5e",
            "linux/arm/v7",
            "80MiB",
            "rasp1, rasp2",
        ];
        assert_eq!(lines[1][..5], first);
        assert_eq!(lines[1][5], "shop_web, test_web (rollback)");
        assert!(lines[1][6].ends_with(" ago"), "{text}");
        assert_eq!(lines[2][..2], ["<none>", "0a0a0a0a0a0a"]);
        assert_eq!(lines[2][4], "4 nodes");
    }

    #[test]
    fn filters() {
        for (text, count) in [
            ("reference=web:2", 1),
            ("dangling=true", 1),
            ("dangling=false", 1),
            ("node=rasp2", 2),
            ("node=rasp3", 1),
            ("service=test_web", 1),
        ] {
            let filters = [text.parse().expect("a filter")];
            let found = sample().iter().filter(|it| matches(it, &filters)).count();
            assert_eq!(found, count, "{text}");
        }
    }

    #[test]
    fn removed_images() {
        let node = |name: &str, image: &str, freed_bytes| RemovedImages {
            node_name: name.to_owned(),
            removed: vec![image.to_owned()],
            freed_bytes,
            failures: Vec::new(),
        };
        let nodes = [
            node("rasp1", "docker.io/library/web:1", 80 << 20),
            node("rasp2", "docker.io/library/db:1", 1 << 20),
        ];
        expect![[r#"
            NODE      FREED     IMAGES
            rasp1     80MiB     web:1
            rasp2     1MiB      db:1
            Total reclaimed space: 81MiB
        "#]]
        .assert_eq(&pruned(&nodes));
        assert_eq!(
            removed(&nodes),
            ["rasp1: removed web:1", "rasp2: removed db:1"]
        );
    }
}
