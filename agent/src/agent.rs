//! The agent's event loop: passes events to the `Worker`, which decides, and carries out the
//! worker's actions.

mod compose_projects;
pub(crate) mod configs;
mod handle;
pub(crate) mod logs;
pub(crate) mod offline;
pub(crate) mod operations;
mod paths;
pub(crate) mod session;
mod settings;
pub(crate) mod streams;
mod subsystems;
mod task_executor;
pub(crate) mod task_io;
mod wiring;

pub use crate::membership::Membership;
pub use handle::{AgentHandle, DisconnectReason};
pub use offline::Tasks as StoredTasks;
pub use settings::AgentConfig;

use crate::agent::offline::{Offline, OfflineEvent};
use crate::agent::session::{SessionEvent, SessionHandle};
use crate::agent::streams::{Answer, StreamRequest, Streams};
use crate::agent::subsystems::Subsystems;
use crate::agent::wiring::{Channels, Wiring};
use crate::doctor::{self, Doctor};
use crate::engine::docker::Docker;
use crate::engine::watch::{
    self as engine_watch, EngineRequest, EngineWatchEvent, EngineWatchHandle,
};
use crate::engine::{ContainerEngine, host, own_images::OwnImages};
use crate::network::{self, Networks};
use crate::usage::Usage;
use crate::{agent::logs::Logs, agent::task_executor::TaskExecutor, waiting::send_if_new};
use agent_core::container::ContainerId;
use agent_core::container::Operation;
use agent_core::doctor::facts::Daemon;
use agent_core::lease::BootTime;
use agent_core::readiness::PortWait;
use agent_core::reports::Outbox;
use agent_core::worker::{Action, Input, Worker};
use common::task::assignment::AssignmentSet;
use common::volume::replication::ReplicationOrder;
use futures_util::future::OptionFuture;
use handle::Done;
use proto::{v1, v1::open_stream::Request};
use runtime::lego::Lego;
use runtime::supervisor::{OnFailure, Scope};
use runtime::tls::Credentials;
use std::{collections::BTreeSet, path::PathBuf, sync::Arc};
use tokio::sync::{Notify, mpsc};

/// At most this many pending events are handled before their results are reported in one message.
const EVENTS_AT_ONCE_MAX: usize = 256;

/// Runs the agent until `scope` is stopped. The containers keep running after that.
pub fn start(
    scope: &Scope,
    config: AgentConfig,
    containers: Arc<dyn ContainerEngine>,
    credentials: Credentials,
) -> AgentHandle {
    let docker = containers.docker();
    let channels = Channels::new(&config, &credentials);
    let (stops, received_stops) = mpsc::channel(1);
    let (disconnects, received_disconnects) = mpsc::channel(1);

    let networks = start_networks(scope, &config, docker);
    let engine = engine_watch::start(
        scope,
        Arc::clone(&containers),
        config.owner(),
        networks.facts(),
        OwnImages::at(&config.data_dir),
    );
    let session = session::start(
        scope,
        &config,
        &credentials,
        &engine,
        channels.node_reports(&networks),
        received_disconnects,
    );

    let wiring = Wiring {
        scope,
        config: &config,
        credentials: &credentials,
        networks: &networks,
        engine: &engine,
        channels: &channels,
    };
    let subsystems = docker.map(|it| Subsystems::start(&wiring, it));
    let executor = TaskExecutor::new(&wiring, &containers, subsystems.as_ref());

    let handle = AgentHandle {
        networks: networks.clone(),
        membership: channels.membership.subscribe(),
        engine: engine.health.clone(),
        is_removed: channels.is_removed.subscribe(),
        offline: channels.offline.subscribe(),
        primary: channels.primary.clone(),
        handed_over: Arc::default(),
        last_sync: subsystems.as_ref().map(|it| it.replications.last_sync()),
        stops,
        disconnects,
    };
    let agent = Agent {
        worker: Worker::new(host::boot_mark(&config.run_dir)),
        executor,
        lego: Lego::in_run_dir(&config.run_dir),
        doctor: Doctor {
            kind: config.kind,
            daemon: Daemon::Running,
            docker: docker.cloned(),
            data_dir: config.data_dir,
        },
        outbox: Outbox::default(),
        channels,
        handed_over: Arc::clone(&handle.handed_over),
        leaving: None,
        node: config.node,
        streams: Streams::new(scope.child("streams"), credentials),
        networks,
        containers,
        subsystems,
        engine,
        session,
        stops: received_stops,
        unmarked_run_dir: Some(config.run_dir),
        usage: config.usage,
    };

    scope.spawn_until_cancelled("agent", OnFailure::StopScope, agent.run());
    handle
}

fn start_networks(scope: &Scope, config: &AgentConfig, docker: Option<&Docker>) -> Networks {
    let Some(docker) = docker else {
        return Networks::without_controller();
    };

    network::start(
        scope,
        docker,
        config.owner(),
        &config.run_dir,
        &config.unresponsive_peers,
        &config.usage,
    )
}

#[derive(Debug)]
enum Event {
    Engine(EngineWatchEvent),
    Session(SessionEvent),
    Offline(OfflineEvent),
    /// The results of operations and probes. The list is empty if only the lease has changed.
    Tasks(Vec<Input>),
    StopAll(Done),
}

struct Agent {
    node: common::NodeId,
    worker: Worker,
    executor: TaskExecutor,
    doctor: Doctor,
    lego: Lego,
    outbox: Outbox,
    channels: Channels,
    handed_over: Arc<Notify>,
    /// Is `Some` while all containers are being removed, and lists who waits for that.
    leaving: Option<Vec<Done>>,
    networks: Networks,
    streams: Streams,
    containers: Arc<dyn ContainerEngine>,
    /// A node with a fake engine has none.
    subsystems: Option<Subsystems>,
    engine: EngineWatchHandle,
    session: SessionHandle,
    stops: mpsc::Receiver<Done>,
    /// The directory in which the boot mark still has to be written.
    unmarked_run_dir: Option<PathBuf>,
    usage: Usage,
}

impl Agent {
    async fn run(mut self) {
        loop {
            let event = self.next().await;
            self.handle(event);

            // Events that are already pending share the report with the first one.
            for _ in 1..EVENTS_AT_ONCE_MAX {
                tokio::select! {
                    biased;
                    event = self.next() => self.handle(event),
                    () = std::future::ready(()) => break,
                }
            }

            self.report();
            self.update_sampler();
        }
    }

    async fn next(&mut self) -> Event {
        let offline = OptionFuture::from(self.subsystems.as_mut().map(|it| it.offline.next()));

        tokio::select! {
            Some(event) = self.engine.events.recv() => Event::Engine(event),
            Some(event) = self.session.events.recv() => Event::Session(event),
            Some(event) = offline => Event::Offline(event),
            results = self.executor.next(&self.worker) => Event::Tasks(results),
            Some(done) = self.stops.recv() => Event::StopAll(done),
        }
    }

    fn handle(&mut self, event: Event) {
        // The lease is checked first, so that no event is handled with an expired one.
        self.check_leases();

        match event {
            Event::Engine(event) => self.on_engine(event),
            Event::Session(event) => self.on_session(event),
            Event::Offline(event) => self.on_offline(event),
            Event::Tasks(results) => {
                for input in results {
                    self.decide(input);
                }
            }
            Event::StopAll(done) => self.leave(Some(done)),
        }

        // The event may have brought a grant, or a task that needs a lease.
        self.check_leases();

        self.executor.retain(&self.worker);
        self.networks
            .set_restarted(self.worker.restarted().collect());

        if self.worker.is_empty()
            && let Some(waiting) = &mut self.leaving
        {
            waiting.clear();
        }
    }

    fn check_leases(&mut self) {
        let leases = &self.executor.watchdog.leases;
        self.decide(Input::Leases(
            leases.statuses(&self.worker, host::boot_time()),
        ));
    }

    fn renew_leases(&mut self, heartbeat_sent: BootTime) {
        match self.executor.watchdog.renew(&self.worker, heartbeat_sent) {
            Ok(version) => self.update_offline(|it| it.confirm_leases(version)),
            Err(error) => tracing::warn!(%error, "cannot pass the renewed leases to the watchdog"),
        }
    }

    fn on_engine(&mut self, event: EngineWatchEvent) {
        match event {
            EngineWatchEvent::Lost => self.decide(Input::EngineLost),
            EngineWatchEvent::ListingBegun => self.decide(Input::ListingBegun),
            EngineWatchEvent::Container(event) => {
                if event.kind.is_end() {
                    self.networks.tasks_ended([event.task]);
                }
                self.decide(Input::Container(event));
            }
            EngineWatchEvent::Listed(seen) => {
                let mut ended: Vec<_> = seen
                    .iter()
                    .filter(|it| it.phase.has_ended())
                    .map(|it| it.task)
                    .collect();

                let running = seen
                    .iter()
                    .filter(|it| it.phase.is_running())
                    .map(|it| (it.task, it.id.clone()));
                self.networks.tasks_started(running.collect());

                self.networks.engine_listed();
                self.decide(Input::Listed(seen));
                self.mark_boot();

                // The listing may be older than a restart.
                ended.retain(|task| self.worker.restarted().all(|it| it != *task));
                self.networks.tasks_ended(ended);

                for request in self.streams.take_postponed() {
                    self.open_stream(request);
                }
            }
        }
    }

    fn on_session(&mut self, event: SessionEvent) {
        match event {
            SessionEvent::Lost => self.update_offline(Offline::session_lost),
            SessionEvent::Refused(refusal) => {
                if let Some(Subsystems { offline, .. }) = &mut self.subsystems
                    && let Some(set) = offline.refused(&self.worker, refusal)
                {
                    self.apply_assignments(set);
                }
            }
            SessionEvent::Opened => {
                self.update_offline(Offline::leader_answered);
                self.outbox.resync(self.worker.task_reports());
                self.channels.sampled.send_modify(|it| it.scaled.clear());

                // A session begins without removals. One from an earlier session would delete a
                // volume that the node has got again since.
                send_if_new(&self.engine.volumes_to_remove, BTreeSet::new());
            }
            SessionEvent::ScaledServices(all) => {
                self.channels.sampled.send_modify(|it| it.scaled = all)
            }
            SessionEvent::ReportsAcknowledged(number) => self.outbox.acknowledged(number),
            SessionEvent::Configs(set) => self.executor.configs.update(set),
            SessionEvent::Map(update) => self.networks.update_map(update),
            SessionEvent::Assignments(_) if self.leaving.is_some() => {}
            SessionEvent::Assignments(set) => self.assign(set),
            SessionEvent::VolumesToRemove(names) => {
                self.engine.volumes_to_remove.send_replace(names);
            }
            SessionEvent::VolumesInUse(names) => {
                send_if_new(&self.engine.volumes_in_use, Some(names));
            }
            SessionEvent::Replications(_) if self.leaving.is_some() => {}
            SessionEvent::Replications(orders) => self.set_replications(orders),
            SessionEvent::Lease(heartbeat_sent) => self.renew_leases(heartbeat_sent),
            SessionEvent::LeaseVersion(version) => {
                self.executor.watchdog.leases.set_assigned_version(version);
            }
            SessionEvent::Membership(membership) => {
                send_if_new(&self.channels.membership, membership);
                self.save_tasks();
            }
            SessionEvent::StreamRequested(request) => self.open_stream(*request),
            SessionEvent::VolumesHandedOver => self.handed_over.notify_one(),
            SessionEvent::NodeRemoved => {
                self.leave(None);
                self.channels.is_removed.send_replace(true);
            }
        }
    }

    fn on_offline(&mut self, event: OfflineEvent) {
        let Some(Subsystems { offline, .. }) = &mut self.subsystems else {
            return;
        };

        match event {
            OfflineEvent::PollDue => {
                let inputs = offline.poll(&self.worker, &mut self.executor.configs);

                // A shutdown stops the writers on purpose.
                if self.channels.primary.borrow().is_shutting_down {
                    return;
                }
                for input in inputs {
                    self.decide(input);
                }
            }
            OfflineEvent::TasksOfOtherNode(tasks) => {
                if let Some(set) = offline.give_way(&tasks) {
                    self.apply_assignments(set);
                }
            }
        }
    }

    fn update_offline(&mut self, change: impl FnOnce(&mut Offline)) {
        if let Some(Subsystems { offline, .. }) = &mut self.subsystems {
            change(offline);
        }
    }

    fn save_tasks(&self) {
        if let Some(Subsystems { offline, .. }) = &self.subsystems {
            offline.save(&self.channels.membership.borrow(), &self.executor.configs);
        }
    }

    fn node_name(&self) -> String {
        let membership = self.channels.membership.borrow();
        match &self.subsystems {
            Some(it) if !membership.is_from_manager() => it.offline.stored_node_name(),
            Some(_) | None => membership.node_name.clone(),
        }
    }

    fn assign(&mut self, set: AssignmentSet) {
        self.update_offline(|it| it.assign(&set));
        self.apply_assignments(set);
    }

    fn apply_assignments(&mut self, set: AssignmentSet) {
        self.save_tasks();

        self.decide(Input::Assignments(set));
        for result in self.executor.withdraw_launches(&self.worker) {
            self.decide(result);
        }
    }

    fn set_replications(&mut self, orders: Vec<ReplicationOrder>) {
        if let Some(Subsystems { replications, .. }) = &mut self.subsystems {
            replications.set_orders(orders);
        }
    }

    fn decide(&mut self, input: Input) {
        for input in self.executor.correct(&self.worker, input) {
            for action in self.worker.handle(input) {
                self.act(action);
            }
        }
    }

    fn act(&mut self, action: Action) {
        match action {
            Action::Begin { task, operation } => {
                if matches!(operation, Operation::Restart(_)) {
                    self.outbox.retract(task);
                }

                let node_name = self.node_name();
                self.executor
                    .begin(&self.worker, node_name, task, operation);
            }
            Action::Report(report) => self.outbox.push(report),
            Action::WaitForPort { task, id } => {
                let assignment = self.worker.assignment(task);
                let wait = assignment.map(|it| self.networks.read_map(|map| PortWait::of(map, it)));
                self.executor
                    .wait_for_port(task, id, wait.unwrap_or_default());
            }
            Action::WatchPorts { task, id, known } => self.executor.watch_ports(task, id, known),
            Action::Probe(probe) => self.executor.probe(probe),
            // If the queue is full, a listing is already requested.
            Action::List => drop(self.engine.requests.try_send(EngineRequest::List)),
            Action::ListLater => drop(self.engine.requests.try_send(EngineRequest::ListLater)),
        }
    }

    /// Sends the next batch if the session has room. Otherwise the next acknowledgement, which is
    /// an event too, leads to another attempt.
    fn report(&mut self) {
        if let Ok(permit) = self.session.reports.try_reserve()
            && let Some(mut batch) = self.outbox.next_batch()
        {
            for report in &mut batch.reports {
                if let Some(assignment) = self.worker.assignment(report.task) {
                    let configs = &self.executor.configs;
                    configs.hide_secrets(assignment, &mut report.observation);
                }
            }
            permit.send(batch);
        }
    }

    fn update_sampler(&self) {
        self.channels.sampled.send_if_modified(|targets| {
            let running = self.worker.running().map(|(it, _)| it.task);
            let sampled = targets.running.iter().map(|(it, _)| it.task);
            if running.eq(sampled) {
                return false;
            }

            targets.running = self
                .worker
                .running()
                .map(|(assignment, id)| (Arc::clone(assignment), id.clone()))
                .collect();
            true
        });
    }

    /// Begins to remove all containers, unless that has begun already. All volumes stay.
    fn leave(&mut self, done: Option<Done>) {
        if let Some(Subsystems { docker, .. }) = &self.subsystems {
            docker.keep_anonymous_volumes();
        }

        if self.leaving.is_none() {
            self.assign(AssignmentSet::Complete(Vec::new()));
            self.set_replications(Vec::new());
        }
        self.leaving.get_or_insert_default().extend(done);
    }

    /// Writes the boot mark after the first listing, because containers that stop later were not
    /// stopped by a reboot.
    fn mark_boot(&mut self) {
        if let Some(run_dir) = self.unmarked_run_dir.take()
            && let Err(error) = host::write_boot_mark(&run_dir)
        {
            tracing::warn!(%error, run_dir = %run_dir.display(), "cannot write the boot mark");
        }
    }

    fn container_of(&self, request: &v1::TaskRequest) -> Option<ContainerId> {
        let Some(v1::task_request::Target::Task(task)) = request.target else {
            return None;
        };
        self.worker.container(common::TaskId(task)).cloned()
    }

    fn examine(&self, id: u64, request: v1::ExamineRequest) {
        let doctor = self.doctor.clone();
        let lego = self.lego.clone();
        let member = doctor::Member::new(&self.channels.membership.borrow(), &self.networks);

        let answer = async move {
            let examine = doctor.examine(
                Some(&member),
                (&request).into(),
                request.clock_offset_millis,
            );
            let mut report = Box::pin(examine).await;

            if let Some(Ok(settings)) = request.lego.map(TryInto::try_into) {
                let check = doctor::lego::check(&lego, &settings);
                report.checks.push(Box::pin(check).await);
            }
            v1::frame::Of::MachineReport((&report).into())
        };
        self.answer_in_session(id, answer);
    }

    /// Answers with the containers that write to some data, and are not tasks of this node.
    fn list_writers(&self, id: u64) {
        let containers = Arc::clone(&self.containers);
        let node = self.node;

        let answer = async move {
            match engine_watch::other_writers(&*containers, node).await {
                Ok(others) => {
                    let writers = others.iter().map(Into::into).collect();
                    v1::frame::Of::Writers(v1::RunningWriters { writers })
                }
                Err(error) => v1::frame::Of::Failure(error.to_string()),
            }
        };
        self.answer_in_session(id, answer);
    }

    fn answer_in_session(
        &self,
        id: u64,
        answer: impl Future<Output = v1::frame::Of> + Send + 'static,
    ) {
        let answers = self.session.answers.clone();
        self.streams.answer_in_session(id, answers, answer);
    }

    fn open_stream(&mut self, requested: StreamRequest) {
        let answer = match &requested.request {
            Some(Request::Logs(_) | Request::AccessTask(_) | Request::Backup(_))
                if !self.worker.is_listed() =>
            {
                return self.streams.postpone(requested);
            }
            Some(Request::Logs(request)) => {
                let container = |task| self.worker.container(task).cloned();
                Answer::Logs(Logs::new(Arc::clone(&self.containers), request, container))
            }
            Some(Request::Examine(request)) => return self.examine(requested.id, request.clone()),
            Some(Request::ListWriters(_)) => return self.list_writers(requested.id),
            Some(Request::Compose(request)) => {
                let docker = self.subsystems.as_ref().map(|it| it.docker.clone());
                let answer = compose_projects::answer(docker, request.clone());
                return self.answer_in_session(requested.id, answer);
            }
            Some(Request::Ping(_)) => {
                let pong = std::future::ready(v1::frame::Of::Complete(v1::Empty {}));
                return self.answer_in_session(requested.id, pong);
            }
            Some(Request::Usage(request)) => Answer::Usage(self.usage.clone(), request.clone()),
            Some(Request::LoadHistory(request)) => Answer::LoadHistory(self.usage.history(request)),
            Some(Request::RequestLog(_)) => Answer::RequestLog(self.usage.request_log()),
            Some(request) if let Some(subsystems) = &self.subsystems => {
                self.answer_of_subsystem(subsystems, request)
            }
            Some(_) | None => Answer::Unsupported,
        };

        self.streams.open(requested.manager, requested.id, answer);
    }

    fn answer_of_subsystem(&self, subsystems: &Subsystems, request: &Request) -> Answer {
        match request {
            Request::AccessTask(request) => {
                let request = Box::new(task_io::TaskIoRequest {
                    request: request.clone(),
                    container: self.container_of(request),
                });
                Answer::TaskIo(subsystems.task_io.clone(), request)
            }
            Request::CreateVolume(request) => {
                Answer::CreateVolume(subsystems.docker.clone(), Box::new(request.clone()))
            }
            Request::VolumeSizes(request) => {
                Answer::VolumeSizes(subsystems.docker.clone(), request.volumes.clone())
            }
            Request::Backup(job) => {
                let Ok(job) = job.clone().try_into() else {
                    return Answer::Unsupported;
                };
                let container = |task| self.worker.container(task).cloned();
                Answer::Backup(Box::new(subsystems.replications.backup(job, container)))
            }
            // All other requests concern images.
            request => Answer::Images(
                Box::new(subsystems.images.clone()),
                Box::new(request.clone()),
            ),
        }
    }
}
