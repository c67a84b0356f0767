//! Builds an acknowledging consumer.

use std::time::Duration;

use super::streams::{AckConsumer, PartitionStreams};
use super::task::AckOptions;
use crate::consumer::group::GroupConsumerBuilder;
use crate::error::ConsumeError;
use crate::retry::bounded;

/// Keeps an interval of zero from spinning.
const COMMIT_INTERVAL_MIN: Duration = Duration::from_millis(10);

/// Builds an [`AckConsumer`] or [`PartitionStreams`].
#[derive(Clone, Debug)]
#[must_use]
pub struct AckConsumerBuilder {
    group: GroupConsumerBuilder,
    options: AckOptions,
}

impl GroupConsumerBuilder {
    /// Switches to the acknowledgement mode, in which only records that the application has acknowledged are committed.
    pub fn acknowledged(self) -> AckConsumerBuilder {
        let options = AckOptions {
            max_pending: 10_000,
            commit_interval: Duration::from_secs(1),
            drain_timeout: Duration::from_secs(20),
            is_merged: false,
        };
        AckConsumerBuilder {
            group: self,
            options,
        }
    }
}

impl AckConsumerBuilder {
    /// Sets how many records of a partition are delivered from its oldest unacknowledged one on. The default is
    /// 10,000. With 1, each partition is processed strictly in order.
    ///
    /// A handler that never finishes stalls its partition at this limit, and the other partitions continue.
    pub fn max_pending(mut self, records: usize) -> Self {
        self.options.max_pending = records.max(1);
        self
    }

    /// Sets how often acknowledged offsets are committed (`auto.commit.interval.ms`). The default is 1 second.
    pub fn commit_interval(mut self, every: Duration) -> Self {
        self.options.commit_interval = bounded(every).max(COMMIT_INTERVAL_MIN);
        self
    }

    /// Sets how long a revocation or `close` waits for unacknowledged messages. The default is 20 seconds. A revocation
    /// waits at most for half of the rebalance timeout.
    pub fn drain_timeout(mut self, timeout: Duration) -> Self {
        self.options.drain_timeout = bounded(timeout);
        self
    }

    /// Builds one stream of all assigned partitions, and starts to join the group.
    ///
    /// # Errors
    /// See [`GroupConsumerBuilder::build`]. Also fails if auto-commit is enabled.
    pub async fn build(self) -> Result<AckConsumer, ConsumeError> {
        let consumer = self.group.build_for("the acknowledgement mode").await?;
        Ok(AckConsumer::start(consumer, self.options))
    }

    /// Builds one stream per assigned partition, and starts to join the group.
    ///
    /// # Errors
    /// See [`build`](AckConsumerBuilder::build). Also fails if a maximum poll interval is set.
    pub async fn build_partitioned(self) -> Result<PartitionStreams, ConsumeError> {
        let consumer = self.group.build_for("the acknowledgement mode").await?;
        if consumer.poll_timer().is_some() {
            let why = "partition streams pause by not polling: set max_poll_interval(None)";
            return Err(ConsumeError::Configuration(why.into()));
        }
        Ok(PartitionStreams::start(consumer, self.options))
    }
}
