//! Finds the extent of damage in the copy, and the catalog from which the local records are uploaded again.
//!
//! A damaged object that has the only copy of some records stays in the catalog, so that the operator can put it back.

use super::policy::TierState;
use super::{ArchiveInputs, Archiver};
use crate::error::Result;
use crate::format::{Catalog, Entry, ObjectBuilder};
use crate::remote_partition::{CATALOG, DATA};
use std::ops::Range;
use tracing::warn;

/// Names no data object. Every inspection reads the catalog and its pages.
pub(super) const CATALOG_OR_PAGE: i64 = -1;

/// The next verification finds any further damage again.
const REPORTS_MAX: usize = 4_096;

/// Catalogs that are tried in place of a damaged one.
const EARLIER_CATALOGS_MAX: usize = 8;

/// The entry without its records from `end` on.
fn truncated(mut entry: Entry, end: i64) -> Entry {
    entry.records.end = end;
    entry
}

impl Archiver {
    /// Has the next round inspect the object with this offset, and upload again what the brokers still have.
    pub fn report_damage(&mut self, offset: i64) {
        self.uploaded = None;
        if self.suspects.len() < REPORTS_MAX {
            self.suspects.insert(offset);
        }
    }

    pub(super) async fn inspect_damage(&mut self, inputs: &ArchiveInputs) -> Result<()> {
        if self.suspects.is_empty() {
            return Ok(());
        }
        let state = self.state();
        if state.has_remote_tier() {
            let _turn = self.limits.rounds.clone().acquire_owned().await;
            let damaged = self.damaged_ranges(&state).await?;
            // In an unmounted directory, everything is missing.
            self.cluster.check_probe(inputs.probe).await?;
            for offsets in damaged {
                self.note_damage(offsets, &state);
            }
        } else {
            self.note_damage(0..i64::MAX, &state);
        }
        self.suspects.clear();
        Ok(())
    }

    fn note_damage(&mut self, offsets: Range<i64>, state: &TierState) {
        let (topic, partition) = (self.partition.topic(), self.partition.index());
        let lost = offsets.start.max(state.offsets.log_start)..offsets.end.min(state.local_start);
        if !lost.is_empty() && self.lost.len() < REPORTS_MAX {
            warn!(topic, partition, offsets = ?lost, "records are damaged in the bucket, and no longer on the brokers");
            self.lost.push(lost);
        }
        let offset = offsets.start.max(state.local_start);
        if offset < offsets.end && self.damaged_from.is_none_or(|known| offset < known) {
            warn!(
                topic,
                partition, offset, "the copy in the bucket is damaged; uploading it again"
            );
            self.damaged_from = Some(offset);
        }
    }

    async fn damaged_ranges(&self, state: &TierState) -> Result<Vec<Range<i64>>> {
        let mut damaged = Vec::new();
        let catalog = match self.intact_catalog(state).await {
            Err(error) if error.is_data_loss() => {
                damaged.push(0..state.local_start);
                return Ok(damaged);
            }
            catalog => catalog?,
        };
        if catalog.manifest.catalog != state.manifest.catalog {
            damaged.push(state.local_start..i64::MAX);
        }
        let (mut objects, lost_pages) = self.remote.reachable_objects(&catalog).await?;
        damaged.extend(
            lost_pages
                .iter()
                .map(|page| page.records.start..page.records.end),
        );
        objects.retain(|object| {
            self.suspects
                .range(object.records.start..object.records.end)
                .next()
                .is_some()
        });
        for object in objects {
            let _slot = self.limits.objects.acquire().await;
            for (block, payload) in self
                .remote
                .read_object(&object, state.offsets.log_start)
                .await?
                .blocks
            {
                if payload.is_err() {
                    damaged.push(block.records.start..block.records.end.min(object.records.end));
                }
            }
        }
        Ok(damaged)
    }

    /// The current catalog, or else an earlier one that has all records which have left the brokers.
    async fn intact_catalog(&self, state: &TierState) -> Result<Catalog> {
        let damage = match self.remote.catalog_of(&state.manifest).await {
            Err(error) if error.is_data_loss() => error,
            current => return current,
        };
        let current = state.manifest.catalog.unwrap_or_default();
        let mut earlier = self.remote.list(CATALOG).await?;
        earlier.retain(|(id, _)| {
            id.generation == current.generation && id.revision < current.revision
        });
        for (id, object) in earlier.iter().rev().take(EARLIER_CATALOGS_MAX) {
            match self.remote.read_catalog(*id, object.bytes).await {
                Ok(catalog) if catalog.manifest.remote.end >= state.local_start => {
                    return Ok(catalog);
                }
                Ok(_) => break,
                Err(error) if error.is_data_loss() => {}
                Err(error) => return Err(error),
            }
        }
        Err(damage)
    }

    /// The catalog without the objects that end after `offset`. It keeps everything below the local start.
    pub(super) async fn rewound_catalog(&self, offset: i64, state: &TierState) -> Result<Catalog> {
        let mut catalog = self.intact_catalog(state).await?;
        let split = |entries: &mut Vec<Entry>| {
            let kept =
                entries.partition_point(|entry| entry.records.end <= offset.max(state.local_start));
            entries.split_off(kept).first().copied()
        };
        let is_needed = |entry: &Entry| entry.records.start < state.local_start;
        if let Some(page) = split(&mut catalog.pages) {
            catalog.objects = match self.remote.read_page(&page).await {
                Err(error) if error.is_data_loss() => {
                    catalog
                        .pages
                        .extend(is_needed(&page).then(|| truncated(page, state.local_start)));
                    Vec::new()
                }
                objects => objects?,
            };
        }
        if let Some(object) = split(&mut catalog.objects).filter(is_needed) {
            catalog
                .objects
                .extend(self.remote_part_of(object, state).await?);
        }
        Ok(catalog)
    }

    /// Of an object that spans the local start. Its blocks up to there become a new object, if they are intact.
    async fn remote_part_of(&self, object: Entry, state: &TierState) -> Result<Option<Entry>> {
        let _slot = self.limits.objects.acquire().await;
        let mut blocks = Vec::new();
        for (block, payload) in self
            .remote
            .read_object(&object, state.offsets.log_start)
            .await?
            .blocks
        {
            if block.records.start < state.local_start {
                match payload {
                    Ok(payload) => blocks.push((block, payload)),
                    Err(_) => return Ok(Some(truncated(object, state.local_start))),
                }
            }
        }
        if blocks.is_empty() {
            return Ok(None);
        }
        let version = (state.generation, state.manifest.revision + 1);
        let (copy, entry) = ObjectBuilder::from_blocks(version, blocks, object.uploaded_ms);
        self.remote.put(DATA, copy).await?;
        Ok(Some(entry))
    }
}
