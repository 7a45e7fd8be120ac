//! Warnings about services that behave differently in a cluster than on one machine.

use crate::support::{MemoryFiles, request};
use common::NodeId;
use compose::spec::{self, Surroundings};

const SOCKET: &str = "volumes: ['/var/run/docker.sock:/var/run/docker.sock:ro']";
const ON_MANAGER: &str = "deploy: {placement: {constraints: [node.role == manager]}}";
const GATEWAY: &str = "extra_hosts: ['host.docker.internal:host-gateway']";
const SIDECAR: &str = "b: {image: b, network_mode: 'service:a'}";

fn warnings(services: &str) -> Vec<String> {
    let text = format!("services: {{{services}}}");
    let files = MemoryFiles::of(&[("compose.yml", &text)]);
    let loaded = compose::load(&request(&["compose.yml"]), &files).expect("it is valid");

    let specs = spec::services(&loaded, &Surroundings::of_node(NodeId(1))).expect("it is valid");
    specs.warnings.into_iter().map(|it| it.text).collect()
}

#[test]
fn a_pitfall_is_a_warning_unless_the_file_avoids_it() {
    let socket = &["the Docker socket only shows this service the containers on its own node"][..];
    let vpn = &["the node looks up names for this service and its sidecars, outside of any VPN"];
    let gateway = &["`host-gateway` is the node that happens to run the task"];

    for (services, expected) in [
        (format!("a: {{image: a, {SOCKET}}}"), socket),
        (format!("a: {{image: a, {SOCKET}, {ON_MANAGER}}}"), &[]),
        (
            format!("a: {{image: a, {SOCKET}, deploy: {{mode: global}}}}"),
            &[],
        ),
        (
            format!("a: {{image: a, {SOCKET}, x-docker-api: all-nodes}}"),
            &[],
        ),
        (
            format!("a: {{image: a, {SOCKET}, x-docker-api: engine}}"),
            &[],
        ),
        (
            format!("a: {{image: a, cap_add: [net_admin]}}, {SIDECAR}"),
            vpn,
        ),
        (
            format!("a: {{image: gluetun, cap_add: [net_admin]}}, {SIDECAR}"),
            &[],
        ),
        (format!("a: {{image: a}}, {SIDECAR}"), &[]),
        (format!("a: {{image: a, {GATEWAY}}}"), gateway),
        (format!("a: {{image: a, {GATEWAY}, {ON_MANAGER}}}"), &[]),
    ] {
        assert_eq!(warnings(&services), expected, "{services}");
    }
}
