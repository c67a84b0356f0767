//! Piggybacks the commit index on a group's next append.
//!
//! openraft follows each commit with an empty AppendEntries to every follower, which doubles the messages of a partition
//! that gets one batch at a time. That message is held back here, and dropped if another append overtakes it. This
//! delays only a follower's high watermark: acknowledgements, leader reads and elections do not depend on it.

use super::types::{EntryKind, Payload, RaftEntry, TypeConfig};
use futures_util::stream::{Fuse, Stream, StreamExt};
use openraft::raft::AppendEntriesRequest;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;
use tokio::time::{Instant, Sleep, sleep_until};

const DELAY: Duration = Duration::from_millis(200);

type Request = AppendEntriesRequest<TypeConfig>;

/// A stream of appends without the commit notifications that a later append makes redundant.
pub(super) struct CommitDelay<S> {
    requests: Fuse<S>,
    enabled: Arc<AtomicBool>,
    /// The commit of this index is announced at once: it is the last control entry, or the start of the stream.
    urgent_index: Option<u64>,
    sent_commit_index: Option<u64>,
    held: Option<Request>,
    timer: Option<Pin<Box<Sleep>>>,
}

impl<S: Stream> CommitDelay<S> {
    pub fn new(requests: S, enabled: Arc<AtomicBool>) -> Self {
        Self {
            requests: requests.fuse(),
            enabled,
            urgent_index: None,
            sent_commit_index: None,
            held: None,
            timer: None,
        }
    }

    fn may_wait(&self, request: &Request) -> bool {
        request.entries.is_empty()
            && self.urgent_index.is_some()
            && self.sent_commit_index >= self.urgent_index
            && self.enabled.load(Ordering::Relaxed)
    }

    fn hold(&mut self, request: Request) {
        if self.held.replace(request).is_none() {
            let deadline = Instant::now() + DELAY;
            match &mut self.timer {
                Some(timer) => timer.as_mut().reset(deadline),
                None => self.timer = Some(Box::pin(sleep_until(deadline))),
            }
        }
    }

    fn pass(&mut self, request: Request) -> Request {
        let control = request.entries.iter().rfind(|entry| !is_data(entry));
        let start = request.prev_log_id.map_or(0, |id| id.index());
        self.urgent_index = control
            .map(|entry| entry.log_id.index())
            .or(self.urgent_index)
            .or(Some(start));
        self.sent_commit_index = request.leader_commit.map(|id| id.index());
        if self.held.take().is_some()
            && let Some(timer) = &mut self.timer
        {
            // Replaces the timer's waker. Unlike a cancellation, that takes no lock of the timer wheel.
            let _ = timer.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        }
        request
    }
}

fn is_data(entry: &RaftEntry) -> bool {
    matches!(&entry.payload, Payload::Normal(proposal) if proposal.kind == EntryKind::Data)
}

impl<S: Stream<Item = Request> + Unpin> Stream for CommitDelay<S> {
    type Item = Request;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Request>> {
        let this = self.get_mut();
        while let Poll::Ready(next) = this.requests.poll_next_unpin(cx) {
            match next {
                Some(request) if this.may_wait(&request) => this.hold(request),
                Some(request) => return Poll::Ready(Some(this.pass(request))),
                None => return Poll::Ready(this.held.take()),
            }
        }
        let (Some(_), Some(timer)) = (&this.held, &mut this.timer) else {
            return Poll::Pending;
        };
        ready!(timer.as_mut().poll(cx));
        Poll::Ready(this.held.take())
    }
}

#[cfg(test)]
mod tests {
    use super::super::types::{LeaderId, Proposal, RaftVote, log_id};
    use super::*;
    use futures_util::stream;
    use openraft::vote::RaftLeaderId;

    const AT_ONCE: Duration = Duration::ZERO;

    fn commit(index: u64) -> Request {
        Request {
            vote: RaftVote {
                leader_id: LeaderId::new(1, 1),
                committed: true,
            },
            prev_log_id: Some(log_id(1, index)),
            leader_commit: Some(log_id(1, index)),
            entries: Vec::new(),
        }
    }

    fn append(index: u64, payload: Payload) -> Request {
        let entries = vec![RaftEntry {
            log_id: log_id(1, index),
            payload,
        }];
        Request {
            entries,
            ..commit(index - 1)
        }
    }

    fn data(index: u64) -> Request {
        append(index, Payload::Normal(Proposal::data("batch".into(), 1, 0)))
    }

    /// The entry count, commit index and simulated time of each request that is sent.
    async fn sent(requests: Vec<Request>, enabled: bool) -> Vec<(usize, u64, Duration)> {
        let start = Instant::now();
        CommitDelay::new(
            stream::iter(requests).chain(stream::pending()),
            Arc::new(enabled.into()),
        )
        .take_until(tokio::time::sleep(10 * DELAY))
        .map(|r| {
            (
                r.entries.len(),
                r.leader_commit.unwrap().index(),
                start.elapsed(),
            )
        })
        .collect()
        .await
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_last_commit_needs_a_message_of_its_own() {
        let requests = vec![data(5), commit(5), data(6), commit(6)];
        assert_eq!(
            sent(requests, true).await,
            [(1, 4, AT_ONCE), (1, 5, AT_ONCE), (0, 6, DELAY)]
        );
    }

    #[tokio::test(start_paused = true)]
    async fn an_overtaken_commit_wakes_no_task() {
        let (sender, mut receiver) = tokio::sync::mpsc::unbounded_channel();
        let requests = stream::poll_fn(move |cx| receiver.poll_recv(cx));
        let polled = Arc::new(AtomicBool::new(false));
        let (mut delay, flag) = (
            CommitDelay::new(requests, Arc::new(true.into())),
            polled.clone(),
        );
        let observed = stream::poll_fn(move |cx| {
            flag.store(true, Ordering::Relaxed);
            delay.poll_next_unpin(cx)
        });
        let task = tokio::spawn(observed.count());
        for request in [data(5), commit(5), data(6)] {
            assert!(sender.send(request).is_ok());
            tokio::time::sleep(DELAY / 10).await;
        }
        polled.store(false, Ordering::Relaxed);
        tokio::time::sleep(2 * DELAY).await;
        assert!(!polled.load(Ordering::Relaxed));
        drop(sender);
        assert_eq!(task.await.unwrap(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn probes_control_entries_and_follower_reads_are_not_delayed() {
        assert_eq!(sent(vec![commit(5)], true).await, [(0, 5, AT_ONCE)]);
        let control = vec![data(5), append(6, Payload::Blank), commit(6)];
        assert_eq!(sent(control, true).await[2], (0, 6, AT_ONCE));
        assert_eq!(
            sent(vec![data(5), commit(5)], false).await[1],
            (0, 5, AT_ONCE)
        );
    }
}
