//! Tests of consumers and group members against a mock cluster with injected faults.

mod groups;
mod mock_cluster;
mod reading;

use std::time::Duration;

use crate::error::ConsumeError;
use crate::record::ConsumedRecord;

/// Only keeps a broken test from hanging.
const TEST_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a test waits to see that something does not happen. On a slow machine that proves less,
/// but does not fail.
const QUIET_PERIOD: Duration = Duration::from_millis(200);

pub(super) fn record(offset: i64) -> ConsumedRecord {
    ConsumedRecord {
        topic: "t".into(),
        partition: 0,
        offset,
        timestamp: 0,
        key: None,
        value: None,
        headers: Vec::new(),
    }
}

async fn with_timeout<T>(task: impl Future<Output = T>) -> T {
    let done = tokio::time::timeout(TEST_TIMEOUT, task).await;
    done.expect("it is done in time")
}

/// The offsets of the next records.
async fn read(next: impl Future<Output = Result<Vec<ConsumedRecord>, ConsumeError>>) -> Vec<i64> {
    let records = with_timeout(next).await.expect("records");
    records.iter().map(|record| record.offset).collect()
}

/// Polls with a short timeout until the call completes, like a caller that also waits for other
/// events.
macro_rules! insist {
    ($next:expr) => {
        async {
            loop {
                let timeout = std::time::Duration::from_millis(20);
                if let Ok(done) = tokio::time::timeout(timeout, $next).await {
                    break done;
                }
            }
        }
    };
}
use insist;
