//! The redo log has the blocks that must not be written in place before their point is committed.
//!
//! The log consists of slots. A block that arrives again before the commit reuses its slot, so the
//! log never grows beyond the size of the volumes. A list of [`Change`]s says where the slots
//! belong. Applying it a second time has the same result, so a recovery simply starts over.

use super::disk::{Disk, DiskFile};
use super::error::ReplicaError;
use super::{layout, record};
use crate::format::FormatError;
use crate::format::block::{self, BLOCK_BYTES};
use crate::format::entry::ObjectId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub(super) struct RedoLog {
    file: DiskFile,
    /// The keys are an object and the index of its block.
    slots: BTreeMap<(ObjectId, u64), Slot>,
    slot_count: u64,
    free_positions: Vec<u64>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Slot {
    position: u64,
    bytes: u16,
    checksum: u32,
}

/// What remains to be done to an object of the previous point after a commit.
#[derive(Serialize, Deserialize)]
pub(super) struct Change {
    pub(super) object: ObjectId,
    pub(super) old_size_bytes: u64,
    pub(super) new_size_bytes: u64,
    /// The old blocks from this one on become holes, before the slots are written.
    pub(super) kept_blocks: u64,
    /// Each slot comes with the index of its block.
    pub(super) slots: Vec<(u64, Slot)>,
}

impl RedoLog {
    pub(super) fn open(disk: &Disk) -> Result<Self, ReplicaError> {
        if !disk.exists(layout::REDO_LOG)? {
            disk.create(layout::REDO_LOG)?;
        }

        Ok(Self {
            file: disk.open(layout::REDO_LOG)?,
            slots: BTreeMap::new(),
            slot_count: 0,
            free_positions: Vec::new(),
        })
    }

    pub(super) fn write(
        &mut self,
        disk: &Disk,
        object: ObjectId,
        index: u64,
        data: &[u8],
    ) -> Result<(), ReplicaError> {
        let position = match self.slots.get(&(object, index)) {
            Some(slot) => slot.position,
            None => self.allocate(),
        };
        disk.write(&self.file, block::offset(position), data)?;

        let slot = Slot {
            position,
            bytes: data.len() as u16,
            checksum: record::checksum(data),
        };
        self.slots.insert((object, index), slot);
        Ok(())
    }

    /// Returns the new content of a block, if the log has one.
    pub(super) fn read(
        &self,
        object: ObjectId,
        index: u64,
    ) -> Result<Option<Vec<u8>>, ReplicaError> {
        let slot = self.slots.get(&(object, index));
        slot.map(|it| self.read_slot(*it)).transpose()
    }

    /// Drops all blocks of an object but the first ones.
    pub(super) fn truncate(&mut self, object: ObjectId, blocks: u64) {
        let dropped = (object, blocks)..=(object, u64::MAX);
        for (_, slot) in self.slots.extract_if(dropped, |_, _| true) {
            self.free_positions.push(slot.position);
        }
    }

    /// Takes the slots of the first blocks of an object, for its [`Change`].
    pub(super) fn take_slots(&mut self, object: ObjectId, blocks: u64) -> Vec<(u64, Slot)> {
        let range = (object, 0)..(object, blocks);
        let taken = self.slots.extract_if(range, |_, _| true);
        taken.map(|((_, index), slot)| (index, slot)).collect()
    }

    pub(super) fn apply(&self, disk: &Disk, change: &Change) -> Result<(), ReplicaError> {
        let file = disk.open(&layout::object(change.object))?;

        // Blocks behind the old ones were written in place, and must stay.
        let old_blocks = block::count(change.old_size_bytes);
        let dropped_blocks = old_blocks.saturating_sub(change.kept_blocks);
        if dropped_blocks > 0 {
            let offset = block::offset(change.kept_blocks);
            disk.punch_hole(&file, offset, block::offset(dropped_blocks))?;
        }

        for (index, slot) in &change.slots {
            let data = self.read_slot(*slot)?;
            let old_bytes =
                block::fitting(block::offset(*index), change.old_size_bytes, BLOCK_BYTES);
            disk.write_block(&file, *index, &data, old_bytes)?;
        }
        disk.resize(&file, change.new_size_bytes)
    }

    pub(super) fn clear(&mut self, disk: &Disk) -> Result<(), ReplicaError> {
        self.slots.clear();
        self.slot_count = 0;
        self.free_positions = Vec::new();
        disk.resize(&self.file, 0)
    }

    fn allocate(&mut self) -> u64 {
        if let Some(position) = self.free_positions.pop() {
            return position;
        }
        self.slot_count += 1;
        self.slot_count - 1
    }

    fn read_slot(&self, slot: Slot) -> Result<Vec<u8>, ReplicaError> {
        let mut data = vec![0; slot.bytes.into()];
        self.file.read(block::offset(slot.position), &mut data)?;

        if record::checksum(&data) != slot.checksum {
            return Err(ReplicaError::damaged(
                &self.file.path,
                FormatError::Checksum,
            ));
        }
        Ok(data)
    }
}
