//! Runs assignors and regular expressions outside the tasks that serve heartbeats.

use std::sync::Arc;
use tokio::sync::Semaphore;

/// Leaves the rest of the blocking pool to disk reads.
const THREADS: usize = 2;

#[derive(Clone, Debug)]
pub(super) struct BackgroundPool(Arc<Semaphore>);

impl Default for BackgroundPool {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(THREADS)))
    }
}

impl BackgroundPool {
    pub async fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let permit = self.0.clone().acquire_owned().await;
        let task = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            work()
        });
        match task.await.map_err(|error| error.try_into_panic()) {
            Ok(result) => result,
            Err(Ok(panic)) => std::panic::resume_unwind(panic),
            // The runtime is shutting down, and drops the caller too.
            Err(Err(_)) => std::future::pending().await,
        }
    }
}
