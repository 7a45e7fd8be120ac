//! `--publish` of services: `8080:80/tcp`, or `published=8080,target=80,protocol=tcp,mode=host`.

use super::domains::{self, DomainFlag};
use super::options::{Options, any};
use super::{Invalid, choices::choice, headings};
use clap::Args;
use common::domains::Route;
use common::network::{EndpointMode, Port, PortMode, Protocol, Subnet};
use common::service::ServiceSpec;
use std::fmt;

/// Maximum number of ports in the range of one flag.
const RANGE_MAX: u16 = 1024;

/// The ports of one `--publish` flag; a port range is several ports.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Published(Vec<Port>);

#[derive(Debug, Args)]
#[command(next_help_heading = headings::NETWORKING)]
pub(crate) struct PublishFlags {
    /// Port to publish, such as 8080:80, 53:53/udp or published=80,target=80,mode=host. It bypasses
    /// the nodes' firewalls: limit its clients with published=80,target=80,allow-from=10.0.0.0/24
    #[arg(long = "publish", short, value_name = "PORT", value_parser = parse_publish)]
    ports: Vec<Published>,
    /// Domain to serve with HTTPS, and the container's port, such as blog.example.com:2368. Options
    /// follow after commas: allow=CLIENTS, basic-auth=SECRET, forward-auth=SERVICE:PORT/PATH,
    /// no-auth, hsts
    #[arg(long = "domain", value_name = "NAME[:PORT][/PATH]")]
    domains: Vec<DomainFlag>,
    #[command(flatten)]
    endpoint: EndpointFlags,
}

#[derive(Debug, Args)]
#[command(next_help_heading = headings::NETWORKING)]
pub(crate) struct PublishUpdateFlags {
    /// Port to publish, such as 8080:80
    #[arg(long = "publish-add", value_name = "PORT", value_parser = parse_publish)]
    ports_added: Vec<Published>,
    /// Container port to stop publishing, such as 80/tcp
    #[arg(long = "publish-rm", value_name = "TARGET[/PROTOCOL]", value_parser = parse_single)]
    ports_removed: Vec<Port>,
    /// Domain to serve, such as blog.example.com:2368,hsts; one that it has keeps its other options
    #[arg(long = "domain-add", value_name = "NAME[:PORT][/PATH]")]
    domains_added: Vec<DomainFlag>,
    /// Domain to stop serving
    #[arg(long = "domain-rm", value_name = "NAME[/PATH]")]
    domains_removed: Vec<Route>,
    #[command(flatten)]
    endpoint: EndpointFlags,
}

#[derive(Debug, Args)]
struct EndpointFlags {
    /// What DNS returns for the service name: vip (one virtual IP) or dnsrr (the IPs of all tasks)
    /// [default: vip]
    #[arg(long, value_name = "MODE", value_parser = choice(EndpointMode::VALUES))]
    endpoint_mode: Option<EndpointMode>,
}

impl EndpointFlags {
    fn apply(&self, spec: &mut ServiceSpec) {
        spec.endpoint = self.endpoint_mode.unwrap_or(spec.endpoint);
    }
}

impl PublishFlags {
    pub(super) fn apply(&self, spec: &mut ServiceSpec) {
        spec.ports = self.ports.iter().flat_map(|it| it.0.clone()).collect();
        domains::update(&mut spec.domains, &[], &self.domains);
        self.endpoint.apply(spec);
    }
}

impl PublishUpdateFlags {
    pub(super) fn apply(&self, spec: &mut ServiceSpec) {
        spec.ports
            .retain(|port| !self.ports_removed.iter().any(|it| is_selected(port, it)));
        for port in self.ports_added.iter().flat_map(|it| &it.0) {
            add_port(&mut spec.ports, port);
        }

        domains::update(
            &mut spec.domains,
            &self.domains_removed,
            &self.domains_added,
        );
        self.endpoint.apply(spec);
    }
}

/// A selection without a published port selects every port with its target and protocol.
fn is_selected(port: &Port, selection: &Port) -> bool {
    selection.target == port.target
        && selection.protocol == port.protocol
        && (selection.published.is_none() || selection.published == port.published)
}

/// New allowed sources replace the old ones. To remove the limit, the user removes the port first.
fn add_port(ports: &mut Vec<Port>, port: &Port) {
    // Only a Compose file can say whether a port answers on IPv6.
    let is_same = |old: &&mut Port| {
        let like_old = Port {
            allowed_sources: old.allowed_sources.clone(),
            ipv6: old.ipv6,
            ..port.clone()
        };
        **old == like_old
    };

    match ports.iter_mut().find(is_same) {
        Some(_) if port.allowed_sources.is_empty() => {}
        Some(old) => old.allowed_sources.clone_from(&port.allowed_sources),
        None => ports.push(port.clone()),
    }
}

fn parse_publish(text: &str) -> Result<Published, Invalid> {
    let ports = if text.contains('=') {
        parse_long_form(text)?
    } else {
        parse_short_form(text)?
    };
    Ok(Published(ports))
}

fn parse_single(text: &str) -> Result<Port, Invalid> {
    match &parse_publish(text)?.0[..] {
        [port] => Ok(port.clone()),
        _ => Err(Invalid::Expected("a single port")),
    }
}

fn parse_short_form(text: &str) -> Result<Vec<Port>, Invalid> {
    let (ports, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let protocol = parse_protocol(protocol).map_err(|problem| Invalid::OptionValue {
        key: "protocol".to_owned(),
        source: problem.into(),
    })?;

    let (published, target) = match ports.split(':').collect::<Vec<_>>()[..] {
        [target] | ["", target] => (None, target),
        [published, target] => (Some(published), target),
        _ => {
            return Err(Invalid::PortWithAddress(text.to_owned()));
        }
    };
    pair_up(published, target, protocol)
}

fn parse_long_form(text: &str) -> Result<Vec<Port>, Invalid> {
    let mut options = Options::parse(text)?;
    let published = options.take("published", any)?.filter(|it| !it.is_empty());
    let target = options.take("target", any)?;
    let protocol = options
        .take("protocol", parse_protocol)?
        .unwrap_or(Protocol::Tcp);
    let modes = choice(&[("host", PortMode::Host), ("ingress", PortMode::Ingress)]);
    let mode = options.take("mode", modes)?.unwrap_or(PortMode::Ingress);
    let allowed_sources = options.take_all("allow-from", Subnet::parse_subnet_or_address)?;
    options.finish("published, target, protocol, mode or allow-from")?;

    let Some(target) = target else {
        return Err(Invalid::NoTargetPort);
    };
    let ports = pair_up(published.as_deref(), &target, protocol)?;
    let complete = |port| Port {
        mode,
        allowed_sources: allowed_sources.clone(),
        ..port
    };
    Ok(ports.into_iter().map(complete).collect())
}

fn parse_protocol(text: &str) -> Result<Protocol, Invalid> {
    choice(Protocol::VALUES)(&text.to_ascii_lowercase())
}

/// Pairs each port of the target range with the port at the same position of the published range.
fn pair_up(
    published: Option<&str>,
    target: &str,
    protocol: Protocol,
) -> Result<Vec<Port>, Invalid> {
    let target = PortRange::parse(target)?;
    let published = published.map(PortRange::parse).transpose()?;

    if let Some(published) = published
        && published.count() != target.count()
    {
        return Err(Invalid::UnequalPortRanges {
            published: published.to_string(),
            target: target.to_string(),
        });
    }
    if target.count() > RANGE_MAX {
        return Err(Invalid::LongPortRange {
            range: target.to_string(),
            ports_max: RANGE_MAX,
        });
    }

    let port = |offset: u16| Port {
        target: target.first + offset,
        published: published.map(|it| it.first + offset),
        protocol,
        mode: PortMode::Ingress,
        host_ip: None,
        ipv6: false,
        allowed_sources: Vec::new(),
    };
    Ok((0..target.count()).map(port).collect())
}

/// Consecutive ports, including both ends. `first` is at least 1, so their number fits a `u16`.
#[derive(Clone, Copy)]
struct PortRange {
    first: u16,
    last: u16,
}

impl PortRange {
    /// Parses `80-89`, or a single port.
    fn parse(text: &str) -> Result<PortRange, Invalid> {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        match (first.parse::<u16>(), last.parse::<u16>()) {
            (Ok(first), Ok(last)) if 0 < first && first <= last => Ok(PortRange { first, last }),
            (_, _) => Err(Invalid::malformed(
                text,
                "a port from 1 to 65535: expected [PUBLISHED:]TARGET[/PROTOCOL] or \
                 published=PORT,target=PORT,…",
            )),
        }
    }

    fn count(self) -> u16 {
        self.last - self.first + 1
    }
}

impl fmt::Display for PortRange {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}-{}", self.first, self.last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn port(published: u16, target: u16) -> Port {
        Port {
            target,
            published: (published > 0).then_some(published),
            protocol: Protocol::Tcp,
            mode: PortMode::Ingress,
            host_ip: None,
            ipv6: false,
            allowed_sources: Vec::new(),
        }
    }

    #[test]
    fn short_and_long_forms() {
        let host = Port {
            mode: PortMode::Host,
            ..port(8080, 80)
        };
        let udp = Port {
            protocol: Protocol::Udp,
            ..port(53, 53)
        };
        let sources = ["10.0.0.0/8", "192.168.1.5/32"].map(|it| it.parse().unwrap());
        let limited = Port {
            allowed_sources: sources.into(),
            ..port(0, 80)
        };
        for (text, expected) in [
            (
                "target=80,allow-from=10.0.0.0/8,allow-from=192.168.1.5",
                vec![limited],
            ),
            ("8080:80", vec![port(8080, 80)]),
            ("80", vec![port(0, 80)]),
            ("53:53/UDP", vec![udp]),
            ("8080-8081:80-81", vec![port(8080, 80), port(8081, 81)]),
            ("published=8080,target=80", vec![port(8080, 80)]),
            (
                "target=80,published=8080,protocol=tcp,mode=host",
                vec![host],
            ),
            ("target=80,published=", vec![port(0, 80)]),
            ("65535:65535", vec![port(65535, 65535)]),
        ] {
            assert_eq!(parse_publish(text).unwrap(), Published(expected), "{text}");
        }
    }

    #[test]
    fn invalid_ports() {
        for (text, words) in [
            ("", "`` is not a port"),
            ("0:80", "`0` is not a port"),
            ("80:x", "`x` is not a port"),
            ("127.0.0.1:80:80", "contains an address"),
            ("80:80/icmp", "protocol: expected tcp, udp or sctp"),
            ("80-82:80-81", "differ in length"),
            ("1-2000", "the maximum of 1024 ports"),
            ("published=80", "target=PORT is missing"),
            ("target=80,mode=vip", "mode: expected host or ingress"),
            ("target=80,target=81", "`target` is given twice"),
            ("target=80,allow-from=", "allow-from: `` is not a subnet"),
            ("target=80,ip=1", "unknown option `ip`"),
        ] {
            let error = parse_publish(text).expect_err(text).to_string();
            assert!(error.contains(words), "{text}: {error}");
        }
        assert!(parse_single("80-81").is_err());
    }
}
