//! Routes requests to the protocol that a group uses, and converts between the two.

use crate::catalog::Catalog;
use crate::classic::ClassicGroup;
use crate::consumer::{
    AssignmentResult, ConsumerDescription, ConsumerGroup, ConsumerHeartbeat, Context,
    HeartbeatResponse, JOIN_EPOCH, PROTOCOL_TYPE,
};
use crate::event::{
    ClassicDescription, ClassicHeartbeat, ClassicJoinRequest, ClassicSyncRequest, CommitRequest,
    GroupError, GroupResult, JoinReply, LeaveReply, LeavingMember, Millis, Name, SyncReply, Ticket,
};
use crate::limits::GroupLimits;
use crate::offsets::TopicsInUse;
use crate::record::Record;
use std::collections::BTreeSet;

/// A group that only stores offsets is an empty classic group.
#[derive(Debug)]
#[expect(
    clippy::large_enum_variant,
    reason = "most groups are of the larger variant"
)]
pub(super) enum Membership {
    Classic(ClassicGroup),
    Consumer(ConsumerGroup),
}

impl Membership {
    pub const TYPE_NAMES: [&'static str; 2] = ["classic", "consumer"];
    pub const STATE_NAMES: [&'static str; 6] = [
        "Empty",
        "PreparingRebalance",
        "CompletingRebalance",
        "Assigning",
        "Reconciling",
        "Stable",
    ];

    pub fn type_name(&self) -> &'static str {
        match self {
            Self::Classic(_) => "classic",
            Self::Consumer(_) => "consumer",
        }
    }

    pub fn state_name(&self) -> &'static str {
        match self {
            Self::Classic(group) => group.state_name(),
            Self::Consumer(group) => group.state_name(),
        }
    }

    pub fn protocol_type(&self) -> Name {
        match self {
            Self::Classic(group) => group.metadata.protocol_type().cloned().unwrap_or_default(),
            Self::Consumer(_) => PROTOCOL_TYPE.into(),
        }
    }

    /// Increases with each rebalance.
    pub fn generation(&self) -> i32 {
        match self {
            Self::Classic(group) => group.metadata.generation(),
            Self::Consumer(group) => group.assignment_epoch(),
        }
    }

    pub fn members_count(&self) -> usize {
        match self {
            Self::Classic(group) => group.metadata.members_count(),
            Self::Consumer(group) => group.members_count(),
        }
    }

    pub fn is_empty(&self) -> bool {
        match self {
            Self::Classic(group) => group.is_empty(),
            Self::Consumer(group) => group.members_count() == 0,
        }
    }

    pub fn empty_since(&self) -> Option<Millis> {
        match self {
            Self::Classic(group) => group.metadata.state_since().filter(|_| group.is_empty()),
            Self::Consumer(group) => group.empty_since(),
        }
    }

    pub fn next_deadline(&self, limits: &GroupLimits) -> Option<Millis> {
        match self {
            Self::Classic(group) => group.next_deadline(),
            Self::Consumer(group) => group.next_deadline(limits),
        }
    }

    pub fn topics_in_use(&self, catalog: &Catalog) -> TopicsInUse {
        match self {
            Self::Classic(group) => group.topics_in_use(),
            Self::Consumer(group) => group.topics_in_use(catalog),
        }
    }

    /// The topics whose offsets may not be deleted. `None` if the members are not consumers.
    pub fn subscribed_topics(&self, catalog: &Catalog) -> Option<TopicsInUse> {
        match self {
            Self::Classic(group) => group.subscribed_topics(),
            Self::Consumer(group) => Some(group.topics_in_use(catalog)),
        }
    }

    pub fn tombstones(&self) -> Vec<Record> {
        match self {
            Self::Classic(group) => {
                Vec::from_iter((group.metadata.generation() > 0).then_some(Record::Group(None)))
            }
            Self::Consumer(group) => group.tombstones(),
        }
    }

    pub fn describe_classic(&self) -> Result<ClassicDescription, GroupError> {
        match self {
            Self::Classic(group) => Ok(group.describe()),
            Self::Consumer(_) => Err(GroupError::NotFound),
        }
    }

    pub fn describe_consumer(&self) -> Result<ConsumerDescription, GroupError> {
        match self {
            Self::Classic(_) => Err(GroupError::NotFound),
            Self::Consumer(group) => Ok(group.describe()),
        }
    }

    pub fn join(
        &mut self,
        ticket: Ticket<JoinReply>,
        join: ClassicJoinRequest,
        cx: &mut Context<'_>,
    ) {
        match self {
            Self::Classic(group) => group.on_join(cx.now, ticket, join, cx.out),
            Self::Consumer(group) => group.on_classic_join(ticket, join, cx),
        }
    }

    pub fn sync(
        &mut self,
        ticket: Ticket<SyncReply>,
        sync: ClassicSyncRequest,
        cx: &mut Context<'_>,
    ) {
        match self {
            Self::Classic(group) => group.on_sync(cx.now, ticket, sync, cx.out),
            Self::Consumer(group) => group.on_classic_sync(ticket, &sync, cx),
        }
    }

    pub fn leave(
        &mut self,
        ticket: Ticket<LeaveReply>,
        leaving: Vec<LeavingMember>,
        cx: &mut Context<'_>,
    ) {
        match self {
            Self::Classic(group) => group.on_leave(cx.now, ticket, leaving, cx.out),
            Self::Consumer(group) => group.on_leave(ticket, &leaving, cx),
        }
    }

    pub fn on_tick(&mut self, cx: &mut Context<'_>) {
        match self {
            Self::Classic(group) => group.on_tick(cx.now, cx.out),
            Self::Consumer(group) => group.on_tick(cx),
        }
    }

    pub fn heartbeat(
        &mut self,
        ticket: Ticket<GroupResult>,
        heartbeat: &ClassicHeartbeat,
        cx: &mut Context<'_>,
    ) {
        let result = match self {
            Self::Classic(group) => group.on_heartbeat(cx.now, heartbeat),
            Self::Consumer(group) => group.on_classic_heartbeat(heartbeat, cx),
        };
        cx.out.reply(ticket.accept(result));
    }

    pub fn on_assigned(&mut self, result: AssignmentResult, cx: &mut Context<'_>) {
        if let Self::Consumer(group) = self {
            group.on_assigned(result, cx);
        }
    }

    pub fn admit_commit(
        &mut self,
        now: Millis,
        commit: &CommitRequest,
        transactional: bool,
    ) -> GroupResult {
        match self {
            Self::Classic(group) if transactional => group.check_transactional_commit(commit),
            Self::Classic(group) => group
                .check_commit(commit)
                .map(|()| group.metadata.renew_session(now, &commit.member_id)),
            Self::Consumer(group) => group.check_commit(commit, transactional),
        }
    }

    /// The positions of those offsets in a commit that may belong to a deleted topic. A classic group does not know topic IDs.
    pub fn offsets_of_deleted_topics(
        &self,
        commit: &CommitRequest,
        catalog: &Catalog,
    ) -> BTreeSet<usize> {
        match self {
            Self::Classic(_) => BTreeSet::new(),
            Self::Consumer(group) => group.offsets_of_deleted_topics(commit, catalog),
        }
    }

    pub fn check_fetch(&self, member: Option<(Name, i32)>) -> GroupResult {
        match (self, member) {
            (Self::Consumer(group), Some((id, epoch))) => group.check_fetch(&id, epoch),
            _ => Ok(()),
        }
    }

    pub fn consumer_heartbeat(
        &mut self,
        ticket: Ticket<Result<HeartbeatResponse, GroupError>>,
        request: ConsumerHeartbeat,
        cx: &mut Context<'_>,
    ) {
        match self {
            Self::Consumer(group) => group.on_heartbeat(ticket, request, cx),
            Self::Classic(classic) => match upgrade(classic, &request, cx) {
                Ok(mut group) => {
                    group.on_heartbeat(ticket, request, cx);
                    *self = Self::Consumer(group);
                }
                Err(refusal) => cx.out.reply(ticket.accept(Err(refusal))),
            },
        }
    }

    /// Converts to a classic group, if all members use that protocol.
    pub fn downgrade(&mut self, cx: &mut Context<'_>) {
        if let Self::Consumer(group) = self
            && let Some(record) = group.write_as_classic(cx)
        {
            let mut classic = ClassicGroup::new(*cx.limits);
            classic.metadata.restore_generation(cx.now, record);
            classic.activate(cx.now, cx.out);
            *self = Self::Classic(classic);
        }
    }
}

fn upgrade(
    classic: &mut ClassicGroup,
    request: &ConsumerHeartbeat,
    cx: &mut Context<'_>,
) -> Result<ConsumerGroup, GroupError> {
    // Removing the sender may have downgraded the group. Kafka's GROUP_ID_NOT_FOUND would be fatal to it.
    if request.member_epoch != JOIN_EPOCH {
        return Err(GroupError::UnknownMember);
    }
    if !classic.is_empty() && !cx.limits.consumer.migration_policy.allows_upgrade() {
        return Err(GroupError::UpgradeRefused(
            "group.consumer.migration.policy forbids it",
        ));
    }
    if !classic.is_empty()
        && classic
            .metadata
            .protocol_type()
            .is_none_or(|name| &**name != PROTOCOL_TYPE)
    {
        return Err(GroupError::UpgradeRefused("its members are not consumers"));
    }
    let group = ConsumerGroup::from_classic(
        classic.metadata.generation(),
        classic.metadata.export_members(),
        request,
        cx,
    )?;
    classic.fail_waiting_requests(cx.now, cx.out);
    Ok(group)
}
