//! The agent's event loop: passes events to the `Worker`, which decides, and carries out the
//! worker's actions.

mod compose_projects;
pub(crate) mod configs;
mod handle;
pub(crate) mod logs;
pub(crate) mod offline;
pub(crate) mod operations;
mod paths;
mod reboot;
pub(crate) mod session;
mod settings;
pub(crate) mod streams;
mod task_executor;
pub(crate) mod task_io;

pub use crate::membership::Membership;
pub use handle::{AgentHandle, DisconnectReason};
pub use offline::Tasks as StoredTasks;
pub use settings::AgentConfig;

use crate::agent::offline::{Offline, OfflineEvent};
use crate::agent::session::{NodeReports, SessionEvent, SessionHandle};
use crate::agent::streams::{Answer, StreamRequest, Streams};
use crate::agent::task_io::TaskIo;
use crate::docker_sockets::TaskSockets;
use crate::doctor::{self, Doctor, network_watch};
use crate::engine::docker::Docker;
use crate::engine::watch::{
    self as engine_watch, EngineRequest, EngineWatchEvent, EngineWatchHandle,
};
use crate::engine::{ContainerEngine, Owner, host, own_images::OwnImages};
use crate::images::Images;
use crate::network::{self, Networks};
use crate::replication::{self, Replications};
use crate::transfer::{Bandwidth, Peers};
use crate::usage::{Usage, sampler::Sampler, sampler::Targets};
use crate::{agent::logs::Logs, agent::task_executor::TaskExecutor, waiting::send_if_new};
use agent_core::container::Operation;
use agent_core::doctor::facts::Daemon;
use agent_core::floating::ProxyHealth;
use agent_core::lease::BootTime;
use agent_core::readiness::PortWait;
use agent_core::reports::Outbox;
use agent_core::worker::{Action, Input, Worker};
use common::doctor::Check;
use common::network::report::NetworkReport;
use common::task::assignment::AssignmentSet;
use common::volume::home_report::HomeReport;
use common::volume::replication::ReplicationOrder;
use futures_util::future::OptionFuture;
use handle::Done;
use proto::{v1, v1::open_stream::Request};
use runtime::supervisor::{OnFailure, Scope};
use runtime::tls::Credentials;
use std::{collections::BTreeSet, path::PathBuf, sync::Arc};
use tokio::sync::Notify;
use tokio::sync::{mpsc, watch};

/// At most this many pending events are handled before their results are reported in one message.
const EVENTS_AT_ONCE_MAX: usize = 256;

/// Runs the agent until `scope` is stopped. The containers keep running after that.
pub fn start(
    scope: &Scope,
    config: AgentConfig,
    containers: Arc<dyn ContainerEngine>,
    credentials: Credentials,
) -> AgentHandle {
    let owner = Owner {
        node: config.node,
        cluster: config.cluster,
    };
    let run_dir = &config.run_dir;
    let (stops, received_stops) = mpsc::channel(1);
    let (disconnects, received_disconnects) = mpsc::channel(1);

    let networks = network::start(
        scope,
        containers.docker(),
        owner,
        run_dir,
        &config.unresponsive_peers,
        &config.usage,
    );

    // A fake engine has no networks, so it needs no keys.
    let keys = containers.docker().map(|_| network::keys(run_dir));
    let network_facts = engine_watch::NetworkFacts {
        foreign_ports: networks.foreign_ports.subscribe(),
        floating_addresses: networks.floating_addresses.subscribe(),
        map: networks.watch_map(),
    };
    let own_images = OwnImages::at(&config.data_dir);
    let engine = engine_watch::start(
        scope,
        Arc::clone(&containers),
        owner,
        keys,
        network_facts,
        own_images.clone(),
    );

    let (sampled, loads) = start_sampler(scope, containers.docker(), &credentials, &config.usage);
    let membership = watch::Sender::new(session::membership(&config, &credentials));
    let firewall_problems = watch_firewall(scope, containers.docker(), &membership, &networks);
    let network = watch_network(
        scope,
        containers.docker(),
        owner,
        &membership,
        &networks,
        &engine,
        &sampled,
    );
    let (replication_reports, reports_for_leader) = watch::channel(Default::default());
    let home = watch::Sender::new(HomeReport::default());
    let session = session::start(
        scope,
        &config,
        &credentials,
        &engine,
        NodeReports {
            loads,
            traffic: networks.traffic.subscribe(),
            firewall_problems,
            network: network.subscribe(),
            replications: reports_for_leader,
            home: home.subscribe(),
        },
        received_disconnects,
    );
    let is_removed = watch::Sender::new(false);

    let peers = Peers::new(credentials.clone(), networks.clone());
    let replications = containers.docker().map(|docker| {
        // The previous agent may have been killed together with the process that reads volumes.
        replication::thaw_after_crash(run_dir);

        let checks =
            replication::stale_mounts::report(docker.clone(), sampled.subscribe(), home.clone());
        scope.spawn_until_cancelled("stale mounts", OnFailure::Log, checks);

        let context = replication::Context {
            docker: docker.clone(),
            peers: peers.clone(),
            data_dir: config.data_dir.clone(),
            run_dir: run_dir.clone(),
        };
        Replications::new(scope.clone(), context, replication_reports, home.clone())
    });

    let (status, offline_status) = watch::channel(None);
    let offline = containers
        .docker()
        .map(|_| Offline::start(scope, &config, &networks, &peers, status, home.clone()));

    let images = containers.docker().map(|docker| {
        let images = Images::new(
            docker.clone(),
            peers.clone(),
            membership.subscribe(),
            own_images,
            config.images.min_free_space,
        );

        let bandwidth = Bandwidth::new(config.images.image_bandwidth);
        let mut routes = images.routes(scope, bandwidth);
        if let Some(replications) = &replications {
            routes = replications.add_routes(routes);
        }
        if let Some(offline) = &offline {
            routes = offline.add_routes(routes);
        }
        peers.serve(scope, config.address.ip(), routes);
        scope.spawn_until_cancelled(
            "free space",
            OnFailure::Log,
            images.clone().keep_space_free(),
        );
        images
    });
    let task_io = containers
        .docker()
        .map(|docker| TaskIo::start(scope, docker, run_dir));
    let extras = images.clone().zip(task_io.clone());
    let docker_sockets = containers
        .docker()
        .map(|docker| TaskSockets::open(scope, docker, run_dir, &config.socket, network));

    let agent = Agent {
        worker: Worker::new(host::boot_mark(run_dir)),
        images,
        task_io,
        replications,
        offline,
        executor: TaskExecutor::new(
            &containers,
            extras,
            networks.clone(),
            owner,
            &engine,
            docker_sockets,
            &config,
        ),
        doctor: Doctor {
            kind: config.kind,
            daemon: Daemon::Running,
            docker: containers.docker().cloned(),
            data_dir: config.data_dir,
        },
        outbox: Outbox::default(),
        membership,
        is_removed,
        home: home.subscribe(),
        handed_over: Arc::default(),
        leaving: None,
        node: config.node,
        streams: Streams::new(scope.child("streams"), credentials),
        networks,
        containers,
        engine,
        session,
        stops: received_stops,
        unmarked_run_dir: Some(config.run_dir),
        usage: config.usage,
        sampled,
    };

    let handle = AgentHandle {
        networks: agent.networks.clone(),
        membership: agent.membership.subscribe(),
        engine: agent.engine.health.clone(),
        is_removed: agent.is_removed.subscribe(),
        offline: offline_status,
        home,
        handed_over: Arc::clone(&agent.handed_over),
        last_sync: agent.replications.as_ref().map(Replications::last_sync),
        stops,
        disconnects,
    };
    scope.spawn_until_cancelled("agent", OnFailure::StopScope, agent.run());
    handle
}

/// Returns the sender for what to sample, and the receiver of the measured loads. A fake engine has
/// nothing to sample, so no sampler runs for it.
fn start_sampler(
    scope: &Scope,
    docker: Option<&Docker>,
    credentials: &Credentials,
    usage: &Usage,
) -> (watch::Sender<Targets>, watch::Receiver<v1::Loads>) {
    let targets = watch::Sender::default();
    let (loads, for_leader) = watch::channel(v1::Loads::default());

    if let Some(docker) = docker.cloned() {
        let sampler = Sampler::new(docker, credentials.clone(), usage.clone(), loads);
        scope.spawn_until_cancelled("sampler", OnFailure::Log, sampler.run(targets.subscribe()));
    }
    (targets, for_leader)
}

/// Returns the receiver of the firewall's problems. A node with a fake engine has no firewall.
fn watch_firewall(
    scope: &Scope,
    docker: Option<&Docker>,
    membership: &watch::Sender<Membership>,
    networks: &Networks,
) -> watch::Receiver<Vec<Check>> {
    let (problems, for_leader) = watch::channel(Vec::new());

    if docker.is_some() {
        let watch = doctor::firewall::watch(membership.subscribe(), networks.clone(), problems);
        scope.spawn_until_cancelled("firewall watch", OnFailure::Log, watch);
    }
    for_leader
}

/// A fake engine has no networks, so its report stays empty.
fn watch_network(
    scope: &Scope,
    docker: Option<&Docker>,
    owner: Owner,
    membership: &watch::Sender<Membership>,
    networks: &Networks,
    engine: &EngineWatchHandle,
    targets: &watch::Sender<Targets>,
) -> watch::Sender<NetworkReport> {
    let report = watch::Sender::new(NetworkReport::default());

    if let Some(docker) = docker {
        let paths = network_watch::watch_paths(owner.node, networks.watch_map(), report.clone());
        scope.spawn_until_cancelled("path watch", OnFailure::Log, paths);

        let managers = network_watch::watch_managers(membership.subscribe(), report.clone());
        scope.spawn_until_cancelled("manager watch", OnFailure::Log, managers);

        let machines = network_watch::watch_machines(networks.watch_map(), report.clone());
        scope.spawn_until_cancelled("machine watch", OnFailure::Log, machines);

        let health = networks.proxy_health.subscribe();
        let proxy = network_watch::pass_on(health, report.clone(), |health, report| {
            report.is_proxy_down = *health == ProxyHealth::Down;
        });
        scope.spawn_until_cancelled("proxy watch", OnFailure::Log, proxy);

        let tasks = engine.paused_tasks.clone();
        let paused = network_watch::pass_on(tasks, report.clone(), |tasks, report| {
            report.paused_tasks.clone_from(tasks);
        });
        scope.spawn_until_cancelled("pause watch", OnFailure::Log, paused);

        let addresses = networks.address_conflicts.subscribe();
        let conflicts = network_watch::pass_on(addresses, report.clone(), |addresses, report| {
            report.address_conflicts.clone_from(addresses);
        });
        scope.spawn_until_cancelled("address watch", OnFailure::Log, conflicts);

        let map = networks.watch_map();
        let ports =
            network_watch::watch_ports(docker.clone(), map, targets.subscribe(), report.clone());
        scope.spawn_until_cancelled("port watch", OnFailure::Log, ports);
    }
    report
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
    outbox: Outbox,
    membership: watch::Sender<Membership>,
    /// Becomes true once a manager has removed this node.
    is_removed: watch::Sender<bool>,
    home: watch::Receiver<HomeReport>,
    handed_over: Arc<Notify>,
    /// Is `Some` while all containers are being removed, and lists who waits for that.
    leaving: Option<Vec<Done>>,
    networks: Networks,
    streams: Streams,
    containers: Arc<dyn ContainerEngine>,
    /// A fake engine has none of these four.
    images: Option<Images>,
    task_io: Option<TaskIo>,
    replications: Option<Replications>,
    offline: Option<Offline>,
    engine: EngineWatchHandle,
    session: SessionHandle,
    stops: mpsc::Receiver<Done>,
    /// The directory in which the boot mark still has to be written.
    unmarked_run_dir: Option<PathBuf>,
    usage: Usage,
    sampled: watch::Sender<Targets>,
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
        let offline = OptionFuture::from(self.offline.as_mut().map(Offline::next));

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
                if let Some(offline) = &mut self.offline
                    && let Some(set) = offline.refused(&self.worker, refusal)
                {
                    self.apply_assignments(set);
                }
            }
            SessionEvent::Opened => {
                self.update_offline(Offline::leader_answered);
                self.outbox.resync(self.worker.task_reports());
                self.sampled.send_modify(|it| it.scaled.clear());

                // A session begins without removals. One from an earlier session would delete a
                // volume that the node has got again since.
                send_if_new(&self.engine.volumes_to_remove, BTreeSet::new());
            }
            SessionEvent::ScaledServices(all) => self.sampled.send_modify(|it| it.scaled = all),
            SessionEvent::ReportsAcknowledged(number) => self.outbox.acknowledged(number),
            SessionEvent::Configs(set) => self.executor.configs.update(set),
            SessionEvent::Map(update) => self.networks.update_map(update),
            SessionEvent::Assignments(_) if self.leaving.is_some() => {}
            SessionEvent::Assignments(set) => self.assign(set),
            SessionEvent::VolumesToRemove(names) => {
                self.engine.volumes_to_remove.send_replace(names);
            }
            SessionEvent::Replications(_) if self.leaving.is_some() => {}
            SessionEvent::Replications(orders) => self.set_replications(orders),
            SessionEvent::Lease(heartbeat_sent) => self.renew_leases(heartbeat_sent),
            SessionEvent::LeaseVersion(version) => {
                self.executor.watchdog.leases.set_assigned_version(version);
            }
            SessionEvent::Membership(membership) => {
                send_if_new(&self.membership, membership);
                self.save_tasks();
            }
            SessionEvent::StreamRequested(request) => self.open_stream(request),
            SessionEvent::VolumesHandedOver => self.handed_over.notify_one(),
            SessionEvent::NodeRemoved => {
                self.leave(None);
                self.is_removed.send_replace(true);
            }
        }
    }

    fn on_offline(&mut self, event: OfflineEvent) {
        let Some(offline) = &mut self.offline else {
            return;
        };

        match event {
            OfflineEvent::PollDue => {
                let inputs = offline.poll(&self.worker, &mut self.executor.configs);

                // A shutdown stops the writers on purpose.
                if self.home.borrow().is_shutting_down {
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
        if let Some(offline) = &mut self.offline {
            change(offline);
        }
    }

    fn save_tasks(&self) {
        if let Some(offline) = &self.offline {
            offline.save(&self.membership.borrow(), &self.executor.configs);
        }
    }

    fn node_name(&self) -> String {
        let membership = self.membership.borrow();
        match &self.offline {
            Some(offline) if !membership.is_from_manager() => offline.stored_node_name(),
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
        if let Some(replications) = &mut self.replications {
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
        self.sampled.send_if_modified(|targets| {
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
        if let Some(docker) = self.containers.docker() {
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

    fn container_of(&self, request: &v1::TaskRequest) -> Option<task_io::TaskContainer> {
        let Some(v1::task_request::Target::Task(task)) = request.target else {
            return None;
        };
        let task = common::TaskId(task);

        let assignment = self.worker.assignment(task)?;
        Some(task_io::TaskContainer {
            id: self.worker.container(task)?.clone(),
            addresses: assignment.addresses.values().copied().collect(),
        })
    }

    fn examine(&self, id: u64, request: v1::ExamineRequest) {
        let doctor = self.doctor.clone();
        let member = doctor::Member::new(&self.membership.borrow(), &self.networks);

        let answer = async move {
            let examine =
                doctor.examine(Some(&member), request.into(), request.clock_offset_millis);
            let report = Box::pin(examine).await;
            v1::frame::Of::MachineReport((&report).into())
        };
        let answers = self.session.answers.clone();
        self.streams.answer_in_session(id, answers, answer);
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
            Some(Request::Examine(request)) => return self.examine(requested.id, *request),
            Some(Request::ListWriters(_)) => return self.list_writers(requested.id),
            Some(Request::Reboot(_)) if self.containers.docker().is_some() => {
                let answers = self.session.answers.clone();
                return self
                    .streams
                    .answer_in_session(requested.id, answers, reboot::begin());
            }
            Some(Request::CheckPlace(place)) => match &self.replications {
                Some(replications) => {
                    let answers = self.session.answers.clone();
                    let answer = replications.check_place(place.clone());
                    return self
                        .streams
                        .answer_in_session(requested.id, answers, answer);
                }
                None => Answer::Unsupported,
            },
            Some(Request::Compose(request)) => {
                let docker = self.containers.docker().cloned();
                let answer = compose_projects::answer(docker, request.clone());
                let answers = self.session.answers.clone();
                return self
                    .streams
                    .answer_in_session(requested.id, answers, answer);
            }
            Some(Request::Ping(_)) => {
                let answers = self.session.answers.clone();
                let pong = std::future::ready(v1::frame::Of::Complete(v1::Empty {}));
                return self.streams.answer_in_session(requested.id, answers, pong);
            }
            Some(Request::AccessTask(request)) => {
                let request = Box::new(task_io::TaskIoRequest {
                    request: request.clone(),
                    container: self.container_of(request),
                });
                match &self.task_io {
                    Some(task_io) => Answer::TaskIo(task_io.clone(), request),
                    None => Answer::Unsupported,
                }
            }
            Some(Request::Usage(request)) => Answer::Usage(self.usage.clone(), request.clone()),
            Some(Request::LoadHistory(request)) => Answer::LoadHistory(self.usage.history(request)),
            Some(Request::RequestLog(_)) => Answer::RequestLog(self.usage.request_log()),
            Some(Request::CreateVolume(request)) => match self.containers.docker() {
                Some(docker) => Answer::CreateVolume(docker.clone(), Box::new(request.clone())),
                None => Answer::Unsupported,
            },
            Some(Request::Backup(job)) => match (&self.replications, job.clone().try_into()) {
                (Some(replications), Ok(job)) => {
                    let container = |task| self.worker.container(task).cloned();
                    Answer::Backup(Box::new(replications.backup(job, container)))
                }
                (None, _) | (_, Err(_)) => Answer::Unsupported,
            },
            // All other requests concern images.
            Some(request) => match &self.images {
                Some(images) => Answer::Images(Box::new(images.clone()), Box::new(request.clone())),
                None => Answer::Unsupported,
            },
            None => Answer::Unsupported,
        };

        self.streams.open(requested.manager, requested.id, answer);
    }
}
