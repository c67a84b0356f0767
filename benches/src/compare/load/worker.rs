//! Threads for librdkafka's blocking calls.
//!
//! They are detached, unlike Tokio's blocking pool, so that a client stuck on a dead broker cannot delay the exit.

use crate::compare::wait::TIMEOUT;
use anyhow::{Context, Result};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::oneshot;

#[derive(Default)]
pub struct Flag(AtomicBool);

impl Flag {
    pub fn get(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    pub fn set(&self, value: bool) {
        self.0.store(value, Ordering::Relaxed);
    }
}

/// A thread whose stop flag is set when this handle is dropped.
pub struct Worker<T> {
    stop: Arc<Flag>,
    output: oneshot::Receiver<T>,
}

impl<T: Send + 'static> Worker<T> {
    pub fn spawn(name: &str, work: impl FnOnce(&Flag) -> T + Send + 'static) -> Result<Self> {
        let (sender, output) = oneshot::channel();
        let worker = Self {
            stop: Arc::default(),
            output,
        };
        let stop = worker.stop.clone();
        std::thread::Builder::new()
            .name(name.into())
            .spawn(move || sender.send(work(&stop)))
            .context("cannot start a client thread")?;
        Ok(worker)
    }

    pub fn request_stop(&self) {
        self.stop.set(true);
    }

    pub async fn stop(mut self) -> Result<T> {
        self.request_stop();
        tokio::time::timeout(TIMEOUT, &mut self.output)
            .await
            .context("a client thread did not stop")?
            .context("a client thread panicked")
    }
}

impl<T> Drop for Worker<T> {
    fn drop(&mut self) {
        self.stop.set(true);
    }
}
