//! Ends a `read_committed` read that cannot reach its end offsets only because transactions are
//! open.
//!
//! Such a read fails after it has printed all records before those transactions. The timeout only
//! determines when to check. The last stable offsets determine whether the read is blocked.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use logctl_common::failure::{Exit, Failure};
use logd_client_core::{Client, raw};

use super::leaderless;
use super::source::{RecordSource, TopicPartition};

/// A little more than the default of `transaction.max.timeout.ms`, after which a broker aborts any transaction.
pub const LONGEST_WAIT: Duration = Duration::from_secs(16 * 60);

/// How often the last stable offsets are checked after the timeout, while other partitions are
/// still being read.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub struct TransactionWait {
    timeout: Duration,
    started: Instant,
    /// Counted from `started`.
    next_check: Duration,
}

impl TransactionWait {
    pub fn start(timeout: Duration) -> TransactionWait {
        TransactionWait {
            timeout,
            started: Instant::now(),
            next_check: timeout,
        }
    }

    /// `ends` must not lie beyond the high watermarks at the start of the wait.
    pub async fn check(
        &mut self,
        client: &Client,
        source: &RecordSource,
        ends: &BTreeMap<TopicPartition, i64>,
    ) -> Result<(), Failure> {
        if self.started.elapsed() < self.next_check {
            return Ok(());
        }
        self.next_check = self.started.elapsed() + CHECK_INTERVAL;
        let positions: BTreeMap<TopicPartition, Option<i64>> = source.unfinished(ends).collect();
        let partitions = Vec::from_iter(positions.keys().cloned());
        if partitions.is_empty() {
            return Ok(());
        }
        // The consumer reports a partition that cannot be reached, after its own retries.
        let Ok(stable) = stable_offsets(client, &partitions).await else {
            return Ok(());
        };
        let is_blocked = |(key, position): (&TopicPartition, &Option<i64>)| {
            position
                .zip(stable.get(key))
                .is_some_and(|(at, stable)| at >= *stable)
        };
        if !positions.iter().all(is_blocked) {
            return Ok(());
        }
        let message = format!(
            "records are missing, because a transaction is still open after {:?} in {}",
            self.timeout,
            leaderless::abridged_names(&partitions)
        );
        Err(Failure::new(Exit::Failed, message).hint(
            "`logctl txn list` names it; --timeout waits longer, and --uncommitted also prints open and aborted transactions",
        ))
    }
}

/// Where each partition's first open transaction begins, or else its end.
pub async fn stable_offsets(
    client: &Client,
    partitions: &[TopicPartition],
) -> Result<BTreeMap<TopicPartition, i64>, Failure> {
    let found = raw::last_stable_offsets(&client.admin(), partitions).await?;
    let found = found.into_iter();
    Ok(found
        .filter_map(|at| Some(((at.topic, at.partition), at.offset?)))
        .collect())
}
