//! The simulated container engine of one machine. Its operations take time, its events are late or
//! lost, and it hangs, restarts or is slow at random.

use crate::agent;
use crate::bootstrap;
use crate::checks;
use crate::databases;
use crate::machine::Machine;
use crate::world::{Attempt, SimEvent, World};
use agent_core::container::{
    ContainerEvent, ContainerEventKind, ContainerId, Exit, ImageRequest, ListedContainer,
    Operation, OperationFailure, Outcome, Phase,
};
use agent_core::health::Health;
use agent_core::start_check::check_image_volumes;
use common::container::ImageShare;
use common::service::TaskSpec;
use common::task::assignment::Assignment;
use common::volume::replication::ReplicatedVolume;
use common::volume::writers::{RunningWriter, WritableMount};
use common::volume::{NamedVolume, NamedVolumes, PathState, VolumeInstance};
use common::{NodeId, TaskId};
use std::collections::{BTreeMap, BTreeSet};

const KILLED: Exit = Exit {
    code: 137,
    out_of_memory: false,
};
/// The interval at which a request to a hung engine is tried again.
const HUNG_MS: u64 = 200;

/// Survives restarts of the agent. After a power cut, the data on disk is left.
#[derive(Debug)]
pub(crate) struct Engine {
    images: BTreeSet<String>,
    volumes: NamedVolumes,
    /// The devices, and the directories to which a container has written.
    paths: BTreeSet<String>,
    /// At most one per task, because the container's name contains the task ID.
    containers: BTreeMap<TaskId, Container>,
    /// The containers that are not skep's. Without a list, agents do not look before a start, so
    /// that the rules show whether the managers alone keep writers apart.
    pub(crate) foreign: Option<Vec<RunningWriter>>,
    status: Status,
    unresponsive_since: Option<u64>,
    is_slow: bool,
    /// When the last slow operation on each task's container is done. The next one waits for that.
    locked_until: BTreeMap<TaskId, u64>,
    /// Number of starts.
    boot: u64,
    ids: u64,
    started: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Status {
    Healthy,
    Hung,
    Restarting,
}

#[derive(Debug, Clone)]
pub(crate) struct Container {
    pub(crate) id: ContainerId,
    pub(crate) phase: Phase,
    writer: RunningWriter,
    volumes: BTreeSet<String>,
    paths: BTreeSet<String>,
}

#[derive(Debug)]
pub(crate) enum Event {
    Perform {
        life: u64,
        /// The agent froze before it sent the request, or the engine is slow. If the agent stops,
        /// the request is lost.
        is_late: bool,
        /// The agent has stopped waiting, so it gets no answer.
        is_given_up: bool,
        task: TaskId,
        operation: Operation,
    },
    Restarted,
    Deliver {
        task: TaskId,
    },
    /// The process of a container exits by itself.
    Exits {
        task: TaskId,
        exit: Exit,
    },
}

impl Engine {
    pub(crate) fn new(images: BTreeSet<String>) -> Engine {
        Engine {
            images,
            volumes: NamedVolumes::new(),
            paths: BTreeSet::from([databases::DEVICE.to_owned()]),
            containers: BTreeMap::new(),
            foreign: None,
            status: Status::Healthy,
            unresponsive_since: None,
            is_slow: false,
            locked_until: BTreeMap::new(),
            boot: 1,
            ids: 0,
            started: 0,
        }
    }

    pub(crate) fn started(&self) -> u64 {
        self.started
    }

    pub(crate) fn images(&self) -> &BTreeSet<String> {
        &self.images
    }

    pub(crate) fn volumes(&self) -> &NamedVolumes {
        &self.volumes
    }

    /// Adds a named volume, or the path of a bind mount.
    pub(crate) fn add_volume(&mut self, name: &str) {
        if name.starts_with('/') {
            self.paths.insert(name.to_owned());
        } else {
            let first = NamedVolume {
                instance: Some(VolumeInstance(0)),
                is_empty: false,
            };
            self.volumes.entry(name.to_owned()).or_insert(first);
        }
    }

    /// Returns whether the volume was empty.
    pub(crate) fn fill_volume(&mut self, name: &str) -> bool {
        let volume = self.volumes.get_mut(name);
        volume.is_some_and(|it| std::mem::take(&mut it.is_empty))
    }

    /// The disk with the paths of bind mounts is no longer mounted.
    pub(crate) fn take_paths(&mut self) -> BTreeSet<String> {
        std::mem::take(&mut self.paths)
    }

    pub(crate) fn has_volume(&self, name: &str) -> bool {
        self.volumes.contains_key(name) || self.paths.contains(name)
    }

    /// Whether the source of a replication finds the volume, and not an empty one in its place.
    pub(crate) fn has_data_of(&self, volume: &ReplicatedVolume) -> bool {
        self.has_data_in(volume.name.as_str(), volume.instance)
    }

    fn has_data_in(&self, name: &str, instance: Option<VolumeInstance>) -> bool {
        let named = self.volumes.get(name);
        self.has_volume(name) && !named.is_some_and(|it| it.is_empty_replacement(instance))
    }

    pub(crate) fn writers(&self) -> Vec<RunningWriter> {
        let tasks = self.containers.values().filter(|it| it.phase.is_running());
        tasks
            .map(|it| &it.writer)
            .chain(self.foreign.iter().flatten())
            .cloned()
            .collect()
    }

    pub(crate) fn path_state(&self, path: &str) -> PathState {
        if self.paths.contains(path) {
            PathState::Content
        } else {
            PathState::Missing
        }
    }

    /// The same disk in a new membership. The agent removes the containers of the earlier one.
    pub(crate) fn take_disk(&mut self) -> Engine {
        self.containers.clear();
        Engine {
            volumes: std::mem::take(&mut self.volumes),
            paths: std::mem::take(&mut self.paths),
            ..Engine::new(self.images.clone())
        }
    }

    pub(crate) fn containers(&self) -> impl Iterator<Item = (TaskId, &Container)> {
        self.containers.iter().map(|(task, it)| (*task, it))
    }

    pub(crate) fn running(&self) -> impl Iterator<Item = TaskId> {
        self.containers()
            .filter(|(_, it)| it.phase.is_running())
            .map(|(task, _)| task)
    }

    pub(crate) fn answers(&self) -> bool {
        self.status == Status::Healthy
    }

    pub(crate) fn is_unresponsive_for(&self, now: u64, min_ms: u64) -> bool {
        self.unresponsive_since
            .is_some_and(|since| now - since >= min_ms)
    }

    pub(crate) fn list(&self) -> Vec<ListedContainer> {
        let seen = |(task, it): (TaskId, &Container)| {
            let Container { id, phase, .. } = it.clone();
            ListedContainer { task, id, phase }
        };
        self.containers().map(seen).collect()
    }

    pub(crate) fn lose_power(&mut self) {
        self.kill_all();
        self.status = Status::Healthy;
        self.unresponsive_since = None;
    }

    fn kill_all(&mut self) -> Vec<TaskId> {
        self.boot += 1;
        self.locked_until.clear();
        let running: Vec<TaskId> = self.running().collect();
        for task in &running {
            if let Some(it) = self.containers.get_mut(task) {
                it.phase = Phase::Exited(KILLED);
            }
        }
        running
    }

    /// Removes the volumes that no container has mounted. Ignores the others.
    pub(crate) fn remove_volumes(&mut self, names: &BTreeSet<String>) {
        let mounted = self.containers.values().flat_map(|it| &it.volumes);
        let foreign = self.foreign.iter().flatten().flat_map(|it| &it.mounts);
        let used = BTreeSet::from_iter(mounted.chain(foreign.map(|it| &it.source)).cloned());
        self.volumes
            .retain(|it, _| !names.contains(it) || used.contains(it));
    }

    fn find(&mut self, id: &ContainerId) -> Result<(TaskId, &mut Container), OperationFailure> {
        let mut all = self.containers.iter_mut().map(|(task, it)| (*task, it));
        all.find(|(_, it)| it.id == *id)
            .ok_or(OperationFailure::NoSuchContainer)
    }

    fn create(&mut self, assignment: &Assignment) -> Result<ContainerId, OperationFailure> {
        if self.containers.contains_key(&assignment.task) {
            return Err(OperationFailure::NameTaken);
        }
        if !self.images.contains(assignment.spec.container.image.full()) {
            return Err(OperationFailure::ImageMissing);
        }
        let of_image = bootstrap::volumes_of_image(assignment.spec.container.image.full());
        check_image_volumes(assignment, &of_image)?;

        for name in &assignment.required_volumes {
            let instance = assignment.volume_instances.get(name).copied();
            if !self.has_data_in(name.source(), instance) {
                let detail = format!("volume {name} is missing on this node");
                return Err(OperationFailure::Refused { detail });
            }
        }

        self.ids += 1;
        let id = ContainerId(format!("{}-{}", assignment.task, self.ids));
        let spec = named_spec(assignment);
        let sources = bootstrap::sources(&spec, assignment.slot);
        let (paths, volumes): (BTreeSet<_>, BTreeSet<_>) =
            sources.partition(|it| it.starts_with('/'));
        for volume in &volumes {
            self.add_volume(volume);
        }
        let container = Container {
            id: id.clone(),
            phase: Phase::Created,
            writer: RunningWriter {
                container: assignment.container_name(),
                task: Some(assignment.task),
                compose_service: None,
                image: assignment.spec.container.image.full().to_owned(),
                mounts: WritableMount::all_of(&spec),
            },
            volumes,
            paths,
        };
        self.containers.insert(assignment.task, container);
        Ok(id)
    }
}

/// The spec with the anonymous volumes that the node finds in the image.
fn named_spec(assignment: &Assignment) -> TaskSpec {
    let of_image = bootstrap::volumes_of_image(assignment.spec.container.image.full());

    let mut assignment = assignment.clone();
    assignment.add_image_volumes(of_image);
    assignment.spec_with_named_volumes()
}

/// An operation that an agent requests.
pub(crate) fn request(world: &mut World, node: NodeId, task: TaskId, operation: Operation) {
    let violations = checks::work::violations(world, node, task, &operation);
    world.violations.extend(violations);
    world.trace_line(|| format!("{node}: {task}: {operation:?}"));
    let engine = &world.machine(node).engine;
    let is_locked = engine.locked_until.get(&task) >= Some(&world.now);
    if (engine.is_slow || is_locked) && !matches!(operation, Operation::Pull(_)) {
        return request_slowly(world, node, task, operation);
    }

    let by_lease = world.at_most_one.contains_key(&task);
    let is_late = by_lease && world.is_faulty() && world.one_in(10);
    let delay = match &operation {
        Operation::Pull(_) => world.between(100, 3_000),
        Operation::Start(_) if is_late => world.between(5_000, 30_000),
        Operation::Create(_) | Operation::Start(_) | Operation::Restart(_) => {
            world.between(10, 200)
        }
        Operation::Stop(_) | Operation::StopQuickly(_) => world.between(10, 1_500),
        Operation::Remove(_) => world.between(5, 100),
    };
    let machine = world.machine(node);
    let boot = machine.engine.boot;
    let life = machine.agent.life();
    let event = Event::Perform {
        life,
        is_late,
        is_given_up: false,
        task,
        operation,
    };
    world.after(delay, SimEvent::Engine { node, boot, event });
}

/// The operation takes 5 to 40 s. The agent often gives it up, and the engine still carries it out.
fn request_slowly(world: &mut World, node: NodeId, task: TaskId, operation: Operation) {
    let machine = world.machine(node);
    let boot = machine.engine.boot;
    let life = machine.agent.life();
    let locked_until = machine.engine.locked_until.get(&task).copied();
    let wait = locked_until.unwrap_or_default().saturating_sub(world.now);

    // An earlier attempt has reserved the name, but its container is not listed yet.
    if wait > 0 && matches!(operation, Operation::Create(_)) {
        let outcome = Outcome::Created(Err(OperationFailure::NameTaken));
        return answer(world, node, life, (task, outcome));
    }

    let takes = if world.machine(node).engine.is_slow {
        world.between(5_000, 40_000)
    } else {
        1
    };
    let delay = wait + takes;
    let done_at = world.now + delay;
    let engine = &mut world.machine_mut(node).engine;
    engine.locked_until.insert(task, done_at);

    let is_given_up = wait == 0 && delay >= 5_000 && world.one_in(2);
    if is_given_up {
        let outcome = failed(&operation, "no answer in time".to_owned());
        let event = agent::Event::Finished { task, outcome };
        let limit = world.between(1_000, 4_000);
        world.after(limit, SimEvent::Agent { node, life, event });
    }

    let event = Event::Perform {
        life,
        is_late: true,
        is_given_up,
        task,
        operation,
    };
    world.after(delay, SimEvent::Engine { node, boot, event });
}

pub(crate) fn event(world: &mut World, node: NodeId, boot: u64, event: Event) {
    let is_dropped = world.one_in(2);
    let machine = world.machine(node);
    if !machine.has_power() {
        return;
    }
    let engine = &machine.engine;
    match event {
        Event::Perform {
            is_given_up: true, ..
        } if engine.boot != boot => {}
        Event::Perform {
            life,
            task,
            operation,
            ..
        } if engine.boot != boot => {
            let detail = "it was restarted".to_owned();
            answer(world, node, life, (task, failed(&operation, detail)));
        }
        Event::Perform { .. } if engine.status == Status::Hung => {
            world.after(HUNG_MS, SimEvent::Engine { node, boot, event });
        }
        // The agent that sent the request has stopped, and the request is lost.
        Event::Perform { life, is_late, .. }
            if (is_dropped || is_late) && machine.agent.life() != life => {}
        Event::Perform {
            life,
            is_given_up,
            task,
            operation,
            ..
        } => {
            let outcome = perform(world, node, task, &operation);
            if !is_given_up {
                answer(world, node, life, (task, outcome));
            }
        }
        Event::Restarted if engine.boot == boot => {
            let engine = &mut world.machine_mut(node).engine;
            engine.status = Status::Healthy;
            engine.unresponsive_since = None;
        }
        Event::Restarted => {}
        Event::Exits { task, exit } => {
            let container = engine.containers.get(&task);
            if engine.boot == boot
                && container.is_some_and(|it| matches!(it.phase, Phase::Running(_)))
            {
                end(world, node, task, exit);
            }
        }
        Event::Deliver { task } => {
            let container = engine.containers.get(&task);
            if let Some(Container {
                id,
                phase: Phase::Exited(exit),
                ..
            }) = container.cloned()
            {
                emit(
                    world,
                    node,
                    ContainerEvent {
                        task,
                        id,
                        kind: ContainerEventKind::Died(exit),
                    },
                );
            }
        }
    }
}

fn answer(world: &mut World, node: NodeId, life: u64, (task, outcome): (TaskId, Outcome)) {
    let delay = world.between(0, 20);
    let event = agent::Event::Finished { task, outcome };
    world.after(delay, SimEvent::Agent { node, life, event });
}

fn failed(operation: &Operation, detail: String) -> Outcome {
    operation.failed(OperationFailure::EngineUnreachable { detail })
}

fn perform(world: &mut World, node: NodeId, task: TaskId, operation: &Operation) -> Outcome {
    match operation {
        Operation::Pull(request) => Outcome::Pulled(pull(world, node, request)),
        Operation::Create(assignment) => {
            if assignment.spec.at_most_one {
                let slot = (assignment.service_name.clone(), assignment.slot);
                world.at_most_one.insert(task, slot);
            }
            let created = world.machine_mut(node).engine.create(assignment);
            if created.is_ok() && bootstrap::has_data(&named_spec(assignment)) {
                databases::created(world, assignment);
                agent::images_changed(world, node);
            }
            Outcome::Created(created)
        }
        Operation::Start(id) | Operation::Restart(id) => {
            let is_restart = matches!(operation, Operation::Restart(_));
            if is_restart && let Err(failure) = prepare_restart(world, node, id) {
                return operation.failed(failure);
            }

            let machine = world.machine(node);
            if machine.engine.foreign.is_some()
                && let Some(check) = machine.agent.start_check(task)
                && let Err(failure) = check.check(&machine.engine.writers())
            {
                return Outcome::Started(Err(failure));
            }

            let path_count = machine.engine.paths.len();
            let started = start(world, node, id, is_restart);
            if world.machine(node).engine.paths.len() > path_count {
                agent::images_changed(world, node);
            }
            Outcome::Started(started.map(|()| Health::Unchecked))
        }
        Operation::Stop(id) | Operation::StopQuickly(id) => Outcome::Stopped(stop(world, node, id)),
        Operation::Remove(id) => {
            let found = world
                .machine_mut(node)
                .engine
                .find(id)
                .map(|(_, it)| it.phase.clone());
            Outcome::Removed(match found {
                Ok(Phase::Running(_)) => Err(OperationFailure::Refused {
                    detail: "it is running".to_owned(),
                }),
                Ok(
                    Phase::Created | Phase::Starting | Phase::Exited(_) | Phase::KilledByWatchdog,
                ) => {
                    remove(world, node, task);
                    Ok(())
                }
                Err(failure) => Err(failure),
            })
        }
    }
}

/// Copies the image from another machine, or pulls it.
fn pull(world: &mut World, node: NodeId, request: &ImageRequest) -> Result<(), OperationFailure> {
    let image = &request.image;
    let detail = String::new();
    let has_image = |it: &Machine| it.has_power() && it.engine.images.contains(image.full());
    if request.share != ImageShare::Never && world.machines.values().any(has_image) {
        set_image(world, node, image.full(), true);
        return Ok(());
    }
    if !world.registry.answers {
        return Err(OperationFailure::RegistryUnreachable { detail });
    }
    if !world.registry.images.contains(image.full()) {
        return Err(OperationFailure::NoSuchImage { detail });
    }
    set_image(world, node, image.full(), true);
    Ok(())
}

fn prepare_restart(
    world: &mut World,
    node: NodeId,
    id: &ContainerId,
) -> Result<(), OperationFailure> {
    let engine = &mut world.machine_mut(node).engine;

    // The managers may have the end of this task, so they alone cannot keep writers apart.
    engine.foreign.get_or_insert_default();

    let paths = engine.find(id)?.1.paths.clone();
    match paths.into_iter().find(|it| !engine.paths.contains(it)) {
        Some(path) => Err(OperationFailure::BindSourceMissing { path }),
        None => Ok(()),
    }
}

fn start(
    world: &mut World,
    node: NodeId,
    id: &ContainerId,
    is_restart: bool,
) -> Result<(), OperationFailure> {
    let (task, _) = world.machine_mut(node).engine.find(id)?;

    // A task that fails before it runs leaves the old one of a start-first update in its slot.
    let is_flaky = world.is_faulty() && world.one_in(40);
    let refuses = is_flaky || has_bad_image(world, task) && world.one_in(2);

    let engine = &mut world.machine_mut(node).engine;
    let was_slow = engine.locked_until.contains_key(&task);
    let (_, container) = engine.find(id)?;
    if refuses && container.phase == Phase::Created {
        return Err(OperationFailure::Refused {
            detail: "no such device".to_owned(),
        });
    }
    // The agent's client of Docker checks this, in case a slow attempt has started it.
    if was_slow && !is_restart && container.phase.has_ended() {
        return Err(OperationFailure::AlreadyExited);
    }
    if !container.phase.is_running() {
        container.phase = Phase::Running(Health::Unchecked);
        let written = container.paths.clone();
        engine.paths.extend(written);
        engine.started += 1;
        databases::started(world, node, task);
        let violations = checks::work::started(world, node, task)
            .filter(|_| !is_restart)
            .or_else(|| checks::work::runs_twice(world, node, task));
        world.violations.extend(violations);
        let agent = &world.machine(node).agent;
        let life = agent.watch().map(|_| agent.life());
        world.attempts.insert(
            task,
            Attempt {
                node,
                life,
                is_removed_by_hand: false,
            },
        );
        let kind = ContainerEventKind::Started(Health::Unchecked);
        emit(
            world,
            node,
            ContainerEvent {
                task,
                id: id.clone(),
                kind,
            },
        );
        schedule_end(world, node, task);
    }
    Ok(())
}

fn has_bad_image(world: &World, task: TaskId) -> bool {
    let state = world.log.state();
    let spec = state.task(task).and_then(|it| state.task_spec(it));
    spec.is_some_and(|it| it.container.image == bootstrap::bad_image())
}

/// Tasks of jobs and tasks with the bad image exit by themselves.
fn schedule_end(world: &mut World, node: NodeId, task: TaskId) {
    let state = world.log.state();
    let Some(known) = state.task(task) else {
        return;
    };
    let is_job = state
        .service(known.service)
        .is_some_and(|it| it.spec.mode.is_job());
    let is_bad = has_bad_image(world, task);
    if !is_job && !is_bad {
        return;
    }
    let fails = is_bad || world.is_faulty() && world.one_in(4);
    let exit = Exit {
        code: i64::from(fails),
        out_of_memory: false,
    };
    let delay = if is_bad {
        world.between(0, 500)
    } else {
        world.between(50, 3_000)
    };
    let boot = world.machine(node).engine.boot;
    world.after(
        delay,
        SimEvent::Engine {
            node,
            boot,
            event: Event::Exits { task, exit },
        },
    );
}

fn stop(world: &mut World, node: NodeId, id: &ContainerId) -> Result<(), OperationFailure> {
    let (task, container) = world.machine_mut(node).engine.find(id)?;
    if container.phase.is_running() {
        end(world, node, task, KILLED);
    }
    Ok(())
}

/// Kills a container without the engine, as the watchdog does.
pub(crate) fn kill(world: &mut World, node: NodeId, task: TaskId, id: &ContainerId) {
    let found = world.machine_mut(node).engine.find(id);
    if found.is_ok_and(|(_, it)| it.phase.is_running()) {
        world.trace_line(|| format!("{task} on {node} is killed"));
        end(world, node, task, KILLED);
    }
}

/// Kills and removes a container, so that a delayed request to start it fails.
pub(crate) fn prevent_start(world: &mut World, node: NodeId, task: TaskId, id: &ContainerId) {
    kill(world, node, task, id);
    if world.machine_mut(node).engine.find(id).is_ok() {
        world.trace_line(|| format!("the start of {task} on {node} is prevented"));
        remove_by_hand(world, node, task);
    }
}

/// Removes a container without the agent, which then has no record of it after a restart.
pub(crate) fn remove_by_hand(world: &mut World, node: NodeId, task: TaskId) {
    if let Some(attempt) = world.attempts.get_mut(&task) {
        attempt.is_removed_by_hand = true;
    }
    remove(world, node, task);
}

/// The process of a container ends, for any reason.
pub(crate) fn end(world: &mut World, node: NodeId, task: TaskId, exit: Exit) {
    let Some(container) = world.machine_mut(node).engine.containers.get_mut(&task) else {
        return;
    };
    container.phase = Phase::Exited(exit);
    let id = container.id.clone();
    emit(
        world,
        node,
        ContainerEvent {
            task,
            id,
            kind: ContainerEventKind::Died(exit),
        },
    );
}

pub(crate) fn remove(world: &mut World, node: NodeId, task: TaskId) {
    if let Some(Container { id, .. }) = world.machine_mut(node).engine.containers.remove(&task) {
        emit(
            world,
            node,
            ContainerEvent {
                task,
                id,
                kind: ContainerEventKind::Removed,
            },
        );
    }
}

/// Removes a path, or a named volume together with the stopped containers that have it.
pub(crate) fn remove_data(world: &mut World, node: NodeId, name: &str) {
    let engine = &mut world.machine_mut(node).engine;
    let users = engine
        .containers
        .iter()
        .filter(|(_, it)| it.volumes.contains(name));
    let tasks = Vec::from_iter(users.map(|(task, _)| *task));

    engine.paths.remove(name);
    if engine.volumes.remove(name).is_some() {
        for task in tasks {
            remove(world, node, task);
        }
    }
    agent::images_changed(world, node);
}

/// Sends an event to the agent, in order. Some events are lost, as with a slow reader.
fn emit(world: &mut World, node: NodeId, event: ContainerEvent) {
    let Some(watch) = world.machine(node).agent.watch() else {
        return;
    };
    if world.is_faulty() && world.one_in(50) {
        return;
    }
    let jitter = world.between(0, 20);
    let now = world.now;
    let machine = world.machine_mut(node);
    let life = machine.agent.life();
    let delay = machine.engine_events.next(now, jitter);
    let event = agent::Event::Container { watch, event };
    world.after(delay, SimEvent::Agent { node, life, event });
}

pub(crate) fn set_image(world: &mut World, node: NodeId, image: &str, there: bool) {
    let images = &mut world.machine_mut(node).engine.images;
    let changed = if there {
        images.insert(image.to_owned())
    } else {
        images.remove(image)
    };
    if changed {
        agent::images_changed(world, node);
    }
}

/// A hung engine accepts requests and does not reply.
pub(crate) fn set_hung(world: &mut World, node: NodeId, hung: bool) {
    let now = world.now;
    let engine = &mut world.machine_mut(node).engine;
    let status = if hung { Status::Hung } else { Status::Healthy };
    if engine.status != Status::Restarting && engine.status != status {
        engine.status = status;
        engine.unresponsive_since = hung.then_some(now);
    }
}

pub(crate) fn set_slow(world: &mut World, node: NodeId, is_slow: bool) {
    world.machine_mut(node).engine.is_slow = is_slow;
}

pub(crate) fn is_slow(world: &World, node: NodeId) -> bool {
    world.machine(node).engine.is_slow
}

pub(crate) fn is_hung(world: &World, node: NodeId) -> bool {
    world.machine(node).engine.status == Status::Hung
}

/// All containers stop. The engine reports that only after the restart.
pub(crate) fn restart(world: &mut World, node: NodeId) {
    let now = world.now;
    let engine = &mut world.machine_mut(node).engine;
    let killed = engine.kill_all();
    engine.status = Status::Restarting;
    engine.unresponsive_since = Some(now);
    let boot = engine.boot;
    let away = world.between(300, 4_000);
    world.after(
        away,
        SimEvent::Engine {
            node,
            boot,
            event: Event::Restarted,
        },
    );
    for task in killed {
        let late = away + world.between(0, 2_000);
        world.after(
            late,
            SimEvent::Engine {
                node,
                boot,
                event: Event::Deliver { task },
            },
        );
    }
    agent::engine_lost(world, node);
}
