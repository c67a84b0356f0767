//! Words the advice that is logged when a disk refuses new data. `disk` decides when it does. Pure.

use crate::DiskOptions;

/// The least that the write-ahead log needs: the file being written, and the next.
fn wal_bytes_min(options: &DiskOptions) -> u64 {
    options.wal_file_bytes.saturating_mul(2)
}

/// What a disk needs in total before it accepts anything: the log, and the reserve.
pub(crate) fn needed_bytes(options: &DiskOptions) -> u64 {
    options.reserve_bytes.saturating_add(wal_bytes_min(options))
}

pub(crate) fn advice(options: &DiskOptions, free_bytes: u64, total_bytes: u64) -> &'static str {
    if total_bytes < wal_bytes_min(options) {
        "the disk is too small for the write-ahead log: a first start waits for ever; take a larger one"
    } else if total_bytes < needed_bytes(options) {
        "the disk is too small for its reserve: no new data is accepted; take a larger one, or lower storage.reserve_bytes"
    } else if free_bytes < options.reserve_bytes.max(1) {
        "the disk is full: new data is refused until some is freed or storage.reserve_bytes is lowered; reads, deletions and group offsets go on"
    } else {
        "a write found no space or no file descriptor: new data is refused until there is; reads, deletions and group offsets go on"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advice_names_the_cause() {
        let options = DiskOptions {
            wal_file_bytes: 64,
            reserve_bytes: 256,
            ..DiskOptions::default()
        };
        assert_eq!(needed_bytes(&options), 384);
        for (free, total, expected) in [
            (0, 127, "for the write-ahead log"),
            (0, 128, "for its reserve"),
            (300, 383, "for its reserve"),
            (255, 384, "is full"),
            (256, 384, "no file descriptor"),
        ] {
            let text = advice(&options, free, total);
            assert!(text.contains(expected), "{free} of {total}: {text}");
        }
    }
}
