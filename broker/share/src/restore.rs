//! Fits the state in a backup of `__share_group_state` to the restored logs, which can end earlier.
//!
//! A restored partition uses the offsets and leader epochs after its last batch again. State that names them would fence the new
//! leader, or skip new records.

use crate::PartitionId;
use crate::format::{self, Key, PartitionValue};
use bytes::Bytes;
use logd_cluster::ClusterState;
use prost::Message;
use std::collections::BTreeMap;

/// The end offset and the last leader epoch of each partition that is being restored.
#[derive(Debug)]
pub struct RestoredPartitions(BTreeMap<PartitionId, (i64, i32)>);

impl RestoredPartitions {
    pub fn new(state: &ClusterState) -> Self {
        let mut ends = BTreeMap::new();
        for (topic, restore) in &state.remote.restores {
            for (index, manifest) in (0..).zip(&restore.manifests) {
                let last_epoch = manifest.last_epoch.unwrap_or(0);
                ends.insert((topic.0, index), (manifest.remote.end, last_epoch));
            }
        }
        Self(ends)
    }

    /// The corrected value of a record, if it needs one.
    pub fn clamp(&self, key: &[u8], value: &[u8]) -> Option<Bytes> {
        let key = Key::decode(key).ok()?;
        let id: PartitionId = (key.topic?.into(), key.partition?);
        // A partition that the metadata's backup lacks will start empty.
        let (end, last_epoch) = self.0.get(&id).copied().unwrap_or_default();
        let stored = PartitionValue::decode(value).ok()?;
        let mut clamped = stored.clone();
        clamped.leader_epoch = stored.leader_epoch.min(last_epoch);
        if let Some(snapshot) = &mut clamped.snapshot {
            snapshot.leader_epoch = snapshot.leader_epoch.map(|epoch| epoch.min(last_epoch));
            snapshot.end_offset = snapshot.end_offset.min(end);
            snapshot.unfinished.retain_mut(|range| {
                range.count = range.count.min(end - range.first_offset);
                range.count > 0
            });
        }
        (clamped != stored).then(|| format::encode(&clamped))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::{Snapshot, StoredRange};
    use logd_proto::Uuid;

    fn state(epoch: Option<i32>, end_offset: i64, unfinished: &[(i64, i64)]) -> Bytes {
        let range = |&(first_offset, count): &(i64, i64)| StoredRange {
            first_offset,
            count,
            deliveries: 2,
            failure: None,
        };
        format::encode(&PartitionValue {
            leader_epoch: epoch.unwrap_or(0),
            snapshot: Some(Snapshot {
                end_offset,
                unfinished: unfinished.iter().map(range).collect(),
                leader_epoch: epoch,
            }),
            ..PartitionValue::default()
        })
    }

    #[test]
    fn restored_state_names_no_offset_or_epoch_beyond_its_log() {
        let restored = RestoredPartitions([((Uuid::ZERO, 0), (10, 3))].into());
        let clamp = |partition, value: &Bytes| {
            let key = Key {
                topic: Some(Uuid::ZERO.into()),
                partition,
                ..Key::default()
            };
            restored.clamp(&format::encode(&key), value)
        };
        let ahead = state(Some(1_003), 20, &[(1, 2), (8, 4), (15, 1)]);
        assert_eq!(
            clamp(Some(0), &ahead),
            Some(state(Some(3), 10, &[(1, 2), (8, 2)]))
        );
        assert_eq!(clamp(Some(1), &ahead), Some(state(Some(0), 0, &[])));
        assert_eq!(clamp(None, &ahead), None, "the record of a topic");
        let reset = state(None, 20, &[]);
        assert_eq!(clamp(Some(0), &reset), Some(state(None, 10, &[])));
        assert_eq!(clamp(Some(0), &state(Some(2), 10, &[(9, 1)])), None);
    }
}
