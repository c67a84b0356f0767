//! Serves members of the classic protocol in a consumer group, during a migration.
//!
//! JoinGroup reconciles the member and returns its epoch as the generation, without a leader.
//! SyncGroup returns its assignment. Heartbeat tells it to rejoin when it can make progress.

use super::journal::Sequence;
use super::messages::{MemberState, PROTOCOL_TYPE};
use super::state::{ConsumerGroup, Context, Member};
use crate::catalog::Catalog;
use crate::event::{
    ClassicHeartbeat, ClassicJoinRequest, ClassicJoinResponse, ClassicSyncRequest,
    ClassicSyncResponse, GroupError, GroupResult, JoinReply, LeaveReply, LeavingMember, Millis,
    Name, Protocol, SyncReply, Ticket,
};
use bytes::Bytes;
use logd_base::config::group::MigrationPolicy;
use logd_proto::consumer_group_records::{ClassicMetadata, MemberMetadata, Partitions, by_topic};
use logd_proto::consumer_protocol::{decode_subscription, encode_assignment};
use logd_proto::message;
use logd_proto::messages::ConsumerProtocolAssignment;
use logd_proto::messages::consumer_protocol_assignment::TopicPartition;
use std::sync::Arc;

/// All versions of an assignment have the same fields, and every client reads the first.
const ASSIGNMENT_VERSION: i16 = 0;

/// Partitions by topic id. Unknown topics are left out.
pub(super) fn resolve<'a>(
    topics: impl Iterator<Item = (&'a str, &'a Vec<i32>)>,
    catalog: &Catalog,
) -> Partitions {
    let known = topics.filter_map(|(name, indexes)| Some((catalog.topic(name)?.0, indexes)));
    known
        .flat_map(|(id, indexes)| indexes.iter().map(move |index| (id, *index)))
        .collect()
}

/// A member's metadata, without its ids, and the partitions that it reports as owned.
pub(super) fn parse_subscription(
    protocols: Vec<Protocol>,
    session_timeout: Millis,
    rebalance_timeout: Millis,
    catalog: &Catalog,
) -> Option<(MemberMetadata, Partitions)> {
    let (_, subscription) = decode_subscription(protocols.first()?.metadata.clone()).ok()?;
    let owned = subscription
        .owned_partitions
        .iter()
        .map(|t| (t.topic.as_str(), &t.partitions));
    let classic = message!(ClassicMetadata {
        session_timeout_ms: session_timeout.try_into().ok()?,
        protocols: protocols
            .into_iter()
            .map(|p| (p.name, p.metadata))
            .collect(),
    });
    let metadata = message!(MemberMetadata {
        rack_id: subscription.rack_id.as_deref().map(Name::from),
        topics: Arc::new(
            subscription
                .topics
                .iter()
                .map(|t| t.as_str().into())
                .collect()
        ),
        rebalance_timeout_ms: rebalance_timeout.try_into().ok()?,
        classic: Some(classic),
    });
    Some((metadata, resolve(owned, catalog)))
}

pub(super) fn classic_assignment(member: &MemberState, catalog: &Catalog) -> Bytes {
    let topics = by_topic(member.current.assigned.keys()).into_iter();
    let topics = topics.filter_map(|(id, partitions)| {
        Some(message!(TopicPartition {
            topic: catalog.name_of(&id)?.into(),
            partitions
        }))
    });
    let assignment = message!(ConsumerProtocolAssignment {
        assigned_partitions: topics.collect()
    });
    encode_assignment(&assignment, ASSIGNMENT_VERSION).unwrap_or_default()
}

impl Member {
    pub(super) fn classic_protocols(&self) -> impl Iterator<Item = &(Name, Bytes)> {
        self.state
            .metadata
            .classic
            .iter()
            .flat_map(|classic| &classic.protocols)
    }

    pub(super) fn subscription_for(&self, protocol: &Name) -> Option<&Bytes> {
        Some(
            &self
                .classic_protocols()
                .find(|(name, _)| name == protocol)?
                .1,
        )
    }
}

impl ConsumerGroup {
    pub fn on_classic_join(
        &mut self,
        ticket: Ticket<JoinReply>,
        join: ClassicJoinRequest,
        cx: &mut Context<'_>,
    ) {
        let (reply, change) = self
            .classic_join(join, cx)
            .unwrap_or_else(|refusal| (JoinReply::Refused(refusal), 0));
        cx.journal.respond_after(change, cx.out, |written| {
            ticket.accept(written.map_or_else(JoinReply::Refused, |()| reply))
        });
    }

    fn classic_join(
        &mut self,
        join: ClassicJoinRequest,
        cx: &mut Context<'_>,
    ) -> Result<(JoinReply, Sequence), GroupError> {
        if !(cx.limits.session_timeout_ms_min..=cx.limits.session_timeout_ms_max)
            .contains(&join.session_timeout)
        {
            return Err(GroupError::InvalidSessionTimeout);
        }
        cx.journal.check_capacity()?;
        self.check_size_limit(&join.member_id, join.instance_id.as_ref(), cx.limits)?;
        // Members from before a change of the policy may stay.
        let known = match &join.instance_id {
            Some(instance) => self.instances.get(instance),
            None => Some(&join.member_id),
        };
        let known = known.and_then(|id| self.members.get(id));
        if cx.limits.consumer.migration_policy == MigrationPolicy::Disabled
            && !known.is_some_and(Member::is_classic)
        {
            return Err(GroupError::InconsistentProtocol);
        }
        // A later downgrade needs a protocol that all classic members support.
        let classic = self.members.values().filter(|member| member.is_classic());
        let is_common = |offered: &Protocol| {
            classic
                .clone()
                .all(|m| m.subscription_for(&offered.name).is_some())
        };
        let is_supported =
            &*join.protocol_type == PROTOCOL_TYPE && join.protocols.iter().any(is_common);
        let protocol = join
            .protocols
            .first()
            .filter(|_| is_supported)
            .ok_or(GroupError::InconsistentProtocol)?
            .name
            .clone();
        if join.member_id.is_empty()
            && join.supports_member_id_required
            && join.instance_id.is_none()
        {
            return Ok((JoinReply::MemberIdRequired(join.fresh_member_id), 0));
        }
        let parsed = parse_subscription(
            join.protocols,
            join.session_timeout,
            join.rebalance_timeout,
            cx.catalog,
        );
        let (mut metadata, mut owned) = parsed.ok_or(GroupError::InconsistentProtocol)?;

        let id = if !join.member_id.is_empty() {
            if join.instance_id.is_some() {
                self.member(&join.member_id, join.instance_id.as_ref())?;
            }
            join.member_id
        } else {
            owned.clear();
            join.fresh_member_id
        };
        (
            metadata.instance_id,
            metadata.client_id,
            metadata.client_host,
        ) = (join.instance_id, join.client_id, join.client_host);
        self.upsert(&id, metadata, cx)?;
        self.update_target(cx);
        self.reconcile(&id, Some(&owned), cx);

        let member = self.member_mut(&id)?;
        member
            .rebalance_deadline
            .take_if(|_| member.state.current.revoking.is_empty());
        member.start_rebalance_timer(cx.now);
        let (generation, change) = (member.state.current.epoch, member.last_change);
        self.renew_session(&id, cx.now, cx.limits);
        let joined = ClassicJoinResponse {
            generation,
            protocol_type: join.protocol_type,
            protocol,
            leader: Name::default(),
            member_id: id,
            members: Vec::new(),
            skip_assignment: false,
        };
        Ok((JoinReply::Joined(joined), change))
    }

    fn classic_member(
        &self,
        id: &Name,
        instance_id: Option<&Name>,
        generation: i32,
    ) -> Result<&Member, GroupError> {
        match self.member(id, instance_id)? {
            member if !member.is_classic() => Err(GroupError::UnknownMember),
            member if member.state.current.epoch != generation => {
                Err(GroupError::IllegalGeneration)
            }
            member => Ok(member),
        }
    }

    pub fn on_classic_sync(
        &mut self,
        ticket: Ticket<SyncReply>,
        sync: &ClassicSyncRequest,
        cx: &mut Context<'_>,
    ) {
        let reply = self.classic_sync(sync, cx);
        let change = self
            .members
            .get(&sync.member_id)
            .map_or(0, |member| member.last_change);
        cx.journal
            .respond_after(change, cx.out, |written| ticket.accept(written.and(reply)));
    }

    fn classic_sync(&mut self, sync: &ClassicSyncRequest, cx: &mut Context<'_>) -> SyncReply {
        let id = &sync.member_id;
        let member = self.classic_member(id, sync.instance_id.as_ref(), sync.generation)?;
        let is_consumer = sync
            .protocol_type
            .as_deref()
            .is_none_or(|name| name == PROTOCOL_TYPE);
        let protocol = member
            .classic_protocols()
            .find(|(name, _)| sync.protocol.as_ref().is_none_or(|named| named == name));
        let (protocol, _) = protocol
            .filter(|_| is_consumer)
            .ok_or(GroupError::InconsistentProtocol)?;
        let synced = ClassicSyncResponse {
            protocol_type: PROTOCOL_TYPE.into(),
            protocol: protocol.clone(),
            assignment: classic_assignment(&member.state, cx.catalog),
        };
        // A member that has partitions to revoke learns of them only from this response.
        if member.state.current.revoking.is_empty() {
            if sync.generation < self.assignment_epoch {
                return Err(self.request_rejoin(id, cx));
            }
            self.member_mut(id)?.rebalance_deadline = None;
        }
        self.renew_session(id, cx.now, cx.limits);
        Ok(synced)
    }

    pub fn on_classic_heartbeat(
        &mut self,
        heartbeat: &ClassicHeartbeat,
        cx: &mut Context<'_>,
    ) -> GroupResult {
        let id = &heartbeat.member_id;
        self.update_target(cx);
        let member =
            self.classic_member(id, heartbeat.instance_id.as_ref(), heartbeat.generation)?;
        let MemberState {
            current, target, ..
        } = &member.state;
        // An eager member stops all its partitions to rejoin, so it waits until all new ones are free.
        let is_released = || {
            target
                .iter()
                .all(|p| current.assigned.contains_key(p) || !self.held.contains(p))
        };
        if current.epoch < self.assignment_epoch
            || !current.revoking.is_empty()
            || (current.awaits_release && is_released())
        {
            return Err(self.request_rejoin(id, cx));
        }
        self.renew_session(id, cx.now, cx.limits);
        Ok(())
    }

    fn request_rejoin(&mut self, id: &Name, cx: &Context<'_>) -> GroupError {
        if let Some(member) = self.members.get_mut(id) {
            member.start_rebalance_timer(cx.now);
        }
        self.renew_session(id, cx.now, cx.limits);
        GroupError::RebalanceInProgress
    }

    /// LeaveGroup, with which administrators also remove members of the consumer protocol.
    pub fn on_leave(
        &mut self,
        ticket: Ticket<LeaveReply>,
        leaving: &[LeavingMember],
        cx: &mut Context<'_>,
    ) {
        let results = leaving.iter().map(|leaving| {
            let holder = leaving
                .instance_id
                .as_ref()
                .and_then(|instance| self.instances.get(instance));
            let id = holder
                .filter(|_| leaving.member_id.is_empty())
                .unwrap_or(&leaving.member_id)
                .clone();
            self.member(&id, leaving.instance_id.as_ref())?;
            self.remove(&id, "LeaveGroup request", cx);
            Ok(())
        });
        let results = results.collect();
        cx.journal
            .respond_after(cx.journal.last_sequence(), cx.out, |written| {
                ticket.accept(written.map(|()| results))
            });
    }
}
