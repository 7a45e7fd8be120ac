//! A cluster of skep or Docker Swarm on simulated hosts. Both have the same commands. Times come
//! from the events of each Docker Engine, not from what an orchestrator reports.

use common::WallTime;
use serde_json::{Value, json};
use std::io::{self, Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::time::Duration;
use tests::cluster;
use tests::hosts::{Daemon, Engine, Host, Lab, Output};
use tests::images::testbox;

pub(super) const WAIT_LIMIT: Duration = Duration::from_secs(180);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Orchestrator {
    Skep,
    Swarm,
    /// With a heartbeat every second instead of every 5 s, and without the restart delay of 5 s.
    TunedSwarm,
}

impl Orchestrator {
    pub const ALL: [Orchestrator; 3] = [Self::Skep, Self::Swarm, Self::TunedSwarm];

    pub fn name(self) -> &'static str {
        match self {
            Orchestrator::Skep => "skep",
            Orchestrator::Swarm => "Docker Swarm",
            Orchestrator::TunedSwarm => "Swarm, tuned",
        }
    }
}

#[derive(Debug)]
pub(super) struct Cluster {
    pub(super) lab: Lab,
    pub(super) orchestrator: Orchestrator,
    managers: usize,
}

/// Hosts with the newer Docker Engine of `deploy/dev/test-tools`, and the image `box:1`.
pub(super) fn boot(name: &str, hosts: usize) -> Lab {
    let lab = Lab::with_engines(name, &vec![Engine::ClassicStore; hosts]);
    lab.load_image(&testbox("box:1").archive());
    lab
}

pub(super) fn engine_version(lab: &Lab) -> String {
    format!(
        "Docker {}",
        lab.host(1)
            .docker(&["version", "--format", "{{.Server.Version}}"])
            .ok()
    )
}

impl Cluster {
    /// The first hosts become managers.
    pub(super) fn form(lab: Lab, orchestrator: Orchestrator, managers: usize) -> Cluster {
        let cluster = Cluster {
            lab,
            orchestrator,
            managers,
        };
        if orchestrator == Orchestrator::Skep {
            cluster::form_with(&cluster.lab, managers, Daemon::Worker);
            return cluster;
        }
        let first = cluster.lab.host(1).address();
        let heartbeat = if orchestrator == Orchestrator::TunedSwarm {
            "1s"
        } else {
            "5s"
        };
        let init =
            format!("swarm init --advertise-addr {first} --dispatcher-heartbeat {heartbeat}");
        cluster.run(&init).ok();
        for host in cluster.lab.hosts().skip(1) {
            let role = if host.index() <= managers {
                "manager"
            } else {
                "worker"
            };
            let token = cluster.run(&format!("swarm join-token -q {role}")).ok();
            let join = format!(
                "swarm join --advertise-addr {} --token {token}",
                host.address()
            );
            let joined = cluster.run_on(host.index(), &format!("{join} {first}:2377"));
            assert!(joined.is_ok(), "{}", joined.stderr);
        }
        cluster.wait_until_healthy();
        cluster
    }

    pub(super) fn run(&self, command: &str) -> Output {
        self.run_on(1, command)
    }

    pub(super) fn run_on(&self, host: usize, command: &str) -> Output {
        let program = if self.orchestrator == Orchestrator::Skep {
            "skep"
        } else {
            "docker"
        };
        self.lab
            .host(host)
            .shell(&format!("exec timeout 20 {program} {command}"))
    }

    /// Returns at once. `rest`: more flags, the image and its arguments.
    pub(super) fn create(&self, service: &str, replicas: usize, rest: &str) {
        let is_tuned = self.orchestrator == Orchestrator::TunedSwarm;
        let delay = if is_tuned { "--restart-delay 0s" } else { "" };
        let name = format!("--name {service} --container-label bench={service}");
        self.run(&format!(
            "service create -d -q {name} --replicas {replicas} {delay} {rest}"
        ))
        .ok();
    }

    /// Returns when the managers list all replicas as running.
    pub(super) fn deploy(&self, service: &str, replicas: usize, rest: &str) {
        self.create(service, replicas, rest);
        self.lab.wait_for("all replicas run", WAIT_LIMIT, || {
            let listed = self
                .run("service ls --format '{{.Name}} {{.Replicas}}'")
                .stdout;
            listed
                .lines()
                .any(|it| it == format!("{service} {replicas}/{replicas}"))
        });
    }

    pub(super) fn remove(&self, service: &str) {
        // The managers may be in an election.
        let remove = || self.run(&format!("service rm {service}")).is_ok();
        self.lab
            .wait_for("the service is removed", WAIT_LIMIT, remove);
        self.lab
            .wait_for("its containers have stopped", WAIT_LIMIT, || {
                self.lab
                    .hosts()
                    .all(|it| containers(it, service).is_empty())
            });
    }

    pub(super) fn wait_until_healthy(&self) {
        self.lab.wait_for("all nodes are ready", WAIT_LIMIT, || {
            let nodes = self.nodes();
            let count = |word| nodes.matches(word).count();
            count("Ready") == self.lab.hosts().count()
                && (count("Leader"), count("Reachable")) == (1, self.managers - 1)
        });
    }

    pub(super) fn leader(&self) -> usize {
        let nodes = self.nodes();
        let is_leader = |host: &&Host| {
            nodes
                .lines()
                .any(|it| it.starts_with(host.name()) && it.ends_with("Leader"))
        };
        self.lab
            .hosts()
            .find(is_leader)
            .expect("there is a leader")
            .index()
    }

    fn nodes(&self) -> String {
        self.run("node ls --format '{{.Hostname}} {{.Status}} {{.ManagerStatus}}'")
            .stdout
    }

    /// The seconds from `since` to each start of a container of the service, in ascending order.
    pub(super) fn starts(&self, service: &str, since: WallTime) -> Vec<f64> {
        let seconds = |at: WallTime| format!("{}.{:03}", at.0 / 1_000, at.0 % 1_000);
        let from = seconds(since);
        let until = seconds(runtime::clock::wall());
        let filters = format!(r#"{{"event":["start"],"label":["bench={service}"]}}"#);
        let request = format!("GET /events?since={from}&until={until}&filters={filters}");
        let answers: String = self
            .lab
            .hosts()
            .flat_map(|it| call_engine(it, &request, ""))
            .collect();
        let start = |line| serde_json::from_str::<Value>(line).ok()?["timeNano"].as_u64();
        let after = |nanos: u64| (nanos / 1_000_000).saturating_sub(since.0) as f64 / 1e3;
        let mut starts: Vec<f64> = answers.lines().filter_map(start).map(after).collect();
        starts.sort_by(f64::total_cmp);
        starts
    }

    /// The seconds from `since` until so many containers have started.
    pub(super) fn wait_for_starts(&self, service: &str, count: usize, since: WallTime) -> f64 {
        assert!(count > 0, "no container of {service} is affected");
        let mut last = None;
        self.lab
            .wait_for("the containers have started", WAIT_LIMIT, || {
                last = self.starts(service, since).get(count - 1).copied();
                last.is_some()
            });
        last.expect("the wait has ended")
    }
}

/// The IDs of the service's running containers.
pub(super) fn containers(host: &Host, service: &str) -> Vec<String> {
    host.docker(&["ps", "-q", "--filter", &format!("label=bench={service}")])
        .lines()
}

/// Creates and starts a container like a task of the service, without an orchestrator.
pub(super) fn run_container(host: &Host, service: &str, name: &str) -> io::Result<()> {
    let config = json!({"Image": "box:1", "Cmd": ["graceful"], "Labels": {"bench": service}});

    let create = format!("POST /containers/create?name={name}");
    call_engine(host, &create, &config.to_string())?;
    call_engine(host, &format!("POST /containers/{name}/start"), "").map(drop)
}

/// Cheaper than `docker`, which would slow down what is measured. Fails if the host is off.
fn call_engine(host: &Host, method_and_path: &str, json: &str) -> io::Result<String> {
    let length = json.len();
    let headers = format!("Content-Type: application/json\r\nContent-Length: {length}");
    let request = format!("{method_and_path} HTTP/1.0\r\n{headers}\r\n\r\n{json}");

    let mut stream = UnixStream::connect(host.engine_socket())?;
    stream.set_read_timeout(Some(WAIT_LIMIT))?;
    stream.write_all(request.as_bytes())?;

    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    Ok(answer)
}
