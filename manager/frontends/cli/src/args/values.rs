//! Composite flag values such as `--host NAME:ADDRESS` and `--ulimit NAME=SOFT:HARD`.

use super::Invalid;
use common::container::{Device, HostAddress, Ulimit};
use common::service::update::Ratio;

/// Parses `NAME=VALUE`.
pub(super) fn parse_pair<T>(
    text: &str,
    value: impl FnOnce(&str) -> Option<T>,
) -> Option<(String, T)> {
    let (name, text) = text.split_once('=').filter(|(name, _)| !name.is_empty())?;
    Some((name.to_owned(), value(text)?))
}

/// One address of a host name.
pub(super) type Host = (String, HostAddress);

/// Parses `NAME:ADDRESS`. It splits at the first colon, because an IPv6 address contains more.
pub(super) fn parse_host(text: &str) -> Result<Host, Invalid> {
    let is_name = |it: &str| !it.is_empty() && !it.contains(char::is_whitespace);

    if let Some((name, address)) = text.split_once([':', '='])
        && is_name(name)
        && let Some(address) = parse_host_address(address)
    {
        return Ok((name.to_owned(), address));
    }
    Err(Invalid::malformed(
        text,
        "NAME:ADDRESS or NAME:host-gateway",
    ))
}

fn parse_host_address(text: &str) -> Option<HostAddress> {
    if text == "host-gateway" {
        return Some(HostAddress::HostGateway);
    }
    let bare = text
        .strip_prefix('[')
        .and_then(|it| it.strip_suffix(']'))
        .unwrap_or(text);
    bare.parse().ok().map(HostAddress::Ip)
}

/// The address of a host name to remove. `None` means all of its addresses.
pub(super) type HostPattern = (String, Option<HostAddress>);

pub(super) fn parse_host_pattern(text: &str) -> Result<HostPattern, Invalid> {
    if !text.is_empty() && !text.contains([':', '=']) {
        return Ok((text.to_owned(), None));
    }
    parse_host(text).map(|(name, address)| (name, Some(address)))
}

pub(super) type NamedUlimit = (String, Ulimit);

/// Parses `nofile=1024:2048`. A single number is both the soft and the hard limit.
pub(super) fn parse_ulimit(text: &str) -> Result<NamedUlimit, Invalid> {
    let limits = |it: &str| {
        let (soft, hard) = it.split_once(':').unwrap_or((it, it));
        Some(Ulimit {
            soft: soft.parse().ok()?,
            hard: hard.parse().ok()?,
        })
    };
    parse_pair(text, limits)
        .ok_or_else(|| Invalid::malformed(text, "NAME=SOFT[:HARD] such as nofile=1024:2048"))
}

pub(super) fn parse_sysctl(text: &str) -> Result<(String, String), Invalid> {
    parse_pair(text, |it| Some(it.to_owned()))
        .ok_or_else(|| Invalid::malformed(text, "NAME=VALUE such as net.core.somaxconn=1024"))
}

pub(super) fn parse_generic(text: &str) -> Result<(String, u64), Invalid> {
    parse_pair(text, |it| it.parse().ok())
        .ok_or_else(|| Invalid::malformed(text, "KIND=NUMBER such as gpu=2"))
}

/// Parses `/dev/a`, `/dev/a:/dev/b`, `/dev/a:rw` or `/dev/a:/dev/b:rw`.
pub(super) fn parse_device(text: &str) -> Result<Device, Invalid> {
    let malformed = || Invalid::malformed(text, "/dev/ON_NODE[:/dev/IN_CONTAINER][:rwm]");
    let is_permissions = |part: &str| !part.is_empty() && part.chars().all(|it| "rwm".contains(it));
    let device = |source: &str, target: &str, permissions: &str| Device {
        source: source.to_owned(),
        target: target.to_owned(),
        permissions: permissions.to_owned(),
    };

    let parts: Vec<&str> = text.split(':').collect();
    let device = match parts[..] {
        [source] => device(source, source, "rwm"),
        [source, permissions] if is_permissions(permissions) => device(source, source, permissions),
        [source, target] => device(source, target, "rwm"),
        [source, target, permissions] if is_permissions(permissions) => {
            device(source, target, permissions)
        }
        _ => return Err(malformed()),
    };

    if !device.source.starts_with('/') || !device.target.starts_with('/') {
        return Err(malformed());
    }
    Ok(device)
}

/// Parses `spread=node.labels.zone`, and returns the label.
pub(super) fn parse_preference(text: &str) -> Result<String, Invalid> {
    let label = text.strip_prefix("spread=").unwrap_or_default();
    let name = label
        .strip_prefix("node.labels.")
        .or(label.strip_prefix("engine.labels."));
    if name.is_none_or(str::is_empty) {
        return Err(Invalid::malformed(
            text,
            "spread=node.labels.NAME or spread=engine.labels.NAME",
        ));
    }
    Ok(label.to_owned())
}

pub(super) fn parse_ratio(text: &str) -> Result<Ratio, Invalid> {
    let share = text.parse().ok().and_then(Ratio::from_share);
    share.ok_or_else(|| Invalid::malformed(text, "a ratio from 0 to 1 such as 0.25"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fmt::Debug;

    fn check<T: Debug>(parse: fn(&str) -> Result<T, Invalid>, good: &[(&str, &str)], bad: &[&str]) {
        for (text, expected) in good {
            assert_eq!(
                format!("{:?}", parse(text).expect(text)),
                *expected,
                "{text}"
            );
        }
        for text in bad {
            let error = parse(text).expect_err(text).to_string();
            assert!(error.starts_with(&format!("`{text}` is not ")), "{error}");
        }
    }

    #[test]
    fn hosts() {
        check(
            parse_host,
            &[
                ("db:10.0.0.1", r#"("db", Ip(10.0.0.1))"#),
                ("db:[fe80::1]", r#"("db", Ip(fe80::1))"#),
                ("db:fe80::1", r#"("db", Ip(fe80::1))"#),
                ("db=10.0.0.1", r#"("db", Ip(10.0.0.1))"#),
                ("host:host-gateway", r#"("host", HostGateway)"#),
            ],
            &[
                "",
                "db",
                "db:",
                ":10.0.0.1",
                "d b:10.0.0.1",
                "db:10.0.0",
                "db:other",
            ],
        );
        check(
            parse_host_pattern,
            &[
                ("db", r#"("db", None)"#),
                ("db:10.0.0.1", r#"("db", Some(Ip(10.0.0.1)))"#),
            ],
            &["", "db:x"],
        );
    }

    #[test]
    fn limits_and_settings() {
        check(
            parse_ulimit,
            &[
                ("nofile=1:2", r#"("nofile", Ulimit { soft: 1, hard: 2 })"#),
                ("nproc=3", r#"("nproc", Ulimit { soft: 3, hard: 3 })"#),
                ("core=-1:-1", r#"("core", Ulimit { soft: -1, hard: -1 })"#),
            ],
            &["", "nofile", "nofile=", "=1", "nofile=1:", "nofile=1:2:3"],
        );
        check(
            parse_sysctl,
            &[("a.b=c=d", r#"("a.b", "c=d")"#)],
            &["", "a.b", "=c"],
        );
        check(
            parse_ratio,
            &[("0", "Ratio(0)"), ("0.25", "Ratio(250000)")],
            &["", "2", "-1", "x"],
        );
    }

    #[test]
    fn devices() {
        let device = |source: &str, target: &str, permissions: &str| {
            format!(
                "Device {{ source: {source:?}, target: {target:?}, permissions: {permissions:?} }}"
            )
        };
        check(
            parse_device,
            &[
                ("/dev/a", device("/dev/a", "/dev/a", "rwm").as_str()),
                ("/dev/a:/dev/b", device("/dev/a", "/dev/b", "rwm").as_str()),
                ("/dev/a:r", device("/dev/a", "/dev/a", "r").as_str()),
                (
                    "/dev/a:/dev/b:rw",
                    device("/dev/a", "/dev/b", "rw").as_str(),
                ),
            ],
            &[
                "",
                "a",
                "/dev/a:x",
                "/dev/a:/dev/b:x",
                "/dev/a:/dev/b:r:w",
                ":/dev/b",
            ],
        );
    }

    #[test]
    fn preferences() {
        check(
            parse_preference,
            &[("spread=node.labels.zone", r#""node.labels.zone""#)],
            &[
                "",
                "spread",
                "spread=zone",
                "spread=node.labels.",
                "pack=node.labels.zone",
            ],
        );
    }
}
