//! Shares the backend's answers between viewers, so that many tabs cost as much as one.

use crate::backend::BackendError;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// How long an answer is reused.
const FRESH_FOR: Duration = Duration::from_millis(500);

/// How long a viewer waits for a source. Brokers wait two seconds for each other, and then answer with what they know.
const WAIT_MAX: Duration = Duration::from_millis(2300);

/// How long an old answer stands in for a missing one.
const STALE_FOR: Duration = Duration::from_secs(60);

const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
const KEYS_MAX: usize = 64;

/// An answer of the backend. Dereferences to its value.
#[derive(Debug)]
pub struct Fetched<T> {
    pub value: Arc<T>,
    /// The age of an earlier answer that is shown because the source did not answer now. `None` if the answer is current.
    pub stale: Option<Duration>,
}

impl<T> Deref for Fetched<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

type Outcome<T> = Result<Arc<T>, BackendError>;

struct Entry<T> {
    /// Counts invalidations, so that a fetch from before one is not taken for fresh.
    generation: u64,
    fetching: Option<Shared<BoxFuture<'static, Outcome<T>>>>,
    last: Option<(Instant, Arc<T>)>,
}

pub(crate) struct Cache<T> {
    entries: Mutex<HashMap<String, Arc<Mutex<Entry<T>>>>>,
    fresh_for: Duration,
}

impl<T> Default for Cache<T> {
    fn default() -> Self {
        Self::fresh_for(FRESH_FOR)
    }
}

impl<T> Cache<T> {
    pub fn fresh_for(fresh_for: Duration) -> Self {
        let entries = Mutex::default();
        Self { entries, fresh_for }
    }
}

impl<T: Send + Sync + 'static> Cache<T> {
    /// Runs `fetch` unless there is a fresh answer of this `generation`, or a fetch is in progress.
    pub async fn get(
        &self,
        key: &str,
        generation: u64,
        fetch: impl Future<Output = Result<T, BackendError>> + Send + 'static,
    ) -> Result<Fetched<T>, BackendError> {
        let entry = self.entry(key);
        let fetching = {
            let mut state = entry.lock();
            if state.generation < generation {
                (state.generation, state.fetching) = (generation, None);
            } else if let Some((at, value)) = &state.last
                && state.fetching.is_none()
                && at.elapsed() < self.fresh_for
            {
                let value = value.clone();
                return Ok(Fetched { value, stale: None });
            }
            let generation = state.generation;
            let start = || start(entry.clone(), generation, fetch);
            state.fetching.get_or_insert_with(start).clone()
        };
        let outcome = timeout(WAIT_MAX, fetching).await;
        match outcome.unwrap_or_else(|_| Err(no_answer())) {
            Ok(value) => Ok(Fetched { value, stale: None }),
            Err(error @ BackendError::Unavailable(_)) => match entry.lock().last.clone() {
                Some((at, value)) if at.elapsed() < STALE_FOR => {
                    let stale = Some(at.elapsed());
                    Ok(Fetched { value, stale })
                }
                _ => Err(error),
            },
            Err(error) => Err(error),
        }
    }

    fn entry(&self, key: &str) -> Arc<Mutex<Entry<T>>> {
        let mut entries = self.entries.lock();
        if entries.len() >= KEYS_MAX && !entries.contains_key(key) {
            entries.clear();
        }
        let empty = || Entry {
            generation: 0,
            fetching: None,
            last: None,
        };
        let entry = entries.entry(key.to_owned());
        entry.or_insert_with(|| Arc::new(empty().into())).clone()
    }

    /// Frees the answers that are too old to be shown.
    pub fn prune(&self) {
        self.entries.lock().retain(|_, entry| {
            let entry = entry.lock();
            let last = entry.last.as_ref();
            entry.fetching.is_some() || last.is_some_and(|(at, _)| at.elapsed() < STALE_FOR)
        });
    }
}

/// The fetch has its own task, so that an answer which comes too late for one poll is there for the next.
fn start<T: Send + Sync + 'static>(
    entry: Arc<Mutex<Entry<T>>>,
    generation: u64,
    fetch: impl Future<Output = Result<T, BackendError>> + Send + 'static,
) -> Shared<BoxFuture<'static, Outcome<T>>> {
    let task = tokio::spawn(async move {
        let fetched = timeout(FETCH_TIMEOUT, fetch).await;
        let outcome = fetched.unwrap_or_else(|_| Err(no_answer())).map(Arc::new);
        let mut entry = entry.lock();
        if entry.generation == generation {
            entry.fetching = None;
            match &outcome {
                Ok(value) => entry.last = Some((Instant::now(), value.clone())),
                Err(BackendError::Unavailable(_)) => {}
                Err(_) => entry.last = None,
            }
        }
        outcome
    });
    let outcome = task.map(|joined| joined.unwrap_or_else(|_| Err(no_answer())));
    outcome.boxed().shared()
}

pub(crate) fn no_answer() -> BackendError {
    BackendError::Unavailable("the cluster did not answer in time".into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::{pending, ready};

    #[tokio::test(start_paused = true)]
    async fn an_answer_is_shared_until_it_is_old_or_invalidated() {
        let cache = Cache::default();
        let get = async |generation, n| *cache.get("", generation, ready(Ok(n))).await.unwrap();
        assert_eq!(tokio::join!(get(0, 1), get(0, 2)), (1, 1));
        assert_eq!(get(0, 3).await, 1);
        assert_eq!(get(1, 4).await, 4);
        tokio::time::advance(FRESH_FOR).await;
        assert_eq!(get(1, 5).await, 5);
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_source_yields_its_last_answer_as_stale_for_a_while() {
        let cache = Cache::default();
        cache.get("", 0, ready(Ok(1))).await.unwrap();
        tokio::time::advance(FRESH_FOR).await;
        let old = cache.get("", 0, pending()).await.unwrap();
        assert!(*old == 1 && old.stale >= Some(FRESH_FOR + WAIT_MAX));
        tokio::time::advance(STALE_FOR).await;
        let missing = cache.get("", 0, pending()).await.unwrap_err();
        assert_eq!(missing, no_answer());
    }
}
