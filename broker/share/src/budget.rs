//! What one fetch may still acquire, and how long it may take.

use crate::delivery::RecordBudget;
use crate::error::ShareError;
use logd_proto::ErrorCode;
use logd_replication::partition::{PendingDownload, ReadError};
use std::time::Duration;
use tokio::time::{Instant, timeout, timeout_at};

/// The longest read of a fetch that has locked no records yet.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(crate) struct FetchBudget {
    pub records: RecordBudget,
    /// The first batch may be larger.
    pub bytes: usize,
    /// No read starts after this, and locked records wait no longer.
    pub deadline: Instant,
    /// Of the partitions whose next records are in the bucket.
    pub downloads: Vec<PendingDownload>,
    pub downloads_max: usize,
}

impl FetchBudget {
    pub fn is_spent(&self) -> bool {
        self.records.records <= 0 || self.bytes == 0
    }

    pub fn allows_read(&self) -> bool {
        !self.is_spent() && Instant::now() < self.deadline
    }

    /// `None` if records that are already locked cannot wait for the read. Without such records a read may outlast the deadline,
    /// or a slow disk would deliver nothing.
    pub async fn await_read<T>(
        &self,
        read: impl Future<Output = Result<T, ReadError>>,
    ) -> Result<Option<T>, ShareError> {
        if self.records.has_acquired {
            return Ok(timeout_at(self.deadline, read).await.ok().transpose()?);
        }
        let why = "reading the log timed out; the broker's disk is overloaded or failing";
        let outcome = timeout(READ_TIMEOUT, read).await;
        Ok(Some(outcome.map_err(|_| {
            ShareError::of(ErrorCode::KafkaStorageError, why)
        })??))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_slow_read_delays_no_locked_record_and_a_hung_one_fails() {
        for (has_acquired, read_seconds, expected) in [
            (true, 1, Ok(Some(()))),
            (true, 5, Ok(None)),
            (false, 5, Ok(Some(()))),
            (false, 3_600, Err(ErrorCode::KafkaStorageError)),
        ] {
            let budget = FetchBudget {
                records: RecordBudget {
                    records: 1,
                    is_exact: true,
                    has_acquired,
                },
                bytes: 1,
                deadline: Instant::now() + Duration::from_secs(3),
                downloads: Vec::new(),
                downloads_max: 1,
            };
            let read = async {
                tokio::time::sleep(Duration::from_secs(read_seconds)).await;
                Ok(())
            };
            assert_eq!(budget.await_read(read).await.map_err(|e| e.code), expected);
            assert_eq!(budget.allows_read(), read_seconds < 3);
        }
    }
}
