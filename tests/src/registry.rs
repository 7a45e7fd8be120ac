//! Debian's `docker-registry` on the first host of a lab, with TLS and a password.

use crate::cluster::WAIT_LIMIT;
use crate::hosts::{Host, Lab, Output, binary};
use crate::images::Image;

pub const ADDRESS: &str = "rasp1:5000";
pub const USER: &str = "pi";
const PROGRAM: &str = "registry";
const CONFIG: &str = "
version: 0.1
log: {level: error}
storage: {filesystem: {rootdirectory: /srv/registry}}
http: {addr: ':5000', tls: {certificate: '/etc/docker/certs.d/rasp1:5000/ca.crt', key: /srv/key}}
auth: {htpasswd: {realm: lab, path: /srv/users}}
";

#[derive(Debug)]
pub struct Registry<'a> {
    lab: &'a Lab,
    password: String,
}

impl<'a> Registry<'a> {
    /// Starts it. All engines trust its certificate, and `docker` on the first host is logged in.
    pub fn new(lab: &'a Lab) -> Registry<'a> {
        let host = lab.host(1);
        let own =
            rcgen::generate_simple_self_signed([host.name().to_owned()]).expect("a host name");
        for host in lab.hosts() {
            host.write_file(
                &format!("/etc/docker/certs.d/{ADDRESS}/ca.crt"),
                own.cert.pem().as_bytes(),
            );
        }
        host.write_file("/srv/key", own.signing_key.serialize_pem().as_bytes());
        host.write_file("/srv/registry.yml", CONFIG.as_bytes());
        let mut registry = Registry {
            lab,
            password: String::new(),
        };
        registry.change_password();
        registry.start();
        registry
    }

    pub fn start(&self) {
        let host = self.lab.host(1);
        let program = binary("tools/docker-registry");
        let command = [&program.display().to_string(), "serve", "/srv/registry.yml"];
        host.start_program(PROGRAM, &command.map(str::to_owned));
        self.lab.wait_for("the registry answers", WAIT_LIMIT, || {
            self.docker_login(host).is_ok()
        });
    }

    pub fn kill(&self) {
        self.lab.host(1).kill_program(PROGRAM);
    }

    /// Earlier logins become invalid, as when an access token expires.
    pub fn change_password(&mut self) {
        // `???` and `>>>` differ between the two alphabets of base64. Docker accepts only one.
        self.password = format!("???>>>{:x}", runtime::clock::seed());
        let host = self.lab.host(1);
        let bcrypt = "print crypt(<>, '$2b$04$' . '.' x 22)";
        let hash = host
            .run_with_input(&["perl", "-e", bcrypt], self.password.as_bytes())
            .ok();
        host.write_file("/srv/users", format!("{USER}:{hash}\n").as_bytes());
    }

    pub fn docker_login(&self, host: &Host) -> Output {
        login(host, "docker", &self.password)
    }

    pub fn skep_login(&self, host: &Host) -> Output {
        login(host, &binary("skep").display().to_string(), &self.password)
    }

    /// Afterwards, no host has the image.
    pub fn push(&self, image: &Image) {
        let host = self.lab.host(1);
        host.load_image(&image.archive());
        host.run(&["docker", "push", image.reference()]).ok();
        host.docker(&["image", "rm", image.reference()]).ok();
    }

    /// How often a host has asked for a manifest. Docker Hub limits these requests.
    pub fn lookups_by(&self, client: &Host) -> usize {
        let log = self.lab.host(1).program_log(PROGRAM);
        let from_client = format!("{} ", client.address());

        let requests = log.lines().filter(|it| it.starts_with(&from_client));
        requests.filter(|it| it.contains("/manifests/")).count()
    }

    /// The digests of the layers and configurations that it has sent.
    pub fn downloads(&self) -> Vec<String> {
        let log = self.lab.host(1).program_log(PROGRAM);
        let sent = log
            .lines()
            .filter(|it| it.contains("\"GET ") && it.contains("\" 200 "));
        sent.filter_map(|it| Some(it.split_once("/blobs/")?.1.split_once(' ')?.0.to_owned()))
            .collect()
    }
}

/// `program`: `docker` or `skep`.
pub fn login(host: &Host, program: &str, password: &str) -> Output {
    host.run_with_input(
        &[program, "login", "-u", USER, "--password-stdin", ADDRESS],
        password.as_bytes(),
    )
}
