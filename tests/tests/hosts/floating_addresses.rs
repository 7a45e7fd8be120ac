//! One node always holds a floating address, also after the only manager has failed.

use common::network::ports;
use std::time::Instant;
use tests::cluster::{WAIT_LIMIT, boot, containers, ready, rows, skep, text};
use tests::domains::form_with_visitor;
use tests::hosts::{Daemon, Host, Lab, Signal, binary};

/// Asks for `wiki.local` as a phone does, and prints the address.
const MDNS_QUERY: &str = r"import socket
s = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
s.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, b'eth0')
s.settimeout(2)
s.sendto(b'\0\7\0\0\0\1' + bytes(6) + b'\4Wiki\5local\0\0\1\0\1', ('224.0.0.251', 5353))
print(socket.inet_ntoa(s.recv(512)[-4:]))";

fn holders(lab: &Lab, address: &str) -> Vec<usize> {
    let holders = lab.hosts().filter(|it| it.holds_address(address));
    holders.map(Host::index).collect()
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn the_address_survives_a_drain_a_cut_cable_and_the_only_manager() {
    let lab = boot("floating", 4);
    let client = form_with_visitor(&lab);
    let manager = lab.host(1);

    let refusal = skep(&lab, &format!("address add {}", client.address())).refused();
    assert!(refusal.contains("another device uses"), "{refusal}");
    assert!(
        skep(&lab, "address add 203.0.113.1")
            .refused()
            .contains("no node is in the network")
    );

    let address = manager.address_beside(50);
    let plain = manager.address_beside(51);
    skep(&lab, &format!("address add {address}")).ok();
    // The status advises the second command if the network does not deliver the address.
    skep(&lab, &format!("address add {plain}")).ok();
    skep(&lab, &format!("address add --node-mac {plain}")).ok();
    lab.wait_for("no node has a device for the address", WAIT_LIMIT, || {
        let devices = format!("ip -o address show to {plain}");
        let found = Vec::from_iter((1..=3).map(|it| lab.host(it).shell(&devices).ok())).concat();
        found.contains(" eth0 ") && !found.contains(": ipskep")
    });
    skep(
        &lab,
        "service create -q --name web --mode global -p 8000:80 --domain wiki.local box:1 http 80",
    )
    .ok();

    // Like many home routers, the client knows only the first MAC address.
    let listed = rows(manager, &["address", "ls"]).remove(0);
    let mac = text(&listed, "Mac");
    client
        .shell(&format!("ip neigh replace {address} lladdr {mac} dev eth0"))
        .ok();
    assert_eq!(client.run(&["python3", "-c", MDNS_QUERY]).ok(), address);

    let wait_for_holder = |what: &str, is_expected: &dyn Fn(usize) -> bool| {
        let started_at = Instant::now();
        for address in [&address, &plain] {
            let requests = format!(
                "curl -sfk -m 1 --resolve wiki.local:443:{address} https://wiki.local
                 curl -sf -m 1 {address}:8000"
            );
            lab.wait_for(what, WAIT_LIMIT, || {
                matches!(holders(&lab, address)[..], [holder] if is_expected(holder))
                    && client.shell(&requests).is_ok()
            });
        }
        eprintln!("{what}: {:?}", started_at.elapsed());
        holders(&lab, &address)[0]
    };
    let first = wait_for_holder("it answers", &|_| true);

    // A container must not use up its node's connections to the daemon that holds the address.
    let other = lab.host(first % 3 + 1);
    let container = containers(other, "web").remove(0);
    for (port, expected) in [(443, true), (ports::TRANSFER, false)] {
        let target = format!("{address}:{port}");
        let reached = other.docker(&["exec", &container, "/testbox", "reach", &target]);
        assert_eq!(reached.is_ok(), expected, "{target}");
    }

    // Avahi leaves out devices without multicast.
    let device = lab.host(first).shell("ip -o link | grep ipskep").ok();
    assert!(!device.contains("MULTICAST"), "{device}");

    // The proxy repeats no POST, and the client none at all.
    std::thread::scope(|scope| {
        for address in [&address, &plain] {
            let slow_post = format!(
                "curl -sSfk -m 30 -X POST -H 'sleep: 4000' --resolve wiki.local:443:{address} \
                 https://wiki.local"
            );
            scope.spawn(move || client.shell(&slow_post).ok());

            lab.wait_for("the request is on its way", WAIT_LIMIT, || {
                !client
                    .shell(&format!("ss -Htn state established dst {address}:443"))
                    .ok()
                    .is_empty()
            });
        }
        skep(
            &lab,
            &format!("node update -d --availability drain rasp{first}"),
        )
        .ok();
    });
    let second = wait_for_holder("it leaves the drained node", &|it| it != first);
    skep(
        &lab,
        &format!("node update -d --availability active rasp{first}"),
    )
    .ok();

    // The firewall treats the address like any other one of the node.
    assert_eq!(
        text(&rows(manager, &["address", "ls"])[0], "Status"),
        "ready"
    );
    let testbox = binary("testbox").display().to_string();
    let reaches = |port| {
        client
            .run(&[&testbox, "reach", &format!("{address}:{port}")])
            .is_ok()
    };
    assert!(reaches(ports::TRANSFER) && !reaches(ports::DNS));

    lab.host(second).kill_daemon(Signal::SIGTERM);
    lab.host(second).start_daemon(Daemon::Full);
    lab.wait_for("the agent is back", WAIT_LIMIT, || ready(manager) == 3);
    assert_eq!(holders(&lab, &address), [second]);

    lab.cut_silently(second);
    lab.wait_for("another node takes it", WAIT_LIMIT, || {
        holders(&lab, &address).len() == 2
    });
    lab.heal_all();
    wait_for_holder("one of the two yields", &|_| true);

    let set_workers = |availability: &str| {
        lab.wait_for("the nodes are back", WAIT_LIMIT, || ready(manager) == 3);
        for worker in ["rasp2", "rasp3"] {
            skep(
                &lab,
                &format!("node update --availability {availability} {worker}"),
            )
            .ok();
        }
    };
    set_workers("drain");
    wait_for_holder("the manager holds it", &|it| it == 1);

    lab.cut_silently(1);
    lab.wait_for("a drained node is better than none", WAIT_LIMIT, || {
        holders(&lab, &address).len() == 2
    });
    lab.heal_all();
    wait_for_holder("the drained node yields", &|it| it == 1);
    set_workers("active");
    tests::cluster::wait_running(&lab, manager, "web", 3);

    lab.power_off(1);
    wait_for_holder("it leaves the only manager", &|it| it != 1);

    lab.power_on(1);
    lab.wait_for("the manager is back", WAIT_LIMIT, || ready(manager) == 3);
    manager
        .shell(&format!(
            "skep address rm {address}; skep address rm {plain}"
        ))
        .ok();
    let is_clean = "! { ip addr; nft list tables; } | grep ipskep && \
                    grep -q 0 /proc/sys/net/ipv4/conf/eth0/arp_ignore";
    lab.wait_for("nothing is left", WAIT_LIMIT, || {
        lab.hosts().all(|it| it.shell(is_clean).is_ok())
    });
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_device_that_gets_the_address_later_is_reported() {
    let lab = boot("conflict", 2);
    let visitor = form_with_visitor(&lab);
    let address = lab.host(1).address_beside(50);
    skep(&lab, &format!("address add {address}")).ok();

    let is_reported = || {
        skep(&lab, "status")
            .stdout
            .contains("another device has it")
    };
    visitor
        .shell(&format!("ip address add {address}/32 dev eth0"))
        .ok();
    lab.wait_for("the holder finds it", 2 * WAIT_LIMIT, is_reported);

    visitor
        .shell(&format!("ip address del {address}/32 dev eth0"))
        .ok();
    lab.wait_for("it is gone", 2 * WAIT_LIMIT, || !is_reported());
}
