//! Partitions one by one: where they should be, where they are, and how far each replica is.

use super::{QUERY_TIMEOUT, Ready};
use crate::cluster::{ClusterState, Topic};
use crate::partition::{epoch_of, record_timestamps};
use futures_util::future::join_all;
use logd_proto::Uuid;
use logd_proto::rpc::admin::{self as api};
use std::collections::BTreeMap;
use std::sync::Arc;
use tonic::Status;

impl Ready {
    pub(super) async fn list_partitions(
        &self,
        wanted: api::ListPartitionsRequest,
    ) -> Result<api::ListPartitionsResponse, Status> {
        let view = self.cluster.view();
        let topics: Vec<Arc<Topic>> = match wanted.topic.as_str() {
            "" => view.topics.values().cloned().collect(),
            name => vec![self.topic(name)?],
        };
        let all = topics.iter().flat_map(|t| {
            let indexes = 0..t.partitions.len() as i32;
            indexes.map(|index| self.describe(&view, t, index))
        });
        if wanted.led_here {
            let led = all.filter(|p| p.high_watermark.is_some());
            return Ok(api::ListPartitionsResponse {
                partitions: led.collect(),
                silent: Vec::new(),
            });
        }
        let mut all: BTreeMap<(String, i32), api::Partition> =
            all.map(|p| ((p.topic.clone(), p.partition), p)).collect();
        let request = api::ListPartitionsRequest {
            led_here: true,
            ..wanted
        };
        let responses = self.cluster.query_others(request, QUERY_TIMEOUT);
        let mut silent = Vec::new();
        for (node, response) in responses.await {
            let Ok(response) = response else {
                silent.push(node);
                continue;
            };
            for told in response.partitions {
                let key = (told.topic.clone(), told.partition);
                if let Some(known) = all.get_mut(&key).filter(|k| k.epoch <= told.epoch) {
                    *known = told;
                }
            }
        }
        Ok(api::ListPartitionsResponse {
            partitions: all.into_values().collect(),
            silent,
        })
    }

    pub(super) fn list_log_offsets(&self, wanted: &str) -> api::ListLogOffsetsResponse {
        let (view, mut partitions) = (self.cluster.view(), Vec::new());
        for replica in self.registry.all() {
            let leadership = replica.leadership();
            if leadership.serving
                && let Some(topic) = view.topic_by_id(&replica.topic_id())
                && (wanted.is_empty() || topic.name == wanted)
            {
                let offsets = replica.offsets();
                partitions.push(api::LogOffsets {
                    topic: topic.name.clone(),
                    partition: replica.index(),
                    epoch: leadership.epoch.into(),
                    log_start: offsets.log_start,
                    high_watermark: offsets.high_watermark,
                });
            }
        }
        api::ListLogOffsetsResponse { partitions }
    }

    pub(super) async fn list_record_timestamps(
        &self,
        request: api::ListRecordTimestampsRequest,
    ) -> Result<api::ListRecordTimestampsResponse, Status> {
        let mut positions = Vec::with_capacity(request.positions.len());
        for at in request.positions {
            let id = <[u8; 16]>::try_from(&at.topic_id[..])
                .map_err(|_| Status::invalid_argument("a topic id must have 16 bytes"))?;
            positions.push((Uuid::from_bytes(id), at.partition, at.offset));
        }
        let found = record_timestamps(&self.registry, &positions).await;
        let timestamps = found.into_iter().filter_map(|(index, timestamp_ms)| {
            Some(api::RecordTimestamp {
                position: u32::try_from(index).ok()?,
                timestamp_ms,
            })
        });
        Ok(api::ListRecordTimestampsResponse {
            timestamps: timestamps.collect(),
        })
    }

    /// As [`Ready::list_record_timestamps`], but from the leader of each partition.
    pub(super) async fn collect_record_timestamps(
        &self,
        positions: Vec<api::LogPosition>,
    ) -> api::ListRecordTimestampsResponse {
        let mut by_leader: BTreeMap<i32, (Vec<u32>, Vec<api::LogPosition>)> = BTreeMap::new();
        for (index, at) in (0..).zip(positions) {
            let id = <[u8; 16]>::try_from(&at.topic_id[..]).map(Uuid::from_bytes);
            if let Some(leader) = id
                .ok()
                .and_then(|id| self.cluster.leadership.live_claim(&id, at.partition))
            {
                let (indexes, positions) = by_leader.entry(leader.node).or_default();
                indexes.push(index);
                positions.push(at);
            }
        }
        let asked = by_leader
            .into_iter()
            .map(|(leader, (indexes, positions))| async move {
                let request = api::ListRecordTimestampsRequest { positions };
                let answer = if leader == self.cluster.node_id() {
                    self.list_record_timestamps(request).await.ok()?
                } else {
                    self.cluster
                        .query(leader, request, QUERY_TIMEOUT)
                        .await
                        .ok()?
                };
                let renumbered = answer.timestamps.into_iter().filter_map(move |found| {
                    let position = *indexes.get(found.position as usize)?;
                    Some(api::RecordTimestamp { position, ..found })
                });
                Some(renumbered)
            });
        let answers = join_all(asked).await.into_iter().flatten();
        api::ListRecordTimestampsResponse {
            timestamps: answers.flatten().collect(),
        }
    }

    /// A partition as this broker knows it; with lags and its end if it leads.
    fn describe(&self, view: &ClusterState, topic: &Topic, index: i32) -> api::Partition {
        let node = |disk: &u64| view.node_of(*disk).unwrap_or(-1);
        let claim = self.cluster.leaders.get(&topic.id, index);
        let mut shown = api::Partition {
            topic: topic.name.clone(),
            partition: index,
            epoch: -1,
            target: topic.target(index).cloned().unwrap_or_default(),
            before: topic.moves.get(&index).cloned().unwrap_or_default(),
            forced_recoveries: topic.recent_recoveries(index),
            ..api::Partition::default()
        };
        if let Some(claim) = claim {
            shown.leader = Some(claim.node);
            shown.epoch = epoch_of(claim.term, topic.epochs_after).into();
            shown.voters = claim.voters.iter().map(node).collect();
            shown.learners = claim.learners.iter().map(node).collect();
            shown.in_sync = claim.in_sync.iter().map(node).collect();
        }
        let here = self.registry.get(&topic.id, index);
        if let Some(partition) = here.filter(|p| p.leadership().serving) {
            let members = partition.raft().members();
            let all = members.voters.iter().chain(&members.learners);
            let me = self.cluster.disk();
            let lag = |disk: &u64| if *disk == me { 0 } else { members.lag(*disk) };
            let lags = all.map(|disk| api::ReplicaLag {
                node_id: node(disk),
                entries: lag(disk),
            });
            shown.lags = lags.collect();
            shown.leader = Some(self.cluster.node_id());
            shown.epoch = i64::from(partition.leadership().epoch);
            shown.voters = members.voters.iter().map(node).collect();
            shown.learners = members.learners.iter().map(node).collect();
            shown.high_watermark = Some(partition.offsets().high_watermark);
        }
        shown
    }
}
