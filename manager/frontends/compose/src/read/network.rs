//! Networks, links, ports and extra hosts of a service.

use super::fields::Fields;
use super::invalid_value::InvalidValue;
use crate::model::{Link, ServiceNetwork};
use crate::problem::{Fault, quote};
use common::network::{Attachment, ExposedPort, Port, PortMode, Protocol, Subnet};

pub(super) fn network(fields: &Fields<'_>) -> ServiceNetwork {
    let mut networks = fields.each("networks", |_, it| Some(attachment(it)));
    let links = fields.parsed_list("links", parse_link);
    let at = fields.at("network_mode");
    let standalone = match fields.non_empty_text("network_mode").as_deref() {
        // The stack's default network does all that the engine's bridge would do.
        None | Some("default" | "bridge") => None,
        Some("host") => Some(ServiceNetwork::Host),
        Some("none") => Some(ServiceNetwork::None),
        Some(mode) if mode.starts_with("service:") => {
            let owner = mode.trim_start_matches("service:");
            Some(ServiceNetwork::Service(owner.to_owned()))
        }
        Some(mode) if mode.starts_with("container:") => {
            let name = mode.trim_start_matches("container:");
            let text = format!(
                "no service of this project has the `container_name` {}",
                quote(name)
            );
            let hint = "for a service of another stack, write `service:STACK_SERVICE`";
            fields.report.error(Fault::new(at, text).hint(hint));
            None
        }
        Some(other) => {
            let text = format!("unknown `network_mode` {}", quote(other));
            let hint = "use `host`, `none` or `service:NAME`, or name the network under `networks`";
            fields.report.error(Fault::new(at, text).hint(hint));
            None
        }
    };

    if standalone.is_some() && !networks.is_empty() {
        let text = "`network_mode` and `networks` cannot be used together";
        fields
            .report
            .error(Fault::new(at, text).hint("remove one of them"));
    }

    if networks.is_empty() {
        networks.insert("default".to_owned(), Attachment::default());
    }

    standalone.unwrap_or(ServiceNetwork::Attached { networks, links })
}

fn attachment(fields: &Fields<'_>) -> Attachment {
    Attachment {
        aliases: fields.texts("aliases"),
        ipv4_address: fields.address("ipv4_address"),
        priority: fields.number("priority").unwrap_or(0),
        ..Attachment::default()
    }
}

fn parse_link(text: &str) -> Result<Link, InvalidValue> {
    let (service, alias) = text.split_once(':').unwrap_or((text, text));
    if service.is_empty() || alias.is_empty() {
        return Err(InvalidValue::Link(text.to_owned()));
    }

    Ok(Link {
        service: service.to_owned(),
        alias: alias.to_owned(),
    })
}

pub(super) fn port(fields: &Fields<'_>) -> Option<Port> {
    if fields.node("target").is_none() {
        fields.error("a port needs a `target`, the port in the container");
        return None;
    }

    let number = |key| {
        let port: u16 = fields.number(key)?;
        fields.value(key, "a port from 1 to 65535", |_| {
            (port > 0).then_some(port)
        })
    };

    // Docker treats an empty published port as a missing one.
    let published = fields
        .node("published")
        .filter(|it| it.as_text() != Some(""));
    let mut port = Port {
        target: number("target")?,
        published: published.and_then(|_| number("published")),
        protocol: fields
            .value("protocol", "one of tcp, udp, sctp", parse_protocol)
            .unwrap_or(Protocol::Tcp),
        mode: fields
            .choice("mode", PortMode::VALUES)
            .unwrap_or(PortMode::Ingress),
        host_ip: fields.address("host_ip"),
        ipv6: false,
        allowed_sources: allowed_sources(fields),
    };

    // A port bound to one IP address, such as 127.0.0.1, must not be open on every node.
    if let Some(address) = port.restricting_address()
        && port.mode == PortMode::Ingress
    {
        let text = format!(
            "the port on {address} is published with `mode: host`, only on nodes that run the \
             service"
        );
        let hint = if address.is_loopback() {
            "to reach it from another machine, use an SSH tunnel to that node"
        } else if address.is_unspecified() {
            "without an address, it answers on IPv4 and IPv6 on every node"
        } else {
            "choose the node that has this address with a constraint"
        };
        fields
            .report
            .warn(Fault::new(fields.at("host_ip"), text).hint(hint));
        port.mode = PortMode::Host;
    }

    port.ipv6 = port.mode == PortMode::Ingress && port.host_ip.is_none();
    Some(port)
}

fn allowed_sources(fields: &Fields<'_>) -> Vec<Subnet> {
    const KEY: &str = "x-allow-from";

    // An empty list reads as if it closed the port.
    if fields.is_empty(KEY) {
        let fault = Fault::new(fields.at(KEY), format!("`{KEY}` is empty"));
        fields
            .report
            .error(fault.hint("list the subnets, or remove the key to allow all clients"));
    }

    fields.parsed_list(KEY, Subnet::parse_subnet_or_address)
}

/// Parses `80` or `80-90/udp`.
pub(super) fn parse_exposed_port(text: &str) -> Result<ExposedPort, InvalidValue> {
    let (ports, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let (first, last) = ports.split_once('-').unwrap_or((ports, ports));
    let protocol = parse_protocol(protocol);
    match (first.parse::<u16>(), last.parse::<u16>(), protocol) {
        (Ok(first), Ok(last), Some(protocol)) if 0 < first && first <= last => Ok(ExposedPort {
            first,
            last,
            protocol,
        }),
        (_, _, _) => Err(InvalidValue::ExposedPort(text.to_owned())),
    }
}

fn parse_protocol(text: &str) -> Option<Protocol> {
    let mut known = Protocol::VALUES.iter();
    let (_, protocol) = known.find(|(name, _)| name.eq_ignore_ascii_case(text))?;
    Some(*protocol)
}
