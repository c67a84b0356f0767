//! A shard with its log in memory: membership, fencing, and what a new coordinator knows.

use crate::context::ShareHost;
use crate::format::{
    Heartbeat, MemberValue, Operation, PartitionEntry, PartitionValue, Reset, Resets, Response,
    Snapshot,
};
use crate::group::{RequestContext, ShareGroup};
use crate::shard::{Message, ShareShard, ShareShardFactory};
use futures_util::future::BoxFuture;
use logd_base::config::start::{ShareConfig, ShareSettings};
use logd_coordinator::{Content, LogPosition, LogRecord, Shard, ShardFactory, WriteError};
use logd_proto::{ErrorCode, Uuid};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicI64, AtomicUsize, Ordering::Relaxed};
use tokio::sync::oneshot;

const TOPIC: Uuid = Uuid::from_bytes([7; 16]);

#[derive(Default)]
struct Host {
    now: AtomicI64,
    partitions: AtomicI32,
    is_topic_deleted: AtomicBool,
    /// The metadata lacks the topic until a read barrier succeeds.
    is_lagging: AtomicBool,
    fails_next_barrier: AtomicBool,
    /// Each step of a group reads its settings.
    steps: AtomicUsize,
}

impl ShareHost for Host {
    fn random(&self) -> u64 {
        rand::random()
    }

    fn read_barrier(&self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            if self.fails_next_barrier.swap(false, Relaxed) {
                return Err("no controller".to_owned());
            }
            self.is_lagging.store(false, Relaxed);
            Ok(())
        })
    }

    fn lacks_topic(&self, _: &Uuid) -> bool {
        self.is_topic_deleted.load(Relaxed) || self.is_lagging.load(Relaxed)
    }

    fn max_sessions(&self) -> usize {
        0
    }

    fn now(&self) -> i64 {
        self.now.load(Relaxed)
    }

    fn settings(&self, _: &str) -> ShareSettings {
        self.steps.fetch_add(1, Relaxed);
        ShareConfig::default().for_group(None)
    }

    fn topic(&self, name: &str) -> Option<(Uuid, i32)> {
        (name == "jobs").then(|| (TOPIC, self.partitions.load(Relaxed)))
    }
}

struct Coordinator {
    host: Arc<Host>,
    shard: ShareShard,
    log: Vec<LogRecord>,
}

impl Coordinator {
    fn new(partitions: i32) -> Self {
        let host = Arc::new(Host::default());
        host.partitions.store(partitions, Relaxed);
        let shard = ShareShardFactory(host.clone()).create();
        Self {
            host,
            shard,
            log: Vec::new(),
        }
    }

    fn fail_over(&mut self) {
        let mut factory = ShareShardFactory(self.host.clone());
        self.shard = factory.create();
        self.log
            .iter()
            .for_each(|record| self.shard.replay(record.clone()).unwrap());
        factory.activate(&mut self.shard, 1);
    }

    fn send(&mut self, operation: Operation) -> oneshot::Receiver<Response> {
        let (responder, response) = oneshot::channel();
        self.shard
            .handle(Message::Request("g".into(), Some(operation), responder));
        response
    }

    fn write(&mut self, outcome: Result<(), WriteError>) {
        for write in self.shard.take_writes() {
            if let (Content::Plain(records), Ok(())) = (write.content, outcome) {
                let records = records.into_iter();
                self.log.extend(records.map(|(key, value)| LogRecord {
                    key,
                    value,
                    ..LogRecord::default()
                }));
            }
            self.shard
                .on_written(write.token, outcome.map(|()| LogPosition::default()));
        }
    }

    fn wait(&mut self, ms: i64) {
        self.host.now.fetch_add(ms, Relaxed);
        self.shard.on_deadline();
    }

    fn call(&mut self, operation: Operation) -> Result<Response, ErrorCode> {
        let mut response = self.send(operation);
        self.write(Ok(()));
        let response = response.try_recv().unwrap();
        match ErrorCode::from_code(response.error_code as i16) {
            ErrorCode::None => Ok(response),
            code => Err(code),
        }
    }

    fn heartbeat(&mut self, member: &str, member_epoch: i32) -> Result<Response, ErrorCode> {
        let metadata = MemberValue {
            topics: vec!["jobs".into()],
            ..MemberValue::default()
        };
        self.call(Operation::Heartbeat(Heartbeat {
            member_id: member.into(),
            member_epoch,
            metadata: (member_epoch == 0).then_some(metadata),
            may_create_group: member_epoch == 0,
        }))
    }

    fn load(&mut self, index: i32, leader_epoch: i32) -> Result<PartitionValue, ErrorCode> {
        let value = PartitionValue {
            leader_epoch,
            ..PartitionValue::default()
        };
        Ok(self
            .call(Operation::Load(entry(index, value)))?
            .partitions
            .remove(0)
            .value)
    }
}

fn entry(index: i32, value: PartitionValue) -> PartitionEntry {
    PartitionEntry {
        topic: TOPIC.into(),
        index,
        value,
    }
}

fn save(loaded: &PartitionValue, version: u64, end_offset: i64) -> Operation {
    let snapshot = Some(Snapshot {
        end_offset,
        ..Snapshot::default()
    });
    Operation::Save(entry(
        0,
        PartitionValue {
            version,
            snapshot,
            ..loaded.clone()
        },
    ))
}

fn end_offset(value: &PartitionValue) -> Option<i64> {
    Some(value.snapshot.as_ref()?.end_offset)
}

#[test]
fn partitions_have_equally_many_members_and_no_member_is_idle() {
    for (members, partitions) in [(1, 1), (1, 5), (3, 12), (4, 3), (5, 7), (100, 12), (200, 1)] {
        let mut coordinator = Coordinator::new(partitions);
        (0..members).for_each(|nth| drop(coordinator.heartbeat(&format!("m{nth}"), 0).unwrap()));
        let mut sharing = vec![0; partitions as usize];
        for member in coordinator.call(Operation::Describe(())).unwrap().members {
            let assigned = &member.assignment.topics[0].partitions;
            assert!(
                !assigned.is_empty() && assigned.windows(2).all(|w| w[0] < w[1]),
                "{assigned:?}"
            );
            assigned
                .iter()
                .for_each(|index| sharing[*index as usize] += 1);
        }
        assert_eq!(
            sharing,
            vec![(members + partitions - 1) / partitions; partitions as usize]
        );
    }
}

#[test]
fn members_survive_a_failover_and_expire_without_heartbeats() {
    let mut coordinator = Coordinator::new(2);
    let epoch = coordinator.heartbeat("a", 0).unwrap().epoch;
    coordinator.heartbeat("b", 0).unwrap();
    coordinator.fail_over();
    coordinator.wait(44_000);
    let epoch = coordinator.heartbeat("a", epoch).unwrap().epoch;
    assert_eq!(coordinator.heartbeat("a", epoch).unwrap().assignment, None);
    assert_eq!(
        coordinator.heartbeat("a", epoch + 1),
        Err(ErrorCode::FencedMemberEpoch)
    );
    coordinator.wait(1_000);
    assert_eq!(
        coordinator.heartbeat("b", 2),
        Err(ErrorCode::UnknownMemberId)
    );
    let assignment = coordinator
        .heartbeat("a", epoch)
        .unwrap()
        .assignment
        .unwrap();
    assert_eq!(assignment.topics[0].partitions, [0, 1]);
}

#[test]
fn a_heartbeat_leaves_the_search_for_the_next_timeout_to_the_timer() {
    let settings = ShareConfig::default().for_group(None);
    let (mut group, timeout) = (ShareGroup::default(), settings.session_timeout_ms);
    for now in [0, 1_000] {
        let heartbeat = Operation::Heartbeat(Heartbeat {
            member_id: "a".into(),
            member_epoch: 0,
            metadata: Some(MemberValue::default()),
            may_create_group: true,
        });
        let context = RequestContext {
            now,
            settings: &settings,
            topic: &|_| None,
            random: 0,
        };
        assert!(group.handle(heartbeat, &context).is_ok());
        assert_eq!(group.next_deadline(), Some(timeout));
    }
    assert!(group.expire(timeout).is_empty());
    assert_eq!(group.next_deadline(), Some(timeout + 1_000));
}

#[test]
fn only_the_last_leader_that_loaded_can_save_even_after_a_failover() {
    let mut coordinator = Coordinator::new(1);
    coordinator.heartbeat("a", 0).unwrap();
    let old = coordinator.load(0, 3).unwrap();
    coordinator.call(save(&old, 2, 20)).unwrap();
    coordinator.call(save(&old, 1, 10)).unwrap();
    let new = coordinator.load(0, 4).unwrap();
    assert_eq!(end_offset(&new), Some(20));
    coordinator.fail_over();
    assert_eq!(
        coordinator.call(save(&old, 3, 30)),
        Err(ErrorCode::FencedStateEpoch)
    );
    assert_eq!(coordinator.load(0, 3), Err(ErrorCode::FencedLeaderEpoch));
    coordinator.call(save(&new, 1, 25)).unwrap();
    assert_eq!(end_offset(&coordinator.load(0, 4).unwrap()), Some(25));
}

#[test]
fn a_repeated_save_is_not_confirmed_before_the_first_is_written() {
    let mut coordinator = Coordinator::new(1);
    coordinator.heartbeat("a", 0).unwrap();
    let loaded = coordinator.load(0, 0).unwrap();
    let mut first = coordinator.send(save(&loaded, 1, 10));
    coordinator.write(Err(WriteError::Unavailable));
    assert_eq!(first.try_recv().unwrap().error_code, 15);
    let mut repeated = coordinator.send(save(&loaded, 1, 10));
    assert!(repeated.try_recv().is_err());
    coordinator.wait(100);
    coordinator.write(Ok(()));
    assert_eq!(repeated.try_recv().unwrap().error_code, 0);
    coordinator.fail_over();
    assert_eq!(end_offset(&coordinator.load(0, 0).unwrap()), Some(10));
}

#[test]
fn resets_and_deletion_need_an_empty_group_and_fence_the_leader() {
    let mut coordinator = Coordinator::new(1);
    coordinator.heartbeat("a", 0).unwrap();
    let loaded = coordinator.load(0, 1_000).unwrap();
    let partitions = vec![Reset {
        topic: TOPIC.into(),
        index: 0,
        topic_partitions: 1,
        offset: Some(5),
    }];
    let reset = Operation::ResetOffsets(Resets {
        partitions,
        may_create_group: false,
    });
    for operation in [reset.clone(), Operation::Delete(())] {
        assert_eq!(coordinator.call(operation), Err(ErrorCode::NonEmptyGroup));
    }
    coordinator.heartbeat("a", -1).unwrap();
    coordinator.call(reset).unwrap();
    assert_eq!(
        coordinator.call(save(&loaded, 1, 10)),
        Err(ErrorCode::FencedStateEpoch)
    );
    assert_eq!(end_offset(&coordinator.load(0, 0).unwrap()), Some(5));
    coordinator.call(Operation::Delete(())).unwrap();
    coordinator.fail_over();
    assert_eq!(coordinator.load(0, 0), Err(ErrorCode::GroupIdNotFound));
}

#[tokio::test(start_paused = true)]
async fn a_load_drops_the_state_of_a_deleted_topic_but_not_for_lagging_metadata() {
    for (is_deleted, expected) in [(false, vec![Some(10)]), (true, vec![])] {
        let mut coordinator = Coordinator::new(1);
        coordinator.heartbeat("a", 0).unwrap();
        let loaded = coordinator.load(0, 0).unwrap();
        coordinator.call(save(&loaded, 1, 10)).unwrap();
        coordinator.heartbeat("a", -1).unwrap();
        coordinator.host.is_topic_deleted.store(is_deleted, Relaxed);
        coordinator.host.is_lagging.store(true, Relaxed);
        coordinator.host.fails_next_barrier.store(true, Relaxed);

        coordinator.fail_over();
        let message = coordinator.shard.take_deletion_check().unwrap().await;
        coordinator.shard.handle(message);
        coordinator.write(Ok(()));

        coordinator.fail_over();
        assert!(coordinator.shard.take_deletion_check().is_none());
        let listed = coordinator.call(Operation::ListOffsets(())).unwrap();
        let offsets = Vec::from_iter(listed.partitions.iter().map(|p| end_offset(&p.value)));
        assert_eq!(offsets, expected);
    }
}

#[test]
fn a_deleted_topic_concerns_only_the_groups_that_have_its_state() {
    for fails_over in [false, true] {
        let mut coordinator = Coordinator::new(1);
        coordinator.heartbeat("a", 0).unwrap();
        coordinator.load(0, 0).unwrap();
        if fails_over {
            coordinator.fail_over();
        }
        for (topic, steps) in [(Uuid::from_bytes([8; 16]), 0), (TOPIC, 1), (TOPIC, 0)] {
            coordinator.host.steps.store(0, Relaxed);
            coordinator
                .shard
                .handle(Message::TopicsDeleted([topic].into()));
            assert_eq!(coordinator.host.steps.load(Relaxed), steps);
        }
        let listed = coordinator.call(Operation::ListOffsets(())).unwrap();
        assert!(listed.partitions.is_empty());
    }
}

/// A change of these bytes needs a new feature level.
#[test]
fn records_of_feature_level_12_load() {
    let topic = "1a12090707070707070707110707070707070707";
    let records = [
        ("0a0167".to_owned(), "0804"),
        ("0a0167120161".to_owned(), "1201631a022f6822046a6f6273"),
        (format!("0a0167{topic}"), "0801"),
        (
            format!("0a0167{topic}2000"),
            "09010000000000000010021803220e0809120808051002180320011802",
        ),
    ];
    let bytes = |digits: &str| hex::decode(digits).unwrap();
    let mut coordinator = Coordinator::new(1);
    for (key, value) in records {
        let (key, value) = (bytes(&key).into(), Some(bytes(value).into()));
        coordinator.log.push(LogRecord {
            key,
            value,
            ..LogRecord::default()
        });
    }
    coordinator.fail_over();
    let member = coordinator
        .call(Operation::Describe(()))
        .unwrap()
        .members
        .remove(0);
    assert_eq!(
        (
            &*member.id,
            &*member.metadata.client_id,
            member.assignment.topics.len()
        ),
        ("a", "c", 1)
    );
    let snapshot = coordinator.load(0, 2).unwrap().snapshot.unwrap();
    let range = snapshot.unfinished[0];
    assert_eq!(
        (
            snapshot.start_offset(),
            snapshot.position(),
            range.deliveries,
            range.failure
        ),
        (5, 7, 3, Some(1))
    );
}
