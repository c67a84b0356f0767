//! Tests of what clients learn from fetch sessions, and of which sessions are evicted.

use super::cache::{CacheLimits, Privilege, SessionCache};
use super::session::{
    FetchSession, PartitionResult, RequestedPartition, Topic, TopicNaming, by_topic,
};
use super::sessions::{FetchContext, NO_SESSION, Sessions};
use bytes::Bytes;
use logd_proto::fetch::{
    EpochEnd, FetchPartition, FetchPartitionResponse, FetchRequest, FetchTopic, ForgottenTopic,
};
use logd_proto::{ErrorCode, StrBytes, Uuid};
use logd_replication::partition::{ReadConditions, ReadyQueue};
use proptest::prelude::*;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

const PARTITIONS: i32 = 6;
const AGE: Duration = Duration::from_secs(120);

fn topic() -> Topic {
    Topic::Name("orders".into())
}

fn partition(index: i32, fetch_offset: i64) -> FetchPartition {
    FetchPartition {
        partition: index,
        current_leader_epoch: -1,
        fetch_offset,
        last_fetched_epoch: -1,
        log_start_offset: -1,
        partition_max_bytes: 1 << 20,
    }
}

fn request(id: i32, epoch: i32, wants: Vec<FetchPartition>, forgets: Vec<i32>) -> FetchRequest {
    let (name, topic_id) = (StrBytes::from("orders"), Uuid::from_bytes([7; 16]));
    FetchRequest {
        replica_id: -1,
        max_wait_ms: 0,
        min_bytes: 1,
        max_bytes: 1 << 20,
        isolation_level: 0,
        session_id: id,
        session_epoch: epoch,
        topics: vec![FetchTopic {
            name: name.clone(),
            topic_id,
            partitions: wants,
        }],
        forgotten_topics: vec![ForgottenTopic {
            name,
            topic_id,
            partitions: forgets,
        }],
        rack_id: StrBytes::default(),
    }
}

fn read_result(index: i32, high_watermark: i64, bytes: usize) -> PartitionResult {
    PartitionResult {
        is_idle: false,
        topic: topic(),
        partition: FetchPartitionResponse {
            high_watermark,
            last_stable_offset: high_watermark,
            log_start_offset: 0,
            records: vec![Bytes::from(vec![0; bytes])],
            ..FetchPartitionResponse::failed(index, ErrorCode::None)
        },
    }
}

fn opened(count: i32) -> FetchSession {
    let requested: Vec<_> = (0..count)
        .map(|index| RequestedPartition {
            token: 0,
            topic: topic(),
            partition: partition(index, 0),
        })
        .collect();
    let results: Vec<_> = (0..count).map(|index| read_result(index, 0, 0)).collect();
    FetchSession::open(TopicNaming::Names, &requested, &results)
}

fn unchanged() -> ReadConditions {
    ReadConditions::default()
}

fn indexes(found: &[PartitionResult]) -> Vec<i32> {
    found.iter().map(|f| f.partition.partition).collect()
}

fn next_request(session: &mut FetchSession, epoch: i32) -> Vec<RequestedPartition> {
    let request = request(1, epoch, vec![], vec![]);
    session
        .advance(
            epoch,
            TopicNaming::Names,
            &request,
            (unchanged(), Instant::now()),
        )
        .unwrap()
}

#[test]
fn a_response_has_only_partitions_with_records_or_changes() {
    let mut session = opened(6);
    next_request(&mut session, 1);
    let mut results: Vec<_> = (0..6).map(|index| read_result(index, 0, 0)).collect();
    results[1].partition.high_watermark = 5;
    results[2].partition.log_start_offset = 3;
    results[3].partition.preferred_read_replica = 2;
    results[4].partition.diverging_epoch = Some(EpochEnd {
        epoch: 1,
        end_offset: 1,
    });
    results[5] = read_result(5, 0, 10);
    let updates = session.filter_results(1, results.clone()).unwrap();
    assert_eq!(indexes(&updates), [1, 2, 3, 4, 5]);
    // Offsets are reported once. An error or a preferred read replica is reported for as long as it
    // lasts.
    next_request(&mut session, 2);
    results[5] = read_result(5, 0, 0);
    let updates = session.filter_results(2, results).unwrap();
    assert_eq!(indexes(&updates), [3, 4]);
}

#[test]
fn a_partition_is_reported_again_when_its_error_ends() {
    let mut session = opened(2);
    let failed = PartitionResult {
        is_idle: false,
        topic: topic(),
        partition: FetchPartitionResponse::failed(1, ErrorCode::NotLeaderOrFollower),
    };
    for epoch in [1, 2] {
        next_request(&mut session, epoch);
        let updates = session.filter_results(epoch, vec![read_result(0, 0, 0), failed.clone()]);
        assert_eq!(indexes(&updates.unwrap()), [1], "an error is always told");
    }
    next_request(&mut session, 3);
    let updates = session.filter_results(3, vec![read_result(0, 0, 0), read_result(1, 0, 0)]);
    assert_eq!(
        indexes(&updates.unwrap()),
        [1],
        "with the same high watermark"
    );
    next_request(&mut session, 4);
    let updates = session.filter_results(4, vec![read_result(0, 0, 0), read_result(1, 0, 0)]);
    assert!(updates.unwrap().is_empty());
}

#[test]
fn requests_of_a_session_come_in_their_order_or_are_refused() {
    let mut session = opened(1);
    let ask = |session: &mut FetchSession, epoch| {
        let request = request(1, epoch, vec![], vec![]);
        session.advance(
            epoch,
            TopicNaming::Names,
            &request,
            (unchanged(), Instant::now()),
        )
    };
    assert_eq!(
        ask(&mut session, 2),
        Err(ErrorCode::InvalidFetchSessionEpoch)
    );
    assert!(ask(&mut session, 1).is_ok());
    assert_eq!(
        ask(&mut session, 1),
        Err(ErrorCode::InvalidFetchSessionEpoch),
        "a request sent again"
    );
    assert!(ask(&mut session, 2).is_ok());
    // The first request's response is late, and its client has moved on.
    let late = session.filter_results(1, vec![read_result(0, 1, 1)]);
    assert_eq!(late, Err(ErrorCode::InvalidFetchSessionEpoch));
    assert!(
        session
            .filter_results(2, vec![read_result(0, 1, 1)])
            .is_ok()
    );
}

#[test]
fn epochs_go_round_without_the_one_that_opens_a_session() {
    let mut session = opened(1);
    session.set_epoch(i32::MAX);
    next_request(&mut session, i32::MAX);
    next_request(&mut session, 1);
}

#[test]
fn a_session_that_mixes_names_and_ids_is_refused() {
    let mut session = opened(1);
    let by_id = session.advance(
        1,
        TopicNaming::Ids,
        &request(1, 1, vec![], vec![]),
        (unchanged(), Instant::now()),
    );
    assert_eq!(by_id, Err(ErrorCode::FetchSessionTopicIdError));
    assert!(
        !next_request(&mut session, 1).is_empty(),
        "the session has not changed"
    );
}

#[test]
fn partitions_that_gave_records_go_to_the_end_so_that_none_starves() {
    let mut session = opened(PARTITIONS);
    let mut served = Vec::new();
    for epoch in 1..=2 * PARTITIONS {
        let order = next_request(&mut session, epoch);
        // Every partition has records, and a response has space for only one partition's.
        let first = order[0].partition.partition;
        let results = order.iter().map(|w| {
            let index = w.partition.partition;
            read_result(index, 100, if index == first { 10 } else { 0 })
        });
        session.filter_results(epoch, results.collect()).unwrap();
        served.push(first);
    }
    assert_eq!(served, [0, 1, 2, 3, 4, 5, 0, 1, 2, 3, 4, 5]);
}

#[test]
fn forgotten_partitions_are_read_no_more_and_new_ones_come_last() {
    let mut session = opened(3);
    let request = request(1, 1, vec![partition(9, 4), partition(2, 8)], vec![0]);
    let order = session
        .advance(
            1,
            TopicNaming::Names,
            &request,
            (unchanged(), Instant::now()),
        )
        .unwrap();
    let order: Vec<_> = order
        .iter()
        .map(|w| (w.partition.partition, w.partition.fetch_offset))
        .collect();
    assert_eq!(order, [(1, 0), (2, 8), (9, 4)]);
    let updates = session.filter_results(
        1,
        vec![
            read_result(1, 0, 0),
            read_result(2, 0, 0),
            read_result(9, 0, 0),
        ],
    );
    assert_eq!(
        indexes(&updates.unwrap()),
        [9],
        "a new one is news whatever it holds"
    );
}

#[test]
fn a_session_keeps_no_frame_in_memory() {
    let frame = Bytes::from(vec![b'a'; 1 << 20]);
    let name = StrBytes::try_from(frame.slice(0..6)).unwrap();
    let requested = RequestedPartition {
        token: 0,
        topic: Topic::Name(name),
        partition: partition(0, 0),
    };
    let session = FetchSession::open(TopicNaming::Names, &[requested], &[]);
    assert!(frame.is_unique(), "{session:?}");
}

#[test]
fn neighbours_of_one_topic_are_named_once() {
    let other = |index| PartitionResult {
        topic: Topic::Name("others".into()),
        ..read_result(index, 0, 0)
    };
    let topics = by_topic(vec![
        read_result(0, 0, 0),
        read_result(1, 0, 0),
        other(0),
        read_result(2, 0, 0),
    ]);
    let shape: Vec<_> = topics
        .iter()
        .map(|t| (t.name.as_str(), t.partitions.len()))
        .collect();
    assert_eq!(shape, [("orders", 2), ("others", 1), ("orders", 1)]);
}

fn idle(requested: &[RequestedPartition]) -> Vec<PartitionResult> {
    let idle = |want: &RequestedPartition| PartitionResult {
        is_idle: true,
        ..read_result(want.partition.partition, 0, 0)
    };
    requested.iter().map(idle).collect()
}

#[test]
fn a_fetch_reads_only_what_changed_among_ten_thousand_partitions() {
    let (mut session, start) = (opened(10_000), Instant::now());
    let mut epoch = 0;
    let mut fetch = |session: &mut FetchSession, wants, conditions, now| {
        epoch += 1;
        let request = request(1, epoch, wants, vec![]);
        let requested = session.advance(epoch, TopicNaming::Names, &request, (conditions, now));
        let requested = requested.unwrap();
        session.filter_results(epoch, idle(&requested)).unwrap();
        requested
    };
    let all = fetch(&mut session, vec![], unchanged(), start);
    assert_eq!(all.len(), 10_000);
    assert_eq!(fetch(&mut session, vec![], unchanged(), start), []);
    session.ready().push(all[7].token);
    let read = fetch(&mut session, vec![partition(3, 0)], unchanged(), start);
    assert_eq!(read, [all[3].clone(), all[7].clone()]);

    let other = ReadConditions {
        metadata: (0, 1),
        ..unchanged()
    };
    assert_eq!(fetch(&mut session, vec![], other, start), all);
    assert_eq!(fetch(&mut session, vec![], other, start), []);
    assert_eq!(fetch(&mut session, vec![], other, start + AGE), all);
}

#[test]
fn a_superseded_request_takes_no_change_from_its_successor() {
    let mut session = opened(1);
    let first = next_request(&mut session, 1);
    let second = next_request(&mut session, 2);
    session.ready().push(first[0].token);
    let late = session.collect_ready(1);
    assert_eq!(late, Err(ErrorCode::InvalidFetchSessionEpoch));
    session.filter_results(2, idle(&second)).unwrap();
    assert_eq!(next_request(&mut session, 3), first);
}

// --- requests and the sessions of a broker ---------------------------------------------------------------

fn sessions(sessions: usize, partitions: usize) -> Sessions {
    Sessions::new(CacheLimits {
        sessions,
        partitions,
        eviction_age: AGE,
    })
}

/// Opens a session of `count` partitions.
fn open(sessions: &Sessions, now: Instant, count: i32) -> i32 {
    let wants = (0..count).map(|index| partition(index, 0)).collect();
    let fetch = sessions.begin(
        now,
        TopicNaming::Names,
        &request(0, 0, wants, vec![]),
        unchanged(),
    );
    let results: Vec<_> = (0..count).map(|index| read_result(index, 0, 0)).collect();
    let (id, reported) = sessions.finish(now, fetch.unwrap(), results).unwrap();
    assert_eq!(reported.len(), usize::try_from(count).unwrap());
    id
}

#[test]
fn a_whole_request_opens_a_session_and_the_last_one_closes_it() {
    let (sessions, now) = (sessions(10, 100), Instant::now());
    let id = open(&sessions, now, 3);
    assert!(id > 0);
    let fetch = sessions.begin(
        now,
        TopicNaming::Names,
        &request(id, 1, vec![], vec![]),
        unchanged(),
    );
    let fetch = fetch.unwrap();
    assert_eq!(fetch.partitions.len(), 3);
    let updates = sessions.finish(now, fetch, vec![read_result(0, 0, 0), read_result(1, 7, 0)]);
    let (same, updates) = updates.unwrap();
    assert_eq!((same, indexes(&updates)), (id, vec![1]));
    let closing = sessions.begin(
        now,
        TopicNaming::Names,
        &request(id, -1, vec![partition(0, 0)], vec![]),
        unchanged(),
    );
    let (none, whole) = sessions
        .finish(now, closing.unwrap(), vec![read_result(0, 0, 0)])
        .unwrap();
    assert_eq!((none, whole.len()), (NO_SESSION, 1));
    let after = sessions.begin(
        now,
        TopicNaming::Names,
        &request(id, 2, vec![], vec![]),
        unchanged(),
    );
    assert_eq!(after.err(), Some(ErrorCode::FetchSessionIdNotFound));
    assert_eq!(sessions.counts().sessions, 0);
}

#[test]
fn an_unknown_session_and_a_wrong_epoch_have_different_errors() {
    let (sessions, now) = (sessions(10, 100), Instant::now());
    let id = open(&sessions, now, 1);
    let ask = |id, epoch| {
        let fetch = sessions.begin(
            now,
            TopicNaming::Names,
            &request(id, epoch, vec![], vec![]),
            unchanged(),
        );
        fetch.err()
    };
    assert_eq!(ask(id ^ 1, 1), Some(ErrorCode::FetchSessionIdNotFound));
    assert_eq!(ask(id, 5), Some(ErrorCode::InvalidFetchSessionEpoch));
    assert_eq!(ask(id, 1), None);
}

#[test]
fn a_session_whose_partitions_are_all_forgotten_is_over() {
    let (sessions, now) = (sessions(10, 100), Instant::now());
    let id = open(&sessions, now, 1);
    let fetch = sessions.begin(
        now,
        TopicNaming::Names,
        &request(id, 1, vec![], vec![0]),
        unchanged(),
    );
    let answer = sessions.finish(now, fetch.unwrap(), vec![]);
    assert_eq!(answer, Ok((NO_SESSION, vec![])));
    assert_eq!(sessions.counts().sessions, 0);
}

#[test]
fn with_a_full_cache_a_client_is_served_without_a_session() {
    let (full, now) = (sessions(1, 100), Instant::now());
    assert!(open(&full, now, 3) > 0);
    assert_eq!(open(&full, now, 90), NO_SESSION);
    let none = sessions(0, 0);
    assert_eq!(open(&none, now, 1), NO_SESSION);
}

#[test]
fn a_session_that_outgrows_the_limit_of_partitions_is_over() {
    let (sessions, now) = (sessions(10, 5), Instant::now());
    let id = open(&sessions, now, 3);
    let more = (3..9).map(|index| partition(index, 0)).collect();
    let fetch = sessions.begin(
        now,
        TopicNaming::Names,
        &request(id, 1, more, vec![]),
        unchanged(),
    );
    assert_eq!(fetch.err(), Some(ErrorCode::FetchSessionIdNotFound));
    let counts = sessions.counts();
    assert_eq!((counts.sessions, counts.partitions), (0, 0));
}

// --- eviction ---

/// A cache with two slots, whose session IDs count up from 1.
struct TwoSlotCache {
    cache: SessionCache<()>,
    now: Instant,
    last: i32,
}

impl TwoSlotCache {
    fn new() -> Self {
        Self {
            cache: SessionCache::new(CacheLimits {
                sessions: 2,
                partitions: 1_000,
                eviction_age: AGE,
            }),
            now: Instant::now(),
            last: 0,
        }
    }

    fn open(&mut self, privilege: Privilege, partitions: usize) -> Option<i32> {
        self.last += 1;
        let next = self.last;
        self.cache
            .insert(self.now, privilege, partitions, (), || next)
    }

    fn later(&mut self, seconds: u64) {
        self.now += Duration::from_secs(seconds);
    }

    fn use_all(&mut self, ids: &[i32], partitions: usize) {
        for id in ids {
            assert!(self.cache.touch(*id, self.now, partitions));
        }
    }
}

#[test]
fn a_young_session_in_use_is_safe_from_consumers() {
    let mut two = TwoSlotCache::new();
    two.open(Privilege::Consumer, 1);
    two.open(Privilege::Consumer, 1);
    assert_eq!(two.open(Privilege::Consumer, 100), None);
    assert_eq!((two.cache.len(), two.cache.evictions()), (2, 0));
}

#[test]
fn any_session_evicts_an_idle_one() {
    let mut two = TwoSlotCache::new();
    two.open(Privilege::Replica, 100);
    two.later(100);
    two.open(Privilege::Consumer, 1);
    two.later(21);
    assert_eq!(two.open(Privilege::Consumer, 1), Some(3));
    assert!(two.cache.get(1).is_none());
    assert_eq!(two.cache.partitions(), 2);
}

#[test]
fn only_a_larger_session_evicts_an_old_one() {
    let mut two = TwoSlotCache::new();
    two.open(Privilege::Consumer, 10);
    two.open(Privilege::Consumer, 10);
    two.later(100);
    two.use_all(&[1, 2], 10);
    two.later(21);
    two.use_all(&[1], 10);
    assert_eq!(two.open(Privilege::Consumer, 10), None, "it is no larger");
    assert!(two.open(Privilege::Consumer, 11).is_some());
    assert!(two.cache.get(1).is_none() && two.cache.get(2).is_some());
}

#[test]
fn a_replica_takes_the_place_of_a_consumer_and_not_the_other_way_round() {
    let mut two = TwoSlotCache::new();
    two.open(Privilege::Consumer, 50);
    two.open(Privilege::Replica, 1);
    assert!(two.open(Privilege::Replica, 1).is_some());
    assert!(two.cache.get(1).is_none());
    two.later(121);
    two.use_all(&[2, 3], 1);
    assert_eq!(two.open(Privilege::Consumer, 900), None);
}

#[test]
fn only_idle_sessions_are_evicted_for_partitions() {
    let mut two = TwoSlotCache::new();
    two.open(Privilege::Consumer, 600);
    assert_eq!(two.open(Privilege::Consumer, 600), None);
    two.later(121);
    assert!(two.open(Privilege::Consumer, 600).is_some());
    assert_eq!(two.cache.partitions(), 600);
}

#[test]
fn a_number_is_given_once_and_never_one_that_means_none() {
    let mut two = TwoSlotCache::new();
    let mut candidates = [5, 0, -3, 5, 9].into_iter();
    let mut draw = || candidates.next().expect("a number is left");
    let now = two.now;
    let first = two.cache.insert(now, Privilege::Consumer, 1, (), &mut draw);
    let second = two.cache.insert(now, Privilege::Consumer, 1, (), &mut draw);
    assert_eq!((first, second), (Some(5), Some(9)));
}

// --- a client with a session, and one that always asks for everything -------------------------

#[derive(Debug, Clone)]
enum Event {
    Append(i32, i64),
    Trim(i32),
    Break(i32),
    Repair(i32),
    Want(i32),
    Forget(i32),
    /// A request, and the most bytes of records in its response.
    Fetch(usize),
    /// A request whose response is lost, so the next one opens a new session.
    Lost(usize),
    /// A request that reads, and then gets an empty response because of a quota.
    Throttled,
    /// A request that waits, and during which records are appended to a partition.
    Woken(i32),
    /// Records are appended between a request's read and its response.
    Overtaken(i32),
}

fn events() -> impl Strategy<Value = Vec<Event>> {
    let index = 0..PARTITIONS;
    let event = prop_oneof![
        3 => (index.clone(), 1..20i64).prop_map(|(p, n)| Event::Append(p, n)),
        1 => index.clone().prop_map(Event::Trim),
        1 => index.clone().prop_map(Event::Break),
        1 => index.clone().prop_map(Event::Repair),
        1 => index.clone().prop_map(Event::Want),
        1 => index.clone().prop_map(Event::Forget),
        1 => Just(Event::Throttled),
        1 => index.clone().prop_map(Event::Woken),
        1 => index.prop_map(Event::Overtaken),
        6 => (0..30usize).prop_map(Event::Fetch),
        1 => (0..30usize).prop_map(Event::Lost),
    ];
    proptest::collection::vec(event, 1..120)
}

/// The true state of a partition. Each byte is one record.
#[derive(Debug, Default)]
struct ModelPartition {
    start: i64,
    end: i64,
    broken: bool,
    subscriber: Option<(Arc<ReadyQueue>, u64)>,
}

/// What a client knows of a partition: fault, high watermark, log start.
type ClientView = (bool, i64, i64);

impl ModelPartition {
    /// Notifies the subscriber once, as a replica does.
    fn changed(&mut self) -> &mut Self {
        if let Some((queue, token)) = self.subscriber.take() {
            queue.push(token);
        }
        self
    }

    fn truth(&self) -> ClientView {
        if self.broken {
            (true, -1, -1)
        } else {
            (false, self.end, self.start)
        }
    }

    fn read(&self, requested: &FetchPartition, capacity: &mut usize) -> FetchPartitionResponse {
        if self.broken {
            return FetchPartitionResponse::failed(
                requested.partition,
                ErrorCode::NotLeaderOrFollower,
            );
        }
        let there = usize::try_from(self.end - requested.fetch_offset).unwrap_or(0);
        let bytes = there.min(*capacity);
        *capacity -= bytes;
        FetchPartitionResponse {
            log_start_offset: self.start,
            ..read_result(requested.partition, self.end, bytes).partition
        }
    }
}

#[derive(Debug, Default)]
struct Client {
    session: i32,
    epoch: i32,
    /// Its position in each partition, and the position that it last sent.
    positions: BTreeMap<i32, i64>,
    sent_positions: BTreeMap<i32, i64>,
    known: BTreeMap<i32, ClientView>,
}

impl Client {
    fn request(&mut self) -> FetchRequest {
        let whole = self.epoch == 0;
        let sent_positions = std::mem::replace(&mut self.sent_positions, self.positions.clone());
        let changed = self.positions.iter();
        let wants = changed.filter(|(p, at)| whole || sent_positions.get(p) != Some(at));
        let wants = wants.map(|(p, at)| partition(*p, *at)).collect();
        let gone = sent_positions
            .keys()
            .filter(|p| !self.positions.contains_key(p));
        let forgets = gone.filter(|_| !whole).copied().collect();
        request(self.session, self.epoch, wants, forgets)
    }

    fn apply(&mut self, id: i32, reported: Vec<PartitionResult>) {
        // A partition that is not named has no error.
        self.known.retain(|p, _| self.positions.contains_key(p));
        self.known.values_mut().for_each(|k| k.0 = false);
        for PartitionResult { partition: p, .. } in reported {
            let known = (!p.error.is_none(), p.high_watermark, p.log_start_offset);
            self.known.insert(p.partition, known);
            *self.positions.get_mut(&p.partition).expect("it was wanted") +=
                p.record_bytes() as i64;
        }
        (self.session, self.epoch) = (id, if id == NO_SESSION { 0 } else { self.epoch + 1 });
    }
}

type ModelPartitions = BTreeMap<i32, ModelPartition>;

fn read(
    fetch: &FetchContext,
    model: &mut ModelPartitions,
    client: &Client,
    mut capacity: usize,
) -> Vec<PartitionResult> {
    let read = |w: &RequestedPartition| {
        let (index, offset) = (w.partition.partition, w.partition.fetch_offset);
        assert_eq!(offset, client.positions[&index]);
        let state = model.get_mut(&index).unwrap();
        state.subscriber = Some((fetch.ready.clone(), w.token));
        PartitionResult {
            topic: w.topic.clone(),
            partition: state.read(&w.partition, &mut capacity),
            is_idle: !state.broken && offset == state.end,
        }
    };
    fetch.partitions.iter().map(read).collect()
}

proptest! {
    /// The clock stands still, so no full scan makes up for a lost wakeup.
    #[test]
    fn a_session_gives_a_client_the_same_view_as_full_requests(events in events()) {
        let (sessions, now) = (sessions(4, 100), Instant::now());
        let mut model: ModelPartitions = (0..PARTITIONS).map(|index| (index, ModelPartition::default())).collect();
        let mut client = Client::default();
        client.positions.insert(0, 0);
        let begin = |client: &mut Client| {
            sessions.begin(now, TopicNaming::Names, &client.request(), unchanged()).unwrap()
        };
        for event in events {
            match event {
                Event::Append(p, n) => model.get_mut(&p).unwrap().changed().end += n,
                Event::Trim(p) => {
                    let state = model.get_mut(&p).unwrap().changed();
                    state.start = (state.start + 1).min(state.end);
                }
                Event::Break(p) => model.get_mut(&p).unwrap().changed().broken = true,
                // A lease returns without any notification.
                Event::Repair(p) => model.get_mut(&p).unwrap().broken = false,
                Event::Want(p) => drop(client.positions.entry(p).or_insert(0)),
                Event::Forget(p) => drop(client.positions.remove(&p)),
                Event::Fetch(_) | Event::Woken(_) => {
                    let capacity = if let Event::Fetch(capacity) = event { capacity } else { usize::MAX };
                    let mut fetch = begin(&mut client);
                    let mut found = read(&fetch, &mut model, &client, capacity);
                    if let Event::Woken(p) = event {
                        model.get_mut(&p).unwrap().changed().end += 1;
                        fetch.take_changed().unwrap();
                        found = read(&fetch, &mut model, &client, capacity);
                    }
                    let (id, reported) = sessions.finish(now, fetch, found).unwrap();
                    client.apply(id, reported);
                    let truth: BTreeMap<_, _> = client.positions.keys()
                        .map(|p| (*p, model[p].truth())).collect();
                    prop_assert_eq!(&client.known, &truth);
                    for (p, position) in client.positions.iter().filter(|_| capacity == usize::MAX) {
                        prop_assert!(model[p].broken || *position == model[p].end);
                    }
                }
                Event::Overtaken(p) => {
                    let fetch = begin(&mut client);
                    let found = read(&fetch, &mut model, &client, 5);
                    model.get_mut(&p).unwrap().changed().end += 1;
                    let (id, reported) = sessions.finish(now, fetch, found).unwrap();
                    client.apply(id, reported);
                }
                Event::Throttled => {
                    let fetch = begin(&mut client);
                    read(&fetch, &mut model, &client, 5);
                    client.apply(fetch.session_id(), Vec::new());
                }
                Event::Lost(capacity) => {
                    let fetch = begin(&mut client);
                    let found = read(&fetch, &mut model, &client, capacity);
                    sessions.finish(now, fetch, found).unwrap();
                    client.epoch = 0;
                }
            }
        }
        prop_assert!(sessions.counts().sessions <= 4, "also when answers that open one are lost");
    }
}
