//! The requests of one stream to a peer: their send queue, a slot for each response, and one timer for all.
//!
//! A request ID is a slot's index plus a count of the slot's uses, so a late response never matches a later request.

use crate::raft::{CallError, DiskId};
use logd_proto::rpc::peer::Envelope;
use logd_proto::rpc::peer::envelope::Body;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::convert::Infallible;
use std::mem;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout_at};

/// Limits both the slots and the queue: four appends each for 65,000 groups.
const REQUESTS_MAX: usize = 1 << 18;

/// Matches no slot. A connection has one heartbeat in flight at most.
pub(super) const HEARTBEAT_ID: u64 = 1;

/// The slots are scanned for timeouts at most this often.
const TIMER_RESOLUTION: Duration = Duration::from_millis(10);

pub struct RequestTable {
    to: DiskId,
    state: Mutex<TableState>,
    deadline_moved: Notify,
}

#[derive(Default)]
struct TableState {
    slots: Vec<Slot>,
    free: Vec<usize>,
    unsent: VecDeque<Envelope>,
    writer: Option<Waker>,
    /// No later than the deadline of any waiting request.
    next_scan: Option<Instant>,
    is_closed: bool,
}

struct Slot {
    id: u64,
    /// Set while the request waits for its response.
    deadline: Option<Instant>,
    response: Option<Envelope>,
    waker: Option<Waker>,
}

impl Slot {
    fn finish(&mut self) -> Option<Waker> {
        self.deadline = None;
        self.waker.take()
    }
}

impl TableState {
    fn waiting_slot(&mut self, id: u64) -> Option<&mut Slot> {
        let slot = self.slots.get_mut(id as usize % REQUESTS_MAX);
        slot.filter(|slot| slot.id == id && slot.deadline.is_some())
    }

    fn allocate(&mut self) -> Option<usize> {
        let index = self.slots.len();
        if self.free.is_empty() && index < REQUESTS_MAX {
            self.slots.push(Slot {
                id: index as u64,
                deadline: None,
                response: None,
                waker: None,
            });
            return Some(index);
        }
        self.free.pop()
    }

    fn enqueue(&mut self, id: u64, body: Body) -> Option<Waker> {
        self.unsent.push_back(Envelope {
            id,
            body: Some(body),
        });
        self.writer.take()
    }
}

/// Call it without the table's lock.
fn wake(wakers: impl IntoIterator<Item = Waker>) {
    wakers.into_iter().for_each(Waker::wake);
}

impl RequestTable {
    pub fn new(to: DiskId) -> Arc<Self> {
        Arc::new(Self {
            to,
            state: Mutex::default(),
            deadline_moved: Notify::new(),
        })
    }

    fn unreachable(&self, why: &str) -> CallError {
        CallError::Unreachable {
            to: self.to,
            why: why.into(),
        }
    }

    fn connection_lost(&self) -> CallError {
        self.unreachable("the connection was lost")
    }

    /// Queues a request. Requests are sent in the order of these calls.
    pub(super) fn send(
        self: &Arc<Self>,
        body: Body,
        timeout: Duration,
    ) -> Result<ResponseFuture, CallError> {
        let deadline = Instant::now() + timeout;
        let mut state = self.state.lock();
        if state.is_closed {
            return Err(self.connection_lost());
        }
        let index = (state.unsent.len() < REQUESTS_MAX).then(|| state.allocate());
        let index = index
            .flatten()
            .ok_or_else(|| self.unreachable("too many requests are in flight"))?;
        let slot = &mut state.slots[index];
        slot.id += REQUESTS_MAX as u64;
        slot.deadline = Some(deadline);
        let id = slot.id;
        if state.next_scan.is_none_or(|scan| deadline < scan) {
            state.next_scan = Some(deadline);
            self.deadline_moved.notify_one();
        }
        let writer = state.enqueue(id, body);
        drop(state);
        wake(writer);
        Ok(ResponseFuture {
            table: self.clone(),
            index,
            timeout,
        })
    }

    pub fn send_heartbeat(&self, body: Body) {
        let writer = self.state.lock().enqueue(HEARTBEAT_ID, body);
        wake(writer);
    }

    /// Passes queued requests to `take` until it returns false. Resolves to false once the table is closed.
    ///
    /// Requests that nobody awaits any more are skipped: on a slow link, retries would pile up behind them.
    pub fn poll_unsent(
        &self,
        cx: &Context<'_>,
        mut take: impl FnMut(Envelope) -> bool,
    ) -> Poll<bool> {
        let mut state = self.state.lock();
        if state.unsent.is_empty() && !state.is_closed {
            state.writer = Some(cx.waker().clone());
            return Poll::Pending;
        }
        while let Some(request) = state.unsent.pop_front() {
            let is_awaited = request.id == HEARTBEAT_ID || state.waiting_slot(request.id).is_some();
            if is_awaited && !take(request) {
                break;
            }
        }
        Poll::Ready(!state.is_closed)
    }

    /// Ignores a response that nobody awaits. One without a body means that the peer's handler panicked.
    pub fn complete(&self, response: Envelope) {
        let waker = self
            .state
            .lock()
            .waiting_slot(response.id)
            .and_then(|slot| {
                slot.response = Some(response);
                slot.finish()
            });
        wake(waker);
    }

    /// Fails all requests, including later ones.
    pub fn close(&self) {
        let mut state = self.state.lock();
        state.is_closed = true;
        let _unsent = mem::take(&mut state.unsent);
        let mut wakers = Vec::from_iter(state.writer.take());
        wakers.extend(state.slots.iter_mut().filter_map(Slot::finish));
        drop(state);
        wake(wakers);
    }

    /// Fails requests at their deadlines.
    pub async fn run_timer(&self) -> Infallible {
        loop {
            let next_scan = self.state.lock().next_scan;
            let moved = self.deadline_moved.notified();
            let Some(next_scan) = next_scan else {
                moved.await;
                continue;
            };
            if timeout_at(next_scan, moved).await.is_err() {
                wake(self.expire(Instant::now()));
                sleep(TIMER_RESOLUTION).await;
            }
        }
    }

    fn expire(&self, now: Instant) -> Vec<Waker> {
        let mut state = self.state.lock();
        let expired = state
            .slots
            .iter_mut()
            .filter(|slot| slot.deadline.is_some_and(|at| at <= now));
        let wakers = expired.filter_map(Slot::finish).collect();
        state.next_scan = state.slots.iter().filter_map(|slot| slot.deadline).min();
        wakers
    }
}

/// Owns a slot. Dropping it cancels the request, unless that has been sent.
pub(super) struct ResponseFuture {
    table: Arc<RequestTable>,
    index: usize,
    timeout: Duration,
}

impl Future for ResponseFuture {
    type Output = Result<Body, CallError>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let mut state = self.table.state.lock();
        let slot = &mut state.slots[self.index];
        if slot.deadline.is_some() {
            if !slot
                .waker
                .as_ref()
                .is_some_and(|waker| waker.will_wake(cx.waker()))
            {
                slot.waker = Some(cx.waker().clone());
            }
            return Poll::Pending;
        }
        Poll::Ready(match slot.response.take().map(|response| response.body) {
            Some(Some(body)) => Ok(body),
            Some(None) => Err(self.table.unreachable("it failed to handle the request")),
            None if state.is_closed => Err(self.table.connection_lost()),
            None => Err(CallError::TimedOut {
                to: self.table.to,
                timeout: self.timeout,
            }),
        })
    }
}

impl Drop for ResponseFuture {
    fn drop(&mut self) {
        let mut state = self.table.state.lock();
        let slot = &mut state.slots[self.index];
        let _dropped_after_the_lock = (slot.finish(), slot.response.take());
        state.free.push(self.index);
        drop(state);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use logd_proto::rpc::peer::Ping;

    const SECOND: Duration = Duration::from_secs(1);

    fn body(start: u64) -> Body {
        Body::Ping(Ping {
            start,
            ..Ping::default()
        })
    }

    fn next_unsent(table: &RequestTable) -> Option<Envelope> {
        let mut next = None;
        let _ = table.poll_unsent(&Context::from_waker(Waker::noop()), |request| {
            next = Some(request);
            false
        });
        next
    }

    #[test]
    fn a_late_response_does_not_match_a_reused_slot() {
        let table = RequestTable::new(7);
        let cancelled = table.send(body(1), SECOND).unwrap();
        let late = next_unsent(&table).unwrap();
        drop(cancelled);
        let mut response = table.send(body(2), SECOND).unwrap();
        assert_eq!(response.index, 0);
        table.complete(late);
        assert_eq!((&mut response).now_or_never(), None);
        table.complete(next_unsent(&table).unwrap());
        assert_eq!(response.now_or_never(), Some(Ok(body(2))));
    }

    #[tokio::test(start_paused = true)]
    async fn each_request_times_out_at_its_own_deadline_and_is_then_not_sent() {
        let (table, start) = (RequestTable::new(7), Instant::now());
        let timer = table.clone();
        tokio::spawn(async move { timer.run_timer().await });
        let slow = table.send(body(1), 10 * SECOND).unwrap();
        sleep(SECOND).await;
        let fast = table.send(body(2), SECOND).unwrap();
        for (response, seconds) in [(fast, 2), (slow, 10)] {
            assert!(matches!(response.await, Err(CallError::TimedOut { .. })));
            assert_eq!(start.elapsed().as_secs(), seconds);
        }
        assert_eq!(next_unsent(&table), None);
    }

    #[tokio::test]
    async fn a_lost_connection_fails_sent_queued_and_later_requests() {
        let table = RequestTable::new(7);
        let responses = [1, 2].map(|n| tokio::spawn(table.send(body(n), SECOND).unwrap()));
        next_unsent(&table).unwrap();
        tokio::task::yield_now().await;
        table.close();
        for response in responses {
            assert_eq!(response.await.unwrap(), Err(table.connection_lost()));
        }
        assert!(table.send(body(3), SECOND).is_err());
    }

    #[test]
    fn a_request_in_a_reused_slot_allocates_nothing() {
        let table = RequestTable::new(7);
        let round_trip = || {
            let response = table.send(body(1), SECOND).unwrap();
            table.complete(next_unsent(&table).unwrap());
            assert_eq!(response.now_or_never(), Some(Ok(body(1))));
        };
        round_trip();
        assert_eq!(allocation_counter::measure(round_trip).count_total, 0);
    }
}
