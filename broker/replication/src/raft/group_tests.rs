//! Behaviour of openraft that logd relies on and that differs between its versions. The replicas run on one thread, with
//! simulated disks and time.

use super::codec::{decode_membership, encode_membership};
use super::log_store::MEMBERSHIP;
use super::test_entries::{NoopStateMachine, follower_spec, to_follower};
use super::types::Membership;
use super::{CallError, DiskId, ElectionTimers, GroupRouter, RaftGroup, Transport};
use crate::test_support::disk_options;
use futures_util::future::BoxFuture;
use logd_proto::rpc::peer::{self as rpc, GroupMessage, group_message::Kind};
use logd_storage::vfs::SimFs;
use logd_storage::{Disk, DiskOptions, Log, LogKey, LogOptions, Pump};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::sleep;

const SECOND: Duration = Duration::from_secs(1);

struct TestCluster {
    timers: ElectionTimers,
    replicas: BTreeMap<DiskId, (GroupRouter, Log)>,
    drops_messages: AtomicBool,
    /// Whether the brokers receive each other's heartbeats.
    has_heartbeats: Arc<AtomicBool>,
}

impl Transport for TestCluster {
    fn call(
        &self,
        message: GroupMessage,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Kind, CallError>> {
        let to = message.to;
        if self.drops_messages.load(Ordering::Relaxed) {
            return Box::pin(async move {
                sleep(timeout).await;
                Err(CallError::TimedOut { to, timeout })
            });
        }
        let response = tokio::spawn(self.replicas[&to].0.deliver(message));
        Box::pin(async move {
            match response.await.unwrap() {
                Kind::Refused(why) => Err(CallError::Refused { to, why }),
                response => Ok(response),
            }
        })
    }
}

fn simulated_log() -> Log {
    let options = DiskOptions {
        pump: Pump::Manual,
        ..disk_options()
    };
    let disk = Disk::open(Arc::new(SimFs::new(1)), "/data".as_ref(), options, &|_| {}).unwrap();
    let key = LogKey {
        topic: [7; 16],
        partition: 0,
    };
    let log = disk.open_log(key, LogOptions::default()).unwrap();
    tokio::spawn(async move {
        loop {
            while disk.pump() {}
            sleep(Duration::from_millis(5)).await;
        }
    });
    log
}

impl TestCluster {
    /// Voters 1 to `N`, led by the first.
    async fn start<const N: usize>(
        timers: ElectionTimers,
    ) -> (Arc<Self>, [RaftGroup<NoopStateMachine>; N]) {
        let cluster = Self::new(N as u64, timers);
        let mut groups = Vec::new();
        for id in cluster.replicas.keys().rev() {
            groups.insert(0, cluster.open(*id).await);
        }
        groups[0].wait_until_serving(SECOND).await.unwrap();
        sleep(SECOND).await;
        (cluster, groups.try_into().unwrap())
    }

    /// No replica is open yet.
    fn new(voters: u64, timers: ElectionTimers) -> Arc<Self> {
        super::seed_randomness(1);
        let has_heartbeats = Arc::new(AtomicBool::new(false));
        let router = || {
            let has_heartbeats = has_heartbeats.clone();
            GroupRouter::new(
                Arc::new(move |_| has_heartbeats.load(Ordering::Relaxed)),
                Arc::new(|| true),
                Arc::new(Default::default),
            )
        };
        let replicas = (1..=voters).map(|id| (id, (router(), simulated_log())));
        Arc::new(Self {
            timers,
            replicas: replicas.collect(),
            drops_messages: false.into(),
            has_heartbeats,
        })
    }

    async fn open(self: &Arc<Self>, id: DiskId) -> RaftGroup<NoopStateMachine> {
        let (router, log) = &self.replicas[&id];
        let mut spec = follower_spec(router);
        spec.replica = id;
        spec.bootstrap_voters = (id == 1).then(|| self.replicas.keys().copied().collect());
        spec.timers = self.timers;
        spec.links.transport = self.clone();
        RaftGroup::open(spec, log.clone(), NoopStateMachine)
            .await
            .unwrap()
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_group_wins_its_first_election_although_its_followers_open_later() {
    let cluster = TestCluster::new(3, ElectionTimers::None);
    let first = cluster.open(1).await;
    sleep(SECOND / 10).await;
    let _second = cluster.open(2).await;
    assert_eq!(first.wait_until_serving(SECOND).await.unwrap().term, 1);
}

#[tokio::test(start_paused = true)]
async fn a_replica_in_contact_with_its_leader_votes_only_for_the_transferee() {
    let (cluster, [leader, _second, third]) = TestCluster::start(ElectionTimers::None).await;
    let term = leader.role().term;
    let ask_second = |pre_vote| {
        let request = rpc::VoteRequest {
            vote: Some(rpc::Vote {
                term: term + 1,
                voted_for: 3,
                committed: false,
            }),
            pre_vote,
            ..rpc::VoteRequest::default()
        };
        let message = GroupMessage {
            to: 2,
            ..to_follower(Kind::Vote(request))
        };
        cluster.call(message, SECOND)
    };
    assert!(matches!(ask_second(true).await, Ok(Kind::Voted(_))));
    cluster.has_heartbeats.store(true, Ordering::Relaxed);
    for pre_vote in [true, false] {
        let refusal = ask_second(pre_vote).await.unwrap_err().to_string();
        assert!(refusal.contains("hears the group's leader"), "{refusal}");
    }
    leader.transfer_leadership(3).await.unwrap();
    assert_eq!(
        third.wait_until_serving(SECOND).await.unwrap().term,
        term + 1
    );
}

/// Otherwise the leader would commit alone while the other replica still counts itself as one of two voters.
#[tokio::test(start_paused = true)]
async fn removing_or_adding_one_voter_goes_through_joint_consensus() {
    let (_cluster, [leader, _follower]) = TestCluster::start(ElectionTimers::None).await;
    let (one, both) = (BTreeSet::from([1]), BTreeSet::from([1, 2]));
    let last_two_memberships = || {
        let last = leader.last_entry().1;
        [last - 1, last].map(|index| {
            let (_, body) = leader
                .machine
                .log()
                .last_control(MEMBERSHIP, index)
                .unwrap();
            decode_membership(&body).unwrap().get_joint_config().clone()
        })
    };
    leader.set_voters(one.clone()).await.unwrap();
    assert_eq!(
        last_two_memberships(),
        [vec![both.clone(), one.clone()], vec![one.clone()]]
    );
    assert!(
        leader.set_voters(both.clone()).await.is_err(),
        "2 is no learner"
    );
    leader.add_learner(2).await.unwrap();
    sleep(SECOND).await;
    leader.set_voters(both.clone()).await.unwrap();
    assert_eq!(
        last_two_memberships(),
        [vec![one, both.clone()], vec![both]]
    );
}

#[tokio::test(start_paused = true)]
async fn a_restarted_leader_leads_again_only_after_an_election() {
    let (cluster, [leader, _follower]) = TestCluster::start(ElectionTimers::None).await;
    let term = leader.role().term;
    leader.close().await;
    let restarted = cluster.open(1).await;
    sleep(SECOND).await;
    assert!(!restarted.election_state().leads);
    restarted.campaign().await.unwrap();
    assert_eq!(
        restarted.wait_until_serving(SECOND).await.unwrap().term,
        term + 1
    );
}

#[tokio::test(start_paused = true)]
async fn openrafts_lease_does_not_block_the_failover_of_a_partition() {
    let (cluster, groups) = TestCluster::start::<3>(ElectionTimers::None).await;
    for group in groups {
        group.close().await;
    }
    let (candidate, _voter) = (cluster.open(2).await, cluster.open(3).await);
    candidate.campaign().await.unwrap();
    candidate.wait_until_serving(SECOND).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_lost_heartbeat_does_not_hold_back_the_next() {
    let (cluster, groups) = TestCluster::start::<3>(ElectionTimers::Own).await;
    let term = groups[0].role().term;
    cluster.drops_messages.store(true, Ordering::Relaxed);
    sleep(SECOND / 2).await;
    cluster.drops_messages.store(false, Ordering::Relaxed);
    sleep(8 * SECOND).await;
    assert_eq!(groups.map(|group| group.role().term), [term; 3]);
}

/// The leader of the later term may have committed other entries at the same indexes.
#[tokio::test(start_paused = true)]
async fn a_commit_index_of_a_later_term_than_its_sender_commits_nothing() {
    let (cluster, [_leader, follower]) = TestCluster::start(ElectionTimers::None).await;
    let (term, index) = follower.last_entry();
    let append = Kind::Append(rpc::AppendRequest {
        vote: Some(rpc::Vote {
            term,
            voted_for: 1,
            committed: true,
        }),
        previous: Some(rpc::LogId { term, index }),
        committed: Some(rpc::LogId {
            term: term + 2,
            index: index + 2,
        }),
        entries: vec![rpc::Entry {
            term,
            index: index + 1,
            records: 1,
            body: "batch".into(),
            ..rpc::Entry::default()
        }],
    });
    cluster
        .call(
            GroupMessage {
                to: 2,
                ..to_follower(append)
            },
            SECOND,
        )
        .await
        .unwrap();
    sleep(SECOND).await;
    let members = follower.members();
    assert_eq!((members.last_index, members.applied), (index + 1, index));
}

#[tokio::test(start_paused = true)]
async fn openrafts_lease_blocks_no_transfer_resignation_or_fence() {
    let (_cluster, [first, second]) = TestCluster::start(ElectionTimers::None).await;
    first.transfer_leadership(2).await.unwrap();
    let term = second.wait_until_serving(SECOND).await.unwrap().term;
    second.resign(1);
    sleep(SECOND).await;
    assert_eq!(second.role().term, term + 1);
    assert_eq!(first.fence().await.unwrap().term, term + 1);
}

#[tokio::test(start_paused = true)]
async fn an_old_leader_steps_down_when_a_later_one_has_resigned_in_its_favour() {
    let (_cluster, [old, resigned]) = TestCluster::start(ElectionTimers::None).await;
    let term = old.role().term;
    // Leaves the same vote as if it had led meanwhile.
    resigned.resign(1);
    sleep(SECOND).await;
    old.send_heartbeats().await.unwrap();
    sleep(SECOND).await;
    assert_eq!((old.role().term, old.is_serving()), (term + 1, false));
    old.campaign().await.unwrap();
    assert_eq!(old.wait_until_serving(SECOND).await.unwrap().term, term + 2);
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_is_elected_after_its_removal_resigns() {
    let (cluster, [leader, _voter, removed]) = TestCluster::start(ElectionTimers::None).await;
    let (term, index) = removed.last_entry();
    leader.close().await;
    let restarted = cluster.open(1).await;
    let remaining = Membership::new_with_defaults(vec![BTreeSet::from([1, 2])], []);
    let removal = Kind::Append(rpc::AppendRequest {
        vote: Some(rpc::Vote {
            term,
            voted_for: 1,
            committed: true,
        }),
        previous: Some(rpc::LogId { term, index }),
        committed: None,
        entries: vec![rpc::Entry {
            term,
            index: index + 1,
            kind: u32::from(MEMBERSHIP) + 1,
            body: encode_membership(&remaining).unwrap(),
            ..rpc::Entry::default()
        }],
    });
    let message = GroupMessage {
        to: 3,
        ..to_follower(removal)
    };
    cluster.call(message, SECOND).await.unwrap();
    removed.campaign().await.unwrap();
    sleep(SECOND).await;
    assert_eq!(restarted.role().leader, Some(3));
    assert!(!removed.is_serving() && !removed.election_state().leads);
    restarted.campaign().await.unwrap();
    restarted.wait_until_serving(SECOND).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn restarted_metadata_voters_elect_within_one_election_timeout() {
    let (cluster, groups) = TestCluster::start::<3>(ElectionTimers::Own).await;
    for group in groups {
        group.close().await;
    }
    let restarted = [cluster.open(2).await, cluster.open(3).await];
    sleep(5 * SECOND / 2).await;
    assert!(restarted.iter().any(RaftGroup::is_serving));
}
