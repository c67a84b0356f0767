//! A member of a classic group: its protocols, its assignment and its waiting requests.
//!
//! At most one JoinGroup and one SyncGroup request wait for each member. A second request replaces
//! the first, which gets an error.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf, Bytes};
use logd_proto::collect::CollectBTree;

use crate::event::{ClassicJoinRequest, JoinReply, Millis, Name, Protocol, SyncReply, Ticket};
use crate::record::MemberRecord;

/// A new member cannot send heartbeats while its first JoinGroup waits, so only this timeout
/// detects that it is gone. The value is Kafka's, and exceeds the usual rebalance timeout.
pub(super) const NEW_MEMBER_TIMEOUT: Millis = 5 * 60 * 1000;

#[derive(Debug)]
pub(super) struct Member {
    pub(super) id: Name,
    pub(super) instance_id: Option<Name>,
    pub(super) client_id: Name,
    pub(super) client_host: Name,
    pub(super) rebalance_timeout: Millis,
    pub(super) session_timeout: Millis,
    pub(super) protocols: Vec<Protocol>,
    pub(super) assignment: Bytes,
    /// The order of joining. The earliest member becomes leader when there is none.
    pub(super) join_order: u64,
    /// Not yet part of any generation.
    pub(super) is_new: bool,
    /// Has asked for its assignment in this generation.
    pub(super) has_synced: bool,
    pub(super) awaiting_join: Option<Ticket<JoinReply>>,
    pub(super) awaiting_sync: Option<Ticket<SyncReply>>,
    pub(super) session_deadline: Millis,
}

impl Member {
    pub(super) fn update(&mut self, join: ClassicJoinRequest) {
        self.client_id = join.client_id;
        self.client_host = join.client_host;
        self.rebalance_timeout = join.rebalance_timeout;
        self.session_timeout = join.session_timeout;
        self.protocols = join.protocols;
    }

    pub(super) fn renew_session(&mut self, now: Millis) {
        self.session_deadline = now.saturating_add(self.session_timeout);
    }

    /// When the session expires. A waiting request keeps it alive, unless the member is new.
    pub(super) fn expires_at(&self) -> Option<Millis> {
        let is_waiting = self.awaiting_join.is_some() || self.awaiting_sync.is_some();
        (!is_waiting || self.is_new).then_some(self.session_deadline)
    }

    /// Whether the member supports exactly these protocols, in this order.
    pub(super) fn has_protocols(&self, protocols: &[Protocol]) -> bool {
        self.protocols == protocols
    }

    pub(super) fn supports(&self, protocol: &Name) -> bool {
        self.protocols
            .iter()
            .any(|offered| offered.name == *protocol)
    }

    /// The metadata that the member sent for a protocol.
    pub(super) fn metadata(&self, protocol: &str) -> Bytes {
        metadata_of(&self.protocols, protocol)
    }

    pub(super) fn record(&self, protocol: &str, assignment: Bytes) -> MemberRecord {
        MemberRecord {
            member_id: self.id.clone(),
            instance_id: self.instance_id.clone(),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
            rebalance_timeout: self.rebalance_timeout,
            session_timeout: self.session_timeout,
            subscription: self.metadata(protocol),
            assignment,
        }
    }

    /// Restores a member from its record, which stores only the group's selected protocol.
    pub(super) fn restore(
        record: MemberRecord,
        protocol: &Name,
        join_order: u64,
        now: Millis,
    ) -> Member {
        Member {
            id: record.member_id,
            instance_id: record.instance_id,
            client_id: record.client_id,
            client_host: record.client_host,
            rebalance_timeout: record.rebalance_timeout,
            session_timeout: record.session_timeout,
            protocols: vec![Protocol {
                name: protocol.clone(),
                metadata: record.subscription,
            }],
            assignment: record.assignment,
            join_order,
            is_new: false,
            has_synced: true,
            awaiting_join: None,
            awaiting_sync: None,
            session_deadline: now.saturating_add(record.session_timeout),
        }
    }
}

/// The metadata of one protocol among those offered.
pub(super) fn metadata_of(protocols: &[Protocol], name: &str) -> Bytes {
    protocols
        .iter()
        .find(|protocol| &*protocol.name == name)
        .map(|protocol| protocol.metadata.clone())
        .unwrap_or_default()
}

/// The protocol that most members prefer among those that all support. Ties are broken
/// alphabetically, so that the result is deterministic.
pub(super) fn elect_protocol<'a>(
    member_protocols: impl Iterator<Item = &'a [Protocol]> + Clone,
) -> Option<Name> {
    let names = |protocols: &'a [Protocol]| protocols.iter().map(|protocol| &protocol.name);
    let sets = member_protocols
        .clone()
        .map(|o| names(o).collect_btree::<BTreeSet<_>>());
    let common = sets.reduce(|common, offered| &common & &offered)?;
    let mut votes: BTreeMap<&Name, usize> = BTreeMap::new();
    for choice in
        member_protocols.filter_map(|protocols| names(protocols).find(|name| common.contains(name)))
    {
        *votes.entry(choice).or_default() += 1;
    }
    let elected = votes
        .into_iter()
        .max_by_key(|(name, count)| (*count, Reverse(*name)));
    elected.map(|(name, _)| name.clone())
}

/// The topics of a `consumer` subscription. Every version starts with its number and the topics,
/// so newer ones are understood too. `None` if it is not such a subscription.
pub(super) fn subscribed_topics(subscription: &Bytes) -> Option<Vec<Name>> {
    let mut rest = subscription.clone();
    let _version = rest.try_get_i16().ok()?;
    let count = usize::try_from(rest.try_get_i32().ok()?).ok()?;
    let mut topics = Vec::new();
    for _ in 0..count {
        let length = usize::try_from(rest.try_get_i16().ok()?).ok()?;
        if length > rest.len() {
            return None;
        }
        let topic = rest.split_to(length);
        topics.push(Name::from(std::str::from_utf8(&topic).ok()?));
    }
    Some(topics)
}
