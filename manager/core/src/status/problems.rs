//! What needs a user's attention: for `skep status`, the dashboard and alerts.

use super::diagnosis::remedy;
use super::operations::{Operation, progress_of_service};
use super::service::unhealthy_task;
use super::{ClusterView, Goal, causes, expectations, network, rebalancing, replications};
use crate::planner::crash_loop;
use crate::planner::pending_reason::PendingReason;
use crate::planner::reported_state::SessionRefusal;
use crate::planner::scheduler::filter;
use crate::state::{State, primaries, volume_groups};
use common::cluster::event::ObjectKind;
use common::formats::text::one_line;
use common::formats::units::{display_age, display_bytes};
use common::node::load::{NodeLoad, is_clock_wrong, is_disk_almost_full};
use common::node::{Availability, DownReason, Node, NodeState};
use common::node::{NodeKind, Role};
use common::service::Service;
use common::service::schedule::{Overlap, Run, RunState};
use common::service::update::UpdateFailure;
use common::status::problem::{
    ClusterStatus, HealthCount, Problem, ProblemKind, Severity, Subject,
};
use common::status::{Progress, RemedyAction, ServiceStatus};
use common::task::{Task, TaskState};
use common::{Name, Timestamp, Version};
use std::collections::BTreeSet;
use std::time::Duration;

/// Nodes renew their certificates at least 18 days before they expire.
const CERTIFICATE_DAYS_MIN: i64 = 14;
/// A Raspberry Pi slows down from here on.
const TEMPERATURE_CELSIUS_MAX: u32 = 80;
/// For so long after a change, missing tasks are no problem yet, whatever they wait for.
const START_EXPECTED_WITHIN: Duration = Duration::from_secs(60);
/// An automatic rollback is news for so long.
const ROLLBACK_SHOWN_FOR: Duration = Duration::from_secs(12 * 3600);

/// The Raft voters, as this manager sees them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Quorum {
    pub reachable: usize,
    pub voters: usize,
    pub has_leader: bool,
}

/// Returns the answer to `skep status`.
pub fn cluster(view: ClusterView<'_>, quorum: Quorum) -> ClusterStatus {
    let nodes = view.state.nodes().map(|it| &it.status.state);
    let services = view
        .state
        .active_services()
        .map(|it| super::service(view, it, Goal::Spec));

    ClusterStatus {
        problems: problems(view, quorum),
        managers: count((0..quorum.voters).map(|it| it < quorum.reachable)),
        nodes: count(nodes.map(|it| *it == NodeState::Ready)),
        services: count(services.map(|it| it.progress == Progress::Converged)),
        unprotected_volumes: replications::unprotected_volumes(view),
    }
}

/// Returns all problems of the cluster, the most urgent first.
pub fn problems(view: ClusterView<'_>, quorum: Quorum) -> Vec<Problem> {
    let groups = volume_groups::groups(view.state);
    let expectations = expectations::all(view.state, &groups);
    let mut problems: Vec<Problem> = expectations
        .iter()
        .flat_map(|it| it.judge(view, quorum))
        .collect();
    problems.extend(replications::problem_of_few_managers(&problems));

    // The primaries only seem to be down, and have newer data than this leader knows of.
    if problems.iter().any(|it| it.kind == ProblemKind::OldState) {
        problems.retain(|it| it.kind != ProblemKind::FailoverPossible);
    }

    // Without a quorum, the nodes report nothing, so all else may be long over. Raft may still
    // name a leader then, which has closed its sessions.
    if quorum.voters > 1 && quorum.reachable * 2 <= quorum.voters {
        problems.retain(|it| it.kind == ProblemKind::Quorum);
    }

    causes::link(view, &groups, &mut problems);
    problems.sort_by(|a, b| (a.kind, &a.subject).cmp(&(b.kind, &b.subject)));
    problems
}

fn count(are_healthy: impl Iterator<Item = bool>) -> HealthCount {
    let mut count = HealthCount::default();
    for is_healthy in are_healthy {
        count.healthy += u32::from(is_healthy);
        count.total += 1;
    }
    count
}

pub(super) fn of_cluster(view: ClusterView<'_>, quorum: Quorum) -> Vec<Problem> {
    let found = [
        of_quorum(view.state, quorum),
        of_two_boards(view.state),
        network::problem_of_plain_tunnel(view.state),
        of_old_state(view),
        of_versions(view),
    ];
    found.into_iter().flatten().collect()
}

fn node_problem(
    kind: ProblemKind,
    name: &Name,
    summary: String,
    command: impl Into<String>,
) -> Problem {
    Problem::new(kind, Subject::Node(name.clone()), summary, command)
}

fn of_quorum(state: &State, quorum: Quorum) -> Option<Problem> {
    let Quorum {
        reachable,
        voters,
        has_leader,
    } = quorum;
    let needed = voters / 2 + 1;
    let list = "skep node ls --filter role=manager";

    if reachable < needed || !has_leader {
        let need = format!("deployments and failovers need {needed} of the {voters} managers");
        let (reason, command) = if reachable >= needed {
            (need, list)
        } else {
            let advice = "Start the others. If they are gone for good, continue without them";
            (format!("{need}. {advice}"), "skep recover")
        };

        let text = "the cluster has no leader";
        let problem = Problem::new(ProblemKind::Quorum, Subject::Cluster, text, command);
        return Some(problem.because(reason));
    }

    // Two boards cannot do better than two managers.
    if reachable > needed || voters == 1 || state.node_count() <= 2 {
        return None;
    }

    let text = "the cluster loses its quorum if one more manager fails";
    let mut managers = state.nodes().filter(|it| it.spec.role == Role::Manager);
    Some(Problem {
        severity: Severity::Warning,
        caused_by: managers.find_map(|it| causes::node_down(state, it.id)),
        ..Problem::new(ProblemKind::Quorum, Subject::Cluster, text, list)
    })
}

/// A standby on the second of two boards helps only if that board also has the cluster's state.
fn of_two_boards(state: &State) -> Option<Problem> {
    if state.node_count() != 2 {
        return None;
    }
    let worker = state.nodes().find(|it| {
        it.spec.role == Role::Worker && it.kind == NodeKind::Full && state.is_up(it.id)
    })?;
    state.standbys().find(|it| it.node == worker.id)?;

    let name = &worker.name;
    let text = format!("node {name} has standbys, but only a manager can take over");
    Some(node_problem(
        ProblemKind::NodeWarning,
        name,
        text,
        format!("skep node promote {name}"),
    ))
}

pub(super) fn of_old_state(view: ClusterView<'_>) -> Option<Problem> {
    let mut nodes = view.state.nodes();
    let witness = nodes.find(|it| view.reported.is_ahead_of_leader(it.id, view.now.at))?;

    let summary = format!(
        "the leader lacks changes that node {} has seen, as if from an old disk image",
        witness.name
    );
    let advice = "its own tasks may run with old data. Start the other managers, or use a newer \
                  disk or backup";
    let recover = remedy(
        "give up those changes instead, and then see `skep status` for volumes with newer data",
        "skep recover".to_owned(),
    );

    let problem = Problem::with_remedy(ProblemKind::OldState, Subject::Cluster, summary, recover);
    Some(problem.because(advice.to_owned()))
}

pub(super) fn of_node(view: ClusterView<'_>, node: &Node) -> Vec<Problem> {
    let name = &node.name;
    let status = super::node(view, node);
    let about = |kind, text| {
        node_problem(
            kind,
            name,
            text,
            format!("skep node inspect --pretty {name}"),
        )
    };

    let mut problems = status.load.map(|it| of_load(name, it)).unwrap_or_default();
    if let NodeState::Down(reason) = &node.status.state {
        let split = of_split(view, node);
        let age = display_age(node.status.since.age(view.now)).to_lowercase();
        let text = format!("node {name} has been down for {age}");
        problems.push(Problem {
            reason: Some(why_down(view, node, reason)),
            caused_by: split.as_ref().map(Problem::id),
            ..about(ProblemKind::NodeDown, text)
        });
        problems.extend(split);
    }

    if let Some(detail) = status.overload {
        let text = format!("node {name} is overloaded, so new tasks prefer other nodes");
        let command = format!("skep node ps {name}");
        problems.push(Problem {
            reason: Some(detail),
            ..node_problem(ProblemKind::Overloaded, name, text, command)
        });
    }

    let offset = status.clock_offset_millis;
    let clock = offset.filter(|it| is_clock_wrong(*it)).map(|it| {
        format!(
            "the clock of node {name} differs from the leader's by {} s",
            it.unsigned_abs() / 1000
        )
    });
    problems.extend(clock.map(|it| about(ProblemKind::WrongClock, it)));

    let obstacles = status.obstacles.into_iter();
    problems.extend(obstacles.map(|it| about(ProblemKind::NodeWarning, it)));
    problems.extend(of_availability(view, node));
    problems.extend(of_clone(view, node));

    if view.state.is_up(node.id) {
        problems.extend(super::writers::problems(view, node));
        problems.extend(super::stale_mounts::problems(view, node));

        // The path may be on the disk of Docker, which has a remedy.
        if problems.iter().all(|it| it.kind != ProblemKind::DiskFull) {
            problems.extend(of_full_data_disk(view, node));
        }

        if let Some(failure) = view.reported.system_disk_failure(node.id) {
            let text = format!("the disk of skep or Docker on node {name} is {failure}");
            let command = format!("ssh -t {name} sudo dmesg --level crit,err");
            problems.push(node_problem(ProblemKind::NodeWarning, name, text, command));
        }
    }
    problems
}

fn why_down(view: ClusterView<'_>, node: &Node, reason: &DownReason) -> String {
    let refusal = view.reported.refusal(node.id, view.now.at);
    if let Some(SessionRefusal::OldCertificate(address)) = refusal {
        let program = node.kind.program();
        return format!(
            "{address} connects with a certificate that was replaced, as from an old SD card. If \
             that is your node, run `{program} rejoin --manager-token TOKEN MANAGER` there"
        );
    }
    if view.reported.is_ahead_of_leader(node.id, view.now.at) {
        return "it is running, but refuses a leader that lacks changes".to_owned();
    }

    // The time after which the node counted as down would contradict the age in the summary.
    if let DownReason::Silent { .. } = reason {
        return "it sends no heartbeats".to_owned();
    }
    reason.to_string()
}

fn of_full_data_disk(view: ClusterView<'_>, node: &Node) -> Option<Problem> {
    let path = one_line(view.reported.path_on_full_disk(node.id)?);
    let name = &node.name;

    let text = format!("a disk with data on node {name} is almost full");
    let problem = node_problem(
        ProblemKind::DiskFull,
        name,
        text,
        format!("ssh {name} df -h"),
    );
    Some(problem.because(format!("a task writes to {path}")))
}

fn of_split(view: ClusterView<'_>, node: &Node) -> Option<Problem> {
    if !view.reported.split_off.contains(&node.id) {
        return None;
    }

    let name = &node.name;
    let summary = format!("the cluster has split in two, and node {name} runs on its own");
    let advice = "both parts run the services, and what they write is not merged. Save the data \
                  that you need from both. Then restart skep on the node that took over \
                  first, which makes it a worker of the other";
    let command = format!("ssh -t {name} sudo skep volume ls");
    Some(node_problem(ProblemKind::SplitBrain, name, summary, command).because(advice.to_owned()))
}

fn of_clone(view: ClusterView<'_>, node: &Node) -> Option<Problem> {
    let SessionRefusal::Clone(refused) = view.reported.refusal(node.id, view.now.at)? else {
        return None;
    };
    let accepted = node.address.ip();
    let name = &node.name;

    let summary = format!("two machines claim to be node {name}: {accepted} and {refused}");
    let advice = format!(
        "skep uses {accepted}, but may take the other one after a power outage. Turn the clone \
         off. If {refused} is the original, restart skep there"
    );
    let command = format!("skep node inspect --pretty {name}");
    Some(node_problem(ProblemKind::NodeCloned, name, summary, command).because(advice))
}

fn of_availability(view: ClusterView<'_>, node: &Node) -> Option<Problem> {
    let name = &node.name;
    let availability = node.spec.availability;
    let has_left = node.status.state == NodeState::Down(DownReason::Left);
    if availability == Availability::Active || has_left {
        return None;
    }

    let change = view
        .state
        .events_after(Version::default())
        .into_iter()
        .rfind(|it| {
            it.kind == ObjectKind::Node
                && it.name == name.as_str()
                && it.action == availability.as_str()
        });

    let since = change.map_or(String::new(), |it| {
        let age = display_age(it.stamp.age(view.now)).to_lowercase();

        // The leader itself drains a node whose volumes have moved.
        match it.author.as_str() {
            "" => format!(", since `--move-volumes` has emptied it {age} ago"),
            author => format!(", set by {author} {age} ago"),
        }
    });
    let text = format!("node {name} gets no new tasks");
    let reason = format!("its availability is {availability}{since}");
    let action = RemedyAction::ActivateNode {
        node: name.to_string(),
    };
    let remedy = action.remedy(format!("let {name} run tasks"));
    let subject = Subject::Node(name.clone());
    Some(Problem::with_remedy(ProblemKind::NodeWarning, subject, text, remedy).because(reason))
}

fn of_load(name: &Name, load: NodeLoad) -> Vec<Problem> {
    let mut problems = Vec::new();
    let free = load.disk_free_bytes;
    let total = load.disk_bytes;
    if is_disk_almost_full(free, total) {
        let free = display_bytes(free);
        let total = display_bytes(total);
        let text = format!("the disk of node {name} is almost full ({free} of {total} free)");
        let remedy = RemedyAction::PruneImages.remedy("remove unused images");
        problems.push(Problem::with_remedy(
            ProblemKind::DiskFull,
            Subject::Node(name.clone()),
            text,
            remedy,
        ));
    }

    let mut add =
        |kind, text, command: &str| problems.push(node_problem(kind, name, text, command));

    if let Some(celsius) = load
        .temperature_celsius
        .filter(|it| *it >= TEMPERATURE_CELSIUS_MAX)
    {
        add(
            ProblemKind::TooHot,
            format!("node {name} is too hot ({celsius} °C)"),
            "skep top",
        );
    }

    if load.is_under_voltage {
        let text = format!("the power supply of node {name} is too weak");
        add(
            ProblemKind::UnderVoltage,
            text,
            &format!("ssh {name} vcgencmd get_throttled"),
        );
    }

    let days = (load.certificate_seconds_left / 86_400).max(0);
    if days < CERTIFICATE_DAYS_MIN {
        let text =
            format!("node {name} hasn't renewed its certificate, which expires in {days} days");
        let command = format!("ssh {name} journalctl -u 'skep*' --grep certificate");
        add(ProblemKind::Certificate, text, &command);
    }

    problems
}

pub(super) fn of_service(view: ClusterView<'_>, service: &Service) -> Vec<Problem> {
    let status = super::service(view, service, Goal::Spec);
    let mut problems = Vec::from_iter(of_progress(view, service, &status));

    if problems.iter().all(|it| !it.needs_attention()) {
        problems.extend(network::problem_of_pause(view, service));
        problems.extend(network::problem_of_docker_socket(view, service));
    }
    problems.extend(rebalancing::problem(view, service));
    problems.extend(of_global_constraints(view.state, service));
    problems.extend(recent_rollback(view, service).map(|it| of_rollback(service, it)));
    problems.extend(of_autoscaling(service, &status));
    problems
}

/// Returns a problem unless the service has converged.
pub(super) fn of_progress(
    view: ClusterView<'_>,
    service: &Service,
    status: &ServiceStatus,
) -> Option<Problem> {
    let (reason, has_failed) = match &status.progress {
        Progress::Converged => return None,
        Progress::Progressing { reason } => (reason.clone(), false),
        Progress::Failed { reason, .. } => (reason.clone(), true),
    };

    let name = &service.spec.name;
    let subject = Subject::Service(name.clone());
    let command = format!("skep why {name}");
    let is_job = service.spec.mode.is_job();
    let update = service.update.as_ref();

    // An alert has only the summary, so it must say what is wrong.
    let tasks = format!("runs {} of {} tasks", status.running, status.desired);
    let (kind, summary) = if update.is_some_and(|it| it.state.is_paused()) {
        let summary = format!("the update of service {name} has failed, and it {tasks}");
        (ProblemKind::UpdateFailed, summary)
    } else if has_failed && is_job {
        (ProblemKind::JobFailed, format!("job {name} has failed"))
    } else if has_failed && unhealthy_task(view.state, service).is_some() {
        (
            ProblemKind::Unhealthy,
            format!("service {name} is unhealthy"),
        )
    } else if crash_loop::last_failure(view.state, service, view.now.at).is_some() {
        let summary = format!("service {name} keeps failing, and {tasks}");
        (ProblemKind::CrashLoop, summary)
    } else if status.running < status.desired && !is_job && !is_starting(view, service) {
        (
            ProblemKind::ReplicasMissing,
            format!("service {name} {tasks}"),
        )
    } else {
        let operation = Operation {
            subject,
            summary: format!("service {name} {tasks}"),
            activity: Some(reason),
            command,
            progress_at: progress_of_service(view, service),
        };
        return Some(operation.judge(view));
    };

    Some(Problem::new(kind, subject, summary, command).because(reason))
}

pub(super) fn of_rollback(service: &Service, failure: &UpdateFailure) -> Problem {
    let name = &service.spec.name;
    let subject = Subject::Service(name.clone());
    let summary = format!("the update of service {name} was rolled back");
    let command = format!("skep service history {name}");

    Problem::new(ProblemKind::UpdateFailed, subject, summary, command).because(failure.to_string())
}

fn of_autoscaling(service: &Service, status: &ServiceStatus) -> Option<Problem> {
    let wanted = service.autoscaling.replicas_wanted?;
    let name = &service.spec.name;
    let subject = Subject::Service(name.clone());
    let room = status.desired;
    let summary = format!("service {name} wants {wanted} replicas, but has room for {room}");

    Some(Problem::new(
        ProblemKind::NoRoom,
        subject,
        summary,
        "skep top --by node",
    ))
}

/// A global service without a matching node has converged with no task.
fn of_global_constraints(state: &State, service: &Service) -> Option<Problem> {
    let spec = &service.spec;
    if !spec.mode.is_per_node()
        || service.stop.is_stopped
        || state
            .nodes()
            .any(|it| filter::check_constraints(it, &spec.task).is_ok())
    {
        return None;
    }

    let name = &spec.name;
    let summary = format!("service {name} runs nowhere, because no node matches its constraints");
    let command = format!("skep service inspect --pretty {name}");
    Some(Problem::new(
        ProblemKind::NoRoom,
        Subject::Service(name.clone()),
        summary,
        command,
    ))
}

/// Returns why the last update was rolled back automatically, for as long as that is news.
pub(super) fn recent_rollback<'a>(
    view: ClusterView<'_>,
    service: &'a Service,
) -> Option<&'a UpdateFailure> {
    let rollback = service.update.as_ref().filter(|it| {
        it.state.is_rollback()
            && !it.state.is_paused()
            && it.since.age(view.now) < ROLLBACK_SHOWN_FOR
    });
    rollback?.trouble.as_ref()
}

pub(super) fn of_schedule(view: ClusterView<'_>, service: &Service) -> Option<Problem> {
    of_last_run(service).or_else(|| of_current_run(view, service))
}

/// Returns a problem if the run has stalled. One that advances is routine.
fn of_current_run(view: ClusterView<'_>, service: &Service) -> Option<Problem> {
    let name = &service.spec.name;
    let run = service
        .schedule
        .runs
        .iter()
        .find(|it| it.state == RunState::Running)?;

    let operation = Operation {
        subject: Subject::Service(name.clone()),
        summary: format!("run {} of job {name} waits", run.number),
        activity: None,
        command: format!("skep why {name}"),
        progress_at: progress_of_service(view, service).max(run.started?.at),
    };
    Some(operation.judge(view)).filter(Problem::needs_attention)
}

/// Whether the run was stopped because the next one was due, and not by a user.
fn was_cut_short(service: &Service, run: &Run) -> bool {
    let overlap = service.spec.schedule.as_ref().map(|it| it.overlap);
    let next = service
        .schedule
        .runs
        .iter()
        .find(|it| it.number > run.number);

    overlap == Some(Overlap::Stop)
        && next
            .zip(run.ended)
            .is_some_and(|(next, ended)| next.due <= ended.wall)
}

/// Returns a problem if the last run has failed, or has run into the next one.
fn of_last_run(service: &Service) -> Option<Problem> {
    let name = &service.spec.name;
    let run = service.schedule.runs.iter().rfind(|run| match run.state {
        RunState::Succeeded | RunState::Failed => true,
        RunState::Skipped => service.schedule.is_running(),
        RunState::Stopped => was_cut_short(service, run),
        RunState::Queued | RunState::Running | RunState::Missed => false,
    })?;
    let outcome = match run.state {
        RunState::Failed => "has failed",
        RunState::Skipped => "was skipped",
        RunState::Stopped => "was stopped",
        RunState::Succeeded | RunState::Queued | RunState::Running | RunState::Missed => {
            return None;
        }
    };

    let text = format!("run {} of job {name} {outcome}", run.number);

    // A skipped run has no log. The run that is in its way has one.
    let logged = if run.state == RunState::Skipped {
        service.schedule.current_run()?
    } else {
        run
    };
    let command = format!("skep logs --run {} {name}", logged.number);
    Some(Problem {
        reason: Some(run.detail.to_string()),
        ..Problem::new(
            ProblemKind::JobFailed,
            Subject::Service(name.clone()),
            text,
            command,
        )
    })
}

/// Whether the service or the primary of its data has just changed, and nothing has gone wrong
/// since.
fn is_starting(view: ClusterView<'_>, service: &Service) -> bool {
    let volumes = primaries::volumes_of_service(view.state, service);
    let arrivals = volumes.iter().filter_map(|mounted| {
        let volume = view.state.volume(&mounted.name)?;
        Some(volume.holders.get(&volume.primary_node()?)?.since.at)
    });
    let changed_at = arrivals.fold(
        service.updated.at.max(service.stop.started_at),
        Timestamp::max,
    );
    let expected_by = changed_at + START_EXPECTED_WITHIN;

    let mut missing = view
        .state
        .tasks_of(service.id)
        .filter(|it| it.is_live() && it.status.state < TaskState::Running)
        .peekable();
    let is_only_slow = missing.peek().is_some()
        && missing.all(|it| it.created.at <= expected_by && is_in_slow_step(view, service, it));
    if view.now.at > expected_by && !is_only_slow {
        return false;
    }

    let has_trouble = |task: &Task| {
        let has_failed = task.status.failure.is_some() && task.status.since.at >= changed_at;
        let has_lost_node = task
            .placement
            .node()
            .is_some_and(|it| !view.state.is_up(it));
        let finds_no_node = matches!(
            view.waiting.get(&task.id),
            Some(PendingReason::NoSuitableNode { .. })
        );

        has_failed || finds_no_node || task.is_live() && has_lost_node
    };
    !view.state.tasks_of(service.id).any(|it| has_trouble(it))
}

/// Whether the task waits for another service, for its image, or for its health check. Each can
/// take minutes on a small board, so the rule for operations applies.
fn is_in_slow_step(view: ClusterView<'_>, service: &Service, task: &Task) -> bool {
    let Some(node) = task.placement.node() else {
        let reason = view.waiting.get(&task.id);
        return matches!(reason, Some(PendingReason::Dependencies { .. }));
    };

    let image = &service.task_spec(task.template).container.image;
    let (observed, _) = super::task::observed(view, task);
    let gets_image = observed.state == TaskState::Preparing
        && view.reported.has_image(node, image) != Some(true);
    // Beside another container on its data, a start waits for the user.
    let starts =
        observed.state == TaskState::Starting && view.reported.other_writers(node).is_empty();

    gets_image || starts
}

fn of_versions(view: ClusterView<'_>) -> Option<Problem> {
    let reported = view
        .state
        .nodes()
        .map(|it| it.description.program_version.as_str());
    let versions: BTreeSet<&str> = reported.filter(|it| !it.is_empty()).collect();
    if versions.len() <= 1 {
        return None;
    }

    let versions = Vec::from_iter(versions).join(", ");
    let text = format!("the nodes run different versions of skep: {versions}");
    let command = "skep node inspect --pretty $(skep node ls -q)";
    Some(Problem::new(
        ProblemKind::Versions,
        Subject::Cluster,
        text,
        command,
    ))
}
