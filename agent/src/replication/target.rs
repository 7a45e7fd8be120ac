//! Carries out the orders of one replication on its target, one after the other.
//!
//! Every kind of work can be repeated, because an agent that restarts gets the same order again. A
//! new order interrupts waiting and copying, but not an installation.

mod fetch;
mod link;
mod places;
mod storage;

pub(super) use places::has_begun_installing;
pub(super) use storage::create_folder_of;

use super::inventory::Refreshes;
use super::{Context, FREE_BYTES_MIN, Report, Reports, describe};
use crate::engine::EngineError;
use agent_core::replication::too_busy::TooBusy;
use agent_core::replication::{self};
use common::formats::units::display_bytes;
use common::time::backoff::doubled;
use common::volume::VolumeName;
use common::volume::primary_report::DiskFailure;
use common::volume::replication::{
    CopyProgress, ReplicationFailure, ReplicationOrder, ReplicationWork, SyncTime,
};
use common::volume::replication::{FailureKind, RestoreSource};
use copier::Replica;
use copier::{InstallError, ReplicaError};
use futures_util::future::OptionFuture;
use link::{Event, Link};
use proto::v1;
use runtime::supervisor::Scope;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use storage::Storage;
use tokio::sync::OwnedMutexGuard;
use tokio::sync::{Mutex, watch};
use tokio::time::Instant;

const RETRY_FIRST: Duration = Duration::from_millis(500);
const RETRY_MAX: Duration = Duration::from_secs(60);
const STARTS_END_WITHIN: Duration = Duration::from_secs(5);

#[derive(Debug, thiserror::Error)]
enum TargetError {
    #[error(
        "the new node has other data at {}, which skep does not list and will not replace (look at \
         it, and move it away)",
        .0.display()
    )]
    Occupied(PathBuf),
    #[error("the new node has no disk at {} (mount its disk)", .0.display())]
    NoDisk(PathBuf),
    #[error("{} is {} on the new node (check its disk)", .0.display(), .1)]
    FailedPlace(PathBuf, DiskFailure),
    #[error(
        "the new node has {} free in {}, and the copy needs {} more (free space there)",
        display_bytes(*free_bytes),
        folder.display(),
        display_bytes(*needed_bytes)
    )]
    NoSpace {
        folder: PathBuf,
        needed_bytes: u64,
        free_bytes: u64,
    },
    #[error("the container {0} uses the files of the volume (remove it)")]
    InUse(String),
    #[error("{}", .0.describe_for_standby())]
    TooBusy(TooBusy),
    /// The source has sent this text.
    #[error("{0}")]
    Source(String),
    /// The source has sent this text too.
    #[error("{0}")]
    Diverged(String),
    #[error("the snapshot lacks {} (mount its disk, or use another snapshot)", .0.describe())]
    Missing(VolumeName),
    #[error("the copy is {0} (check the disk of its node)")]
    FailedDisk(DiskFailure),
    #[error("cannot reach the primary: {0}")]
    Unreachable(String),
    #[error(transparent)]
    Replica(#[from] ReplicaError),
    #[error(transparent)]
    Install(#[from] InstallError),
    #[error(transparent)]
    Engine(#[from] EngineError),
    #[error(transparent)]
    Restic(#[from] restic::ResticError),
    #[error("cannot use {}", path.display())]
    Disk {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    /// This is no failure: the work ends because there is a new order, or none.
    #[error("the order has changed")]
    Interrupted,
}

pub(super) struct Target {
    scope: Scope,
    context: Context,
    orders: watch::Receiver<ReplicationOrder>,
    refreshes: Refreshes,
    reports: watch::Sender<Reports>,
    installing: Arc<Mutex<()>>,
    storage: Storage,
    report: Report,
    /// It stays open between orders, because connecting makes both sides read all data.
    link: Option<Link>,
    /// The sync that the source is working on. It may be of an earlier order.
    pending: Option<PendingSync>,
    /// The source has asked for a sync that has not begun yet.
    is_sync_due: bool,
}

#[derive(Clone, Copy)]
struct PendingSync {
    time: SyncTime,
    since_boot: Duration,
}

impl Target {
    pub(super) fn new(
        scope: Scope,
        context: Context,
        orders: watch::Receiver<ReplicationOrder>,
        reports: watch::Sender<Reports>,
        installing: Arc<Mutex<()>>,
    ) -> Target {
        let storage = Storage::new(&context, orders.borrow().id);
        Target {
            refreshes: context.inventory.refreshes(),
            scope,
            context,
            orders,
            reports,
            installing,
            storage,
            report: Report::default(),
            link: None,
            pending: None,
            is_sync_due: false,
        }
    }

    /// Runs until the order is gone.
    pub(super) async fn run(mut self) {
        let id = self.orders.borrow().id;

        while self.orders.has_changed().is_ok() {
            let order = self.orders.borrow_and_update().clone();
            replication::begin(&mut self.report.report, &order);

            match Box::pin(self.work(&order)).await {
                Ok(()) => {
                    self.report.report.is_done = true;
                    self.report.report.failure = None;
                    self.publish();
                    self.wait_for_work(&order).await;
                }
                Err(TargetError::Interrupted) => {}
                Err(error) => {
                    let attempts = self.record_failure(&order, &error);
                    drop(
                        self.sleep(doubled(RETRY_FIRST, RETRY_MAX, attempts - 1))
                            .await,
                    );
                }
            }
        }

        self.reports
            .send_modify(|all| drop(all.of_orders.remove(&id)));
    }

    /// A new snapshot may let an older one expire, so the node then confirms again what it keeps.
    async fn wait_for_work(&mut self, done: &ReplicationOrder) {
        tokio::select! {
            _ = self.orders.changed() => {}
            Ok(()) = self.refreshes.changed(), if done.work == ReplicationWork::Keep => {}
        }
    }

    async fn work(&mut self, order: &ReplicationOrder) -> Result<(), TargetError> {
        // After a move, a standby follows another primary.
        if self
            .link
            .as_ref()
            .is_some_and(|it| it.source != order.source)
        {
            self.close_link().await;
        }

        match order.work {
            ReplicationWork::Sync => {
                self.resume(order).await?;
                self.keep_in_sync(order).await
            }
            ReplicationWork::Pause => self.resume(order).await,
            ReplicationWork::LastSync => {
                self.resume(order).await?;
                self.sync(order).await.map(drop)
            }
            ReplicationWork::Fetch => self.fetch(order).await,
            ReplicationWork::Install => self.install(order).await,
            ReplicationWork::Archive => {
                let _only_one = self.take_turn(order).await?;
                self.storage.archive(order).await?;
                self.inspect(order).await
            }
            ReplicationWork::Keep => {
                // Without its disk, the snapshot would seem to be gone.
                self.close_link().await;
                self.check_mounted(order).await?;
                self.inspect(order).await
            }
            ReplicationWork::Remove => {
                let _only_one = self.take_turn(order).await?;
                self.storage.remove(order).await?;
                self.forget_snapshot().await;
                Ok(())
            }
        }
    }

    /// Reports what an earlier order, or an earlier run of the agent, has left.
    async fn resume(&mut self, order: &ReplicationOrder) -> Result<(), TargetError> {
        if self.link.is_none() {
            self.storage.accept_new_disk(order).await?;
            self.inspect(order).await?;
        }
        self.publish();

        // A sync that is under way would block the source. Its failure concerns the earlier order.
        match self.finish_pending_sync().await {
            Err(TargetError::Interrupted) => Err(TargetError::Interrupted),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Reads from the disk what the snapshot has.
    async fn inspect(&mut self, order: &ReplicationOrder) -> Result<(), TargetError> {
        let content = self.storage.content(order).await?;
        let stored_time = content.as_ref().and_then(|it| it.time);

        let report = &mut self.report.report;
        if report.synced.is_none() || content.is_none() {
            report.synced = stored_time.map(|wall| SyncTime { wall, age: None });
            self.report.synced_since_boot = None;
        }
        report.content = content;
        Ok(())
    }

    async fn forget_snapshot(&mut self) {
        self.close_link().await;
        self.report.report.content = None;
        self.report.report.synced = None;
        self.report.synced_since_boot = None;
    }

    /// Waits until no other order moves files. This one may have been withdrawn by then.
    async fn take_turn(
        &mut self,
        order: &ReplicationOrder,
    ) -> Result<OwnedMutexGuard<()>, TargetError> {
        self.close_link().await;
        let turn = Arc::clone(&self.installing).lock_owned().await;
        if self.orders.has_changed().unwrap_or(true) {
            return Err(TargetError::Interrupted);
        }

        self.check_mounted(order).await?;
        Ok(turn)
    }

    /// Ends only with an error or a new order.
    async fn keep_in_sync(&mut self, order: &ReplicationOrder) -> Result<(), TargetError> {
        loop {
            let started_at = Instant::now();
            let synced = self.sync_past_starts(order).await?;

            let took = started_at.elapsed();

            self.report.report.is_done = true;
            if synced.is_consistent {
                self.report.report.failure = None;
                self.publish();

                self.keep_snapshots(order).await;
                self.publish();
            } else {
                let too_busy = TooBusy {
                    max_pause: order.max_pause,
                    needed_pause: synced.needed_pause_millis.map(Duration::from_millis),
                };
                self.record_failure(order, &TargetError::TooBusy(too_busy));
            }

            // After a sync that takes most of the interval, the disks get as long for their tasks.
            let until_due = order.every.saturating_sub(started_at.elapsed());
            let rest = until_due.max(took.min(order.every));
            self.sleep(rest).await?;
        }
    }

    /// Works on the snapshots that the leader has asked for, until the next sync is due. The
    /// replica is at a commit now, and receives nothing until then.
    async fn keep_snapshots(&mut self, order: &ReplicationOrder) {
        let report = &mut self.report.report;
        report.snapshot_failure = None;
        let time = report.synced.map(|it| it.wall).unwrap_or_default();
        let until = Instant::now() + order.every;

        for id in &order.snapshots {
            let orders = self.orders.clone();
            let should_pause =
                move || orders.has_changed().unwrap_or(true) || Instant::now() >= until;

            if let Err(error) = self.storage.keep_as(*id, time, should_pause).await {
                let text = format!("it keeps no further snapshot, because {}", describe(&error));
                report.snapshot_failure = Some(text);
            }
        }
    }

    /// Repeats a sync whose pause was disturbed, as by a starting container. That is usual after a
    /// failover or a boot, and must not leave the data without a standby for a whole interval.
    async fn sync_past_starts(
        &mut self,
        order: &ReplicationOrder,
    ) -> Result<v1::Synced, TargetError> {
        let synced = self.sync(order).await?;

        let was_disturbed = !synced.is_consistent && synced.needed_pause_millis.is_none();
        if !was_disturbed {
            return Ok(synced);
        }

        self.sleep(STARTS_END_WITHIN.min(order.every)).await?;
        self.sync(order).await
    }

    /// Brings the copy up to date, and returns the answer of the source.
    async fn sync(&mut self, order: &ReplicationOrder) -> Result<v1::Synced, TargetError> {
        self.finish_pending_sync().await?;

        self.verify().await?;
        self.check_mounted(order).await?;
        self.storage.check_places(order).await?;

        // The primary may have restarted while the link was idle.
        if self.link.as_ref().is_some_and(Link::has_ended) {
            self.close_link().await;
        }
        let link = match &self.link {
            Some(link) => link,
            None => {
                let replica = self.open_replica(order).await?;

                // The replica stays locked until a dead primary has timed out, and a failover or a
                // restore may need it before then.
                let opening = Link::open(&self.scope, &self.context, order, replica);
                let opened = tokio::select! {
                    opened = Box::pin(opening) => opened?,
                    _ = self.orders.changed() => return Err(TargetError::Interrupted),
                };
                self.link.insert(opened)
            }
        };

        // The point contains at least what was written before this moment.
        let wall = runtime::clock::wall();
        self.pending = Some(PendingSync {
            time: SyncTime { wall, age: None },
            since_boot: runtime::clock::since_boot(),
        });
        link.request(v1::SyncRequest {
            version: order.version.0,
            is_final: order.work == ReplicationWork::LastSync,
            wall_millis: wall.0,
        })
        .await;

        self.finish_pending_sync().await
    }

    /// A replica that turns out to be damaged must not be offered for a failover.
    async fn open_replica(&mut self, order: &ReplicationOrder) -> Result<Replica, TargetError> {
        let opened = self.storage.open(order).await;
        if matches!(
            opened,
            Err(TargetError::Replica(ReplicaError::Damaged { .. }))
        ) {
            self.forget_snapshot().await;
        }
        opened
    }

    /// Fails if data that belongs on a disk would land on the card.
    async fn check_mounted(&self, order: &ReplicationOrder) -> Result<(), TargetError> {
        for place in order.volumes.iter().filter_map(|it| it.path_on_node()) {
            if let Some(mount_point) = self.context.find_unmounted(place.as_ref()).await {
                return Err(TargetError::NoDisk(mount_point));
            }
        }
        Ok(())
    }

    /// A sync without changes does not touch the copy, and would renew the age of one that is gone.
    async fn verify(&mut self) -> Result<(), TargetError> {
        if self.report.report.content.is_none() {
            return Ok(());
        }
        let Some(failure) = self.storage.check_point().await else {
            return Ok(());
        };

        if failure != DiskFailure::ReadOnly {
            self.forget_snapshot().await;
        }
        Err(TargetError::FailedDisk(failure))
    }

    /// Waits for the answer of the source, if a sync is under way.
    async fn finish_pending_sync(&mut self) -> Result<v1::Synced, TargetError> {
        while let (Some(link), Some(pending)) = (&mut self.link, self.pending) {
            let event = tokio::select! {
                event = link.next() => event,
                _ = self.orders.changed() => return Err(TargetError::Interrupted),
            };

            match event {
                Event::Progress(progress) => {
                    if let Err(error) = self.on_progress(progress).await {
                        self.close_link().await;
                        return Err(error);
                    }
                }
                Event::Synced(synced) => {
                    self.on_synced(pending, synced).await?;
                    return Ok(synced);
                }
                Event::SyncNow => self.is_sync_due = true,
                Event::Failed(error) => {
                    self.pending = None;
                    return Err(error);
                }
                Event::Ended(error) => return Err(self.close_link().await.unwrap_or(error)),
            }
        }
        Ok(v1::Synced::default())
    }

    async fn on_progress(&mut self, progress: CopyProgress) -> Result<(), TargetError> {
        self.report.report.progress = Some(progress);
        self.publish();

        // Only the first copy needs room for all that it reads.
        let mut needed_bytes = FREE_BYTES_MIN;
        if self.report.report.content.is_none() && progress.round == 1 {
            needed_bytes += progress.total_bytes.saturating_sub(progress.read_bytes);
        }
        self.storage.check_space(needed_bytes).await
    }

    async fn on_synced(
        &mut self,
        pending: PendingSync,
        synced: v1::Synced,
    ) -> Result<(), TargetError> {
        self.pending = None;
        let report = &mut self.report.report;
        report.progress = None;
        report.file_count = synced.file_count;
        report.pause = Duration::from_millis(synced.pause_millis);

        if synced.is_consistent {
            report.content = self.storage.describe().await?;
            report.synced = Some(pending.time);
            self.report.synced_since_boot = Some(pending.since_boot);
        }
        Ok(())
    }

    /// Does nothing unless the order is for a restore that has yet to get its data.
    async fn fetch(&mut self, order: &ReplicationOrder) -> Result<(), TargetError> {
        let Some(restore) = &order.restore else {
            return Ok(());
        };
        self.check_mounted(order).await?;
        let has_data = self.storage.describe().await?.is_some_and(|it| it.is_plain);
        if has_data || !order.may_fetch() {
            return Ok(());
        }

        match &restore.source {
            RestoreSource::Snapshot(id) => fetch::copy(&self.storage, order, restore, *id).await,
            RestoreSource::Backup(id) => {
                let downloading = fetch::download(&self.context, &self.storage, order, restore, id);
                tokio::select! {
                    downloaded = Box::pin(downloading) => downloaded,
                    _ = self.orders.changed() => Err(TargetError::Interrupted),
                }
            }
        }
    }

    async fn install(&mut self, order: &ReplicationOrder) -> Result<(), TargetError> {
        if self.storage.needs_nothing(order).await? {
            return Ok(());
        }
        self.fetch(order).await?;

        let _only_one = self.take_turn(order).await?;
        self.inspect(order).await?;

        // A restore is for folders that are gone, and an installation that has begun must end.
        if self
            .report
            .report
            .content
            .as_ref()
            .is_some_and(|it| !it.is_plain)
        {
            self.storage.check_places(order).await?;
        }
        self.storage.install(order).await
    }

    /// Waits until the copy is no longer written. Returns the error if writing has failed.
    async fn close_link(&mut self) -> Option<TargetError> {
        self.pending = None;
        self.report.report.progress = None;
        self.link.take()?.close().await
    }

    /// Returns how many attempts in a row have failed.
    fn record_failure(&mut self, order: &ReplicationOrder, error: &TargetError) -> u32 {
        let text = describe(error);
        let previous = self.report.report.failure.take();
        if previous.is_none() {
            tracing::warn!(replication = %order.id, error = text, "cannot copy volumes");
        }

        // A move does not need a consistent point before its tasks stop, so that is never counted.
        let mut attempts = previous.map_or(0, |it| it.attempts).saturating_add(1);
        if matches!(error, TargetError::TooBusy(_)) {
            attempts = 1;
        }

        self.report.report.progress = None;
        self.report.report.failure = Some(ReplicationFailure {
            kind: error.kind(),
            text,
            attempts,
        });
        self.publish();
        attempts
    }

    fn publish(&self) {
        let id = self.orders.borrow().id;
        self.reports.send_if_modified(|all| {
            let previous = all.of_orders.insert(id, self.report.clone());
            previous.as_ref() != Some(&self.report)
        });
    }

    /// Ends early if the source asks for a sync.
    async fn sleep(&mut self, time: Duration) -> Result<(), TargetError> {
        if std::mem::take(&mut self.is_sync_due) {
            return Ok(());
        }

        let event = OptionFuture::from(self.link.as_mut().map(Link::next));
        tokio::select! {
            () = tokio::time::sleep(time) => Ok(()),
            Some(Event::SyncNow) = event => Ok(()),
            _ = self.orders.changed() => Err(TargetError::Interrupted),
        }
    }
}

impl TargetError {
    fn kind(&self) -> FailureKind {
        match self {
            TargetError::Diverged(_) => FailureKind::Diverged,
            TargetError::Restic(error) if error.is_damage() => FailureKind::DamagedRepository,
            TargetError::NoSpace { .. }
            | TargetError::Replica(ReplicaError::DiskFull(_))
            | TargetError::Install(InstallError::Replica(ReplicaError::DiskFull(_))) => {
                FailureKind::NoSpace
            }
            TargetError::Occupied(_)
            | TargetError::Missing(_)
            | TargetError::NoDisk(_)
            | TargetError::FailedPlace(..)
            | TargetError::FailedDisk(_)
            | TargetError::Replica(ReplicaError::NoPoint(_) | ReplicaError::Unsupported { .. })
            | TargetError::Install(
                InstallError::MountPoint(_)
                | InstallError::NestedMount(_)
                | InstallError::NoFolder(_)
                | InstallError::NotLocal(_),
            ) => FailureKind::UnsuitableTarget,
            TargetError::InUse(_)
            | TargetError::TooBusy(_)
            | TargetError::Source(_)
            | TargetError::Unreachable(_)
            | TargetError::Replica(_)
            | TargetError::Install(_)
            | TargetError::Engine(_)
            | TargetError::Restic(_)
            | TargetError::Disk { .. }
            | TargetError::Interrupted => FailureKind::Temporary,
        }
    }
}
