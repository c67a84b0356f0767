//! Tests of one group's state machine, with a list in place of the log.

mod consumer;
mod durability;
mod joining;
mod migration;
mod offsets;
mod ownership;
mod static_members;
mod transactional;

use bytes::Bytes;
use tokio::sync::oneshot;

use super::group::Group;
use super::membership::Membership;
use super::*;
use std::sync::Arc;

/// What the log keeps of a classic group.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct PersistedGroup {
    pub group: Option<GroupRecord>,
    pub offsets: Vec<FetchedOffset>,
}

impl Group {
    pub(super) fn persisted(&self) -> PersistedGroup {
        let group = match &self.membership {
            Membership::Classic(group) if group.metadata.generation() > 0 => {
                Some(group.metadata.generation_record())
            }
            _ => None,
        };
        PersistedGroup {
            group,
            offsets: self.offsets.store.fetch(OffsetSelection::All).offsets,
        }
    }
}

/// An entry of the simulated log.
#[derive(Clone, Debug)]
pub(super) enum Entry {
    Record(Record, Option<Producer>),
    /// The end of a producer's transaction.
    End(i64, bool),
}

/// A group, its clock and its log.
pub(super) struct GroupHarness {
    pub(super) group: Group,
    pub(super) now: Millis,
    pub(super) log: Vec<Entry>,
    /// Writes that have not completed. Always empty while `writes_immediately` is set.
    pub(super) pending_writes: Vec<(WriteToken, Vec<Record>, Option<Producer>)>,
    pub(super) writes_immediately: bool,
    pub(super) catalog: Catalog,
    ids: u32,
}

pub(super) type ReplyReceiver<T> = oneshot::Receiver<T>;

impl GroupHarness {
    pub(super) fn new() -> GroupHarness {
        GroupHarness::with(GroupLimits {
            initial_rebalance_delay_ms: 0,
            ..GroupLimits::default()
        })
    }

    /// A group whose only member, `a-1`, has joined generation 1 and has not synced.
    pub(super) fn with_one_member() -> GroupHarness {
        let mut world = GroupHarness::new();
        joined(&mut world.join(old_client("a")));
        world
    }

    pub(super) fn with(limits: GroupLimits) -> GroupHarness {
        GroupHarness {
            group: Group::new("g".into(), limits),
            now: 1_000_000,
            log: Vec::new(),
            pending_writes: Vec::new(),
            writes_immediately: true,
            catalog: Arc::new(StaticCatalog::default()),
            ids: 0,
        }
    }

    pub(super) fn step(&mut self, event: Event) {
        for effect in self.group.step(self.now, &self.catalog, event) {
            match effect {
                Effect::Reply(reply) => reply.send(),
                Effect::Persist {
                    token,
                    records,
                    producer: staged_by,
                } => self.pending_writes.push((token, records, staged_by)),
                Effect::Log(_) => {}
            }
        }
        if self.writes_immediately {
            self.write_all();
        }
    }

    pub(super) fn write_all(&mut self) {
        while !self.pending_writes.is_empty() {
            let token = self.write_next();
            self.step(Event::Persisted(token));
        }
    }

    /// Appends the next write to the log without notifying the group.
    pub(super) fn write_next(&mut self) -> WriteToken {
        let (token, records, staged_by) = self.pending_writes.remove(0);
        let entries = records.into_iter().map(|r| Entry::Record(r, staged_by));
        self.log.extend(entries);
        token
    }

    pub(super) fn fail_write(&mut self, why: WriteError) {
        let (token, ..) = self.pending_writes.remove(0);
        self.step(Event::PersistFailed(token, why));
    }

    /// Lets time pass, firing each deadline when it is due.
    pub(super) fn advance_time(&mut self, span: Millis) {
        let end = self.now + span;
        while let Some(due) = self.group.next_deadline().filter(|due| *due <= end) {
            self.now = self.now.max(due);
            self.step(Event::Tick);
        }
        self.now = end;
    }

    /// The group as another broker reads it from the log.
    pub(super) fn reloaded(&self) -> Group {
        let mut group = Group::new("g".into(), self.group.limits);
        for entry in self.log.clone() {
            match entry {
                Entry::Record(record, staged_by) => {
                    group.replay(self.now, record, staged_by);
                }
                Entry::End(producer, commits) => {
                    group.step(
                        self.now,
                        &self.catalog,
                        Event::TransactionEnded(producer, commits),
                    );
                }
            }
        }
        group.activate(self.now);
        group
    }

    /// The broker dies and another one reads the log.
    pub(super) fn crash(&mut self) {
        self.group = self.reloaded();
        self.pending_writes.clear();
    }

    pub(super) fn submit<T: Send + 'static>(
        &mut self,
        event: impl FnOnce(Ticket<T>) -> Event,
    ) -> ReplyReceiver<T> {
        let (ticket, receiver) = Ticket::new();
        self.step(event(ticket));
        receiver
    }

    pub(super) fn join(&mut self, mut join: ClassicJoinRequest) -> ReplyReceiver<JoinReply> {
        self.ids += 1;
        if join.fresh_member_id.is_empty() {
            join.fresh_member_id = format!("{}-{}", join.client_id, self.ids).into();
        }
        self.submit(|ticket| Event::Join(ticket, join))
    }

    /// An [`old_client`] joins again under the id that it has, such as `a-1`.
    pub(super) fn rejoin(&mut self, id: &str) -> ReplyReceiver<JoinReply> {
        let name = id.split('-').next().unwrap_or(id);
        self.join(ClassicJoinRequest {
            member_id: id.into(),
            ..old_client(name)
        })
    }

    pub(super) fn sync(
        &mut self,
        id: &str,
        generation: i32,
        by_member: &[(&str, &str)],
    ) -> ReplyReceiver<SyncReply> {
        let assignments = by_member
            .iter()
            .map(|(id, share)| (Name::from(*id), Bytes::copy_from_slice(share.as_bytes())))
            .collect();
        let sync = sync_request(id, generation, assignments);
        self.submit(|ticket| Event::Sync(ticket, sync))
    }

    pub(super) fn heartbeat(&mut self, id: &str, generation: i32) -> Result<(), GroupError> {
        let heartbeat = ClassicHeartbeat {
            member_id: id.into(),
            generation,
            instance_id: None,
        };
        received(self.submit(|ticket| Event::Heartbeat(ticket, heartbeat)))
    }

    pub(super) fn leave(&mut self, id: &str) -> ReplyReceiver<LeaveReply> {
        let leaving = LeavingMember {
            member_id: id.into(),
            instance_id: None,
            reason: None,
        };
        self.submit(|ticket| Event::Leave(ticket, vec![leaving]))
    }

    pub(super) fn commit(
        &mut self,
        id: &str,
        generation: i32,
        offset: i64,
    ) -> ReplyReceiver<CommitReply> {
        self.submit(|ticket| Event::Commit(ticket, commit(id, generation, "t", offset)))
    }

    pub(super) fn fetched(&mut self, topic: &str) -> FetchedOffsets {
        let selection = OffsetSelection::Partitions(vec![(topic.into(), 0)]);
        received(self.submit(|ticket| Event::FetchOffsets(ticket, selection, None))).unwrap()
    }

    pub(super) fn committed(&mut self, topic: &str) -> Option<i64> {
        let offsets = self.fetched(topic).offsets;
        offsets[0].2.as_ref().map(|offset| offset.offset)
    }

    /// An offset as part of a producer's transaction.
    pub(super) fn commit_transactional(
        &mut self,
        producer: i64,
        offset: i64,
    ) -> ReplyReceiver<CommitReply> {
        let commit = commit("", -1, "t", offset);
        self.submit(|ticket| Event::TransactionalCommit(ticket, commit, (producer, 0)))
    }

    pub(super) fn end_transaction(&mut self, producer: i64, commits: bool) {
        self.log.push(Entry::End(producer, commits));
        self.step(Event::TransactionEnded(producer, commits));
    }

    pub(super) fn describe(&mut self) -> Result<ClassicDescription, GroupError> {
        received(self.submit(Event::Describe))
    }

    /// Forms a stable group of the leader `a-1` and the member `b-2`, and returns its generation.
    pub(super) fn stable_pair(&mut self) -> i32 {
        let mut a = self.join(old_client("a"));
        self.advance_time(5_000);
        let first = joined(&mut a);
        let mut b = self.join(old_client("b"));
        let mut a = self.rejoin(&first.member_id);
        let generation = joined(&mut a).generation;
        assert_eq!(joined(&mut b).generation, generation);
        let b = self.sync("b-2", generation, &[]);
        let a = self.sync("a-1", generation, &[("a-1", "p0"), ("b-2", "p1")]);
        assert_eq!(assignment_text(a), "p0");
        assert_eq!(assignment_text(b), "p1");
        generation
    }
}

/// Takes a response that must have arrived.
pub(super) fn received<T>(mut receiver: ReplyReceiver<T>) -> T {
    receiver.try_recv().expect("answered by now")
}

/// Whether the response is still pending.
pub(super) fn is_pending<T>(receiver: &mut ReplyReceiver<T>) -> bool {
    matches!(
        receiver.try_recv(),
        Err(oneshot::error::TryRecvError::Empty)
    )
}

pub(super) fn joined(receiver: &mut ReplyReceiver<JoinReply>) -> ClassicJoinResponse {
    match receiver.try_recv().expect("answered by now") {
        JoinReply::Joined(joined) => joined,
        other => panic!("not joined: {other:?}"),
    }
}

pub(super) fn refused(mut receiver: ReplyReceiver<JoinReply>) -> GroupError {
    match receiver.try_recv().expect("answered by now") {
        JoinReply::Refused(refusal) => refusal,
        other => panic!("not refused: {other:?}"),
    }
}

pub(super) fn assignment_text(receiver: ReplyReceiver<SyncReply>) -> String {
    String::from_utf8(received(receiver).expect("a share").assignment.to_vec()).unwrap()
}

/// A client of JoinGroup 0 to 3: it joins at once, and need not come back with an id.
pub(super) fn old_client(name: &str) -> ClassicJoinRequest {
    ClassicJoinRequest {
        member_id: "".into(),
        fresh_member_id: "".into(),
        instance_id: None,
        client_id: name.into(),
        client_host: "/127.0.0.1".into(),
        session_timeout: 10_000,
        rebalance_timeout: 60_000,
        protocol_type: "consumer".into(),
        protocols: vec![protocol("range", &["t"])],
        supports_member_id_required: false,
        supports_skip_assignment: false,
        reason: None,
    }
}

/// A client of JoinGroup 9.
pub(super) fn client(name: &str) -> ClassicJoinRequest {
    ClassicJoinRequest {
        supports_member_id_required: true,
        supports_skip_assignment: true,
        ..old_client(name)
    }
}

/// A static member of JoinGroup 9.
pub(super) fn static_client(instance: &str) -> ClassicJoinRequest {
    ClassicJoinRequest {
        instance_id: Some(instance.into()),
        ..client(instance)
    }
}

/// A protocol with a subscription in the clients' own format.
pub(super) fn protocol(name: &str, topics: &[&str]) -> Protocol {
    let mut metadata = vec![0, 1];
    metadata.extend((topics.len() as i32).to_be_bytes());
    for topic in topics {
        metadata.extend((topic.len() as i16).to_be_bytes());
        metadata.extend(topic.as_bytes());
    }
    Protocol {
        name: name.into(),
        metadata: metadata.into(),
    }
}

pub(super) fn sync_request(
    id: &str,
    generation: i32,
    assignments: Vec<(Name, Bytes)>,
) -> ClassicSyncRequest {
    ClassicSyncRequest {
        member_id: id.into(),
        generation,
        instance_id: None,
        protocol_type: None,
        protocol: None,
        assignments,
    }
}

/// The id that the topic of every commit has.
pub(super) const TOPIC_ID: [u8; 16] = [4; 16];

pub(super) fn commit(id: &str, generation: i32, topic: &str, offset: i64) -> CommitRequest {
    CommitRequest {
        member_id: id.into(),
        generation,
        instance_id: None,
        retention: None,
        supports_member_epoch: true,
        offsets: vec![OffsetToCommit {
            topic: topic.into(),
            topic_id: TOPIC_ID,
            partition: 0,
            offset,
            leader_epoch: 3,
            metadata: "note".into(),
        }],
    }
}
