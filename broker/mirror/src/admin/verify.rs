//! Compares a mirror with its source, reading both as a consumer.

use crate::context::{MirrorContext, find_link};
use crate::error::{MirrorError, Result};
use crate::keys::compare_keys;
use crate::reader::{Batches, DECOMPRESSED_BYTES_MAX, ReaderPair};
use bytes::Bytes;
use logd_client_core::OffsetAt;
use logd_cluster::MirrorState;
use logd_proto::collect::CollectBTree;
use logd_proto::record_batch::{Marker, Records, verify_checksum};
use logd_proto::rpc::mirror::{VerifyRequest, VerifyResponse};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;
use tokio::sync::SemaphorePermit;
use tokio::time::Instant;
use tonic::Status;

const CALL_DURATION: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Comparison {
    Records,
    Keys,
}

pub fn permit(context: &MirrorContext) -> Result<SemaphorePermit<'_>, Status> {
    let busy =
        |_| Status::resource_exhausted("too many verifications are running; try again after them");
    context.verifications.try_acquire().map_err(busy)
}

pub async fn verify(
    context: &MirrorContext,
    request: &VerifyRequest,
    comparison: Comparison,
) -> Result<VerifyResponse, Status> {
    let _permit = permit(context)?;
    // The caller skips an unknown topic as deleted.
    context.cluster.metadata.catch_up().await;
    let view = context.cluster.view();
    let link = find_link(&view, &request.link)?;
    let found = view
        .mirrors_of(&request.link)
        .find(|(topic, _)| topic.name == request.topic);
    let found = found.filter(|(topic, _)| topic.target(request.partition).is_some());
    let unknown = || {
        Status::not_found(format!(
            "link {} has no partition {} of {:?}",
            request.link, request.partition, request.topic
        ))
    };
    let (topic, mirror) = found.ok_or_else(unknown)?;
    let mut response = VerifyResponse {
        next_offset: request.from_offset,
        ..VerifyResponse::default()
    };
    let compared = async {
        let end = request.end_offset;
        let source = context
            .connect(&request.link, Some(&link.source_cluster))
            .await?;
        if mirror.state == MirrorState::Promoted && source.lacks_topic(&topic.name).await? {
            response.next_offset = end;
            return Ok(());
        }
        let readers = ReaderPair::open(&source, &context.local, topic, request.partition).await?;
        let source_end = readers.source.offset(OffsetAt::End).await?;
        if readers.mirror.offset(OffsetAt::End).await? < end {
            return Err(MirrorError::Retriable(format!(
                "the mirror has not reached offset {end}"
            )));
        }
        if comparison == Comparison::Keys {
            response.next_offset = end;
            return Box::pin(compare_keys(&readers, end, None)).await;
        }
        let start = readers.start().await?;
        response.next_offset = response.next_offset.max(start).min(end);
        let (deadline, is_compacted) =
            (Instant::now() + CALL_DURATION, topic.config.is_compacted());
        while response.next_offset < end && Instant::now() < deadline {
            let from = response.next_offset;
            if from >= source_end {
                return Err(difference(from, "the source's log ends here"));
            }
            let (sides, to) = readers.read(from).await?;
            let to = to.min(end);
            if to == from {
                break;
            }
            let counts =
                tokio::task::spawn_blocking(move || compare(&sides, from..to, is_compacted))
                    .await??;
            response.equal_records += counts.equal;
            response.compacted_records += counts.compacted;
            response.next_offset = to;
        }
        Ok(())
    };
    match compared.await {
        Err(MirrorError::Diverged(why)) => {
            (response.difference, response.next_offset) = (why, request.end_offset)
        }
        other => other?,
    }
    Ok(response)
}

fn difference(offset: i64, what: impl std::fmt::Display) -> MirrorError {
    MirrorError::Diverged(format!("offset {offset}: {what}"))
}

#[derive(Debug, Default)]
struct Counts {
    equal: u64,
    compacted: u64,
}

/// Compares the source's batches with the mirror's. Only those whose bytes differ are decompressed.
fn compare(sides: &[Batches; 2], offsets: Range<i64>, is_compacted: bool) -> Result<Counts> {
    let mut counts = Counts::default();
    let bases: BTreeSet<i64> = sides
        .iter()
        .flat_map(|side| side.range(..offsets.end))
        .map(|(base, _)| *base)
        .collect_btree();
    for base in bases {
        let pair = sides.each_ref().map(|side| side.get(&base));
        for (side, batch) in ["source", "mirror"].into_iter().zip(pair) {
            let checked = batch
                .map(|(header, bytes)| verify_checksum(bytes, header))
                .transpose();
            checked.map_err(|error| {
                difference(base, format!("the {side} has a damaged batch: {error}"))
            })?;
        }
        if pair
            .iter()
            .flatten()
            .all(|(header, _)| header.attributes.is_control())
        {
            let outcomes = pair.map(|batch| Marker::read(&batch?.1).map(|marker| marker.commits));
            if outcomes[0] != outcomes[1] && !(is_compacted && outcomes.contains(&None)) {
                return Err(difference(base, "the transaction markers differ"));
            }
        } else if let Some((header, _)) =
            pair[0].filter(|_| base >= offsets.start && pair[0] == pair[1])
        {
            counts.equal += u64::from(header.record_count.unsigned_abs());
        } else {
            compare_records(
                pair.map(|batch| Some(&batch?.1)),
                offsets.start,
                is_compacted,
                &mut counts,
            )?;
        }
    }
    Ok(counts)
}

fn compare_records(
    pair: [Option<&Bytes>; 2],
    from: i64,
    is_compacted: bool,
    counts: &mut Counts,
) -> Result<()> {
    let open = |bytes: Option<&Bytes>| {
        bytes
            .map(|bytes| Records::open(bytes, DECOMPRESSED_BYTES_MAX))
            .transpose()
            .map_err(MirrorError::retriable)
    };
    let sides = [open(pair[0])?, open(pair[1])?];
    let mut by_offset = BTreeMap::<i64, [Option<_>; 2]>::new();
    for (side, records) in sides.iter().enumerate() {
        for record in records.iter().flat_map(Records::iter) {
            let record = record.map_err(MirrorError::retriable)?;
            by_offset.entry(record.offset).or_default()[side] =
                Some((record.timestamp, record.key, record.value, record.headers));
        }
    }
    for (&offset, records) in by_offset.range(from..) {
        match records {
            [theirs, ours] if theirs == ours => counts.equal += 1,
            [Some(_), Some(_)] => return Err(difference(offset, "the records differ")),
            _ if is_compacted => counts.compacted += 1,
            [Some(_), None] => {
                return Err(difference(offset, "the mirror lacks the source's record"));
            }
            [None, _] => return Err(difference(offset, "the source lacks the mirror's record")),
        }
    }
    Ok(())
}
