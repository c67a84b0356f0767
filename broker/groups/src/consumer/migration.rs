//! Converts a group between the two protocols, in one atomic change.

use super::classic_members::{classic_assignment, parse_subscription, resolve};
use super::job::truncate;
use super::journal::CHANGE_BYTES_MAX;
use super::messages::{ConsumerHeartbeat, MemberState, PROTOCOL_TYPE};
use super::state::{ConsumerGroup, Context, check_size, member_records};
use crate::event::{GroupError, Protocol};
use crate::record::{GroupRecord, MemberRecord, Record};
use logd_proto::consumer_group_records::{CurrentAssignment, MemberMetadata, Partitions};
use logd_proto::consumer_protocol::decode_assignment;
use logd_proto::message;
use std::sync::Arc;

const MALFORMED: GroupError =
    GroupError::UpgradeRefused("a subscription or assignment is malformed");
const TOO_LARGE: GroupError =
    GroupError::UpgradeRefused("its state exceeds one record batch of 1 MB");
const USER_DATA: GroupError =
    GroupError::UpgradeRefused("its assignor puts user data into assignments");

impl ConsumerGroup {
    /// Converts a classic group, unless the request that causes this would be refused anyway.
    pub fn from_classic(
        generation: i32,
        members: Vec<(MemberRecord, Vec<Protocol>)>,
        joining: &ConsumerHeartbeat,
        cx: &mut Context<'_>,
    ) -> Result<Self, GroupError> {
        let mut parsed = Vec::new();
        for (member, protocols) in members {
            let (_, assignment) = decode_assignment(member.assignment).map_err(|_| MALFORMED)?;
            // librdkafka's leader echoes the sticky assignor's subscription data, which no member reads.
            let is_sticky = protocols
                .iter()
                .all(|offered| &*offered.name == "cooperative-sticky");
            if !is_sticky && assignment.user_data.is_some_and(|data| !data.is_empty()) {
                return Err(USER_DATA);
            }
            let assigned = assignment
                .assigned_partitions
                .iter()
                .map(|t| (t.topic.as_str(), &t.partitions));
            let (mut metadata, owned) = parse_subscription(
                protocols,
                member.session_timeout,
                member.rebalance_timeout,
                cx.catalog,
            )
            .ok_or(MALFORMED)?;
            (
                metadata.instance_id,
                metadata.client_id,
                metadata.client_host,
            ) = (member.instance_id, member.client_id, member.client_host);
            parsed.push((
                member.member_id,
                Arc::new(metadata),
                resolve(assigned, cx.catalog),
                owned,
            ));
        }
        let all_assigned: Partitions = parsed
            .iter()
            .flat_map(|(_, _, assigned, _)| assigned)
            .copied()
            .collect();

        // Epoch 0 is reserved for joining.
        let epoch = generation.max(1);
        let mut group = Self::new(epoch, epoch, cx.out.timestamp(cx.now));
        let mut records = Vec::from_iter((generation > 0).then_some(Record::Group(None)));
        records.extend(group.epoch_records().map(Record::from));
        for (id, metadata, mut held, owned) in parsed {
            // During a rebalance, a cooperative member still consumes partitions that are in no assignment.
            held.extend(owned.difference(&all_assigned));
            held.retain(|partition| !group.held.contains(partition));
            if truncate(&mut held) > 0 || check_size(&id, &metadata, cx.journal).is_err() {
                return Err(TOO_LARGE);
            }
            let assigned = held.iter().map(|partition| (*partition, epoch)).collect();
            let current = message!(CurrentAssignment {
                epoch,
                previous_epoch: epoch,
                assigned
            });
            let state = MemberState {
                metadata,
                current: Arc::new(current),
                target: Arc::new(held),
            };
            records.extend(member_records(&id, Some(&state)).map(Record::from));
            group.insert(&id, state, cx.now, cx.limits);
        }
        group.check_size_limit(&joining.member_id, joining.instance_id.as_ref(), cx.limits)?;
        check_size(
            &joining.member_id,
            &Arc::new(joining.apply_to(MemberMetadata::default())),
            cx.journal,
        )?;
        if cx.journal.size_of(&records) > CHANGE_BYTES_MAX {
            return Err(TOO_LARGE);
        }
        let change = cx.journal.append(records);
        group
            .members
            .values_mut()
            .for_each(|member| member.last_change = change);
        if generation > 0 {
            cx.out.log("converted to the consumer protocol".into());
        }
        Ok(group)
    }

    /// Replaces the group's records with a classic group's, if that is possible now. A consumer
    /// group can serve classic members indefinitely, so there is no error.
    pub fn write_as_classic(&self, cx: &mut Context<'_>) -> Option<GroupRecord> {
        // A member whose epoch is not the generation would be fenced, and lose its partitions.
        let first = self.members.values().next();
        let generation = first.map_or(self.epoch, |member| member.state.current.epoch);
        if generation < 1
            || !self
                .members
                .values()
                .all(|m| m.is_classic() && m.state.current.epoch == generation)
        {
            return None;
        }
        let mut candidates = first
            .into_iter()
            .flat_map(|member| member.classic_protocols())
            .map(|(name, _)| name);
        let protocol = candidates.find(|name| {
            self.members
                .values()
                .all(|m| m.subscription_for(name).is_some())
        });
        let members = self.members.iter().map(|(id, member)| {
            let metadata = &member.state.metadata;
            Some(MemberRecord {
                member_id: id.clone(),
                instance_id: metadata.instance_id.clone(),
                client_id: metadata.client_id.clone(),
                client_host: metadata.client_host.clone(),
                rebalance_timeout: metadata.rebalance_timeout_ms.into(),
                session_timeout: metadata.classic.as_ref()?.session_timeout_ms.into(),
                subscription: member.subscription_for(protocol?)?.clone(),
                assignment: classic_assignment(&member.state, cx.catalog),
            })
        });
        let group = GroupRecord {
            protocol_type: PROTOCOL_TYPE.into(),
            generation,
            protocol: protocol.cloned(),
            leader: None,
            state_since: self.empty_since().unwrap_or(cx.out.timestamp(cx.now)),
            members: members.collect::<Option<_>>()?,
        };
        let mut records = self.tombstones();
        records.push(Record::Group(Some(group.clone())));
        if cx.journal.size_of(&records) > CHANGE_BYTES_MAX {
            return None;
        }
        cx.journal.append(records);
        cx.out.log("converted to the classic protocol".into());
        Some(group)
    }
}
