//! Output of `skep status`.

use super::wrapped;
use crate::args::format::Format;
use crate::views::{NodeView, ServiceView};
use common::Stamp;
use common::event::{ClusterEvent, ObjectKind};
use common::node::Availability;
use common::status::Progress;
use common::units::{display_age, display_bytes};
use proto::v1::NodeUsage;
use proto::v1::node_status::State;
use proto::v1::node_view::ManagerStatus;
use serde::Serialize;
use std::collections::BTreeSet;

/// Certificates and the times of logs depend on the clocks.
const CLOCK_OFFSET_MILLIS_MAX: u64 = 60_000;
/// Nodes renew their certificates at least 18 days before they expire.
const CERTIFICATE_DAYS_MIN: i64 = 14;
/// A disk is almost full if both limits are reached.
const DISK_FREE_PERCENT_MIN: u64 = 10;
const DISK_FREE_BYTES_MIN: u64 = 10 << 30;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Status {
    /// The most urgent first.
    problems: Vec<Problem>,
    managers: Count,
    nodes: Count,
    services: Count,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Problem {
    text: String,
    /// Shows more, or mends it.
    command: String,
}

#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Count {
    healthy: usize,
    total: usize,
}

fn count(all: impl Iterator<Item = bool> + Clone) -> Count {
    Count { healthy: all.clone().filter(|it| *it).count(), total: all.count() }
}

#[derive(Clone, Copy, Default)]
pub(crate) struct Cluster<'a> {
    pub(crate) nodes: &'a [NodeView],
    pub(crate) services: &'a [ServiceView],
    pub(crate) usage: &'a [NodeUsage],
    pub(crate) events: &'a [ClusterEvent],
    pub(crate) now: Stamp,
}

pub(crate) fn page(cluster: Cluster<'_>, format: Format, columns: Option<usize>) -> String {
    let Cluster { nodes, services, usage, now, .. } = cluster;
    let voters = nodes.iter().filter_map(|it| match it.manager {
        ManagerStatus::Leader | ManagerStatus::Reachable => Some(true),
        ManagerStatus::Unreachable => Some(false),
        ManagerStatus::None | ManagerStatus::Joining => None,
    });
    let managers = count(voters);
    let has_leader = nodes.iter().any(|it| it.manager == ManagerStatus::Leader);
    let problems = quorum(managers, has_leader).into_iter();
    let problems = problems.chain(nodes.iter().filter_map(|it| node_down(it, now)));
    let problems = problems.chain(services.iter().filter_map(service));
    let problems =
        problems.chain(usage.iter().flat_map(|it| disk(it).into_iter().chain(certificate(it))));
    let problems = problems.chain(nodes.iter().flat_map(|it| node_warnings(it, cluster)));
    let problems = problems.chain(versions(nodes));
    let status = Status {
        problems: problems.collect(),
        managers,
        nodes: count(nodes.iter().map(|it| it.state == State::Ready)),
        services: count(services.iter().map(|it| it.status.progress == Progress::Converged)),
    };
    match format {
        Format::Json => serde_json::to_string(&status).expect("all keys are strings") + "\n",
        Format::Table => text(&status, columns),
    }
}

fn text(Status { problems, managers, nodes, services }: &Status, columns: Option<usize>) -> String {
    let problem =
        |it: &Problem| format!("{}    {}\n", wrapped("- ", &it.text, columns), it.command);
    let line = |name: &str, it: &Count, state| {
        format!("{name:10}{} of {} {state}\n", it.healthy, it.total)
    };
    [
        if problems.is_empty() { "Nothing needs attention.\n" } else { "Needs attention:\n" }
            .to_owned(),
        problems.iter().map(problem).collect::<String>() + "\n",
        line("Managers:", managers, "reachable"),
        line("Nodes:", nodes, "ready"),
        line("Services:", services, "in their desired state"),
    ]
    .concat()
}

fn quorum(Count { healthy, total }: Count, has_leader: bool) -> Option<Problem> {
    let needed = total / 2 + 1;
    let text = if healthy < needed || !has_leader {
        format!("no leader: changes and failover need {needed} of {total} managers")
    } else if healthy == needed && total > 1 {
        "the cluster loses its quorum if one more manager fails".to_owned()
    } else {
        return None;
    };
    Some(Problem { text, command: "skep node ls --filter role=manager".to_owned() })
}

fn about_node(node: &NodeView, text: String) -> Problem {
    Problem { text, command: format!("skep node inspect --pretty {}", node.name) }
}

fn node_down(node: &NodeView, now: Stamp) -> Option<Problem> {
    let age = display_age(node.since.age(now)).to_lowercase();
    let text = format!("node {} has been down for {age}: {}", node.name, node.reason);
    (node.state == State::Down).then(|| about_node(node, text))
}

fn disk(node: &NodeUsage) -> Option<Problem> {
    let (free, total) = (node.disk_free_bytes, node.disk_bytes);
    let is_low = free < (total / 100 * DISK_FREE_PERCENT_MIN).min(DISK_FREE_BYTES_MIN);
    let [free, total] = [free, total].map(display_bytes);
    is_low.then(|| Problem {
        text: format!("the disk of node {} is almost full: {free} of {total} are free", node.name),
        command: "skep image prune --all".to_owned(),
    })
}

fn certificate(node: &NodeUsage) -> Option<Problem> {
    let (name, days) = (&node.name, node.certificate_seconds_left / 86_400);
    (node.failure.is_empty() && days < CERTIFICATE_DAYS_MIN).then(|| Problem {
        text: format!("node {name} has not renewed its certificate: {} days are left", days.max(0)),
        command: format!("ssh {name} journalctl -u 'skep*' --grep certificate"),
    })
}

fn node_warnings(node: &NodeView, cluster: Cluster<'_>) -> Vec<Problem> {
    let (name, availability) = (&node.name, node.spec.availability);
    let change = cluster.events.iter().rfind(|it| {
        it.kind == ObjectKind::Node && it.name == *name && it.action == availability.as_str()
    });
    let since = change.map_or(String::new(), |it| {
        let age = display_age(it.stamp.age(cluster.now)).to_lowercase();
        format!(", set by {} {age} ago", it.author)
    });
    let offset = node.clock_offset_millis.map(i64::unsigned_abs);
    let clock = offset
        .filter(|it| *it > CLOCK_OFFSET_MILLIS_MAX)
        .map(|it| format!("the clock of node {name} differs from the leader's by {} s", it / 1000));
    let inactive = (availability != Availability::Active).then(|| Problem {
        text: format!("node {name} gets no new tasks: its availability is {availability}{since}"),
        command: format!("skep node update --availability active {name}"),
    });
    let texts = node.obstacles.iter().cloned().chain(clock);
    texts.map(|it| about_node(node, it)).chain(inactive).collect()
}

fn service(ServiceView { service, status }: &ServiceView) -> Option<Problem> {
    let (Progress::Progressing { reason } | Progress::Failed { reason, .. }) = &status.progress
    else {
        return None;
    };
    let (name, running, desired) = (&service.spec.name, status.running, status.desired);
    Some(Problem {
        text: format!("service {name} runs {running} of {desired} tasks: {reason}"),
        command: format!("skep why {name}"),
    })
}

fn versions(nodes: &[NodeView]) -> Option<Problem> {
    let versions = nodes.iter().map(|it| it.description.program_version.as_str());
    let versions: BTreeSet<&str> = versions.filter(|it| !it.is_empty()).collect();
    let versions = Vec::from_iter(versions);
    (versions.len() > 1).then(|| Problem {
        text: format!("the nodes run different versions of skep: {}", versions.join(", ")),
        command: "skep node inspect --pretty $(skep node ls -q)".to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::samples::{NOW, node, nodes, plain_service};
    use expect_test::expect;

    #[test]
    fn the_most_urgent_problem_is_first() {
        let (mut nodes, mut service) = (nodes(), plain_service());
        nodes[1].manager = ManagerStatus::Unreachable;
        nodes.push(NodeView { manager: ManagerStatus::Reachable, ..node(3, "rasp3") });
        nodes[2].clock_offset_millis = Some(-90_000);
        nodes[2].description.program_version = "0.2.0".to_owned();
        let usage = NodeUsage {
            name: "rasp3".to_owned(),
            disk_bytes: 8 << 30,
            disk_free_bytes: 512 << 20,
            certificate_seconds_left: 3 * 86_400,
            ..NodeUsage::default()
        };
        let table = |it: Cluster<'_>| page(Cluster { now: NOW, ..it }, Format::Table, Some(80));
        service.status.progress = Progress::Progressing { reason: "no suitable node".to_owned() };
        expect![[r#"
            Needs attention:
            - the cluster loses its quorum if one more manager fails
                skep node ls --filter role=manager
            - node rasp2 has been down for 8 minutes: no heartbeat for 2.0 s
                skep node inspect --pretty rasp2
            - service monitor runs 1 of 3 tasks: no suitable node
                skep why monitor
            - the disk of node rasp3 is almost full: 512MiB of 8GiB are free
                skep image prune --all
            - node rasp3 has not renewed its certificate: 3 days are left
                ssh rasp3 journalctl -u 'skep*' --grep certificate
            - port 80/tcp is in use by another program on rasp1
                skep node inspect --pretty rasp1
            - node rasp2 gets no new tasks: its availability is drain
                skep node update --availability active rasp2
            - the clock of node rasp3 differs from the leader's by 90 s
                skep node inspect --pretty rasp3
            - the nodes run different versions of skep: 0.1.0, 0.2.0
                skep node inspect --pretty $(skep node ls -q)

            Managers: 2 of 3 reachable
            Nodes:    2 of 3 ready
            Services: 0 of 1 in their desired state
        "#]]
        .assert_eq(&table(Cluster {
            nodes: &nodes,
            services: &[service],
            usage: &[usage],
            ..Cluster::default()
        }));
        assert!(
            table(Cluster { nodes: &nodes[..2], ..Cluster::default() })
                .contains("need 2 of 2 managers")
        );
    }

    #[test]
    fn a_single_manager_is_no_problem() {
        let nodes = [NodeView { manager: ManagerStatus::Leader, ..node(1, "rasp1") }];
        expect![[r#"
            {"Problems":[],"Managers":{"Healthy":1,"Total":1},"Nodes":{"Healthy":1,"Total":1},"Services":{"Healthy":0,"Total":0}}
        "#]].assert_eq(&page(Cluster { nodes: &nodes, ..Cluster::default() }, Format::Json, None));
    }
}
