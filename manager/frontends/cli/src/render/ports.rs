//! Published ports in Docker's table format.

use common::network::{Port, PortMode};

/// Formats the ports of one mode, and shows consecutive ports as a range:
/// `*:8000-8001->80-81/tcp, *:53->53/udp from 10.0.0.0/8`.
pub(super) fn format_ports(ports: &[Port], mode: PortMode) -> String {
    let mut ports: Vec<&Port> = ports.iter().filter(|it| it.mode == mode).collect();
    ports.sort_by_key(|it| (it.protocol, it.host_ip, it.published, it.target));
    let ranges = ports.chunk_by(|one, next| follows(one, next));
    ranges.map(range).collect::<Vec<_>>().join(", ")
}

fn follows(one: &Port, next: &Port) -> bool {
    let is_next_target = one.target.checked_add(1) == Some(next.target);
    let is_next = one
        .published
        .is_some_and(|it| it.checked_add(1) == next.published);
    let is_alike = one.protocol == next.protocol
        && one.host_ip == next.host_ip
        && one.allowed_sources == next.allowed_sources;
    is_next && is_next_target && is_alike
}

fn range(ports: &[&Port]) -> String {
    let [first, ..] = ports else {
        return String::new();
    };
    let last = ports.last().unwrap_or(first);

    let numbers = |first: u16, last: u16| {
        if first == last {
            first.to_string()
        } else {
            format!("{first}-{last}")
        }
    };
    let target = numbers(first.target, last.target);
    let protocol = first.protocol.as_str();
    let address = match first.host_ip {
        None => "*".to_owned(),
        Some(std::net::IpAddr::V4(ip)) => ip.to_string(),
        Some(std::net::IpAddr::V6(ip)) => format!("[{ip}]"),
    };
    let mapping = match first.published.zip(last.published) {
        Some((first, last)) => format!("{address}:{}->{target}/{protocol}", numbers(first, last)),
        // The published port is not yet assigned.
        None => format!("{target}/{protocol}"),
    };

    let sources: Vec<String> = first
        .allowed_sources
        .iter()
        .map(ToString::to_string)
        .collect();
    if sources.is_empty() {
        mapping
    } else {
        format!("{mapping} from {}", sources.join(" "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use common::network::Protocol;

    #[test]
    fn rows() {
        let port = |published: u16, target| Port {
            target,
            published: (published > 0).then_some(published),
            protocol: Protocol::Tcp,
            mode: PortMode::Ingress,
            host_ip: None,
            ipv6: false,
            allowed_sources: Vec::new(),
        };
        let udp = Port {
            protocol: Protocol::Udp,
            ..port(53, 53)
        };
        let host = Port {
            mode: PortMode::Host,
            ..port(9, 9)
        };
        let here = Port {
            host_ip: Some([127, 0, 0, 1].into()),
            ..port(82, 82)
        };
        let limited = Port {
            allowed_sources: vec!["10.0.0.0/8".parse().unwrap()],
            ..port(82, 82)
        };
        for (ports, expected) in [
            (
                vec![port(81, 81), limited],
                "*:81->81/tcp, *:82->82/tcp from 10.0.0.0/8",
            ),
            (vec![], ""),
            (vec![port(8000, 80)], "*:8000->80/tcp"),
            (
                vec![port(81, 81), udp.clone(), port(80, 80)],
                "*:80-81->80-81/tcp, *:53->53/udp",
            ),
            (
                vec![port(80, 80), port(81, 80)],
                "*:80->80/tcp, *:81->80/tcp",
            ),
            (
                vec![port(81, 81), here],
                "*:81->81/tcp, 127.0.0.1:82->82/tcp",
            ),
            (vec![port(0, 80), port(0, 81), host], "80/tcp, 81/tcp"),
            (vec![port(u16::MAX, u16::MAX)], "*:65535->65535/tcp"),
        ] {
            assert_eq!(format_ports(&ports, PortMode::Ingress), expected);
        }
    }
}
