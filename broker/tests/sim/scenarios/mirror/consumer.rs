//! Compares what a replica serves with the source.

use super::source::{Batch, SOURCE_EPOCH, Source, records};
use crate::harness::topics::{is_compacted, number_of};
use logd::partition::{Partition, ReadOutcome};
use logd_proto::record_batch::BatchHeader;
use std::collections::{BTreeMap, BTreeSet};

/// Checks the response to a fetch at `from`, and returns the next offset to fetch.
pub fn check_read(
    source: &Source,
    replica: &Partition,
    from: i64,
    read: &ReadOutcome,
    committed_only: bool,
) -> Result<i64, String> {
    let mut batches = read
        .batches
        .clone()
        .collect::<Result<Vec<Batch>, _>>()
        .map_err(|e| e.to_string())?;
    let Some(next) = batches.last().map(|(header, _)| header.next_offset()) else {
        return Ok(from);
    };
    let end = replica.mirror().end_offset();
    let local = batches.split_off(batches.partition_point(|(header, _)| header.base_offset < end));
    if local
        .iter()
        .any(|(header, _)| header.partition_leader_epoch >= SOURCE_EPOCH)
    {
        return Err(format!(
            "{:?} are mirrored after the end, {end}",
            offsets(&local)
        ));
    }
    let expected = source.batches_from(from);
    let expected =
        &expected[..expected.partition_point(|(header, _)| header.base_offset < next.min(end))];
    let is_compacted = is_compacted(number_of(replica));
    if !is_compacted && batches != expected {
        return Err(format!(
            "the batches {:?} differ from the source's {:?}",
            offsets(&batches),
            offsets(expected)
        ));
    }
    if !committed_only {
        return Ok(next);
    }
    let is_open = |header: &BatchHeader| {
        !header.attributes.is_control() && source.commits(header, end).is_none()
    };
    if replica.mirror().is_mirroring() && batches.iter().any(|(header, _)| is_open(header)) {
        return Err(format!(
            "{:?} include an open transaction",
            offsets(&batches)
        ));
    }
    let is_committed = |(header, _): &&Batch| {
        header.base_offset < end && source.commits(header, end) == Some(true)
    };
    let mut missing: BTreeMap<_, _> = expected
        .iter()
        .filter(is_committed)
        .flat_map(records)
        .collect();
    for (offset, record) in without_aborted(&batches, read).flat_map(records) {
        if missing.remove(&offset) != Some(record) {
            return Err(format!(
                "the record at {offset} differs from the source's, or is not committed"
            ));
        }
    }
    for (offset, (key, _)) in missing {
        if !(is_compacted && source.is_superseded(&key, offset, end)) {
            return Err(format!(
                "the committed records differ from the source's: {offset} is missing"
            ));
        }
    }
    Ok(next)
}

/// Filters as a `read_committed` consumer does.
fn without_aborted<'a>(
    batches: &'a [Batch],
    read: &ReadOutcome,
) -> impl Iterator<Item = &'a Batch> {
    let (mut aborted, mut aborting) = (read.aborted.clone(), BTreeSet::new());
    batches.iter().filter(move |(header, _)| {
        let begun = aborted.extract_if(.., |transaction| {
            transaction.first_offset <= header.last_offset()
        });
        aborting.extend(begun.map(|transaction| transaction.producer_id));
        if header.attributes.is_control() {
            aborting.remove(&header.producer_id);
        }
        !(header.attributes.is_transactional() && aborting.contains(&header.producer_id))
    })
}

fn offsets(batches: &[Batch]) -> Vec<i64> {
    batches
        .iter()
        .map(|(header, _)| header.base_offset)
        .collect()
}
