//! The fake engine's implementation of the interface for the agent.

use super::slowness::Request;
use super::{Behaviour, Call, FakeContainer, FakeEngine, Power, Registry, State};
use crate::engine::{
    ContainerEngine, EngineError, EngineEvent, EngineResult, LogLine, LogQuery, NetworkAttachments,
    OperationResult, Owner, PullProgress, host,
};
use crate::{engine::docker::Docker, waiting::sleep_until};
use agent_core::container::{
    ContainerEvent, ContainerEventKind, ContainerId, Exit, ImageRequest, ListedContainer,
    OperationFailure, Phase,
};
use agent_core::health::Health;
use async_trait::async_trait;
use common::container::MountSource;
use common::image::NodeImage;
use common::network::{ListeningPorts, external::ExternalContainer};
use common::node::resources::Resources;
use common::node::{Engine, NodeDescription};
use common::task::assignment::Assignment;
use common::volume::{NamedVolume, NamedVolumes, writers::RunningWriter};
use common::{NodeId, TaskId};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::{sync::broadcast::error::RecvError, time::Instant};

impl FakeEngine {
    /// Succeeds, hangs or fails, depending on the power state.
    async fn check_power(&self) -> EngineResult {
        let mut power = self.power.subscribe();
        let awake = power.wait_for(|it| *it != Power::Hanging).await;
        match awake.map(|it| *it) {
            Ok(Power::On) => Ok(()),
            Ok(Power::Off | Power::Hanging) | Err(_) => Err(EngineError::NotRunning {
                address: "the fake engine".to_owned(),
            }),
        }
    }

    /// Waits until the engine answers a call that changes no container.
    async fn answer(&self) -> EngineResult {
        let takes = self.next_call_time();
        if !takes.is_zero() {
            tokio::time::sleep(takes).await;
        }
        self.check_power().await
    }

    pub(super) async fn record_call(
        &self,
        call: Call,
        on: String,
        takes: Duration,
    ) -> OperationResult {
        let unreachable = |error: EngineError| OperationFailure::EngineUnreachable {
            detail: error.to_string(),
        };
        self.check_power().await.map_err(unreachable)?;
        tokio::time::sleep(takes).await;
        self.check_power().await.map_err(unreachable)?;

        self.change(|state| {
            state.calls.push((call, on));
            match state.refusals.get(&call) {
                Some(failure) => Err(failure.clone()),
                None => Ok(()),
            }
        })
    }

    pub(super) fn create_now(
        &self,
        owner: Owner,
        assignment: &Assignment,
    ) -> OperationResult<ContainerId> {
        let name = assignment.task_name();
        let image = assignment.spec.container.image.full().to_owned();
        self.change(|state| {
            if !state.images.contains(&image) {
                return Err(OperationFailure::ImageMissing);
            }
            if state.containers.values().any(|it| it.name == name) {
                return Err(OperationFailure::NameTaken);
            }

            for mount in &assignment.spec.container.mounts {
                if let MountSource::Volume(volume) = &mount.source {
                    state.volumes.extend(volume.name.clone());
                }
            }

            state.created += 1;
            let id = ContainerId(format!("{:012x}", state.created));
            let container = FakeContainer {
                task: assignment.task,
                name,
                image,
                phase: Phase::Created,
                mounts: assignment.spec.container.mounts.clone(),
                owner,
                log: Vec::new(),
                ends: None,
                check_interval: state.check_interval(&assignment.spec.container),
                next_check: None,
            };
            state.containers.insert(id.clone(), container);
            Ok(id)
        })
    }

    pub(super) fn start_now(&self, id: &ContainerId) -> OperationResult<Health> {
        let mut health = Health::Unchecked;
        self.update_container(id, |state| {
            let container = state.containers.get_mut(id)?;
            if let Phase::Running(current) = &container.phase {
                health = current.clone();
                return None;
            }

            health = container.begin_checks();
            container.phase = Phase::Running(health.clone());

            let behaviour = state
                .behaviours
                .get(&container.image)
                .copied()
                .unwrap_or_default();
            container.ends = match behaviour {
                Behaviour::Runs => None,
                Behaviour::Ends { after, exit_code } => Some((Instant::now() + after, exit_code)),
            };
            Some(ContainerEventKind::Started(health.clone()))
        })?;
        Ok(health)
    }

    pub(super) fn stop_now(&self, id: &ContainerId) -> OperationResult {
        let exit = Exit {
            code: 143,
            out_of_memory: false,
        };
        self.update_container(id, |state| state.containers.get_mut(id)?.exit(exit))
    }

    pub(super) fn remove_now(&self, id: &ContainerId) -> OperationResult {
        self.update_container(id, |state| {
            state.containers.remove(id);
            Some(ContainerEventKind::Removed)
        })
    }

    pub(super) fn name_of(&self, id: &ContainerId) -> String {
        self.state()
            .containers
            .get(id)
            .map_or_else(|| id.to_string(), |it| it.name.clone())
    }

    pub(super) fn update_container(
        &self,
        id: &ContainerId,
        change: impl FnOnce(&mut State) -> Option<ContainerEventKind>,
    ) -> OperationResult {
        let changed = self.change(|state| {
            let task = state.containers.get(id)?.task;
            Some((task, change(state)))
        });
        let (task, kind) = changed.ok_or(OperationFailure::NoSuchContainer)?;

        if let Some(kind) = kind {
            self.send(EngineEvent::Container(ContainerEvent {
                task,
                id: id.clone(),
                kind,
            }));
        }
        Ok(())
    }

    fn next_scheduled_event(&self) -> Option<Scheduled> {
        let state = self.state();
        let scheduled = state.containers.iter().flat_map(|(id, container)| {
            let scheduled = |at, event| Scheduled {
                at,
                container: id.clone(),
                event,
            };
            let end = container
                .ends
                .map(|(at, code)| scheduled(at, ScheduledEvent::End { code }));
            let check = container
                .next_check
                .map(|at| scheduled(at, ScheduledEvent::Check));
            [end, check]
        });
        scheduled.flatten().min()
    }

    fn run_scheduled(&self, scheduled: &Scheduled) {
        let id = &scheduled.container;
        match scheduled.event {
            ScheduledEvent::End { code } => {
                let exit = Exit {
                    code,
                    out_of_memory: false,
                };
                // This fails only if the container was removed in the meantime.
                drop(self.update_container(id, |state| state.containers.get_mut(id)?.exit(exit)));
            }
            ScheduledEvent::Check => self.check(id),
        }
    }
}

/// The time is the first field, so that the earliest event is the smallest.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Scheduled {
    at: Instant,
    container: ContainerId,
    event: ScheduledEvent,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ScheduledEvent {
    End { code: i64 },
    Check,
}

async fn power_is_off(power: &mut watch::Receiver<Power>) {
    // This cannot fail, because the engine itself holds the sender.
    drop(power.wait_for(|it| *it == Power::Off).await);
}

#[async_trait]
impl ContainerEngine for FakeEngine {
    fn docker(&self) -> Option<&Docker> {
        None
    }

    async fn ping(&self) -> EngineResult {
        self.answer().await
    }

    fn set_overloaded(&self, _is_overloaded: bool) {}

    async fn describe(&self) -> EngineResult<NodeDescription> {
        self.answer().await?;
        let engine = Engine {
            networks: [].into(),
            version: "20.10.24".to_owned(),
            api_version: "1.41".to_owned(),
            ..Engine::default()
        };
        let resources = Resources {
            cpu_nanos: 4_000_000_000,
            memory_bytes: 1 << 30,
        };
        Ok(NodeDescription {
            engine,
            resources,
            ..host::description()
        })
    }

    async fn images(&self) -> EngineResult<Vec<NodeImage>> {
        self.answer().await?;
        let platform = host::description().platform;
        let image = |it: &String| NodeImage {
            platform: platform.clone(),
            ..NodeImage::named(it)
        };
        Ok(self.state().images.iter().map(image).collect())
    }

    async fn volumes(&self) -> EngineResult<NamedVolumes> {
        self.answer().await?;
        let names = self.state().volumes.clone().into_iter();
        Ok(names.map(|it| (it, NamedVolume::default())).collect())
    }

    async fn remove_volume(&self, name: &str) -> EngineResult {
        self.answer().await?;
        self.state().volumes.remove(name);
        Ok(())
    }

    async fn list(&self, owner: Owner) -> EngineResult<Vec<ListedContainer>> {
        self.answer().await?;
        let state = self.state();
        let ours = state.containers.iter().filter(|(_, it)| it.owner == owner);
        Ok(ours
            .map(|(id, it)| ListedContainer {
                task: it.task,
                id: id.clone(),
                phase: it.phase.clone(),
            })
            .collect())
    }

    async fn paused_tasks(&self, _owner: Owner) -> EngineResult<BTreeSet<TaskId>> {
        Ok(BTreeSet::new())
    }

    async fn external_containers(&self) -> EngineResult<Vec<ExternalContainer>> {
        Ok(Vec::new())
    }

    async fn running_writers(&self, _node: NodeId) -> EngineResult<Vec<RunningWriter>> {
        Ok(Vec::new())
    }

    async fn watch(&self, _owner: Owner, events: mpsc::Sender<EngineEvent>) -> EngineError {
        let mut received = self.events.subscribe();
        let mut power = self.power.subscribe();
        let mut changes = self.changes.subscribe();
        let ended = || EngineError::Unresponsive {
            detail: "its event stream has ended".to_owned(),
        };

        loop {
            let next = self.next_scheduled_event();
            tokio::select! {
                biased;
                () = power_is_off(&mut power) => return ended(),
                event = received.recv() => match event {
                    Ok(event) => if events.send(event).await.is_err() {
                        return ended();
                    },
                    Err(RecvError::Lagged(_) | RecvError::Closed) => return ended(),
                },
                () = sleep_until(next.as_ref().map(|it| it.at)) => {
                    if let Some(scheduled) = &next {
                        self.run_scheduled(scheduled);
                    }
                }
                () = sleep_until(self.next_late_request_at()) => self.run_late_requests(),
                // The next scheduled event may have changed.
                _ = changes.changed() => {}
            }
        }
    }

    async fn pull(
        &self,
        request: &ImageRequest,
        progress: mpsc::Sender<PullProgress>,
    ) -> OperationResult {
        let image = &request.image;
        self.record_call(Call::Pull, image.full().to_owned(), Duration::ZERO)
            .await?;

        let registry = self.state().registry.get(image.full()).copied();
        match registry {
            Some(Registry::Available { after }) => {
                let message = format!("pulling {image} (0 of 1 MiB)");
                // If the channel is full, the report is dropped.
                drop(progress.try_send(PullProgress {
                    image: image.full().to_owned(),
                    message,
                }));
                tokio::time::sleep(after).await;
                self.add_image(image.full());
                Ok(())
            }
            Some(Registry::Unresponsive { timeout }) => {
                tokio::time::sleep(timeout).await;
                Err(OperationFailure::RegistryUnreachable {
                    detail: "no progress".to_owned(),
                })
            }
            Some(Registry::NotFound) | None => Err(OperationFailure::NoSuchImage {
                detail: "manifest unknown".to_owned(),
            }),
        }
    }

    async fn create(
        &self,
        owner: Owner,
        assignment: &Assignment,
        _: &NetworkAttachments,
    ) -> OperationResult<ContainerId> {
        let request = Request::Create(owner, Box::new(assignment.clone()));
        self.wait_for_turn(request).await?;
        self.create_now(owner, assignment)
    }

    async fn connect_networks(&self, _: &ContainerId, _: &NetworkAttachments) -> OperationResult {
        Ok(())
    }

    async fn start(&self, id: &ContainerId) -> OperationResult<Health> {
        self.wait_for_turn(Request::Start(id.clone())).await?;
        self.start_now(id)
    }

    async fn probe(&self, id: &ContainerId) -> OperationResult<Health> {
        self.record_call(Call::Probe, self.name_of(id), Duration::ZERO)
            .await?;
        self.probe_health(id)
            .ok_or(OperationFailure::NoSuchContainer)
    }

    async fn wait_for_port(&self, _: &ContainerId, _: &[u16], _: ListeningPorts) -> Option<String> {
        None
    }

    async fn wait_for_other_ports(
        &self,
        _: &ContainerId,
        _: Option<&ListeningPorts>,
    ) -> Option<ListeningPorts> {
        None
    }

    async fn stop(&self, id: &ContainerId, _: Option<Duration>) -> OperationResult {
        self.wait_for_turn(Request::Stop(id.clone())).await?;
        self.stop_now(id)
    }

    async fn remove(&self, id: &ContainerId) -> OperationResult {
        self.wait_for_turn(Request::Remove(id.clone())).await?;
        self.remove_now(id)
    }

    async fn logs(
        &self,
        id: &ContainerId,
        query: LogQuery,
        lines: mpsc::Sender<LogLine>,
    ) -> EngineResult {
        self.answer().await?;

        let _reader = self.log_readers.subscribe();
        let mut changes = self.changes.subscribe();
        let mut sent = 0;
        loop {
            let log = self
                .state()
                .containers
                .get(id)
                .map(|it| (it.log.clone(), it.is_running()));
            let Some((log, is_running)) = log else {
                return Ok(());
            };

            for line in log.into_iter().skip(sent) {
                sent += 1;
                if lines.send(line).await.is_err() {
                    return Ok(());
                }
            }

            if !query.follow || !is_running {
                return Ok(());
            }
            tokio::select! {
                _ = changes.changed() => {}
                () = lines.closed() => return Ok(()),
            }
        }
    }
}
