//! Certificates by DNS-01 from lego, pebble and BIND, their renewals, and orders that must wait.

use tests::cluster::{WAIT_LIMIT, boot, form_started, skep};
use tests::domains::{Pebble, curl, domain_status};
use tests::hosts::{Clock, Daemon, Host, Lab};

const NAMED_CONF: &str = r#"
include "/root/key.conf";
controls {};
options { directory "/root"; pid-file none; session-keyfile none; recursion no; };
zone "example.com" { type primary; file "zone"; update-policy { grant skep zonesub TXT; }; };
"#;
const ZONE: &str =
    "$TTL 60\n@ SOA ns admin 1 60 60 60 60\n@ NS ns\nns A 127.0.0.1\nshort A 127.0.0.1\n";
const WITH_BIND: &str = "-dnsserver 127.0.0.1:53";

struct World<'a> {
    lab: &'a Lab,
    manager: &'a Host,
    ca: &'a Host,
    pebble: Pebble<'a>,
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn names_are_proven_by_dns_and_renewed() {
    let lab = boot("dns01", 2);
    let manager = lab.host(1);
    let ca = lab.host(2);
    let clock = Clock::build(&lab.folder());
    let preload = format!("LD_PRELOAD={}", clock.library.display());
    manager.start_daemon_through(&["env", &preload], Daemon::Full, &[]);
    ca.start_daemon(Daemon::Worker);
    form_started(&lab, 1, Daemon::Worker);

    let world = World {
        lab: &lab,
        manager,
        ca,
        pebble: Pebble::install(ca, manager),
    };
    world.start_servers();

    world.a_wildcard_needs_the_right_key();
    world.the_ca_asks_for_a_renewal();
    world.a_rate_limit_is_awaited();
    world.a_clock_in_1970_orders_nothing(&clock);
    world.a_short_certificate_is_renewed_by_its_age();
}

impl World<'_> {
    fn start_servers(&self) {
        self.ca
            .write_file("/root/named.conf", NAMED_CONF.as_bytes());
        self.ca.write_file("/root/zone", ZONE.as_bytes());
        self.ca
            .write_file("/root/front.py", include_bytes!("certificates/front.py"));

        // AppArmor would keep the original from reading these files.
        self.ca
            .shell("tsig-keygen skep >key.conf; cp $(command -v named) .")
            .ok();
        self.ca
            .start_script("named", "./named -g -4 -n 1 -c /root/named.conf");
        self.ca.start_script("front", "python3 front.py");
        self.pebble.start(self.lab, None, WITH_BIND);

        self.lab.wait_for("the servers answer", WAIT_LIMIT, || {
            let asked = "dig +short @127.0.0.1 ns.example.com | grep -q 127; curl -sk https://localhost:14001/dir";
            self.ca.shell(asked).is_ok()
        });

        // lego asks the zone's name server whether it has the record.
        let address = self.ca.address();
        self.manager
            .shell(&format!("echo {address} ns.example.com >>/etc/hosts"))
            .ok();

        let flags = "--acme-url https://rasp2:14001/dir --acme-root /root/pebble.pem --email pi@example.com";
        skep(self.lab, &format!("domain config {flags}")).ok();
    }

    fn wait_for_status(&self, name: &str, part: &str) {
        self.lab.wait_for(part, 2 * WAIT_LIMIT, || {
            domain_status(self.manager, name).contains(part)
        });
    }

    fn add_domain(&self, name: &str) {
        skep(
            self.lab,
            &format!("service update -d --domain-add {name} apps"),
        )
        .ok();
    }

    fn use_key(&self, secret: &str, key: &str) {
        let create = ["secret", "create", secret, "/root/key"];
        let server = self.ca.address();
        let variables = format!(
            "RFC2136_NAMESERVER={server}\nRFC2136_TSIG_ALGORITHM=hmac-sha256.\n\
             RFC2136_TSIG_KEY=skep\nRFC2136_TSIG_SECRET={key}\n\
             RFC2136_POLLING_INTERVAL=1\nLEGO_DNS_RESOLVERS={server}:53\n"
        );
        self.manager.write_file("/root/key", variables.as_bytes());
        self.manager.skep(&create).ok();

        skep(
            self.lab,
            &format!("domain config --dns rfc2136 --dns-secret {secret}"),
        )
        .ok();
    }

    fn a_wildcard_needs_the_right_key(&self) {
        let name = "*.apps.example.com";
        skep(
            self.lab,
            &format!("service create -q --name apps --domain {name} box:1 http 80"),
        )
        .ok();
        self.wait_for_status(name, "a wildcard needs a DNS provider");
        assert_eq!(self.pebble.orders(), 0);

        skep(self.lab, "domain config --dns no-such-provider").ok();
        let missing = "doesn't have the DNS provider no-such-provider";
        self.wait_for_status(name, missing);
        let examined = skep(self.lab, "doctor --format json").stdout;
        assert!(examined.contains(missing), "{examined}");

        self.use_key("wrong", "d3Jvbmc=");
        self.wait_for_status(name, "rfc2136: failed to insert");
        let examined = skep(self.lab, "doctor --format json").stdout;
        assert!(
            examined.contains("it has the DNS provider rfc2136"),
            "{examined}"
        );

        self.use_key(
            "right",
            &self
                .ca
                .shell("grep secret key.conf | cut -d '\"' -f 2")
                .ok(),
        );
        for node in self.lab.hosts() {
            self.lab.wait_for("the node serves it", WAIT_LIMIT, || {
                curl(self.ca, node, "http://any.apps.example.com", "--location").is_ok()
            });
        }
        assert!(
            skep(self.lab, "secret rm right")
                .refused()
                .contains("skep domain config")
        );
    }

    fn the_ca_asks_for_a_renewal(&self) {
        self.lab
            .wait_for("the renewal", WAIT_LIMIT, || self.pebble.issued() == 2);

        let records = self
            .ca
            .shell("dig +short @127.0.0.1 _acme-challenge.apps.example.com TXT");
        assert_eq!(records.ok(), "");
    }

    fn a_rate_limit_is_awaited(&self) {
        let name = "limited.example.com";
        self.ca.shell("touch limited").ok();
        self.add_domain(name);
        self.wait_for_status(name, "accepts orders again. The next attempt is in 3 hours");

        self.ca.shell("rm limited").ok();
        skep(self.lab, &format!("domain retry {name}")).ok();
        self.wait_for_status(name, "ready");
        assert_eq!(self.pebble.issued(), 3);
    }

    fn a_clock_in_1970_orders_nothing(&self, clock: &Clock) {
        let name = "early.example.com";
        let days_since_1970 = runtime::clock::wall().0 / 86_400_000;

        clock.set_days_ahead(-days_since_1970.cast_signed());
        self.add_domain(name);
        self.wait_for_status(name, "once the leader's clock is set");
        assert_eq!(self.pebble.issued(), 3);

        clock.set_days_ahead(0);
        self.wait_for_status(name, "ready");
        assert_eq!(self.pebble.issued(), 4);
    }

    /// The new pebble has forgotten both lego's account and that of the other challenges.
    fn a_short_certificate_is_renewed_by_its_age(&self) {
        self.ca.kill_program("pebble");
        self.pebble.start(self.lab, Some(15), WITH_BIND);
        self.add_domain("*.new.example.com");
        self.lab.wait_for("lego has a new account", WAIT_LIMIT, || {
            self.pebble.issued() > 0
        });

        skep(
            self.lab,
            "service update -d --domain-rm *.new.example.com apps",
        )
        .ok();
        self.manager.skep(&["domain", "config", "--dns", ""]).ok();
        self.add_domain("short.example.com");

        self.lab
            .wait_for("it is renewed and served", 3 * WAIT_LIMIT, || {
                let events = skep(self.lab, "events").ok();
                let of_name = events.lines().filter(|it| it.contains("short.example.com"));

                of_name.filter(|it| it.contains("certify")).count() >= 2
                    && curl(self.ca, self.ca, "https://short.example.com", "").is_ok()
            });

        let orders = self.ca.program_log("front");
        assert!(orders.contains("an order replaces a certificate"));
    }
}
