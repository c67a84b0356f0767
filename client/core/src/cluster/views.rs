//! Combines the Metadata responses of several brokers. Pure.
//!
//! A broker that is cut off from its controller keeps responding from its old state, without an
//! error. Two signs reveal this: the other brokers have higher leader epochs (KIP-320), and they no
//! longer list it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};

use logd_proto::ErrorCode;
use logd_proto::messages::MetadataResponse;
use logd_proto::messages::metadata_response::{MetadataResponsePartition, MetadataResponseTopic};

use super::broker::{BrokerInfo, broker_info};

/// One broker's response.
#[derive(Debug)]
pub(super) struct MetadataView {
    pub addr: String,
    /// `None` if the response does not list `addr`, as behind a load balancer.
    pub broker: Option<i32>,
    pub response: MetadataResponse,
}

impl MetadataView {
    pub fn new(addr: String, response: MetadataResponse) -> MetadataView {
        let mut listed = response.brokers.iter().map(broker_info);
        let broker = listed.find(|broker| broker.addr == addr).map(|b| b.id);
        MetadataView {
            addr,
            broker,
            response,
        }
    }

    pub fn brokers(&self) -> impl Iterator<Item = BrokerInfo> {
        self.response.brokers.iter().map(broker_info)
    }

    /// Whether this view leaves out a broker that may be the other one's author. An empty list says nothing.
    fn omits(&self, other: &MetadataView) -> bool {
        let brokers = &self.response.brokers;
        let is_omitted = |id: i32| !brokers.is_empty() && !lists(&self.response, id);
        match other.broker {
            Some(id) => is_omitted(id),
            None => other.response.brokers.iter().any(|b| is_omitted(b.node_id)),
        }
    }
}

fn lists(response: &MetadataResponse, id: i32) -> bool {
    response.brokers.iter().any(|broker| broker.node_id == id)
}

fn has_responded(views: &[MetadataView], id: i32) -> bool {
    views.iter().any(|view| view.broker == Some(id))
}

/// Whether some broker is left out by another, which only the remaining brokers can decide.
pub(super) fn is_disputed(views: &[MetadataView]) -> bool {
    views.iter().any(|a| views.iter().any(|b| a.omits(b)))
}

/// The topics that a response describes, by name.
fn described(response: &MetadataResponse) -> HashMap<&str, &MetadataResponseTopic> {
    let topics = response.topics.iter().filter(|topic| topic.error_code == 0);
    let named = topics.filter_map(|topic| Some((topic.name.as_ref()?.as_str(), topic)));
    named.collect()
}

/// A partition that one response lacks, or has in a lower epoch than another.
struct NewerPartition<'a> {
    /// The topic's position in the older response.
    topic: usize,
    /// The partition's position in that topic, and its epoch there.
    older: Option<(usize, i32)>,
    partition: &'a MetadataResponsePartition,
}

/// The partitions for which `other` is newer. Epochs restart in a recreated topic, so only topics
/// with equal IDs are compared.
fn newer<'a>(own: &MetadataResponse, other: &'a MetadataResponse) -> Vec<NewerPartition<'a>> {
    let (theirs, mut found) = (described(other), Vec::new());
    for (at, topic) in own.topics.iter().enumerate() {
        let same = topic.name.as_ref().and_then(|n| theirs.get(n.as_str()));
        let same = same.filter(|same| topic.error_code == 0 && same.topic_id == topic.topic_id);
        let Some(&same) = same else { continue };
        let epochs = topic.partitions.iter().enumerate();
        let epochs = epochs.map(|(at, p)| (p.partition_index, (at, p.leader_epoch)));
        let epochs: HashMap<i32, (usize, i32)> = epochs.collect();
        for partition in &same.partitions {
            let older = epochs.get(&partition.partition_index).copied();
            if older.is_none_or(|(_, epoch)| epoch < partition.leader_epoch) {
                found.push(NewerPartition {
                    topic: at,
                    older,
                    partition,
                });
            }
        }
    }
    found
}

/// Whether `own` describes an earlier state than `other`. The epoch -1 is unknown, and not earlier.
pub(super) fn is_behind(own: &MetadataResponse, other: &MetadataResponse) -> bool {
    let newer = newer(own, other);
    newer.iter().any(|p| p.older.is_none_or(|old| old.1 >= 0))
}

/// Copies the partitions for which `other` is newer, with the addresses of their leaders.
pub(super) fn take_newer(own: &mut MetadataResponse, other: &MetadataResponse) {
    for found in newer(own, other) {
        let partitions = &mut own.topics[found.topic].partitions;
        match found.older {
            Some((at, _)) => partitions[at] = found.partition.clone(),
            None => partitions.push(found.partition.clone()),
        }
        add_broker(own, other, found.partition.leader_id);
    }
}

fn add_broker(own: &mut MetadataResponse, other: &MetadataResponse, id: i32) {
    if !lists(own, id) {
        let broker = other.brokers.iter().find(|broker| broker.node_id == id);
        own.brokers.extend(broker.cloned());
    }
}

/// The view that decides which brokers and topics exist. Without evidence against the first, it is that one: its
/// broker has served this client's changes, which the others may not have applied yet.
pub(super) fn best(views: &[MetadataView]) -> &MetadataView {
    let rank = |(at, view): &(usize, &MetadataView)| {
        let others = || views.iter().filter(|other| other.addr != view.addr);
        let is_older = others().any(|other| is_behind(&view.response, &other.response));
        let is_outvoted = 2 * others().filter(|other| other.omits(view)).count() > others().count();
        let listed = view.response.brokers.len();
        (listed == 0, is_older, is_outvoted, *at > 0, Reverse(listed))
    };
    let best = views.iter().enumerate().min_by_key(rank);
    best.expect("an inquiry begins with a response").1
}

/// The best view, with each partition from the view that has its highest epoch.
pub(super) fn merge(views: &[MetadataView], best: &MetadataView) -> MetadataResponse {
    let mut merged = best.response.clone();
    for view in views.iter().filter(|view| view.addr != best.addr) {
        take_newer(&mut merged, &view.response);
    }
    merged
}

/// All views but those that both signs prove to be outdated.
fn credible<'a>(
    views: &'a [MetadataView],
    best: &'a MetadataView,
) -> impl Iterator<Item = &'a MetadataView> {
    let is_outdated =
        |view: &MetadataView| best.omits(view) && is_behind(&view.response, &best.response);
    views.iter().filter(move |view| !is_outdated(view))
}

/// Adds the topics that only some credible views have. A topic for which they have different ids gets an error.
pub(super) fn add_all_topics(
    merged: &mut MetadataResponse,
    views: &[MetadataView],
    best: &MetadataView,
) {
    for view in credible(views, best) {
        let mut theirs = described(&view.response);
        let mut added = Vec::new();
        for topic in &mut merged.topics {
            let same = topic.name.as_ref().and_then(|n| theirs.remove(n.as_str()));
            match (same, ErrorCode::from_code(topic.error_code)) {
                (Some(same), ErrorCode::UnknownTopicOrPartition) => {
                    *topic = same.clone();
                    added.push(same);
                }
                (Some(same), ErrorCode::None) if same.topic_id != topic.topic_id => {
                    topic.error_code = ErrorCode::InconsistentTopicId.code();
                }
                _ => {}
            }
        }
        for topic in &view.response.topics {
            let name = topic.name.as_ref();
            if name.is_some_and(|name| theirs.contains_key(name.as_str())) {
                merged.topics.push(topic.clone());
                added.push(topic);
            }
        }
        for partition in added.iter().flat_map(|topic| &topic.partitions) {
            add_broker(merged, &view.response, partition.leader_id);
        }
        take_newer(merged, &view.response);
    }
}

/// The brokers that a credible view lists and that have not responded. Any of them may know a later state.
pub(super) fn unresponsive_brokers(views: &[MetadataView]) -> Vec<BrokerInfo> {
    let mut missing = BTreeMap::new();
    for broker in credible(views, best(views)).flat_map(MetadataView::brokers) {
        if !has_responded(views, broker.id) {
            missing.insert(broker.id, broker);
        }
    }
    missing.into_values().collect()
}

/// Whether the epochs in `known` no longer exist, as after a restore: every broker reports lower ones, or the very
/// leaders of those epochs do.
pub(super) fn have_epochs_restarted(
    views: &[MetadataView],
    merged: &MetadataResponse,
    known: &MetadataResponse,
) -> bool {
    let lost = newer(merged, known);
    let mut leaders = lost.iter().map(|found| found.partition.leader_id);
    leaders.all(|id| has_responded(views, id)) || unresponsive_brokers(views).is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;
    use logd_proto::messages::metadata_response::MetadataResponseBroker;
    use logd_proto::{Uuid, message};

    /// A name, an id, and each partition's leader and epoch.
    type Topic<'a> = (&'a str, u8, &'a [(i32, i32)]);

    fn view(of: i32, brokers: &[i32], topics: &[Topic<'_>]) -> MetadataView {
        let brokers = brokers.iter().map(|id| {
            message!(MetadataResponseBroker {
                node_id: *id,
                host: "b".into(),
                port: *id
            })
        });
        let topics = topics.iter().map(|(name, id, partitions)| {
            let partitions = partitions.iter().zip(0..).map(|(led, partition_index)| {
                message!(MetadataResponsePartition {
                    partition_index,
                    leader_id: led.0,
                    leader_epoch: led.1
                })
            });
            message!(MetadataResponseTopic {
                name: Some((*name).into()),
                topic_id: Uuid::from_bytes([*id; 16]),
                partitions: partitions.collect()
            })
        });
        let response = message!(MetadataResponse {
            brokers: brokers.collect(),
            topics: topics.collect()
        });
        MetadataView::new(format!("b:{of}"), response)
    }

    fn leaders(response: &MetadataResponse) -> Vec<i32> {
        let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        partitions.map(|partition| partition.leader_id).collect()
    }

    #[test]
    fn the_first_broker_is_believed_unless_most_others_omit_it() {
        let best_of = |lists: &[&[i32]]| {
            let views = (1..).zip(lists).map(|(of, list)| view(of, list, &[]));
            best(&Vec::from_iter(views)).broker
        };
        assert_eq!(best_of(&[&[1, 2], &[1, 2]]), Some(1));
        assert_eq!(best_of(&[&[1, 2], &[2]]), Some(2));
        assert_eq!(best_of(&[&[1], &[2, 3], &[2, 3]]), Some(2));
        assert_eq!(best_of(&[&[1, 2, 3], &[2], &[1, 2, 3]]), Some(1));
        assert_eq!(best_of(&[&[1, 2], &[]]), Some(1));
        let behind_a_proxy = [view(9, &[1, 2], &[]), view(2, &[2], &[])];
        assert_eq!(best(&behind_a_proxy).broker, Some(2));
    }

    #[test]
    fn a_higher_epoch_outweighs_a_majority() {
        let old = |of| view(of, &[1, 2, 3], &[("t", 1, &[(1, 4)])]);
        let views = [old(1), old(2), view(3, &[3], &[("t", 1, &[(3, 5)])])];
        assert_eq!(best(&views).broker, Some(3));
    }

    #[test]
    fn each_partition_comes_from_its_highest_epoch_with_its_leaders_address() {
        let views = [
            view(1, &[1, 2], &[("t", 1, &[(1, 7), (1, 4)])]),
            view(2, &[1, 2, 3], &[("t", 1, &[(2, 6), (3, 5), (2, 0)])]),
        ];
        let merged = merge(&views, best(&views));
        assert_eq!(leaders(&merged), [1, 3, 2]);
        assert!(lists(&merged, 3));
    }

    #[test]
    fn the_epochs_of_a_deleted_topic_do_not_count() {
        let views = [
            view(1, &[1, 2], &[("t", 1, &[(1, 9), (1, 9)])]),
            view(2, &[2], &[("t", 2, &[(2, 0)])]),
        ];
        assert_eq!(leaders(&merge(&views, best(&views))), [2]);
    }

    #[test]
    fn a_topic_of_any_credible_broker_is_added() {
        let all = |views: &[MetadataView]| {
            let mut merged = merge(views, best(views));
            add_all_topics(&mut merged, views, best(views));
            let topics = merged.topics.into_iter();
            Vec::from_iter(topics.map(|t| (t.name.unwrap().to_string(), t.error_code)))
        };
        let not_yet_fenced = [
            view(1, &[1, 2], &[("again", 1, &[(1, 0)])]),
            view(
                2,
                &[1, 2],
                &[("again", 2, &[(2, 0)]), ("new", 3, &[(2, 0)])],
            ),
        ];
        let disputed = ErrorCode::InconsistentTopicId.code();
        let expected = [("again".to_owned(), disputed), ("new".to_owned(), 0)];
        assert_eq!(all(&not_yet_fenced), expected);
        let deposed = [
            view(1, &[1, 2], &[("gone", 1, &[(1, 0)]), ("t", 2, &[(1, 0)])]),
            view(2, &[2], &[("t", 2, &[(2, 1)])]),
        ];
        assert_eq!(all(&deposed), [("t".to_owned(), 0)]);
    }

    #[test]
    fn epochs_restart_only_by_the_word_of_their_leader_or_of_every_broker() {
        let known = view(2, &[2, 3], &[("t", 1, &[(2, 5)])]).response;
        let restarts = |answering: &[i32], listed: &[i32]| {
            let low = |of: &i32| view(*of, listed, &[("t", 1, &[(1, 4)])]);
            let views = Vec::from_iter(answering.iter().map(low));
            have_epochs_restarted(&views, &views[0].response, &known)
        };
        assert!(!restarts(&[1, 3], &[1, 2, 3]));
        assert!(restarts(&[1, 2], &[1, 2, 3]));
        assert!(restarts(&[1, 3], &[1, 3]));
    }
}
