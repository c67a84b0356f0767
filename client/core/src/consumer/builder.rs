//! The options of a consumer without a group.

use std::sync::Arc;
use std::time::Duration;

use super::fetcher::Consumer;
use super::options::FetchOptions;
use crate::cluster::Cluster;
use crate::offsets::OffsetAt;
use crate::retry::bounded;

/// Builds a [`Consumer`].
#[derive(Clone, Debug)]
#[must_use]
pub struct ConsumerBuilder {
    cluster: Arc<Cluster>,
    options: FetchOptions,
}

impl ConsumerBuilder {
    pub(crate) fn new(cluster: Arc<Cluster>) -> ConsumerBuilder {
        let options = FetchOptions::default();
        ConsumerBuilder { cluster, options }
    }

    /// Sets how long a broker may wait for records before it responds to a fetch (`fetch.max.wait.ms`). The default
    /// is 500 ms.
    pub fn max_wait(mut self, wait: Duration) -> Self {
        self.options.max_wait = bounded(wait);
        self
    }

    /// Sets how many bytes make a broker respond before the maximum wait is over (`fetch.min.bytes`). The default is
    /// 1.
    pub fn min_bytes(mut self, bytes: i32) -> Self {
        self.options.min_bytes = bytes;
        self
    }

    /// Sets the maximum size of a fetch response (`fetch.max.bytes`). The default is 16 MiB.
    pub fn max_bytes(mut self, bytes: i32) -> Self {
        self.options.bytes_max = bytes;
        self
    }

    /// Sets the maximum bytes per partition in a fetch response (`max.partition.fetch.bytes`). The default is 1 MiB.
    pub fn max_partition_bytes(mut self, bytes: i32) -> Self {
        self.options.partition_bytes_max = bytes;
        self
    }

    /// Limits the memory of the records that are fetched ahead, after decompression (librdkafka's
    /// `queued.max.messages.kbytes`). The default is 64 MiB. A fetch can exceed it by one batch, and small fetches
    /// continue if paused partitions hold all of it.
    pub fn max_buffered_bytes(mut self, bytes: usize) -> Self {
        self.options.buffered_bytes_max = bytes;
        self
    }

    /// Sets how many records [`next_batch`](Consumer::next_batch) returns at most (`max.poll.records`); 0 counts as 1.
    /// By default it returns all that one fetch had for a partition.
    pub fn max_poll_records(mut self, records: usize) -> Self {
        self.options.poll_records_max = records;
        self
    }

    /// Sets where to continue when the position is out of range (`auto.offset.reset`). The default is to return an
    /// error, like Kafka's `none`, because records were missed. With any policy, a truncated log is read on from the
    /// offset at which it was cut.
    pub fn on_out_of_range(mut self, reset: OffsetAt) -> Self {
        self.options.reset = Some(reset);
        self
    }

    /// Skips aborted transactions and waits for open ones to end (`isolation.level=read_committed`). The default is
    /// `read_uncommitted`, as in Kafka's Java client.
    pub fn read_committed(mut self) -> Self {
        self.options.read_committed = true;
        self
    }

    /// Names this client's rack, so that brokers can direct it to a follower there (`client.rack`). By default it
    /// fetches from leaders.
    pub fn rack(mut self, rack: impl Into<String>) -> Self {
        self.options.rack = Some(rack.into().into());
        self
    }

    /// Builds a consumer with no assigned partitions.
    pub fn build(self) -> Consumer {
        Consumer::new(self.cluster, self.options)
    }
}
