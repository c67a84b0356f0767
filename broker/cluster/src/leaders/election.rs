//! Starts elections in partitions that have no leader.
//!
//! Partition groups have no election timers, so an idle one costs nothing. This task watches the failure
//! detector instead. A replica is leaderless when its leader's broker has stopped sending heartbeats or has
//! restarted, and after a restart of all brokers. The brokers then exchange the log positions of all such
//! replicas, in one request per peer (`Orphans` and `Outlooks` on the wire), and `policy::election` decides
//! which replica campaigns.
//!
//! The exchange is Raft's pre-vote: a replica raises its term only if a majority of the voters has responded
//! and has no leader. An isolated broker therefore keeps its terms, and deposes no leader when it returns. The
//! task only starts elections; Raft decides who wins, and preserves acknowledged entries.
//!
//! A replica that is being rebuilt sends the same request, so that its leader notices. The metadata group has
//! its own timers.

use super::policy::election::{
    ElectionTimer, Electorate, PreVoteRound, election_intervened, highest_term, shared_timeout,
};
use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt, join, join_all};
use logd_base::watch;
use logd_proto::Uuid;
use logd_proto::collect::CollectBTree;
use logd_proto::rpc::peer as rpc;
use logd_replication::partition::{Partition, PartitionRegistry};
use logd_replication::peers::{
    FailureDetector, HEARTBEAT_CHECK, PeerState, PeerStates, SilentPeers,
};
use logd_replication::raft::{CallError, DiskId, ElectionState};
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, Semaphore};
use tokio::task::coop::consume_budget;
use tokio::time::Instant;
use tracing::{debug, info};

/// Each election costs a few messages and a flushed vote; concurrent ones share their flushes.
const CONCURRENT_ELECTIONS_MAX: usize = 256;

/// A peer that does not respond in this time grants no pre-vote.
const PRE_VOTE_TIMEOUT: Duration = Duration::from_millis(500);

/// The timeout once a replica has been leaderless for this long: the brokers may be overloaded.
const SLOW_PRE_VOTE_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) const GROUPS_PER_REQUEST_MAX: usize = 4_096;

/// The pause between scans while replicas are leaderless.
const RETRY_INTERVAL: Duration = Duration::from_millis(300);

/// The pause between scans otherwise, which find leaders that were lost unnoticed.
const SCAN_INTERVAL: Duration = Duration::from_secs(2);

/// The longest pause, however many partitions there are: nobody can write to a group without a
/// leader.
const SCAN_INTERVAL_MAX: Duration = Duration::from_secs(4);

/// The delay between a peer's report of a leaderless group and the next scan. An election that is
/// already under way usually ends within it.
const REPORT_DELAY: Duration = Duration::from_millis(100);

/// How long after this broker's start the leaders that its stored votes name have to announce themselves.
const STORED_LEADER_TIMEOUT: Duration = Duration::from_secs(3);

/// Responds to a peer's pre-vote with the state of the local replicas.
pub fn handle_pre_vote(
    registry: &PartitionRegistry,
    host: &dyn ElectionHost,
    request: &rpc::Orphans,
) -> rpc::Outlooks {
    let (may_vote, detector) = (host.may_vote(), host.detector());
    let respond = |group: &rpc::GroupId| {
        let topic = <[u8; 16]>::try_from(&group.topic_id[..]).ok()?;
        let index = group.partition as i32;
        let partition = registry.get(&Uuid::from_bytes(topic), index)?;
        match partition.generation().cmp(&group.generation) {
            // Their group was recovered by force, which they will learn. Until then they should
            // elect nobody.
            Ordering::Greater => {
                return Some(rpc::Outlook {
                    led: true,
                    ..rpc::Outlook::default()
                });
            }
            Ordering::Less => return None,
            Ordering::Equal => {}
        }
        // A broker that asks does not lead, whatever was known before.
        partition.raft().on_leader_gone(request.disk);
        let election = partition.election_state();
        if election.leads {
            // A leader that reaches no majority must not prevent the election of its successor.
            if !partition.lease().reaches_majority() {
                return None;
            }
            // The member does not know that we lead, or lacks entries that we think it has. A
            // message from us corrects both.
            tokio::spawn(async move {
                if let Err(error) = partition.raft().send_heartbeats().await {
                    debug!(%error, "cannot notify a follower of the new leader");
                }
            });
            return Some(rpc::Outlook {
                led: true,
                term: election.term,
                ..rpc::Outlook::default()
            });
        }
        let led = election
            .leader
            .is_some_and(|leader| detector.has_heartbeat_from(leader));
        if !led {
            let is_unfit = partition.misses_entries() || partition.raft().failure().is_some();
            if !may_vote || is_unfit || abstains(&partition, detector) {
                return None;
            }
            host.leaderless_reported().notify_one();
        }
        // Set for an empty log too, to distinguish this answer from the default.
        let last = Some(rpc::LogId {
            term: election.last.0,
            index: election.last.1,
        });
        Some(rpc::Outlook {
            votes: may_vote && (election.votes || partition.may_bootstrap()),
            led,
            term: election.term,
            last,
            fresh: election.fresh,
        })
    };
    let responses = request
        .groups
        .iter()
        .map(|g| respond(g).unwrap_or_default());
    rpc::Outlooks {
        outlooks: responses.collect(),
    }
}

/// Whether a replica stays out of an election, because it could not save a vote or has just failed as the leader.
fn abstains(partition: &Partition, detector: &FailureDetector) -> bool {
    detector.own_disk_is_stalled() || partition.has_just_resigned()
}

/// What elections and the stall monitors need from their broker.
pub trait ElectionHost: Send + Sync + 'static {
    /// This broker's disk.
    fn disk(&self) -> DiskId;

    /// This broker's disk may vote.
    fn may_vote(&self) -> bool;

    fn peer_states(&self) -> watch::Receiver<PeerStates>;

    fn detector(&self) -> &FailureDetector;

    /// Notified when a peer asks about a group that has no leader on this broker either.
    fn leaderless_reported(&self) -> &Notify;

    /// Sends a pre-vote request for groups that seem to have no leader.
    fn pre_vote(
        &self,
        peer: DiskId,
        request: rpc::Orphans,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<rpc::Outlooks, CallError>>;

    /// Whether a partition's leader has announced that it leads in `term`.
    fn has_claim(&self, partition: &Partition, term: u64) -> bool;

    /// The disks of a partition's target replicas, the preferred leader's first.
    fn preference(&self, partition: &Partition) -> Vec<DiskId>;
}

/// Starts the elections of this broker's replicas, until it is dropped.
pub struct ElectionTask {
    pub host: Arc<dyn ElectionHost>,
    pub registry: Arc<PartitionRegistry>,
}

#[derive(Clone)]
struct LeaderlessReplica {
    partition: Arc<Partition>,
    own: ElectionState,
}

impl ElectionTask {
    pub async fn run(self) {
        join(self.check_stored_leaders(), self.hold_elections()).await;
    }

    /// A leader may have restarted while this broker was down. It says so only once it has opened its replicas, but sends
    /// heartbeats before. A leader that has not announced itself therefore gets a pre-vote request, whose response decides.
    async fn check_stored_leaders(&self) {
        let partitions = self.registry.all().into_iter();
        let stored: Vec<_> = partitions
            .map(|p| (Arc::downgrade(&p), p.raft().role()))
            .collect();
        tokio::time::sleep(STORED_LEADER_TIMEOUT).await;
        for (partition, role) in stored {
            if let Some((partition, leader)) = partition.upgrade().zip(role.leader)
                && partition.raft().role().term == role.term
                && !self.host.has_claim(&partition, role.term)
            {
                partition.raft().on_leader_gone(leader);
                self.host.leaderless_reported().notify_one();
            }
        }
    }

    async fn hold_elections(&self) {
        let mut peer_states = self.host.peer_states();
        let mut starts: BTreeMap<DiskId, u64> = BTreeMap::new();
        let mut timers: BTreeMap<(Uuid, i32), ElectionTimer> = BTreeMap::new();
        let permits = Arc::new(Semaphore::new(CONCURRENT_ELECTIONS_MAX));
        let (detector, mut silence) = (self.host.detector(), SilentPeers::default());
        let (mut peers_changed, mut is_repetition) = (false, false);
        loop {
            let now = peer_states.borrow_and_update().clone();
            self.detect_restarts(&now, &mut starts);
            let silent = silence.update(&now, detector);
            let mut leaderless = self.leaderless_replicas(&now, &silent).await;
            let keys: BTreeSet<_> = leaderless
                .iter()
                .map(LeaderlessReplica::key)
                .collect_btree();
            timers.retain(|key, _| keys.contains(key));
            let any = !leaderless.is_empty();
            let scanned_at = Instant::now();
            let timeout = shared_timeout(timers.values(), scanned_at);
            leaderless.retain(|replica| {
                let timer = timers.get(&replica.key());
                !timer.is_some_and(|timer| timer.is_electing(timeout, scanned_at))
            });
            let mut was_withheld = false;
            if any && self.host.may_vote() {
                // This pre-vote follows all earlier reports.
                self.host.leaderless_reported().notified().now_or_never();
                for part in leaderless.chunks(GROUPS_PER_REQUEST_MAX) {
                    was_withheld |= self.run_pre_vote(part, &now, &mut timers, &permits).await;
                }
            }
            // A peer that had not noticed the loss of the leader reports when it has. One repetition at a time is
            // enough, and keeps two brokers with leaderless replicas from waking each other for ever.
            let may_repeat = !std::mem::take(&mut is_repetition) && was_withheld;
            let silence_changed = async {
                while silence.update(&now, detector) == silent {
                    tokio::time::sleep(HEARTBEAT_CHECK).await;
                }
            };
            // A returning peer with a higher term may depose leaders just after it reconnects.
            let interval = if any || std::mem::take(&mut peers_changed) {
                RETRY_INTERVAL
            } else {
                self.registry
                    .scan_interval(SCAN_INTERVAL)
                    .min(SCAN_INTERVAL_MAX)
            };
            let reported = async {
                self.host.leaderless_reported().notified().await;
                tokio::time::sleep(REPORT_DELAY).await;
            };
            tokio::select! {
                biased;
                changed = peer_states.changed() => match changed {
                    Ok(()) => peers_changed = true,
                    Err(_) => return,
                },
                () = silence_changed, if !now.is_empty() => peers_changed = true,
                () = self.host.leaderless_reported().notified(), if may_repeat => is_repetition = true,
                () = reported, if !any => {}
                () = tokio::time::sleep(interval) => {}
            }
        }
    }

    /// A process that has restarted leads nothing that it led before.
    fn detect_restarts(&self, now: &PeerStates, starts: &mut BTreeMap<DiskId, u64>) {
        for (disk, peer_state) in now {
            let PeerState::Alive { start, .. } = peer_state else {
                continue;
            };
            if starts
                .insert(*disk, *start)
                .is_some_and(|before| before < *start)
            {
                info!(
                    disk,
                    start, "a peer has restarted; the partitions that it led need an election"
                );
                for partition in self.registry.all() {
                    partition.raft().on_leader_gone(*disk);
                }
            }
        }
    }

    async fn leaderless_replicas(
        &self,
        peer_states: &PeerStates,
        silent: &BTreeSet<DiskId>,
    ) -> Vec<LeaderlessReplica> {
        let me = self.host.disk();
        // A disk that no broker has any more counts as dead.
        let alive = |disk| disk == me || peer_states.contains_key(&disk) && !silent.contains(&disk);
        let mut leaderless = Vec::new();
        for partition in self.registry.all() {
            consume_budget().await;
            // Most replicas follow a live leader, which is much cheaper to look up than their election state.
            let leader = partition.raft().role().leader;
            if leader.is_some_and(|disk| disk != me && alive(disk)) && !partition.misses_entries() {
                continue;
            }
            let own = partition.election_state();
            let lost = !own.leads && !own.leader.is_some_and(alive);
            // A leader whose Raft group has stopped informs the others by its pre-vote request.
            let ended = || partition.raft().failure().is_some();
            if lost && (own.votes || partition.may_bootstrap() || ended())
                || partition.misses_entries()
            {
                leaderless.push(LeaderlessReplica { partition, own });
            }
        }
        leaderless
    }

    /// Runs one pre-vote for these replicas, and starts the elections that are due. Returns whether a follower
    /// withheld its vote because it still has a leader.
    async fn run_pre_vote(
        &self,
        leaderless: &[LeaderlessReplica],
        peer_states: &PeerStates,
        timers: &mut BTreeMap<(Uuid, i32), ElectionTimer>,
        permits: &Arc<Semaphore>,
    ) -> bool {
        let groups: Vec<_> = leaderless.iter().map(LeaderlessReplica::group).collect();
        let is_overdue = |replica: &LeaderlessReplica| {
            let timer = timers.get(&replica.key());
            timer.is_some_and(|timer| timer.began.elapsed() >= SLOW_PRE_VOTE_TIMEOUT)
        };
        let timeout = match leaderless.iter().all(is_overdue) {
            true => SLOW_PRE_VOTE_TIMEOUT,
            false => PRE_VOTE_TIMEOUT,
        };
        let responses = broadcast_pre_vote(&*self.host, peer_states, &groups, timeout).await;
        let now = Instant::now();
        for (n, replica) in leaderless.iter().enumerate() {
            let responses = responses.iter();
            let responses = responses.filter_map(|(disk, all)| Some((*disk, all.outlooks.get(n)?)));
            let responses: Vec<_> = responses.collect();
            let LeaderlessReplica { partition, own } = replica;
            let timer = timers.entry(replica.key());
            let timer = timer.or_insert_with(|| {
                // A recent vote means an election under way, such as that of a leadership transfer.
                let has_voted = own.leader.is_none() && partition.leadership().expected.is_some();
                ElectionTimer::new(
                    highest_term(own, &responses).saturating_sub(has_voted.into()),
                    now,
                )
            });
            // This counts only if that disk was elected in that term, because then the response is the leader's own claim.
            for (disk, response) in responses.iter().filter(|(_, response)| response.led) {
                partition.raft().on_leader_claim(*disk, response.term);
            }
            let detector = self.host.detector();
            let round = PreVoteRound {
                disk: self.host.disk(),
                own,
                electorate: replica.electorate(detector),
                preference: &self.host.preference(partition),
                responses: &responses,
                disk_is_stalled: &|disk| detector.disk_is_stalled(disk),
                is_stopping: &|disk| match disk == self.host.disk() {
                    true => detector.is_stopping(),
                    false => detector.health(disk).is_stopping,
                },
            };
            if timer.should_campaign(&round, now) {
                tokio::spawn(campaign(replica.clone(), permits.clone()));
            }
        }
        let mut replies = responses.iter().flat_map(|(_, all)| &all.outlooks);
        replies.any(|r| r.led && r.last.is_some())
    }
}

impl LeaderlessReplica {
    fn electorate(&self, detector: &FailureDetector) -> Electorate {
        match &self.partition {
            partition if abstains(partition, detector) => Electorate::Ineligible,
            partition if self.own.votes => Electorate::Voters(partition.raft().voter_sets()),
            partition if partition.may_bootstrap() => {
                Electorate::Bootstrap(partition.initial_voters().clone())
            }
            _ => Electorate::Ineligible,
        }
    }

    fn key(&self) -> (Uuid, i32) {
        (self.partition.topic_id(), self.partition.index())
    }

    fn group(&self) -> rpc::GroupId {
        group_id(self.key(), self.partition.generation())
    }
}

pub(super) fn group_id((topic, index): (Uuid, i32), generation: u32) -> rpc::GroupId {
    rpc::GroupId {
        topic_id: Bytes::copy_from_slice(topic.as_bytes()),
        partition: index as u32,
        generation,
    }
}

/// Tells the others that this broker does not lead these partitions, each with its generation. They cannot see it from a
/// replica that is not open, and would wait for its broker as long as that is alive.
pub async fn disclaim_leadership(host: &dyn ElectionHost, led: &[((Uuid, i32), u32)]) {
    let peer_states = host.peer_states().borrow().clone();
    let groups = led
        .iter()
        .map(|(key, generation)| group_id(*key, *generation));
    let groups: Vec<_> = groups.collect();
    for part in groups.chunks(GROUPS_PER_REQUEST_MAX) {
        broadcast_pre_vote(host, &peer_states, part, PRE_VOTE_TIMEOUT).await;
    }
}

/// Sends a pre-vote request to all live peers, and returns the responses that arrive in time.
async fn broadcast_pre_vote(
    host: &dyn ElectionHost,
    peer_states: &PeerStates,
    groups: &[rpc::GroupId],
    timeout: Duration,
) -> Vec<(DiskId, rpc::Outlooks)> {
    let live = peer_states.iter().filter(|(_, s)| s.is_alive());
    let requests = live.map(|(disk, _)| async move {
        let request = rpc::Orphans {
            disk: host.disk(),
            groups: groups.to_vec(),
        };
        let response = host.pre_vote(*disk, request, timeout).await;
        let response = response.inspect_err(
            |error| debug!(%error, "a broker did not answer about groups without a leader"),
        );
        Some((*disk, response.ok()?))
    });
    join_all(requests).await.into_iter().flatten().collect()
}

/// Starts an election, or bootstraps the group in place of its preferred leader.
async fn campaign(replica: LeaderlessReplica, permits: Arc<Semaphore>) {
    let Ok(_permit) = permits.acquire_owned().await else {
        return;
    };
    let LeaderlessReplica { partition, own } = replica;
    // A leader may have been elected while a slow peer delayed the answers.
    if election_intervened(&own, &partition.election_state()) {
        return;
    }
    let done = match own.votes {
        true => partition.raft().campaign().await,
        false => partition.bootstrap().await,
    };
    if let Err(error) = done {
        debug!(topic = partition.topic(), partition = partition.index(), %error, "no election yet");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Disk 1 among others, of which disk 3 is dead. It records the requests to them.
    #[derive(Default)]
    struct RecordingHost(
        parking_lot::Mutex<Vec<(DiskId, rpc::Orphans)>>,
        Notify,
        FailureDetector,
    );

    impl ElectionHost for RecordingHost {
        fn disk(&self) -> DiskId {
            1
        }

        fn may_vote(&self) -> bool {
            true
        }

        fn peer_states(&self) -> watch::Receiver<PeerStates> {
            let alive = PeerState::Alive {
                connection: 1,
                start: 1,
                features: 1,
                encrypted: false,
            };
            let why = "it is gone".into();
            let dead = PeerState::Dead { why };
            let all = PeerStates::from([(2, alive.clone()), (3, dead), (4, alive)]);
            watch::channel(all).1
        }

        fn detector(&self) -> &FailureDetector {
            &self.2
        }

        fn leaderless_reported(&self) -> &Notify {
            &self.1
        }

        fn pre_vote(
            &self,
            peer: DiskId,
            request: rpc::Orphans,
            _: Duration,
        ) -> BoxFuture<'static, Result<rpc::Outlooks, CallError>> {
            self.0.lock().push((peer, request));
            Box::pin(std::future::ready(Ok(rpc::Outlooks::default())))
        }

        fn has_claim(&self, _: &Partition, _: u64) -> bool {
            false
        }

        fn preference(&self, _: &Partition) -> Vec<DiskId> {
            Vec::new()
        }
    }

    #[tokio::test]
    async fn leadership_is_disclaimed_to_all_live_peers() {
        let (all, key) = (RecordingHost::default(), (Uuid::from_bytes([7; 16]), 5));
        disclaim_leadership(&all, &[(key, 2)]).await;
        let request = rpc::Orphans {
            disk: 1,
            groups: vec![group_id(key, 2)],
        };
        assert_eq!(*all.0.lock(), [(2, request.clone()), (4, request)]);
    }
}
