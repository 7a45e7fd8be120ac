//! The commands of scenarios that concern the health of the cluster.
//!
//! ```text
//! monitor 40s        lets the time pass, while the leader fires and resolves alerts
//! health             prints the entries of the status, their cards, and all alerts so far
//! refusals db        prints what `skep why` says about each node
//! domain db          gives the service a domain
//! accept-loss data
//! address a          adds a floating address that the node holds
//! undelivered        the probe of that address fails
//! a address-conflict the node finds another device with that address
//! a proxy-fails      the node reports seven failures of its proxy
//! site db            gives the service a domain that needs no certificate
//! loads              all nodes report a load without a fault
//! a cannot-reach b   the node's pings through the tunnel get no answer
//! login web db       gives the first service a domain whose logins the second one checks
//! second-site db 81  adds a domain that leads to this port
//! a closed db 80     the node finds that the tasks of the service do not listen on the port
//! a open db 80       it finds that they do
//! site-port db 81    changes only the port to which the domain of the service leads
//! a paused db        a user runs `docker pause` for the tasks of the service
//! a proxy-full       the node reports that its proxy has no room for requests
//! answers db 502     a proxy has answered five requests with this status
//! strangers-provoke-errors db    five requests from the internet have reached it, and got 500
//! b has-quorum       the node answers as the manager of its own cluster
//! delivery-fails     the receiver does not accept an alert
//! x-standby db data  the spec of the service asks for a standby of the volume
//! snapshots-lost     a check finds the repository empty
//! ```

use super::World;
use common::cluster::alert::{Receiver, ReceiverKind};
use common::domains::traffic::TrafficReport;
use common::domains::{Auth, ForwardAuth, Route, TlsMode};
use common::formats::units::parse_duration;
use common::network::floating::FloatingAddress;
use common::network::report::NetworkReport;
use common::node::load::NodeLoad;
use common::status::problem::{Problem, entries};
use common::volume::standby::StandbyPolicy;
use manager_core::features::alert_monitor::AlertMonitor;
use manager_core::requests::replications;
use manager_core::state::alerts::AlertChange;
use manager_core::state::backups::BackupChange;
use manager_core::state::change::Change;
use manager_core::status::{self, Quorum};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

const ADDRESS: Ipv4Addr = Ipv4Addr::new(192, 168, 1, 50);
const CHECK_PERIOD: Duration = Duration::from_secs(2);

impl World {
    /// Returns whether it is one of these commands.
    pub(super) fn health_step(&mut self, words: &[&str]) -> bool {
        match words {
            ["monitor", time] => self.monitor(parse_duration(time).expect("a duration")),
            ["health"] => self.show_health(),
            ["refusals", service] => self.show_refusals(service),
            ["accept-loss", volume] => {
                let changes = self
                    .view()
                    .with_draft(|it| replications::accept_loss(it, volume));
                self.commit(changes.expect("it exists"));
            }
            ["address", node] => self.add_held_address(node),
            ["domain", service] => {
                let route = "web.example".parse().expect("it is a route");
                self.commit(self.edit(service, |it| it.domains = vec![route]));
            }
            ["undelivered"] => self.reported.address_probe.undelivered = [ADDRESS].into(),
            [node, "proxy-fails"] => {
                let load = NodeLoad {
                    proxy_failures: 7,
                    ..healthy_load()
                };
                self.reported.set_node_load(self.node(node).id, load);
            }
            ["site", service] => {
                let mut route: Route = "web.example".parse().expect("it is a route");
                route.tls = TlsMode::Off;
                self.commit(self.edit(service, |it| it.domains = vec![route]));
            }
            ["loads"] => {
                for node in self.state.nodes() {
                    self.reported.set_node_load(node.id, healthy_load());
                    self.reported.node_loads_at.insert(node.id, self.now);
                }
            }
            [node, "cannot-reach", other] => {
                let other = self.node(other).id;
                self.network_report(node).unreachable_nodes.insert(other);
            }
            ["login", service, login] => {
                let mut route = self.service(login).spec.domains[0].clone();
                route.name = "private.example".parse().expect("it is a domain");
                route.auth = Some(Auth::Forward(ForwardAuth {
                    service: login.parse().expect("it is a name"),
                    port: route.port,
                    path: "/".to_owned(),
                }));
                self.commit(self.edit(service, |it| it.domains = vec![route.clone()]));
            }
            ["site-port", service, port] => {
                let port: u16 = port.parse().expect("it is a port");
                self.commit(self.edit(service, |it| it.domains[0].port = port));
            }
            ["second-site", service, port] => {
                let mut route = self.service(service).spec.domains[0].clone();
                route.name = "admin.example".parse().expect("it is a domain");
                route.port = port.parse().expect("it is a port");
                self.commit(self.edit(service, |it| it.domains.push(route.clone())));
            }
            [node, result @ ("open" | "closed"), service, port] => {
                let port: u16 = port.parse().expect("it is a port");
                let tasks = self.state.tasks_of(self.service(service).id);
                let results = Vec::from_iter(tasks.map(|it| ((it.id, port), *result == "open")));
                self.network_report(node).ports.extend(results);
            }
            [node, "paused", service] => {
                let tasks = self.state.tasks_of(self.service(service).id);
                let paused = tasks.map(|it| it.id).collect();
                self.network_report(node).paused_tasks = paused;
            }
            [node, "address-conflict"] => {
                self.network_report(node).address_conflicts = [ADDRESS].into()
            }
            [node, "proxy-full"] => {
                let load = NodeLoad {
                    was_proxy_full: true,
                    ..healthy_load()
                };
                self.reported.set_node_load(self.node(node).id, load);
            }
            ["answers", service, status] => {
                self.report_answers(service, status.parse().expect("a status"), 0)
            }
            ["strangers-provoke-errors", service] => self.report_answers(service, 500, 5),
            [node, "has-quorum"] => self.reported.split_off = [self.node(node).id].into(),
            ["delivery-fails"] => {
                let receiver = "phone".parse().expect("a name");
                let failure = Some("404".to_owned());
                self.reported.set_delivery(receiver, failure, self.now);
            }
            ["x-standby", service, volume] => self.commit(self.edit(service, |spec| {
                let policies = &mut Arc::make_mut(&mut spec.task).standby_policies;
                policies.insert((*volume).to_owned(), StandbyPolicy::default());
            })),
            ["snapshots-lost"] => {
                let lost = self.state.backups().lost_snapshots(&[]);
                self.commit(vec![Change::Backup(BackupChange::MarkLost(lost))]);
            }
            _ => return false,
        }
        true
    }

    pub(crate) fn all_problems(&self) -> Vec<Problem> {
        let quorum = Quorum {
            reachable: 1,
            voters: 1,
            has_leader: true,
        };
        status::problems(self.view(), quorum)
    }

    fn network_report(&mut self, node: &str) -> &mut NetworkReport {
        let node = self.node(node).id;
        self.reported.networks.entry(node).or_default()
    }

    fn report_answers(&mut self, service: &str, status: u16, provokable_errors: u64) {
        let mut report = TrafficReport::default();
        let counted = report.services.entry(self.service(service).id).or_default();
        for _ in 0..5 {
            counted.count(status, 1);
        }
        counted.answers.provokable_errors = provokable_errors;

        let node = self.node("a").id;
        self.reported
            .add_traffic(&self.state, node, &report, self.now);
    }

    fn monitor(&mut self, time: Duration) {
        if !self.state.alerts().has_recipients() {
            let receiver = Receiver {
                kind: ReceiverKind::Ntfy,
                url: <_>::default(),
                host: String::new(),
            };
            self.commit(vec![Change::Alert(AlertChange::SetReceiver {
                name: "phone".parse().expect("a name"),
                receiver: Some(receiver),
            })]);
        }

        let mut monitor = AlertMonitor::default();
        for _ in 0..time.as_secs() / CHECK_PERIOD.as_secs() {
            self.advance(CHECK_PERIOD);
            for change in monitor.check(self.view(), &self.all_problems()) {
                self.commit(vec![Change::Alert(change)]);
            }
        }
    }

    fn show_health(&mut self) {
        let mut lines = Vec::new();
        for entry in entries(&self.all_problems()) {
            lines.push(format!("status | {}", entry.cause.summary));
            lines.extend(
                entry
                    .effects
                    .iter()
                    .map(|it| format!("       | - {}", it.summary)),
            );

            let remedies = Vec::from_iter(entry.remedies().map(|it| &it.command));
            lines.push(format!("card   | {} {remedies:?}", entry.severity()));
        }

        for volume in status::volume_views(self.view(), &[]).expect("it names no volume") {
            let copies = Vec::from_iter(volume.copies.iter().map(|it| it.health));
            lines.push(format!(
                "volume | copies {copies:?}, action {:?}",
                volume.action
            ));
        }

        for domain in status::domains(self.view()) {
            let status = domain.problem.as_deref().unwrap_or("ready");
            lines.push(format!("domain | {status}"));
        }

        let alerts = self.state.alerts().outbox.iter();
        lines.extend(alerts.map(|it| format!("alert  | {}", it.title())));
        self.show(&lines);
    }

    fn show_refusals(&mut self, service: &str) {
        let mut lines = Vec::new();
        for finding in status::diagnose(self.view(), self.service(service), None).findings {
            lines.extend(finding.nodes.into_values());
        }
        self.show(&lines);
    }

    fn add_held_address(&mut self, node: &str) {
        let floating = FloatingAddress {
            address: ADDRESS,
            uses_node_mac: false,
        };
        let node = self.node(node);
        let mut description = node.description.clone();
        description.floating_addresses.insert(ADDRESS);

        let describe = Change::DescribeNode {
            node: node.id,
            description: Box::new(description),
            kind: node.kind,
            address: node.address,
        };
        self.commit(vec![Change::AddFloatingAddress(floating), describe]);
        self.reported.address_probe.at = self.now;
    }
}

fn healthy_load() -> NodeLoad {
    NodeLoad {
        certificate_seconds_left: i64::MAX,
        ..NodeLoad::default()
    }
}
