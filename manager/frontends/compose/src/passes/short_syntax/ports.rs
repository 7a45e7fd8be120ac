//! Short syntax of ports: expands `127.0.0.1:8000-8001:80-81/tcp` to a list of single ports.

use crate::problem::{Fault, Report, quote};
use crate::source::Position;
use crate::yaml::node::{Entry, Value, YamlNode};

const EXPECTED: &str = "write [IP:][PUBLISHED:]TARGET[/tcp|udp|sctp] with ports from 1 to 65535 or \
                        ranges such as 8000-8010";
/// A service can have at most so many ports, because ranges expand to single ports.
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

/// Expands a port in the long syntax, which also accepts ranges.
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

/// The ports from `first` to `last`, including both. `first` is never above `last`.
#[derive(Clone, Copy)]
struct PortRange {
    first: u16,
    last: u16,
}

impl PortRange {
    fn count(self) -> u16 {
        // This cannot overflow, because port 0 is invalid.
        self.last - self.first + 1
    }
}

fn range(text: &str) -> Option<PortRange> {
    let number = |text: &str| {
        let is_digits = text.bytes().all(|it| it.is_ascii_digit());
        text.parse()
            .ok()
            .filter(|port: &u16| is_digits && *port > 0)
    };

    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let first = number(first)?;
    let last = number(last)?;
    (first <= last).then_some(PortRange { first, last })
}

/// Copies a port for each number in the ranges.
fn map_ports(
    port: YamlNode,
    target: PortRange,
    published: Option<PortRange>,
) -> Result<Vec<YamlNode>, Fault> {
    let at = port.at;
    if let Some(published) = published
        && published.count() != target.count()
    {
        let text = format!(
            "the published range has {} ports, but the container range has {}",
            published.count(),
            target.count()
        );
        return Err(Fault::new(at, text).hint("both ranges must have the same length"));
    }

    let entry = |number: u16| Entry {
        at,
        node: YamlNode::plain(at, number.to_string()),
    };
    let copy = |offset: u16| {
        let mut port = port.clone();
        if let Some(map) = port.as_map_mut() {
            map.insert("target".to_owned(), entry(target.first + offset));
            if let Some(published) = published {
                map.insert("published".to_owned(), entry(published.first + offset));
            }
        }
        port
    };

    // One port above the limit is enough for the caller to report it.
    Ok((0..target.count()).take(PORTS_MAX + 1).map(copy).collect())
}
