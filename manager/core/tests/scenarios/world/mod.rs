//! The driver of the scenarios. A test runs a [`World`] in one of three ways:
//!
//! - [`World::with_leader`] runs the real leader, with heartbeats and elections.
//! - [`World::with_service`] runs only the planner, which is fast enough to simulate a year.
//! - [`check`] takes a text with one command per line, and compares the planner's decisions:
//!
//! ```text
//! node a machine=aarch64 memory=1g cpus=2 generic=gpu:2 label=zone=west role=manager
//! service web replicas=3 image=web:1 reserve=300m generic=gpu:1 constraint=node.labels.zone==west
//!             restart=any delay=5s attempts=2 window=10s max-per-node=1 | global
//!             spread=node.labels.zone network=service:vpn
//!             parallelism=1 order=start-first action=rollback monitor=5s ratio=0.3
//!             deadline=10m update-delay=1s needs=db:healthy,migrate:complete,cache? at-most-one
//!             port=80 volume=data:strict,/srv/db:ro device=/dev/ttyUSB0 share=only
//!             no-backup=data scratch=web-anonymous-data1 strict=data shared=/mnt/nas
//!             keep-unhealthy
//! job sweep completions=3 at-a-time=2 | global
//! update web image=web:2 reserve=1m constraint=…
//! rollback web 1           without a number: to the previous version
//! scale web 5 | remove web | down a | up a | drain a | pause a | active a | remove-node a
//! volumes a data           the node reports its volumes
//! images a web:1           the node reports its images; `images a` reports none
//! images a db:1=/data      the image declares a `VOLUME`
//! login ghcr.io            a user logs in to a registry
//! remove-volume data       from all nodes
//! forget-volume data       the same with --force
//! web.1 running            the node reports a task state; also: ready, complete, shutdown, failed,
//!                          no-image, no-registry, no-copy, rebooted, unhealthy
//! settle                   plans and agents alternate until nothing changes any more
//! advance 5s
//! clock +1h                only the wall clock jumps; also: -1h
//! elect                    a new leader has no reports yet
//! engine-dies a            the node is down, but its agent answers
//! plan
//! build web:1 PLATFORM…    prints the nodes that build the image
//! status web               prints the status of the service and of each slot; also: `status web
//!                          replicas`, and `status web 2` after a command that created version 2
//! ```

mod backups;
mod cluster;
mod data;
mod describe;
mod disks;
mod forecast;
mod health;
mod leader;
mod long_runs;
pub(crate) mod one_volume;
mod replications;
mod settings;

use super::invariants;
use cluster::{exited, target_state};
use common::command::VolumeRemoval;
use common::config::Blob;
use common::formats::units::{parse_bytes, parse_cpus, parse_duration};
use common::image::platform::Platform;
use common::image::registry::RegistryLogin;
use common::image::{ImageRef, NodeImage};
use common::node::resources::Resources;
use common::node::{Availability, DownReason, Node, NodeState, Role};
use common::service::{Mode, ServiceSpec};
use common::status::{Progress, ServiceStatus};
use common::task::{DesiredState, Failure, Observation, Slot, Task, TaskState};
use common::volume::VolumeKind;
use common::volume::{NamedVolume, NamedVolumes, VolumeInstance};
use common::{IdGen, NodeId, Stamp, TaskId, Timestamp, WallTime};
use expect_test::Expect;
use leader::{Agents, Raft};
use manager_core::leader::Uplink;
use manager_core::planner::Planner;
use manager_core::planner::draft::Draft;
use manager_core::planner::pending_reason::PendingReason;
use manager_core::planner::reported_state::ReportedState;
use manager_core::requests;
use manager_core::state::change::Change;
use manager_core::state::outcome::Event;
use manager_core::state::{State, primaries};
use manager_core::status::{self, Goal};
use settings::{configure, generic, pairs};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;

pub(crate) use cluster::{spec, web};
pub(crate) use leader::{Starts, TICK_MS, description};

const START: Timestamp = Timestamp(1_000_000);

/// A simulated cluster. A leader has its own `reported`, `planner` and `waiting`.
pub(crate) struct World {
    pub(crate) state: State,
    pub(crate) reported: ReportedState,
    pub(crate) planner: Planner,
    waiting: BTreeMap<TaskId, PendingReason>,
    ids: IdGen,
    pub(crate) now: Timestamp,
    pub(crate) wall: WallTime,
    pub(crate) raft: Raft,
    pub(crate) agents: Agents,
    pub(crate) uplink: Uplink,
    /// The time and the node of every task that a leader has created.
    pub(crate) created: Vec<(u64, Option<NodeId>)>,
    /// The accepted changes of a long run: autoscaling, schedules and rebalancing.
    pub(crate) log: Vec<(Stamp, Change)>,
    nodes: u64,
    /// The paths at which each node has content.
    files: BTreeMap<NodeId, BTreeSet<String>>,
    disks: disks::Disks,
    /// The state that a recovery uses, if that is not the current one.
    saved_state: Option<State>,
    repository_fault: Option<backups::RepositoryFault>,
    shows_risks: bool,
    out: String,
}

#[track_caller]
pub(super) fn check(scenario: &str, expected: Expect) {
    expected.assert_eq(&play(scenario));
}

pub(super) fn play(scenario: &str) -> String {
    after(scenario).out
}

pub(super) fn last_output(scenario: &str) -> String {
    let output = play(scenario);
    let last = output.rsplit("--\n").next().unwrap_or_default();
    last.trim_end().to_owned()
}

/// Returns the cluster at the end of the scenario.
pub(super) fn after(scenario: &str) -> World {
    let mut world = World::new(START, WallTime(START.0));
    for line in scenario.lines().map(str::trim).filter(|it| !it.is_empty()) {
        world.step(line);
        assert_eq!(
            invariants::violations(&world.state),
            Vec::<String>::new(),
            "after `{line}`"
        );
    }
    world
}

fn service_spec(name: &str, settings: &[&str]) -> ServiceSpec {
    let mode = match pairs(settings).get("replicas") {
        Some(replicas) => Mode::Replicated {
            replicas: replicas.parse().expect("a number"),
        },
        None => Mode::Global,
    };
    let mut spec = spec(name, mode);
    configure(&mut spec, settings);
    spec
}

impl World {
    /// A cluster without nodes.
    fn new(now: Timestamp, wall: WallTime) -> World {
        World {
            state: State::default(),
            reported: ReportedState::default(),
            planner: Planner::new(1_000),
            waiting: BTreeMap::new(),
            ids: IdGen::from_seed(1),
            now,
            wall,
            raft: Raft::default(),
            agents: Agents::default(),
            uplink: Uplink::GatewayAnswers,
            created: Vec::new(),
            log: Vec::new(),
            nodes: 0,
            files: BTreeMap::new(),
            disks: disks::Disks::default(),
            saved_state: None,
            repository_fault: None,
            shows_risks: false,
            out: String::new(),
        }
    }

    fn step(&mut self, line: &str) {
        let words: Vec<&str> = line.split_whitespace().collect();
        if self.data_step(&words)
            || self.health_step(&words)
            || self.replication_step(&words)
            || self.disk_step(&words)
            || self.backup_step(&words)
        {
            return;
        }
        match words.as_slice() {
            ["node", name, settings @ ..] => self.add_node(name, settings),
            ["service", name, settings @ ..] => self.add_service(service_spec(name, settings)),
            ["job", name, settings @ ..] => self.add_job(name, settings),
            ["update", name, settings @ ..] => self.update(name, settings),
            ["rollback", name, to] => {
                let service = self.service(name).id;
                let from = self.service(name).number;
                let to = to.parse().expect("a number");
                let change = Change::RollBackService {
                    service,
                    from,
                    to,
                    trouble: None,
                };
                self.commit(vec![change]);
            }
            ["rollback", name] => match requests::roll_back(&self.state, name, None) {
                Ok(rollback) => self.commit(vec![rollback.change]),
                Err(refused) => self.show(&[refused.to_string()]),
            },
            ["forecast", words @ ..] => self.forecast_step(words),
            ["settle"] => self.settle(),
            ["scale", name, number] => self.scale(name, number.parse().expect("a number")),
            ["remove", name] => {
                let service = self.service(name).id;
                let base = self.service(name).version;
                self.commit(vec![Change::RemoveService { service, base }]);
            }
            ["down", name] => {
                let reason = DownReason::Silent {
                    for_at_least: Duration::from_secs(2),
                };
                // The node had a lease until now.
                self.reported.grant_lease(self.node(name).id, self.now);
                self.set_state(name, NodeState::Down(reason));
            }
            ["engine-dies", name] => {
                let detail = "it does not respond".to_owned();
                self.reported.grant_lease(self.node(name).id, self.now);
                self.set_state(
                    name,
                    NodeState::Down(DownReason::EngineUnavailable { detail }),
                );
            }
            ["up", name] => self.set_state(name, NodeState::Ready),
            ["drain", name] => self.set_availability(name, Availability::Drain),
            ["pause", name] => self.set_availability(name, Availability::Pause),
            ["active", name] => self.set_availability(name, Availability::Active),
            ["remove-node", name] => {
                let node = self.node(name).id;
                let base = self.node(name).version;
                self.commit(vec![Change::RemoveNode { node, base }]);
            }
            ["images", name, images @ ..] => self.report_images(name, images),
            ["volumes", name, volumes @ ..] => {
                let volumes = volumes.iter().map(|it| named_volume(it)).collect();
                let node = self.node(name).id;
                self.reported.set_volumes(node, volumes);
                self.planner.on_volumes_reported(node);
            }
            [command @ ("remove-volume" | "forget-volume"), name] => {
                let volumes = vec![(*name).to_owned()];
                let forget = *command == "forget-volume";
                let removal = VolumeRemoval {
                    volumes,
                    nodes: vec![],
                    forget,
                };
                self.remove_volume(&removal);
            }
            ["advance", duration] => {
                self.advance(parse_duration(duration).expect("a duration"));
            }
            ["clock", jump] => {
                let (sign, duration) = jump.split_at(1);
                let millis = common::time::millis(parse_duration(duration).expect("a duration"));
                match sign {
                    "+" => self.wall.0 += millis,
                    _ => self.wall.0 -= millis,
                }
            }
            ["elect"] => self.replace_leader(),
            ["login", registry] => self.log_in(registry),
            ["plan"] => self.plan(),
            ["status", name, goal @ ..] => self.status(name, goal),
            ["build", image, settings @ ..] => {
                let lines = describe::builders(&self.state, &self.reported, image, settings);
                self.show(&lines);
            }
            [slot, state] => self.observe(slot, state),
            other => panic!("no such command: {other:?}"),
        }
    }

    /// Plans until there are no changes. Then checks that a new planner has no changes either.
    fn plan(&mut self) {
        let mut lines = Vec::new();
        for _ in 0..20 {
            let stamp = self.stamp();
            let draft = Draft::new(&self.state, &self.reported, stamp, &mut self.ids);
            let plan = self.planner.plan(draft);
            plan.update_waiting(&mut self.waiting, &self.state);
            let has_new_reports = self.inspect_paths(plan.inspected);
            if plan.changes.is_empty() && has_new_reports {
                continue;
            }
            if plan.changes.is_empty() {
                if let Some(at) = plan.wake_at {
                    lines.push(format!(
                        "next plan in {} ms",
                        at.0.saturating_sub(self.now.0)
                    ));
                }
                for (task, why) in plan.waiting {
                    lines.push(format!("{} waits: {why}", self.name_of(task)));
                }
                lines.sort();
                self.show(&lines);
                self.replan_changes_nothing();
                return;
            }
            let before = self.state.clone();
            self.commit(plan.changes.clone());
            lines.extend(plan.changes.iter().map(|it| self.describe(&before, it)));
        }
        panic!("planning does not end: {lines:?}");
    }

    fn replace_leader(&mut self) {
        let mut reported = ReportedState::for_leader_since(self.now);
        for node in self.state.nodes().filter(|it| self.state.is_up(it.id)) {
            let volumes = self.reported.volumes_of(node.id).cloned();
            reported.set_up_to_date(node.id, true);
            reported.set_volumes(node.id, volumes.unwrap_or_default());
        }

        self.reported = reported;
        self.planner.on_event(&self.state, Event::Resync);
    }

    fn replan_changes_nothing(&mut self) {
        let mut fresh = Planner::new(1_000);
        fresh.on_event(&self.state, Event::Resync);
        let stamp = self.stamp();
        let plan = fresh.plan(Draft::new(
            &self.state,
            &self.reported,
            stamp,
            &mut self.ids,
        ));
        assert_eq!(plan.changes, vec![], "a new planner has no changes either");
    }

    fn status(&mut self, name: &str, goal: &[&str]) {
        let goal = match goal {
            [] => Goal::Spec,
            ["replicas"] => Goal::Replicas,
            [number] => {
                let number = number.parse().expect("a number");
                Goal::Revision {
                    number,
                    is_under_way: true,
                }
            }
            _ => panic!("no such goal: {goal:?}"),
        };
        let service = self.service(name);
        let found = status::awaited(self.view(), service, goal);
        let ServiceStatus {
            converged,
            desired,
            stopping,
            ..
        } = found;
        let stopping = if stopping == 0 {
            String::new()
        } else {
            format!(", {stopping} stopping")
        };
        let progress = match found.progress {
            Progress::Converged => "converged".to_owned(),
            Progress::Progressing { reason } => format!("progressing: {reason}"),
            Progress::Failed {
                reason,
                exit_code: None,
            } => format!("failed: {reason}"),
            Progress::Failed {
                reason,
                exit_code: Some(code),
            } => {
                format!("failed with exit code {code}: {reason}")
            }
        };
        let mut lines = vec![format!("{converged} of {desired}{stopping}, {progress}")];
        let slots = status::slots(self.view(), service);
        lines.extend(slots.iter().map(|it| format!("  {}", it.summary())));
        self.show(&lines);
    }

    fn show(&mut self, lines: &[String]) {
        if !self.out.is_empty() {
            self.out.push_str("--\n");
        }
        for line in lines {
            writeln!(self.out, "{line}").expect("writing to a string cannot fail");
        }
    }

    fn node(&self, name: &str) -> &Arc<Node> {
        self.state
            .node_named(name)
            .unwrap_or_else(|| panic!("no node {name}"))
    }

    fn add_node(&mut self, name: &str, settings: &[&str]) {
        let given = pairs(settings);
        let get = |key: &str, default: &'static str| given.get(key).map_or(default, |it| it);
        let labels = given.get("label").and_then(|it| it.split_once('='));
        let role = if given.contains_key("role") {
            Role::Manager
        } else {
            Role::Worker
        };
        let mut node = self.new_node(name, role);
        let id = node.id;
        node.spec.labels = labels
            .map(|(k, v)| (k.to_owned(), v.to_owned()))
            .into_iter()
            .collect();
        node.description.resources = Resources {
            cpu_nanos: parse_cpus(get("cpus", "4")).expect("cpus"),
            memory_bytes: parse_bytes(get("memory", "1g")).expect("memory"),
        };
        let machine = get("machine", "x86_64");
        node.description.platform = Platform::from_machine("linux", machine);
        node.description.generic = generic(given.get("generic").copied());
        let gpu = given.get("gpu").map(ToString::to_string);
        node.description.engine.gpu_drivers.extend(gpu);
        node.description.hostname = given.get("hostname").unwrap_or(&name).to_string();
        node.status.state = NodeState::Ready;
        self.reported.set_up_to_date(id, true);
        self.reported.set_volumes(id, NamedVolumes::new());
        self.commit(vec![Change::AddNode(Box::new(node))]);
    }

    fn set_state(&mut self, name: &str, state: NodeState) {
        let node = self.node(name).id;
        let schedulable_at = match state {
            NodeState::Ready => self.now + Duration::from_secs(2),
            NodeState::Joining | NodeState::Down(_) => self.now,
        };
        self.commit(vec![Change::SetNodeState {
            node,
            state,
            schedulable_at,
            flaps: 1,
        }]);
    }

    pub(crate) fn set_availability(&mut self, name: &str, availability: Availability) {
        let changes = self.edit_node(name, |it| it.availability = availability);
        self.commit(changes);
    }

    fn add_service(&mut self, spec: ServiceSpec) {
        let id = self.ids.service();
        self.commit(vec![Change::CreateService {
            id,
            spec: Box::new(spec),
        }]);
    }

    fn add_job(&mut self, name: &str, settings: &[&str]) {
        let given = pairs(settings);
        let number = |key: &str| given.get(key).map_or(0, |it| it.parse().expect("a number"));
        let mode = match number("completions") {
            0 => Mode::GlobalJob,
            completions => Mode::ReplicatedJob {
                completions,
                concurrent_max: number("at-a-time"),
            },
        };
        let mut spec = spec(name, mode);
        configure(&mut spec, settings);
        self.add_service(spec);
    }

    fn update(&mut self, name: &str, settings: &[&str]) {
        let service = self.service(name).id;
        let known = self.service(name);
        let base = known.version;
        let mut spec = known.spec.clone();
        configure(&mut spec, settings);
        self.commit(vec![Change::SetServiceSpec {
            service,
            base,
            spec: Box::new(spec),
        }]);
    }

    /// Alternates between the planner and one step of an agent until nothing changes any more.
    fn settle(&mut self) {
        for _ in 0..200 {
            self.plan();
            let Some((task, state)) = self.state.tasks().find_map(|it| self.next_step(it)) else {
                return;
            };

            let image_volumes = self.unrecorded_volumes(task);
            if image_volumes.is_empty() {
                self.report(task, &Observation::of(state));
            } else {
                let waiting = Observation {
                    image_volumes,
                    ..Observation::of(TaskState::Preparing)
                };
                self.report(task, &waiting);
            }
        }
        panic!("the cluster does not settle");
    }

    /// The volumes of its image for which the node of a new task waits.
    fn unrecorded_volumes(&self, task: TaskId) -> BTreeSet<String> {
        let task = self.state.task(task).expect("the task exists");
        let service = self.state.service(task.service).expect("it has a service");
        if task.ran.is_some() || !task.is_live() || !service.names_anonymous_volumes(task.slot) {
            return BTreeSet::new();
        }

        let container = &service.task_spec(task.template).container;
        let node = task.placement.node().and_then(|it| self.state.node(it));
        let node = node.into_iter().map(|it| &**it);

        let images = self.reported.image_sources(node, &container.image);
        let of_image = images.flat_map(|(_, it)| &it.volumes);
        container.unrecorded_volumes(of_image, &service.image_volumes)
    }

    fn next_step(&self, task: &Task) -> Option<(TaskId, TaskState)> {
        task.placement.node()?;
        let known = self.reported.newer_than(task.id, task.status.state);
        let state = known.map_or(task.status.state, |(it, _)| it.state);
        if state.is_terminal() {
            return None;
        }

        let next = target_state(task);
        (state < next).then_some((task.id, next))
    }

    fn scale(&mut self, name: &str, replicas: u32) {
        self.update(name, &[&format!("replicas={replicas}")]);
    }

    /// `web.1 failed`: reports this state for the newest task of the slot that has not ended.
    fn observe(&mut self, slot: &str, state: &str) {
        let (service, slot) = slot.rsplit_once('.').expect("SERVICE.SLOT");
        let wanted = slot
            .parse()
            .map_or_else(|_| Slot::Node(self.node(slot).id), Slot::Replica);
        let named = |it: &&Arc<Task>| {
            self.state
                .service(it.service)
                .is_some_and(|it| it.spec.name.as_str() == service)
        };
        let is_likely = |it: &Task| match state {
            "ready" => it.desired == DesiredState::Ready,
            "shutdown" => it.desired > DesiredState::Running,
            "no-image" | "no-registry" | "no-copy" => it.status.state < TaskState::Running,
            _ => it.desired == DesiredState::Running,
        };
        let task = self
            .state
            .tasks()
            .filter(named)
            .filter(|it| it.slot == wanted && !it.status.state.is_terminal())
            .max_by_key(|it| (is_likely(it), it.created.at))
            .unwrap_or_else(|| panic!("nothing in slot {service}.{slot}"));
        let image = self
            .state
            .task_spec(task)
            .expect("a service")
            .container
            .image
            .clone();
        let task = task.id;
        let image = image.as_given().to_owned();
        let detail = String::new();
        let observed = match state {
            "ready" => Observation::of(TaskState::Ready),
            "starting" => Observation::of(TaskState::Starting),
            "running" => Observation::of(TaskState::Running),
            "complete" => exited(0),
            "shutdown" => Observation::of(TaskState::Shutdown),
            "failed" => exited(1),
            "unhealthy" => Observation::failed(TaskState::Running, Failure::Unhealthy { detail }),
            "rebooted" => Observation::failed(TaskState::Failed, Failure::MachineRestarted),
            "no-image" => {
                Observation::failed(TaskState::Rejected, Failure::NoSuchImage { image, detail })
            }
            "no-registry" => Observation::failed(
                TaskState::Rejected,
                Failure::RegistryUnreachable {
                    image,
                    detail,
                    tries: 0,
                },
            ),
            "no-copy" => Observation::failed(
                TaskState::Rejected,
                Failure::ImageCopyFailed {
                    image,
                    detail,
                    tries: 0,
                },
            ),
            other => panic!("no such state: {other}"),
        };
        self.report(task, &observed);
    }

    fn log_in(&mut self, registry: &str) {
        let registry = registry.parse().expect("a registry");
        let user = "pi".to_owned();
        let since = Stamp::default();
        let sealed = Blob::default();
        let login = Some(RegistryLogin {
            user,
            since,
            sealed,
        });
        self.commit(vec![Change::SetLogin { registry, login }]);
    }

    /// The images are built for the node's platform.
    fn report_images(&mut self, node: &str, images: &[&str]) {
        let node = self.node(node);
        let id = node.id;
        let platform = node.description.platform.clone();
        let image = |it: &&str| {
            let mut parts = it.split('=');
            let name = parts.next().unwrap_or_default();
            let image: ImageRef = name.parse().expect("an image");
            NodeImage {
                platform: platform.clone(),
                volumes: parts.map(str::to_owned).collect(),
                ..NodeImage::named(image.full())
            }
        };
        self.reported
            .set_images(id, images.iter().map(image).collect());
    }

    /// The node reports the volumes that the task has created.
    fn report_volumes(&mut self, task: TaskId, node: NodeId) {
        let task = self.state.task(task).expect("a task");
        let mut names = self.reported.volumes_of(node).cloned().unwrap_or_default();
        for volume in primaries::volumes_of_task(&self.state, task) {
            let source = volume.name.source().to_owned();
            match volume.name.kind() {
                VolumeKind::Named => {
                    names.entry(source).or_default();
                }
                VolumeKind::Bind if volume.source.is_writable => {
                    self.files.entry(node).or_default().insert(source);
                }
                VolumeKind::Bind | VolumeKind::Device => {}
            }
        }
        self.reported.set_volumes(node, names);
    }

    fn report(&mut self, task: TaskId, observed: &Observation) {
        let stamp = self.stamp();
        let known = Arc::clone(self.state.task(task).expect("a task"));
        let node = known.placement.node().expect("it has a node");
        self.reported.observe(task, observed.clone(), stamp);
        if observed.state == TaskState::Running {
            self.report_volumes(task, node);
        }
        self.planner.mark_dirty(known.service);
        if !observed.state.is_persisted() {
            return;
        }
        let mut draft = Draft::new(&self.state, &self.reported, stamp, &mut self.ids);
        draft.observe(task, node, observed);
        let (changes, _) = draft.finish();
        self.commit(changes);
    }
}

/// Reads `data`, or `data#2` for an instance with files, or `data#2:empty`.
fn named_volume(text: &str) -> (String, NamedVolume) {
    let rest = text.trim_end_matches(":empty");
    let (name, instance) = rest.split_once('#').unwrap_or((rest, ""));

    let volume = NamedVolume {
        instance: instance.parse().ok().map(VolumeInstance),
        is_empty: rest != text,
    };
    (name.to_owned(), volume)
}
