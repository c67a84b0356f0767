//! The threads that hash uploads.
//!
//! MD5 takes a core for about 600 MB/s. On the broker's runtime that would delay every other request, so it has threads of its
//! own, at a lower priority.

use std::io;
use tokio::runtime::{Builder, Handle, Runtime};
use tracing::warn;

/// A thread with this much more niceness gets a third of the time of a broker thread that wants the same core.
const NICENESS: i32 = 5;

pub(super) struct HashingThreads(Option<Runtime>);

impl HashingThreads {
    /// One for each core.
    pub fn start() -> io::Result<(Self, Handle)> {
        let runtime = Builder::new_multi_thread()
            .thread_name("s3-hashing")
            .on_thread_start(lower_priority)
            .enable_time()
            .build()?;
        let handle = runtime.handle().clone();
        Ok((Self(Some(runtime)), handle))
    }
}

fn lower_priority() {
    // Elsewhere niceness belongs to the whole process.
    if cfg!(target_os = "linux")
        && let Err(error) = rustix::process::nice(NICENESS)
    {
        warn!(%error, "S3 uploads are hashed at the broker's own priority");
    }
}

impl Drop for HashingThreads {
    fn drop(&mut self) {
        // Dropping a runtime blocks, which is not allowed within another.
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}
