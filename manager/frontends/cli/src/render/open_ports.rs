//! The note of `skep doctor` about published ports.

use super::ports::format_ports;
use super::table;
use common::network::{Port, PortMode};
use common::service::Service;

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
        "Published ports bypass the nodes' firewalls. These are open to all clients:\n{}\
         To limit one: `allow-from=SUBNET` in --publish, `x-allow-from` in Compose files.",
        table(rows.into_iter())
    ))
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
