//! Runs file I/O and long computations on tokio's blocking pool.
//!
//! A simulation runs them on its own thread instead, because no seed decides when another thread finishes.

use std::cell::Cell;
use std::io;

thread_local! {
    static IS_INLINE: Cell<bool> = const { Cell::new(false) };
}

/// From now on, this thread runs its blocking work itself.
pub fn run_inline_on_this_thread() {
    IS_INLINE.set(true);
}

/// Runs `work` on the blocking pool.
///
/// # Errors
/// If the work panicked, or the runtime is shutting down.
pub async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    if IS_INLINE.get() {
        return Ok(work());
    }
    let result = tokio::task::spawn_blocking(work).await;
    result.map_err(io::Error::other)
}

/// Runs a future that blocks between its waits on the blocking pool. Dropping the result cancels it at its next wait.
///
/// # Errors
/// If the work panicked, or the runtime is shutting down.
pub async fn run_blocking_future<T: Send + 'static>(
    work: impl Future<Output = T> + Send + 'static,
) -> io::Result<T> {
    if IS_INLINE.get() {
        return Ok(work.await);
    }
    let (cancel_on_drop, cancelled) = tokio::sync::oneshot::channel::<()>();
    let runtime = tokio::runtime::Handle::current();
    let cancellable = async {
        tokio::select! {
            biased;
            _ = cancelled => None,
            output = work => Some(output),
        }
    };
    let result = tokio::task::spawn_blocking(move || runtime.block_on(cancellable)).await;
    drop(cancel_on_drop);
    let output = result.map_err(io::Error::other)?;
    output.ok_or_else(|| io::Error::other("the work was cancelled"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_cancelled_future_stops_at_its_next_wait() {
        let (alive, gone) = tokio::sync::oneshot::channel::<()>();
        let (report, began) = tokio::sync::oneshot::channel();
        let work = run_blocking_future(async move {
            let _alive = alive;
            report.send(std::thread::current().id()).unwrap();
            std::future::pending::<()>().await;
        });
        let waiting = tokio::spawn(work);
        let thread = began.await.unwrap();
        assert_ne!(thread, std::thread::current().id(), "it may block there");
        waiting.abort();
        assert!(gone.await.is_err(), "what it held is dropped");
        let whole = run_blocking_future(async { 7 }).await;
        assert_eq!(whole.unwrap(), 7);
    }
}
