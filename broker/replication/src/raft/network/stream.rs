//! Turns openraft's requests for one replica into appends. Live traffic passes unchanged. A backlog is cut to the credit that
//! the replica's broker grants, and is sent only once probes have shown that the replica lacks it.

use super::peer::{PreparedAppend, ReplicaClient, pacing_failed};
use crate::raft::catch_up::{CatchUpSender, CreditOutcome, PacingError, UNLIMITED_CREDIT};
use crate::raft::flow_control::{FollowerPacing, accepted_prefix, needs_space};
use crate::raft::pipeline::InFlightAppend;
use crate::raft::sync_state::SyncState;
use crate::raft::types::{AppendResult, TypeConfig};
use crate::raft::wire::{self, AppendRange, entry_bytes, id_of, payload_bytes};
use futures_util::future::try_join3;
use futures_util::{Stream, StreamExt};
use logd_proto::rpc::peer as rpc;
use openraft::errors::RPCError;
use openraft::raft::AppendEntriesRequest;

/// A backlog up to this size costs less to send than to probe and to pace.
const SMALL_BACKLOG_BYTES: usize = 16 << 10;

type RpcResult<T> = Result<T, RPCError<TypeConfig>>;

pub(super) struct AppendStream<'a, S> {
    peer: &'a ReplicaClient,
    requests: S,
    has_sent: bool,
    has_ended: bool,
    /// Present while the replica is catching up.
    sender: Option<CatchUpSender<'a>>,
    /// The append that is being prepared is covered by a grant.
    has_credit: bool,
    /// The part of a request that had no credit yet.
    rest: Option<Box<rpc::AppendRequest>>,
}

impl<'a, S> AppendStream<'a, S>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin,
{
    pub fn new(peer: &'a ReplicaClient, requests: S) -> Self {
        Self {
            peer,
            requests,
            has_sent: false,
            has_ended: false,
            sender: None,
            has_credit: false,
            rest: None,
        }
    }

    /// Sends the next append.
    pub async fn send_next(
        &mut self,
    ) -> Option<
        InFlightAppend<impl Future<Output = RpcResult<AppendResult>> + Send + Unpin + use<'a, S>>,
    > {
        if self.has_ended {
            return None;
        }
        let peer = self.peer;
        // The slow paths are boxed, to keep the future of every replica small.
        let (mut range, mut prepared) = match self.rest.take() {
            // Without `previous`, a conflict is an error. openraft expects none in the middle of a request.
            Some(rest) => (
                AppendRange {
                    previous: None,
                    last: None,
                },
                Box::pin(self.cut_to_credit(*rest)).await,
            ),
            None => {
                let request = self.requests.next().await?;
                let range = AppendRange::of(&request);
                match peer.encode(request) {
                    Ok(request) if self.may_be_backlog(&request) => {
                        (range, Box::pin(self.pace(request)).await)
                    }
                    live => (range, live.map(PreparedAppend::Ready)),
                }
            }
        };
        let follows = std::mem::replace(&mut self.has_sent, true);
        if let Ok(PreparedAppend::Ready(request)) = prepared {
            range.last = last_id(&request).map(wire::decode_log_id);
            prepared = peer.send_long_entry(request, follows).await;
        }
        let mut permit = None;
        match &prepared {
            // An empty first request follows nothing, so it need not wait behind records.
            Ok(PreparedAppend::Ready(request)) if !follows && request.entries.is_empty() => {}
            Ok(PreparedAppend::Ready(request)) => {
                let bytes = payload_bytes(request);
                let is_bulk = peer.link.log.is_heavy()
                    || self.sender.is_some() && bytes > SMALL_BACKLOG_BYTES;
                permit = Some(peer.lanes.acquire(bytes, is_bulk).await);
            }
            Ok(PreparedAppend::Answered(Ok(matched))) if *matched == range.last => {}
            _ => self.has_ended = true,
        }
        Some(
            peer.send_pipelined(range, prepared, permit)
                .credited(std::mem::take(&mut self.has_credit))
                .continued(self.rest.is_some()),
        )
    }

    /// The only check that live traffic pays for.
    fn may_be_backlog(&self, request: &rpc::AppendRequest) -> bool {
        let last = request.entries.last();
        last.is_some_and(|last| {
            !self.has_sent
                || last.index < commit_index(request)
                || self.sender.is_some()
                || self.peer.link.flow.needs_credit()
        })
    }

    async fn pace(&mut self, request: rpc::AppendRequest) -> RpcResult<PreparedAppend> {
        let (peer, link) = (self.peer, &self.peer.link);
        let is_full = link.progress.is_full(link.to);
        let was_rejected = is_full || link.flow.needs_credit();
        let sender = self
            .sender
            .get_or_insert_with(|| CatchUpSender::new(link, term(&request)));
        sender.next_index = Some(first_index(&request));
        // A stream's first request ignores a pending purge. Only its response ends openraft's backoff, which a snapshot
        // does not, so purges that are more frequent than the retries would end every stream before it began.
        if self.has_sent {
            sender.check_purge().map_err(pacing_failed)?;
        } else if let Some(result) = find_held_entries(peer, &request, was_rejected).await? {
            return Ok(PreparedAppend::Answered(result));
        }
        let members = link.progress.members();
        let is_in_sync = members.is_in_sync(link.to);
        let pacing = link.flow.on_backlog(is_in_sync, is_full);
        if pacing == FollowerPacing::AtOnce {
            if members.sync.get(&link.to) == Some(&SyncState::Lagging) {
                sender.report_lag(members.applied);
            }
            self.sender = None;
            return Ok(PreparedAppend::Ready(request));
        }
        let bytes = payload_bytes(&request);
        sender.throttle(bytes as u64).await.map_err(pacing_failed)?;
        if pacing == FollowerPacing::CreditForBacklog
            && bytes <= SMALL_BACKLOG_BYTES
            && ends_backlog(&request)
        {
            sender.spend(bytes as u64);
            sender.return_credit();
            return Ok(PreparedAppend::Ready(request));
        }
        self.cut_to_credit(request).await
    }

    /// Waits for credit, and leaves the entries that it does not cover in `rest`.
    async fn cut_to_credit(
        &mut self,
        mut request: rpc::AppendRequest,
    ) -> RpcResult<PreparedAppend> {
        let Some(sender) = &mut self.sender else {
            return Ok(PreparedAppend::Ready(request));
        };
        sender.next_index = Some(first_index(&request));
        let final_bytes = ends_backlog(&request).then(|| payload_bytes(&request) as u64);
        let min_bytes = request
            .entries
            .iter()
            .map(entry_bytes)
            .find(|bytes| *bytes > 0);
        match sender
            .credit(min_bytes.unwrap_or(0) as u64, final_bytes)
            .await
            .map_err(pacing_failed)?
        {
            CreditOutcome::Granted(bytes) => {
                self.has_credit = bytes != UNLIMITED_CREDIT;
                self.rest = split_off(&mut request, bytes).map(Box::new);
                sender.spend(payload_bytes(&request) as u64);
                if final_bytes.is_some() && self.rest.is_none() {
                    sender.return_credit();
                    self.peer.link.flow.on_backlog_sent();
                }
            }
            // Control entries and markers go on, because they may free space.
            CreditOutcome::NoSpace { has_reserve } => {
                let entries = &mut request.entries;
                let count = accepted_prefix(entries, needs_space, |_| has_reserve);
                if count == 0 {
                    return Err(pacing_failed(PacingError::NoSpace));
                }
                self.has_ended = count < entries.len();
                entries.truncate(count);
            }
        }
        Ok(PreparedAppend::Ready(request))
    }
}

/// openraft finds the end of a replica's log by sending it entries, again and again. Probes give the same responses without
/// the payloads. Returns `None` if the request must be sent.
async fn find_held_entries(
    peer: &ReplicaClient,
    request: &rpc::AppendRequest,
    was_rejected: bool,
) -> RpcResult<Option<AppendResult>> {
    let entries = &request.entries;
    let Some(last) = entries.len().checked_sub(1) else {
        return Ok(None);
    };
    let held_up_to = |at: usize| Ok(Some(wire::decode_log_id(id_of(&entries[at]))));
    let holds = |at: usize| async move {
        Ok(peer.probe(request, Some(id_of(&entries[at]))).await? == held_up_to(at))
    };
    let is_old = entries[0].term < term(request) || entries[0].index <= commit_index(request);
    let is_worth_a_search = was_rejected || is_old && payload_bytes(request) > SMALL_BACKLOG_BYTES;
    if !is_worth_a_search {
        // A probe does not wait behind other groups' records, which shortens a failover.
        let holds_all = entries[last].term < term(request) && holds(last).await?;
        return Ok(holds_all.then(|| held_up_to(last)));
    }
    match try_join3(peer.probe(request, request.previous), holds(0), holds(last)).await? {
        (Err(rejection), _, _) => Ok(Some(Err(rejection))),
        (_, _, true) => Ok(Some(held_up_to(last))),
        (_, false, _) => Ok(None),
        (_, true, false) => {
            let (mut held, mut lacking) = (0, last);
            while held + 1 < lacking {
                let middle = usize::midpoint(held, lacking);
                match holds(middle).await? {
                    true => held = middle,
                    false => lacking = middle,
                }
            }
            Ok(Some(held_up_to(held)))
        }
    }
}

/// Keeps the entries that fit into `bytes`, and at least one. Returns a request with the others.
fn split_off(request: &mut rpc::AppendRequest, bytes: u64) -> Option<rpc::AppendRequest> {
    let mut sum = 0;
    let fitting = request.entries.iter().take_while(|entry| {
        sum += entry_bytes(entry) as u64;
        sum <= bytes
    });
    let count = fitting.count().max(1);
    (count < request.entries.len()).then(|| {
        let entries = request.entries.split_off(count);
        rpc::AppendRequest {
            previous: last_id(request),
            entries,
            ..*request
        }
    })
}

fn term(request: &rpc::AppendRequest) -> u64 {
    request.vote.map_or(0, |vote| vote.term)
}

fn commit_index(request: &rpc::AppendRequest) -> u64 {
    request.committed.map_or(0, |id| id.index)
}

fn first_index(request: &rpc::AppendRequest) -> u64 {
    request.previous.map_or(0, |id| id.index + 1)
}

fn last_id(request: &rpc::AppendRequest) -> Option<rpc::LogId> {
    request.entries.last().map(id_of).or(request.previous)
}

fn ends_backlog(request: &rpc::AppendRequest) -> bool {
    last_id(request).is_some_and(|last| last.index >= commit_index(request))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn the_parts_of_a_request_follow_each_other_and_fit_their_credit(
            sizes in prop::collection::vec(0..100usize, 1..30),
            credit in 0..500usize,
        ) {
            let entry = |(size, index)| rpc::Entry { term: 1, index, body: vec![0; size].into(), ..rpc::Entry::default() };
            let entries: Vec<_> = sizes.into_iter().zip(0..).map(entry).collect();
            let mut rest = Some(rpc::AppendRequest { entries: entries.clone(), ..rpc::AppendRequest::default() });
            let mut sent = Vec::new();
            while let Some(mut part) = rest {
                rest = split_off(&mut part, credit as u64);
                prop_assert_eq!(part.previous, sent.last().map(id_of));
                prop_assert!(part.entries.len() == 1 || payload_bytes(&part) <= credit);
                sent.extend(part.entries);
            }
            prop_assert_eq!(sent, entries);
        }
    }
}
