//! Reads the top-level networks, volumes, configs and secrets.

use super::fields::Fields;
use crate::model::{AddressPool, ConfigDefinition, Content, Network, Owner, Volume};
use crate::problem::{Fault, quote};
use crate::yaml::node::{Value, parse_bool};
use common::secret::Secret;
use common::service::placeholder::files::{TEMPLATE_DRIVER, TEMPLATE_LABEL};
use common::volume::VolumePolicy;
use std::net::IpAddr;
use std::path::PathBuf;

/// What becomes of keys such as `driver` beside `external: true`.
#[derive(Debug, Clone, Copy)]
enum ExternalSettings {
    /// Many files for Swarm repeat the driver of their network.
    Ignored,
    /// It would be unclear which data or content is meant.
    Refused,
}

pub(super) fn network(stack: &str, key: &str, fields: &Fields<'_>) -> Network {
    let ipam = fields.section("ipam");
    Network {
        owner: owner(stack, key, fields, ExternalSettings::Ignored),
        driver: fields.non_empty_text("driver"),
        driver_options: fields.pairs("driver_opts"),
        labels: fields.pairs("labels"),
        internal: fields.is_set("internal"),
        attachable: fields.is_set("attachable"),
        ipv4: fields.flag("enable_ipv4"),
        ipv6: fields.flag("enable_ipv6"),
        ipam_driver: ipam.non_empty_text("driver"),
        ipam_options: ipam.pairs("options"),
        pools: ipam.items("config").map(|it| pool(&it)).collect(),
    }
}

fn pool(fields: &Fields<'_>) -> AddressPool {
    let taken = fields
        .pairs("aux_addresses")
        .into_iter()
        .filter_map(|(name, text)| {
            let address = text.parse::<IpAddr>().map_err(|_| {
                let text = format!("{} is not an IP address", quote(&text));
                Fault::new(fields.at("aux_addresses"), text)
            });
            Some((name, fields.report.ok(address)?))
        });
    AddressPool {
        subnet: fields.parsed("subnet"),
        range: fields.parsed("ip_range"),
        gateway: fields.address("gateway"),
        taken: taken.collect(),
    }
}

pub(super) fn volume(stack: &str, key: &str, fields: &Fields<'_>) -> Volume {
    Volume {
        owner: owner(stack, key, fields, ExternalSettings::Refused),
        driver: fields.non_empty_text("driver"),
        driver_options: fields.pairs("driver_opts"),
        labels: fields.pairs("labels"),
        policy: fields.choice("x-volume-policy", VolumePolicy::VALUES),
        standby: super::mounts::standby(fields),
        is_excluded_from_backups: fields.flag("x-backup") == Some(false),
    }
}

pub(super) fn config(stack: &str, key: &str, fields: &Fields<'_>) -> Option<ConfigDefinition> {
    let owner = owner(stack, key, fields, ExternalSettings::Refused);
    let content = match &owner {
        Owner::External { .. } => None,
        Owner::Stack { .. } => Some(content(key, fields)?),
    };

    let mut labels = fields.pairs("labels");
    if fields
        .choice("template_driver", &[(TEMPLATE_DRIVER, ())])
        .is_some()
    {
        labels.insert(TEMPLATE_LABEL.to_owned(), TEMPLATE_DRIVER.to_owned());
    }

    Some(ConfigDefinition {
        owner,
        labels,
        content,
    })
}

/// Reads the content of a config or secret, which must have exactly one source.
fn content(key: &str, fields: &Fields<'_>) -> Option<Content> {
    let sources = ["file", "environment", "content"];
    let count = sources
        .iter()
        .filter(|it| fields.node(it).is_some())
        .count();

    // Compose ignores `x-generate`, so a source beside it must count here too.
    if count == 0 && fields.is_given("x-generate") {
        return fields.choice("x-generate", &[("password", Content::GeneratedPassword)]);
    }
    if count != 1 {
        let text = format!("{} needs exactly one source for its content", quote(key));
        let hint = "set `file`, `environment`, `content` or `external: true`";
        fields.report.error(Fault::new(fields.at, text).hint(hint));
        return None;
    }

    if let Some(path) = fields.non_empty_text("file") {
        return Some(Content::File(PathBuf::from(path)));
    }
    if let Some(content) = fields.text("content") {
        return Some(Content::Inline(Secret::new(content.into_bytes())));
    }

    let variable = fields.non_empty_text("environment")?;
    let at = fields.at("environment");
    let Some(value) = fields.sources.of(at).environment.get(&variable) else {
        let text = format!("variable {} is not set", quote(&variable));
        let hint = format!("it must hold the content of {}", quote(key));
        fields.report.error(Fault::new(at, text).hint(hint));
        return None;
    };

    let value = Secret::new(value.as_bytes().to_vec());
    Some(Content::Environment { variable, value })
}

/// Reads `external: true` with an optional `name: x`, or `external: {name: x}` in older files.
fn owner(stack: &str, key: &str, fields: &Fields<'_>, settings: ExternalSettings) -> Owner {
    let name = fields.non_empty_text("name");
    let (is_external, other_name) = match fields.node("external").map(|it| &it.value) {
        None => (Some(false), None),
        Some(Value::Text(text)) => (parse_bool(&text.text), None),
        Some(Value::Map(_)) => (
            Some(true),
            fields.section("external").non_empty_text("name"),
        ),
        Some(Value::Null | Value::List(_)) => (None, None),
    };

    if is_external.is_none() {
        let fault = Fault::new(fields.at("external"), "`external` must be true or false");
        fields.report.error(fault);
    }

    if is_external == Some(true) {
        check_external_keys(fields, settings);
        Owner::External {
            name: other_name.or(name).unwrap_or_else(|| key.to_owned()),
        }
    } else {
        Owner::Stack {
            name: name.unwrap_or_else(|| format!("{stack}_{key}")),
        }
    }
}

/// Reports the keys that configure an external resource. It already exists, so the stack cannot
/// configure it.
fn check_external_keys(fields: &Fields<'_>, settings: ExternalSettings) {
    for (key, at) in fields.keys() {
        if matches!(key, "external" | "name") || key.starts_with("x-") {
            continue;
        }

        match settings {
            ExternalSettings::Ignored => {
                let text = format!("{} is ignored with `external`", quote(key));
                let hint = "set it where the network is created";
                fields.report.warn(Fault::new(at, text).hint(hint));
            }
            ExternalSettings::Refused => {
                let text = format!("{} cannot be used with `external`", quote(key));
                let hint = "only `name` is allowed with `external`";
                fields.report.error(Fault::new(at, text).hint(hint));
            }
        }
    }
}
