//! The same scenarios for skep and Docker Swarm, on three managers and one worker.

use super::orchestrator::{Cluster, WAIT_LIMIT, boot, containers, engine_version, run_container};
use super::{Orchestrator, Results, Unit};
use runtime::clock::wall;
use std::path::Path;
use std::sync::OnceLock;
use std::thread::sleep;
use std::time::{Duration, Instant};
use tests::hosts::binary;

const HOSTS: usize = 4;
const MANAGERS: usize = 3;
const WORKER: usize = 4;
const REPLICAS: usize = 12;
/// A process that ends at SIGTERM.
const APPLICATION: &str = "box:1 graceful";
const IPVS: &str = "/proc/net/ip_vs";
const WRITE_ATTEMPT_PERIOD: Duration = Duration::from_millis(100);

type Figures = Vec<(&'static str, Unit, f64)>;
type Scenario = fn(&Run, &str) -> Figures;

const SCENARIOS: [(&str, Scenario); 8] = [
    ("power", Run::power_loss),
    ("cable", Run::cut_cable),
    ("create", Run::create_and_scale),
    ("update", Run::rolling_update),
    ("crash", Run::crash),
    ("overlay", Run::overlay),
    ("outage", Run::power_cycle),
    ("leader", Run::leader_loss),
];

#[derive(Debug, Clone)]
pub struct Plan {
    pub orchestrators: Vec<Orchestrator>,
    /// Names of scenarios. Empty: all.
    pub scenarios: Vec<String>,
    pub rounds: u64,
    /// The pause before a failure, and the length of a network measurement.
    pub pause: Duration,
}

struct Run {
    cluster: Cluster,
    pause: Duration,
}

/// Panics if a scenario does not reach its result.
pub fn run(plan: &Plan) -> Results {
    let mut results = None;
    // The orchestrators take turns, so that a noisy machine affects all of them.
    for orchestrator in (0..plan.rounds).flat_map(|_| &plan.orchestrators) {
        let lab = boot(&format!("{orchestrator:?}").to_lowercase(), HOSTS);
        let results = results.get_or_insert_with(|| Results::new(&engine_version(&lab)));
        let run = Run {
            cluster: Cluster::form(lab, *orchestrator, MANAGERS),
            pause: plan.pause,
        };
        for (name, scenario) in SCENARIOS {
            if plan.scenarios.is_empty() || plan.scenarios.iter().any(|it| it == name) {
                for (row, unit, value) in scenario(&run, name) {
                    results.add(orchestrator.name(), row, unit, value);
                }
                run.cluster.wait_until_healthy();
                run.cluster.remove(name);
            }
        }
    }
    results.unwrap_or_default()
}

impl Run {
    fn deploy(&self, service: &str, replicas: usize, rest: &str) {
        sleep(self.pause);
        self.cluster.deploy(service, replicas, rest);
        sleep(self.pause);
    }

    /// The seconds from the failure until all tasks of the host run elsewhere.
    fn failover(&self, service: &str, host: usize, fail: impl FnOnce()) -> f64 {
        let lost = containers(self.cluster.lab.host(host), service).len();
        let since = wall();
        fail();
        self.cluster.wait_for_starts(service, lost, since)
    }

    /// Deploys one task for each host. Repeats that if `host` is not yet trusted after a failure.
    fn spread(&self, service: &str, host: usize) {
        self.cluster
            .lab
            .wait_for("the host gets a task", WAIT_LIMIT, || {
                self.deploy(service, HOSTS, APPLICATION);
                let has_task = !containers(self.cluster.lab.host(host), service).is_empty();
                if !has_task {
                    self.cluster.remove(service);
                }
                has_task
            });
    }

    fn power_loss(&self, service: &str) -> Figures {
        let lab = &self.cluster.lab;
        self.spread(service, WORKER);
        let seconds = self.failover(service, WORKER, || lab.power_off(WORKER));
        lab.power_on(WORKER);
        vec![(
            "A worker loses power: its task runs again",
            Unit::Seconds,
            seconds,
        )]
    }

    fn cut_cable(&self, service: &str) -> Figures {
        let lab = &self.cluster.lab;
        self.spread(service, WORKER);
        let seconds = self.failover(service, WORKER, || lab.cut(WORKER));
        lab.heal(WORKER);
        vec![(
            "Its cable is cut: its task runs again",
            Unit::Seconds,
            seconds,
        )]
    }

    fn leader_loss(&self, service: &str) -> Figures {
        let lab = &self.cluster.lab;
        let leader = self.cluster.leader();
        self.spread(service, leader);
        let mut accepted = 0.0;
        let seconds = self.failover(service, leader, || {
            let since = Instant::now();
            lab.power_off(leader);
            accepted = (self.first_write(leader % MANAGERS + 1) - since).as_secs_f64();
        });
        lab.power_on(leader);
        vec![
            (
                "The leader loses power: a change is accepted",
                Unit::Seconds,
                accepted,
            ),
            (
                "The leader loses power: its task runs again",
                Unit::Seconds,
                seconds,
            ),
        ]
    }

    /// An attempt may hang, so the next one does not wait for it.
    fn first_write(&self, manager: usize) -> Instant {
        let accepted = &OnceLock::new();
        let start = Instant::now();
        std::thread::scope(|scope| {
            while accepted.get().is_none() && start.elapsed() < WAIT_LIMIT {
                let label = format!("--label-add attempt={}", start.elapsed().as_millis());
                scope.spawn(move || {
                    let update = format!("node update {label} rasp{WORKER}");
                    if self.cluster.run_on(manager, &update).is_ok() {
                        accepted.get_or_init(Instant::now);
                    }
                });
                sleep(WRITE_ATTEMPT_PERIOD.max(start.elapsed() / 20));
            }
        });
        *accepted.get().expect("the other managers elect a leader")
    }

    fn create_and_scale(&self, service: &str) -> Figures {
        let [created_directly, scaled_directly] = self.create_and_scale_directly();

        sleep(self.pause);
        let since = wall();
        self.cluster.create(service, REPLICAS, APPLICATION);
        let created = self.cluster.wait_for_starts(service, REPLICAS, since);

        sleep(self.pause);
        let since = wall();
        self.cluster
            .run(&format!("service scale -d {service}={}", 3 * REPLICAS))
            .ok();
        let scaled = self.cluster.wait_for_starts(service, 2 * REPLICAS, since);

        vec![
            ("Create 12 replicas", Unit::Seconds, created),
            (
                "Create 12 replicas, relative to Docker alone",
                Unit::Percent,
                100.0 * created / created_directly,
            ),
            ("Scale from 12 to 36", Unit::Seconds, scaled),
            (
                "Scale from 12 to 36, relative to Docker alone",
                Unit::Percent,
                100.0 * scaled / scaled_directly,
            ),
        ]
    }

    /// Returns the seconds that the engines need for the same containers, if they get all calls at
    /// once.
    fn create_and_scale_directly(&self) -> [f64; 2] {
        const SERVICE: &str = "direct";
        let lab = &self.cluster.lab;

        let seconds = [0..REPLICAS, REPLICAS..3 * REPLICAS].map(|slots| {
            sleep(self.pause);
            let since = wall();
            std::thread::scope(|scope| {
                for slot in slots.clone() {
                    let host = lab.host(slot % HOSTS + 1);
                    scope.spawn(move || run_container(host, SERVICE, &format!("{SERVICE}{slot}")));
                }

                // The polling takes some of the engines' time, as it does beside an orchestrator.
                self.cluster.wait_for_starts(SERVICE, slots.len(), since)
            })
        });

        for host in lab.hosts() {
            let all = containers(host, SERVICE).join(" ");
            host.shell(&format!("docker rm --force {all}")).ok();
        }
        seconds
    }

    fn rolling_update(&self, service: &str) -> Figures {
        self.deploy(service, HOSTS, APPLICATION);
        let since = wall();
        self.cluster
            .run(&format!("service update -d -q --force {service}"))
            .ok();
        let seconds = self.cluster.wait_for_starts(service, HOSTS, since);
        vec![("Rolling update of 4 replicas", Unit::Seconds, seconds)]
    }

    fn crash(&self, service: &str) -> Figures {
        self.deploy(
            service,
            1,
            &format!("--constraint node.role==worker {APPLICATION}"),
        );
        let host = self.cluster.lab.host(WORKER);
        let container = &containers(host, service)[0];
        let process = host
            .docker(&["inspect", "--format", "{{.State.Pid}}", container])
            .ok();
        let kill = || drop(host.shell(&format!("kill -KILL {process}")).ok());
        vec![(
            "A container crashes",
            Unit::Seconds,
            self.failover(service, WORKER, kill),
        )]
    }

    fn power_cycle(&self, service: &str) -> Figures {
        let lab = &self.cluster.lab;
        self.deploy(service, REPLICAS, APPLICATION);
        (1..=HOSTS).for_each(|it| lab.power_off(it));
        let since = wall();
        lab.power_on_all();
        let seconds = self.cluster.wait_for_starts(service, REPLICAS, since);
        vec![(
            "Power returns to all: 12 replicas run",
            Unit::Seconds,
            seconds,
        )]
    }

    fn overlay(&self, service: &str) -> Figures {
        self.cluster.run("network create -d overlay net").ok();
        let sink = |host, flags| {
            format!("--network net {flags} --constraint node.hostname==rasp{host} box:1 sink 80")
        };
        self.cluster
            .deploy("client", 1, &sink(1, "--endpoint-mode dnsrr"));
        self.deploy(service, 1, &sink(WORKER, "--endpoint-mode dnsrr"));

        let host = self.cluster.lab.host(1);
        let client = format!("docker exec {} /testbox", containers(host, "client")[0]);
        let measure = |testbox: &str, what: &str, address: &str| {
            let millis = self.pause.as_millis();
            let output = host.shell(&format!("{testbox} {what} {address} {millis}"));
            output.ok().parse().expect("testbox prints a number")
        };

        let task = format!("{service}:80");
        let mut figures = vec![
            (
                "Overlay network: TCP throughput",
                Unit::GigabitsPerSecond,
                measure(&client, "throughput", &task),
            ),
            (
                "Overlay network: round trip",
                Unit::Microseconds,
                measure(&client, "round-trip", &task),
            ),
        ];

        // Docker Swarm needs IPVS for both, which the kernels of some test machines lack.
        if self.cluster.orchestrator == Orchestrator::Skep || Path::new(IPVS).exists() {
            self.deploy("balanced", 1, &sink(WORKER, "--publish 8080:80"));

            let on_host = binary("testbox").display().to_string();
            let other_node = format!("{}:8080", self.cluster.lab.host(2).address());
            figures.extend([
                (
                    "Virtual IP: round trip",
                    Unit::Microseconds,
                    measure(&client, "round-trip", "balanced:80"),
                ),
                (
                    "Published port, through a third node: round trip",
                    Unit::Microseconds,
                    measure(&on_host, "round-trip", &other_node),
                ),
            ]);
            self.cluster.remove("balanced");
        }

        self.cluster.remove("client");
        figures
    }
}
