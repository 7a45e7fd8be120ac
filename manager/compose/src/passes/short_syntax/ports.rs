//! Short syntax of ports: expands `127.0.0.1:8000-8001:80-81/tcp` to a list of single ports.

use crate::problem::{Fault, Report, quote};
use crate::source::Position;
use crate::yaml::node::{Entry, Value, YamlNode};

const EXPECTED: &str = "write [IP:][PUBLISHED:]TARGET[/tcp|udp|sctp] with ports from 1 to 65535 or \
                        ranges such as 8000-8010";
/// Limit per service, because ranges expand to single ports.
const PORTS_MAX: usize = 1024;

pub(super) fn expand(node: &mut YamlNode, report: &Report) {
    let Value::List(list) = &mut node.value else {
        return;
    };
    let mut ports = Vec::new();
    for item in std::mem::take(list) {
        let found = match &item.value {
            Value::Text(text) => short(item.at, &text.text),
            Value::Map(_) => long(item.clone()),
            Value::Null | Value::List(_) => {
                let text = format!("expected a port, not {}", item.kind());
                Err(Fault::new(item.at, text).hint(EXPECTED))
            }
        };
        match found {
            Ok(found) if ports.len() + found.len() > PORTS_MAX => {
                let text = format!("the service publishes more than {PORTS_MAX} ports");
                report.error(Fault::new(item.at, text));
                break;
            }
            Ok(found) => ports.extend(found.into_iter().map(|it| YamlNode {
                merge_mode: item.merge_mode,
                ..it
            })),
            Err(fault) => report.error(fault),
        }
    }
    *list = ports;
}

fn short(at: Position, text: &str) -> Result<Vec<YamlNode>, Fault> {
    let invalid =
        || Fault::new(at, format!("{} is not a valid port mapping", quote(text))).hint(EXPECTED);
    let (ports, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    if !matches!(
        protocol.to_ascii_lowercase().as_str(),
        "tcp" | "udp" | "sctp"
    ) {
        return Err(invalid());
    }
    let (left, target) = match ports.rsplit_once(':') {
        Some((left, target)) => (Some(left), target),
        None => (None, ports),
    };
    let (address, published) = match left.map(|left| (left, left.rsplit_once(':'))) {
        None => (None, ""),
        Some((_, Some((address, published)))) => {
            (Some(address.trim_matches(['[', ']'])), published)
        }
        // `127.0.0.1:80` is an IP address and a target port, without a published port.
        Some((left, None)) if left.contains('.') => (Some(left), ""),
        Some((left, None)) => (None, left),
    };
    let target = range(target).ok_or_else(invalid)?;
    let published = match published {
        "" => None,
        given => Some(range(given).ok_or_else(invalid)?),
    };
    let mut base = vec![(
        "protocol",
        YamlNode::quoted(at, protocol.to_ascii_lowercase()),
    )];
    if let Some(address) = address.filter(|it| !it.is_empty()) {
        address.parse::<std::net::IpAddr>().map_err(|_| invalid())?;
        base.push(("host_ip", YamlNode::quoted(at, address)));
    }
    map_ports(YamlNode::map_of(at, base), target, published)
}

/// The long syntax also accepts port ranges.
fn long(item: YamlNode) -> Result<Vec<YamlNode>, Fault> {
    let (Some(published), Some(target)) = (item.text_at("published"), item.text_at("target"))
    else {
        return Ok(vec![item]);
    };
    if !published.contains('-') && !target.contains('-') {
        return Ok(vec![item]);
    }
    let (Some(target), Some(ports)) = (range(target), range(published)) else {
        let text = format!("{} is not a valid port or port range", quote(published));
        return Err(Fault::new(item.at, text).hint(EXPECTED));
    };
    map_ports(item, target, Some(ports))
}

fn range(text: &str) -> Option<(u16, u16)> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let number = |text: &str| {
        let digits = !text.is_empty() && text.bytes().all(|it| it.is_ascii_digit());
        text.parse().ok().filter(|port: &u16| digits && *port > 0)
    };
    let (first, last) = (number(first)?, number(last)?);
    (first <= last).then_some((first, last))
}

/// Copies a port for each number in the ranges.
fn map_ports(
    port: YamlNode,
    target: (u16, u16),
    published: Option<(u16, u16)>,
) -> Result<Vec<YamlNode>, Fault> {
    let at = port.at;
    let count = target.1 - target.0;
    if let Some((first, last)) = published
        && last - first != count
    {
        let text = format!(
            "the published range has {} ports, but the container range has {}",
            u32::from(last - first) + 1,
            u32::from(count) + 1
        );
        return Err(Fault::new(at, text).hint("both ranges must have the same length"));
    }
    let one = |offset: u16| {
        let mut port = port.clone();
        let numbers = [("target", Some(target)), ("published", published)];
        for (key, range) in numbers {
            if let (Some(map), Some((first, _))) = (port.as_map_mut(), range) {
                let node = YamlNode::plain(at, (first + offset).to_string());
                map.insert(key.to_owned(), Entry { at, node });
            }
        }
        port
    };
    Ok((0..=count).take(PORTS_MAX + 1).map(one).collect())
}
