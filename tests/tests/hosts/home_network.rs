//! The proxy in a home: all kinds of backends, and visitors from all sides. The VPN and the tunnel
//! are stand-ins for those in `docs/guides/remote-access.md`.

use common::network::proxies;
use std::net::Ipv4Addr;
use tests::cluster::{WAIT_LIMIT, boot, containers, skep};
use tests::domains::{domain_status, form_with_visitor};
use tests::hosts::{Host, Lab, Output, Signal};
use tests::images::Image;

const AS_USER: &str = "setpriv --reuid 1234 --regid 1234 --clear-groups";
/// Answers with the address of the proxy, and that of its client.
const PAGE: &str = r#"#!/bin/sh
printf 'Content-Type: text/plain\r\n\r\n%s %s' "$REMOTE_ADDR" "$HTTP_X_REAL_IP"
"#;
/// Notes the request in `/waiting`, and answers when the file `/answer` exists.
const WAITING_PAGE: &str = r#"#!/bin/sh
echo request >>/waiting
until [ -e /answer ]; do busybox sleep 0.1; done
printf 'Content-Type: text/plain\r\n\r\nanswer'
"#;

const HUB: &str = r#"
x-site: &site
  image: site:1
  deploy: {placement: {constraints: [node.hostname == rasp2]}, update_config: {monitor: 1ms}}
services:
  hub:
    <<: *site
    command: [httpd, -f, -p, "0.0.0.0:8123"]
    network_mode: host
    x-domain: hub.local:8123
"#;

/// These continue [`HUB`].
const OTHER_BACKENDS: &str = r#"
  vpn:
    <<: *site
    networks: [private]
    x-domain: vpn.local
  sidecar:
    <<: *site
    command: [httpd, -f, -p, "0.0.0.0:81"]
    network_mode: service:vpn
    x-domain: sidecar.local:81
networks:
  private: {driver_opts: {encrypted: ""}}
"#;

const SITES: &str = r#"
x-site: &site
  image: site:1
  deploy: {placement: {constraints: [node.hostname == rasp2]}, update_config: {monitor: 1ms}}
services:
  web:
    <<: *site
    ports: ["8080:80"]
    x-domain:
      - {name: lan.internal, tls: "off"}
      - {name: shared.internal, tls: "off", allow: [local, cluster]}
      - {name: vpn.internal, tls: "off", allow: [local, 100.64.0.0/10]}
      - {name: blog.example.com, tls: "off"}
  neighbor: *site
  tunnel:
    <<: *site
    networks: [tunnel]
networks:
  tunnel:
    ipam: {config: [{subnet: 10.77.0.0/20, gateway: 10.77.0.1}]}
"#;

/// Passes packets between two TUN devices, as the two ends of a VPN do.
const VPN_PROGRAM: &str = r#"import fcntl, os, select, struct
TUNSETIFF, TUN_WITHOUT_HEADER = 0x400454CA, 0x1001
ends = [os.open("/dev/net/tun", os.O_RDWR) for _ in range(2)]
for end, name in zip(ends, [b"tailscale0", b"vpn"]):
    fcntl.ioctl(end, TUNSETIFF, struct.pack("16sH22x", name, TUN_WITHOUT_HEADER))
while ready := select.select(ends, [], [], 300)[0]:
    try:
        os.write(ends[1 - ends.index(ready[0])], os.read(ready[0], 65536))
    except OSError:
        pass  # The other device is not up yet.
"#;

/// Creates a container as systemd-nspawn does: with a veth, but without a bridge.
const NSPAWN: &str = "ip netns add guest
    ip link add ve-guest up type veth peer name host0 netns guest
    ip addr add 192.168.77.1/28 dev ve-guest
    ip addr add fe80::1/64 dev ve-guest nodad
    nsenter --net=/run/netns/guest sh -ec 'ip link set host0 up
        ip addr add fe80::2/64 dev host0 nodad
        ip addr add 192.168.77.2/28 dev host0; ip route add default via 192.168.77.1'
    iptables -I FORWARD -i ve-guest -j ACCEPT; iptables -I FORWARD -o ve-guest -j ACCEPT
    iptables -t nat -A POSTROUTING -s 192.168.77.0/28 -o eth0 -j MASQUERADE";

/// Connects a phone to the node, which forwards and masquerades like a subnet router of Tailscale.
const VPN: &str = "ip netns add phone
    ip link set vpn netns phone
    ip link set tailscale0 up
    ip addr add 100.64.0.1/10 dev tailscale0
    nsenter --net=/run/netns/phone sh -ec 'ip link set vpn up
        ip addr add 100.64.0.7/10 dev vpn; ip route add default via 100.64.0.1'
    iptables -I FORWARD -i tailscale0 -j ACCEPT; iptables -I FORWARD -o tailscale0 -j ACCEPT
    iptables -t nat -A POSTROUTING -s 100.64.0.0/10 -o eth0 -j MASQUERADE";

/// Two nodes with a floating address, which the leader holds, and a machine beside them.
struct House<'a> {
    lab: &'a Lab,
    visitor: &'a Host,
    floating: String,
}

impl House<'_> {
    fn new(lab: &Lab) -> House<'_> {
        let image = Image::new("site:1")
            .installed("/bin/busybox")
            .link("/bin/sh", "busybox")
            .file("/cgi-bin/index.cgi", PAGE)
            .file("/cgi-bin/waiting.cgi", WAITING_PAGE)
            .entrypoint(&["/bin/busybox"])
            .command(&["httpd", "-f", "-p", "0.0.0.0:80"]);
        lab.load_image(&image.archive());
        let visitor = form_with_visitor(lab);

        let floating = visitor.address_beside(50);
        skep(lab, "node update --availability drain rasp2").ok();
        skep(lab, &format!("address add {floating}")).ok();
        lab.wait_for("the leader holds it", WAIT_LIMIT, || {
            lab.host(1).holds_address(&floating)
        });
        skep(lab, "node update --availability active rasp2").ok();

        House {
            lab,
            visitor,
            floating,
        }
    }

    fn deploy(&self, compose: &str) {
        let manager = self.lab.host(1);
        manager.write_file("/root/compose.yml", compose.as_bytes());
        manager.shell("skep stack deploy -q house").ok();
    }

    /// Waits until the site answers the visitor at the floating address.
    fn visit(&self, url: &str) -> String {
        let request = format!("curl -sSfk -m 3 --connect-to ::{}: {url}", self.floating);
        self.lab
            .wait_for(url, WAIT_LIMIT, || self.visitor.shell(&request).is_ok());
        self.visitor.shell(&request).ok()
    }

    #[track_caller]
    fn assert_called_by_proxy(&self, name: &str) {
        let page = self.visit(&format!("https://{name}.local"));
        assert!(is_from_proxy(&page), "{name}: {page}");
        assert!(page.ends_with(self.visitor.address()), "{name}: {page}");
    }

    fn assert_all_backends_answer(&self) {
        for name in ["hub", "vpn", "sidecar"] {
            self.assert_called_by_proxy(name);
        }
    }

    fn wait_for_problem(&self, part: &str) {
        let is_shown = || skep(self.lab, "status").stdout.contains(part);
        self.lab.wait_for(part, 2 * WAIT_LIMIT, is_shown);
    }
}

fn is_from_proxy(page: &str) -> bool {
    // Without the proxy, the page has no second address.
    let peer = page.split_once(' ').map_or(page, |(it, _)| it);
    proxies::subnet().contains(peer.parse().expect("an address"))
}

/// `client` is the command that runs the request as another user or in another network.
fn get(host: &Host, client: &str, address: &str, name: &str, options: &str) -> Output {
    host.shell(&format!(
        "{client} curl -sSf -m 5 --connect-to ::{address}: {options} http://{name}"
    ))
}

/// Returns a `client` for [`get`] in the network of a container.
fn in_container(host: &Host, container: &str) -> String {
    let process = host.docker(&["inspect", "-f", "{{.State.Pid}}", container]);
    format!("nsenter -n -t {}", process.ok())
}

fn address_of(host: &Host, container: &str) -> String {
    let format = "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}";
    host.docker(&["inspect", "-f", format, container]).ok()
}

#[track_caller]
fn assert_forbidden(answer: Output) {
    let error = answer.refused();
    assert!(error.contains("error: 403"), "{error}");
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn all_backends_answer_before_and_after_the_address_leaves_a_hung_proxy() {
    let lab = boot("backends", 3);
    let house = House::new(&lab);
    let manager = lab.host(1);

    // So far, the cluster has no network at all.
    house.deploy(HUB);
    house.assert_called_by_proxy("hub");

    house.deploy(&[HUB, OTHER_BACKENDS].concat());
    house.assert_all_backends_answer();

    let find_proxy = format!("pgrep -u {} -f 'serve-domain[s]'", proxies::USER_ID);
    let proxy = manager.shell(&find_proxy).ok();
    manager.shell(&format!("kill -STOP {proxy}")).ok();
    house.wait_for_problem("proxy of node rasp1 does not answer");
    lab.wait_for("the address moves", WAIT_LIMIT, || {
        lab.host(2).holds_address(&house.floating) && !manager.holds_address(&house.floating)
    });
    house.assert_all_backends_answer();

    manager.shell(&format!("kill -CONT {proxy}")).ok();
    lab.wait_for("the proxy is back", WAIT_LIMIT, || {
        domain_status(manager, "hub.local") == "ready"
    });
}

/// The hand-over cannot save these: a node sends no packet away to an address that it holds.
#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_drain_breaks_no_request_from_the_next_holder_of_the_address() {
    let lab = boot("next-holder", 3);
    let next_holder = lab.host(2);

    // An owner may have opened the proxy's port for the local network only.
    next_holder
        .shell("iptables -A INPUT -i sk+ -p tcp --dport 80 -m conntrack --ctstate NEW -j DROP")
        .ok();

    let house = House::new(&lab);
    house.deploy(SITES);
    house.visit("http://shared.internal");
    lab.wait_for("the worker serves too", WAIT_LIMIT, || {
        get(next_holder, "", "127.0.0.1", "shared.internal", "").is_ok()
    });

    let web = containers(next_holder, "house_web").remove(0);
    let task = containers(next_holder, "house_neighbor").remove(0);
    let other_container = next_holder.docker(&["run", "-d", "box:1"]).ok();
    let clients = [
        ("visitor", house.visitor, String::new()),
        ("user", next_holder, AS_USER.to_owned()),
        ("task", next_holder, in_container(next_holder, &task)),
        (
            "docker run",
            next_holder,
            in_container(next_holder, &other_container),
        ),
    ];

    let failures: Vec<String> = std::thread::scope(|scope| {
        let mut requests = Vec::new();
        for (kind, host, client) in &clients {
            for site in ["shared.internal", "published:8080"] {
                let url = format!("{site}/cgi-bin/waiting.cgi");
                let floating = &house.floating;

                requests.push(scope.spawn(move || {
                    let answer = get(host, client, floating, &url, "-m 100");
                    let has_failed = answer.stdout != "answer";
                    has_failed.then(|| format!("{kind} to {site}: {}", answer.stderr))
                }));
            }
        }
        lab.wait_for("all requests have arrived", WAIT_LIMIT, || {
            let waiting = next_holder.docker(&["exec", &web, "busybox", "cat", "/waiting"]);
            waiting.stdout.lines().count() == requests.len()
        });

        skep(&lab, "node update --yes --availability drain rasp1").ok();
        lab.wait_for("the address moves", WAIT_LIMIT, || {
            next_holder.holds_address(&house.floating)
                && !lab.host(1).holds_address(&house.floating)
        });

        next_holder
            .docker(&["exec", &web, "busybox", "touch", "/answer"])
            .ok();
        let results = requests.into_iter().map(|it| it.join().expect("no panic"));
        results.flatten().collect()
    });
    assert!(failures.is_empty(), "{failures:#?}");
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_client_is_local_or_trusted_only_if_the_owner_says_so() {
    let lab = boot("clients", 3);
    let house = House::new(&lab);

    house.deploy(SITES);
    house.visit("http://lan.internal");
    let worker = lab.host(2);
    lab.wait_for("the worker serves too", WAIT_LIMIT, || {
        get(house.visitor, "", worker.address(), "lan.internal", "").is_ok()
    });

    nothing_on_a_node_is_local(&house);
    no_other_address_of_a_node_is_local(&house);
    a_user_is_not_the_proxy(&lab);
    a_container_is_not_the_proxy(&lab);
    a_vpn_needs_its_range(&house);
    a_tunnel_names_its_visitors(&lab);
    the_rules_need_neither_the_agent_nor_its_firewall(&house);
}

/// Returns a `client` in a container on a new network of Docker, whose bridge has this name.
fn on_new_bridge(host: &Host, name: &str) -> String {
    let option = format!("com.docker.network.bridge.name={name}");
    host.docker(&["network", "create", "-o", &option, name])
        .ok();

    let container = host.docker(&["run", "-d", "--network", name, "box:1"]);
    in_container(host, &container.ok())
}

#[track_caller]
fn assert_of_cluster(host: &Host, client: &str, address: &str) {
    assert_forbidden(get(host, client, address, "lan.internal", ""));
    get(host, client, address, "shared.internal", "").ok();
}

/// Tries each kind of client at each kind of address.
fn nothing_on_a_node_is_local(house: &House<'_>) {
    let manager = house.lab.host(1);
    let worker = house.lab.host(2);
    worker.shell(NSPAWN).ok();

    let guest = "nsenter --net=/run/netns/guest";
    let on_host_network = worker.docker(&["run", "-d", "--network", "host", "box:1"]);
    let clients = [
        AS_USER,
        guest,
        &in_container(worker, &containers(worker, "house_web")[0]),
        &in_container(worker, &worker.docker(&["run", "-d", "box:1"]).ok()),
        &in_container(worker, &on_host_network.ok()),
        &on_new_bridge(worker, "br-mailcow"),
    ];
    for address in [worker.address(), manager.address(), &house.floating] {
        get(house.visitor, "", address, "lan.internal", "").ok();

        for client in clients {
            assert_of_cluster(worker, client, address);
        }
    }

    for address in ["127.0.0.1", "[::1]", &house.floating] {
        assert_of_cluster(manager, AS_USER, address);
    }

    let link_local = "curl -sSf -m 5 -H 'Host: lan.internal' 'http://[fe80::1%25host0]'";
    assert_forbidden(worker.shell(&format!("{guest} {link_local}")));
}

fn no_other_address_of_a_node_is_local(house: &House<'_>) {
    let worker = house.lab.host(2);
    for (number, host) in (1..).zip(house.lab.hosts()) {
        let script = format!(
            "ip addr add fd00::{number}/64 dev eth0 nodad
             ip addr add 192.168.88.{number}/24 dev eth0 label eth0:lan"
        );
        host.shell(&script).ok();
    }

    for own in ["[fd00::2]", "192.168.88.2"] {
        assert_of_cluster(worker, AS_USER, own);
    }
    for of_manager in ["[fd00::1]", "192.168.88.1"] {
        house.lab.wait_for("the address is known", WAIT_LIMIT, || {
            !get(worker, AS_USER, of_manager, "lan.internal", "").is_ok()
        });
        assert_of_cluster(worker, AS_USER, of_manager);
        get(house.visitor, "", of_manager, "lan.internal", "").ok();
    }

    // A router of IPv6 has an anycast address. Users can also bind it with `IP_FREEBIND`.
    worker
        .shell("sysctl net.ipv6.conf.all.forwarding=1 net.ipv6.ip_nonlocal_bind=1")
        .ok();
    for node in ["[fd00::1]", "[fd00::2]"] {
        assert_forbidden(get(
            worker,
            AS_USER,
            node,
            "lan.internal",
            "--interface fd00::",
        ));
    }
}

fn the_rules_need_neither_the_agent_nor_its_firewall(house: &House<'_>) {
    let worker = house.lab.host(2);
    worker.kill_daemon(Signal::SIGKILL);
    worker.shell("nft delete table ip skep-10").ok();

    for client in [AS_USER, &on_new_bridge(worker, "skep-apps")] {
        for node in [house.lab.host(1), worker] {
            assert_forbidden(get(worker, client, node.address(), "lan.internal", ""));
        }
    }
}

fn a_user_is_not_the_proxy(lab: &Lab) {
    let worker = lab.host(2);
    let task = address_of(worker, &containers(worker, "house_web")[0]);
    assert!(!is_from_proxy(&get(worker, "", &task, "web", "").ok()));

    for node in [lab.host(1), worker] {
        get(node, AS_USER, &task, "web", "").refused();

        let published = get(node, AS_USER, node.address(), "web:8080", "").ok();
        assert!(!is_from_proxy(&published), "{published}");

        let page = get(node, "", node.address(), "shared.internal", "").ok();
        let (proxy, _) = page.split_once(' ').expect("the page has two parts");
        get(node, "", &task, "web", &format!("--interface {proxy}")).refused();
    }
}

/// The routes here stand for the forged ARP answers with which a neighbor would get the replies.
fn a_container_is_not_the_proxy(lab: &Lab) {
    let worker = lab.host(2);
    let [web, neighbor] =
        ["house_web", "house_neighbor"].map(|it| containers(worker, it).remove(0));
    let [web_address, neighbor_address] = [&web, &neighbor].map(|it| address_of(worker, it));
    let [in_web, in_neighbor] = [&web, &neighbor].map(|it| in_container(worker, it));

    let proxy = proxies::ProxyAddresses::of_node(1).plain;
    let route = format!("{proxy} via {neighbor_address}");
    worker
        .shell(&format!("{in_neighbor} ip addr add {proxy} dev lo"))
        .ok();
    worker.shell(&format!("{in_web} ip route add {route}")).ok();

    get(worker, &in_neighbor, &web_address, "web", "").ok();
    get(
        worker,
        &in_neighbor,
        &web_address,
        "web",
        &format!("--interface {proxy}"),
    )
    .refused();

    worker.shell(&format!("{in_web} ip route del {route}")).ok();
}

fn a_vpn_needs_its_range(house: &House<'_>) {
    let router = house.lab.host(2);
    let phone = "nsenter --net=/run/netns/phone";
    router.write_file("/root/vpn.py", VPN_PROGRAM.as_bytes());
    router.start_script("vpn", "python3 /root/vpn.py");
    house.lab.wait_for("the VPN runs", WAIT_LIMIT, || {
        router.shell("ip link show vpn").is_ok()
    });
    router.shell(VPN).ok();

    // The other node holds the floating address.
    for address in ["100.64.0.1", &house.floating] {
        assert_forbidden(get(router, phone, address, "lan.internal", ""));

        let page = get(router, phone, address, "vpn.internal", "").ok();
        assert!(page.ends_with(" 100.64.0.7"), "{page}");
    }
}

fn a_tunnel_names_its_visitors(lab: &Lab) {
    let worker = lab.host(2);
    let tunnel = in_container(worker, &containers(worker, "house_tunnel")[0]);
    let stranger = "-H 'X-Forwarded-For: 203.0.113.9'";
    let is_named = |client: &str| {
        let page = get(worker, client, "10.77.0.1", "blog.example.com", stranger);
        page.ok().ends_with(" 203.0.113.9")
    };
    assert!(!is_named(&tunnel));

    skep(lab, "domain config --trusted-add 10.77.0.0/20").ok();
    lab.wait_for("the tunnel is trusted", WAIT_LIMIT, || is_named(&tunnel));

    for headers in [stranger, ""] {
        assert_forbidden(get(worker, &tunnel, "10.77.0.1", "lan.internal", headers));
    }
    let other_task = in_container(worker, &containers(worker, "house_web")[0]);
    assert!(!is_named(&other_task));
    assert!(!is_named(AS_USER));

    // The node has the virtual IPs of the trusted network, so its users can connect from them.
    let local_routes = "ip route show table local root 10.77.0.0/20 type local";
    let listed = worker.shell(&format!("{local_routes} | grep -o '10.77.[0-9.]*/'"));
    let first: Ipv4Addr = listed
        .ok()
        .trim_end_matches('/')
        .parse()
        .expect("an address");
    let virtual_ip = Ipv4Addr::from(first.to_bits() + 9);

    let forged = format!("--interface {virtual_ip} -H 'X-Forwarded-For: 192.168.1.9'");
    assert_forbidden(get(
        worker,
        AS_USER,
        worker.address(),
        "lan.internal",
        &forged,
    ));
}
