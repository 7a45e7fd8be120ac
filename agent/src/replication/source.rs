//! Sends the volumes of this node to the target of a replication.
//!
//! For each connection, a [`process`] of its own reads the files and freezes the writers. So a disk
//! that hangs does not block the agent, its memory is gone when it ends, and either of the two
//! thaws the writers if the other is killed. This module passes the messages between that process,
//! the engine and the target.

mod containers;
mod local;
mod process;
mod protocol;

pub(super) use local::{LocalCopy, copy_locally};
pub(crate) use process::run_if_requested;
pub(crate) use process::thaw_after_crash;

use super::{Context, Orders, on_host_thread};
use crate::engine::EngineError;
use crate::engine::docker::{RunningMount, Writer, look_into};
use crate::transfer::REQUEST_BYTES_MAX;
use crate::watchdog;
use agent_core::container::ContainerId;
use agent_core::replication::too_busy::TooBusy;
use common::formats::units::display_bytes;
use common::volume::replication::{ReplicatedVolume, ReplicationOrder, ReplicationWork};
use common::volume::{VolumeInstance, VolumeKind, VolumeName};
use common::{SnapshotId, Version};
use copier::MarkedVolume;
use proto::v1::volume_source_server::{VolumeSource, VolumeSourceServer};
use proto::v1::{self, from_volume_source, to_volume_source};
use protocol::{FromProcess, Setup, SourceVolume, ToProcess};
use runtime::child_process;
use runtime::supervisor::{OnFailure, Scope};
use std::collections::BTreeSet;
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::process::{Child, Command};
use tokio::sync::{Mutex, mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

/// The leader sends an order to both nodes at once, but one of them can get it later.
const ORDER_WAIT: Duration = Duration::from_secs(10);
/// An engine that hangs must not use up the time for a last sync.
const ENGINE_WAIT: Duration = Duration::from_secs(5);
/// A process that takes longer fails this attempt at a last sync, and the target tries again.
const KILLED_END_WITHIN: Duration = Duration::from_secs(1);
const CONTENT_BYTES_MAX: usize = 64 << 10;
const MESSAGES_MAX: usize = 4;

type ToTarget = mpsc::Sender<Result<v1::FromVolumeSource, Status>>;

#[derive(Debug, thiserror::Error)]
pub(super) enum SourceError {
    #[error("the primary has no order for this copy (check that it reaches the managers)")]
    NoOrder,
    #[error("the primary has no {}", .0.describe())]
    Missing(VolumeName),
    #[error("the primary has no disk at {} (mount its disk)", .0.display())]
    NoDisk(PathBuf),
    #[error(
        "{container} writes to a different folder than the one that is now at {}, such as after a disk \
         was mounted there (save its files with `skep cp`, then restart it)",
        path.display()
    )]
    StaleMount { container: String, path: PathBuf },
    #[error("the folder of a volume has just moved")]
    Relocated,
    #[error("the container {0} still writes to the data (stop it)")]
    OtherWriter(String),
    #[error("on the primary, {0}")]
    Engine(#[from] EngineError),
    #[error("Docker Engine doesn't respond on the primary")]
    EngineHangs,
    #[error("the process that reads the data on the primary has failed: {0}")]
    Process(#[from] io::Error),
    #[error("the other node has ended the connection, or does not follow the protocol")]
    Target,
    /// The process that reads the data has sent this text.
    #[error("{0}")]
    Reading(String),
    #[error("{}", .0.describe_for_backup())]
    TooBusy(TooBusy),
    #[error(
        "the disk of {} has {} free, and a temporary copy needs {} (free space there)", folder.display(),
        display_bytes(*free_bytes),
        display_bytes(*needed_bytes)
    )]
    NoSpace {
        folder: PathBuf,
        needed_bytes: u64,
        free_bytes: u64,
    },
    #[error(transparent)]
    Replica(#[from] copier::ReplicaError),
    #[error(transparent)]
    Path(#[from] copier::InstallError),
}

pub(super) struct Service {
    scope: Scope,
    context: Context,
    orders: watch::Receiver<Orders>,
    is_last_sync_due: watch::Sender<bool>,
}

/// One connection of a target.
struct Connection {
    context: Context,
    orders: watch::Receiver<Orders>,
    id: SnapshotId,
    paths: Vec<PathBuf>,
    to_target: ToTarget,
    /// Both directions of the connection write to the process.
    to_process: Mutex<OwnedWriteHalf>,
    /// See [`super::LastSync`].
    is_last_sync_due: watch::Receiver<bool>,
    /// The current sync has begun after the last one was due.
    is_in_last_sync: AtomicBool,
}

pub(super) fn service(
    scope: Scope,
    context: Context,
    orders: watch::Receiver<Orders>,
    is_last_sync_due: watch::Sender<bool>,
) -> VolumeSourceServer<Service> {
    let service = Service {
        scope,
        context,
        orders,
        is_last_sync_due,
    };
    VolumeSourceServer::new(service).max_decoding_message_size(REQUEST_BYTES_MAX)
}

#[tonic::async_trait]
impl VolumeSource for Service {
    type SendStream = ReceiverStream<Result<v1::FromVolumeSource, Status>>;

    async fn send(
        &self,
        request: Request<Streaming<v1::ToVolumeSource>>,
    ) -> Result<Response<Self::SendStream>, Status> {
        let Some(caller) = self.context.peers.member(&request) else {
            return Err(Status::unauthenticated(
                "only nodes of the cluster can copy volumes",
            ));
        };

        let mut from_target = request.into_inner();
        let first = tokio::time::timeout(ORDER_WAIT, from_target.message()).await;
        let Ok(Ok(Some(v1::ToVolumeSource {
            of: Some(to_volume_source::Of::Replication(id)),
        }))) = first
        else {
            return Err(Status::invalid_argument(
                "the first message must name the replication",
            ));
        };

        let order = wait_for_order(&self.orders, SnapshotId(id), |it| it.target == caller).await;
        let order = order.map_err(|error| Status::permission_denied(error.to_string()))?;

        let (to_target, messages) = mpsc::channel(MESSAGES_MAX);
        let serving = serve(
            self.context.clone(),
            self.orders.clone(),
            self.is_last_sync_due.subscribe(),
            order,
            from_target,
            to_target,
        );
        self.scope
            .spawn_until_cancelled("volume source", OnFailure::Log, Box::pin(serving));
        Ok(Response::new(ReceiverStream::new(messages)))
    }
}

async fn wait_for_order(
    orders: &watch::Receiver<Orders>,
    id: SnapshotId,
    is_expected: impl Fn(&ReplicationOrder) -> bool,
) -> Result<ReplicationOrder, SourceError> {
    let mut orders = orders.clone();
    let arrived = orders.wait_for(|all| all.get(&id).is_some_and(&is_expected));

    match tokio::time::timeout(ORDER_WAIT, arrived).await {
        Ok(Ok(all)) => Ok(all[&id].clone()),
        Ok(Err(_)) | Err(_) => Err(SourceError::NoOrder),
    }
}

async fn serve(
    context: Context,
    orders: watch::Receiver<Orders>,
    is_last_sync_due: watch::Receiver<bool>,
    order: ReplicationOrder,
    from_target: Streaming<v1::ToVolumeSource>,
    to_target: ToTarget,
) {
    let run_dir = context.run_dir.clone();
    let mut child = None;

    let served = Connection::run(
        context,
        orders,
        is_last_sync_due,
        &order,
        from_target,
        &to_target,
        &mut child,
    );
    if let Err(error) = served.await {
        drop(
            send(
                &to_target,
                from_volume_source::Of::Failure(error.to_string()),
            )
            .await,
        );
    }
    drop(to_target);

    // Its sockets are closed now, so the process ends. A kill could hit it in a pause.
    if let Some(mut child) = child
        && !child.wait().await.is_ok_and(|it| it.success())
    {
        thaw_after_crash(&run_dir);
    }
}

impl Connection {
    async fn run(
        context: Context,
        orders: watch::Receiver<Orders>,
        is_last_sync_due: watch::Receiver<bool>,
        order: &ReplicationOrder,
        from_target: Streaming<v1::ToVolumeSource>,
        to_target: &ToTarget,
        child: &mut Option<Child>,
    ) -> Result<(), SourceError> {
        let located = locate_marked(&context, order).await?;
        let paths = Vec::from_iter(located.iter().map(|it| it.path.clone()));
        let volume = |(ordered, path): (&ReplicatedVolume, &PathBuf)| SourceVolume {
            name: ordered.name.clone(),
            path: path.clone(),
        };
        let volumes = order.volumes.iter().zip(&paths).map(volume).collect();
        check_present(&context, order, &paths).await?;

        let (control, content) = start_process(child)?;
        let (from_process, to_process) = control.into_split();
        let (content_from_process, content_to_process) = content.into_split();

        let connection = Connection {
            id: order.id,
            paths,
            to_target: to_target.clone(),
            to_process: Mutex::new(to_process),
            is_last_sync_due,
            is_in_last_sync: AtomicBool::new(false),
            orders,
            context,
        };
        let setup = Setup {
            volumes,
            scratch_folder: connection.context.data_dir.clone(),
            markers: located.into_iter().map(|it| it.marker).collect(),
            run: connection.context.inventory.run,
            run_dir: connection.context.run_dir.clone(),
        };
        connection.instruct(&ToProcess::Setup(setup)).await?;

        // If the process fails, its last message has the reason. So only that end counts.
        let forward_content = async {
            drop(connection.forward_content(content_from_process).await);
            std::future::pending().await
        };
        let mut orders = connection.orders.clone();

        tokio::select! {
            ended = connection.follow_target(from_target, content_to_process) => ended,
            ended = connection.follow_process(from_process) => ended,
            ended = forward_content => ended,
            ended = connection.ask_for_last_sync() => ended,
            _ = orders.wait_for(|it| !it.contains_key(&order.id)) => Err(SourceError::NoOrder),
            () = to_target.closed() => Ok(()),
        }
    }

    /// The target of an unfinished move follows this once the leader has made it a standby again.
    async fn ask_for_last_sync(&self) -> Result<(), SourceError> {
        let mut is_due = self.is_last_sync_due.clone();
        is_due
            .wait_for(|it| *it)
            .await
            .map_err(|_| SourceError::NoOrder)?;

        send(
            &self.to_target,
            from_volume_source::Of::SyncNow(v1::SyncNow {}),
        )
        .await?;
        std::future::pending().await
    }

    async fn follow_target(
        &self,
        mut from_target: Streaming<v1::ToVolumeSource>,
        mut content: OwnedWriteHalf,
    ) -> Result<(), SourceError> {
        use to_volume_source::Of;

        while let Some(message) = from_target
            .message()
            .await
            .map_err(|_| SourceError::Target)?
        {
            match message.of {
                // If this fails, the process has ended, which `follow_process` reports.
                Some(Of::Content(bytes)) => drop(content.write_all(&bytes).await),
                Some(Of::Sync(request)) => match self.check(request).await {
                    Ok(instruction) => drop(self.instruct(&instruction).await),
                    // The next connection checks whether the new folder continues the copy.
                    Err(
                        error @ (SourceError::StaleMount { .. }
                        | SourceError::NoDisk(_)
                        | SourceError::Relocated
                        | SourceError::Missing(_)),
                    ) => {
                        return Err(error);
                    }
                    Err(error) => {
                        let failure = from_volume_source::Of::Failure(error.to_string());
                        send(&self.to_target, failure).await?;
                    }
                },
                Some(Of::Replication(_)) | None => return Err(SourceError::Target),
            }
        }
        Ok(())
    }

    /// The target chooses the time of a sync. Whether the tasks have stopped, and how long they may
    /// be frozen, is not its decision.
    async fn check(&self, request: v1::SyncRequest) -> Result<ToProcess, SourceError> {
        self.is_in_last_sync
            .store(*self.is_last_sync_due.borrow(), Ordering::Relaxed);

        let order = wait_for_order(&self.orders, self.id, |_| true).await?;
        check_present(&self.context, &order, &self.paths).await?;

        let time_ms = request.wall_millis;
        let epoch = order.epoch;
        if !request.is_final {
            let checking = self.check_places_are_current(&order);
            self.until_last_sync(checking).await??;
            let max_pause = order.max_pause;
            return Ok(ToProcess::Sync {
                time_ms,
                epoch,
                max_pause,
            });
        }

        let is_final = |it: &ReplicationOrder| {
            it.work == ReplicationWork::LastSync && it.version == Version(request.version)
        };
        wait_for_order(&self.orders, self.id, is_final).await?;

        match self.running_writer().await? {
            Some(container) => Err(SourceError::OtherWriter(container)),
            None => Ok(ToProcess::SyncStopped { time_ms }),
        }
    }

    /// A named volume's folder can be replaced while a container still has the old one.
    async fn check_places_are_current(&self, order: &ReplicationOrder) -> Result<(), SourceError> {
        let located = ask_engine_for_places(&self.context, order).await?;
        if !located.iter().map(|it| &it.path).eq(&self.paths) {
            return Err(SourceError::Relocated);
        }
        check_current(&self.context, &self.paths).await
    }

    /// Waits for the engine on behalf of a regular sync. That gives way to a last sync, which needs
    /// no engine but would have to wait behind it.
    async fn until_last_sync<T>(&self, call: impl Future<Output = T>) -> Result<T, SourceError> {
        let mut orders = self.orders.clone();
        let is_ordered = |all: &Orders| {
            let order = all.get(&self.id);
            order.is_some_and(|it| it.work == ReplicationWork::LastSync)
        };
        let waited_enough = async {
            drop(orders.wait_for(is_ordered).await);
            tokio::time::sleep(ENGINE_WAIT).await;
        };

        tokio::select! {
            answer = call => Ok(answer),
            () = waited_enough => Err(SourceError::EngineHangs),
        }
    }

    /// The engine knows the names of containers. Without it, the kernel says whether there is one.
    async fn running_writer(&self) -> Result<Option<String>, SourceError> {
        if let Ok(Ok(writers)) = tokio::time::timeout(ENGINE_WAIT, self.writers()).await {
            return Ok(writers
                .into_iter()
                .find(|it| it.pid.is_some())
                .map(|it| it.name));
        }

        self.kill_stuck_tasks().await?;
        Ok(self.writers_in_kernel().await?.pop_first().map(|it| it.0))
    }

    /// The leader has ordered the tasks to stop, which takes an engine. Another node is about to
    /// start them, so they end as they would with a lease. Other containers are not skep's to kill.
    async fn kill_stuck_tasks(&self) -> Result<(), SourceError> {
        let mut stuck = Vec::from_iter(self.writers_in_kernel().await?);
        stuck.retain(|id| self.context.is_task(id));
        if stuck.is_empty() {
            return Ok(());
        }

        tracing::warn!(containers = ?stuck, "killing the tasks that the engine does not stop");
        on_host_thread(move || watchdog::kill_all(&stuck)).await?;
        tokio::time::sleep(KILLED_END_WITHIN).await;
        Ok(())
    }

    async fn writers_in_kernel(&self) -> Result<BTreeSet<ContainerId>, SourceError> {
        let paths = self.paths.clone();
        Ok(on_host_thread(move || containers::find_writers(&paths)).await??)
    }

    async fn follow_process(&self, from_process: OwnedReadHalf) -> Result<(), SourceError> {
        use from_volume_source::Of;
        let mut lines = BufReader::new(from_process).lines();

        while let Some(line) = lines.next_line().await? {
            let message = match serde_json::from_str(&line).map_err(io::Error::from)? {
                FromProcess::ListWriters => {
                    let writers = self.until_last_sync(self.writers()).await??;
                    self.instruct(&ToProcess::Writers(writers)).await?;
                    continue;
                }
                FromProcess::Progress(progress) => Of::Progress((&progress).into()),
                FromProcess::Synced {
                    is_consistent,
                    size_bytes,
                    file_count,
                    pause,
                    needed_pause,
                } => Of::Synced(v1::Synced {
                    is_consistent,
                    size_bytes,
                    file_count,
                    pause_millis: common::time::millis(pause),
                    needed_pause_millis: needed_pause.map(common::time::millis),
                }),
                FromProcess::ToCopy(_) => unreachable!("only a backup stages volumes"),
                FromProcess::Failure(text) => Of::Failure(text),
                FromProcess::Diverged(text) => Of::Diverged(text),
            };

            if matches!(message, Of::Synced(_)) {
                self.context.inventory.refresh();
            }

            let is_last =
                !matches!(message, Of::Progress(_)) && self.is_in_last_sync.load(Ordering::Relaxed);
            send(&self.to_target, message).await?;
            if is_last {
                break;
            }
        }
        Ok(())
    }

    async fn forward_content(&self, mut content: OwnedReadHalf) -> Result<(), SourceError> {
        loop {
            // An idle standby needs no buffer.
            content.readable().await?;
            let mut bytes = Vec::with_capacity(CONTENT_BYTES_MAX);
            if content.read_buf(&mut bytes).await? == 0 {
                return Ok(());
            }
            send(&self.to_target, from_volume_source::Of::Content(bytes)).await?;
        }
    }

    async fn writers(&self) -> Result<Vec<Writer>, EngineError> {
        Box::pin(self.context.docker.writers_of(&self.paths)).await
    }

    async fn instruct(&self, instruction: &ToProcess) -> io::Result<()> {
        let line = child_process::json_line(instruction)?;
        self.to_process.lock().await.write_all(&line).await
    }
}

pub(super) async fn locate(
    context: &Context,
    name: &VolumeName,
) -> Result<SourceVolume, SourceError> {
    let path = if name.kind() == VolumeKind::Named {
        let found = Box::pin(context.docker.volume_path(name.as_str())).await?;
        found.ok_or_else(|| SourceError::Missing(name.clone()))?
    } else {
        PathBuf::from(name.source())
    };

    let name = name.clone();
    Ok(SourceVolume { name, path })
}

/// Like [`locate`], but a volume is also missing if an empty one has taken its place.
///
/// The leader knows that too, but a sync may begin before it can change the order.
pub(super) async fn locate_data(
    context: &Context,
    name: &VolumeName,
    instance: Option<VolumeInstance>,
) -> Result<SourceVolume, SourceError> {
    let volume = locate(context, name).await?;
    if is_replaced(&volume.path, instance).await {
        return Err(SourceError::Missing(volume.name));
    }
    Ok(volume)
}

/// Whether the folder is that of an empty volume, in the place of the one with the data.
pub(super) async fn is_replaced(folder: &Path, with_data: Option<VolumeInstance>) -> bool {
    if with_data.is_none() {
        return false;
    }

    let folder = folder.to_owned();
    let found = on_host_thread(move || look_into(&folder)).await;
    found.is_ok_and(|it| it.is_empty_replacement(with_data))
}

/// Fails unless the paths lead to the data in use. A copy of anything else would look up to date.
pub(super) async fn check_current(context: &Context, paths: &[PathBuf]) -> Result<(), SourceError> {
    for path in paths {
        if let Some(mount_point) = context.find_unmounted(path).await {
            return Err(SourceError::NoDisk(mount_point));
        }
    }

    let mut mounts = Box::pin(context.docker.running_mounts(paths)).await?;
    mounts.retain(|it| it.is_writable);

    match on_host_thread(|| mounts.into_iter().find(RunningMount::is_stale)).await? {
        Some(stale) => Err(SourceError::StaleMount {
            container: stale.container,
            path: stale.source,
        }),
        None => Ok(()),
    }
}

/// Fails unless all volumes of the group are there, also those inside another one. This needs no
/// engine.
async fn check_present(
    context: &Context,
    order: &ReplicationOrder,
    paths: &[PathBuf],
) -> Result<(), SourceError> {
    for (volume, path) in order.volumes.iter().zip(paths) {
        if let Some(mount_point) = context.find_unmounted(path).await {
            return Err(SourceError::NoDisk(mount_point));
        }
        if is_replaced(path, volume.instance).await {
            return Err(SourceError::Missing(volume.name.clone()));
        }
    }

    for inner in &order.inner_paths {
        let path = PathBuf::from(inner.source());
        if !on_host_thread(move || path.exists()).await? {
            return Err(SourceError::Missing(inner.clone()));
        }
    }
    Ok(())
}

/// Returns where the volumes and their markers are. Without an engine: where they last were.
async fn locate_marked(
    context: &Context,
    order: &ReplicationOrder,
) -> Result<Vec<MarkedVolume>, SourceError> {
    let asking = ask_engine_for_places(context, order);
    let recalled = order
        .volumes
        .iter()
        .map(|it| context.inventory.recall(&it.name));
    let Some(recalled) = recalled.collect() else {
        return asking.await;
    };

    match tokio::time::timeout(ENGINE_WAIT, asking).await {
        Err(_) | Ok(Err(SourceError::Engine(_))) => Ok(recalled),
        Ok(answer) => answer,
    }
}

async fn ask_engine_for_places(
    context: &Context,
    order: &ReplicationOrder,
) -> Result<Vec<MarkedVolume>, SourceError> {
    let data_root = Box::pin(context.docker.free_space()).await?.folder;
    let mut located = Vec::new();

    for volume in order.volumes.iter().cloned() {
        let path = locate(context, &volume.name).await?.path;
        let inventory = context.inventory.clone();
        let data_root = data_root.clone();

        let mark = move || {
            let files = inventory.locate_marker(&volume, path, &data_root)?;
            // A read-only disk must not prevent the sync.
            if let Err(error) = inventory.remember(&volume.name, &files) {
                tracing::warn!(%error, volume = %volume.name, "cannot record where a volume is");
            }
            Ok::<_, SourceError>(files)
        };
        located.push(on_host_thread(mark).await??);
    }
    Ok(located)
}

/// Returns the sockets for the process's instructions and for its content.
fn start_process(child: &mut Option<Child>) -> io::Result<(UnixStream, UnixStream)> {
    let (control, its_control) = UnixStream::pair()?;
    let (content, its_content) = UnixStream::pair()?;

    let blocking = |socket: UnixStream| {
        let socket = socket.into_std()?;
        socket.set_nonblocking(false)?;
        io::Result::Ok(OwnedFd::from(socket))
    };

    let mut program = Command::from(child_process::command(process::SUBCOMMAND));
    program
        .stdin(blocking(its_control)?)
        .stdout(blocking(its_content)?);
    // Ctrl-C in the terminal of the daemon must not kill it in a pause.
    program.process_group(0);

    *child = Some(program.spawn()?);
    Ok((control, content))
}

async fn send(to_target: &ToTarget, of: from_volume_source::Of) -> Result<(), SourceError> {
    let message = v1::FromVolumeSource { of: Some(of) };
    to_target
        .send(Ok(message))
        .await
        .map_err(|_| SourceError::Target)
}
