//! Stores the objects, and changes them from one point to the next in a single atomic step.
//!
//! Before a commit, no byte of the current point changes. New objects, and blocks behind the end of
//! an object, are written in place. Only overwritten blocks go to the redo log. Then:
//!
//! 1. All of that is synced, together with the list of changes and the next manifest.
//! 2. A rename replaces the manifest, and is synced. This is the commit.
//! 3. The redo log is applied, and the objects are synced.
//! 4. The list of changes is removed, and that is synced before the log is used again.
//!
//! A recovery repeats steps 3 and 4 if the list exists. Then it cuts off what was written in place
//! for a point that was never committed.

use super::disk::{Disk, DiskFile};
use super::error::ReplicaError;
use super::redo::{Change, RedoLog};
use super::sharing;
use super::{layout, record};
use crate::format::FormatError;
use crate::format::block::{self, BLOCK_BYTES, BLOCKS_MAX};
use crate::format::entry::{Manifest, ObjectId};
use std::collections::BTreeMap;

/// From this number of files on, one sync of the whole file system is faster than one for each.
const SINGLE_SYNCS_MAX: usize = 64;

/// The size in bytes of each object of a point.
pub(super) type Sizes = BTreeMap<ObjectId, u64>;

pub(super) struct Store {
    pub(super) disk: Disk,
    pub(super) manifest: Option<Manifest>,
    sizes: Sizes,
    /// For each object that has changed since the commit, how many of its old blocks it keeps.
    staged: BTreeMap<ObjectId, u64>,
    redo_log: RedoLog,
    /// The blocks of an object arrive together, so the last file stays open.
    last_file: Option<(ObjectId, DiskFile)>,
}

impl Store {
    /// Completes the last commit. [`Self::roll_back`] must follow before any change.
    pub(super) fn open(disk: Disk) -> Result<Self, ReplicaError> {
        disk.create_folder(layout::OBJECTS)?;

        let mut store = Self {
            manifest: record::read(&disk, layout::POINT)?,
            sizes: Sizes::new(),
            staged: BTreeMap::new(),
            redo_log: RedoLog::open(&disk)?,
            last_file: None,
            disk,
        };

        let name = layout::changes(store.point_number());
        if let Some(changes) = record::read::<Vec<Change>>(&store.disk, &name)? {
            store.apply(&changes)?;
        }
        Ok(store)
    }

    /// Removes all that does not belong to the point, whose objects have these sizes.
    pub(super) fn roll_back(&mut self, sizes: Sizes) -> Result<(), ReplicaError> {
        self.sizes = sizes;
        self.redo_log.clear(&self.disk)?;
        self.disk.remove(layout::NEXT_POINT)?;
        self.disk
            .remove(&layout::changes(self.point_number() + 1))?;

        for id in sharing::list(&self.disk, layout::OBJECTS)? {
            if !self.sizes.contains_key(&id) {
                self.disk.remove(&layout::object(id))?;
            }
        }

        for (id, size_bytes) in &self.sizes {
            let file = self.disk.open(&layout::object(*id))?;
            // Filling the gap with zeros would hide the loss.
            if file.size_bytes()? < *size_bytes {
                return Err(ReplicaError::damaged(&file.path, FormatError::CutShort));
            }
            self.disk.resize(&file, *size_bytes)?;
        }
        Ok(())
    }

    /// Returns 0 before the first commit.
    pub(super) fn point_number(&self) -> u64 {
        self.manifest.as_ref().map_or(0, |it| it.point.number)
    }

    pub(super) fn next_object(&self) -> ObjectId {
        let last = self.sizes.last_key_value();
        ObjectId(last.map_or(0, |(id, _)| id.0.wrapping_add(1)))
    }

    pub(super) fn write_block(
        &mut self,
        id: ObjectId,
        index: u64,
        data: &[u8],
    ) -> Result<(), ReplicaError> {
        if index >= BLOCKS_MAX || data.len() > BLOCK_BYTES {
            return Err(FormatError::Block.into());
        }
        let file = self.stage(id)?;
        let offset = block::offset(index);
        let committed_bytes = block::fitting(offset, self.committed_size(id), BLOCK_BYTES);

        if committed_bytes == 0 {
            let old_bytes = block::fitting(offset, file.size_bytes()?, BLOCK_BYTES);
            self.disk.write_block(&file, index, data, old_bytes)?;
        } else {
            // The block may be a hole now. A full disk must show before the commit, because after
            // it there is no way back. A file system that cannot do this cannot punch holes either.
            let needed_bytes = committed_bytes.max(data.len());
            self.disk.reserve(&file, offset, needed_bytes as u64)?;
            self.redo_log.write(&self.disk, id, index, data)?;
        }

        self.last_file = Some((id, file));
        Ok(())
    }

    pub(super) fn truncate(&mut self, id: ObjectId, blocks: u64) -> Result<(), ReplicaError> {
        if blocks > BLOCKS_MAX {
            return Err(FormatError::Block.into());
        }
        if blocks == 0 && !self.sizes.contains_key(&id) {
            self.last_file = None;
            self.staged.remove(&id);
            return self.disk.remove(&layout::object(id));
        }

        let file = self.stage(id)?;
        self.staged
            .entry(id)
            .and_modify(|kept| *kept = blocks.min(*kept));
        self.redo_log.truncate(id, blocks);

        let size_bytes_max = block::offset(blocks).max(self.committed_size(id));
        self.disk
            .resize(&file, file.size_bytes()?.min(size_bytes_max))
    }

    /// Returns a whole block, as the next commit would leave it.
    pub(super) fn read_block(&self, id: ObjectId, index: u64) -> Result<Vec<u8>, ReplicaError> {
        if let Some(mut data) = self.redo_log.read(id, index)? {
            data.resize(BLOCK_BYTES, 0);
            return Ok(data);
        }

        let old_blocks = block::count(self.committed_size(id));
        let kept_blocks = self.staged.get(&id).copied().unwrap_or(old_blocks);
        let mut data = vec![0; BLOCK_BYTES];
        if !(kept_blocks..old_blocks).contains(&index) {
            let file = self.disk.open(&layout::object(id))?;
            file.read(block::offset(index), &mut data)?;
        }
        Ok(data)
    }

    /// Makes the staged blocks a point. After an error, only a recovery shows which point is valid.
    pub(super) fn commit(&mut self, manifest: Manifest, sizes: Sizes) -> Result<(), ReplicaError> {
        let changes = self.prepare(&sizes)?;
        let written = self.staged.keys().filter(|it| sizes.contains_key(it));
        self.sync_objects(written.copied())?;
        self.disk.sync(layout::OBJECTS)?;
        self.disk.sync(layout::REDO_LOG)?;

        // A kept copy that came back after a power cut would put old data into the next snapshot.
        if self.disk.exists(layout::KEPT)? {
            self.disk.sync(layout::KEPT)?;
        }

        let changes_name = layout::changes(manifest.point.number);
        record::write(&self.disk, &changes_name, &changes)?;
        record::write(&self.disk, layout::NEXT_POINT, &manifest)?;
        self.disk.sync(".")?;

        self.disk.rename(layout::NEXT_POINT, layout::POINT)?;
        self.disk.sync(".")?;
        self.manifest = Some(manifest);

        // Deleting first frees space, which file systems with copy-on-write need for the changes.
        for id in self.sizes.keys().chain(self.staged.keys()) {
            if !sizes.contains_key(id) {
                self.disk.remove(&layout::object(*id))?;
                self.disk.remove(&layout::kept(*id))?;
            }
        }
        self.sizes = sizes;
        self.staged.clear();
        self.apply(&changes)
    }

    /// Creates and extends the objects for their new sizes. Returns what must wait for the commit.
    fn prepare(&mut self, sizes: &Sizes) -> Result<Vec<Change>, ReplicaError> {
        let mut changes = Vec::new();

        for (&object, &new_size_bytes) in sizes {
            let has_same_size = self.sizes.get(&object) == Some(&new_size_bytes);
            if has_same_size && !self.staged.contains_key(&object) {
                continue;
            }

            let old_size_bytes = self.committed_size(object);
            let file = self.stage(object)?;
            self.disk
                .resize(&file, new_size_bytes.max(old_size_bytes))?;

            if old_size_bytes > 0 {
                let new_blocks = block::count(new_size_bytes);
                changes.push(Change {
                    object,
                    old_size_bytes,
                    new_size_bytes,
                    kept_blocks: self.staged[&object],
                    slots: self.redo_log.take_slots(object, new_blocks),
                });
            }
        }

        self.last_file = None;
        Ok(changes)
    }

    fn apply(&mut self, changes: &[Change]) -> Result<(), ReplicaError> {
        for change in changes {
            self.redo_log.apply(&self.disk, change)?;
        }
        self.sync_objects(changes.iter().map(|it| it.object))?;

        self.disk.remove(&layout::changes(self.point_number()))?;
        self.disk.sync(".")?;
        self.redo_log.clear(&self.disk)
    }

    /// Marks an object as changed, and returns its file, which it creates for a new object.
    fn stage(&mut self, id: ObjectId) -> Result<DiskFile, ReplicaError> {
        if let Some((last_id, file)) = self.last_file.take()
            && last_id == id
        {
            return Ok(file);
        }
        self.disk.remove(&layout::kept(id))?;

        let exists = self.sizes.contains_key(&id) || self.staged.contains_key(&id);
        let old_blocks = block::count(self.committed_size(id));
        self.staged.entry(id).or_insert(old_blocks);

        if exists {
            self.disk.open(&layout::object(id))
        } else {
            self.disk.create(&layout::object(id))
        }
    }

    fn committed_size(&self, id: ObjectId) -> u64 {
        self.sizes.get(&id).copied().unwrap_or(0)
    }

    fn sync_objects(
        &self,
        objects: impl Iterator<Item = ObjectId> + Clone,
    ) -> Result<(), ReplicaError> {
        if objects.clone().count() > SINGLE_SYNCS_MAX {
            return self.disk.sync_file_system();
        }

        for id in objects {
            self.disk.sync(&layout::object(id))?;
        }
        Ok(())
    }
}
