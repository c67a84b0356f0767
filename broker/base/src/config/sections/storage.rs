//! `[storage]`: the write-ahead log, retention and compaction.

use crate::config::convert::millis;
use crate::config::described::Kind;
use crate::config::setting::{YEAR_MS, settings};
use std::time::Duration;

settings! {
    [storage] RawStorage => StorageConfig {
        /// Unlimited, unless the limit of open files lowers it.
        open_segments_max: usize,
    };

    /// Disk space for the shared write-ahead log (WAL).
    wal_budget_bytes: u64 = 1 << 30, min 128 << 20;

    /// Size of each new WAL file, rounded up to whole MiB. A new broker allocates two at once, so
    /// small files suit short-lived brokers in tests. They lower the throughput.
    wal_file_bytes: u64 = 64 << 20, range 1 << 20..=64 << 20;

    /// Memory for entries that have not yet been copied to their segments. What they leave caches
    /// recently copied entries.
    tail_budget_bytes: usize = 32 << 20, min 1 << 20, kind Kind::Long;

    /// Further memory for each recently written replica, so that its entries reach their segment in
    /// few, large writes.
    tail_bytes_per_replica: usize = 24 << 10, range 0..=65_536;

    /// Free disk space below which Produce requests are rejected.
    reserve_bytes: u64 = 256 << 20;

    /// Interval between checkpoints, which free space in the write-ahead log. To limit their IOPS, it is
    /// at least 5 ms for each partition that was written. A filling write-ahead log starts one earlier.
    checkpoint_interval_ms: u64 = 10_000, range 100..=YEAR_MS
        => (checkpoint_interval: Duration = millis);

    /// While the disk is busy, large writes bypass the write-ahead log and go directly to their
    /// segments.
    write_once: bool = true;

    /// Checkpoints flush many segments with one `syncfs` call (ext4 or XFS, Linux 5.17 or later). Turn
    /// it off if other programs write heavily to the same file system: the call waits for their
    /// writes, and their I/O errors stop the broker.
    syncfs: bool = true;

    /// Interval between checks for segments past their retention.
    retention_check_interval_ms: u64 = 300_000, range 100..=YEAR_MS,
        alias "log.retention.check.interval.ms", dynamic
        => (retention_check_interval: Duration = millis);

    /// Read rate of the background scrubber, which detects corrupt data; 0: disabled.
    scrub_bytes_per_second: u64 = 4 << 20, dynamic;

    /// Interval between checks for logs that need compaction.
    compaction_check_interval_ms: u64 = 15_000, range 100..=YEAR_MS,
        alias "log.cleaner.backoff.ms", dynamic => (compaction_check_interval: Duration = millis);

    /// Memory for the keys of the log being compacted; a log with more keys takes several passes.
    compaction_map_bytes: usize = 128 << 20, min 1 << 20, alias "log.cleaner.dedupe.buffer.size",
        kind Kind::Long, dynamic;

    /// Limit on the combined read and write rate of log compaction; 0: unlimited.
    compaction_bytes_per_second: u64 = 256 << 20, dynamic;
}
