//! Containers of `docker run` on an attachable network, as on a host that is half moved to skep.

use tests::calls::exec_in_service;
use tests::cluster::{WAIT_LIMIT, boot, form};
use tests::hosts::Lab;

/// The client for skep's socket. Plain `docker` talks to the engine.
const DOCKER: &str = "docker -H unix:///run/skep/docker.sock";

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn plain_containers_and_services_share_a_network() {
    let lab = boot("external", 2);
    form(&lab, 1);
    let manager = lab.host(1);

    let id = manager
        .shell(&format!(
            "{DOCKER} network create -d overlay --attachable proxy"
        ))
        .ok();
    manager
        .shell(&format!(
            "{DOCKER} run -d --name near --network {id} box:1 http 80"
        ))
        .ok();
    let placed = "--network proxy --constraint node.hostname==rasp2";
    manager
        .shell(&format!(
            "skep service create --name web {placed} box:1 http 80"
        ))
        .ok();

    expect_reached_by_service(&lab, "near:80");
    expect_service_reached_by(&lab, "near");
    check_second_networks(&lab, &id);
    check_removal(&lab);
}

fn expect_reached_by_service(lab: &Lab, address: &str) {
    lab.wait_for(
        &format!("the service reaches {address}"),
        WAIT_LIMIT,
        || exec_in_service(lab, "web", &["get", address]).is_ok(),
    );
}

fn expect_service_reached_by(lab: &Lab, container: &str) {
    let request = ["exec", container, "/testbox", "get", "web:80"];
    lab.wait_for(
        &format!("{container} reaches the service"),
        WAIT_LIMIT,
        || lab.host(1).docker(&request).is_ok(),
    );
}

/// Both networks come before `proxy` in the alphabet, and so get the default route.
fn check_second_networks(lab: &Lab, id: &str) {
    let manager = lab.host(1);
    manager.shell("docker network create blog_default").ok();

    let version = manager
        .shell("docker version --format '{{.Server.Version}}'")
        .ok();
    let dns = if version.as_str() >= "28" {
        "--dns $(docker network inspect -f '{{(index .IPAM.Config 0).Gateway}}' proxy)"
    } else {
        ""
    };

    for (name, network) in [("blog", "blog_default"), ("plain", "bridge")] {
        manager
            .shell(&format!(
                "docker run -d --name {name} --network {network} {dns} box:1 http 80"
            ))
            .ok();
        manager
            .shell(&format!(
                "{DOCKER} network connect --alias {name}-alias {id} {name}"
            ))
            .ok();

        expect_service_reached_by(lab, name);
        expect_reached_by_service(lab, &format!("{name}-alias:80"));
    }
}

fn check_removal(lab: &Lab) {
    let manager = lab.host(1);
    let inspected = manager.shell("skep network inspect proxy").ok();
    assert!(inspected.contains("blog@rasp1"), "{inspected}");

    manager
        .shell("skep service rm web; skep network create --attachable unused")
        .ok();
    let refusal = manager
        .shell(&format!("{DOCKER} network rm proxy"))
        .refused();
    assert!(refusal.contains("on rasp1: stop that first"), "{refusal}");

    // Stopped containers need the same bridge for their next start.
    manager.shell("docker stop near blog plain").ok();
    let pruned = manager
        .shell(&format!("{DOCKER} network prune --force"))
        .ok();
    assert_eq!(pruned, "Deleted Networks:\nblog_default\nunused");

    manager
        .shell("docker start near && docker rm --force near")
        .ok();
    manager.shell(&format!("{DOCKER} network rm proxy")).ok();
}
