//! A consumer of every partition in every rack. Brokers route it as Fetch does, and it must get each committed record soon.

use crate::harness::broker::{LISTENER, broker_at};
use crate::harness::world::World;
use crate::invariants::{one_piece, parse};
use logd::node::Member;
use logd::partition::{Partition, ReadError, ReadFrom, ReadRequest};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::oneshot::{Receiver, error::TryRecvError};

/// How long a committed record may stay hidden while its partition has a leader.
const DELAY_MS_MAX: u64 = 10_000;
const FETCH_INTERVAL_MS: u64 = 200;

enum FetchResult {
    ReadUpTo(i64),
    PreferredReplica(usize),
    Failed,
    /// The broker has returned invalid batches.
    Invalid(String),
}

#[derive(Default)]
struct RackConsumer {
    offset: i64,
    /// The follower that the leader has named.
    follower: Option<usize>,
    fetch: Option<Receiver<FetchResult>>,
    /// A high watermark that it has not reached, and since when.
    awaited: Option<(i64, u64)>,
}

#[derive(Default)]
pub struct RackConsumers {
    consumers: BTreeMap<(u32, String), RackConsumer>,
    next_fetch_at: u64,
    pub follower_reads: u64,
}

impl RackConsumers {
    /// Lets all consumers fetch. Those of new partitions start at the end.
    pub fn check(&mut self, world: &World) -> Result<(), String> {
        if world.now < self.next_fetch_at {
            return Ok(());
        }
        self.next_fetch_at = world.now + FETCH_INTERVAL_MS;
        let partitions = world.tracked();
        self.consumers
            .retain(|(partition, _), _| partitions.contains(partition));
        for partition in partitions {
            for rack in world
                .brokers
                .iter()
                .filter_map(|broker| broker.config().node.rack.clone())
            {
                if let Some(offset) = high_watermark(world, partition) {
                    self.consumers
                        .entry((partition, rack))
                        .or_insert(RackConsumer {
                            offset,
                            ..RackConsumer::default()
                        });
                }
            }
        }
        for ((partition, rack), consumer) in &mut self.consumers {
            let offset = consumer.offset;
            consumer
                .poll(world, *partition, rack)
                .map_err(|why| format!("the consumer of p{partition} in rack {rack} {why}"))?;
            self.follower_reads +=
                u64::from(consumer.follower.is_some() && consumer.offset > offset);
        }
        Ok(())
    }

    pub fn have_read_all(&self, world: &World) -> bool {
        self.consumers.iter().all(|((partition, _), consumer)| {
            high_watermark(world, *partition).is_some_and(|end| consumer.offset >= end)
        })
    }
}

fn high_watermark(world: &World, partition: u32) -> Option<i64> {
    let leader = world.serving_leader(partition)?.partition(partition)?;
    Some(leader.offsets().high_watermark)
}

impl RackConsumer {
    fn poll(&mut self, world: &World, partition: u32, rack: &str) -> Result<(), String> {
        match self.fetch.as_mut().map(Receiver::try_recv) {
            Some(Err(TryRecvError::Empty)) => return self.check_delay(world, partition),
            Some(Ok(FetchResult::ReadUpTo(offset))) => self.offset = offset,
            Some(Ok(FetchResult::PreferredReplica(broker))) => self.follower = Some(broker),
            Some(Ok(FetchResult::Invalid(why))) => {
                return Err(format!("read invalid batches: {why}"));
            }
            Some(Ok(FetchResult::Failed) | Err(TryRecvError::Closed)) | None => {
                self.follower = None
            }
        }
        let broker = self
            .follower
            .map(|number| &world.brokers[number])
            .or_else(|| world.serving_leader(partition));
        self.fetch = broker.and_then(|broker| {
            let (replica, rack, offset) =
                (broker.partition(partition)?, rack.to_owned(), self.offset);
            Some(broker.spawn(|member| fetch(member, replica, partition, rack, offset)))
        });
        self.check_delay(world, partition)
    }

    fn check_delay(&mut self, world: &World, partition: u32) -> Result<(), String> {
        let end = high_watermark(world, partition).filter(|end| *end > self.offset);
        self.awaited = end.map(|end| {
            self.awaited
                .filter(|(awaited, _)| *awaited > self.offset)
                .unwrap_or((end, world.now))
        });
        match self.awaited {
            Some((awaited, since)) if world.now - since > DELAY_MS_MAX => Err(format!(
                "is at {} on follower {:?}, although {awaited} was committed {} ms ago",
                self.offset,
                self.follower,
                world.now - since
            )),
            _ => Ok(()),
        }
    }
}

/// Reads all that the replica serves.
async fn fetch(
    member: Arc<Member>,
    replica: Arc<Partition>,
    partition: u32,
    rack: String,
    mut offset: i64,
) -> FetchResult {
    let preferred = member
        .cluster
        .preferred_read_replica(&replica, &rack, LISTENER, offset);
    loop {
        let request = ReadRequest {
            offset,
            max_bytes: if preferred.is_some() { 0 } else { 1 << 20 },
            at_least_one: preferred.is_none(),
            current_leader_epoch: -1,
            from: ReadFrom::AnyReplica,
            committed_only: false,
        };
        let read = match replica.reader().read(request, &Default::default()).await {
            Ok(read) => read,
            // Retention has overtaken it.
            Err(ReadError::OffsetOutOfRange { log_start, .. }) if offset < log_start => {
                return FetchResult::ReadUpTo(log_start);
            }
            Err(_) => return FetchResult::Failed,
        };
        if let Some(node) = preferred {
            replica.raft().expect_follower_reads();
            return FetchResult::PreferredReplica(broker_at(
                &member.cluster.view().brokers[&node].rpc,
            ));
        }
        match parse(partition, &one_piece(read.batches.into_wire_slices())).as_deref() {
            Ok([.., last]) if read.more => offset = last.end(),
            Ok(_) if read.more => return FetchResult::ReadUpTo(offset),
            Ok(_) => return FetchResult::ReadUpTo(offset.max(read.offsets.high_watermark)),
            Err(why) => return FetchResult::Invalid(why.clone()),
        }
    }
}
