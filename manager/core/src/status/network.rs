//! Whether connections reach the tasks: through the tunnels between nodes, and at their ports.

use super::{ClusterView, Goal};
use crate::state::lookup::{node_name, slot_name};
use crate::state::{State, task_ports};
use common::domains::Route;
use common::network::report::NetworkReport;
use common::network::{Protocol, Subnet};
use common::node::{Node, Role, is_public};
use common::service::Service;
use common::status::problem::{Problem, ProblemId, ProblemKind, Subject};
use common::status::{Progress, RemedyAction};
use common::task::{Task, TaskState};
use common::{Name, NodeId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// After a node or a leader has returned, the other nodes need this time to probe it again.
const PROBED_AGAIN_WITHIN: Duration = Duration::from_secs(30);
/// On a small board, a large application needs minutes until it listens.
const LISTENS_WITHIN: Duration = Duration::from_secs(300);
const NAMED_NODES_MAX: usize = 3;

/// Returns one problem for all blocked paths that have a node in common.
pub(super) fn problems_of_paths(view: ClusterView<'_>) -> Vec<Problem> {
    let mut blocked = blocked_paths(view);
    let mut suspects: Vec<&Node> = blocked
        .keys()
        .filter_map(|it| view.state.node(*it).map(|it| &**it))
        .collect();
    suspects.sort_by_key(|node| blocked[&node.id].len());

    let mut problems = Vec::new();
    for node in suspects.into_iter().rev() {
        let mut others = blocked.remove(&node.id).unwrap_or_default();
        others.retain(|it| blocked.contains_key(it));
        if !others.is_empty() {
            problems.push(of_paths(view, node, &others));
        }
    }

    // A cut that also blocks containers has its entry already.
    for pair in separated_managers(view) {
        let Some(problem) = of_separated_managers(view, pair) else {
            continue;
        };
        let is_listed = pair.iter().any(|it| is_unreachable(view, *it))
            || problems.iter().any(|it| it.id() == problem.id());
        if !is_listed {
            problems.push(problem);
        }
    }
    problems
}

/// Returns a problem if the traffic of containers crosses the internet without encryption.
pub(super) fn problem_of_plain_tunnel(state: &State) -> Option<Problem> {
    let public: &Node = state.nodes().find(|it| is_public(it.address.ip()))?;

    // The machines of a university may have public addresses in one local network.
    let is_neighbor = |node: &Node| {
        let has_both = |it: &Subnet| {
            [public, node]
                .iter()
                .all(|end| it.contains(end.address.ip()))
        };
        node.id == public.id || public.description.subnets.iter().any(has_both)
    };
    let other = state.nodes().find(|it| !is_neighbor(it))?;

    let mut plain = state.networks().filter(|it| !it.spec.encrypted);
    let network = plain.find(|it| state.services_on_network(it.id).next().is_some())?;

    let summary = format!(
        "container traffic between node {} and {} crosses the internet unencrypted",
        public.name, other.name
    );
    let reason = format!(
        "{} is a public address, and the network {} is not encrypted. Connect the nodes to a VPN, \
         and give each its address there",
        public.address.ip(),
        network.spec.name
    );
    let command = "skep node update --advertise-addr VPN_ADDRESS self";

    let subject = Subject::Node(public.name.clone());
    Some(Problem::new(ProblemKind::PlainTunnel, subject, summary, command).because(reason))
}

/// Returns the problem that lists the path between two nodes, if it is blocked.
pub(super) fn problem_of_path(
    view: ClusterView<'_>,
    one: NodeId,
    other: NodeId,
) -> Option<ProblemId> {
    if !blocked_paths(view).get(&one)?.contains(&other) {
        return None;
    }

    let is_end = |name: &Name| {
        let node = view.state.node_named(name.as_str());
        node.is_some_and(|it| [one, other].contains(&it.id))
    };
    let mut ids = problems_of_paths(view).into_iter().map(|it| it.id());
    ids.find(|it| matches!(&it.subject, Subject::Node(name) if is_end(name)))
}

/// Returns the pairs of managers that are up, and of which one cannot connect to the other.
pub(crate) fn separated_managers(view: ClusterView<'_>) -> BTreeSet<[NodeId; 2]> {
    let managers = Vec::from_iter(
        view.state
            .nodes()
            .filter(|it| it.spec.role == Role::Manager && should_answer(view, it.id)),
    );

    let mut pairs = BTreeSet::new();
    for from in &managers {
        let Some(report) = view.reported.networks.get(&from.id) else {
            continue;
        };
        for to in &managers {
            if from.id != to.id && report.unreachable_managers.contains(&to.address) {
                pairs.insert([from.id.min(to.id), from.id.max(to.id)]);
            }
        }
    }
    pairs
}

fn of_separated_managers(view: ClusterView<'_>, [one, other]: [NodeId; 2]) -> Option<Problem> {
    let one = &view.state.node(one)?.name;
    let other = node_name(view.state, other);

    let summary = format!("traffic is blocked between the managers {one} and {other}");
    let reason = "they may need each other to elect the next leader".to_owned();
    let subject = Subject::Node(one.clone());
    Some(Problem::new(ProblemKind::PathBlocked, subject, summary, "skep doctor").because(reason))
}

/// Returns the other ends of each node's blocked paths. A ping does not show which way is blocked.
fn blocked_paths(view: ClusterView<'_>) -> BTreeMap<NodeId, BTreeSet<NodeId>> {
    let mut blocked: BTreeMap<NodeId, BTreeSet<NodeId>> = BTreeMap::new();

    for (from, report) in &view.reported.networks {
        for to in &report.unreachable_nodes {
            if should_answer(view, *from) && should_answer(view, *to) {
                blocked.entry(*from).or_default().insert(*to);
                blocked.entry(*to).or_default().insert(*from);
            }
        }
    }
    blocked
}

/// Whether some node cannot reach the tasks of this one, although both are up.
pub(super) fn is_unreachable(view: ClusterView<'_>, node: NodeId) -> bool {
    let mut reports = view.reported.networks.iter();
    reports.any(|(from, it)| it.unreachable_nodes.contains(&node) && should_answer(view, *from))
        && should_answer(view, node)
}

fn should_answer(view: ClusterView<'_>, id: NodeId) -> bool {
    let Some(node) = view.state.node(id) else {
        return false;
    };
    let returned_at = node.status.since.at.max(view.reported.leader_since);

    view.state.is_up(id)
        && view.reported.is_up_to_date(id)
        && view.now.at.since(returned_at) > PROBED_AGAIN_WITHIN
}

fn of_paths(view: ClusterView<'_>, node: &Node, others: &BTreeSet<NodeId>) -> Problem {
    let names = if others.len() > NAMED_NODES_MAX {
        format!("{} other nodes", others.len())
    } else {
        Vec::from_iter(others.iter().map(|it| node_name(view.state, *it))).join(", ")
    };
    let summary = format!(
        "container traffic is blocked between node {} and {names}",
        node.name
    );
    let reason = "pings through the tunnel get no answer, as behind a firewall, NAT or a full link";

    let subject = Subject::Node(node.name.clone());
    Problem::new(ProblemKind::PathBlocked, subject, summary, "skep doctor")
        .because(reason.to_owned())
}

/// Returns a problem if a task does not listen where a domain leads, or on any published port.
pub(super) fn problem_of_ports(view: ClusterView<'_>, service: &Service) -> Option<Problem> {
    let mut of_domains = service.spec.domains.iter();
    of_domains
        .find_map(|it| problem_of_route(view, service, it))
        .or_else(|| problem_of_published_ports(view, service))
        .or_else(|| problem_of_exit(view, service))
}

/// With `restart: on-failure`, a service is as desired after its program has exited with code 0.
/// That suits a script, but a port or a domain shows that clients need it.
fn problem_of_exit(view: ClusterView<'_>, service: &Service) -> Option<Problem> {
    let spec = &service.spec;
    let has_clients = !spec.ports.is_empty() || !spec.domains.is_empty();
    if !has_clients || spec.mode.is_job() || service.stop.is_stopped {
        return None;
    }

    let status = super::service(view, service, Goal::Spec);
    if status.progress != Progress::Converged || status.running >= status.desired {
        return None;
    }

    let name = &spec.name;
    let summary = format!(
        "service {name} runs {} of {} tasks",
        status.running, status.desired
    );
    let reason = "its program has exited with code 0, after which only `restart: always` and \
                  `unless-stopped` start it again";
    let restart = RemedyAction::Restart {
        service: name.to_string(),
    };

    let subject = Subject::Service(name.clone());
    let remedy = restart.remedy("start it again");
    let problem = Problem::with_remedy(ProblemKind::ReplicasMissing, subject, summary, remedy);
    Some(problem.because(reason.to_owned()))
}

pub(super) fn problem_of_route(
    view: ClusterView<'_>,
    service: &Service,
    route: &Route,
) -> Option<Problem> {
    let port_of = |task: &Task| task_ports::of_route(service, route, task);
    let task = oldest_running_task(view, service, |it| is_closed(view, it, port_of(it)))?;

    let fault = format!(
        "does not listen on port {}, to which {} leads",
        port_of(task),
        route.name
    );
    Some(of_closed_task(view, service, task, &fault))
}

/// Whether tasks run, but no node has checked yet that one listens where the route leads.
pub(super) fn is_unchecked(view: ClusterView<'_>, service: &Service, route: &Route) -> bool {
    let has_result = |task: &Task| {
        let port = task_ports::of_route(service, route, task);
        is_open(view, task, port).is_some()
    };

    let runs = oldest_running_task(view, service, |_| true).is_some();
    runs && oldest_running_task(view, service, has_result).is_none()
}

/// One open port is enough, because files often publish optional ones too.
fn problem_of_published_ports(view: ClusterView<'_>, service: &Service) -> Option<Problem> {
    // Game servers and VPNs are often published for both protocols, and use only UDP.
    let ports = &service.spec.ports;
    if ports.is_empty() || ports.iter().any(|it| it.protocol == Protocol::Udp) {
        return None;
    }

    let has_none_open = |task: &Task| {
        let mut targets = ports
            .iter()
            .map(|it| task_ports::of_published_port(service, it, task));
        targets.all(|it| is_closed(view, task, it))
    };
    let task = oldest_running_task(view, service, has_none_open)?;

    let fault = "listens on none of its published ports";
    Some(of_closed_task(view, service, task, fault))
}

/// Returns a problem if a task counts as running, and so gets connections, but is frozen.
pub(super) fn problem_of_pause(view: ClusterView<'_>, service: &Service) -> Option<Problem> {
    let is_paused =
        |task: &Task| report_about(view, task).is_some_and(|it| it.paused_tasks.contains(&task.id));
    let task = oldest_running_task(view, service, is_paused)?;
    let node = node_name(view.state, task.placement.node()?);

    let name = &service.spec.name;
    let summary = format!("{} is paused on {node}", slot_name(view.state, task));
    let advice = "`docker unpause` there lets it continue";
    let restart = RemedyAction::Restart {
        service: name.to_string(),
    };

    let subject = Subject::Service(name.clone());
    let remedy = restart.remedy("replace its tasks");
    let problem = Problem::with_remedy(ProblemKind::ReplicasMissing, subject, summary, remedy);
    Some(problem.because(advice.to_owned()))
}

/// Docker ignores `:ro` on its socket, so files have it even for programs that must write.
pub(super) fn problem_of_docker_socket(
    view: ClusterView<'_>,
    service: &Service,
) -> Option<Problem> {
    let was_refused = |task: &Task| {
        report_about(view, task).is_some_and(|it| it.refused_socket_writers.contains(&task.id))
    };
    let task = oldest_running_task(view, service, was_refused)?;

    let name = &service.spec.name;
    let summary = format!(
        "{} has tried to change something through its read-only Docker socket",
        slot_name(view.state, task)
    );
    let advice = "if that is its job, remove `:ro` from the mount, which gives it full control of \
                  its node, and on a manager of the cluster; a restart clears this entry";
    let command = format!("skep service logs {name}");

    let subject = Subject::Service(name.clone());
    Some(Problem::new(ProblemKind::Stalled, subject, summary, command).because(advice.to_owned()))
}

fn of_closed_task(view: ClusterView<'_>, service: &Service, task: &Task, fault: &str) -> Problem {
    let name = &service.spec.name;
    let summary = format!("{} runs, but {fault}", slot_name(view.state, task));
    let advice = "check the target port, and that the program listens on 0.0.0.0";
    let command = format!("skep service logs {name}");

    let may_be_starting = view.now.at.since(task.status.since.at) <= LISTENS_WITHIN;
    let kind = if may_be_starting {
        ProblemKind::Progressing
    } else {
        ProblemKind::PortClosed
    };

    let subject = Subject::Service(name.clone());
    Problem::new(kind, subject, summary, command).because(advice.to_owned())
}

fn oldest_running_task<'a>(
    view: ClusterView<'a>,
    service: &Service,
    condition: impl Fn(&Task) -> bool,
) -> Option<&'a Task> {
    let tasks = view.state.tasks_of(service.id).map(|it| &**it);
    tasks
        .filter(|it| it.status.state == TaskState::Running && view.is_on_up_node(it))
        .filter(|it| condition(it))
        .min_by_key(|it| it.status.since.at)
}

fn is_closed(view: ClusterView<'_>, task: &Task, port: u16) -> bool {
    is_open(view, task, port) == Some(false)
}

/// Returns `None` if the task's node has not checked the port yet.
fn is_open(view: ClusterView<'_>, task: &Task, port: u16) -> Option<bool> {
    report_about(view, task)?
        .ports
        .get(&(task.id, port))
        .copied()
}

fn report_about<'a>(view: ClusterView<'a>, task: &Task) -> Option<&'a NetworkReport> {
    view.reported.networks.get(&task.placement.node()?)
}
