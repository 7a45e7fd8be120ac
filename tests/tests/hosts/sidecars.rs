//! Networks that tie a service to a node: that of another service, and a macvlan network.

use tests::calls::call_host;
use tests::cluster::{WAIT_LIMIT, boot, containers, form, running, text};
use tests::hosts::{Lab, binary};

/// Only `vpn` has a network and a port, and only `app` listens. `backup` needs the data of `app`.
const SIDECARS: &str = "
services:
  vpn: {image: 'box:1', ports: ['8080:80'], command: graceful}
  app:
    image: box:1
    command: http 80
    network_mode: service:vpn
    volumes: [/data]
    deploy: {placement: {constraints: [node.hostname != rasp1]}}
  backup: {image: 'box:1', command: graceful, volumes_from: ['app:ro']}
";

const MACVLAN: &str = "
services:
  dns:
    image: box:1
    command: http 80
    networks: {default: {}, lan: {ipv4_address: ADDRESS}}
networks: {lan: {external: true}}
";

fn node_of(lab: &Lab, service: &str) -> Option<String> {
    let tasks = running(lab.host(1), service);
    Some(text(tasks.first()?, "Node").to_owned())
}

#[track_caller]
fn wait_for_all_on(lab: &Lab, node: &str) {
    lab.wait_for(&format!("the stack answers on {node}"), WAIT_LIMIT, || {
        let is_there = |it| node_of(lab, it).is_some_and(|it| it == node);
        ["s_vpn", "s_app", "s_backup"].into_iter().all(is_there)
            && call_host(lab, 1, 8080, 3, 100).failed == 0
    });
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_sidecar_stays_with_the_owner_of_its_network() {
    let lab = boot("sidecar", 3);
    form(&lab, 1);
    let host = lab.host(1);

    host.write_file("/root/compose.yml", SIDECARS.as_bytes());
    host.shell("skep node update --availability pause rasp3; skep stack deploy s")
        .ok();
    wait_for_all_on(&lab, "rasp2");

    // The old container of `app` would be left without a network.
    let before = containers(lab.host(2), "s_app");
    let vpn = &containers(lab.host(2), "s_vpn")[0];
    lab.host(2).docker(&["kill", vpn]).ok();
    lab.wait_for("the sidecar is stopped", WAIT_LIMIT, || {
        containers(lab.host(2), "s_app") != before
    });
    wait_for_all_on(&lab, "rasp2");

    host.shell(
        "skep node update --availability active rasp3; skep volume mv s_app-anonymous-data rasp3",
    )
    .ok();
    wait_for_all_on(&lab, "rasp3");
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_task_has_its_address_on_the_macvlan_network_of_its_node() {
    let lab = boot("macvlan", 3);
    form(&lab, 1);
    let host = lab.host(1);

    let address = host.address_beside(201);
    for index in [2, 3] {
        let create = format!(
            "docker network create -d macvlan -o parent=eth0 --subnet {}/24 lan",
            host.address_beside(0)
        );
        lab.host(index).shell(&create).ok();
    }

    let file = MACVLAN.replace("ADDRESS", &address);
    host.write_file("/root/compose.yml", file.as_bytes());
    lab.wait_for("the nodes report the network", WAIT_LIMIT, || {
        host.shell("skep stack deploy s").is_ok()
    });

    let testbox = binary("testbox").display().to_string();
    let answers = || {
        let get = ["timeout", "2", &testbox, "get", &format!("{address}:80")];
        lab.run_outside(&get).is_ok()
    };
    lab.wait_for("the address answers", WAIT_LIMIT, answers);

    let first = node_of(&lab, "s_dns").expect("it runs");
    assert_ne!(first, "rasp1");
    lab.power_off(if first == "rasp2" { 2 } else { 3 });

    lab.wait_for(
        "the address answers on the other node",
        2 * WAIT_LIMIT,
        || node_of(&lab, "s_dns").is_some_and(|it| it != first && it != "rasp1") && answers(),
    );
}
