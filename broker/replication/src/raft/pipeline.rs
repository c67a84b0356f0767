//! The window of appends that a leader has in flight to one replica.

use super::types::{AppendResult, LogId};
use futures_util::future::{MaybeDone, maybe_done};
use futures_util::stream::poll_fn;
use futures_util::{FutureExt, Stream, StreamExt};
use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Poll, ready};

/// The window for small appends. Entries that wait for it share the next append, which saves CPU.
const APPENDS_MIN: usize = 4;

/// The window for medium appends. With a narrower one, entries miss the follower's next fsync and save little.
const APPENDS_MAX: usize = 32;
const MEDIUM_APPEND_BYTES: usize = 8 << 10;

/// Limits the window beyond [`APPENDS_MIN`].
const WINDOW_BYTES: usize = 2 << 20;

/// The window for appends that the replica has granted credit for, which limits their bytes. It holds more than one grant, so
/// that the request for the next grant shares their round trip.
const CREDITED_APPENDS_MAX: usize = 16;

fn is_window_open<F: Future>(in_flight: &VecDeque<InFlightAppend<F>>, bytes: usize) -> bool {
    let appends = in_flight.len();
    appends < APPENDS_MIN
        || appends < CREDITED_APPENDS_MAX && in_flight.back().is_some_and(|last| last.has_credit)
        || appends < APPENDS_MAX && (appends * MEDIUM_APPEND_BYTES..WINDOW_BYTES).contains(&bytes)
}

pub(super) struct InFlightAppend<F: Future> {
    last: Option<LogId>,
    bytes: usize,
    /// A later append has the rest of the same request, and reports the success of both.
    is_continued: bool,
    has_credit: bool,
    response: MaybeDone<F>,
}

impl<F: Future> InFlightAppend<F> {
    pub fn new(last: Option<LogId>, bytes: usize, response: F) -> Self {
        Self {
            last,
            bytes,
            is_continued: false,
            has_credit: false,
            response: maybe_done(response),
        }
    }

    pub fn credited(self, has_credit: bool) -> Self {
        Self { has_credit, ..self }
    }

    pub fn continued(self, is_continued: bool) -> Self {
        Self {
            is_continued,
            ..self
        }
    }
}

/// Yields the responses in order, and ends with the first that is not a full success: later appends cannot succeed.
///
/// `appends` sends one for each item. Once it is pending it is polled until it yields, because openraft holds a lock in it.
pub(super) fn pipeline<F, E>(
    appends: impl Stream<Item = InFlightAppend<F>>,
) -> impl Stream<Item = Result<AppendResult, E>>
where
    F: Future<Output = Result<AppendResult, E>> + Unpin,
{
    let mut appends = Some(Box::pin(appends));
    let mut in_flight = VecDeque::new();
    let mut bytes = 0;
    let mut is_preparing = false;
    poll_fn(move |cx| {
        while (is_preparing || is_window_open(&in_flight, bytes))
            && let Some(source) = &mut appends
        {
            let next = source.poll_next_unpin(cx);
            is_preparing = next.is_pending();
            match next {
                Poll::Ready(Some(mut append)) => {
                    // The first poll may start the request's timer.
                    let _ = append.response.poll_unpin(cx);
                    bytes += append.bytes;
                    in_flight.push_back(append);
                }
                Poll::Ready(None) => appends = None,
                Poll::Pending => break,
            }
        }
        let Some(oldest) = in_flight.front_mut() else {
            return if appends.is_some() {
                Poll::Pending
            } else {
                Poll::Ready(None)
            };
        };
        ready!(oldest.response.poll_unpin(cx));
        let response = Pin::new(&mut oldest.response).take_output();
        if matches!(&response, Some(Ok(Ok(matched))) if *matched == oldest.last) {
            bytes -= oldest.bytes;
            if in_flight
                .pop_front()
                .is_some_and(|append| append.is_continued)
            {
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
        } else {
            appends = None;
            in_flight.clear();
        }
        Poll::Ready(response)
    })
}

#[cfg(test)]
mod tests {
    use super::super::types::log_id;
    use super::*;
    use futures_util::{future, stream};
    use openraft::raft::AppendError;

    #[test]
    fn the_window_is_widest_for_medium_appends() {
        for (bytes, has_credit, expected) in [
            (0, false, 4),
            (1_000, false, 4),
            (15_000, false, 32),
            (256 << 10, false, 8),
            (1 << 20, false, 4),
            (1 << 20, true, 16),
        ] {
            let mut sent = 0;
            let appends = stream::repeat_with(|| {
                sent += 1;
                InFlightAppend::new(None, bytes, future::pending::<Result<AppendResult, ()>>())
                    .credited(has_credit)
            });
            assert!(pipeline(appends).count().now_or_never().is_none());
            assert_eq!(sent, expected, "appends of {bytes} bytes");
        }
    }

    #[test]
    fn the_first_response_that_is_not_a_full_success_is_the_last() {
        let id = |index| Some(log_id(1, index));
        let conflict = AppendError::Conflict {
            log_id: log_id(1, 4),
            hint: None,
        };
        for failure in [Ok(Ok(id(5))), Ok(Err(conflict)), Err("timeout")] {
            for count in [2, 3] {
                let appends = [(4, Ok(Ok(id(4)))), (6, failure.clone()), (7, Ok(Ok(id(7))))].map(
                    |(last, response)| InFlightAppend::new(id(last), 1, future::ready(response)),
                );
                let appends = stream::iter(appends).take(count).chain(stream::pending());
                let responses = pipeline(appends).collect::<Vec<_>>().now_or_never();
                assert_eq!(responses, Some(vec![Ok(Ok(id(4))), failure.clone()]));
            }
        }
    }
}
