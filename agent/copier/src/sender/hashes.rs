//! Stores the hashes of all blocks: 1 MiB for each GiB of a volume.
//!
//! Each object has a region, which doubles when the object outgrows it. All hashes outside the
//! regions in use are zero, which is the hash of a hole. So a new region needs no initialization,
//! and the holes of a sparse file need no space.

use super::error::SendError;
use super::scratch::Scratch;
use crate::format::block::{self, HOLE};
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;

const MEMORY_BYTES_MAX: usize = 4 << 20;
const HASH_BYTES: usize = size_of::<u128>();
const BATCH_HASHES: usize = 256;

pub(super) struct Hashes {
    scratch: Scratch,
    /// No region has reached this position yet.
    end: u64,
    /// The starts of unused regions, by their capacity.
    free: BTreeMap<u64, Vec<u64>>,
}

/// The place of one file's hashes in the scratch file. Both numbers count hashes, not bytes.
#[derive(Clone, Copy, Default)]
pub(super) struct Region {
    start: u64,
    capacity: u64,
}

impl Hashes {
    pub(super) fn new(scratch_folder: &Path) -> Self {
        Self {
            scratch: Scratch::new(scratch_folder, MEMORY_BYTES_MAX),
            end: 0,
            free: BTreeMap::new(),
        }
    }

    pub(super) fn get(&self, region: Region, index: u64) -> Result<u128, SendError> {
        if index >= region.capacity {
            return Ok(HOLE);
        }

        let mut bytes = [0; HASH_BYTES];
        self.scratch.read(region.offset(index), &mut bytes)?;
        Ok(u128::from_ne_bytes(bytes))
    }

    pub(super) fn set(
        &mut self,
        region: &mut Region,
        index: u64,
        hash: u128,
    ) -> Result<(), SendError> {
        if index >= region.capacity {
            let larger = self.allocate((index + 1).next_power_of_two());
            self.take(*region, 0..region.capacity, |scratch, moved, bytes| {
                scratch.write(larger.offset(moved), bytes)
            })?;
            self.add_free(*region);
            *region = larger;
        }
        self.scratch
            .write(region.offset(index), &hash.to_ne_bytes())
    }

    /// Turns blocks into holes, and reports those that had data.
    pub(super) fn clear(
        &mut self,
        region: Region,
        blocks: Range<u64>,
        mut on_cleared: impl FnMut(u64) -> Result<(), SendError>,
    ) -> Result<(), SendError> {
        self.take(region, blocks, |_, index, _| on_cleared(index))
    }

    pub(super) fn release(&mut self, region: Region) -> Result<(), SendError> {
        self.clear(region, 0..region.capacity, |_| Ok(()))?;
        self.add_free(region);
        Ok(())
    }

    /// Passes each hash that is not zero to `use_hash`, and sets it to zero.
    fn take(
        &mut self,
        region: Region,
        blocks: Range<u64>,
        mut use_hash: impl FnMut(&mut Scratch, u64, &[u8]) -> Result<(), SendError>,
    ) -> Result<(), SendError> {
        let end = blocks.end.min(region.capacity);

        for first in (blocks.start..end).step_by(BATCH_HASHES) {
            let mut buffer = [0; BATCH_HASHES * HASH_BYTES];
            let batch = &mut buffer[..block::fitting(first, end, BATCH_HASHES) * HASH_BYTES];
            self.scratch.read(region.offset(first), batch)?;
            if block::trim(batch).is_empty() {
                continue;
            }

            for (index, bytes) in (first..).zip(batch.chunks(HASH_BYTES)) {
                if bytes != HOLE.to_ne_bytes() {
                    use_hash(&mut self.scratch, index, bytes)?;
                }
            }
            batch.fill(0);
            self.scratch.write(region.offset(first), batch)?;
        }
        Ok(())
    }

    fn allocate(&mut self, capacity: u64) -> Region {
        if let Some(start) = self.free.get_mut(&capacity).and_then(Vec::pop) {
            return Region { start, capacity };
        }

        let start = self.end;
        self.end += capacity;
        Region { start, capacity }
    }

    fn add_free(&mut self, region: Region) {
        if region.capacity > 0 {
            let starts = self.free.entry(region.capacity).or_default();
            starts.push(region.start);
        }
    }
}

impl Region {
    fn offset(self, index: u64) -> u64 {
        (self.start + index) * HASH_BYTES as u64
    }
}
