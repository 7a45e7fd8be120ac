//! Internal networks span all nodes, and lead nowhere else. Docker Engine's firewall backends
//! isolate them in different ways, so run this test with each of them.

use tests::calls::exec_in_service;
use tests::cluster::{WAIT_LIMIT, boot, form, skep, wait_running};

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn an_internal_network_reaches_other_nodes_but_not_the_outside() {
    let lab = boot("internal", 2);
    form(&lab, 1);

    // Unless a network has priority, the engine uses the one whose name comes first as the gateway.
    skep(&lab, "network create --internal back").ok();
    skep(&lab, "network create front").ok();
    let services = [
        ("db", "rasp1", "--network back"),
        ("web", "rasp2", "--network back --network front"),
    ];
    for (name, node, networks) in services {
        let create = format!(
            "service create -d --name {name} --constraint node.hostname=={node} {networks} \
             box:1 http 80"
        );
        skep(&lab, &create).ok();
    }
    for (name, ..) in services {
        wait_running(&lab, lab.host(1), name, 1);
    }

    let succeeds = |service, command: &[&str]| exec_in_service(&lab, service, command).is_ok();
    lab.wait_for("the services reach each other", WAIT_LIMIT, || {
        succeeds("web", &["get", "db:80"]) && succeeds("db", &["get", "web:80"])
    });

    let outside = format!("{}:9", lab.gateway());
    assert!(succeeds("web", &["reach", &outside]));
    assert!(!succeeds("db", &["reach", &outside]));
}
