//! Checks that an entry's payload is exactly one record batch that agrees with its index entry.
//!
//! The storage layer has already verified its own checksum of the payload.

use bytes::Bytes;
use logd_proto::record_batch::{BatchHeader, RecordStream, verify_checksum};
use logd_storage::{IndexEntry, LogKey};

/// The metadata log holds commands instead of batches.
const METADATA_TOPIC: [u8; 16] = [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1];

pub(super) fn holds_batches(key: LogKey) -> bool {
    key.topic != METADATA_TOPIC
}

/// Returns the problem with the batch, if any.
pub(super) fn find_problem(row: &IndexEntry, bytes: &Bytes) -> Option<String> {
    check(row, bytes).err()
}

fn check(row: &IndexEntry, bytes: &Bytes) -> Result<(), String> {
    let header = BatchHeader::parse(bytes).map_err(|e| e.to_string())?;
    if header.size() != bytes.len() {
        return Err(format!(
            "the batch says {} bytes, the entry has {}",
            header.size(),
            bytes.len()
        ));
    }
    verify_checksum(bytes, &header).map_err(|e| e.to_string())?;
    let (first, next) = (header.base_offset, header.next_offset());
    // A mirror's entry begins where the previous one ends, wherever its batch begins.
    if next != row.end_offset() {
        return Err(format!(
            "the batch has offsets {first}..{next}, its row {}..{}",
            row.base_offset,
            row.end_offset()
        ));
    }
    // A batch that compaction has emptied keeps the timestamp of a record that it no longer has.
    let newest = if header.record_count == 0 {
        -1
    } else {
        header.max_timestamp
    };
    if newest != row.max_timestamp {
        return Err(format!(
            "the batch's newest record is of {newest}, its row says {}",
            row.max_timestamp
        ));
    }
    check_records(&header, bytes)
}

fn check_records(header: &BatchHeader, bytes: &Bytes) -> Result<(), String> {
    let mut records = records(bytes)?;
    let (mut next, mut count) = (header.base_offset, 0);
    while let Some(record) = records.next(|_, _| {}) {
        let record = record.map_err(|e| format!("record at offset {next}: {e}"))?;
        // Compaction removes records, so offsets may have gaps.
        if record.offset < next || record.offset >= header.next_offset() {
            return Err(format!("record {} follows offset {next}", record.offset));
        }
        next = record.offset + 1;
        count += 1;
    }
    if count == header.record_count {
        Ok(())
    } else {
        Err(format!(
            "the record count is {count}, the batch says {}",
            header.record_count
        ))
    }
}

/// The records of a batch, however large they are when decompressed.
pub(super) fn records(bytes: &Bytes) -> Result<RecordStream<'_>, String> {
    RecordStream::open(bytes, &|_| true).map_err(|e| e.to_string())
}
