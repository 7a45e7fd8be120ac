//! Carries out the orders for standbys and snapshots, and saves volumes for [`backups`].
//!
//! The [`target`] of an order does the work: it decides when to sync, stores the snapshot, puts the
//! volumes in their places and reports to the leader. The [`source`] only answers its requests. The
//! [`inventory`] reports what the node has without an order.

mod backups;
mod disks;
mod inventory;
mod last_sync;
mod records;
mod source;
pub(crate) mod stale_mounts;
mod target;
mod unmount_order;

pub(crate) use backups::Backup;
pub(crate) use inventory::Inventory;
pub(crate) use last_sync::LastSync;
pub(crate) use records::erase_records;
pub(crate) use source::run_if_requested;
pub(crate) use source::thaw_after_crash;

use crate::engine::docker::Docker;
use crate::engine::mount_namespace::in_host_namespace;
use crate::engine::mount_points::{MountPoints, has_data};
use crate::transfer::Peers;
use crate::usage::sampler::Targets;
use crate::waiting::send_if_new;
use agent_core::container::ContainerId;
use common::backup::BackupJob;
use common::volume::VolumeName;
use common::volume::lineage::Lineage;
use common::volume::primary_report::PrimaryReport;
use common::volume::replication::ReplicationReports;
use common::volume::replication::{ReplicatedVolume, ReplicationOrder, ReplicationReport};
use common::volume::snapshot::SnapshotContent;
use common::{NodeId, SnapshotId, TaskId};
use copier::InstallError;
use runtime::supervisor::{OnFailure, Scope};
use std::collections::BTreeMap;
use std::error::Error;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, oneshot, watch};
use tonic::service::Routes;

/// The folder with the copies, in the engine's data root or at the top of another mount.
const COPIES: &str = ".skep-copies";
/// A copy leaves this much of a disk to the node's own tasks.
const FREE_BYTES_MIN: u64 = 64 << 20;

type Orders = BTreeMap<SnapshotId, ReplicationOrder>;

#[derive(Debug, Default)]
pub(crate) struct Reports {
    of_orders: BTreeMap<SnapshotId, Report>,
    unlisted: BTreeMap<SnapshotId, SnapshotContent>,
    lineages: BTreeMap<VolumeName, Lineage>,
}

impl Reports {
    pub(crate) fn is_empty(&self) -> bool {
        self.of_orders.is_empty() && self.unlisted.is_empty() && self.lineages.is_empty()
    }
}

/// A report whose last sync gets its age when it is sent.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Report {
    report: ReplicationReport,
    /// The time of the sync since this machine has booted. A time from the disk has none.
    synced_since_boot: Option<Duration>,
}

/// What the source and the target need of their node.
#[derive(Clone)]
pub(crate) struct Context {
    pub(crate) docker: Docker,
    pub(crate) peers: Peers,
    pub(crate) data_dir: PathBuf,
    pub(crate) run_dir: PathBuf,
    pub(crate) inventory: Inventory,
    pub(crate) tasks: watch::Receiver<Targets>,
}

impl Context {
    fn is_task(&self, container: &ContainerId) -> bool {
        self.tasks
            .borrow()
            .running
            .iter()
            .any(|(_, it)| it == container)
    }

    /// Returns the mount point of the disk on which the path belongs, if that is not mounted.
    async fn find_unmounted(&self, path: &Path) -> Option<PathBuf> {
        let mount_points = MountPoints::at(&self.data_dir);
        let path = path.to_owned();
        on_host_thread(move || mount_points.find_unmounted(&path))
            .await
            .ok()?
    }
}

pub(crate) struct Replications {
    scope: Scope,
    context: Context,
    node: NodeId,
    /// The orders whose source this node is.
    to_send: watch::Sender<Orders>,
    is_last_sync_due: watch::Sender<bool>,
    /// Each order whose target this node is has a task, which ends when its sender is dropped.
    to_receive: BTreeMap<SnapshotId, watch::Sender<ReplicationOrder>>,
    reports: watch::Sender<Reports>,
    /// It is held while files move into or out of their places. An aborted operation may still be
    /// installing, and must not do so after a later one.
    installing: Arc<Mutex<()>>,
}

impl Replications {
    pub(crate) fn new(
        scope: Scope,
        context: Context,
        reports: watch::Sender<Reports>,
        primary: watch::Sender<PrimaryReport>,
    ) -> Replications {
        let scans = context.inventory.report(reports.clone());
        scope.spawn_until_cancelled("inventory", OnFailure::Log, scans);

        let to_send = watch::Sender::default();
        let checks = disks::report(context.clone(), to_send.subscribe(), primary);
        scope.spawn_until_cancelled("disks", OnFailure::Log, checks);

        Replications {
            scope,
            node: context.peers.credentials().current().node,
            context,
            to_send,
            is_last_sync_due: watch::Sender::default(),
            to_receive: BTreeMap::new(),
            reports,
            installing: Arc::default(),
        }
    }

    /// Adds the service that sends this node's volumes to those of the transfer server.
    pub(crate) fn add_routes(&self, routes: Routes) -> Routes {
        let orders = self.to_send.subscribe();
        routes.add_service(source::service(
            self.scope.clone(),
            self.context.clone(),
            orders,
            self.is_last_sync_due.clone(),
        ))
    }

    /// Replaces all orders. The copy of an order that is no longer there stays on the disk.
    pub(crate) fn set_orders(&mut self, orders: Vec<ReplicationOrder>) {
        let (to_receive, to_send): (Orders, Orders) = orders
            .into_iter()
            .map(|it| (it.id, it))
            .partition(|(_, it)| it.target == self.node);

        send_if_new(&self.to_send, to_send);
        self.context
            .inventory
            .set_ordered(to_receive.keys().copied().collect());
        self.to_receive.retain(|id, _| to_receive.contains_key(id));

        for (id, order) in to_receive {
            match self.to_receive.get(&id) {
                Some(running) => send_if_new(running, order),
                None => self.start_target(order),
            }
        }
    }

    pub(crate) fn last_sync(&self) -> LastSync {
        LastSync {
            context: self.context.clone(),
            orders: self.to_send.subscribe(),
            is_due: self.is_last_sync_due.clone(),
        }
    }

    pub(crate) fn backup(
        &self,
        job: BackupJob,
        container_of: impl Fn(TaskId) -> Option<ContainerId>,
    ) -> Backup {
        Backup::new(self.scope.clone(), self.context.clone(), job, container_of)
    }

    fn start_target(&mut self, order: ReplicationOrder) {
        let id = order.id;
        let (sender, orders) = watch::channel(order);
        self.to_receive.insert(id, sender);

        let target = target::Target::new(
            self.scope.clone(),
            self.context.clone(),
            orders,
            self.reports.clone(),
            Arc::clone(&self.installing),
        );
        self.scope
            .spawn_until_cancelled("replication", OnFailure::Log, Box::pin(target.run()));
    }
}

/// Returns the reports as the leader gets them now.
pub(crate) fn with_ages(reports: &Reports) -> ReplicationReports {
    let now = runtime::clock::since_boot();
    let with_age = |(id, stored): (&SnapshotId, &Report)| {
        let mut report = stored.report.clone();
        if let Some(synced) = &mut report.synced {
            synced.age = stored.synced_since_boot.map(|it| now.saturating_sub(it));
        }
        (*id, report)
    };

    ReplicationReports {
        of_orders: reports.of_orders.iter().map(with_age).collect(),
        unlisted: reports.unlisted.clone(),
        lineages: reports.lineages.clone(),
    }
}

/// The name that the volume with this position in the order has in the copy.
fn name_in_copy(position: usize) -> String {
    position.to_string()
}

/// Returns the folder for a copy of the volumes, on the largest disk where one of them belongs.
/// A volume that belongs on another disk is copied once more when it is installed.
fn copies_folder(data_root: &Path, volumes: &[ReplicatedVolume]) -> Result<PathBuf, InstallError> {
    let in_data_root = data_root.join(COPIES);

    let mut folders = Vec::new();
    for volume in volumes {
        folders.push(match volume.path_on_node() {
            Some(path) => copies_folder_for(data_root, Path::new(path))?,
            None => in_data_root.clone(),
        });
    }

    // Unlike the free space, the size gives the same answer when a lost copy is searched for.
    let disk_bytes = |folder: &Path| {
        let found = rustix::fs::statvfs(folder.parent()?).ok()?;
        Some(found.f_blocks.saturating_mul(found.f_frsize))
    };
    let largest = folders
        .into_iter()
        .max_by_key(|it| (disk_bytes(it), *it == in_data_root));
    Ok(largest.unwrap_or(in_data_root))
}

/// Returns the folder for copies on the mount where the path is or will be.
fn copies_folder_for(data_root: &Path, path: &Path) -> Result<PathBuf, InstallError> {
    let in_data_root = data_root.join(COPIES);
    let mount = copier::mount_point(path)?;

    if mount == copier::mount_point(&in_data_root)? {
        return Ok(in_data_root);
    }
    Ok(mount.join(COPIES))
}

fn free_bytes(folder: &Path) -> io::Result<u64> {
    let found = rustix::fs::statvfs(folder)?;
    Ok(found.f_bavail.saturating_mul(found.f_frsize))
}

/// Starts blocking work on a thread of its own, which sees the files as Docker Engine does. A disk
/// that hangs then blocks neither the agent nor its shutdown.
fn on_host_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = io::Result<T>> + Send {
    let (sender, result) = oneshot::channel();

    // With a box, all callers share one copy of the code that starts a thread.
    let run: Box<dyn FnOnce() + Send> =
        Box::new(move || drop(sender.send(in_host_namespace(work))));
    let started = std::thread::Builder::new()
        .name("volume copy".to_owned())
        .spawn(run)
        .map(drop);

    async move {
        started?;
        let ended = result.await;
        ended.unwrap_or_else(|_| Err(io::Error::other("its thread has panicked")))
    }
}

/// Returns the message of an error with those of its causes.
fn describe(error: &dyn Error) -> String {
    let causes = std::iter::successors(Some(error), |it| (*it).source());
    let texts: Vec<String> = causes.map(ToString::to_string).collect();
    texts.join(": ")
}
