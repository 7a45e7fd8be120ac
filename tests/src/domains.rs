//! Requests to domains, and Debian's pebble as their CA.

use crate::cluster::{WAIT_LIMIT, form, rows, skep, text};
use crate::hosts::{Host, Lab, Output};
use serde_json::json;

/// An ACME server on port 14000 of a host.
#[derive(Debug)]
pub struct Pebble<'a> {
    host: &'a Host,
}

/// Creates a cluster with one manager, and returns the last host, which is not part of it.
pub fn form_with_visitor(lab: &Lab) -> &Host {
    form(lab, 1);

    let visitor = lab.hosts().last().expect("a lab has hosts");
    visitor.skep(&["leave"]).ok();
    skep(lab, &format!("node rm --force --yes {}", visitor.name())).ok();
    visitor
}

/// Asks the node for the site, and trusts only the CA in `/root/ca.pem`.
pub fn curl(client: &Host, node: &Host, url: &str, options: &str) -> Output {
    client.shell(&curl_command(node, url, options))
}

/// Like [`curl`], but from a machine of the local network, which has the files of the first host.
pub fn visit(lab: &Lab, node: &Host, url: &str, options: &str) -> Output {
    lab.shell_outside(lab.host(1), &curl_command(node, url, options))
}

fn curl_command(node: &Host, url: &str, options: &str) -> String {
    let address = node.address();
    format!("curl -sSf -m 30 --cacert ca.pem --connect-to ::{address}: {options} {url}")
}

pub fn domain_status(host: &Host, name: &str) -> String {
    let domains = rows(host, &["domain", "ls"]);
    let found = domains.iter().find(|it| text(it, "URL").ends_with(name));
    found.map_or(String::new(), |it| text(it, "Status").to_owned())
}

impl<'a> Pebble<'a> {
    /// Makes the certificate of the server, and puts it into `/root/pebble.pem` on the manager.
    pub fn install(host: &'a Host, manager: &Host) -> Pebble<'a> {
        let name = host.name();
        let certificate = host.shell(&format!(
            "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes \
             -keyout pebble.key -out pebble.pem -subj /CN={name} -addext subjectAltName=DNS:{name} \
             -addext basicConstraints=CA:FALSE 2>/dev/null; cat pebble.pem"
        ));

        manager.write_file("/root/pebble.pem", certificate.ok().as_bytes());
        Pebble { host }
    }

    /// Makes `/root/ca.pem` its root. Without `-dnsserver`, it finds names in `/etc/hosts`.
    pub fn start(&self, lab: &Lab, validity_seconds: Option<u32>, flags: &str) {
        let config = json!({"pebble": {
            "listenAddress": "0.0.0.0:14000",
            "managementListenAddress": "0.0.0.0:15000",
            "certificate": "/root/pebble.pem",
            "privateKey": "/root/pebble.key",
            "httpPort": 80,
            "tlsPort": 443,
            "certificateValidityPeriod": validity_seconds,
        }});
        self.host
            .write_file("/root/pebble.json", config.to_string().as_bytes());

        let command = format!(
            "env PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=0 PEBBLE_AUTHZREUSE=0 \
             pebble -config /root/pebble.json {flags}"
        );
        self.host.start_script("pebble", &command);

        lab.wait_for("pebble answers", WAIT_LIMIT, || {
            self.host
                .shell("curl -skf https://localhost:15000/roots/0 >ca.pem")
                .is_ok()
        });
    }

    pub fn issued(&self) -> usize {
        self.host
            .program_log("pebble")
            .matches("Issued certificate")
            .count()
    }

    pub fn orders(&self) -> usize {
        self.host
            .program_log("pebble")
            .matches("Added order")
            .count()
    }
}
