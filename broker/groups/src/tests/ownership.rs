//! Clients of both protocols under lost responses, refused writes, failovers and compaction.
//! No partition ever has two owners, and once the faults end each has one.

use super::consumer::{TOPIC, request};
use super::migration::{assigned, assignment, cooperative};
use super::*;
use crate::consumer::{ConsumerHeartbeat, HeartbeatResponse};
use logd_proto::consumer_protocol::decode_subscription;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeMap, BTreeSet};

const SESSION_MS: Millis = 10_000;

enum PendingResponse {
    Heartbeat(ReplyReceiver<Result<HeartbeatResponse, GroupError>>),
    Join(ReplyReceiver<JoinReply>),
    Sync(ReplyReceiver<SyncReply>),
}

#[derive(Default)]
struct Client {
    is_classic: bool,
    instance_id: Option<Name>,
    id: Name,
    epoch: i32,
    owned: Vec<i32>,
    /// What its last JoinGroup request said that it owns. The leader withholds these from other members until it joins again,
    /// even if it has dropped them meanwhile.
    claimed: Vec<i32>,
    /// Received and not yet applied.
    next: Option<Vec<i32>>,
    must_rejoin: bool,
    pending: Option<PendingResponse>,
    sent_at: Millis,
    /// The client stops consuming when its session may have expired.
    lease_until: Millis,
}

/// Round robin, leaving out what another member still owns.
fn assign_as_leader(members: &[JoinedMember], partitions: i32) -> Vec<(Name, Bytes)> {
    let owns = |member: &JoinedMember, index| {
        let owned = decode_subscription(member.metadata.clone())
            .unwrap()
            .1
            .owned_partitions;
        owned[0].partitions.contains(&index)
    };
    let share = |(first, member): (i32, &JoinedMember)| {
        let candidates = (first..partitions).step_by(members.len());
        let free =
            candidates.filter(|index| members.iter().all(|m| m == member || !owns(m, *index)));
        (member.member_id.clone(), assignment(free.collect(), None))
    };
    (0..).zip(members).map(share).collect()
}

impl Client {
    fn heartbeat(&self, epoch: i32) -> ConsumerHeartbeat {
        ConsumerHeartbeat {
            instance_id: self.instance_id.clone(),
            rebalance_timeout_ms: Some(i32::MAX),
            ..request(&self.id, epoch, self.owned.clone())
        }
    }

    fn poll(&mut self, world: &mut GroupHarness) {
        if let Some(next) = self.next.take() {
            self.must_rejoin = self.claimed.iter().any(|index| !next.contains(index));
            self.owned = next;
        }
        let outcome = match self.pending.take() {
            Some(pending) => self.receive(pending, world),
            None => self.send(world),
        };
        if let Err(refusal) = outcome {
            self.must_rejoin = true;
            assert_ne!(
                refusal,
                GroupError::FencedMemberEpoch,
                "lost responses must not fence"
            );
            if !matches!(
                refusal,
                GroupError::NotAvailable | GroupError::RebalanceInProgress
            ) {
                (self.epoch, self.owned) = (0, Vec::new());
                if self.is_classic && refusal == GroupError::UnknownMember {
                    self.id = "".into();
                }
            }
        }
    }

    fn send(&mut self, world: &mut GroupHarness) -> GroupResult {
        self.sent_at = world.now;
        if !self.is_classic {
            self.pending = Some(PendingResponse::Heartbeat(
                world.send(self.heartbeat(self.epoch)),
            ));
        } else if self.must_rejoin || self.epoch == 0 {
            self.claimed = self.owned.clone();
            self.pending = Some(PendingResponse::Join(
                world.join(cooperative(&self.id, self.owned.clone())),
            ));
        } else {
            world.heartbeat(&self.id, self.epoch)?;
            self.lease_until = self.sent_at + SESSION_MS;
        }
        Ok(())
    }

    fn receive(&mut self, mut pending: PendingResponse, world: &mut GroupHarness) -> GroupResult {
        fn take<T>(answer: &mut ReplyReceiver<T>) -> Result<Option<T>, GroupError> {
            match answer.try_recv() {
                Err(oneshot::error::TryRecvError::Closed) => Err(GroupError::NotAvailable),
                other => Ok(other.ok()),
            }
        }
        if let PendingResponse::Heartbeat(answer) = &mut pending
            && let Some(response) = take(answer)?
        {
            let response = response?;
            self.epoch = response.member_epoch;
            self.accept(response.assignment.unwrap().iter().map(|p| p.1).collect());
        } else if let PendingResponse::Sync(answer) = &mut pending
            && let Some(synced) = take(answer)?
        {
            self.accept(assigned(synced?));
        } else if let PendingResponse::Join(answer) = &mut pending
            && let Some(reply) = take(answer)?
        {
            let joined = match reply {
                JoinReply::Joined(joined) => joined,
                JoinReply::Refused(refusal) => return Err(refusal),
                JoinReply::MemberIdRequired(_) => unreachable!(),
            };
            (self.id, self.epoch, self.must_rejoin, self.sent_at) =
                (joined.member_id, joined.generation, true, world.now);
            let shares = assign_as_leader(&joined.members, world.catalog.topic("t").unwrap().1);
            self.pending = Some(PendingResponse::Sync(world.submit(|ticket| {
                Event::Sync(ticket, sync_request(&self.id, self.epoch, shares))
            })));
        } else {
            self.pending = Some(pending);
        }
        Ok(())
    }

    fn accept(&mut self, assignment: Vec<i32>) {
        (self.next, self.lease_until) = (Some(assignment), self.sent_at + SESSION_MS);
    }

    fn leave(&self, world: &mut GroupHarness) {
        match self.is_classic {
            true => drop(world.leave(&self.id)),
            false => {
                drop(world.send(self.heartbeat(if self.instance_id.is_some() { -2 } else { -1 })))
            }
        }
    }
}

/// Keeps the latest value of each key, through the codec and in an order that is not the log's.
fn compact(log: &mut Vec<Entry>) {
    let encoded = log.drain(..).map(|entry| match entry {
        Entry::Record(record, _) => codec::encode(&"g".into(), &[record]).remove(0),
        Entry::End(..) => unreachable!(),
    });
    let latest: BTreeMap<_, _> = encoded.collect();
    for (key, value) in latest
        .into_iter()
        .rev()
        .filter(|(_, value)| value.is_some())
    {
        log.push(Entry::Record(
            codec::decode(key, value).unwrap().unwrap().1,
            None,
        ));
    }
}

/// Returns the number of partitions that have an owner.
fn check_owners(clients: &mut BTreeMap<u32, Client>, now: Millis) -> i32 {
    let mut owned = BTreeSet::new();
    for client in clients.values_mut() {
        if client.lease_until <= now {
            (client.owned, client.next, client.must_rejoin) = (Vec::new(), None, true);
        }
        let held: BTreeSet<_> = client
            .owned
            .iter()
            .chain(client.next.iter().flatten())
            .collect();
        assert!(
            held.into_iter().all(|index| owned.insert(*index)),
            "a partition has two owners"
        );
    }
    owned.len() as i32
}

fn run(seed: u64) {
    let mut random = StdRng::seed_from_u64(seed);
    // Assignments of 520 partitions are computed in the background.
    let mut partitions = if seed.is_multiple_of(25) {
        520
    } else {
        random.random_range(1..12)
    };
    let classic_share = [0.0, 0.4, 0.7][seed as usize % 3];
    let mut world = GroupHarness::with_partitions(partitions);
    world.group.limits.consumer.session_timeout_ms = SESSION_MS;
    world.group.limits.consumer.assignment_interval_ms = random.random_range(0..2) * 300;
    world.writes_immediately = false;
    let mut clients = BTreeMap::<u32, Client>::new();
    for step in 0..800 {
        let slot = random.random_range(0..4);
        match (random.random_range(0..100), clients.get_mut(&slot)) {
            (0..10, None) => {
                let is_classic = random.random_bool(classic_share);
                let id = if is_classic {
                    "".into()
                } else {
                    format!("m{step}").into()
                };
                clients.insert(
                    slot,
                    Client {
                        is_classic,
                        id,
                        instance_id: (slot == 0).then(|| "i".into()),
                        ..Client::default()
                    },
                );
            }
            (0..3, Some(_)) => clients.remove(&slot).unwrap().leave(&mut world),
            (3..6, Some(client)) => client.pending = None,
            (6..60, Some(client)) => client.poll(&mut world),
            (60..80, _) if !world.pending_writes.is_empty() => {
                let token = world.write_next();
                world.step(Event::Persisted(token));
            }
            (80, _) if !world.pending_writes.is_empty() => {
                world.fail_write(WriteError::Unavailable)
            }
            (81, _) => {
                if !world.pending_writes.is_empty() && random.random() {
                    world.write_next();
                }
                compact(&mut world.log);
                world.crash();
            }
            (82, _) if classic_share == 0.0 => {
                partitions += 1;
                world.set_topics(&[("t", TOPIC, partitions)]);
            }
            (83, _) => drop(world.submit(Event::Delete)),
            (84..90, _) => world.run_job(),
            (90.., _) => world.advance_time(random.random_range(0..1_500)),
            _ => {}
        }
        check_owners(&mut clients, world.now);
    }
    for _ in 0..120 {
        world.advance_time(500);
        world.run_job();
        check_owners(&mut clients, world.now);
        clients
            .values_mut()
            .for_each(|client| client.poll(&mut world));
        world.write_all();
    }
    assert!(
        clients.is_empty() || check_owners(&mut clients, world.now) == partitions,
        "a partition has no owner"
    );
    assert_eq!(
        world.reloaded().membership.describe_consumer(),
        world.group.membership.describe_consumer()
    );
}

#[test]
fn each_partition_has_one_owner() {
    let seeds = std::env::var("PROPTEST_CASES").map_or(75, |cases| cases.parse().unwrap());
    let failed: Vec<u64> = (0..seeds)
        .filter(|seed| std::panic::catch_unwind(|| run(*seed)).is_err())
        .collect();
    assert!(failed.is_empty(), "failed seeds: {failed:?}");
}
