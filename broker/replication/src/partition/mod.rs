//! A partition as its users see it: append, read, look up, wait.
//!
//! Promise: an append resolves with an offset only when its batch is durable on a majority and
//! applied; a read never returns what is not committed. Appends by one caller keep their order.
//! Not here: topics' names in requests, error codes, and how entries become durable.

mod admission;
mod append;
mod append_error;
mod batches;
mod committed;
mod compaction;
mod cursor;
#[cfg(test)]
mod damage_tests;
mod delete_records;
mod ending;
mod fates;
mod fenced;
mod in_sync;
mod joining;
#[cfg(test)]
mod joining_tests;
mod lease;
mod line;
mod lookup;
mod marker_index;
#[cfg(test)]
mod ordering_tests;
mod pairing;
mod producers;
mod read;
mod registry;
mod replica;
mod retention;
mod rounds;
mod scrub;
mod sent_back;
mod single_copy;
mod stall;
mod takeover_grace;
#[cfg(test)]
mod tests;
mod timestamps;
mod transactions;
#[cfg(test)]
mod transactions_tests;
#[cfg(test)]
mod trio_tests;
mod unnumbered;
mod write_activity;
mod write_meter;

pub use append::{AppendError, Appended, Appending, Client, ValidBatch};
pub use batches::RecordBatches;
pub use compaction::{
    GarbageError, GarbageSurvey, IsGarbage, Settings as CompactionSettings, keep as keep_compacted,
};
pub use cursor::{ReplayCursor, ReplayCursors, StandbyState};
pub use delete_records::DeleteRecordsError;
pub use ending::{Decision, Ending, decide as decide_ending};
pub use fenced::WriteClass;
pub use joining::{Ask, InTransaction, NotPart};
pub use lookup::{TimeOffset, TimeQuery};
pub use pairing::Pairing;
pub use producers::ActiveProducer;
pub use read::{ReadError, ReadFrom, ReadOutcome, ReadRequest, ServedBy};
pub use registry::Registry;
pub use replica::{Clock, Expiration, Open};
pub use retention::keep as keep_retention;
pub use rounds::Rounds;
pub use scrub::keep as keep_scrubbed;
pub use stall::WriteProgress;
pub use timestamps::{LogPosition, record_timestamps};
pub use transactions::Writer;
pub use write_meter::{WriteMeter, WriteRate};

use crate::config::topic::{TopicConfig, TopicDefaults};
use crate::metrics::{self, TopicTraffic};
use crate::raft::{
    DiskId, Group, GroupSpec, Links, Members, OnRole, OpenError, Outlook, ProposeError, Role,
    Timers,
};
use append::Queue;
use bytes::Bytes;
use line::Lines;
use logd_proto::Uuid;
use logd_proto::record_batch::{HEADER_BYTES, patched_header};
use logd_storage::{Disk, Log, LogKey};
use marker_index::MarkerIndex;
use parking_lot::RwLock;
use replica::{Progress, Replica};
use sent_back::SentBack;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use takeover_grace::TakeoverGrace;
use tokio::sync::{Mutex, watch};
use unnumbered::Unnumbered;
use write_activity::WriteActivity;

/// Who leads, in Kafka's terms.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Leadership {
    /// The leader's node id, if known.
    pub leader: Option<i32>,
    /// Who will lead next, as far as can be foreseen.
    pub expected: Option<i32>,
    pub term: u64,
    /// What clients are told of the term.
    pub epoch: i32,
    /// We lead, and everything committed before us is applied.
    pub serving: bool,
}

impl Leadership {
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

/// The one internal topic that holds users' data, which must not fill a follower's disk reserve.
pub const OBJECT_DATA_TOPIC: &str = "__object_data";

/// How long a leader that hands over waits for what is in flight.
const SETTLE_PATIENCE: std::time::Duration = std::time::Duration::from_secs(1);

/// The offsets that clients see.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Offsets {
    pub log_start: i64,
    /// First offset that is not committed.
    pub high_watermark: i64,
    /// First offset of an open transaction, or the high watermark.
    pub last_stable: i64,
    pub log_end: i64,
}

/// Where an epoch ends (KIP-101).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EpochEnd {
    pub epoch: i32,
    pub end_offset: i64,
}

/// Rises whenever a voter may have voted for another leader without our knowing.
pub type Lapses = Arc<dyn Fn() -> u64 + Send + Sync>;

/// Which broker a disk belongs to, if any.
pub type NodeOf = Arc<dyn Fn(DiskId) -> Option<i32> + Send + Sync>;

/// Whether a disk's broker has heard this one a moment ago, and so votes for no other leader.
pub type HeardBy = Arc<dyn Fn(DiskId) -> bool + Send + Sync>;

/// What opening a partition needs.
pub struct Spec {
    pub topic_id: Uuid,
    pub topic: String,
    pub index: i32,
    pub replica: DiskId,
    /// Which broker a disk belongs to.
    pub node_of: NodeOf,
    /// The group's first voters.
    pub founders: BTreeSet<DiskId>,
    /// Whether it is this replica that founds the group.
    pub founds: bool,
    /// The replica votes once it holds this index again: it acknowledged it before it was damaged. 0 for none.
    pub floor: u64,
    /// How often the partition was recovered by force.
    pub generation: u32,
    /// The term of the last forced recovery or failover; 0 if there was none.
    pub begins: u64,
    /// The leader epochs of this topic are above this one.
    pub epochs_after: i32,
    /// The broker's own records, which a full disk must still take.
    pub internal: bool,
    /// Whether a voter has heard this broker a moment ago.
    pub heard_by: HeardBy,
    /// Whether a voter has heard it a little earlier: a broker that is only busy is heard again
    /// soon.
    pub heard_lately_by: HeardBy,
    pub lapses: Lapses,
    pub timers: Timers,
    pub links: Links,
    pub on_role: OnRole,
    pub config: Arc<TopicConfig>,
    /// How long a silent producer is remembered, now.
    pub producer_expiration_ms: Expiration,
    pub clock: Clock,
}

pub struct Partition {
    topic_id: Uuid,
    topic: String,
    index: i32,
    replica: DiskId,
    founders: BTreeSet<DiskId>,
    floor: AtomicU64,
    generation: u32,
    epochs_after: i32,
    node_of: NodeOf,
    heard_by: HeardBy,
    heard_lately_by: HeardBy,
    lapses: Lapses,
    /// The term and the count of lapses at which a majority last confirmed this leader.
    confirmed: Arc<parking_lot::Mutex<Option<(i32, u64)>>>,
    activity: Arc<WriteActivity>,
    config: RwLock<Arc<TopicConfig>>,
    /// Caps `min.insync.replicas`; `usize::MAX` until the metadata has supplied it.
    replication_factor: AtomicUsize,
    disk: Disk,
    log: Log,
    group: Group<Replica>,
    progress: Arc<Progress>,
    queue: Arc<Mutex<Queue>>,
    lines: Arc<Lines>,
    sent_back: SentBack,
    takeover_grace: Arc<TakeoverGrace>,
    pairing: parking_lot::Mutex<Pairing>,
    single_copy_forbidden: AtomicBool,
    unnumbered: Unnumbered,
    marker_index: parking_lot::Mutex<MarkerIndex>,
    rounds: parking_lot::Mutex<Rounds>,
    traffic: Arc<TopicTraffic>,
}

impl std::fmt::Debug for Partition {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Partition")
            .field("topic", &self.topic)
            .field("index", &self.index)
            .field("leadership", &self.leadership())
            .finish()
    }
}

impl Partition {
    /// Opens the replica on this broker's disk, creating it if it is new.
    ///
    /// # Errors
    /// If its files are fenced, or its group does not start.
    pub async fn open(spec: Spec, disk: Disk, log: Log) -> Result<Arc<Self>, OpenError> {
        log.set_options(spec.config.log_options());
        let lines = Lines::new();
        let progress = Progress::new(lines.clone());
        let (woken, told) = (lines.clone(), spec.on_role);
        let replica = Replica::new(
            log.clone(),
            progress.clone(),
            spec.clock,
            spec.producer_expiration_ms,
        );
        let epochs_after = spec.epochs_after;
        let takeover_grace = Arc::new(TakeoverGrace::new(log.bounds().end_offset));
        let observer = takeover_grace.clone();
        let activity = Arc::new(WriteActivity::new(spec.topic_id, spec.index));
        let active = activity.clone();
        let group = GroupSpec {
            name: format!("{}-{}", spec.topic, spec.index),
            replica: spec.replica,
            founders: (spec.founds && spec.floor == 0).then(|| spec.founders.clone()),
            stamp: Arc::new(move |batch, base_offset, term| {
                stamp_batch(batch, base_offset, epoch_of(term, epochs_after))
            }),
            timers: spec.timers,
            floor: spec.floor,
            generation: spec.generation,
            begins: spec.begins,
            client_data: !spec.internal,
            links: spec.links,
            on_role: Arc::new(move |role| {
                observer.observe(spec.replica, role, tokio::time::Instant::now());
                told(role);
                woken.wake();
                active.mark();
            }),
        };
        let group = Group::open(group, log.clone(), replica).await?;
        Ok(Arc::new(Self {
            traffic: metrics::topic_traffic(&spec.topic),
            topic_id: spec.topic_id,
            topic: spec.topic,
            index: spec.index,
            replica: spec.replica,
            founders: spec.founders,
            floor: AtomicU64::new(spec.floor),
            generation: spec.generation,
            epochs_after,
            node_of: spec.node_of,
            heard_by: spec.heard_by,
            heard_lately_by: spec.heard_lately_by,
            lapses: spec.lapses,
            confirmed: Arc::default(),
            activity,
            config: RwLock::new(spec.config),
            replication_factor: AtomicUsize::new(usize::MAX),
            disk,
            log,
            group,
            progress,
            queue: Arc::default(),
            lines,
            sent_back: SentBack::default(),
            takeover_grace,
            pairing: parking_lot::Mutex::default(),
            single_copy_forbidden: AtomicBool::new(false),
            unnumbered: Unnumbered::default(),
            marker_index: parking_lot::Mutex::default(),
            rounds: parking_lot::Mutex::default(),
        }))
    }

    pub fn topic_id(&self) -> Uuid {
        self.topic_id
    }

    pub fn topic(&self) -> &str {
        &self.topic
    }

    pub fn index(&self) -> i32 {
        self.index
    }

    pub fn config(&self) -> Arc<TopicConfig> {
        self.config.read().clone()
    }

    /// Applies the topic's own settings, and the broker's defaults for the others. False if nothing
    /// changes. Data that is already written stays as it is.
    pub fn reconfigure(&self, wanted: &TopicConfig, defaults: &TopicDefaults) -> bool {
        let now = self.config();
        let other = !now.asks_as(wanted) || now.defaults() != defaults;
        if other {
            let next = Arc::new(wanted.over(defaults));
            self.log.set_options(next.log_options());
            *self.config.write() = next;
        }
        other
    }

    fn epoch_of(&self, term: u64) -> i32 {
        epoch_of(term, self.epochs_after)
    }

    pub fn leadership(&self) -> Leadership {
        let Role {
            term,
            leader,
            expected,
            serving,
        } = self.group.role();
        Leadership {
            leader: leader.and_then(|l| (self.node_of)(l)),
            expected: expected.and_then(|l| (self.node_of)(l)),
            term,
            epoch: self.epoch_of(term),
            serving,
        }
    }

    /// The group's members, and how far followers are if this replica leads.
    pub fn members(&self) -> Members {
        self.group.members()
    }

    /// Adds a learner: a disk that is written to, but does not vote.
    ///
    /// # Errors
    /// If this replica does not lead, or another change is under way.
    pub async fn add_learner(&self, disk: DiskId) -> Result<(), ProposeError> {
        self.group.add_learner(disk).await
    }

    /// Makes these disks the voters.
    ///
    /// # Errors
    /// As [`Partition::add_learner`].
    pub async fn set_voters(&self, voters: BTreeSet<DiskId>) -> Result<(), ProposeError> {
        let _no_transfer_meanwhile = self.queue.lock().await;
        // openraft refuses proposals until a majority of the new voters has responded in this term. One that it
        // refused just before would leave a gap before the producer's next batch.
        let matched = self.members().matched;
        let has_responded = |v: &&DiskId| **v == self.replica || matched.get(v) > Some(&0);
        if 2 * voters.iter().filter(has_responded).count() <= voters.len() {
            let why = "no majority of the new voters has responded to this leader";
            return Err(ProposeError::ChangeRefused(why.into()));
        }
        self.group.set_voters(voters).await
    }

    /// Removes a learner: it is not written to any more.
    ///
    /// # Errors
    /// As [`Partition::add_learner`].
    pub async fn remove_learner(&self, disk: DiskId) -> Result<(), ProposeError> {
        self.group.remove_learner(disk).await
    }

    /// What this replica can say about the group's leadership. One whose standby is loading reports
    /// itself as fresh, so that a failover prefers any other replica with an equally long log.
    pub fn outlook(&self) -> Outlook {
        let mut outlook = self.group.outlook();
        outlook.fresh |= self.standby_state() == StandbyState::Loading;
        outlook
    }

    /// A disk does not lead any more: it has restarted, or says so itself.
    pub fn abandoned_by(&self, leader: DiskId) {
        self.group.abandoned_by(leader);
    }

    /// A disk says itself that it leads a term: it restarted and was elected before we noticed
    /// either.
    pub fn leads_after_all(&self, leader: DiskId, term: u64) {
        self.group.leads_after_all(leader, term);
    }

    /// True if this replica is the group's only voter.
    pub fn is_alone(&self) -> bool {
        self.group.is_alone()
    }

    /// True if this disk is one of the group's first voters, and nobody has written to it yet.
    pub fn may_found(&self) -> bool {
        let bounds = self.log.bounds();
        self.floor.load(Ordering::Acquire) == 0
            && self.founders.contains(&self.replica)
            && bounds.last.is_none()
            && bounds.purged.is_none()
    }

    /// True if files of this replica are damaged.
    pub fn is_damaged(&self) -> bool {
        self.log.fenced().is_some()
    }

    /// True if it was refilled after damage, and holds everything that it had acknowledged.
    pub fn is_whole_again(&self) -> bool {
        self.floor.load(Ordering::Acquire) > 0 && self.group.may_vote()
    }

    /// Notes that this replica has acknowledged an index: it votes only while it holds it.
    pub fn raise_floor(&self, index: u64) {
        self.floor.fetch_max(index, Ordering::AcqRel);
        self.group.raise_floor(index);
    }

    /// True while it lacks what it had acknowledged before it was damaged.
    pub fn misses_entries(&self) -> bool {
        self.floor.load(Ordering::Acquire) > 0 && !self.group.may_vote()
    }

    /// Lets every member hear from this leader.
    ///
    /// # Errors
    /// If the group has stopped.
    pub async fn hail(&self) -> Result<(), ProposeError> {
        self.group.hail().await
    }

    /// How often the partition had been recovered by force when this replica was opened.
    pub fn generation(&self) -> u32 {
        self.generation
    }

    /// The voters; two sets while they change: an election takes a majority of each.
    pub fn electorates(&self) -> Vec<BTreeSet<DiskId>> {
        self.group.electorates()
    }

    /// The voters that the group is founded with.
    pub fn founders(&self) -> &BTreeSet<DiskId> {
        &self.founders
    }

    pub fn key(&self) -> LogKey {
        self.log.key()
    }

    /// Founds the group in place of its founder, which is gone.
    ///
    /// # Errors
    /// If it is founded already, or the group has stopped.
    pub async fn found_late(&self) -> Result<(), ProposeError> {
        self.group.found_late(self.founders.clone()).await
    }

    /// Asks for the votes of a group that has no leader any more.
    ///
    /// # Errors
    /// If somebody was elected meanwhile, or the group has stopped.
    pub async fn take_over(&self) -> Result<(), ProposeError> {
        self.group.take_over().await
    }

    /// Hands leadership to the most up-to-date voter of those that pass. Batches in flight are
    /// committed first, and new ones wait meanwhile, so no client sees a failure.
    ///
    /// # Errors
    /// If there is none, or it does not take over.
    pub async fn hand_over(&self, passes: impl Fn(DiskId) -> bool) -> Result<(), ProposeError> {
        self.hand_over_in_order(&[], passes).await
    }

    /// As [`Partition::hand_over`], preferring the earliest of `order` among voters with equal logs.
    ///
    /// # Errors
    /// As [`Partition::hand_over`].
    pub async fn hand_over_in_order(
        &self,
        order: &[DiskId],
        passes: impl Fn(DiskId) -> bool,
    ) -> Result<(), ProposeError> {
        let _nobody_appends = self.queue.lock().await;
        self.settled(SETTLE_PATIENCE).await;
        match self.group.heir_in_order(order, passes).await {
            Some(heir) => self.group.hand_over(heir).await,
            None => Err(ProposeError::ChangeRefused(
                "no other voter is reachable, in sync and has free disk space".into(),
            )),
        }
    }

    /// Waits until everything that the log holds now is committed; false if that takes longer.
    pub async fn settled(&self, patience: std::time::Duration) -> bool {
        let end = self.offsets().log_end;
        let mut progress = self.progress();
        let there = progress.wait_for(|high_watermark| *high_watermark >= end);
        matches!(tokio::time::timeout(patience, there).await, Ok(Ok(_)))
    }

    /// Waits until somebody leads, as far as is known here.
    pub async fn led(&self) {
        let mut changes = self.leadership_changes();
        loop {
            changes.mark_unchanged();
            if self.outlook().leader.is_some() || changes.changed().await.is_err() {
                return;
            }
        }
    }

    /// Wakes whenever [`Partition::leadership`] may have changed.
    pub fn leadership_changes(&self) -> watch::Receiver<()> {
        self.group.role_changes()
    }

    pub fn offsets(&self) -> Offsets {
        // Read in this order: none of them can then be seen ahead of the next.
        let log_start = self.progress.log_start();
        let high_watermark = self.progress.high_watermark();
        let first_open = self.progress.first_open().max(log_start);
        let log_end = self.log.bounds().end_offset.max(high_watermark);
        Offsets {
            log_start,
            high_watermark,
            last_stable: high_watermark.min(first_open),
            log_end,
        }
    }

    /// The high watermark, to wait on: it is published by the commit itself.
    pub fn progress(&self) -> watch::Receiver<i64> {
        self.progress.watch()
    }

    /// Counts what clients move in and out of the topic.
    pub fn traffic(&self) -> &Arc<TopicTraffic> {
        &self.traffic
    }

    pub fn write_meter(&self) -> &WriteMeter {
        &self.progress.write_meter
    }

    pub fn size_bytes(&self) -> u64 {
        self.log.size_bytes()
    }

    /// The idempotent producers that have written lately, by id, and their transactions.
    pub fn active_producers(&self) -> Vec<(ActiveProducer, Writer)> {
        self.group.with_owner(Replica::active)
    }

    /// The open transaction at which readers of committed data stand.
    pub fn first_open(&self) -> Option<Open> {
        match self.progress.first_open() {
            i64::MAX => None,
            _ => self.group.with_owner(Replica::first_open),
        }
    }

    pub fn producers(&self) -> usize {
        self.group.with_owner(|r| r.producers().len())
    }

    /// Why the partition stopped for good, if it did.
    pub fn failure(&self) -> Option<String> {
        self.group.failure()
    }

    /// Why the partition cannot be written, and perhaps not read, until somebody repairs it: its
    /// group has ended, or its files are damaged and no other replica can refill them.
    pub fn trouble(&self) -> Option<String> {
        let damage = || self.log.fenced().filter(|_| self.is_alone());
        let ended = self.failure();
        ended.or_else(|| damage().map(|damage| damage.to_string()))
    }

    /// Waits until this replica serves.
    ///
    /// # Errors
    /// When the deadline passes first.
    pub async fn serving(&self, deadline: std::time::Duration) -> Result<(), ProposeError> {
        self.group.serving(deadline).await.map(drop)
    }

    pub async fn close(&self) {
        self.group.close().await;
    }
}

/// Kafka's leader epoch is the Raft term, counted from where the epochs of the topic begin. Terms grow by one per election:
/// 2^31 of them do not happen.
pub fn epoch_of(term: u64, epochs_after: i32) -> i32 {
    let term = i32::try_from(term).unwrap_or(i32::MAX);
    term.saturating_add(epochs_after)
}

/// Patches base offset and leader epoch into a copy of the header; both lie outside the batch's CRC,
/// so the records behind it need no copy.
fn stamp_batch(batch: &Bytes, base_offset: i64, epoch: i32) -> (Bytes, Bytes) {
    match patched_header(batch, base_offset, epoch) {
        Some(head) => (Bytes::from_owner(head), batch.slice(HEADER_BYTES..)),
        // Shorter than a header: validation lets none through, and applying it will stop the group.
        None => (Bytes::new(), batch.clone()),
    }
}
