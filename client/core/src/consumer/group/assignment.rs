//! Subscriptions and assignments of the classic protocol, and the group leader's computation. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use logd_proto::assignor::{Assignor, TopicPool};
use logd_proto::messages::{ConsumerProtocolAssignment, ConsumerProtocolSubscription};
use logd_proto::messages::{consumer_protocol_assignment, consumer_protocol_subscription};
use logd_proto::{consumer_protocol, message};

use crate::consumer::options::PartitionKey;

pub(super) const RANGE: &str = "range";
pub(super) const COOPERATIVE_STICKY: &str = "cooperative-sticky";

/// Every client reads this version.
const FIRST_VERSION: i16 = 0;
/// Adds the owned partitions, the generation and the rack.
const FULL_SUBSCRIPTION_VERSION: i16 = 3;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Subscription {
    pub topics: BTreeSet<String>,
    pub owned: BTreeSet<PartitionKey>,
    pub generation: i32,
    pub rack: Option<Arc<str>>,
}

/// Groups sorted `(topic, value)` pairs by topic.
pub(super) fn by_topic<T: PartialEq, V>(
    items: impl IntoIterator<Item = (T, V)>,
) -> Vec<(T, Vec<V>)> {
    let mut topics: Vec<(T, Vec<V>)> = Vec::new();
    for (topic, value) in items {
        match topics.last_mut().filter(|(last, _)| *last == topic) {
            Some((_, values)) => values.push(value),
            None => topics.push((topic, vec![value])),
        }
    }
    topics
}

fn keys(topic: &str, partitions: Vec<i32>) -> impl Iterator<Item = PartitionKey> + use<> {
    let topic: Arc<str> = topic.into();
    partitions
        .into_iter()
        .map(move |index| (Arc::clone(&topic), index))
}

impl Subscription {
    pub fn encode(&self, assignor: &str) -> Result<Bytes, String> {
        let mut subscription = message!(ConsumerProtocolSubscription {
            topics: self
                .topics
                .iter()
                .map(|topic| topic.as_str().into())
                .collect(),
        });
        let mut version = FIRST_VERSION;
        if assignor == COOPERATIVE_STICKY || self.rack.is_some() {
            version = FULL_SUBSCRIPTION_VERSION;
            let owned =
                by_topic(self.owned.iter().cloned())
                    .into_iter()
                    .map(|(topic, partitions)| {
                        message!(consumer_protocol_subscription::TopicPartition {
                            topic: (&*topic).into(),
                            partitions
                        })
                    });
            subscription.owned_partitions = owned.collect();
            subscription.generation_id = self.generation;
            subscription.rack_id = self.rack.as_deref().map(Into::into);
        }
        consumer_protocol::encode_subscription(&subscription, version)
            .map_err(|error| error.to_string())
    }

    pub fn decode(payload: Bytes) -> Result<Subscription, String> {
        let (_, decoded) =
            consumer_protocol::decode_subscription(payload).map_err(|error| error.to_string())?;
        let owned = decoded.owned_partitions.into_iter();
        Ok(Subscription {
            topics: decoded.topics.iter().map(ToString::to_string).collect(),
            owned: owned
                .flat_map(|topic| keys(&topic.topic, topic.partitions))
                .collect(),
            generation: decoded.generation_id,
            rack: decoded.rack_id.as_deref().map(Into::into),
        })
    }
}

pub(super) fn encode_assignment(partitions: &BTreeSet<(&str, i32)>) -> Result<Bytes, String> {
    let topics = by_topic(partitions.iter().copied())
        .into_iter()
        .map(|(topic, partitions)| {
            message!(consumer_protocol_assignment::TopicPartition {
                topic: topic.into(),
                partitions
            })
        });
    let assignment = message!(ConsumerProtocolAssignment {
        assigned_partitions: topics.collect()
    });
    consumer_protocol::encode_assignment(&assignment, FIRST_VERSION)
        .map_err(|error| error.to_string())
}

pub(crate) fn decode_assignment(payload: Bytes) -> Result<BTreeSet<PartitionKey>, String> {
    let (_, decoded) =
        consumer_protocol::decode_assignment(payload).map_err(|error| error.to_string())?;
    let topics = decoded.assigned_partitions.into_iter();
    Ok(topics
        .flat_map(|topic| keys(&topic.topic, topic.partitions))
        .collect())
}

/// Returns each member's partitions. `counts` has the number of partitions of each topic that exists.
///
/// With `cooperative-sticky`, a partition that moves is left unassigned. Its owner revokes it and rejoins, and the
/// next rebalance assigns it.
pub(super) fn assign<'a>(
    assignor: &str,
    members: &'a [Subscription],
    counts: &'a BTreeMap<String, usize>,
) -> Vec<BTreeSet<(&'a str, i32)>> {
    let mut pools: BTreeMap<BTreeSet<usize>, Vec<(&str, i32)>> = BTreeMap::new();
    for (topic, count) in counts {
        let subscribers =
            (0..members.len()).filter(|member| members[*member].topics.contains(topic));
        let count = i32::try_from(*count).unwrap_or(i32::MAX);
        pools
            .entry(subscribers.collect())
            .or_default()
            .push((topic, count));
    }
    let pools: Vec<_> = pools
        .into_iter()
        .map(|(members, topics)| TopicPool { topics, members })
        .collect();

    // Of several claims, the one from the latest generation counts.
    let mut owners = BTreeMap::new();
    for (member, subscription) in members.iter().enumerate() {
        for (topic, index) in &subscription.owned {
            let claim = (subscription.generation, member);
            let owner = owners.entry((&**topic, *index)).or_insert(claim);
            *owner = claim.max(*owner);
        }
    }
    let mut previous = vec![BTreeSet::new(); members.len()];
    for (partition, (_, member)) in &owners {
        previous[*member].insert(*partition);
    }
    let previous: Vec<_> = previous.iter().collect();
    if assignor != COOPERATIVE_STICKY {
        return Assignor::Range.assign(&pools, &previous);
    }
    let mut targets = Assignor::Uniform.assign(&pools, &previous);
    for (member, target) in targets.iter_mut().enumerate() {
        target.retain(|partition| {
            owners
                .get(partition)
                .is_none_or(|(_, owner)| *owner == member)
        });
    }
    targets
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(topics: &[&str], generation: i32, owned: &[i32]) -> Subscription {
        Subscription {
            topics: topics.iter().map(|topic| (*topic).to_owned()).collect(),
            owned: keys("t", owned.to_vec()).collect(),
            generation,
            rack: None,
        }
    }

    fn indexes(assignor: &str, members: &[Subscription], partitions: usize) -> Vec<Vec<i32>> {
        let counts = BTreeMap::from([("t".to_owned(), partitions), ("unsubscribed".to_owned(), 4)]);
        let assigned = assign(assignor, members, &counts).into_iter();
        assigned
            .map(|mine| mine.iter().map(|(_, index)| *index).collect())
            .collect()
    }

    #[test]
    fn range_gives_the_remainder_to_the_first_subscribers() {
        let members =
            [&["t"][..], &["missing"], &["t"], &["t"]].map(|topics| member(topics, 1, &[]));
        assert_eq!(
            indexes(RANGE, &members, 8),
            [vec![0, 1, 2], vec![], vec![3, 4, 5], vec![6, 7]]
        );
    }

    #[test]
    fn a_partition_moves_only_after_its_owner_has_revoked_it() {
        let joined = [member(&["t"], 1, &[0, 1, 2, 3]), member(&["t"], -1, &[])];
        assert_eq!(
            indexes(COOPERATIVE_STICKY, &joined, 4),
            [vec![0, 1], vec![]]
        );
        let revoked = [member(&["t"], 2, &[0, 1]), member(&["t"], 2, &[])];
        assert_eq!(indexes(COOPERATIVE_STICKY, &revoked, 4), [[0, 1], [2, 3]]);
    }

    #[test]
    fn a_claim_from_an_older_generation_loses() {
        let members = [member(&["t"], 7, &[1]), member(&["t"], 6, &[0, 1])];
        assert_eq!(indexes(COOPERATIVE_STICKY, &members, 2), [[1], [0]]);
    }

    #[test]
    fn subscriptions_and_assignments_survive_encoding() {
        let mut subscription = member(&["t", "u"], 3, &[0, 2]);
        subscription.rack = Some("a".into());
        let encoded = subscription.encode(COOPERATIVE_STICKY).unwrap();
        assert_eq!(Subscription::decode(encoded).unwrap(), subscription);
        let encoded = encode_assignment(&[("t", 0), ("t", 2)].into()).unwrap();
        assert_eq!(decode_assignment(encoded).unwrap(), subscription.owned);
        assert!(decode_assignment(Bytes::new()).unwrap().is_empty());
        assert!(Subscription::decode(Bytes::from_static(b"?")).is_err());
    }
}
