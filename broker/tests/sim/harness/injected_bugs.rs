//! Bugs that are injected from outside a broker. The invariants must detect each of them.

use super::BROKERS;
use super::broker::Broker;
use logd::cluster::METADATA_TOPIC;
use logd_proto::rpc::peer::envelope::Body;
use logd_proto::rpc::peer::group_message::Kind;
use logd_proto::rpc::peer::{
    AppendResponse, GroupMessage, LogId, PreVote, PreVoteResponse, VoteResponse,
    append_response::Outcome,
};
use logd_storage::vfs::SimFs;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InjectedBug {
    None,
    /// Disks say that they have synced the write-ahead log and have not: acknowledged before it is durable.
    NoSync,
    /// One broker says that it has taken entries and throws them away.
    StoresNothing,
    /// Followers are told that everything sent to them is committed: high watermarks too early.
    EarlyCommit,
    /// Every vote and pre-vote request is granted, and the vote is not persisted.
    VotesForAll,
    /// No request for a leadership transfer arrives. The cluster must survive this one.
    TransfersLost,
    /// A disk that was lost is replaced by an empty one that votes under the old name.
    WipedDisk,
    /// Every start counts as one that the cluster may know of, and a refusal is forgotten.
    CountsRefusedStarts,
    /// One broker's compaction drops the last value of a key.
    LosesLast,
    /// One broker's compaction drops tombstones before what they remove.
    BuriesEarly,
    /// One broker's compaction gives a batch another offset.
    Renumbers,
}

/// The broker with the bug, if only one has it.
pub const FAULTY_BROKER: usize = BROKERS - 1;

impl InjectedBug {
    /// Whether the bug is in compaction.
    pub fn forges(self) -> bool {
        matches!(
            self,
            InjectedBug::LosesLast | InjectedBug::BuriesEarly | InjectedBug::Renumbers
        )
    }

    /// Alters a request of a partition, or returns a forged answer to it.
    pub fn intercept(self, to: usize, body: &mut Body) -> Option<Body> {
        if let (Body::PreVoteRequest(pre_vote), InjectedBug::VotesForAll) = (&*body, self) {
            let granted = PreVote {
                last: Some(LogId::default()),
                ..PreVote::default()
            };
            let votes = vec![granted; pre_vote.groups.len()];
            return Some(Body::PreVoteResponse(PreVoteResponse { votes }));
        }
        let Body::Group(message) = body else {
            return None;
        };
        if message.topic_id == METADATA_TOPIC[..] {
            return None;
        }
        match (&mut message.kind, self) {
            (Some(Kind::Append(append)), InjectedBug::StoresNothing)
                if to == FAULTY_BROKER && !append.entries.is_empty() =>
            {
                let outcome = Some(Outcome::Success(true));
                return Some(group(Kind::Appended(AppendResponse { outcome })));
            }
            (Some(Kind::Append(append)), InjectedBug::EarlyCommit) => {
                let last = append.entries.last();
                let last = last.map(|e| LogId {
                    term: e.term,
                    index: e.index,
                });
                append.committed = last.or(append.committed);
            }
            (Some(Kind::Vote(vote)), InjectedBug::VotesForAll) => {
                return Some(group(Kind::Voted(VoteResponse {
                    vote: vote.vote,
                    last: None,
                    granted: true,
                })));
            }
            _ => {}
        }
        None
    }

    /// Whether a message gets lost that the network would deliver.
    pub fn loses(self, body: &Body) -> bool {
        let hands_over =
            matches!(body, Body::Group(m) if matches!(m.kind, Some(Kind::Transfer(_))));
        self == InjectedBug::TransfersLost && hands_over
    }

    pub fn went_down(self, broker: &mut Broker) {
        if self == InjectedBug::WipedDisk {
            broker.fs = SimFs::new(broker.pid);
        }
    }
}

fn group(kind: Kind) -> Body {
    Body::Group(GroupMessage {
        kind: Some(kind),
        ..GroupMessage::default()
    })
}

/// Replaces text in the metadata commands that `body` replicates, so that its receiver applies other commands than its peers.
pub fn rewrite_metadata(body: &mut Body, from: &str, to: &str) {
    if let Body::Group(GroupMessage {
        topic_id,
        kind: Some(Kind::Append(append)),
        ..
    }) = body
        && *topic_id == METADATA_TOPIC[..]
    {
        for entry in append.entries.iter_mut().filter(|entry| entry.kind == 0) {
            let command = [std::mem::take(&mut entry.head), entry.body.clone()].concat();
            entry.body = String::from_utf8_lossy(&command).replace(from, to).into();
        }
    }
}
