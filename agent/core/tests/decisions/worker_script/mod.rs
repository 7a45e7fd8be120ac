//! Runs scripts of worker inputs and prints the resulting actions.

#![expect(clippy::unwrap_used, reason = "an invalid script fails its test")]

use agent_core::container::{
    ContainerEvent, ContainerEventKind, ContainerId, Exit, ListedContainer, Operation,
    OperationFailure, Outcome, Phase,
};
use agent_core::health::{Health, Probe, StartupHealth, StartupProbes};
use agent_core::lease::LeaseStatus;
use agent_core::reports::TaskReport;
use agent_core::worker::{Action, AgentStart, Input, Worker};
use common::container::{ContainerSpec, ImageShare, PullPolicy};
use common::network::ListeningPorts;
use common::service::TaskSpec;
use common::task::assignment::{Assignment, AssignmentSet};
use common::task::{DesiredState, Slot};
use common::{NetworkId, NodeId, ServiceId, TaskId};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

pub(crate) fn check(script: &str, expected: expect_test::Expect) {
    expected.assert_eq(&run(script));
}

/// Steps are separated by `;`. Steps without an action are left out of the result. Every step runs
/// twice, and the second time must have no effect.
pub(crate) fn run(script: &str) -> String {
    let mut worker = Worker::new(AgentStart::Restart);
    let mut lines = Vec::new();
    for step in script.split(';').map(str::trim).filter(|it| !it.is_empty()) {
        let words: Vec<&str> = step.split_whitespace().collect();
        match words.as_slice() {
            ["boot"] => worker = Worker::new(AgentStart::FirstSinceBoot),
            ["restart"] => worker = Worker::new(AgentStart::Restart),
            ["empty"] => lines.push(format!("empty: {}", worker.is_empty())),
            ["reports"] => {
                let reports = worker.task_reports().map(|it| show(&Action::Report(it)));
                lines.push(format!(
                    "reports: {}",
                    reports.collect::<Vec<_>>().join(", ")
                ));
            }
            words => {
                let input = read(words);
                let actions = worker.handle(input.clone());
                if !actions.is_empty() {
                    let actions: Vec<String> = actions.iter().map(show).collect();
                    lines.push(format!("{step}: {}", actions.join(", ")));
                }

                // The operation has begun again, so the same result would be a new one.
                if matches!(
                    words,
                    ["fail", .., "networks"] | ["port-closed", _, "beside-others"]
                ) {
                    continue;
                }
                let again = worker.handle(input);
                assert!(again.is_empty(), "`{step}` repeated: {again:?}");
            }
        }
    }
    lines.join("\n")
}

/// Gives all tasks of a script the same status.
fn leases(status: LeaseStatus) -> Input {
    Input::Leases(["1", "2", "3"].map(|it| (task(it), status)).into())
}

fn read(words: &[&str]) -> Input {
    match words {
        ["all", tasks @ ..] => Input::Assignments(AssignmentSet::Complete(
            tasks.iter().map(|it| assigned(it)).collect(),
        )),
        ["put", tasks @ ..] => Input::Assignments(AssignmentSet::Changes {
            put: tasks.iter().map(|it| assigned(it)).collect(),
            remove: Vec::new(),
        }),
        ["unassign", tasks @ ..] => Input::Assignments(AssignmentSet::Changes {
            put: Vec::new(),
            remove: tasks.iter().map(|it| task(it)).collect(),
        }),
        ["lease", "expired"] => leases(LeaseStatus::Expired),
        ["lease", "may-run"] => leases(LeaseStatus::MayRun),
        ["lease", "may-start"] => leases(LeaseStatus::MayStart),
        ["listing"] => Input::ListingBegun,
        ["listed", containers @ ..] => {
            Input::Listed(containers.iter().map(|it| listed(it)).collect())
        }
        ["engine-lost"] => Input::EngineLost,
        ["event", name, kind] => Input::Container(event(task(name), kind)),
        ["progress", name, message] => Input::Progress {
            task: task(name),
            message: (*message).to_owned(),
        },
        ["done", name, what] => Input::Finished {
            task: task(name),
            outcome: done(task(name), what),
        },
        ["probed", name, number, found] => {
            let found = match found.strip_prefix("fail:") {
                Some(why) => Err(failure(why)),
                None => Ok(health(found)),
            };
            Input::Probed {
                task: task(name),
                number: number.parse().unwrap(),
                found,
            }
        }
        ["port-checked", name] => Input::PortChecked {
            task: task(name),
            remark: None,
            must_listen: false,
        },
        ["port-closed", name, others @ ("alone" | "beside-others")] => Input::PortChecked {
            task: task(name),
            remark: Some("closed".to_owned()),
            must_listen: *others == "beside-others",
        },
        ["listens", name, ports @ ..] => {
            let ports = ListeningPorts::new(ports.iter().map(|it| it.parse().unwrap()).collect());
            Input::PortsWatched {
                task: task(name),
                ports: Some(ports),
            }
        }
        ["fail", name, what, why] => Input::Finished {
            task: task(name),
            outcome: failed(what, failure(why)),
        },
        other => panic!("unknown step: {other:?}"),
    }
}

pub(crate) fn task(text: &str) -> TaskId {
    TaskId(text.parse().unwrap())
}

pub(crate) fn container(task: TaskId) -> ContainerId {
    ContainerId(format!("c{}", task.0))
}

/// `1=run`, with the pull policy `1=run:never`, or also with the image share `1=run:never/only`.
/// `1=run@` is on a network, and `1=run+volume` has the volume of its image.
fn assigned(text: &str) -> Assignment {
    if let Some(text) = text.strip_suffix("+volume") {
        let mut assignment = assigned(text);
        assignment.add_image_volumes(["/data".to_owned()]);
        return assignment;
    }

    if let Some(text) = text.strip_suffix('@') {
        let addresses = [(NetworkId(1), [10, 0, 0, 2].into())].into();
        return Assignment {
            addresses,
            ..assigned(text)
        };
    }

    if let Some(text) = text.strip_suffix("+keep") {
        return Assignment {
            keeps_unhealthy: true,
            ..assigned(text)
        };
    }

    let (name, desired) = text.split_once('=').unwrap();
    let (desired, at_most_one) = desired
        .strip_suffix("-once")
        .map_or((desired, false), |it| (it, true));
    let (desired, policy) = desired.split_once(':').unwrap_or((desired, "missing"));
    let (policy, share) = policy.split_once('/').unwrap_or((policy, "prefer"));
    let policy = PullPolicy::VALUES
        .iter()
        .find(|(word, _)| *word == policy)
        .unwrap()
        .1;
    let share = ImageShare::VALUES
        .iter()
        .find(|(word, _)| *word == share)
        .unwrap()
        .1;
    let desired = match desired {
        "ready" => DesiredState::Ready,
        "run" => DesiredState::Running,
        "stop" => DesiredState::Shutdown,
        "remove" => DesiredState::Remove,
        other => panic!("{other}"),
    };
    let mut assignment = assignment(task(name), desired);
    let spec = Arc::make_mut(&mut assignment.spec);
    spec.container.pull_policy = policy;
    spec.container.image_share = share;
    spec.at_most_one = at_most_one;
    assignment
}

pub(crate) fn assignment(task: TaskId, desired: DesiredState) -> Assignment {
    Assignment {
        task,
        service: ServiceId(1),
        service_name: "web".to_owned(),
        service_labels: BTreeMap::new(),
        slot: Slot::Replica(1),
        node: NodeId(1),
        desired,
        target_ports: Vec::new(),
        was_running: false,
        is_job: false,
        keeps_unhealthy: false,
        image_volumes: [].into(),
        required_volumes: Default::default(),
        volume_instances: BTreeMap::new(),
        accepted_writers: Default::default(),
        data_lease: None,
        created_at: Default::default(),
        network_container: None,
        addresses: [].into(),
        spec: Arc::new(TaskSpec::of_container(ContainerSpec::of_image(
            "redis:7".parse().unwrap(),
        ))),
    }
}

fn exit(text: &str) -> Exit {
    let (code, out_of_memory) = text
        .strip_suffix('!')
        .map_or((text, false), |it| (it, true));
    Exit {
        code: code.parse().unwrap(),
        out_of_memory,
    }
}

fn listed(text: &str) -> ListedContainer {
    let (name, phase) = text.split_once('=').unwrap();
    let phase = match phase.split_once(':') {
        Some(("exited", code)) => Phase::Exited(exit(code)),
        None if phase == "created" => Phase::Created,
        None if phase == "start-requested" => Phase::Starting,
        None if phase == "killed" => Phase::KilledByWatchdog,
        Some(_) | None => Phase::Running(health(phase)),
    };
    ListedContainer {
        task: task(name),
        id: container(task(name)),
        phase,
    }
}

/// `starting`, `starting:2:refused`, `engine-starting`, `healthy` or `unhealthy:refused`; `running`
/// without a health check.
fn health(text: &str) -> Health {
    match text.split(':').collect::<Vec<_>>().as_slice() {
        ["running"] => Health::Unchecked,
        ["starting"] => Health::Starting(startup_health(0, "")),
        ["starting", failures, output] => {
            Health::Starting(startup_health(failures.parse().unwrap(), output))
        }
        ["engine-starting"] => Health::Starting(StartupHealth {
            startup_probes: StartupProbes::Engine,
            ..startup_health(0, "")
        }),
        ["healthy"] => Health::Healthy,
        ["unhealthy", detail] => Health::Unhealthy {
            detail: (*detail).to_owned(),
        },
        other => panic!("{other:?}"),
    }
}

/// A container that the engine checks every 30 seconds.
pub(crate) fn startup_health(failures: u64, output: &str) -> StartupHealth {
    let startup_probes = StartupProbes::Agent {
        interval: Duration::from_secs(30),
    };
    StartupHealth {
        failures,
        failures_max: 3,
        output: output.to_owned(),
        startup_probes,
    }
}

fn event(task: TaskId, kind: &str) -> ContainerEvent {
    let kind = match kind.split_once(':') {
        Some(("died", code)) => ContainerEventKind::Died(exit(code)),
        Some(("started", found)) => ContainerEventKind::Started(health(found)),
        Some(("check", found)) => ContainerEventKind::Checked(health(found)),
        None if kind == "started" => ContainerEventKind::Started(Health::Unchecked),
        None if kind == "removed" => ContainerEventKind::Removed,
        None if kind == "killed" => ContainerEventKind::KilledByWatchdog,
        other => panic!("{other:?}"),
    };
    ContainerEvent {
        task,
        id: container(task),
        kind,
    }
}

fn done(task: TaskId, what: &str) -> Outcome {
    match what {
        "pulled" => Outcome::Pulled(Ok(())),
        "created" => Outcome::Created(Ok(container(task))),
        "started" => Outcome::Started(Ok(Health::Unchecked)),
        "stopped" => Outcome::Stopped(Ok(())),
        "removed" => Outcome::Removed(Ok(())),
        other => {
            let found = other
                .strip_prefix("started:")
                .unwrap_or_else(|| panic!("{other}"));
            Outcome::Started(Ok(health(found)))
        }
    }
}

fn failed(what: &str, failure: OperationFailure) -> Outcome {
    match what {
        "pull" => Outcome::Pulled(Err(failure)),
        "create" => Outcome::Created(Err(failure)),
        "start" => Outcome::Started(Err(failure)),
        "stop" => Outcome::Stopped(Err(failure)),
        "remove" => Outcome::Removed(Err(failure)),
        other => panic!("{other}"),
    }
}

fn failure(why: &str) -> OperationFailure {
    let detail = "why".to_owned();
    match why {
        "unreachable" => OperationFailure::EngineUnreachable { detail },
        "image-missing" => OperationFailure::ImageMissing,
        "no-image" => OperationFailure::NoSuchImage { detail },
        "registry" => OperationFailure::RegistryUnreachable { detail },
        "copy" => OperationFailure::ImageCopyFailed { detail },
        "bind" => OperationFailure::BindSourceMissing {
            path: "/data".to_owned(),
        },
        "new-volume" => OperationFailure::UnrecordedVolumes {
            paths: ["/data".to_owned()].into(),
        },
        "name-taken" => OperationFailure::NameTaken,
        "no-lease" => OperationFailure::NoLease,
        "networks" => OperationFailure::NetworksPending { detail },
        "no-container" => OperationFailure::NoSuchContainer,
        "refused" => OperationFailure::Refused { detail },
        other => panic!("{other}"),
    }
}

fn show(action: &Action) -> String {
    match action {
        Action::Report(TaskReport { task, observation }) => {
            let mut text = format!("report {} {}", task.0, observation.state);
            if !observation.message.is_empty() {
                text.push_str(&format!(" {:?}", observation.message));
            }
            if let Some(ports) = &observation.listening_ports {
                text.push_str(&format!(" on {:?}", ports.tcp));
            }
            if !observation.image_volumes.is_empty() {
                text.push_str(&format!(" {:?}", observation.image_volumes));
            }
            if let Some(failure) = &observation.failure {
                text.push_str(&format!(" ({failure})"));
            }
            text
        }
        Action::Begin { task, operation } => {
            let verb = match operation {
                Operation::Pull(request) if request.share == ImageShare::Only => "copy-image",
                Operation::Pull(_) => "pull",
                Operation::Create(_) => "create",
                Operation::Start(_) => "start",
                Operation::Restart(_) => "restart",
                Operation::Stop(_) => "stop",
                Operation::StopQuickly(_) => "stop-quickly",
                Operation::Remove(_) => "remove",
            };
            format!("{verb} {}", task.0)
        }
        Action::Probe(Probe {
            task,
            number,
            after,
            ..
        }) => {
            format!("probe {} #{number} in {} s", task.0, after.as_secs())
        }
        Action::WaitForPort { task, .. } => format!("wait for port {}", task.0),
        Action::WatchPorts { task, .. } => format!("watch ports {}", task.0),
        Action::List => "list".to_owned(),
        Action::ListLater => "list later".to_owned(),
    }
}
