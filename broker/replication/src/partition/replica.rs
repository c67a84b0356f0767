//! The replica on this broker's disk: its log and its Raft group, shared by the lease, the reader, the writer and the cleaner.

use super::blockage::Blockages;
use super::state::{CommitProgress, LOG_START, PartitionState};
use crate::config::topic::TopicConfig;
use crate::raft::{DiskId, Proposal, ProposeError, RaftGroup, Role};
use bytes::Bytes;
use logd_storage::{Disk, Log};
use parking_lot::RwLock;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Who leads, in Kafka's terms.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Leadership {
    /// The leader's node id, if known.
    pub leader: Option<i32>,
    /// The broker that is expected to lead next.
    pub expected: Option<i32>,
    pub term: u64,
    /// The leader epoch that clients see for this term.
    pub epoch: i32,
    /// This replica leads, and has applied everything that earlier terms committed.
    pub serving: bool,
}

impl Leadership {
    pub fn of(role: Role, epochs_after: i32, node_of: impl Fn(DiskId) -> Option<i32>) -> Self {
        Self {
            leader: role.leader.and_then(&node_of),
            expected: role.expected.and_then(&node_of),
            term: role.term,
            epoch: epoch_of(role.term, epochs_after),
            serving: role.serving,
        }
    }

    /// The leader and the leader epoch that the broker `me` reports to clients.
    ///
    /// During a transfer the old leader names its successor, with the next epoch: a transfer always ends the term. With
    /// the current epoch, clients would alternate between this response and those of other brokers, and librdkafka can
    /// then keep fetching from the old leader for good.
    pub fn announced(&self, me: i32) -> (Option<i32>, i32) {
        match self.expected {
            Some(next) if self.leader == Some(me) && next != me => {
                (Some(next), self.epoch.saturating_add(1))
            }
            expected => (self.leader.or(expected), self.epoch),
        }
    }
}

/// The offsets that clients see.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogOffsets {
    pub log_start: i64,
    /// First offset that is not committed.
    pub high_watermark: i64,
    /// First offset of an open transaction, or the high watermark.
    pub last_stable: i64,
    pub log_end: i64,
}

/// What the metadata says about a mirror topic. The log's own record of the mirror's end overrides it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MirrorPhase {
    ReadOnly,
    /// Producers get a retriable error, because the promotion is near.
    Prepared,
    Promoted,
}

/// Which broker a disk belongs to, if any.
pub type NodeOf = Arc<dyn Fn(DiskId) -> Option<i32> + Send + Sync>;

pub(super) struct LocalReplica {
    pub topic: String,
    pub index: i32,
    /// This replica's id in the Raft group.
    pub id: DiskId,
    /// The index that it had acknowledged before it lost entries; 0 if it lost none.
    pub floor: AtomicU64,
    pub epochs_after: i32,
    pub node_of: NodeOf,
    pub config: RwLock<Arc<TopicConfig>>,
    /// `None` if the topic never was a mirror.
    pub mirror: RwLock<Option<MirrorPhase>>,
    pub blockages: Blockages,
    pub disk: Disk,
    pub log: Log,
    pub raft: RaftGroup<PartitionState>,
    pub progress: Arc<CommitProgress>,
}

impl LocalReplica {
    pub fn config(&self) -> Arc<TopicConfig> {
        self.config.read().clone()
    }

    pub fn epoch_of(&self, term: u64) -> i32 {
        epoch_of(term, self.epochs_after)
    }

    pub fn leadership(&self) -> Leadership {
        Leadership::of(self.raft.role(), self.epochs_after, &*self.node_of)
    }

    pub fn offsets(&self) -> LogOffsets {
        let (log_start, high_watermark, last_stable) = self.progress.offsets();
        let log_end = self.log.bounds().end_offset.max(high_watermark);
        LogOffsets {
            log_start,
            high_watermark,
            last_stable,
            log_end,
        }
    }

    /// Whether the partition is a mirror that has not ended: all its records come from another
    /// cluster.
    pub fn is_mirroring(&self) -> bool {
        self.mirror.read().is_some() && self.progress.mirror_end().is_none()
    }

    pub fn floor(&self) -> u64 {
        self.floor.load(Ordering::Acquire)
    }

    pub fn misses_entries(&self) -> bool {
        self.floor() > 0 && !self.raft.may_vote()
    }

    /// Moves the log start offset on all replicas.
    pub async fn move_log_start(&self, start: i64) -> Result<(), ProposeError> {
        let payload = Bytes::copy_from_slice(&start.to_be_bytes());
        let proposal = Proposal::control(LOG_START, payload);
        self.raft.propose_and_wait(proposal).await.map(drop)
    }
}

/// Kafka's leader epoch is the Raft term plus the topic's epoch offset. The term rises by one per
/// election, so it does not reach 2^31.
pub fn epoch_of(term: u64, epochs_after: i32) -> i32 {
    let term = i32::try_from(term).unwrap_or(i32::MAX);
    term.saturating_add(epochs_after)
}
