//! What an operator asks of the cluster: move partitions, let others lead, show the quorum.
//!
//! Promise: any broker can be asked; it passes the question on to the one that has to answer. A
//! move is accepted when its command is applied. The metadata says when the move is over.
//! Not here: how the members of a group change (`moves`), and Kafka's error codes.

use crate::cluster::handle::{ANSWER_DEADLINE, Cluster};
use crate::cluster::leaders::table::Claim;
use crate::cluster::metadata::command::{Answer, Command, Move, MoveRefusal, TopicId};
use crate::cluster::moving::rebalance;
use crate::peers::Standing;
use crate::raft::DiskId;
use bytes::Bytes;
use logd_proto::Uuid;
use logd_proto::rpc::peer::envelope::Body;
use logd_proto::rpc::v1 as rpc;
use std::time::Duration;
use tokio::task::JoinError;

/// Longer than a hand-over's own timeout, because the target is checked and entries in flight are settled first.
const HAND_OVER_PATIENCE: Duration = Duration::from_secs(8);

/// How long a transfer waits for the winner of an election to announce itself.
const ANNOUNCEMENT_TIMEOUT: Duration = Duration::from_secs(5);

/// Moves in one command.
const MOVES_AT_ONCE: usize = 1_000;

/// How long the metadata group's leader may take to describe it.
const QUORUM_PATIENCE: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MoveError {
    #[error("{0}")]
    Refused(#[from] MoveRefusal),
    #[error(
        "the replication factor would change from {now} to {wanted}, which this request does not allow"
    )]
    OtherWidth { now: usize, wanted: usize },
    #[error(
        "only a leader can add replicas, and the partition has none; try again when it has one"
    )]
    Leaderless,
    #[error("{0}")]
    Unavailable(String),
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ElectError {
    #[error("there is no such partition")]
    UnknownPartition,
    #[error("the requested replica is already the leader")]
    NotNeeded,
    #[error("the partition has no leader to transfer leadership from")]
    NoLeader,
    #[error("broker {node} is not reachable, or has no in-sync replica")]
    Away { node: i32 },
    #[error("the leadership transfer failed: {0}")]
    NotTaken(String),
    #[error(
        "unclean elections are not supported: electing a leader requires a majority of the replicas. If the \
         majority is permanently lost, use `logctl partition recover`"
    )]
    Unclean,
    #[error("there is no election of type {0}")]
    UnknownType(i8),
}

/// The metadata group, as its leader sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuorumState {
    pub leader: i32,
    pub term: u64,
    pub committed: u64,
    pub members: Vec<MemberState>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberState {
    /// Absent for a disk that no broker has any more.
    pub node: Option<i32>,
    pub disk: DiskId,
    pub votes: bool,
    pub last_index: u64,
}

impl Cluster {
    /// Whether a broker is alive, as far as this one knows.
    pub fn is_alive(&self, node: i32) -> bool {
        let view = self.view();
        let broker = view.brokers.get(&node);
        broker.is_some_and(|b| self.is_disk_alive(b.replica))
    }

    /// Whether a broker's disk is slow or has no room, as its pings say.
    pub fn disk_is_slow(&self, node: i32) -> bool {
        let view = self.view();
        view.brokers.get(&node).is_some_and(|b| {
            if b.replica == self.disk() {
                self.hearing().own_disk_is_slow()
            } else {
                self.hearing().disk_is_slow(b.replica)
            }
        })
    }

    /// Whether a broker is alive and its disk keeps up, so that it may be given more.
    pub(super) fn is_fit(&self, node: i32) -> bool {
        self.is_alive(node) && !self.disk_is_slow(node)
    }

    pub(in crate::cluster) fn is_disk_alive(&self, disk: DiskId) -> bool {
        let standings = self.peers.standings();
        let standings = standings.borrow();
        disk == self.disk() || standings.get(&disk).is_some_and(Standing::is_alive)
    }

    /// Asks for moves, or for their cancellation. Returns for each whether it was accepted.
    /// `other_width`: whether a partition may get more or fewer replicas than it has.
    pub async fn move_partitions(
        &self,
        moves: Vec<Move>,
        other_width: bool,
    ) -> Vec<Result<(), MoveError>> {
        let checked: Vec<Result<(), MoveError>> = moves
            .iter()
            .map(|m| self.check_move(m, other_width))
            .collect();
        let good: Vec<Move> = moves
            .into_iter()
            .zip(&checked)
            .filter_map(|(m, c)| c.is_ok().then_some(m))
            .collect();
        if good.is_empty() {
            return checked;
        }
        let count = good.len();
        let unavailable = |why: String| vec![Err(MoveError::Unavailable(why)); count];
        let answers = match self.propose(Command::SetTargets { moves: good }).await {
            Ok(Answer::Moves { refused }) => refused
                .into_iter()
                .map(|r| r.map_or(Ok(()), |why| Err(why.into())))
                .collect(),
            Ok(other) => unavailable(format!("unexpected answer {other:?}")),
            Err(error) => unavailable(error.to_string()),
        };
        let mut answers = answers.into_iter();
        let answer = |checked: Result<(), MoveError>| match checked {
            Ok(()) => answers
                .next()
                .unwrap_or(Err(MoveError::Unavailable("no answer".into()))),
            refused => refused,
        };
        checked.into_iter().map(answer).collect()
    }

    fn check_move(&self, wanted: &Move, other_width: bool) -> Result<(), MoveError> {
        let view = self.view();
        let (topic, index) = (view.topics.get(&wanted.topic.0), wanted.partition);
        let now = topic.and_then(|t| t.moves.get(&index).or(t.target(index)));
        let now = now.ok_or(MoveRefusal::UnknownPartition)?;
        let Some(target) = &wanted.target else {
            return Ok(());
        };
        if !other_width && target.len() != now.len() {
            let (now, wanted) = (now.len(), target.len());
            return Err(MoveError::OtherWidth { now, wanted });
        }
        // A group that does not exist yet cannot be moved: nobody would know who founds it.
        let led = self.leaders().get(&wanted.topic.0, index).is_some();
        let led_here = self.registry.get(&wanted.topic.0, index);
        if led || led_here.is_some_and(|p| p.leadership().serving) {
            Ok(())
        } else {
            Err(MoveError::Leaderless)
        }
    }

    /// Hands the leadership of a partition to its first target replica.
    ///
    /// # Errors
    /// If that replica leads already, or cannot take over now.
    pub async fn elect_preferred(&self, topic: &Uuid, index: i32) -> Result<(), ElectError> {
        let view = self.view();
        let known = view.topics.get(topic).and_then(|t| t.target(index));
        let preferred = known.and_then(|t| t.first());
        let preferred = *preferred.ok_or(ElectError::UnknownPartition)?;
        self.transfer(topic, index, preferred).await
    }

    /// Hands the leadership of a partition to one of its voters. On success, this broker's metadata names the new
    /// leader, unless that takes more than 5 s to serve.
    ///
    /// # Errors
    /// If that replica leads already, or cannot take over now.
    pub async fn transfer(&self, topic: &Uuid, index: i32, to: i32) -> Result<(), ElectError> {
        let view = self.view();
        let known = view.topics.get(topic).and_then(|t| t.target(index));
        known.ok_or(ElectError::UnknownPartition)?;
        let claim = self.current_leader(topic, index).await;
        let claim = claim.ok_or(ElectError::NoLeader)?;
        if claim.node == to {
            return Err(ElectError::NotNeeded);
        }
        let away = ElectError::Away { node: to };
        let heir = view.brokers.get(&to).map(|b| b.replica);
        let heir = heir.filter(|h| claim.voters.contains(h) && self.is_disk_alive(*h));
        let heir = heir.ok_or(away)?;
        let leader = view.brokers.get(&claim.node).ok_or(ElectError::NoLeader)?;
        let wanted = rpc::HandOver {
            topic_id: Bytes::copy_from_slice(topic.as_bytes()),
            partition: index as u32,
            to: heir,
        };
        let handed = if leader.replica == self.disk() {
            self.hand_over_for_peer(&wanted).await
        } else {
            let question = Body::HandOver(wanted);
            let asked = self
                .peers
                .ask(leader.replica, question, HAND_OVER_PATIENCE)
                .await;
            match asked {
                Ok(Body::HandedOver(h)) if h.refused.is_empty() => Ok(()),
                Ok(Body::HandedOver(h)) => Err(h.refused),
                Ok(_) => Err("it gave an unexpected answer".into()),
                Err(error) => Err(error.to_string()),
            }
        };
        handed.map_err(ElectError::NotTaken)?;
        let is_successor = |next: &Claim| next.node != claim.node;
        match self.announced_leader(topic, index, is_successor).await {
            Some(Claim { node, .. }) if node != to => Err(ElectError::NotTaken(format!(
                "broker {node} was elected instead; try again"
            ))),
            _ => Ok(()),
        }
    }

    /// The local replica can know of an election before its winner has announced itself. Only then does this wait: a
    /// request for all partitions must not be held up by those that are offline.
    async fn current_leader(&self, topic: &Uuid, index: i32) -> Option<Claim> {
        let claim = self.leaders().get(topic, index);
        let Some(replica) = self.registry.get(topic, index) else {
            return claim;
        };
        let local = replica.leadership();
        let is_current = |c: &Claim| (c.generation, c.term) >= (replica.generation(), local.term);
        // After a restart the stored vote still names this broker.
        let is_former = |node: i32| node == self.node_id() && !replica.outlook().leads;
        let winner = local.leader.filter(|n| !is_former(*n)).or(local.expected);
        match winner.is_some_and(|node| self.is_alive(node)) {
            true => self.announced_leader(topic, index, is_current).await,
            false => claim.filter(is_current),
        }
    }

    /// Waits for a leader's claim that `is_wanted`.
    async fn announced_leader(
        &self,
        topic: &Uuid,
        index: i32,
        is_wanted: impl Fn(&Claim) -> bool,
    ) -> Option<Claim> {
        let mut claims = self.leaders().watch();
        let announced = async {
            loop {
                let claim = self.leaders().get(topic, index);
                if let Some(claim) = claim.filter(&is_wanted) {
                    return Some(claim);
                }
                claims.changed().await.ok()?;
            }
        };
        let announced = tokio::time::timeout(ANNOUNCEMENT_TIMEOUT, announced);
        announced.await.ok().flatten()
    }

    /// Hands over a partition that this broker leads.
    pub(in crate::cluster) async fn hand_over_for_peer(
        &self,
        wanted: &rpc::HandOver,
    ) -> Result<(), String> {
        let topic = <[u8; 16]>::try_from(&wanted.topic_id[..])
            .map_err(|_| "a topic id has 16 bytes".to_owned())?;
        let index = wanted.partition as i32;
        let partition = self.registry.get(&Uuid::from_bytes(topic), index);
        let partition = partition.ok_or("this broker has no replica of it")?;
        let handed = self.transfer_when_ready(&partition, wanted.to);
        match tokio::time::timeout(HAND_OVER_PATIENCE, handed).await {
            Ok(handed) => handed.map_err(|e| e.to_string()),
            Err(_) => Err(format!("timed out after {HAND_OVER_PATIENCE:?}")),
        }
    }

    /// The metadata group as this broker sees it.
    pub(in crate::cluster) fn quorum_here(&self) -> rpc::Quorum {
        let (role, now) = (self.group.role(), self.group.members());
        let leads = role.serving;
        let all = now.voters.iter().map(|r| (*r, true));
        let all = all.chain(now.learners.iter().map(|r| (*r, false)));
        let member = |(disk, votes): (DiskId, bool)| {
            let known = now.matched.get(&disk).copied().unwrap_or(0);
            let own = disk == self.disk();
            rpc::QuorumMember {
                disk,
                votes,
                last_index: if own { now.last_index } else { known },
            }
        };
        rpc::Quorum {
            leads,
            leader: role.leader.unwrap_or(0),
            term: role.term,
            committed: now.applied,
            dismissed: false,
            members: all.map(member).collect(),
            encrypted_links: self.encrypted_links(),
        }
    }

    /// How many other brokers this one reaches over TLS.
    fn encrypted_links(&self) -> u32 {
        let standings = self.peers.standings();
        let standings = standings.borrow();
        let links = standings.values().filter(|s| s.is_encrypted());
        links.count() as u32
    }

    /// Brokers that speak only TLS lock out those that cannot.
    ///
    /// # Errors
    /// Which broker does not reach all others over TLS yet.
    pub(super) async fn all_reach_all_over_tls(&self) -> Result<(), String> {
        let view = self.view();
        let others = view.brokers.len().saturating_sub(1) as u32;
        for broker in view.brokers.values() {
            let reached = match broker.replica == self.disk() {
                true => self.encrypted_links(),
                false => {
                    let question = Body::AskQuorum(rpc::AskQuorum { disk: self.disk() });
                    let asked = self.peers.ask(broker.replica, question, QUORUM_PATIENCE);
                    match asked.await {
                        Ok(Body::Quorum(quorum)) => quorum.encrypted_links,
                        _ => return Err(format!("broker {} does not answer", broker.id)),
                    }
                }
            };
            if reached < others {
                let id = broker.id;
                return Err(format!(
                    "broker {id} reaches {reached} of {others} others over TLS"
                ));
            }
        }
        Ok(())
    }

    /// The metadata group as its leader sees it.
    ///
    /// # Errors
    /// If the group's leader does not answer.
    pub async fn quorum(&self) -> Result<QuorumState, String> {
        let here = self.quorum_here();
        let quorum = if here.leads {
            here
        } else {
            let question = Body::AskQuorum(rpc::AskQuorum { disk: self.disk() });
            let asked = self
                .peers
                .ask(here.leader, question, QUORUM_PATIENCE.min(ANSWER_DEADLINE));
            match asked.await {
                Ok(Body::Quorum(quorum)) if quorum.leads => quorum,
                Ok(_) => return Err("the controller has just changed".into()),
                Err(error) => return Err(format!("the controller: {error}")),
            }
        };
        let view = self.view();
        let leader = view
            .node_of(quorum.leader)
            .ok_or("the leader's disk belongs to no known broker")?;
        let member = |m: rpc::QuorumMember| MemberState {
            node: view.node_of(m.disk),
            disk: m.disk,
            votes: m.votes,
            last_index: m.last_index,
        };
        Ok(QuorumState {
            leader,
            term: quorum.term,
            committed: quorum.committed,
            members: quorum.members.into_iter().map(member).collect(),
        })
    }

    /// Whether this broker leads the metadata group.
    pub(in crate::cluster) fn leads_metadata(&self) -> bool {
        self.group.role().serving
    }

    /// The moves that give every partition its replicas and spread them evenly.
    ///
    /// # Errors
    /// If the planner's thread ends early, as at a shutdown.
    pub async fn plan_rebalance(&self) -> Result<Vec<Move>, JoinError> {
        // A large cluster's plan takes seconds, so it gets a thread, one plan at a time.
        let planning = self.balance.planning.clone().lock_owned().await;
        let (state, replication) = (self.view(), self.defaults().1);
        let nodes = state.brokers.keys().copied();
        let fit: Vec<i32> = nodes.filter(|node| self.is_fit(*node)).collect();
        let plan = tokio::task::spawn_blocking(move || {
            let _planning = planning;
            rebalance::plan(&state, &|node| fit.contains(&node), replication)
        });
        plan.await
    }

    /// Asks for every move of a plan, in pieces; the moves themselves are made a few at a time.
    ///
    /// # Errors
    /// As [`Cluster::plan_rebalance`].
    pub async fn run_rebalance(&self) -> Result<Vec<(Move, Result<(), MoveError>)>, JoinError> {
        Ok(self.ask_for(self.plan_rebalance().await?).await)
    }

    /// Cancels every move that is under way.
    pub async fn cancel_moves(&self) -> Vec<(Move, Result<(), MoveError>)> {
        let view = self.view();
        let back = view.moving().map(|(topic, partition)| Move {
            topic: TopicId(topic.id),
            partition,
            target: None,
        });
        self.ask_for(back.collect()).await
    }

    pub(in crate::cluster) async fn ask_for(
        &self,
        moves: Vec<Move>,
    ) -> Vec<(Move, Result<(), MoveError>)> {
        let mut answers = Vec::with_capacity(moves.len());
        for piece in moves.chunks(MOVES_AT_ONCE) {
            let results = self.move_partitions(piece.to_vec(), true).await;
            answers.extend(piece.iter().cloned().zip(results));
        }
        answers
    }

    /// The broker that leads the metadata group, if one is known to.
    pub fn controller(&self) -> Option<i32> {
        self.view().node_of(self.group.role().leader?)
    }
}
