//! Runs container operations in lanes, each with its own limit of concurrent operations. So stops
//! do not wait for hanging starts, and neither of them waits for an image registry. The limits of
//! most lanes follow the engine's [`Pace`].

use crate::agent::paths::Inspections;
use crate::agent::task_io::TaskIo;
use crate::docker_sockets::read_only_check::ReadOnlyCheck;
use crate::engine::docker::Docker;
use crate::engine::foreign_data::ForeignData;
use crate::engine::mount_namespace::prefer_host_namespace;
use crate::engine::mount_points::MountPoints;
use crate::engine::resolv_conf::ResolvConfFiles;
use crate::engine::{
    ContainerEngine, NetworkAttachment, NetworkAttachments, OperationResult, Owner, PullProgress,
};
use crate::images::Images;
use crate::waiting::{Clock, Running, send_if_new, sleep_until};
use crate::{agent::configs::ConfigMounts, network::Networks, watchdog::LeaseGuard};
use agent_core::container::{ContainerId, ImageRequest, Operation, OperationFailure, Outcome};
use agent_core::pace::{Pace, Work};
use agent_core::start_check::StartCheck;
use agent_core::{health::Health, lease::GRACE_MIN, worker::Input};
use common::image::platform::Platform;
use common::node::overload::Overload;
use common::service::placeholder::PlaceholderContext;
use common::task::assignment::Assignment;
use common::{NetworkId, TaskId, container::ImageShare};
use runtime::threads::run_blocking;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::Path;
use std::{net::IpAddr, num::NonZero, sync::Arc, time::Duration};
use tokio::sync::{Mutex, mpsc, watch};
use tokio::time::Instant;

/// A stop that takes this much longer than its grace period is tried again later, so that others
/// can run. For example, the container may wait for a dead NFS server.
const STOP_LIMIT: Duration = Duration::from_secs(70);
const PROGRESS_MAX: usize = 64;
const STOPS_MAX: usize = 16;
const ONE_OFF_STARTS_MAX: usize = 8;

#[derive(Clone, Copy)]
enum Lane {
    /// Creates and starts containers.
    Launch,
    Stop,
    Remove,
    Pull,
    /// Starts for `skep run`, which wait for the client.
    OneOff,
}

const LANES: [Lane; 5] = [
    Lane::Launch,
    Lane::Stop,
    Lane::Remove,
    Lane::Pull,
    Lane::OneOff,
];

pub(crate) struct Job {
    pub(crate) task: TaskId,
    pub(crate) operation: Operation,
    /// The assignment of the task, if the operation is a restart.
    pub(crate) restarted: Option<Arc<Assignment>>,
    pub(crate) config_mounts: Option<ConfigMounts>,
    /// Only at-most-one tasks have a guard.
    pub(crate) guard: Option<LeaseGuard>,
    /// Only the start of a task that writes to data has a check.
    pub(crate) start_check: Option<StartCheck>,
    pub(crate) read_only_check: Option<ReadOnlyCheck>,
    /// The paths on this node that have the task's data.
    pub(crate) data_paths: Vec<String>,
    /// All paths on this node that the task mounts.
    pub(crate) mount_sources: Vec<String>,
    pub(crate) placeholder_context: PlaceholderContext,
    pub(crate) is_one_off: bool,
    pub(crate) stop_grace: Option<Duration>,
    pub(crate) addresses: BTreeMap<NetworkId, IpAddr>,
    pub(crate) node_networks: Vec<NetworkAttachment>,
}

#[derive(Default)]
struct Queue {
    waiting: VecDeque<Job>,
    running: BTreeSet<TaskId>,
}

/// Tasks share a pull if they have the same key.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ImageKey {
    full_name: String,
    platform: Option<Platform>,
    share: ImageShare,
}

/// The subsystems that operations use. A node with a fake engine has none.
pub(crate) struct DockerExtras {
    pub(crate) docker: Docker,
    pub(crate) images: Images,
    pub(crate) task_io: TaskIo,
}

struct Finished {
    lane: Lane,
    task: TaskId,
    operation: Operation,
    addresses: BTreeMap<NetworkId, IpAddr>,
    outcome: Outcome,
}

/// The tasks that have reported that they wait for networks. They may wait for their turn
/// long after that, so the report must be corrected.
struct NetworkWaits {
    tasks: BTreeMap<TaskId, BTreeSet<NetworkId>>,
    ready: watch::Receiver<BTreeSet<NetworkId>>,
}

pub(crate) struct Operations {
    executor: Arc<Executor>,
    progress: mpsc::Receiver<PullProgress>,
    /// Each lane has its own queue.
    queues: [Queue; LANES.len()],
    /// The tasks that wait for an image.
    pulling: BTreeMap<ImageKey, Vec<TaskId>>,
    network_waits: NetworkWaits,
    running: Running<Finished>,
    clock: Clock,
    pace: Pace,
    /// When the pace changes unless an operation ends before.
    pace_changes_at: Option<Instant>,
    overload: watch::Sender<Option<Overload>>,
}

impl Operations {
    pub(crate) fn new(
        containers: Arc<dyn ContainerEngine>,
        extras: Option<DockerExtras>,
        networks: Networks,
        owner: Owner,
        data_dir: &Path,
        overload: watch::Sender<Option<Overload>>,
    ) -> Operations {
        let (sender, progress) = mpsc::channel(PROGRESS_MAX);
        let network_waits = NetworkWaits {
            tasks: BTreeMap::new(),
            ready: networks.ready.subscribe(),
        };
        let executor = Executor {
            containers,
            extras,
            networks,
            owner,
            progress: sender,
            inspections: Mutex::default(),
            mount_points: MountPoints::at(data_dir),
            foreign_data: ForeignData::at(data_dir),
            resolv_conf_files: ResolvConfFiles::at(data_dir),
        };

        let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
        Operations {
            executor: Arc::new(executor),
            progress,
            queues: Default::default(),
            pulling: BTreeMap::new(),
            network_waits,
            running: Running::default(),
            clock: Clock::start(),
            pace: Pace::new(cores),
            pace_changes_at: None,
            overload,
        }
    }

    pub(crate) fn begin(&mut self, job: Job) {
        if let Operation::Pull(request) = &job.operation {
            let waiting = self.pulling.entry(key(request)).or_default();
            waiting.push(job.task);
            // Another task has already started this pull.
            if waiting.len() > 1 {
                return;
            }
        }

        let waiting = &mut self.queues[job.lane() as usize].waiting;
        // Start a created container before creating the next one. A quick stop is urgent.
        let goes_first = matches!(
            job.operation,
            Operation::Start(_) | Operation::StopQuickly(_)
        );
        if goes_first {
            waiting.push_front(job);
        } else {
            waiting.push_back(job);
        }
        self.advance();
    }

    /// Withdraws the launches that have not begun and are no longer desired. A slow engine would
    /// otherwise start containers only to stop them, while their replacements wait for that.
    pub(crate) fn withdraw_launches(&mut self, is_desired: impl Fn(TaskId) -> bool) -> Vec<Input> {
        self.network_waits.tasks.retain(|task, _| is_desired(*task));
        self.pace.retain_stalled(&is_desired);

        let mut results = Vec::new();
        self.queues[Lane::Launch as usize].waiting.retain(|job| {
            if is_desired(job.task) {
                return true;
            }

            let outcome = job.operation.failed(OperationFailure::Withdrawn);
            results.push(Input::Finished {
                task: job.task,
                outcome,
            });
            false
        });

        self.advance();
        results
    }

    pub(crate) async fn next(&mut self) -> Vec<Input> {
        loop {
            tokio::select! {
                Some(progress) = self.progress.recv() => return self.progress(&progress),
                finished = self.running.next() => return self.finished(finished),
                Some(ready) = self.network_waits.next() => return vec![ready],
                () = sleep_until(self.pace_changes_at) => self.advance(),
            }
        }
    }

    /// Passes the progress of a pull to all tasks that wait for the image.
    fn progress(&self, progress: &PullProgress) -> Vec<Input> {
        self.pulling
            .iter()
            .filter(|(key, _)| key.full_name == progress.image)
            .flat_map(|(_, tasks)| tasks)
            .map(|task| Input::Progress {
                task: *task,
                message: progress.message.clone(),
            })
            .collect()
    }

    fn finished(&mut self, finished: Finished) -> Vec<Input> {
        let Finished {
            lane,
            task,
            operation,
            addresses,
            outcome,
        } = finished;

        self.queues[lane as usize].running.remove(&task);
        self.network_waits.tasks.remove(&task);
        if outcome.are_networks_pending() {
            self.network_waits
                .tasks
                .insert(task, addresses.into_keys().collect());
            self.pace.discard(task);
        } else if outcome.is_unanswered_launch() {
            self.pace.given_up(task, self.clock.now());
        } else if matches!(lane, Lane::Launch | Lane::Remove) {
            self.pace.ended(task, self.clock.now());
        }
        self.advance();

        let tasks = if let Operation::Pull(request) = operation {
            self.pulling.remove(&key(&request)).unwrap_or_default()
        } else {
            vec![task]
        };

        let finished = |task| Input::Finished {
            task,
            outcome: outcome.clone(),
        };
        tasks.into_iter().map(finished).collect()
    }

    /// Starts waiting jobs until each lane has reached its limit, and reports an overload.
    fn advance(&mut self) {
        for lane in LANES {
            self.fill(lane);
        }

        let now = self.clock.now();
        let overload = self.pace.slowness(now).map(|detail| Overload {
            detail,
            delayed_tasks: self.launching_tasks(),
        });
        send_if_new(&self.overload, overload);

        let changes_at = self.pace.next_change_at(now);
        self.pace_changes_at = changes_at.map(|it| self.clock.instant(it));
    }

    /// Checks the limit again after each job, because the retry of a stalled launch raises it.
    fn fill(&mut self, lane: Lane) {
        while self.has_room(lane)
            && let Some(job) = self.queues[lane as usize].waiting.pop_front()
        {
            self.queues[lane as usize].running.insert(job.task);
            if let Some(work) = job.measured_work() {
                self.pace.begun(job.task, work, self.clock.now());
            }

            let executor = Arc::clone(&self.executor);
            self.running.push(async move {
                let outcome = executor.execute(&job).await;
                Finished {
                    lane,
                    task: job.task,
                    operation: job.operation,
                    addresses: job.addresses,
                    outcome,
                }
            });
        }
    }

    fn has_room(&self, lane: Lane) -> bool {
        let limits = self.pace.limits(self.clock.now());
        let running_max = match lane {
            Lane::Launch => limits.launches,
            Lane::Stop => STOPS_MAX,
            Lane::Remove => limits.removals,
            Lane::Pull => limits.pulls,
            Lane::OneOff => ONE_OFF_STARTS_MAX,
        };
        self.queues[lane as usize].running.len() < running_max
    }

    fn launching_tasks(&self) -> BTreeSet<TaskId> {
        let queue = &self.queues[Lane::Launch as usize];
        let waiting = queue.waiting.iter().map(|it| it.task);
        waiting.chain(queue.running.iter().copied()).collect()
    }
}

impl NetworkWaits {
    /// Waits until the networks of a task are ready. Returns `None` if no task waits.
    async fn next(&mut self) -> Option<Input> {
        while !self.tasks.is_empty() {
            if let Some(task) = self.first_ready() {
                self.tasks.remove(&task);
                let message = "waiting for Docker Engine to create the container".to_owned();
                return Some(Input::Progress { task, message });
            }
            self.ready.changed().await.ok()?;
        }
        None
    }

    fn first_ready(&mut self) -> Option<TaskId> {
        let ready = self.ready.borrow_and_update();
        let (task, _) = self.tasks.iter().find(|(_, it)| it.is_subset(&ready))?;
        Some(*task)
    }
}

impl Job {
    async fn start_guarded(
        &self,
        id: &ContainerId,
        start: impl Future<Output = OperationResult<Health>>,
    ) -> OperationResult<Health> {
        match &self.guard {
            Some(guard) => guard.start(id, start).await,
            None => start.await,
        }
    }

    fn expand_placeholders(&self, assignment: &Assignment) -> OperationResult<Assignment> {
        let expanded = assignment.expand_placeholders(&self.placeholder_context);
        expanded.map_err(|it| OperationFailure::Refused {
            detail: it.to_string(),
        })
    }

    fn lane(&self) -> Lane {
        match self.operation {
            Operation::Start(_) if self.is_one_off => Lane::OneOff,
            Operation::Create(_) | Operation::Start(_) | Operation::Restart(_) => Lane::Launch,
            Operation::Stop(_) | Operation::StopQuickly(_) => Lane::Stop,
            Operation::Remove(_) => Lane::Remove,
            Operation::Pull(_) => Lane::Pull,
        }
    }

    /// Returns `None` if the time of the operation says nothing about the engine.
    fn measured_work(&self) -> Option<Work> {
        match self.operation {
            Operation::Create(_) => Some(Work::Create),
            Operation::Start(_) if self.is_one_off => None,
            Operation::Start(_) | Operation::Restart(_) => Some(Work::Start),
            Operation::Remove(_) => Some(Work::Remove),
            Operation::Stop(_) | Operation::StopQuickly(_) | Operation::Pull(_) => None,
        }
    }
}

fn key(request: &ImageRequest) -> ImageKey {
    ImageKey {
        full_name: request.image.full().to_owned(),
        platform: request.platform.clone(),
        share: request.share,
    }
}

struct Executor {
    containers: Arc<dyn ContainerEngine>,
    extras: Option<DockerExtras>,
    networks: Networks,
    owner: Owner,
    progress: mpsc::Sender<PullProgress>,
    inspections: Mutex<Inspections>,
    mount_points: MountPoints,
    foreign_data: ForeignData,
    resolv_conf_files: ResolvConfFiles,
}

impl Executor {
    async fn execute(&self, job: &Job) -> Outcome {
        match &job.operation {
            Operation::Pull(request) => {
                let progress = self.progress.clone();
                let pulled = match &self.extras {
                    Some(it) => Box::pin(it.images.get(request, None, progress)).await,
                    None => self.containers.pull(request, progress).await,
                };
                Outcome::Pulled(pulled)
            }
            Operation::Create(assignment) => Outcome::Created(self.create(assignment, job).await),
            Operation::Start(id) => Outcome::Started(self.start(id, job).await),
            Operation::Restart(id) => Outcome::Started(Box::pin(self.restart(id, job)).await),
            Operation::Stop(id) => {
                self.networks.remove_from_load_balancing(job.task).await;
                Outcome::Stopped(self.stop(id, None, job).await)
            }
            Operation::StopQuickly(id) => {
                let grace = job.guard.as_ref().map_or(GRACE_MIN, LeaseGuard::grace);
                Outcome::Stopped(self.stop(id, Some(grace), job).await)
            }
            Operation::Remove(id) => Outcome::Removed(self.containers.remove(id).await),
        }
    }

    async fn create(&self, assignment: &Assignment, job: &Job) -> OperationResult<ContainerId> {
        self.check_mounts(job).await?;
        let attachments = self.attachments(job).await?;

        let mut assignment = job.expand_placeholders(assignment)?;
        if let Some(config_mounts) = &job.config_mounts {
            assignment = config_mounts.write_files(&assignment, &job.placeholder_context)?;
            config_mounts.fill_in_secrets(&mut assignment)?;
        }

        if let Some(DockerExtras { images, .. }) = &self.extras {
            Box::pin(images.add_digest_tag(&assignment.spec.container.image)).await;
        }
        self.containers
            .create(self.owner, &assignment, &attachments)
            .await
    }

    /// The cluster's networks come first, because the first network has the DNS server.
    async fn attachments(&self, job: &Job) -> OperationResult<NetworkAttachments> {
        let mut attachments = self.networks.attachments_for(&job.addresses).await?;
        attachments.networks.extend_from_slice(&job.node_networks);
        attachments.resolv_conf_files = Some(self.resolv_conf_files.clone());
        Ok(attachments)
    }

    async fn start(&self, id: &ContainerId, job: &Job) -> OperationResult<Health> {
        let addresses = &job.addresses;

        // The container was created with its first network only.
        if addresses.len() + job.node_networks.len() > 1 {
            let attachments = self.attachments(job).await?;
            self.containers.connect_networks(id, &attachments).await?;
        }

        if job.is_one_off
            && let Some(DockerExtras { task_io, .. }) = &self.extras
        {
            task_io
                .wait_for_client(id)
                .await
                .map_err(|error| OperationFailure::Refused {
                    detail: error.to_string(),
                })?;
        }

        self.check_mounts(job).await?;
        self.check_writers(job).await?;

        let started = job.start_guarded(id, self.containers.start(id)).await;
        if started.is_ok() && !addresses.is_empty() {
            self.networks.tasks_started(vec![(job.task, id.clone())]);
        }
        started
    }

    async fn restart(&self, id: &ContainerId, job: &Job) -> OperationResult<Health> {
        let (Some(assignment), Some(extras)) = (&job.restarted, &self.extras) else {
            return Err(OperationFailure::Withdrawn);
        };
        let assignment = job.expand_placeholders(assignment)?;

        // Without its disk, Docker would create an empty directory, and a database in it.
        self.check_mounts(job).await?;
        let paths = job.data_paths.clone();
        let missing = self.inspections.lock().await.find_missing(paths).await;
        if let Some(path) = missing {
            return Err(OperationFailure::BindSourceMissing { path });
        }

        // The container is still connected to its networks, but they must be ready.
        self.attachments(job).await?;
        if let Some(config_mounts) = &job.config_mounts {
            config_mounts.write_files(&assignment, &job.placeholder_context)?;
        }
        self.check_writers(job).await?;

        let health = job
            .start_guarded(id, Box::pin(extras.docker.start_in_any_state(id)))
            .await?;
        tracing::info!(task = %assignment.container_name(), "restarted a task without a leader");
        self.networks.tasks_started(vec![(job.task, id.clone())]);
        Ok(health)
    }

    /// Fails unless each mount leads to what the user has meant.
    async fn check_mounts(&self, job: &Job) -> OperationResult {
        self.check_disks(job)?;
        if let (Some(check), Some(extras)) = (&job.read_only_check, &self.extras) {
            check.run(&extras.docker).await?;
        }
        self.foreign_data.check_mounts(&job.mount_sources).await
    }

    /// Fails unless the disks with the task's data are mounted, and remembers where they are.
    fn check_disks(&self, job: &Job) -> OperationResult {
        if job.data_paths.is_empty() || self.extras.is_none() {
            return Ok(());
        }

        let check = || {
            for path in job.data_paths.iter().map(Path::new) {
                if let Some(unmounted) = self.mount_points.find_unmounted(path) {
                    let mount_point = unmounted.display().to_string();
                    return Err(OperationFailure::DiskNotMounted { mount_point });
                }

                // A full card must not stop a task whose data is on another disk.
                if let Err(error) = self.mount_points.remember(path) {
                    tracing::warn!(%error, ?path, "cannot record on which disk this data is");
                }
            }
            Ok(())
        };
        run_blocking(|| prefer_host_namespace(check))
    }

    async fn check_writers(&self, job: &Job) -> OperationResult {
        let Some(check) = &job.start_check else {
            return Ok(());
        };

        let running = self.containers.running_writers(self.owner.node).await;
        let running = running.map_err(|error| OperationFailure::OtherContainer {
            detail: format!("cannot see what else writes to its data: {error}"),
        })?;
        check.check(&running)
    }

    async fn stop(&self, id: &ContainerId, grace: Option<Duration>, job: &Job) -> OperationResult {
        let expected = grace.or(job.stop_grace).unwrap_or_default();
        let limit = expected.saturating_add(STOP_LIMIT);
        if let Ok(stopped) = tokio::time::timeout(limit, self.containers.stop(id, grace)).await {
            return stopped;
        }

        let seconds = limit.as_secs();
        let detail = format!("the container {id:.12} has not stopped within {seconds} s");
        tracing::warn!("{detail}");
        Err(OperationFailure::Refused { detail })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::fake::{Delays, FakeEngine};
    use common::{ClusterId, NodeId};

    #[tokio::test(start_paused = true)]
    async fn hanging_stops_do_not_block_their_lane_for_ever() {
        let engine = FakeEngine::new();
        let owner = Owner {
            node: NodeId(1),
            cluster: ClusterId(1),
        };
        engine.set_delays(Delays {
            stop: 1_000 * STOP_LIMIT,
            ..Delays::default()
        });
        let mut operations = Operations::new(
            Arc::new(engine),
            None,
            Networks::without_controller(),
            owner,
            Path::new(""),
            watch::Sender::default(),
        );

        let id = ContainerId("c".to_owned());
        let started = Instant::now();
        for task in (0..=STOPS_MAX as u64).map(TaskId) {
            let (node_name, platform) = Default::default();
            operations.begin(Job {
                task,
                operation: Operation::Stop(id.clone()),
                restarted: None,
                config_mounts: None,
                guard: None,
                start_check: None,
                read_only_check: None,
                data_paths: Vec::new(),
                mount_sources: Vec::new(),
                placeholder_context: PlaceholderContext {
                    node_name,
                    platform,
                },
                is_one_off: false,
                stop_grace: None,
                addresses: BTreeMap::new(),
                node_networks: Vec::new(),
            });
        }

        // The last stop begins when the others are given up.
        for _ in 0..=STOPS_MAX {
            operations.next().await;
        }
        assert_eq!(started.elapsed().as_secs(), 2 * STOP_LIMIT.as_secs());
    }
}
