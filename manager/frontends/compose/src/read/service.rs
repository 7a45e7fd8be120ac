//! Reads one service.

use super::fields::Fields;
use super::{autoscaling, deploy, domains, mounts, network, options, schedule};
use crate::model::{Build, ConfigRef, Dependency, Service};
use crate::problem::{Fault, quote};
use crate::yaml::node::YamlNode;
use common::container::{ContainerSpec, Device, HealthCheck, Logging, Probe, ProbeCommand, Ulimit};

use common::image::ImageRef;
use common::network::EndpointMode;
use common::service::{DependencyCondition, OnUnhealthy};
use std::path::PathBuf;

pub(super) fn service(name: &str, fields: &Fields<'_>) -> Option<Service> {
    if let Err(bad) = name.parse::<common::Name>() {
        fields.error(format!(
            "{} is not a valid service name: {}",
            quote(name),
            bad.reason
        ));
    }

    let image: Option<ImageRef> = fields.parsed("image");
    let lacks_image = fields
        .node("image")
        .is_none_or(|it| it.as_text() == Some(""));

    if lacks_image {
        fields.error(format!("service {} has no `image`", quote(name)));
    }

    // The profiles are only validated here: `select` has already applied them.
    fields.texts("profiles");
    // A valid `volumes_from` is gone by now.
    fields.texts("volumes_from");

    // All keys are read even if the image is missing, to report all errors at once.
    let has_image = image.is_some();
    let placeholder = || "none".parse().expect("`none` is an image reference");
    let container = container(image.unwrap_or_else(placeholder), fields);

    let deploy = fields.section("deploy");
    let mode = deploy::mode(fields, &deploy);

    let service = Service {
        task: deploy::task(fields, &deploy, mode, container),
        mode,
        labels: deploy.pairs("labels"),
        endpoint: deploy
            .choice("endpoint_mode", EndpointMode::VALUES)
            .unwrap_or_default(),
        update: deploy::update(&deploy.section("update_config")),
        rollback: deploy::update(&deploy.section("rollback_config")),
        at_most_one: fields.flag("x-at-most-one"),
        on_unhealthy: fields
            .choice("x-on-unhealthy", OnUnhealthy::VALUES)
            .unwrap_or(OnUnhealthy::Keep),
        domains: domains::routes(fields),
        no_rebalance: fields.is_set("x-no-rebalance"),
        autoscale: fields
            .object("x-scale")
            .and_then(|it| autoscaling::autoscale(&it)),
        schedule: fields
            .object("x-schedule")
            .and_then(|it| schedule::schedule(&it)),
        before_update: fields
            .command("x-before-update")
            .filter(|it| !it.is_empty()),
        container_name: fields.non_empty_text("container_name"),
        depends_on: fields.each("depends_on", |_, it| Some(dependency(it))),
        network: network::network(fields),
        ports: fields
            .items("ports")
            .filter_map(|it| network::port(&it))
            .collect(),
        expose: fields.parsed_list("expose", network::parse_exposed_port),
        mounts: mounts::mounts(fields),
        configs: config_refs(fields, "configs"),
        secrets: config_refs(fields, "secrets"),
        build: fields.object("build").and_then(|it| build(fields, &it)),
    };

    has_image.then_some(service)
}

fn build(service: &Fields<'_>, fields: &Fields<'_>) -> Option<Build> {
    let dockerfile_inline = fields.non_empty_text("dockerfile_inline");
    let context = fields.non_empty_text("context").map(PathBuf::from);
    if context.is_none() {
        fields.error("`build` needs a `context`");
    }

    Some(Build {
        context: context?,
        dockerfile: fields.non_empty_text("dockerfile").map(PathBuf::from),
        dockerfile_inline,
        args: fields.pairs("args"),
        target: fields.non_empty_text("target"),
        labels: fields.pairs("labels"),
        platforms: fields.parsed_list("platforms", str::parse),
        tags: fields.parsed_list("tags", str::parse),
        network: fields.non_empty_text("network"),
        secrets: config_refs(fields, "secrets"),
        no_cache: fields.is_set("no_cache"),
        pull: fields.is_set("pull"),
        is_always_due: service.text("pull_policy").as_deref() == Some("build"),
    })
}

fn container(image: ImageRef, fields: &Fields<'_>) -> ContainerSpec {
    let mut container = ContainerSpec::of_image(image);
    options::read(fields, &mut container);
    container.health = fields.object("healthcheck").map(|it| health(&it));
    container.logging = fields.object("logging").map(|it| Logging {
        driver: it.non_empty_text("driver"),
        options: it.pairs("options"),
    });
    container.kernel.devices = fields
        .items("devices")
        .filter_map(|it| device(&it))
        .collect();
    container.kernel.ulimits = fields.each("ulimits", ulimit);
    container
}

fn health(fields: &Fields<'_>) -> HealthCheck {
    let words = match fields.node("test").and_then(YamlNode::as_text) {
        Some(line) => vec!["CMD-SHELL".to_owned(), line.to_owned()],
        None => fields.texts("test"),
    };
    let test = match words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        // Without a test, the image's test is used.
        [] | ["NONE"] => None,
        ["CMD", _, ..] => Some(ProbeCommand::Exec(words[1..].to_vec())),
        ["CMD-SHELL", line] => Some(ProbeCommand::Shell(line.to_owned())),
        ["CMD-SHELL", line, _, ..] => {
            let text = format!(
                "the shell runs only {}, without the words after it",
                quote(line)
            );
            let hint = "write the whole command as one item, or use CMD";
            fields
                .report
                .warn(Fault::new(fields.at("test"), text).hint(hint));

            Some(ProbeCommand::shell_with_arguments(&words[1..]))
        }
        _ => {
            let text = "`test` must start with CMD, CMD-SHELL or NONE";
            let hint = "for example [\"CMD-SHELL\", \"curl -f localhost\"]";
            fields
                .report
                .error(Fault::new(fields.at("test"), text).hint(hint));
            None
        }
    };

    let probe = Probe {
        test,
        interval: fields.duration("interval"),
        timeout: fields.duration("timeout"),
        retries: fields.number("retries"),
        start_period: fields.duration("start_period"),
        start_interval: fields.duration("start_interval"),
    };

    let is_off = fields.is_set("disable") || words == ["NONE"];
    if is_off {
        HealthCheck::Disabled
    } else {
        HealthCheck::Enabled(probe)
    }
}

fn device(fields: &Fields<'_>) -> Option<Device> {
    let Some(source) = fields.non_empty_text("source") else {
        fields.error("a device needs a `source`");
        return None;
    };

    if !source.starts_with('/') {
        let hint = if is_cdi_name(&source) {
            "request a CDI device under `deploy.resources.reservations.devices`: {driver: cdi, \
             device_ids: [NAME], capabilities: [cdi]}"
        } else {
            "write the absolute path, for example /dev/ttyUSB0"
        };
        let text = format!("{} is not a device path", quote(&source));
        fields.report.error(Fault::new(fields.at, text).hint(hint));
        return None;
    }

    Some(Device {
        target: fields
            .non_empty_text("target")
            .unwrap_or_else(|| source.clone()),
        source,
        permissions: fields
            .non_empty_text("permissions")
            .unwrap_or_else(|| "rwm".to_owned()),
    })
}

/// Returns whether the source is a Container Device Interface name, like `vendor.com/class=name`.
fn is_cdi_name(source: &str) -> bool {
    source
        .split_once('/')
        .is_some_and(|(vendor, rest)| !vendor.is_empty() && rest.contains('='))
}

fn ulimit(name: &str, fields: &Fields<'_>) -> Option<Ulimit> {
    if fields.node("soft").is_none() || fields.node("hard").is_none() {
        fields.error(format!(
            "ulimit {} needs a `soft` and a `hard` limit",
            quote(name)
        ));
    }

    let soft = fields.number("soft");
    let hard = fields.number("hard");
    Some(Ulimit {
        soft: soft?,
        hard: hard?,
    })
}

fn dependency(fields: &Fields<'_>) -> Dependency {
    let condition = fields.choice("condition", DependencyCondition::VALUES);
    Dependency {
        condition: condition.unwrap_or(DependencyCondition::Started),
        required: fields.flag("required").unwrap_or(true),
    }
}

fn config_refs(fields: &Fields<'_>, key: &'static str) -> Vec<ConfigRef> {
    fields
        .items(key)
        .filter_map(|it| config_ref(&it, key))
        .collect()
}

fn config_ref(fields: &Fields<'_>, key: &'static str) -> Option<ConfigRef> {
    if fields.node("source").is_none() {
        fields.error(format!("an item of `{key}` needs a `source`"));
    }

    let source = fields.non_empty_text("source")?;
    // Configs are mounted at `/`. A secret's relative path starts at `/run/secrets`.
    let default = if key == "configs" {
        format!("/{source}")
    } else {
        source.clone()
    };

    Some(ConfigRef {
        target: fields.non_empty_text("target").unwrap_or(default),
        source,
        uid: fields.non_empty_text("uid"),
        gid: fields.non_empty_text("gid"),
        mode: fields.mode("mode"),
    })
}
