//! One share group: its members, their assignment, and the saved state of its partitions.
//!
//! A change takes effect at once and marks its record as changed. The shard responds only when those records are committed.

use crate::error::ShareError;
use crate::format::{
    self, Assignment, GroupValue, Heartbeat, MemberDescription, MemberValue, Operation,
    PartitionEntry, PartitionValue, Reset, Response, Snapshot, TopicPartitions, TopicValue,
};
use crate::{Name, PartitionId};
use bytes::Bytes;
use logd_base::config::start::ShareSettings;
use logd_coordinator::Millis;
use logd_proto::collect::CollectBTree;
use logd_proto::{ErrorCode, Uuid};
use std::collections::{BTreeMap, BTreeSet, HashMap};

const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;

/// Selects one of a group's records.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RecordKey {
    Group,
    Member(Name),
    Topic(Uuid),
    Partition(PartitionId),
}

impl RecordKey {
    /// The topic whose state the record holds.
    pub fn topic(&self) -> Option<Uuid> {
        match self {
            Self::Group | Self::Member(_) => None,
            Self::Topic(id) | Self::Partition((id, _)) => Some(*id),
        }
    }
}

/// What a request depends on besides the group.
pub struct RequestContext<'a> {
    pub now: Millis,
    pub settings: &'a ShareSettings,
    /// A topic's id and number of partitions.
    pub topic: &'a dyn Fn(&str) -> Option<(Uuid, i32)>,
    pub random: u64,
}

#[derive(Debug)]
struct Member {
    metadata: MemberValue,
    /// The previous and the current epoch. They are not stored, so a new coordinator accepts any that the group has had.
    epochs: Option<(i32, i32)>,
    deadline: Millis,
}

#[derive(Debug, Default)]
pub struct ShareGroup {
    /// 0 if the group does not exist.
    epoch: i32,
    members: BTreeMap<Name, Member>,
    /// The subscribed topics, as the assignment of this epoch has them.
    subscribed: BTreeMap<String, (Uuid, i32)>,
    topics: BTreeMap<Uuid, TopicValue>,
    partitions: BTreeMap<PartitionId, PartitionValue>,
    changed: BTreeSet<RecordKey>,
    /// No session expires earlier. Heartbeats do not keep it exact, because that takes a scan of the members.
    next_timeout: Option<Millis>,
}

impl ShareGroup {
    /// # Errors
    /// If the value does not decode.
    pub fn replay(&mut self, key: RecordKey, value: Option<Bytes>) -> Result<(), String> {
        match (key, value) {
            (RecordKey::Group, None) => self.epoch = 0,
            (RecordKey::Group, Some(value)) => {
                self.epoch = format::decode::<GroupValue>(value)?.epoch;
            }
            (RecordKey::Member(id), None) => drop(self.members.remove(&id)),
            (RecordKey::Member(id), Some(value)) => {
                let member = Member {
                    metadata: format::decode(value)?,
                    epochs: None,
                    deadline: 0,
                };
                self.members.insert(id, member);
            }
            (RecordKey::Topic(id), None) => _ = self.topics.remove(&id),
            (RecordKey::Topic(id), Some(value)) => {
                self.topics.insert(id, format::decode(value)?);
            }
            (RecordKey::Partition(id), None) => drop(self.partitions.remove(&id)),
            (RecordKey::Partition(id), Some(value)) => {
                self.partitions.insert(id, format::decode(value)?);
            }
        }
        Ok(())
    }

    /// The current value of a record; `None` is a tombstone.
    pub fn record(&self, key: &RecordKey) -> Option<Bytes> {
        let epoch = self.epoch;
        match key {
            RecordKey::Group => (epoch > 0).then(|| format::encode(&GroupValue { epoch })),
            RecordKey::Member(id) => Some(format::encode(&self.members.get(id)?.metadata)),
            RecordKey::Topic(id) => self.topics.get(id).map(format::encode),
            RecordKey::Partition(id) => self.partitions.get(id).map(format::encode),
        }
    }

    pub fn take_changed(&mut self) -> BTreeSet<RecordKey> {
        std::mem::take(&mut self.changed)
    }

    /// Starts the sessions of a loaded group.
    pub fn activate(&mut self, cx: &RequestContext<'_>) {
        for member in self.members.values_mut() {
            member.deadline = cx.now + cx.settings.session_timeout_ms;
        }
        self.update_next_timeout();
        if self.has_members() {
            self.refresh_topics(cx);
        }
    }

    /// A deletion that was interrupted can leave records without the group's own.
    pub fn exists(&self) -> bool {
        self.epoch > 0
            || self.has_members()
            || !self.topics.is_empty()
            || !self.partitions.is_empty()
    }

    pub fn member_count(&self) -> usize {
        self.members.len()
    }

    pub fn has_members(&self) -> bool {
        !self.members.is_empty()
    }

    pub fn snapshots(&self) -> impl Iterator<Item = (PartitionId, &Snapshot)> {
        let all = self.partitions.iter();
        all.filter_map(|(id, value)| Some((*id, value.snapshot.as_ref()?)))
    }

    /// The topics of which the group has state, with repetitions.
    pub fn topic_ids(&self) -> impl Iterator<Item = Uuid> {
        let of_partitions = self.partitions.keys().map(|id| id.0);
        self.topics.keys().copied().chain(of_partitions)
    }

    /// Whether [`Self::topic_ids`] has this one.
    pub fn has_topic(&self, id: Uuid) -> bool {
        let mut partitions = self.partitions.range((id, i32::MIN)..=(id, i32::MAX));
        self.topics.contains_key(&id) || partitions.next().is_some()
    }

    /// When [`Self::expire`] is due, which may be before any session expires.
    pub fn next_deadline(&self) -> Option<Millis> {
        self.next_timeout
    }

    fn update_next_timeout(&mut self) {
        self.next_timeout = self.members.values().map(|member| member.deadline).min();
    }

    /// Removes the members whose sessions have expired, and returns their ids.
    pub fn expire(&mut self, now: Millis) -> Vec<Name> {
        let expired = self.members.iter().filter(|(_, m)| m.deadline <= now);
        let expired: Vec<_> = expired.map(|(id, _)| id.clone()).collect();
        expired.iter().for_each(|id| self.remove_member(id));
        self.update_next_timeout();
        expired
    }

    /// # Errors
    /// With Kafka's code for the request.
    pub fn handle(
        &mut self,
        operation: Operation,
        cx: &RequestContext<'_>,
    ) -> Result<Response, ShareError> {
        let may_create = match &operation {
            Operation::Heartbeat(heartbeat) => heartbeat.may_create_group,
            Operation::ResetOffsets(resets) => resets.may_create_group,
            _ => false,
        };
        if !self.exists() && !may_create {
            return Err(ShareError::NO_GROUP);
        }
        let mut response = Response::default();
        match operation {
            Operation::Heartbeat(heartbeat) => return self.heartbeat(heartbeat, cx),
            Operation::Describe(()) => (response.epoch, response.members) = self.describe(),
            Operation::ListOffsets(()) => response.partitions = self.list_offsets(),
            Operation::Load(entry) => return self.load(entry, cx.random),
            Operation::Save(entry) => self.save(entry)?,
            Operation::ResetOffsets(_) | Operation::DeleteOffsets(_) | Operation::Delete(())
                if self.has_members() =>
            {
                let why = "the group has members; stop its consumers first";
                return Err(ShareError::of(ErrorCode::NonEmptyGroup, why));
            }
            Operation::ResetOffsets(resets) => {
                self.bump_epoch();
                resets.partitions.into_iter().for_each(|r| self.reset(r));
            }
            Operation::DeleteOffsets(mut wanted) => {
                wanted
                    .topics
                    .retain(|t| self.topics.contains_key(&t.topic.into()));
                let ids: BTreeSet<Uuid> =
                    wanted.topics.iter().map(|t| t.topic.into()).collect_btree();
                self.forget_topics(|id| ids.contains(id));
                response.assignment = Some(wanted);
            }
            Operation::Delete(()) => {
                self.forget_topics(|_| true);
                self.epoch = 0;
                self.changed.insert(RecordKey::Group);
            }
        }
        Ok(response)
    }

    fn heartbeat(
        &mut self,
        heartbeat: Heartbeat,
        cx: &RequestContext<'_>,
    ) -> Result<Response, ShareError> {
        let (id, sent_epoch) = (Name::from(heartbeat.member_id), heartbeat.member_epoch);
        self.check_member(&id, sent_epoch, cx.settings)?;
        if sent_epoch == LEAVE_EPOCH {
            self.remove_member(&id);
            let epoch = LEAVE_EPOCH;
            return Ok(Response {
                epoch,
                ..Response::default()
            });
        }
        let is_full_request = heartbeat.metadata.is_some();
        if let Some(metadata) = heartbeat.metadata {
            self.update_member(&id, metadata);
        }
        let names = self
            .members
            .get(&id)
            .map_or(&[][..], |m| &m.metadata.topics);
        let is_current = |name: &String| self.subscribed.get(name).copied() == (cx.topic)(name);
        if !names.iter().all(is_current) {
            self.refresh_topics(cx);
        }
        let epoch = self.epoch;
        if let Some(member) = self.members.get_mut(&id) {
            member.deadline = cx.now + cx.settings.session_timeout_ms;
            member.epochs = Some((sent_epoch, epoch));
            self.next_timeout = Some(
                self.next_timeout
                    .unwrap_or(Millis::MAX)
                    .min(member.deadline),
            );
        }
        Ok(Response {
            epoch,
            assignment: (is_full_request || sent_epoch != epoch)
                .then(|| self.assignment(&id, &self.subscribers())),
            ..Response::default()
        })
    }

    fn check_member(
        &self,
        id: &str,
        epoch: i32,
        settings: &ShareSettings,
    ) -> Result<(), ShareError> {
        let Some(member) = self.members.get(id) else {
            return match epoch {
                JOIN_EPOCH if self.members.len() < settings.members_max => Ok(()),
                JOIN_EPOCH => Err(ShareError::new(
                    ErrorCode::GroupMaxSizeReached,
                    format!(
                        "the group has {} members (group.share.max.size)",
                        self.members.len()
                    ),
                )),
                _ => Err(ErrorCode::UnknownMemberId.into()),
            };
        };
        let is_known = member
            .epochs
            .map_or(epoch <= self.epoch, |(previous, current)| {
                epoch == previous || epoch == current
            });
        match is_known || epoch == JOIN_EPOCH || epoch == LEAVE_EPOCH {
            true => Ok(()),
            false => Err(ErrorCode::FencedMemberEpoch.into()),
        }
    }

    fn update_member(&mut self, id: &Name, mut metadata: MemberValue) {
        let old = self.members.get(id).map(|member| &member.metadata);
        // Clients send their rack only when they join.
        metadata.rack = metadata.rack.or_else(|| old?.rack.clone());
        if old == Some(&metadata) {
            return;
        }
        if old.is_none_or(|old| old.topics != metadata.topics) {
            self.bump_epoch();
        }
        let member = Member {
            metadata,
            epochs: None,
            deadline: 0,
        };
        self.members.insert(id.clone(), member);
        self.changed.insert(RecordKey::Member(id.clone()));
    }

    fn remove_member(&mut self, id: &Name) {
        self.members.remove(id);
        self.changed.insert(RecordKey::Member(id.clone()));
        self.bump_epoch();
    }

    /// One epoch covers all changes of a request. As in Kafka, the first is 2.
    fn bump_epoch(&mut self) {
        if self.changed.insert(RecordKey::Group) {
            self.epoch = self.epoch.checked_add(1).unwrap_or(0).max(2);
        }
    }

    /// A topic that is missing keeps its state, because this broker's metadata may lag.
    fn refresh_topics(&mut self, cx: &RequestContext<'_>) {
        let names = self.members.values().flat_map(|m| &m.metadata.topics);
        let found = names.filter_map(|name| Some((name.clone(), (cx.topic)(name)?)));
        self.subscribed = found.collect();
        for (id, partitions) in self.subscribed.values().copied().collect::<Vec<_>>() {
            self.add_topic(id, partitions);
        }
        self.bump_epoch();
    }

    fn add_topic(&mut self, id: Uuid, initial_partitions: i32) {
        self.topics.entry(id).or_insert_with(|| {
            self.changed.insert(RecordKey::Topic(id));
            TopicValue { initial_partitions }
        });
    }

    /// Drops all state of the selected topics.
    pub fn forget_topics(&mut self, selects: impl Fn(&Uuid) -> bool) {
        self.subscribed.retain(|_, (id, _)| !selects(id));
        let topics = self.topics.extract_if(.., |id, _| selects(id));
        let topics = topics.map(|(id, _)| RecordKey::Topic(id));
        let partitions = self.partitions.extract_if(.., |(id, _), _| selects(id));
        let before = self.changed.len();
        self.changed
            .extend(topics.chain(partitions.map(|(id, _)| RecordKey::Partition(id))));
        if self.changed.len() > before {
            self.bump_epoch();
        }
    }

    /// The members of each topic, in ascending order.
    fn subscribers(&self) -> HashMap<&str, Vec<&str>> {
        let mut subscribers: HashMap<_, Vec<_>> = HashMap::new();
        for (id, member) in &self.members {
            for topic in &member.metadata.topics {
                subscribers.entry(&**topic).or_default().push(&**id);
            }
        }
        subscribers
    }

    /// Kafka's `simple` assignor: all partitions of a topic have equally many members, and each subscriber has at least one.
    fn assignment(&self, id: &str, subscribers: &HashMap<&str, Vec<&str>>) -> Assignment {
        let names = self.members.get(id).map_or(&[][..], |m| &m.metadata.topics);
        let topics = names.iter().filter_map(|name| {
            let (topic, partitions) = *self.subscribed.get(name)?;
            let subscribers = subscribers.get(&**name)?;
            let (rank, count) = (subscribers.binary_search(&id).ok()?, subscribers.len());
            // Topics start at different members, so that the same ones do not get every remainder.
            let rank = (rank + usize::from(topic.as_bytes()[0])) % count;
            let size = usize::try_from(partitions).ok()?.max(1);
            let slots = (rank..count.next_multiple_of(size)).step_by(count);
            let mut partitions: Vec<_> = slots.map(|slot| (slot % size) as i32).collect();
            partitions.sort_unstable();
            let topic = topic.into();
            Some(TopicPartitions { topic, partitions })
        });
        let topics = topics.collect();
        Assignment { topics }
    }

    fn describe(&self) -> (i32, Vec<MemberDescription>) {
        let subscribers = self.subscribers();
        let members = self.members.iter().map(|(id, member)| MemberDescription {
            id: id.to_string(),
            epoch: member.epochs.map_or(self.epoch, |(_, current)| current),
            metadata: member.metadata.clone(),
            assignment: self.assignment(id, &subscribers),
        });
        (self.epoch, members.collect())
    }

    /// Includes the partitions that nobody has fetched yet.
    fn list_offsets(&self) -> Vec<PartitionEntry> {
        let initial = self.topics.iter();
        let initial =
            initial.flat_map(|(id, t)| (0..t.initial_partitions).map(|index| (*id, index)));
        let all: BTreeSet<_> = initial
            .chain(self.partitions.keys().copied())
            .collect_btree();
        let entries = all.into_iter().map(|id| PartitionEntry {
            topic: id.0.into(),
            index: id.1,
            value: self.partitions.get(&id).cloned().unwrap_or_default(),
        });
        entries.collect()
    }

    /// Hands a partition's state to its leader, and fences all that have loaded it before.
    fn load(&mut self, mut entry: PartitionEntry, token: u64) -> Result<Response, ShareError> {
        let id = (Uuid::from(entry.topic), entry.index);
        let Some(topic) = self.topics.get(&id.0) else {
            let why = "the group has not subscribed to this topic";
            return Err(ShareError::of(ErrorCode::UnknownTopicOrPartition, why));
        };
        let stored = self.partitions.entry(id).or_default();
        if entry.value.leader_epoch < stored.leader_epoch {
            return Err(ErrorCode::FencedLeaderEpoch.into());
        }
        (stored.token, stored.version) = (Some(token), 0);
        stored.leader_epoch = entry.value.leader_epoch;
        entry.value = stored.clone();
        self.changed.insert(RecordKey::Partition(id));
        Ok(Response {
            is_added_partition: entry.index >= topic.initial_partitions,
            partitions: vec![entry],
            ..Response::default()
        })
    }

    fn save(&mut self, entry: PartitionEntry) -> Result<(), ShareError> {
        let (id, value) = ((Uuid::from(entry.topic), entry.index), entry.value);
        let stored = self.partitions.get_mut(&id);
        let stored = stored.filter(|stored| stored.token.is_some() && stored.token == value.token);
        let stored = stored.ok_or(ErrorCode::FencedStateEpoch)?;
        // A request that timed out can arrive after its successor.
        if value.version > stored.version {
            *stored = value;
            self.changed.insert(RecordKey::Partition(id));
        }
        Ok(())
    }

    fn reset(&mut self, reset: Reset) {
        let id = (Uuid::from(reset.topic), reset.index);
        self.add_topic(id.0, reset.topic_partitions);
        let stored = self.partitions.entry(id).or_default();
        (stored.token, stored.leader_epoch) = (None, 0);
        stored.snapshot = reset.offset.map(|end_offset| Snapshot {
            end_offset,
            ..Snapshot::default()
        });
        self.changed.insert(RecordKey::Partition(id));
    }
}
