//! Gives each submitted form one effect, however often the browser sends it.
//!
//! A double click sends a form twice, and abandons the first request. So an action runs to its end without its request,
//! and a repetition gets the first answer. Every rendered form has a random id, which tells a repetition from a second
//! form with the same input.

use crate::render;
use crate::session::Fingerprint;
use axum::body::to_bytes;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use http::header::LOCATION;
use http::{HeaderMap, HeaderValue, StatusCode};
use parking_lot::Mutex;
use std::collections::{HashMap, VecDeque};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::timeout;

/// Actions outlive their requests, so the limit on those does not bound them.
const RUNNING_MAX: usize = 128;

/// An outcome is little more than a URL, and a repetition follows its original within seconds.
const FINISHED_MAX: usize = 4096;

/// Beyond the sum of any action's own deadlines.
const ACTION_TIMEOUT: Duration = Duration::from_secs(120);

const UNCONFIRMED: &str = "This form was submitted, and its change was not confirmed. Check whether it took effect before you fill in \
     the form again.";
const BUSY: &str = "Nothing was changed, because the console is busy. Try again in a moment.";

/// A response that every request for one submission can have.
#[derive(Clone)]
struct Answer {
    status: StatusCode,
    headers: HeaderMap,
    body: Bytes,
}

/// What is kept of an answer.
enum Outcome {
    /// With the page that reports the change.
    Applied(HeaderValue),
    Unconfirmed,
}

impl Outcome {
    /// `None` for a refusal or a check. These may run again, and their cause may be gone by then.
    fn of(answer: Option<&Answer>) -> Option<Self> {
        match answer {
            Some(answer) if !answer.status.is_server_error() => {
                answer.headers.get(LOCATION).cloned().map(Self::Applied)
            }
            _ => Some(Self::Unconfirmed),
        }
    }
}

#[derive(Default)]
struct Table {
    running: HashMap<Fingerprint, Shared<oneshot::Receiver<Answer>>>,
    /// The oldest first.
    finished: VecDeque<(Fingerprint, Outcome)>,
}

impl Table {
    fn finish(&mut self, key: Fingerprint, outcome: Option<Outcome>) {
        self.running.remove(&key);
        self.finished.extend(outcome.map(|outcome| (key, outcome)));
        if self.finished.len() > FINISHED_MAX {
            self.finished.pop_front();
        }
    }
}

#[derive(Default)]
pub(crate) struct Submissions(Arc<Mutex<Table>>);

impl Submissions {
    /// Runs `action` unless a submission with this key runs or may have had an effect. An action reports its success
    /// with a redirect, and an unknown outcome with a server error.
    pub async fn run(
        &self,
        base: &str,
        key: Fingerprint,
        action: BoxFuture<'static, Response>,
    ) -> Response {
        let unavailable =
            |why: &str| render::error_page(base, StatusCode::SERVICE_UNAVAILABLE, why);
        let answer = {
            let mut table = self.0.lock();
            match table.finished.iter().find(|(known, _)| *known == key) {
                Some((_, Outcome::Applied(page))) => {
                    return (StatusCode::SEE_OTHER, [(LOCATION, page.clone())]).into_response();
                }
                Some((_, Outcome::Unconfirmed)) => return unavailable(UNCONFIRMED),
                None => {}
            }
            if table.running.len() >= RUNNING_MAX && !table.running.contains_key(&key) {
                return unavailable(BUSY);
            }
            let running = table.running.entry(key);
            running.or_insert_with(|| self.start(key, action)).clone()
        };
        match answer.await {
            Ok(answer) => (answer.status, answer.headers, answer.body).into_response(),
            Err(_) => unavailable(UNCONFIRMED),
        }
    }

    fn start(
        &self,
        key: Fingerprint,
        action: BoxFuture<'static, Response>,
    ) -> Shared<oneshot::Receiver<Answer>> {
        let (table, (sender, receiver)) = (self.0.clone(), oneshot::channel());
        tokio::spawn(async move {
            let answer = complete(action).await;
            table.lock().finish(key, Outcome::of(answer.as_ref()));
            if let Some(answer) = answer {
                // Every browser may have left.
                drop(sender.send(answer));
            }
        });
        receiver.shared()
    }
}

/// `None` if the action panics or takes too long.
async fn complete(action: BoxFuture<'static, Response>) -> Option<Answer> {
    let ended = timeout(ACTION_TIMEOUT, AssertUnwindSafe(action).catch_unwind()).await;
    let (head, body) = ended.ok()?.ok()?.into_parts();
    Some(Answer {
        status: head.status,
        headers: head.headers,
        // A page is in memory already.
        body: to_bytes(body, usize::MAX).await.ok()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::response::Redirect;
    use std::future::pending;

    fn action(response: impl IntoResponse) -> BoxFuture<'static, Response> {
        let response = response.into_response();
        async move { response }.boxed()
    }

    async fn send(submissions: &Submissions, form: &str, response: impl IntoResponse) -> Response {
        let key = Fingerprint::of(form);
        submissions.run("", key, action(response)).await
    }

    #[tokio::test]
    async fn an_abandoned_submission_completes_and_answers_its_repetitions() {
        let submissions = Submissions::default();
        let first = send(&submissions, "form", Redirect::to("/first"));
        assert!(first.now_or_never().is_none());
        // While it runs, and afterwards.
        for _ in 0..2 {
            let repeated = send(&submissions, "form", Redirect::to("/second")).await;
            assert_eq!(repeated.headers()[LOCATION], "/first");
        }
        let other = send(&submissions, "other", Redirect::to("/other")).await;
        assert_eq!(other.headers()[LOCATION], "/other");
    }

    #[tokio::test]
    async fn a_refused_submission_runs_again_and_an_unconfirmed_one_does_not() {
        for (first, second) in [
            (StatusCode::OK, StatusCode::SEE_OTHER),
            (StatusCode::CONFLICT, StatusCode::SEE_OTHER),
            (
                StatusCode::SERVICE_UNAVAILABLE,
                StatusCode::SERVICE_UNAVAILABLE,
            ),
        ] {
            let submissions = Submissions::default();
            assert_eq!(send(&submissions, "form", first).await.status(), first);
            let repeated = send(&submissions, "form", Redirect::to("/done")).await;
            assert_eq!(repeated.status(), second, "after {first}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn actions_are_bounded_in_number_and_time() {
        let submissions = Submissions::default();
        let hang =
            |n: usize| submissions.run("", Fingerprint::of(n.to_string()), pending().boxed());
        for n in 0..RUNNING_MAX {
            assert!(hang(n).now_or_never().is_none());
        }
        let refused = send(&submissions, "form", Redirect::to("/done")).await;
        assert_eq!(refused.status(), StatusCode::SERVICE_UNAVAILABLE);
        assert_eq!(hang(0).await.status(), StatusCode::SERVICE_UNAVAILABLE);
        for n in 0..=FINISHED_MAX {
            let done = send(&submissions, &format!("form {n}"), Redirect::to("/done")).await;
            assert_eq!(done.status(), StatusCode::SEE_OTHER);
        }
        assert_eq!(submissions.0.lock().finished.len(), FINISHED_MAX);
    }
}
