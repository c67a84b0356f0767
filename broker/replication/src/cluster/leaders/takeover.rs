//! Finding leaders for groups that have lost theirs.
//!
//! Partition groups have no timers: an idle one costs nothing, and notices nothing. This watches the
//! brokers instead. When one stops sending heartbeats, or has restarted, the groups it led are orphans; so is
//! every group after a full restart. Those who vote in an orphan tell each other how long their logs are, in one
//! message per pair of brokers, and the one with the longest log asks for the votes.
//! Invariant: this only ever starts elections. Raft decides who wins, and that acknowledged entries
//! survive. The exchange is Raft's pre-vote: a replica raises its term only if a majority of the
//! voters has answered and none of them has a leader. An isolated broker therefore keeps its terms,
//! and deposes no leader when it returns.
//! A replica that is written again after damage asks in the same way, so that its leader notices.
//! Not here: who is dead (`peers`), who campaigns when (`election`), the metadata group (it has timers).

use super::election::{Candidate, ElectionTimer, PreVote};
use crate::cluster::handle::Cluster;
use crate::partition::{Partition, Registry};
use crate::peers::{HEARTBEAT_CHECK, Hearing, SilentPeers, Standing, Standings};
use crate::raft::{CallError, DiskId, Outlook};
use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use logd_proto::Uuid;
use logd_proto::rpc::v1 as rpc;
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::Instant;
use tracing::{debug, info};

/// Elections at once: each costs a few messages and a vote on the disk, which share syncs.
const AT_ONCE: usize = 256;

/// How long the others may take to say how long their logs are. Who does not answer does not vote either.
const PRE_VOTE_TIMEOUT: Duration = Duration::from_millis(500);

/// The same once an orphan has waited this long: the brokers may be overloaded.
const SLOW_PRE_VOTE_TIMEOUT: Duration = Duration::from_secs(2);

/// Groups in one question.
const GROUPS_MAX: usize = 4_096;

/// Orphans that are still without a leader are looked at again after this.
const LOOK_AGAIN: Duration = Duration::from_millis(300);

/// How often it looks for groups that have lost their leader unnoticed, when it knows of none.
const LOOK_ROUND: Duration = Duration::from_secs(2);

/// The longest pause, however many partitions there are: nobody can write to a group without a
/// leader.
const LOOK_ROUND_MAX: Duration = Duration::from_secs(4);

/// The delay between a peer's report of a leaderless group and the next scan. An election that is
/// already under way usually ends within it.
const REPORT_DELAY: Duration = Duration::from_millis(100);

/// A group that nobody has founded is left to its founder for this long.
const FOUNDER_FIRST: Duration = Duration::from_secs(3);

/// Whether the sender of `answer` would take part in an election. A broker answers with the default
/// if its replica is not open or must not vote. The field `votes` cannot decide this: a learner
/// that has not yet received its promotion also grants votes.
fn grants_pre_vote(answer: &rpc::Outlook) -> bool {
    !answer.led && *answer != rpc::Outlook::default()
}

/// Whether another election began or ended between two observations of one replica.
fn election_intervened(before: &Outlook, now: &Outlook) -> bool {
    now.leads || now.term != before.term || (now.leader.is_some() && now.leader != before.leader)
}

/// What this broker knows of groups for which another broker sees no leader.
pub fn outlooks(
    registry: &Registry,
    neighbours: &dyn Neighbours,
    orphans: &rpc::Orphans,
) -> rpc::Outlooks {
    let (vetted, hearing) = (neighbours.vetted(), neighbours.hearing());
    let one = |group: &rpc::GroupId| {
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
        partition.abandoned_by(orphans.disk);
        let outlook = partition.outlook();
        if outlook.leads {
            // A leader that reaches no majority must not prevent the election of its successor.
            if !partition.reaches_majority() {
                return None;
            }
            // The member does not know that we lead, or lacks entries that we think it has. A
            // message from us mends both.
            tokio::spawn(async move {
                if let Err(error) = partition.hail().await {
                    debug!(%error, "cannot notify a follower of the new leader");
                }
            });
            return Some(rpc::Outlook {
                led: true,
                term: outlook.term,
                ..rpc::Outlook::default()
            });
        }
        let led = outlook.leader.is_some_and(|leader| hearing.hears(leader));
        if !led {
            let is_unfit = partition.misses_entries() || partition.failure().is_some();
            if !vetted || is_unfit || abstains(&partition, hearing) {
                return None;
            }
            neighbours.leaderless_reported().notify_one();
        }
        // Set for an empty log too, to distinguish this answer from the default.
        let last = Some(rpc::LogId {
            term: outlook.last.0,
            index: outlook.last.1,
        });
        Some(rpc::Outlook {
            votes: vetted && (outlook.votes || partition.may_found()),
            led,
            term: outlook.term,
            last,
            fresh: outlook.fresh,
        })
    };
    let outlooks = orphans.groups.iter().map(|g| one(g).unwrap_or_default());
    rpc::Outlooks {
        outlooks: outlooks.collect(),
    }
}

/// Whether a replica stays out of an election, because it could not save a vote or has just failed as the leader.
fn abstains(partition: &Partition, hearing: &Hearing) -> bool {
    hearing.own_disk_is_stalled() || partition.has_just_resigned()
}

/// The other brokers, as far as a takeover needs them.
pub trait Neighbours: Send + Sync + 'static {
    /// This broker's disk.
    fn disk(&self) -> DiskId;

    /// This broker's disk may vote.
    fn vetted(&self) -> bool;

    fn standings(&self) -> watch::Receiver<Standings>;

    fn hearing(&self) -> &Hearing;

    /// Notified when a peer asks about a group that has no leader on this broker either.
    fn leaderless_reported(&self) -> &Notify;

    /// Asks another broker about groups that seem to have no leader.
    fn outlooks(
        &self,
        of: DiskId,
        orphans: rpc::Orphans,
        patience: Duration,
    ) -> BoxFuture<'static, Result<rpc::Outlooks, CallError>>;

    /// The disks of a partition's target replicas, the preferred leader's first.
    fn preference(&self, partition: &Partition) -> Vec<DiskId>;
}

impl Neighbours for Cluster {
    fn disk(&self) -> DiskId {
        Cluster::disk(self)
    }

    fn vetted(&self) -> bool {
        self.vetting.is_done()
    }

    fn standings(&self) -> watch::Receiver<Standings> {
        self.peers.standings()
    }

    fn hearing(&self) -> &Hearing {
        Cluster::hearing(self)
    }

    fn leaderless_reported(&self) -> &Notify {
        &self.leaderless_reported
    }

    fn outlooks(
        &self,
        of: DiskId,
        orphans: rpc::Orphans,
        patience: Duration,
    ) -> BoxFuture<'static, Result<rpc::Outlooks, CallError>> {
        let peers = self.peers.clone();
        Box::pin(async move { peers.outlooks(of, orphans, patience).await })
    }

    fn preference(&self, partition: &Partition) -> Vec<DiskId> {
        let view = self.view();
        let topic = view.topic_by_id(&partition.topic_id());
        let replicas = topic.and_then(|t| t.partitions.get(partition.index() as usize));
        let disk = |node: &i32| view.brokers.get(node).map(|b| b.replica);
        replicas.into_iter().flatten().filter_map(disk).collect()
    }
}

/// Looks after the partitions of this broker until it is dropped.
pub struct Takeover {
    pub neighbours: Arc<dyn Neighbours>,
    pub registry: Arc<Registry>,
}

#[derive(Clone)]
struct Orphan {
    partition: Arc<Partition>,
    own: Outlook,
}

impl Takeover {
    pub async fn run(self) {
        let mut standings = self.neighbours.standings();
        let mut starts: BTreeMap<DiskId, u64> = BTreeMap::new();
        let mut timers: BTreeMap<(Uuid, i32), ElectionTimer> = BTreeMap::new();
        let room = Arc::new(Semaphore::new(AT_ONCE));
        let (hearing, mut silence) = (self.neighbours.hearing(), SilentPeers::default());
        let mut peers_changed = false;
        loop {
            let now = standings.borrow_and_update().clone();
            self.note_restarts(&now, &mut starts);
            let silent = silence.update(&now, hearing);
            let orphans = self.orphans(&now, &silent);
            let keys: BTreeSet<_> = orphans.iter().map(Orphan::key).collect();
            timers.retain(|key, _| keys.contains(key));
            let any = !orphans.is_empty();
            if any && self.neighbours.vetted() {
                for part in orphans.chunks(GROUPS_MAX) {
                    self.settle(part, &now, &mut timers, &room).await;
                }
            }
            let silence_changed = async {
                while silence.update(&now, hearing) == silent {
                    tokio::time::sleep(HEARTBEAT_CHECK).await;
                }
            };
            // A returning peer of an older build may depose leaders just after it reconnects.
            let again = if any || std::mem::take(&mut peers_changed) {
                LOOK_AGAIN
            } else {
                self.registry.pause(LOOK_ROUND).min(LOOK_ROUND_MAX)
            };
            let reported = async {
                self.neighbours.leaderless_reported().notified().await;
                tokio::time::sleep(REPORT_DELAY).await;
            };
            tokio::select! {
                biased;
                changed = standings.changed() => match changed {
                    Ok(()) => peers_changed = true,
                    Err(_) => return,
                },
                () = silence_changed, if !now.is_empty() => peers_changed = true,
                // Only while idle: two brokers with orphans would otherwise keep waking each other.
                () = reported, if !any => {}
                () = tokio::time::sleep(again) => {}
            }
        }
    }

    /// A process that has restarted leads nothing that it led before.
    fn note_restarts(&self, now: &Standings, starts: &mut BTreeMap<DiskId, u64>) {
        for (disk, standing) in now {
            let Standing::Alive { start, .. } = standing else {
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
                    partition.abandoned_by(*disk);
                }
            }
        }
    }

    fn orphans(&self, standings: &Standings, silent: &BTreeSet<DiskId>) -> Vec<Orphan> {
        let me = self.neighbours.disk();
        // A disk that no broker has any more counts as dead.
        let alive = |disk| disk == me || standings.contains_key(&disk) && !silent.contains(&disk);
        let all = self.registry.all().into_iter();
        let looked = all.map(|partition| {
            let own = partition.outlook();
            Orphan { partition, own }
        });
        looked
            .filter(|o| {
                let lost = !o.own.leads && !o.own.leader.is_some_and(alive);
                // Whoever has led until its group ended tells the others by asking.
                let ended = || o.partition.failure().is_some();
                let concerned = o.own.votes || o.partition.may_found() || ended();
                (lost && concerned) || o.partition.misses_entries()
            })
            .collect()
    }

    /// Asks all brokers about these orphans, and starts an election where this one should lead.
    async fn settle(
        &self,
        orphans: &[Orphan],
        standings: &Standings,
        timers: &mut BTreeMap<(Uuid, i32), ElectionTimer>,
        room: &Arc<Semaphore>,
    ) {
        let groups: Vec<_> = orphans.iter().map(Orphan::group).collect();
        let is_overdue = |orphan: &Orphan| {
            let timer = timers.get(&orphan.key());
            timer.is_some_and(|timer| timer.began.elapsed() >= SLOW_PRE_VOTE_TIMEOUT)
        };
        let timeout = match orphans.iter().all(is_overdue) {
            true => SLOW_PRE_VOTE_TIMEOUT,
            false => PRE_VOTE_TIMEOUT,
        };
        let answers = ask_all(&*self.neighbours, standings, &groups, timeout).await;
        let now = Instant::now();
        for (n, orphan) in orphans.iter().enumerate() {
            let answers = answers.iter();
            let answers = answers.filter_map(|(disk, all)| Some((*disk, all.outlooks.get(n)?)));
            let answers: Vec<_> = answers.collect();
            let terms = answers.iter().map(|(_, answer)| answer.term);
            let term = terms.fold(orphan.own.term, u64::max);
            let timer = timers.entry(orphan.key());
            let timer = timer.or_insert_with(|| {
                // A recent vote means an election under way, such as that of a leadership transfer.
                let has_voted =
                    orphan.own.leader.is_none() && orphan.partition.leadership().expected.is_some();
                ElectionTimer::new(term.saturating_sub(has_voted.into()), now)
            });
            timer.observe(term, now);
            let Some(position) = self.pre_vote(orphan, &answers) else {
                timer.postpone(now);
                continue;
            };
            let may_begin = orphan.own.votes || now - timer.began >= FOUNDER_FIRST;
            if may_begin && timer.start_if_due(position, now) {
                tokio::spawn(campaign(orphan.clone(), room.clone()));
            }
        }
    }

    /// This replica's position among the candidates, if it could win an election.
    fn pre_vote(&self, orphan: &Orphan, answers: &[(DiskId, &rpc::Outlook)]) -> Option<usize> {
        let Orphan { partition, own } = orphan;
        // This counts only if the disk was elected in that term: then it says itself that it leads.
        for (disk, answer) in answers.iter().filter(|(_, answer)| answer.led) {
            partition.leads_after_all(*disk, answer.term);
        }
        // A leader names no log position. A follower that still hears one only withholds its vote.
        let has_leader = answers.iter().any(|(_, a)| a.led && a.last.is_none());
        let hearing = self.neighbours.hearing();
        if has_leader || abstains(partition, hearing) {
            return None;
        }
        let voter_sets = if own.votes {
            partition.electorates()
        } else {
            // A founder that is still opening its replica founds the group itself.
            let founders = partition.founders();
            let mut present = answers
                .iter()
                .filter(|(disk, _)| founders.contains(disk) && !hearing.disk_is_stalled(*disk));
            (partition.may_found() && present.all(|(_, a)| grants_pre_vote(a))).then_some(())?;
            vec![founders.clone()]
        };
        let order = self.neighbours.preference(partition);
        let candidate = |disk, last, fresh| {
            let rank = order.iter().position(|d| *d == disk);
            Candidate::new(disk, last, fresh, rank.unwrap_or(order.len()))
        };
        let mut pre_vote = PreVote::new(candidate(self.neighbours.disk(), own.last, own.fresh));
        for (disk, answer) in answers.iter().filter(|(_, a)| grants_pre_vote(a)) {
            let last = answer.last.map_or((0, 0), |id| (id.term, id.index));
            pre_vote.add(candidate(*disk, last, answer.fresh), answer.votes);
        }
        pre_vote.position(&voter_sets)
    }
}

impl Orphan {
    fn key(&self) -> (Uuid, i32) {
        (self.partition.topic_id(), self.partition.index())
    }

    fn group(&self) -> rpc::GroupId {
        group_id(self.key(), self.partition.generation())
    }
}

fn group_id((topic, index): (Uuid, i32), generation: u32) -> rpc::GroupId {
    rpc::GroupId {
        topic_id: Bytes::copy_from_slice(topic.as_bytes()),
        partition: index as u32,
        generation,
    }
}

/// Tells the others that this broker does not lead these partitions, each with its generation. They cannot see it from a
/// replica that is not open, and would wait for its broker as long as that is alive.
pub async fn give_up(neighbours: &dyn Neighbours, led: &[((Uuid, i32), u32)]) {
    let standings = neighbours.standings().borrow().clone();
    let groups = led
        .iter()
        .map(|(key, generation)| group_id(*key, *generation));
    let groups: Vec<_> = groups.collect();
    for part in groups.chunks(GROUPS_MAX) {
        ask_all(neighbours, &standings, part, PRE_VOTE_TIMEOUT).await;
    }
}

/// Asks all brokers that are there about groups without a leader.
async fn ask_all(
    neighbours: &dyn Neighbours,
    standings: &Standings,
    groups: &[rpc::GroupId],
    timeout: Duration,
) -> Vec<(DiskId, rpc::Outlooks)> {
    let there = standings.iter().filter(|(_, s)| s.is_alive());
    let asked = there.map(|(disk, _)| ask(neighbours, *disk, groups, timeout));
    join_all(asked).await.into_iter().flatten().collect()
}

async fn ask(
    neighbours: &dyn Neighbours,
    disk: DiskId,
    groups: &[rpc::GroupId],
    timeout: Duration,
) -> Option<(DiskId, rpc::Outlooks)> {
    let question = rpc::Orphans {
        disk: neighbours.disk(),
        groups: groups.to_vec(),
    };
    match neighbours.outlooks(disk, question, timeout).await {
        Ok(outlooks) => Some((disk, outlooks)),
        Err(error) => {
            debug!(%error, "a broker did not answer about groups without a leader");
            None
        }
    }
}

/// Asks for the votes, or founds the group in place of its founder.
async fn campaign(orphan: Orphan, room: Arc<Semaphore>) {
    let Ok(_one) = room.acquire_owned().await else {
        return;
    };
    let Orphan { partition, own } = orphan;
    // A leader may have been elected while a slow peer delayed the answers.
    if election_intervened(&own, &partition.outlook()) {
        return;
    }
    let done = match own.votes {
        true => partition.take_over().await,
        false => partition.found_late().await,
    };
    if let Err(error) = done {
        debug!(topic = partition.topic(), partition = partition.index(), %error, "no election yet");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_learner_grants_a_pre_vote_and_a_broker_without_the_replica_does_not() {
        let absent = rpc::Outlook::default();
        assert!(!grants_pre_vote(&absent));
        assert!(grants_pre_vote(&rpc::Outlook { term: 3, ..absent }));
        assert!(grants_pre_vote(&rpc::Outlook {
            last: Some(rpc::LogId::default()),
            ..absent
        }));
        assert!(!grants_pre_vote(&rpc::Outlook {
            led: true,
            ..absent
        }));
    }

    #[test]
    fn a_pre_vote_is_void_after_another_election() {
        let at = |term, leader| Outlook {
            term,
            leader,
            ..Outlook::default()
        };
        assert!(!election_intervened(&at(3, Some(2)), &at(3, Some(2))));
        assert!(!election_intervened(&at(3, Some(2)), &at(3, None)));
        assert!(election_intervened(&at(3, Some(2)), &at(4, None)));
        assert!(election_intervened(&at(4, None), &at(4, Some(3))));
    }

    /// Disk 1 among others, of which 3 is dead. Notes what they are asked.
    #[derive(Default)]
    struct Asked(
        parking_lot::Mutex<Vec<(DiskId, rpc::Orphans)>>,
        Notify,
        Hearing,
    );

    impl Neighbours for Asked {
        fn disk(&self) -> DiskId {
            1
        }

        fn vetted(&self) -> bool {
            true
        }

        fn standings(&self) -> watch::Receiver<Standings> {
            let alive = Standing::Alive {
                connection: 1,
                start: 1,
                features: 1,
                encrypted: false,
            };
            let why = "it is gone".into();
            let dead = Standing::Dead { why };
            let all = Standings::from([(2, alive.clone()), (3, dead), (4, alive)]);
            watch::channel(all).1
        }

        fn hearing(&self) -> &Hearing {
            &self.2
        }

        fn leaderless_reported(&self) -> &Notify {
            &self.1
        }

        fn outlooks(
            &self,
            of: DiskId,
            orphans: rpc::Orphans,
            _: Duration,
        ) -> BoxFuture<'static, Result<rpc::Outlooks, CallError>> {
            self.0.lock().push((of, orphans));
            Box::pin(std::future::ready(Ok(rpc::Outlooks::default())))
        }

        fn preference(&self, _: &Partition) -> Vec<DiskId> {
            Vec::new()
        }
    }

    #[tokio::test]
    async fn who_gives_up_what_it_led_tells_all_that_are_there() {
        let (all, key) = (Asked::default(), (Uuid::from_bytes([7; 16]), 5));
        give_up(&all, &[(key, 2)]).await;
        let told = rpc::Orphans {
            disk: 1,
            groups: vec![group_id(key, 2)],
        };
        assert_eq!(*all.0.lock(), [(2, told.clone()), (4, told)]);
    }
}
