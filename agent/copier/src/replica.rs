//! A replica receives points, and keeps the last complete one.
//!
//! It does not keep the volumes as folders. Each file and each listing is an object with a number
//! for a name, so one rename commits all volumes of the group, and no path from the sender is
//! opened while blocks arrive. [`store`] explains the commit. For a backup or a failover,
//! [`checkout`] builds the folders from hard links.

mod checkout;
mod description;
pub(crate) mod disk;
pub(crate) mod error;
mod inventory;
pub(crate) mod layout;
pub(crate) mod record;
mod redo;
mod sharing;
mod staged;
mod store;
#[cfg(test)]
mod tests;
mod tree;

use crate::format::FormatError;
use crate::format::connection::{Connection, ConnectionError};
use crate::format::entry::{Manifest, Point, Root};
use crate::format::messages::{Reply, Request};
use checkout::Probe;
use common::volume::lineage::Lineage;
use disk::{Disk, DiskOperation};
use error::ReplicaError;
use std::error::Error;
use std::fmt;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use store::Store;
use tree::Visit;

/// The copy of one group of volumes, in a folder of its own.
pub struct Replica {
    store: Store,
    probe: Probe,
}

impl Replica {
    /// Opens or creates a replica, and recovers its last complete point after a crash.
    pub fn open(folder: &Path) -> Result<Self, ReplicaError> {
        Self::open_observed(folder, |_| {})
    }

    /// Like [`Self::open`], and calls the observer after each change on the disk.
    pub fn open_observed(
        folder: &Path,
        observer: impl Fn(DiskOperation) + Send + 'static,
    ) -> Result<Self, ReplicaError> {
        Self::recover(Disk::lock(folder, Box::new(observer))?)
    }

    pub fn point(&self) -> Option<Point> {
        self.store.manifest.as_ref().map(|it| it.point)
    }

    /// Returns the file that the replica in this folder has for as long as it has a point.
    pub fn point_file(folder: &Path) -> PathBuf {
        folder.join(layout::POINT)
    }

    /// Receives points from a [`Sender`](crate::Sender) until that closes the stream. After each
    /// commit, the replica stays at its point for as long as `on_point` runs.
    pub fn receive(
        mut self,
        stream: impl Read + Write,
        mut on_point: impl FnMut(&Self),
    ) -> Result<(), ReplicaError> {
        let mut connection = Connection::open(stream)?;
        let result = self.serve(&mut connection, &mut on_point);

        // This frees the space of an unfinished point, which matters most if the disk is full.
        let recovered = Self::return_to_point(self.store.disk).map(drop);

        if let Err(error) = &result {
            // The connection may be what has failed, and the caller gets the error in any case.
            drop(report_failure(&mut connection, error));
        }
        result.and(recovered)
    }

    /// Returns a folder with a folder for each volume, as it was at the point. It is only for
    /// reading, and is deleted when the replica is opened again or continues to receive.
    pub fn checkout(&self) -> Result<PathBuf, ReplicaError> {
        let disk = &self.store.disk;
        let Some(manifest) = &self.store.manifest else {
            return Err(ReplicaError::NoPoint(disk.root().to_owned()));
        };

        checkout::build(&self.store, &manifest.roots)?;
        Ok(disk.path(layout::CHECKOUT))
    }

    /// Ends the replica in a folder, so that tasks can use its data. Returns a folder with a folder
    /// for each volume, which the caller may move elsewhere. After a crash, call this again.
    pub fn promote(folder: &Path) -> Result<PathBuf, ReplicaError> {
        Self::promote_observed(folder, |_| {})
    }

    /// Like [`Self::promote`], and calls the observer after each change on the disk.
    pub fn promote_observed(
        folder: &Path,
        observer: impl Fn(DiskOperation) + Send + 'static,
    ) -> Result<PathBuf, ReplicaError> {
        let mut disk = Disk::lock(folder, Box::new(observer))?;

        if !disk.exists(layout::PROMOTED)? {
            let replica = Self::recover(disk)?;
            replica.checkout()?;
            description::carry_over(&replica.store.disk)?;
            disk = replica.store.disk;

            disk.sync_file_system()?;
            disk.rename(layout::CHECKOUT, layout::PROMOTED)?;
            disk.sync(".")?;
        }

        // The objects are the same inodes as the files of the volumes. So they must be gone for
        // good before a task starts, or a later copy could write to its files.
        for name in [
            layout::POINT,
            layout::REDO_LOG,
            layout::OBJECTS,
            layout::KEPT,
        ] {
            disk.remove(name)?;
        }
        disk.sync_file_system()?;
        Ok(disk.path(layout::PROMOTED))
    }

    fn recover(disk: Disk) -> Result<Self, ReplicaError> {
        if disk.exists(layout::PROMOTED)? {
            return Err(ReplicaError::Promoted(disk.root().to_owned()));
        }
        sharing::clean_up(&disk)?;
        Self::return_to_point(disk)
    }

    /// A connection can end while another thread keeps a snapshot, so this leaves the temporary
    /// files of [`sharing`] alone.
    fn return_to_point(disk: Disk) -> Result<Self, ReplicaError> {
        disk.remove(layout::CHECKOUT)?;
        disk.remove(layout::PROBE)?;

        let mut store = Store::open(disk)?;
        let roots = store.manifest.as_ref().map_or(&[][..], |it| &it.roots);
        let sizes = match tree::walk(&store, roots, |_| Ok(())) {
            // These listings were valid at their commit.
            Err(ReplicaError::Invalid(cause)) => {
                return Err(ReplicaError::damaged(store.disk.root(), cause));
            }
            result => result?,
        };
        store.roll_back(sizes)?;

        Ok(Self {
            store,
            probe: Probe::default(),
        })
    }

    fn serve(
        &mut self,
        connection: &mut Connection<impl Read + Write>,
        on_point: &mut dyn FnMut(&Self),
    ) -> Result<(), ReplicaError> {
        let unexpected = ConnectionError::Protocol(FormatError::UnexpectedMessage);
        self.store.disk.remove(layout::CHECKOUT)?;

        let Request::Hello(hasher) = connection.receive()? else {
            return Err(unexpected.into());
        };
        inventory::send(&self.store, &hasher, connection)?;

        while !connection.has_ended()? {
            match connection.receive()? {
                Request::Hello(_) => return Err(unexpected.into()),
                Request::Block {
                    object,
                    index,
                    data,
                } => self.store.write_block(object, index, data)?,
                Request::Truncate { object, blocks } => self.store.truncate(object, blocks)?,
                Request::Commit {
                    time_ms,
                    size_bytes,
                    lineages,
                    roots,
                } => {
                    let point = self.commit(time_ms, size_bytes, lineages, roots)?;
                    connection.send(&Reply::Committed(point))?;
                    connection.flush()?;

                    on_point(self);
                    self.store.disk.remove(layout::CHECKOUT)?;
                }
            }
        }
        Ok(())
    }

    fn commit(
        &mut self,
        time_ms: u64,
        size_bytes: u64,
        lineages: Vec<Lineage>,
        roots: Vec<Root>,
    ) -> Result<Point, ReplicaError> {
        let sizes = tree::walk(&self.store, &roots, |visit| match visit {
            Visit::Entry { entry, .. } => self.probe.check(&self.store.disk, entry),
            Visit::FolderEnd(_) => Ok(()),
        })?;

        let point = Point {
            number: self.store.point_number() + 1,
            time_ms,
        };
        let manifest = Manifest {
            point,
            size_bytes,
            lineages,
            roots,
        };
        self.store.commit(manifest, sizes)?;
        Ok(point)
    }
}

impl fmt::Debug for Replica {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Replica")
            .field("folder", &self.store.disk.root())
            .field("point", &self.point())
            .finish_non_exhaustive()
    }
}

fn report_failure(
    connection: &mut Connection<impl Read + Write>,
    error: &ReplicaError,
) -> Result<(), ConnectionError> {
    let reply = if matches!(error, ReplicaError::DiskFull(_)) {
        Reply::DiskFull
    } else {
        let causes = std::iter::successors(Some(error as &dyn Error), |it| (*it).source());
        let texts: Vec<String> = causes.map(ToString::to_string).collect();
        Reply::Failed(texts.join(": "))
    };

    connection.send(&reply)?;
    connection.flush()
}
