//! The network of `docs/guides/several-places.md`: WireGuard, with the server as its hub.
//!
//! | host | place |
//! |---|---|
//! | `rasp1` | the rented server |
//! | `rasp2`, `rasp3` | the first home |
//! | `rasp4` | the second home |

use tests::hosts::{Host, Lab};

pub(super) const SERVER: usize = 1;
pub(super) const HOMES: [&[usize]; 2] = [&[2, 3], &[4]];

const PORT: u16 = 51820;
/// Through this port of the server, the homes reach [`PORT`] with delay and loss.
const ROUTER_PORT: u16 = 51821;
const ONE_WAY_MILLIS: u32 = 40;
const LOSS_PERCENT: u32 = 1;

pub(super) fn address(host: &Host) -> String {
    format!("10.44.0.{}", host.index())
}

pub(super) fn build(lab: &Lab) {
    separate_places(lab);

    for host in lab.hosts() {
        host.shell("umask 077; wg genkey | tee private | wg pubkey > public")
            .ok();
    }
    for host in lab.hosts() {
        host.write_file("/root/wg0.conf", config(lab, host).as_bytes());
        host.shell("sync").ok();
        start(host);
    }
}

pub(super) fn start(host: &Host) {
    host.shell("chmod 600 wg0.conf; wg-quick up ./wg0.conf < /dev/null > wg.log 2>&1")
        .ok();
}

/// Leaves only the way through the routers.
fn separate_places(lab: &Lab) {
    for board in HOMES[0] {
        lab.cut_between(*board, HOMES[1][0]);
    }

    let server = lab.host(SERVER);
    for board in lab.hosts().filter(|it| it.index() != SERVER) {
        let rule = format!(
            "iptables -t raw -A PREROUTING -i eth0 -s {}",
            board.address()
        );
        server
            .shell(&format!(
                "{rule} -p udp --dport {ROUTER_PORT} -j ACCEPT; {rule} -j DROP"
            ))
            .ok();
    }

    server.write_file("/root/internet.py", include_bytes!("internet.py"));
    server.start_script(
        "internet",
        &format!(
            "/usr/bin/python3 internet.py {PORT} {ROUTER_PORT} {ONE_WAY_MILLIS} {LOSS_PERCENT}"
        ),
    );
}

fn config(lab: &Lab, host: &Host) -> String {
    let mut lines = vec![
        "[Interface]".to_owned(),
        format!("Address = {}/24", address(host)),
        format!("ListenPort = {PORT}"),
        "MTU = 1280".to_owned(),
        "PostUp = wg set %i private-key /root/private".to_owned(),
    ];
    let peer = |other: &Host, allowed: &str| {
        let key = other.read_file("/root/public");
        format!("[Peer]\nPublicKey = {key}\nAllowedIPs = {allowed}")
    };

    if host.index() == SERVER {
        lines.push("PostUp = iptables -I FORWARD -i %i -o %i -j ACCEPT".to_owned());
        for board in lab.hosts().filter(|it| it.index() != SERVER) {
            lines.push(peer(board, &address(board)));
        }
        return lines.join("\n");
    }

    let server = lab.host(SERVER);
    lines.push(peer(server, "10.44.0.0/24"));
    lines.push(format!("Endpoint = {}:{ROUTER_PORT}", server.address()));
    lines.push("PersistentKeepalive = 25".to_owned());

    let home = HOMES.into_iter().filter(|it| it.contains(&host.index()));
    for neighbor in home.flatten().filter(|it| **it != host.index()) {
        let neighbor = lab.host(*neighbor);
        lines.push(peer(neighbor, &address(neighbor)));
        lines.push(format!("Endpoint = {}:{PORT}", neighbor.address()));
    }
    lines.join("\n")
}
