//! Output of `netcheck`: a row for each pair of nodes, and a remedy for each blocked connection.

use super::ports::format_ports;
use super::{json_lines, table};
use crate::args::format::Format;
use common::network::{Port, PortMode, ports};
use common::service::Service;
use proto::v1;
use proto::v1::NetworkReport;
use proto::v1::network_report::PeerCheck;
use proto::v1::network_report::peer_check::Watch;
use serde_json::json;

pub(crate) fn connectivity(
    answer: &v1::CheckNetworksResponse,
    format: Format,
    with_added: bool,
) -> String {
    match format {
        Format::Json => json_lines(answer.reports.iter().map(object)),
        Format::Table if with_added => pairs_table(answer) + &added_by_skep(answer),
        Format::Table => pairs_table(answer),
    }
}

fn pairs_table(answer: &v1::CheckNetworksResponse) -> String {
    let header = [
        "FROM",
        "TO",
        "HEARTBEATS",
        "TUNNEL",
        "FULL-SIZE PACKETS",
        "ENCRYPTED TUNNEL",
    ];

    let mut rows = vec![header.map(str::to_owned).to_vec()];
    for from in &answer.reports {
        rows.extend(from.peers.iter().map(|to| row(answer, from, to)));
    }
    table(rows.into_iter())
}

fn added_by_skep(answer: &v1::CheckNetworksResponse) -> String {
    let mut text = String::new();
    for report in &answer.reports {
        text += &format!("\nAdded by skep on {}:\n", report.node_name);
        for added in &report.added {
            text += &format!("  {added}\n");
        }
    }
    text
}

fn row(answer: &v1::CheckNetworksResponse, from: &NetworkReport, to: &PeerCheck) -> Vec<String> {
    let heartbeats = match to.watch() {
        Watch::Heard => "received",
        Watch::Silent => "MISSING",
        Watch::OfOthers | Watch::Unspecified => "other nodes",
    };
    let round_trip = |micros: Option<u32>, is_used| match micros {
        Some(micros) => format!("{:.1} ms", f64::from(micros) / 1e3),
        None if is_used => "BLOCKED".to_owned(),
        None => "not used".to_owned(),
    };
    let full_size = match (to.tunnel_micros, to.has_full_size) {
        (Some(_), true) => "ok",
        (Some(_), false) => "LOST",
        (None, _) => "",
    };

    // A node only has a tunnel if one of its networks needs it.
    let peer = answer.reports.iter().find(|it| it.node == to.node);
    let has_tunnel = from.has_tunnel && peer.is_some_and(|it| it.has_tunnel);
    let has_encrypted = from.has_encrypted_tunnel && peer.is_some_and(|it| it.has_encrypted_tunnel);
    let tunnel = round_trip(to.tunnel_micros, has_tunnel);
    let encrypted = round_trip(to.encrypted_micros, has_encrypted);

    vec![
        from.node_name.clone(),
        to.node_name.clone(),
        heartbeats.to_owned(),
        tunnel,
        full_size.to_owned(),
        encrypted,
    ]
}

fn object(report: &NetworkReport) -> serde_json::Value {
    let peers: Vec<_> = report.peers.iter().map(peer_object).collect();
    let managers: Vec<_> = report
        .managers
        .iter()
        .map(|it| json!({ "Address": it.address, "Trouble": it.trouble }))
        .collect();

    json!({
        "Node": report.node_name,
        "Address": report.address,
        "Trouble": report.trouble,
        "Others": peers,
        "Managers": managers,
        "Added": report.added,
    })
}

fn peer_object(peer: &PeerCheck) -> serde_json::Value {
    let watch = match peer.watch() {
        Watch::Heard => "heard",
        Watch::Silent => "silent",
        Watch::OfOthers | Watch::Unspecified => "others",
    };
    json!({
        "Node": peer.node_name,
        "Watch": watch,
        "TunnelMicros": peer.tunnel_micros,
        "FullPackets": peer.has_full_size,
        "SealedMicros": peer.encrypted_micros,
    })
}

/// Returns a note about the published ports that all clients can reach, if there are any.
pub(crate) fn open_ports<'a>(services: impl Iterator<Item = &'a Service>) -> Option<String> {
    let is_open = |port: &Port| {
        port.allowed_sources.is_empty() && !port.host_ip.is_some_and(|it| it.is_loopback())
    };

    let mut rows = Vec::new();
    for service in services {
        let open: Vec<Port> = service.ports().into_iter().filter(is_open).collect();
        for (mode, nodes) in [
            (PortMode::Ingress, "all nodes"),
            (PortMode::Host, "its nodes"),
        ] {
            let ports = format_ports(&open, mode);
            if !ports.is_empty() {
                rows.push(vec![
                    format!("  {}", service.spec.name),
                    nodes.to_owned(),
                    ports,
                ]);
            }
        }
    }
    if rows.is_empty() {
        return None;
    }

    rows.sort();
    Some(format!(
        "\nPublished ports bypass the nodes' firewalls. These are open to all clients:\n{}\
         To limit one: `allow-from=SUBNET` in --publish, `x-allow-from` in Compose files.",
        table(rows.into_iter())
    ))
}

/// Returns all problems with their remedies.
pub(crate) fn problems(answer: &v1::CheckNetworksResponse) -> Vec<String> {
    let mut problems = Vec::new();
    for node in &answer.silent {
        problems.push(format!("{node} does not respond: see `skep node ls`"));
    }

    for from in &answer.reports {
        if !from.trouble.is_empty() {
            problems.push(format!("{}: {}", from.node_name, from.trouble));
        }
        for manager in from.managers.iter().filter(|it| !it.trouble.is_empty()) {
            problems.push(format!(
                "{} cannot connect to the manager {} ({}): open that port in the manager's firewall",
                from.node_name, manager.address, manager.trouble
            ));
        }
        for to in &from.peers {
            problems.extend(peer_problems(answer, from, to));
        }
    }
    problems
}

fn peer_problems(
    answer: &v1::CheckNetworksResponse,
    from: &NetworkReport,
    to: &PeerCheck,
) -> Vec<String> {
    // A peer without a report is already in the list of nodes that do not respond.
    let peer = answer.reports.iter().find(|it| it.node == to.node);
    let Some(peer) = peer else { return Vec::new() };

    let name = &from.node_name;
    let peer_name = &to.node_name;
    let remedy = |port: u16| {
        format!(
            "open the port, for example with `ufw allow from {} to any port {port} proto udp` on \
             {name}",
            peer.address
        )
    };
    let blocked = |port: u16, containers: &str| {
        format!(
            "port {port}/udp is blocked between {name} and {peer_name}, so that their \
             {containers} cannot connect to each other: {}, and likewise on {peer_name}",
            remedy(port)
        )
    };

    let mut problems = Vec::new();
    if to.watch() == Watch::Silent {
        let port = ports::PEER_HEARTBEAT;
        let remedy = remedy(port);
        problems.push(format!(
            "{name} receives no heartbeats from {peer_name} on port {port}/udp: {remedy}"
        ));
    }
    if to.tunnel_micros.is_none() && from.has_tunnel && peer.has_tunnel {
        problems.push(blocked(ports::TUNNEL, "containers"));
    } else if to.tunnel_micros.is_some() && !to.has_full_size {
        problems.push(format!(
            "full-size packets are lost between {name} and {peer_name}, which stalls downloads: set \
             the MTU of their network devices to the MTU of the path between them"
        ));
    }

    let has_encrypted = from.has_encrypted_tunnel && peer.has_encrypted_tunnel;
    if to.encrypted_micros.is_none() && has_encrypted {
        problems.push(blocked(
            ports::WIREGUARD,
            "containers on encrypted networks",
        ));
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::samples::full_service;
    use expect_test::expect;

    #[test]
    fn ports_without_a_limit_are_listed() {
        let mut service = full_service().service;
        expect![[r#"

            Published ports bypass the nodes' firewalls. These are open to all clients:
              web     all nodes   *:8000->80/tcp
              web     its nodes   *:8080->80/tcp
            To limit one: `allow-from=SUBNET` in --publish, `x-allow-from` in Compose files."#]]
        .assert_eq(&open_ports([&service].into_iter()).unwrap());

        service.spec.ports[0].allowed_sources = vec!["10.0.0.0/8".parse().unwrap()];
        service.spec.ports[1].host_ip = Some([127, 0, 0, 1].into());
        assert_eq!(open_ports([&service].into_iter()), None);
    }
}
