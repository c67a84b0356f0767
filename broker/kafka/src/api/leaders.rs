//! Looks up the leader and the ISR of a partition for responses to clients.
//!
//! The metadata, the peers' liveness and the time are read once for a request. Claims are read once for a topic.

use super::Services;
use logd_cluster::{Claim, ClusterState, Topic};
use logd_proto::Uuid;
use logd_proto::collect::CollectBTree;
use logd_replication::partition::{Leadership, Partition, epoch_of};
use logd_replication::raft::DiskId;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::SystemTime;
use tokio::time::Instant;

/// The local replica's knowledge or the last claim, whichever has the later epoch. A newly elected leader is named before
/// it serves: its clients wait there for a moment, which is quicker than looking elsewhere.
fn newest_leadership(
    own: Option<Leadership>,
    claim: Option<&Claim>,
    epochs_after: i32,
) -> Option<Leadership> {
    let claim = claim.map(|c| Leadership {
        leader: Some(c.node),
        expected: None,
        term: c.term,
        epoch: epoch_of(c.term, epochs_after),
        serving: false,
    });
    match (own, claim) {
        // An isolated leader keeps its role, so a later claim counts even against it.
        (Some(own), Some(claim)) if own.serving && own.epoch >= claim.epoch => Some(own),
        (Some(own), None) if own.serving => Some(own),
        (Some(own), Some(claim)) if own.epoch > claim.epoch => Some(own),
        (_, Some(claim)) => Some(claim),
        // No leader has served yet. A topic is announced when it can be used.
        (own, None) => own.map(|own| Leadership {
            leader: None,
            expected: None,
            ..own
        }),
    }
}

impl Services {
    /// Who leads a partition, as far as this broker knows.
    pub(super) fn leadership(&self, topic: &Uuid, index: i32) -> Option<Leadership> {
        let own = self.partitions.get(topic, index).map(|p| p.leadership());
        let view = self.cluster.view();
        let epochs_after = view.topic_by_id(topic).map_or(0, |t| t.epochs_after);
        let claim = self.cluster.leaders.get_shared(topic, index);
        newest_leadership(own, claim.as_deref(), epochs_after)
    }
}

/// A snapshot for one request. Do not keep it across a wait.
pub(super) struct LeaderLookup<'a> {
    pub services: &'a Services,
    pub view: Arc<ClusterState>,
    /// The brokers that Metadata responses omit.
    pub unreachable: BTreeSet<i32>,
    live: BTreeSet<i32>,
    recent_leases: Vec<DiskId>,
    me: i32,
    now: Instant,
}

/// What is known of one partition.
pub(super) struct PartitionLeaders {
    leadership: Option<Leadership>,
    /// False if most voters are unreachable, or a failover has ended the last known leadership.
    may_be_led: bool,
    live_claim: Option<Arc<Claim>>,
}

impl PartitionLeaders {
    pub fn leader(&self) -> Option<i32> {
        self.leadership?.leader.filter(|_| self.may_be_led)
    }
}

impl<'a> LeaderLookup<'a> {
    pub fn new(services: &'a Services) -> Self {
        let (cluster, view) = (&services.cluster, services.cluster.view());
        let nodes = view.brokers.keys().copied();
        Self {
            services,
            unreachable: cluster.liveness.unreachable_brokers(),
            live: nodes
                .filter(|node| cluster.liveness.is_alive(*node))
                .collect_btree(),
            recent_leases: cluster.peers.detector().recent_leases(),
            me: cluster.node_id(),
            now: Instant::now(),
            view,
        }
    }

    /// `own` is the local replica, and `claim` the last one in the leader table.
    ///
    /// A broker that has lost its majority does not name itself. Clients ask the broker that they used last, so it names
    /// another replica, which leads by now or knows who does. It keeps the old epoch, so that any newer response wins.
    pub fn partition(
        &self,
        topic: &Topic,
        index: i32,
        own: Option<&Arc<Partition>>,
        claim: Option<Arc<Claim>>,
    ) -> PartitionLeaders {
        let (cluster, view, id) = (&self.services.cluster, &*self.view, &topic.id);
        let own = own.map(|own| (own, own.lease().role_at(self.now)));
        let local = own
            .map(|(_, role)| Leadership::of(role, topic.epochs_after, |disk| view.node_of(disk)));
        let leadership =
            newest_leadership(local, claim.as_deref(), topic.epochs_after).map(|known| {
                let has_recent_lease = |voter| self.recent_leases.contains(&voter);
                match own {
                    Some((own, role))
                        if known.leader == Some(self.me)
                            && !own.lease().can_lead_in(role, has_recent_lease) =>
                    {
                        Leadership {
                            leader: cluster
                                .leadership
                                .possible_successor(own, SystemTime::now()),
                            expected: None,
                            serving: false,
                            ..known
                        }
                    }
                    _ => known,
                }
            });
        let is_undisturbed = self.unreachable.is_empty() && !view.failovers.is_open(id, index);
        let may_be_led = is_undisturbed
            || claim.as_ref().is_none_or(|claim| {
                !claim.is_superseded(view, id, index)
                    && claim.has_live_majority(view, |node| !self.unreachable.contains(&node))
            });
        PartitionLeaders {
            leadership,
            may_be_led,
            live_claim: claim
                .filter(|claim| claim.is_live(view, id, index, |node| self.live.contains(&node))),
        }
    }

    /// The leader and its epoch for a Metadata response. While leaders change, the next one is named: a client that is told
    /// of none asks again a second later.
    pub fn announced(&self, partition: &PartitionLeaders) -> (Option<i32>, i32) {
        let (leader, epoch) = partition
            .leadership
            .map_or((None, -1), |known| known.announced(self.me));
        (leader.filter(|_| partition.may_be_led), epoch)
    }

    /// Whether a broker's replica keeps up, by the rule that the broker's health uses.
    pub fn is_in_sync(&self, partition: &PartitionLeaders, node: i32) -> bool {
        let claim = partition.live_claim.as_ref();
        claim.is_some_and(|claim| claim.is_in_sync_on(&self.view, &[node]))
    }
}
