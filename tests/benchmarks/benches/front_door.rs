//! Measures the proxy beside nginx, Caddy and Traefik, and the floating address beside keepalived.
//! Also how long a certificate takes.
//!
//! `deploy/dev/bench front_door` runs it. It needs these programs in the PATH: nginx, caddy,
//! traefik, keepalived, h2load and pebble.

use benchmarks::proxies::{self, Proxy, Site};
use benchmarks::{Results, Unit, rounds};
use std::thread::sleep;
use std::time::{Duration, Instant};
use tests::cluster::{WAIT_LIMIT, skep};
use tests::domains::{Pebble, curl};
use tests::hosts::{Host, Lab};

const LOAD: &str = "--clients 32 --duration 5";

const KEEPALIVED: &str = "vrrp_instance site {
    state BACKUP
    nopreempt
    interface eth0
    virtual_router_id 1
    virtual_ipaddress {
        ADDRESS
    }
}";

/// Connects repeatedly for eight seconds, and prints the longest time without a success.
const LONGEST_GAP: &str = "import socket, sys, time
start = last = time.monotonic()
gap = 0
while time.monotonic() < start + 8:
    try:
        socket.create_connection((sys.argv[1], 443), 0.02).close()
        gap, last = max(gap, time.monotonic() - last), time.monotonic()
    except OSError:
        pass
    time.sleep(0.005)
print(max(gap, time.monotonic() - last))";

struct Bench<'a> {
    lab: &'a Lab,
    /// It has the task, and is the first holder of the addresses.
    node: &'a Host,
    /// It is no member of the cluster.
    client: &'a Host,
}

fn main() {
    let mut proxies = Results::new("one node, 32 requests at once");
    let mut addresses = Results::new("keepalived with its defaults");
    let mut waits = Results::new("pebble");

    for _ in 0..rounds() {
        let lab = proxies::lab("door-bench", 4);
        let bench = Bench {
            lab: &lab,
            node: lab.host(2),
            client: lab.host(4),
        };
        bench.proxies(&mut proxies);
        bench.certificate(&mut waits);
        bench.addresses(&mut addresses);
    }

    for results in [proxies, addresses, waits] {
        eprintln!("\n{}", results.table());
    }
}

impl Bench<'_> {
    fn wait_for_answer(&self, url: &str, options: &str) {
        self.lab.wait_for(url, WAIT_LIMIT, || {
            curl(self.client, self.node, url, options).is_ok()
        });
    }

    fn proxies(&self, results: &mut Results) {
        let site = Site::deploy(self.lab, self.client);

        for name in ["skep", "nginx", "Caddy", "Traefik"] {
            site.with_proxy(name, |it| self.measure_proxy(results, it));
        }
    }

    fn measure_proxy(&self, results: &mut Results, proxy: &Proxy<'_>) {
        let Proxy { name, port, .. } = proxy;
        let url = format!("https://site.local:{port}/");

        sleep(Duration::from_secs(3));
        results.add(
            name,
            "idle, resident",
            Unit::Mebibytes,
            proxy.mebibytes("VmRSS"),
        );
        results.add(
            name,
            "idle, anonymous",
            Unit::Mebibytes,
            proxy.mebibytes("RssAnon"),
        );

        for (protocol, flag) in [("HTTP/1.1", "--h1"), ("HTTP/2", "")] {
            let before = proxy.cpu_seconds();
            let address = self.node.address();
            let report = self.client.shell(&format!(
                "h2load {LOAD} {flag} --connect-to {address}:{port} {url} | awk '/^status codes/ {{ print $3 }}'"
            ));
            let answers: f64 = report.ok().parse().expect("it is a number");

            let row = format!("TLS requests per CPU-second, {protocol}");
            results.add(
                name,
                &row,
                Unit::PerCpuSecond,
                answers / (proxy.cpu_seconds() - before),
            );
        }
        results.add(
            name,
            "after the load, anonymous",
            Unit::Mebibytes,
            proxy.mebibytes("RssAnon"),
        );
    }

    fn certificate(&self, results: &mut Results) {
        Pebble::install(self.client, self.lab.host(1)).start(self.lab, None, "");
        let address = self.node.address();
        self.client
            .shell(&format!("echo {address} blog.example.com >>/etc/hosts"))
            .ok();
        skep(
            self.lab,
            "domain config --acme-url https://rasp4:14000/dir --acme-root /root/pebble.pem",
        )
        .ok();

        let started_at = Instant::now();
        skep(
            self.lab,
            "service create -d --name blog --domain blog.example.com box:1 http 80",
        )
        .ok();
        self.wait_for_answer("https://blog.example.com", "");

        let seconds = started_at.elapsed().as_secs_f64();
        results.add(
            "skep",
            "deployment → answer with a valid certificate",
            Unit::Seconds,
            seconds,
        );
    }

    fn addresses(&self, results: &mut Results) {
        let (network, _) = self.node.address().rsplit_once('.').expect("it is IPv4");
        let addresses = [
            ("skep", format!("{network}.50")),
            ("keepalived", format!("{network}.51")),
        ];
        skep(self.lab, &format!("address add {}", addresses[0].1)).ok();

        let start_keepalived = |host: &Host| {
            let config = KEEPALIVED.replace("ADDRESS", &addresses[1].1);
            host.write_file("/root/keepalived.conf", config.as_bytes());
            host.start_script("keepalived", "keepalived -nlP -f /root/keepalived.conf");
            sleep(Duration::from_secs(6));
        };
        let mut measure = |row: &str, fault: &dyn Fn()| {
            let gaps = std::thread::scope(|scope| {
                let probes = addresses.each_ref().map(|(_, address)| {
                    scope.spawn(|| {
                        self.client
                            .run(&["python3", "-c", LONGEST_GAP, address])
                            .ok()
                    })
                });
                sleep(Duration::from_secs(2));
                fault();
                probes.map(|it| it.join().expect("the probe has run"))
            });

            for ((name, _), gap) in addresses.iter().zip(gaps) {
                results.add(
                    name,
                    row,
                    Unit::Seconds,
                    gap.parse().expect("it is a number"),
                );
            }
        };

        start_keepalived(self.node);
        start_keepalived(self.lab.host(3));
        measure("holder is drained or stopped → answers again", &|| {
            skep(self.lab, "node update -d --yes --availability drain rasp2").ok();
            self.node.shell("kill $(cat /run/keepalived.pid)").ok();
        });

        skep(self.lab, "node update --availability active rasp2").ok();
        start_keepalived(self.node);
        measure("holder loses power → answers again", &|| {
            self.lab.power_off(3)
        });
    }
}
