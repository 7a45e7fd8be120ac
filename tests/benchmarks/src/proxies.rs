//! One site behind skep's proxy, nginx, Caddy or Traefik, for the benchmarks that compare them.

use tests::cluster::{WAIT_LIMIT, boot, containers, form_with, skep};
use tests::domains::curl;
use tests::hosts::{Daemon, Host, Lab};
use tests::images::Image;

/// These addresses are not local. They exist only on the client's host.
pub const PUBLIC_NETWORK: &str = "198.51.100";
const TICKS_PER_SECOND: f64 = 100.0;

const STACK: &str = "
services:
  site:
    image: application:1
    x-domain: {name: site.local, port: 80, allow: [all]}
    deploy: {placement: {constraints: [node.hostname==rasp2]}}";

/// The application is a script, which runs with the node's Python.
const STACK_OF_SCRIPT: &str = "
    entrypoint: [/usr/bin/python3, /application.py, application, '80']
    ulimits: {nofile: 16384}
    volumes: ['/usr:/usr:ro', '/lib:/lib:ro', '/lib64:/lib64:ro', '/srv/application.py:/application.py:ro']";

/// The application answers with 1 KiB. It also has a picture, a large file, a path at which
/// requests wait, and one that answers only after it has read the whole body.
const APPLICATION: &str =
    "daemon off; master_process off; user root; pid /pid; error_log stderr crit;
events { worker_connections 16384; }
http {
    access_log off; keepalive_requests 1000000; client_max_body_size 0;
    limit_req_zone all zone=waiting:32k rate=1r/m;
    server {
        listen 80 backlog=4096 sndbuf=64k; root /;
        location / { return 200 BODY; }
        location /picture { sendfile on; }
        location /large { sendfile on; }
        location /wait { limit_req zone=waiting burst=1000000; }
        location /upload { proxy_pass http://127.0.0.1/; }
    }
}";

/// It may have more connections than skep's proxy. Only root reaches the task.
const NGINX: &str = "daemon off; user root; pid /root/nginx.pid; error_log stderr emerg;
worker_rlimit_nofile 16384;
events { worker_connections 16384; }
http {
    map $http_upgrade $connection_header { default upgrade; '' ''; }
    access_log off; keepalive_requests 1000000; client_max_body_size 0; proxy_max_temp_file_size 0;
    client_body_temp_path /tmp/nginx-bodies;
    upstream task { server TASK:80; keepalive 1024; keepalive_requests 1000000; }
    server {
        listen 8443 ssl http2; ssl_protocols TLSv1.3;
        ssl_certificate /root/site.pem; ssl_certificate_key /root/site.key;
        location / {
            proxy_pass http://task; proxy_http_version 1.1;
            proxy_set_header Connection $connection_header; proxy_set_header Upgrade $http_upgrade;
            proxy_set_header Host $host; proxy_set_header X-Forwarded-For $remote_addr;
            proxy_set_header X-Forwarded-Proto $scheme;
        }
    }
}";
const CADDY: &str = "{
    admin off
    auto_https off
}
https://site.local:8443 {
    tls /root/site.pem /root/site.key
    reverse_proxy TASK:80
}";
const TRAEFIK: &str = "
tls: {certificates: [{certFile: /root/site.pem, keyFile: /root/site.key}]}
http:
  routers: {site: {rule: Host(`site.local`), service: task, tls: {}}}
  services: {task: {loadBalancer: {servers: [{url: 'http://TASK:80'}]}}}";

/// The name, the file and its content, and the command.
const OTHER_PROXIES: [[&str; 4]; 3] = [
    [
        "nginx",
        "nginx.conf",
        NGINX,
        "nginx -e stderr -c /root/nginx.conf",
    ],
    ["Caddy", "Caddyfile", CADDY, "env HOME=/root caddy run"],
    [
        "Traefik",
        "routes.yaml",
        TRAEFIK,
        "traefik --entrypoints.site.address=:8443 --providers.file.filename=/root/routes.yaml \
         --global.checknewversion=false",
    ],
];

/// The site `site.local`, with one task.
#[derive(Debug)]
pub struct Site<'a> {
    pub lab: &'a Lab,
    /// It has the task and the proxies.
    pub node: &'a Host,
    pub client: &'a Host,
    task_address: String,
}

/// A proxy that serves the site.
#[derive(Debug)]
pub struct Proxy<'a> {
    pub name: &'a str,
    pub port: u16,
    node: &'a Host,
    /// The arguments of pgrep.
    processes: String,
}

/// The first host only manages, and the last one is no member of the cluster.
pub fn lab(name: &str, hosts: usize) -> Lab {
    let lab = boot(name, hosts);
    form_with(&lab, 1, Daemon::Full);

    lab.host(hosts).skep(&["leave"]).ok();
    skep(&lab, &format!("node rm --force --yes rasp{hosts}")).ok();
    skep(&lab, "node update --availability drain rasp1").ok();
    lab
}

impl<'a> Site<'a> {
    pub fn deploy(lab: &'a Lab, client: &'a Host) -> Site<'a> {
        Site::deploy_stack(lab, client, STACK)
    }

    pub fn deploy_script(lab: &'a Lab, client: &'a Host, script: &[u8]) -> Site<'a> {
        lab.host(2).write_file("/srv/application.py", script);
        Site::deploy_stack(lab, client, &format!("{STACK}{STACK_OF_SCRIPT}"))
    }

    fn deploy_stack(lab: &'a Lab, client: &'a Host, stack: &str) -> Site<'a> {
        let node = lab.host(2);
        node.load_image(&application(node).archive());
        lab.host(1).write_file("/root/site.yml", stack.as_bytes());
        skep(lab, "stack deploy -c /root/site.yml bench").ok();

        let authority = skep(lab, "domain ca").ok();
        client.write_file("/root/ca.pem", authority.as_bytes());

        let container = containers(node, "bench_site").remove(0);
        let addresses = "{{range .NetworkSettings.Networks}}{{println .IPAddress}}{{end}}";
        let task_address = node
            .docker(&["inspect", "-f", addresses, &container])
            .lines()
            .remove(0);
        let make_certificate = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes \
            -keyout site.key -out site.pem -subj /CN=site -addext subjectAltName=DNS:site.local";
        node.shell(make_certificate).ok();

        let site = Site {
            lab,
            node,
            client,
            task_address,
        };
        site.wait_for_answer(443);
        site
    }

    /// Gives the client the addresses of [`PUBLIC_NETWORK`].
    pub fn add_public_addresses(&self) {
        let network = format!("{PUBLIC_NETWORK}.0/24");
        let own_addresses = format!("ip route add local {network} dev lo");
        let way_back = format!("ip route add {network} via {}", self.client.address());
        self.client.shell(&own_addresses).ok();
        self.node.shell(&way_back).ok();

        let from_outside = format!("--insecure --interface {PUBLIC_NETWORK}.100");
        curl(self.client, self.node, "https://site.local", &from_outside).ok();
    }

    /// Starts skep's proxy again, with the limits for a node of this size.
    pub fn set_memory(&self, mebibytes: u64) {
        let script = format!(
            "sed 's/^MemTotal:.*/MemTotal: {} kB/' /proc/meminfo >/root/meminfo-{mebibytes}
            mount --bind /root/meminfo-{mebibytes} /proc/meminfo
            kill $(pgrep -f 'serve-domain[s]')",
            mebibytes << 10
        );
        self.node.shell(&script).ok();
        self.wait_for_answer(443);
    }

    /// Runs the proxy with this name during the measurement.
    pub fn with_proxy(&self, name: &str, measure: impl FnOnce(&Proxy<'_>)) {
        let node = self.node;
        if name == "skep" {
            let processes = "-f serve-domain[s]".to_owned();
            return measure(&Proxy {
                name,
                port: 443,
                node,
                processes,
            });
        }

        let found = OTHER_PROXIES.into_iter().find(|it| it[0] == name);
        let [name, file, config, command] = found.expect("there is a proxy with this name");
        let config = config.replace("TASK", &self.task_address);
        node.write_file(&format!("/root/{file}"), config.as_bytes());
        node.start_script(name, command);

        // The task is nginx too, but in a namespace of its own.
        let processes = format!("--ns $$ --nslist net -x {}", name.to_lowercase());
        let proxy = Proxy {
            name,
            port: 8_443,
            node,
            processes,
        };
        self.wait_for_answer(proxy.port);
        measure(&proxy);

        // It may have ended by itself.
        node.shell(&format!("kill -KILL $(pgrep {}) || true", proxy.processes))
            .ok();
        self.lab.wait_for("it has ended", WAIT_LIMIT, || {
            node.shell("ss -Hltn sport 8443").ok().is_empty()
        });
    }

    fn wait_for_answer(&self, port: u16) {
        let url = format!("https://site.local:{port}/");
        self.lab.wait_for(&url, WAIT_LIMIT, || {
            curl(self.client, self.node, &url, "--insecure").is_ok()
        });
    }
}

impl Proxy<'_> {
    pub fn process_ids(&self) -> Vec<String> {
        let script = format!("set -f; pgrep {} || true", self.processes);
        self.node.shell(&script).lines()
    }

    /// Returns the sum of a field of `/proc/PID/status`.
    pub fn mebibytes(&self, field: &str) -> f64 {
        self.sum("status", &format!("/^{field}:/ {{ sum += $2 }}")) / 1024.0
    }

    pub fn cpu_seconds(&self) -> f64 {
        self.sum("stat", "{ sum += $14 + $15 }") / TICKS_PER_SECOND
    }

    fn sum(&self, file: &str, rule: &str) -> f64 {
        let processes = &self.processes;
        let script = format!(
            "set -f; for it in $(pgrep {processes}); do cat /proc/$it/{file}; done | \
             awk '{rule} END {{ print sum + 0 }}'"
        );
        let printed = self.node.shell(&script).ok();
        printed.parse().expect("it is a number")
    }
}

/// The image has this machine's nginx, with its libraries.
fn application(host: &Host) -> Image {
    let program = host.shell("command -v nginx").ok();
    let libraries = host
        .shell(&format!("ldd {program} | grep -o '/[^ ]*'"))
        .lines();

    let mut image = Image::new("application:1")
        .file(
            "/nginx.conf",
            APPLICATION.replace("BODY", &"x".repeat(1_024)),
        )
        .file("/picture", vec![0_u8; 30_000])
        .file("/large", vec![0_u8; 8 << 20])
        .file("/etc/passwd", "root:x:0:0::/:\n")
        .file("/etc/group", "root:x:0:\n")
        .file("/var/lib/nginx/empty", "")
        .entrypoint(&[&program, "-e", "stderr", "-c", "/nginx.conf"]);
    for path in libraries.iter().chain([&program]) {
        image = image.file(path, std::fs::read(path).expect("the file exists"));
    }
    image
}
