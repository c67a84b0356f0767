//! Which chunks are in use, as one bit for each.

use super::messages::ReferencePage;
use super::records::{ChunkAddress, Position};
use std::collections::BTreeMap;

/// Bitmaps in one page, which then takes less than 64 KiB.
const PAGE_BITMAPS_MAX: usize = if cfg!(test) { 2 } else { 4096 };

/// The first of the 64 offsets that share a bitmap with `offset`, and its bit there.
fn locate(offset: i64) -> (i64, u64) {
    (offset & !63, 1 << (offset & 63))
}

/// The chunks that the records of one index partition refer to. No chunk is in two records.
#[derive(Debug, Default, PartialEq)]
pub(super) struct References(BTreeMap<ChunkAddress, u64>);

impl References {
    pub fn contains(&self, chunk: ChunkAddress) -> bool {
        let (offset, bit) = locate(chunk.offset);
        let bitmap = self.0.get(&ChunkAddress { offset, ..chunk });
        bitmap.is_some_and(|bitmap| bitmap & bit != 0)
    }

    pub fn set(&mut self, chunk: ChunkAddress, is_used: bool) {
        let (offset, bit) = locate(chunk.offset);
        let first = ChunkAddress { offset, ..chunk };
        let bitmap = self.0.entry(first).or_default();
        *bitmap = if is_used {
            *bitmap | bit
        } else {
            *bitmap & !bit
        };
        if *bitmap == 0 {
            self.0.remove(&first);
        }
    }

    pub fn page(&self, partition: i32, from: Position, horizon: Position) -> ReferencePage {
        let from = ChunkAddress {
            partition,
            epoch: from.epoch,
            offset: from.offset,
        };
        let all = self.0.range(from..);
        let mut rest = all.take_while(|(first, _)| first.partition == partition);
        let page = rest.by_ref().take(PAGE_BITMAPS_MAX);
        let (offsets, bitmaps) = page.map(|(first, bitmap)| (first.offset, *bitmap)).unzip();
        ReferencePage {
            horizon,
            offsets,
            bitmaps,
            next: rest.next().map(|(first, _)| first.position()),
        }
    }
}

/// The chunks of one data partition that nothing refers to, or ever will.
#[derive(Debug, Default)]
pub struct GarbageSet {
    /// The lowest horizon of all pages.
    horizon: Option<Position>,
    /// By offset alone, whatever the epoch: keeping a chunk too long is harmless.
    used: BTreeMap<i64, u64>,
}

impl GarbageSet {
    /// The set is valid once it has every page of every index partition.
    pub fn add(&mut self, page: &ReferencePage) {
        self.horizon = Some(page.horizon.min(self.horizon.unwrap_or(page.horizon)));
        for (offset, bitmap) in page.offsets.iter().zip(&page.bitmaps) {
            *self.used.entry(*offset).or_default() |= bitmap;
        }
    }

    pub fn contains(&self, chunk: Position) -> bool {
        let (offset, bit) = locate(chunk.offset);
        self.horizon.is_some_and(|horizon| chunk < horizon)
            && self.used.get(&offset).is_none_or(|used| used & bit == 0)
    }
}
