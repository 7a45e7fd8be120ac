//! Runs container operations in four lanes, each with its own limit of concurrent operations. So
//! stops do not wait for hanging starts, and neither of them waits for an image registry.

use crate::agent::task_io::TaskIo;
use crate::engine::{ContainerEngine, OperationResult, Owner, PullProgress};
use crate::images::Images;
use crate::{
    agent::configs::ConfigMounts, engine::watch::EngineRequest, network::Networks,
    waiting::Running, watchdog::LeaseGuard,
};
use agent_core::container::{ContainerId, ImageRequest, Operation, OperationFailure, Outcome};
use agent_core::{health::Health, lease::GRACE, worker::Input};
use common::image::platform::Platform;
use common::service::placeholder::PlaceholderContext;
use common::task::assignment::Assignment;
use common::{NetworkId, TaskId, container::ImageShare};
use std::collections::{BTreeMap, VecDeque};
use std::{net::IpAddr, sync::Arc, time::Duration};
use tokio::sync::mpsc;

/// After this long without a response, the engine is reported as unhealthy.
const HANG_LIMIT: Duration = Duration::from_secs(30);
/// A stop that takes this much longer than its grace period is tried again later, so that others
/// can run. For example, the container may wait for a dead NFS server.
const STOP_LIMIT: Duration = Duration::from_secs(70);
const PROGRESS_MAX: usize = 64;

/// The limit of concurrent operations in each [`Lane`], in the order of its variants.
const RUNNING_MAX: [usize; 4] = [4, 16, 3, 8];

#[derive(Clone, Copy)]
enum Lane {
    Launch,
    Stop,
    Pull,
    /// Starts for `skep run`, which wait for the client.
    OneOff,
}

pub(crate) struct Job {
    pub(crate) task: TaskId,
    pub(crate) operation: Operation,
    pub(crate) config_mounts: Option<ConfigMounts>,
    /// Only at-most-one tasks have a guard.
    pub(crate) guard: Option<LeaseGuard>,
    pub(crate) placeholder_context: PlaceholderContext,
    pub(crate) is_one_off: bool,
    pub(crate) stop_grace: Option<Duration>,
    pub(crate) addresses: BTreeMap<NetworkId, IpAddr>,
}

struct Queue {
    waiting: VecDeque<Job>,
    running: usize,
    running_max: usize,
}

/// Tasks share a pull if they have the same key.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ImageKey {
    full_name: String,
    platform: Option<Platform>,
    share: ImageShare,
}

/// The parts of the agent that need Docker Engine. A fake engine does not have them.
pub(crate) type DockerExtras = (Images, TaskIo);

struct Finished {
    lane: Lane,
    task: TaskId,
    operation: Operation,
    outcome: Outcome,
}

pub(crate) struct Operations<C> {
    executor: Arc<Executor<C>>,
    progress: mpsc::Receiver<PullProgress>,
    /// Each lane has its own queue.
    queues: [Queue; 4],
    /// The tasks that wait for an image.
    pulling: BTreeMap<ImageKey, Vec<TaskId>>,
    running: Running<Finished>,
}

impl<C: ContainerEngine> Operations<C> {
    pub(crate) fn new(
        containers: Arc<C>,
        extras: Option<DockerExtras>,
        networks: Networks,
        owner: Owner,
        engine: mpsc::Sender<EngineRequest>,
    ) -> Operations<C> {
        let (sender, progress) = mpsc::channel(PROGRESS_MAX);
        let (images, task_io) = extras.unzip();
        let executor = Executor {
            containers,
            images,
            task_io,
            networks,
            owner,
            progress: sender,
            engine,
        };

        let queue = |running_max| Queue {
            waiting: VecDeque::new(),
            running: 0,
            running_max,
        };
        Operations {
            executor: Arc::new(executor),
            progress,
            queues: RUNNING_MAX.map(queue),
            pulling: BTreeMap::new(),
            running: Running::default(),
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

        let waits_for_client = job.is_one_off && matches!(job.operation, Operation::Start(_));
        let lane = if waits_for_client {
            Lane::OneOff
        } else {
            lane(&job.operation)
        };

        let waiting = &mut self.queues[lane as usize].waiting;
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
        self.fill(lane);
    }

    pub(crate) async fn next(&mut self) -> Vec<Input> {
        tokio::select! {
            Some(progress) = self.progress.recv() => self.progress(&progress),
            finished = self.running.next() => self.finished(finished),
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
            outcome,
        } = finished;

        self.queues[lane as usize].running -= 1;
        self.fill(lane);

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

    /// Starts waiting jobs until the lane has reached its limit.
    fn fill(&mut self, lane: Lane) {
        let queue = &mut self.queues[lane as usize];
        while queue.running < queue.running_max
            && let Some(job) = queue.waiting.pop_front()
        {
            queue.running += 1;
            let executor = Arc::clone(&self.executor);
            self.running.push(async move {
                let outcome = match lane {
                    Lane::Launch | Lane::OneOff => executor.launch(&job).await,
                    Lane::Stop | Lane::Pull => executor.execute(&job).await,
                };
                Finished {
                    lane,
                    task: job.task,
                    operation: job.operation,
                    outcome,
                }
            });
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

fn lane(operation: &Operation) -> Lane {
    match operation {
        Operation::Create(_) | Operation::Start(_) => Lane::Launch,
        Operation::Stop(_) | Operation::StopQuickly(_) | Operation::Remove(_) => Lane::Stop,
        Operation::Pull(_) => Lane::Pull,
    }
}

struct Executor<C> {
    containers: Arc<C>,
    /// This is `None` for a fake engine, which exchanges no images with other nodes.
    images: Option<Images>,
    task_io: Option<TaskIo>,
    networks: Networks,
    owner: Owner,
    progress: mpsc::Sender<PullProgress>,
    engine: mpsc::Sender<EngineRequest>,
}

impl<C: ContainerEngine> Executor<C> {
    async fn execute(&self, job: &Job) -> Outcome {
        match &job.operation {
            Operation::Pull(request) => {
                let progress = self.progress.clone();
                let pulled = match &self.images {
                    Some(images) => Box::pin(images.get(request, None, progress)).await,
                    None => self.containers.pull(request, progress).await,
                };
                Outcome::Pulled(pulled)
            }
            Operation::Create(assignment) => Outcome::Created(self.create(assignment, job).await),
            Operation::Start(id) => Outcome::Started(self.start(id, job).await),
            Operation::Stop(id) => {
                self.networks.remove_from_load_balancing(job.task).await;
                Outcome::Stopped(self.stop(id, None, job).await)
            }
            Operation::StopQuickly(id) => {
                let grace = job.guard.as_ref().map_or(GRACE, LeaseGuard::grace);
                Outcome::Stopped(self.stop(id, Some(grace), job).await)
            }
            Operation::Remove(id) => Outcome::Removed(self.containers.remove(id).await),
        }
    }

    async fn create(&self, assignment: &Assignment, job: &Job) -> OperationResult<ContainerId> {
        let attachments = self.networks.attachments_for(&job.addresses).await?;

        let expanded = assignment.expand_placeholders(&job.placeholder_context);
        let mut assignment = expanded.map_err(|it| OperationFailure::Refused {
            detail: it.to_string(),
        })?;
        if let Some(config_mounts) = &job.config_mounts {
            assignment = config_mounts.write_files(&assignment)?;
        }

        if let Some(images) = &self.images {
            Box::pin(images.add_digest_tag(&assignment.spec.container.image)).await;
        }
        self.containers
            .create(self.owner, &assignment, &attachments)
            .await
    }

    async fn start(&self, id: &ContainerId, job: &Job) -> OperationResult<Health> {
        let addresses = &job.addresses;

        // The container was created with its first network only.
        if addresses.len() > 1 {
            let attachments = self.networks.attachments_for(addresses).await?;
            self.containers.connect_networks(id, &attachments).await?;
        }

        if job.is_one_off
            && let Some(task_io) = &self.task_io
        {
            task_io
                .wait_for_client(id)
                .await
                .map_err(|error| OperationFailure::Refused {
                    detail: error.to_string(),
                })?;
        }

        let started = match &job.guard {
            Some(guard) => guard.start(&*self.containers, id).await,
            None => self.containers.start(id).await,
        };
        if started.is_ok() && !addresses.is_empty() {
            self.networks.tasks_started(vec![(job.task, id.clone())]);
        }
        started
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

    /// Creates or starts a container. Reports a hanging engine, and its recovery when the response
    /// finally arrives.
    async fn launch(&self, job: &Job) -> Outcome {
        let done = self.execute(job);
        tokio::pin!(done);
        if let Ok(outcome) = tokio::time::timeout(HANG_LIMIT, &mut done).await {
            return outcome;
        }

        let what = if let Operation::Create(assignment) = &job.operation {
            format!("creating {}", assignment.container_name())
        } else {
            "starting a container".to_owned()
        };
        let detail = format!("{what}: no response for {} s", HANG_LIMIT.as_secs());

        // If the queue is full, other operations have reported the same.
        let is_reported = self
            .engine
            .try_send(EngineRequest::Hangs(detail.clone()))
            .is_ok();

        let outcome = done.await;
        if is_reported {
            // This fails only if the agent has stopped.
            drop(self.engine.send(EngineRequest::Answers(detail)).await);
        }
        outcome
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::fake::{Delays, FakeEngine};
    use common::{ClusterId, NodeId};
    use runtime::supervisor::Scope;
    use std::path::Path;

    #[tokio::test(start_paused = true)]
    async fn hanging_stops_do_not_block_other_operations_for_ever() {
        let engine = FakeEngine::new();
        let owner = Owner {
            node: NodeId(1),
            cluster: ClusterId(1),
        };
        engine.set_delays(Delays {
            stop: 1_000 * STOP_LIMIT,
            ..Delays::default()
        });
        let networks = crate::network::start(
            &Scope::root("test"),
            None,
            owner,
            Path::new(""),
            &<_>::default(),
        );
        let mut operations =
            Operations::new(Arc::new(engine), None, networks, owner, mpsc::channel(1).0);

        let id = ContainerId("c".to_owned());
        let started = tokio::time::Instant::now();
        let stops = vec![Operation::Stop(id.clone()); RUNNING_MAX[Lane::Stop as usize]];
        for (task, operation) in (0..)
            .map(TaskId)
            .zip(stops.into_iter().chain([Operation::Remove(id)]))
        {
            let (node_name, platform) = Default::default();
            operations.begin(Job {
                task,
                operation,
                config_mounts: None,
                guard: None,
                placeholder_context: PlaceholderContext {
                    node_name,
                    platform,
                },
                is_one_off: false,
                stop_grace: None,
                addresses: BTreeMap::new(),
            });
        }

        let is_removal = |it: &Input| {
            matches!(
                it,
                Input::Finished {
                    outcome: Outcome::Removed(_),
                    ..
                }
            )
        };
        while !operations.next().await.iter().any(is_removal) {}
        assert_eq!(started.elapsed().as_secs(), STOP_LIMIT.as_secs());
    }
}
