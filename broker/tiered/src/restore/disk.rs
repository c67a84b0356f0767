//! Gives a restore's disk work a deadline. The work cannot be cancelled, so none begins until it has ended.

use crate::error::{RemoteError, Result};
use logd_base::blocking::run_blocking;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

const DISK_TIMEOUT: Duration = Duration::from_secs(300);

pub struct DiskWork(Arc<Semaphore>);

impl Default for DiskWork {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(1)))
    }
}

impl DiskWork {
    pub async fn run<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Result<T> {
        let stalled = || {
            RemoteError::Failed(format!(
                "a write has taken more than {DISK_TIMEOUT:?}; check the broker's disk"
            ))
        };
        let turn = self.0.clone().try_acquire_owned().map_err(|_| stalled())?;
        // An abandoned result removes its files when it is dropped, which must precede the next turn.
        let task = tokio::spawn(async move { (work.await, turn) });
        let joined = tokio::time::timeout(DISK_TIMEOUT, task)
            .await
            .map_err(|_| stalled())?;
        joined.map_err(RemoteError::failed)?.0
    }

    pub async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T> + Send + 'static,
    ) -> Result<T> {
        self.run(async { run_blocking(work).await.map_err(RemoteError::failed)? })
            .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn stalled_work_fails_and_excludes_other_work_until_it_ends() {
        let (disk, (finish, finished)) =
            (DiskWork::default(), tokio::sync::oneshot::channel::<()>());
        disk.run(async { finished.await.map_err(RemoteError::failed) })
            .await
            .unwrap_err();
        disk.run(async { Ok(()) }).await.unwrap_err();
        finish.send(()).unwrap();
        drop(disk.0.acquire().await);
        disk.run(async { Ok(()) }).await.unwrap();
    }
}
