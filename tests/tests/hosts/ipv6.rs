//! Published ports on IPv6. `like_compose` has what Docker Compose does too.

use tests::cluster::{WAIT_LIMIT, boot, form, skep};

const COMPOSE: &str = "
services:
  web:
    image: box:1
    command: http 80
    ports:
      - {target: 80, published: 8081, x-allow-from: ['fd00::a0/124']}
      - {target: 80, published: 8082, x-allow-from: [0.0.0.0/0]}
      - 8080:80
";

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn the_relay_checks_the_address_of_the_client() {
    let lab = boot("ipv6", 1);
    form(&lab, 1);
    let host = lab.host(1);
    host.shell("ip addr add fd00::1/64 dev eth0 nodad").ok();
    for client in ["fd00::a1/64", "fd00::b1/64"] {
        lab.run_outside(&["ip", "addr", "add", client, "dev", "br0", "nodad"])
            .ok();
    }

    host.write_file("/root/compose.yml", COMPOSE.as_bytes());
    skep(&lab, "stack deploy -c /root/compose.yml shop").ok();

    let answers = |client: &str, port: u16| {
        let url = format!("http://[fd00::1]:{port}/");
        let request = ["curl", "-sf", "-m", "3", "--interface", client, &url];
        lab.run_outside(&request).is_ok()
    };
    lab.wait_for("the allowed clients get answers", WAIT_LIMIT, || {
        answers("fd00::b1", 8080) && answers("fd00::a1", 8081)
    });

    assert!(!answers("fd00::b1", 8081), "the client is not in the list");
    assert!(!answers("fd00::a1", 8082), "the list has no IPv6 network");
}
