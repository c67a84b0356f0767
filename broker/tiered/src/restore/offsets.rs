//! Lowers the offsets of consumer and share groups to the restored ends of their partitions. Pure.
//!
//! A group's offset can be uploaded before the records that it has read. The group would then skip new records.

use crate::format::StoredBatch;
use bytes::Bytes;
use logd_base::config::replication::{OFFSETS_TOPIC, SHARE_STATE_TOPIC};
use logd_cluster::ClusterState;
use logd_proto::offsets_topic::{Key, OffsetValue};
use logd_proto::record_batch::{BatchBuilder, BuildError, Records};
use logd_share::RestoredPartitions;
use std::collections::BTreeMap;

const DECOMPRESSED_BYTES_MAX: usize = 128 << 20;

pub struct OffsetClamp {
    /// The end offset and the last batch's leader epoch, by topic and partition.
    ends: BTreeMap<String, Vec<(i64, Option<i32>)>>,
    /// Set if the records are those of share groups.
    share: Option<RestoredPartitions>,
    /// The timestamp and corrected value of each key whose last value is too high.
    corrections: BTreeMap<Vec<u8>, (i64, Bytes)>,
}

impl OffsetClamp {
    /// `None` unless the topic stores the offsets of groups.
    pub fn for_topic(name: &str, state: &ClusterState) -> Option<Self> {
        let share = (name == SHARE_STATE_TOPIC).then(|| RestoredPartitions::new(state));
        (name == OFFSETS_TOPIC || share.is_some()).then(|| Self {
            share,
            ..Self::new(state)
        })
    }

    fn new(state: &ClusterState) -> Self {
        let ends = state.remote.restores.iter().filter_map(|(id, restore)| {
            let ends = restore
                .manifests
                .iter()
                .map(|manifest| (manifest.remote.end, manifest.last_epoch));
            Some((state.topic_by_id(&id.0)?.name.clone(), ends.collect()))
        });
        Self {
            ends: ends.collect(),
            share: None,
            corrections: BTreeMap::new(),
        }
    }

    /// Takes the topic's next batch. What does not decode is left to the coordinator.
    pub fn observe(&mut self, batch: &StoredBatch) {
        if batch.is_aborted || batch.header.attributes.is_control() {
            return;
        }
        let Ok(records) = Records::open(&batch.bytes, DECOMPRESSED_BYTES_MAX) else {
            return;
        };
        for record in records.iter().map_while(Result::ok) {
            let key = record.key.unwrap_or_default();
            let corrected = record.value.and_then(|value| match &self.share {
                Some(partitions) => partitions.clamp(key, value),
                None => Some(self.clamped(key, value)?.encode()),
            });
            match corrected.map(|value| (record.timestamp, value)) {
                Some(value) => self.corrections.insert(key.to_vec(), value),
                None => self.corrections.remove(key),
            };
        }
    }

    fn clamped(&self, key: &[u8], value: &[u8]) -> Option<OffsetValue> {
        let Key::Offset(key) = Key::decode(Bytes::copy_from_slice(key)).ok()? else {
            return None;
        };
        let value = OffsetValue::decode(Bytes::copy_from_slice(value)).ok()?;
        // A partition that the metadata's backup lacks will start empty.
        let end = self
            .ends
            .get(key.topic.as_str())
            .and_then(|ends| ends.get(key.partition as usize));
        let (end, last_epoch) = end.copied().unwrap_or_default();
        // The restored partition may never reach the epoch of a leader that wrote nothing.
        let is_ahead = value.offset > end || value.leader_epoch > last_epoch.unwrap_or(-1);
        is_ahead.then_some(OffsetValue {
            offset: value.offset.min(end),
            leader_epoch: -1,
            ..value
        })
    }

    /// A batch for each offset to correct.
    pub fn corrections(self) -> impl Iterator<Item = Result<Bytes, BuildError>> {
        self.corrections.into_iter().map(|(key, (time, value))| {
            let mut batch = BatchBuilder::new();
            batch.push(time, Some(&key), Some(&value), &[])?;
            batch.build()
        })
    }
}
