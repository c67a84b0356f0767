//! Aborts hanging transactions: those that are open in a partition and unknown to every coordinator,
//! because a forced recovery lost their marker or their transactional id was deleted.
//!
//! Promise: a transaction is aborted only after every shard of the cluster was searched for it.
//! Not here: transaction timeouts (`shard`).

use crate::coordinator::TransactionCoordinator;
use futures_util::future::join_all;
use logd_base::metrics;
use logd_proto::rpc::peer::envelope::Body;
use logd_proto::rpc::peer::{AskProducer, ProducerSought};
use logd_replication::partition::{MarkerRequest, OpenTransaction, Partition};
use logd_replication::raft::DiskId;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Coordinators are searched for a transaction once it has been open for this long.
const SEARCH_AFTER: Duration = Duration::from_secs(60);

/// The pause after a search that found the transaction. Each search visits every transactional id.
const SEARCH_INTERVAL: Duration = Duration::from_secs(120);

const SEARCH_TIMEOUT: Duration = Duration::from_secs(5);

/// The transaction at a partition's last stable offset: topic, partition, producer id, first offset.
type OpenTxnKey = (logd_proto::Uuid, i32, i64, i64);

#[derive(Debug, Clone, Copy)]
struct OpenTxnTimes {
    begun: Instant,
    search_at: Instant,
}

/// How long each transaction has held back a last stable offset.
#[derive(Debug, Default)]
struct OpenTxnAges(HashMap<OpenTxnKey, OpenTxnTimes>);

impl OpenTxnAges {
    /// Returns the age of each of these transactions, and forgets all others.
    fn update(&mut self, now: Instant, tracked: &[OpenTxnKey]) -> Vec<Duration> {
        let mut since = HashMap::with_capacity(tracked.len());
        let lasted = tracked.iter().map(|key| {
            let new = OpenTxnTimes {
                begun: now,
                search_at: now + SEARCH_AFTER,
            };
            let there = self.0.get(key).copied().unwrap_or(new);
            since.insert(*key, there);
            now - there.begun
        });
        let lasted = lasted.collect();
        self.0 = since;
        lasted
    }

    /// Whether a search for the transaction is due.
    fn is_due(&self, now: Instant, key: &OpenTxnKey) -> bool {
        let since = self.0.get(key);
        since.is_some_and(|since| since.search_at <= now)
    }

    /// A coordinator knows its transaction.
    fn postpone(&mut self, now: Instant, key: &OpenTxnKey) {
        if let Some(since) = self.0.get_mut(key) {
            since.search_at = now + SEARCH_INTERVAL;
        }
    }
}

/// What all brokers together say about a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SearchResult {
    Known,
    Orphan,
    /// Some shards could not be searched.
    Unclear,
}

/// `partitions`: of `__transaction_state`.
fn found(answers: &[&ProducerSought], partitions: usize) -> SearchResult {
    let looked_at = answers.iter().flat_map(|sought| &sought.looked_at);
    let looked_at: BTreeSet<&u32> = looked_at.collect();
    if answers.iter().any(|sought| sought.found) {
        SearchResult::Known
    } else if looked_at.len() >= partitions {
        SearchResult::Orphan
    } else {
        SearchResult::Unclear
    }
}

/// How a transaction is aborted, if it is still open. Its end may have come while all ids were looked at, and groups would
/// take this for the end of the next one: they do not know where a transaction began.
fn abort_marker(
    partition: &Partition,
    open: &OpenTransaction,
    now_ms: i64,
) -> Option<MarkerRequest> {
    let is_open = partition.first_open().as_ref() == Some(open);
    is_open.then(|| open.abort(now_ms))
}

impl TransactionCoordinator {
    /// Checks the partitions that this broker leads, until the future is dropped.
    pub async fn abort_orphans(self: Arc<Self>) {
        let mut tracked = OpenTxnAges::default();
        loop {
            sleep(self.host.registry().scan_interval(CHECK_INTERVAL)).await;
            let mut led = self.host.registry().all();
            led.retain(|partition| partition.leadership().serving);
            // A promoted mirror may have had no leader until its link was deleted. Other mirrors refuse at once.
            let mirrors = led.iter().filter(|p| !p.mirror().is_writable());
            join_all(mirrors.map(|p| p.mirror().finish())).await;
            // A mirror's transactions have their coordinators in the source.
            let led = led.into_iter().filter(|p| !p.mirror().is_mirroring());
            let open = led.filter_map(|partition| {
                let open = partition.first_open()?;
                let (topic, index) = (partition.topic_id(), partition.index());
                let key: OpenTxnKey = (topic, index, open.producer_id, open.first_offset);
                Some((key, partition, open))
            });
            let mut open: Vec<(OpenTxnKey, Arc<Partition>, OpenTransaction)> = open.collect();
            let all: Vec<OpenTxnKey> = open.iter().map(|(key, ..)| *key).collect();
            let now = Instant::now();
            let lasted = tracked.update(now, &all);
            metrics::set_transaction_open(lasted.into_iter().max().unwrap_or_default());
            open.retain(|(key, ..)| tracked.is_due(now, key));
            let sought = open.iter().map(|(_, partition, open)| AskProducer {
                producer_id: open.producer_id,
                topic: partition.topic().into(),
                partition: partition.index(),
            });
            let found = self.search_cluster(&sought.collect::<Vec<_>>()).await;
            for ((key, partition, open), found) in open.iter().zip(found) {
                match found {
                    SearchResult::Known => tracked.postpone(Instant::now(), key),
                    SearchResult::Orphan => self.abort(partition, open).await,
                    SearchResult::Unclear => {}
                }
            }
        }
    }

    /// Searches all coordinators of the cluster for each transaction.
    async fn search_cluster(&self, requests: &[AskProducer]) -> Vec<SearchResult> {
        let brokers = self.host.brokers().into_iter();
        let responses = join_all(brokers.map(|disk| self.search_broker(disk, requests))).await;
        let partitions = self
            .service
            .topic()
            .map_or(0, |topic| topic.partitions as usize);
        let about = |n| {
            responses
                .iter()
                .filter_map(move |of_broker| of_broker.get(n))
        };
        let all = (0..requests.len()).map(|n| found(&about(n).collect::<Vec<_>>(), partitions));
        all.collect()
    }

    /// Stops at the first request that fails, as the others would wait just as long.
    async fn search_broker(&self, disk: DiskId, requests: &[AskProducer]) -> Vec<ProducerSought> {
        let mut responses = Vec::with_capacity(requests.len());
        for request in requests {
            if disk == self.host.disk() {
                responses.push(self.find_producer(request).await);
                continue;
            }
            let request = Body::AskProducer(request.clone());
            match self.host.call_peer(disk, request, SEARCH_TIMEOUT).await {
                Ok(Body::ProducerSought(response)) => responses.push(response),
                _ => break,
            }
        }
        responses
    }

    async fn abort(&self, partition: &Arc<Partition>, open: &OpenTransaction) {
        let Some(ending) = abort_marker(partition, open, (self.markers.clock)()) else {
            return;
        };
        let (topic, index) = (partition.topic(), partition.index());
        let term = partition.leadership().term;
        let ended = self.markers.write_local(partition, ending, term).await;
        let (producer, offset) = (open.producer_id, open.first_offset);
        if ended {
            tracing::warn!(
                topic,
                partition = index,
                producer,
                offset,
                "a transaction that no coordinator knows is aborted"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use logd_proto::record_batch::{BatchBuilder, BatchHeader, Marker};
    use logd_replication::partition::ValidBatch;

    #[tokio::test]
    async fn a_transaction_that_ended_while_it_was_looked_for_is_not_taken_for_the_next_one() {
        let (_dir, partition) = logd_replication::test_support::open().await;
        let offsets = || {
            let batch = BatchBuilder::new().producer(7, 0, -1);
            let mut batch = batch.transactional();
            batch.push(0, Some(b"k"), None, &[]).unwrap();
            batch.build().unwrap()
        };
        let marker = Marker {
            commits: true,
            coordinator_epoch: 1,
        };
        let marker = marker.batch((7, 0), 0).unwrap();
        let mut looked_for = None;
        for bytes in [offsets(), marker, offsets()] {
            let header = BatchHeader::parse(&bytes).unwrap();
            let appending = partition
                .writer()
                .append(ValidBatch { bytes, header })
                .await;
            appending.unwrap().await.unwrap();
            let first = *looked_for.get_or_insert_with(|| partition.first_open().unwrap());
            let ending = abort_marker(&partition, &first, 0);
            assert_eq!(ending.is_some(), partition.offsets().high_watermark == 1);
        }
    }

    #[tokio::test]
    async fn each_transaction_has_its_own_age() {
        let (mut tracked, begun) = (OpenTxnAges::default(), Instant::now());
        let topic = logd_proto::Uuid::from_bytes([1; 16]);
        let (one, other) = ((topic, 0, 7, 10), (topic, 0, 7, 20));
        let second = Duration::from_secs(1);
        assert_eq!(tracked.update(begun, &[one]), [Duration::ZERO]);
        assert_eq!(tracked.update(begun + second, &[one]), [second]);
        let now = begun + 2 * second;
        assert_eq!(tracked.update(now, &[other]), [Duration::ZERO]);
        assert_eq!(
            tracked.update(now + second, &[one, other]),
            [Duration::ZERO, second]
        );
    }

    #[tokio::test]
    async fn a_transaction_that_is_known_is_left_in_peace_for_a_while() {
        let (mut tracked, begun) = (OpenTxnAges::default(), Instant::now());
        let key = (logd_proto::Uuid::from_bytes([1; 16]), 0, 7, 10);
        tracked.update(begun, &[key]);
        let due = |tracked: &OpenTxnAges, after| tracked.is_due(begun + after, &key);
        assert!(!due(&tracked, SEARCH_AFTER / 2) && due(&tracked, SEARCH_AFTER));
        tracked.postpone(begun + SEARCH_AFTER, &key);
        tracked.update(begun + SEARCH_AFTER, &[key]);
        assert!(!due(&tracked, SEARCH_INTERVAL));
        assert!(due(&tracked, SEARCH_AFTER + SEARCH_INTERVAL));
    }

    #[test]
    fn only_what_all_ids_do_not_have_is_an_orphan() {
        let answer = |found, looked_at: &[u32]| ProducerSought {
            found,
            looked_at: looked_at.to_vec(),
        };
        let (one, other) = (answer(false, &[0, 1]), answer(false, &[1, 2]));
        assert_eq!(found(&[&one, &other], 3), SearchResult::Orphan);
        assert_eq!(found(&[&one], 3), SearchResult::Unclear);
        assert_eq!(found(&[&one, &answer(true, &[])], 3), SearchResult::Known);
    }
}
