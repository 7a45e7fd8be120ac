//! The version of an image: a digest that does not depend on the engine.
//!
//! Docker Engine has two image stores, with different IDs for the same image. The IDs can even
//! differ between two nodes with the same store.

use archive::Digest;
use bollard::models::{HealthConfig, ImageConfig, ImageInspect};
use common::image::BUILT_FROM_LABEL;
use std::collections::BTreeMap;

/// Returns the digest of the layers and of the settings for containers. Engines return a missing
/// setting as null, as an empty value, or not at all.
pub(super) fn version(image: &ImageInspect) -> Digest {
    let mut text = String::new();
    let layers = image.root_fs.as_ref().and_then(|it| it.layers.clone());
    add_list(&mut text, "layers", layers.unwrap_or_default());
    add_list(&mut text, "os", word(image.os.as_ref()));
    add_list(&mut text, "architecture", word(image.architecture.as_ref()));
    if let Some(config) = &image.config {
        add_config(&mut text, config);
    }
    Digest::of(text.as_bytes())
}

fn add_config(text: &mut String, config: &ImageConfig) {
    let list = |it: &Option<Vec<String>>| it.clone().unwrap_or_default();
    let sorted = |it: &Option<Vec<String>>| {
        let mut list = list(it);
        list.sort();
        list
    };

    add_list(text, "env", list(&config.env));
    add_list(text, "entrypoint", list(&config.entrypoint));
    add_list(text, "cmd", list(&config.cmd));
    add_list(text, "workdir", word(config.working_dir.as_ref()));
    add_list(text, "user", word(config.user.as_ref()));
    add_list(text, "ports", sorted(&config.exposed_ports));
    add_list(text, "volumes", sorted(&config.volumes));
    add_list(text, "stop signal", word(config.stop_signal.as_ref()));
    if let Some(health) = &config.healthcheck {
        add_health_check(text, health);
    }

    let mut labels: BTreeMap<_, _> = config.labels.iter().flatten().collect();
    labels.retain(|name, _| *name != BUILT_FROM_LABEL);
    let labels = labels.iter().map(|(name, value)| format!("{name}={value}"));
    add_list(text, "labels", labels);
}

/// Leaves out the start interval, which engines before version 25 do not return.
fn add_health_check(text: &mut String, health: &HealthConfig) {
    let test = health.test.clone().unwrap_or_default();
    add_list(text, "health check", test);

    for (name, number) in [
        ("interval", health.interval),
        ("timeout", health.timeout),
        ("retries", health.retries),
        ("start period", health.start_period),
    ] {
        let number = number.filter(|it| *it != 0);
        add_list(text, name, number.map(|it| it.to_string()));
    }
}

fn word(word: Option<&String>) -> Option<String> {
    word.filter(|it| !it.is_empty()).cloned()
}

/// Adds nothing for an empty list. The lengths make the text unambiguous.
fn add_list(text: &mut String, name: &str, values: impl IntoIterator<Item = String>) {
    for value in values {
        text.push_str(&format!("{name} {} {value}\n", value.len()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bollard::models::ImageInspectRootFs;

    fn image(config: ImageConfig) -> ImageInspect {
        let layers = Some(vec!["sha256:01".to_owned(), "sha256:02".to_owned()]);
        ImageInspect {
            os: Some("linux".to_owned()),
            architecture: Some("arm64".to_owned()),
            root_fs: Some(ImageInspectRootFs {
                typ: "layers".to_owned(),
                layers,
            }),
            config: Some(config),
            ..ImageInspect::default()
        }
    }

    fn words(text: &str) -> Option<Vec<String>> {
        Some(text.split_whitespace().map(str::to_owned).collect())
    }

    #[test]
    fn the_version_does_not_depend_on_the_image_store() {
        let config = ImageConfig {
            cmd: words("run"),
            env: words("A=1 B=2"),
            ..Default::default()
        };
        let classic = ImageInspect {
            id: Some("sha256:0a".to_owned()),
            created: Some("2026-01-01T00:00:00Z".to_owned()),
            ..image(ImageConfig {
                entrypoint: words(""),
                user: Some(String::new()),
                exposed_ports: words("80/tcp 443/tcp"),
                labels: Some(
                    [("a", "1"), ("b", "2")]
                        .map(|(k, v)| (k.to_owned(), v.to_owned()))
                        .into(),
                ),
                healthcheck: Some(HealthConfig {
                    interval: Some(0),
                    ..HealthConfig::default()
                }),
                ..config.clone()
            })
        };
        let containerd = image(ImageConfig {
            exposed_ports: words("443/tcp 80/tcp"),
            labels: Some(
                [("b", "2"), ("a", "1")]
                    .map(|(k, v)| (k.to_owned(), v.to_owned()))
                    .into(),
            ),
            ..config.clone()
        });
        assert_eq!(version(&classic), version(&containerd));
    }

    #[test]
    fn the_version_depends_on_all_settings_for_containers() {
        let plain = version(&image(ImageConfig::default()));
        let changed = [
            image(ImageConfig {
                cmd: words("a"),
                ..Default::default()
            }),
            image(ImageConfig {
                entrypoint: words("a"),
                ..Default::default()
            }),
            image(ImageConfig {
                env: words("a"),
                ..Default::default()
            }),
            image(ImageConfig {
                stop_signal: Some("a".to_owned()),
                ..Default::default()
            }),
            ImageInspect {
                architecture: Some("arm".to_owned()),
                ..image(ImageConfig::default())
            },
            ImageInspect {
                root_fs: None,
                ..image(ImageConfig::default())
            },
        ];
        let mut versions: Vec<_> = changed.iter().map(version).chain([plain]).collect();
        versions.sort();
        versions.dedup();
        assert_eq!(versions.len(), changed.len() + 1);
    }
}
