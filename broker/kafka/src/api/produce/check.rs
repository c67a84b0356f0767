//! Checks a batch before it is queued, and converts it to the form in which its topic stores it.
//!
//! A batch may be a thousand times larger when it is decompressed. Its size limit applies to the
//! compressed size, and its records are checked in bounded memory: those of an ordinary batch at
//! once, others outside of the connections' tasks.
//!
//! Not here: sequences and leadership, which the partition checks.

use crate::api::Services;
use crate::api::repacking::Turn;
use bytes::Bytes;
use logd_base::metrics;
use logd_proto::produce::{ProducePartitionResponse, RecordError};
use logd_proto::record_batch::{
    BatchError, BatchHeader, BatchLimits, Compression, CompressionError, RecordRules, RecordStream,
    RecordsError, RecordsSummary, recompressed, validate, validate_records, with_log_append_time,
    with_max_timestamp,
};
use logd_proto::{ErrorCode, StrBytes};
use logd_replication::partition::{Partition, ValidBatch};
use std::time::Instant;

/// From here on zstd may be used (KIP-110).
const ZSTD: i16 = 7;

/// A check in a connection's task takes about a millisecond at most: decompressed bytes,
const INLINE_BYTES_MAX: usize = 1 << 20;
/// and records.
const INLINE_RECORDS_MAX: i32 = 50_000;

/// Decompressed bytes for a short turn: a fraction of a second, whatever the codec.
const SHORT_TURN_BYTES_MAX: usize = 64 << 20;

/// How many records are named at most that are refused for the same reason.
const NAMED_MAX: i32 = 10_000;

/// Validates a batch and converts it to what its topic stores: with the broker's time, or in
/// another codec, if the topic says so, and with the right maximum timestamp if the header's is
/// wrong. The second value is the append time for the response. Gives up at `until`, when nobody
/// waits any more.
pub(super) async fn check(
    services: &Services,
    partition: &Partition,
    records: Bytes,
    version: i16,
    until: Instant,
) -> Result<(ValidBatch, i64), ProducePartitionResponse> {
    let now = (services.now_ms)();
    let config = partition.config();
    let limits = BatchLimits {
        zstd: version >= ZSTD,
        // Times are looked at record by record, so that each can be named.
        ..BatchLimits::size(config.max_message_bytes())
    };
    let header = validate(&records, &limits).map_err(|e| unfit_batch(&records, &e))?;
    let rules = config.record_rules(now);
    let found = match look_at_once(&records, &header, &rules) {
        Some(found) => found,
        None => in_time(until, Box::pin(look_in_turn(services, &records, rules))).await?,
    };
    let found = found.map_err(|e| unfit(&e))?;
    let is_compressed = header.attributes.compression() != Some(Compression::None);
    let limit = config.max_decompressed_bytes();
    if is_compressed && found.bytes > limit {
        let sizes = check_record_sizes(services, &records, found.bytes, limit);
        in_time(until, Box::pin(sizes)).await?;
    }
    let (bytes, append_time) = if config.log_append_time() {
        (with_log_append_time(&records, now), now)
    } else if found.max_timestamp != header.max_timestamp {
        (with_max_timestamp(&records, found.max_timestamp), -1)
    } else {
        (records, -1)
    };
    let bytes = match (header.attributes.compression(), config.stored_as()) {
        (Some(from), Some(to)) if from != to.compression => {
            in_time(
                until,
                Box::pin(repacked(services, partition, bytes, found.bytes)),
            )
            .await?
        }
        _ => bytes,
    };
    let header = BatchHeader::parse(&bytes).map_err(|e| unfit_batch(&bytes, &e))?;
    Ok((ValidBatch { bytes, header }, append_time))
}

/// `None` if that would take longer than a connection's task may.
fn look_at_once(
    records: &[u8],
    header: &BatchHeader,
    rules: &RecordRules,
) -> Option<Result<RecordsSummary, RecordsError>> {
    let is_compressed = header.attributes.compression() != Some(Compression::None);
    // Decompressed, these are very likely too large: there is no need to try.
    let is_long = is_compressed && records.len() > INLINE_BYTES_MAX / 4;
    if is_long || header.record_count > INLINE_RECORDS_MAX {
        return None;
    }
    let found = validate_records(records, rules, &|bytes| bytes <= INLINE_BYTES_MAX);
    Some(found).filter(|found| !is_larger(found))
}

fn is_larger<T>(found: &Result<T, RecordsError>) -> bool {
    let too_large = |e| {
        matches!(
            e,
            &RecordsError::Compression(CompressionError::TooLarge { .. })
        )
    };
    found.as_ref().err().is_some_and(too_large)
}

/// A batch's decompressed size is known only when it has been read. If it is too large for a short
/// turn, the check begins again in a long one.
async fn look_in_turn(
    services: &Services,
    records: &Bytes,
    rules: RecordRules,
) -> Result<Result<RecordsSummary, RecordsError>, ProducePartitionResponse> {
    let look = |turn, bytes_max| {
        let records = records.clone();
        services.repacking.work(turn, move |wanted| {
            validate_records(&records, &rules, &|bytes| bytes <= bytes_max && wanted())
        })
    };
    let found = look(Turn::Short, SHORT_TURN_BYTES_MAX).await;
    let found = match found {
        Ok(found) if is_larger(&found) => look(Turn::Long, usize::MAX).await,
        found => found,
    };
    found.map_err(|e| explained(0, ErrorCode::UnknownServerError, &e.to_string()))
}

fn turn_for(records_bytes: usize) -> Turn {
    match records_bytes <= SHORT_TURN_BYTES_MAX {
        true => Turn::Short,
        false => Turn::Long,
    }
}

/// Enforces `max.decompressed.message.bytes`. Only a batch that is larger as a whole needs this second pass.
async fn check_record_sizes(
    services: &Services,
    batch: &Bytes,
    records_bytes: usize,
    limit: usize,
) -> Result<(), ProducePartitionResponse> {
    let batch = batch.clone();
    let work = move |wanted: &dyn Fn() -> bool| {
        RecordStream::open(&batch, &|_| wanted())?.find_longer(limit)
    };
    let found = services.repacking.work(turn_for(records_bytes), work).await;
    let found = found.map_err(|e| explained(0, ErrorCode::UnknownServerError, &e.to_string()))?;
    let Some(index) = found.map_err(|e| unfit(&e))? else {
        return Ok(());
    };
    let why = format!(
        "decompressed, record {index} is larger than the topic's max.decompressed.message.bytes of {limit}"
    );
    Err(explained(0, ErrorCode::InvalidRecord, &why))
}

/// The batch in the codec of its topic.
async fn repacked(
    services: &Services,
    partition: &Partition,
    batch: Bytes,
    records_bytes: usize,
) -> Result<Bytes, ProducePartitionResponse> {
    let config = partition.config();
    let Some(to) = config.stored_as() else {
        return Ok(batch);
    };
    let limit = config.max_message_bytes();
    let turn = turn_for(records_bytes);
    let asked = Instant::now();
    let work = move |wanted: &dyn Fn() -> bool| {
        let begun = Instant::now();
        let done = recompressed(&batch, to, records_bytes, limit, &|_| wanted());
        metrics::batch_repacked(begun - asked, begun.elapsed());
        done
    };
    let done = services.repacking.work(turn, work).await;
    let done = done.map_err(|e| explained(0, ErrorCode::UnknownServerError, &e.to_string()))?;
    if is_larger(&done) {
        let codec = to.compression.name();
        let why = format!(
            "stored with compression.type {codec}, the record batch would be larger than the topic's max.message.bytes of {limit}"
        );
        return Err(explained(0, ErrorCode::MessageTooLarge, &why));
    }
    done.map_err(|e| unfit(&e))
}

async fn in_time<T>(
    until: Instant,
    work: impl Future<Output = Result<T, ProducePartitionResponse>>,
) -> Result<T, ProducePartitionResponse> {
    let done = tokio::time::timeout_at(until.into(), work).await;
    done.unwrap_or_else(|_| {
        let why =
            "the request timed out while its batch was checked: it is very large when decompressed";
        Err(explained(0, ErrorCode::RequestTimedOut, why))
    })
}

/// A batch that claims to have the broker's time claims it for each of its records.
fn unfit_batch(batch: &Bytes, error: &BatchError) -> ProducePartitionResponse {
    let records = match error {
        BatchError::LogAppendTime => BatchHeader::parse(batch).map_or(0, |h| h.record_count),
        _ => 0,
    };
    let named = |index| {
        named(
            index,
            "only the broker may mark a timestamp as the append time",
        )
    };
    ProducePartitionResponse {
        record_errors: (0..records.min(NAMED_MAX)).map(named).collect(),
        ..explained(0, error.code(), &error.to_string())
    }
}

fn unfit(error: &RecordsError) -> ProducePartitionResponse {
    ProducePartitionResponse {
        record_errors: each_named(error),
        ..explained(0, error.code(), &error.to_string())
    }
}

/// Names every record that is to blame, so that a producer can send the others again (KIP-467).
fn each_named(error: &RecordsError) -> Vec<RecordError> {
    match error {
        RecordsError::Keyless { indexes } => {
            let why = "a compacted topic does not accept a record without a key";
            indexes.iter().map(|index| named(*index, why)).collect()
        }
        RecordsError::Timestamp { index, .. } | RecordsError::OffsetDelta { index, .. } => {
            vec![named(*index, &error.to_string())]
        }
        RecordsError::Refused { records, .. } => records.iter().flat_map(each_named).collect(),
        RecordsError::Batch(_)
        | RecordsError::Compression(_)
        | RecordsError::Malformed { .. }
        | RecordsError::Trailing { .. } => Vec::new(),
    }
}

fn named(batch_index: i32, why: &str) -> RecordError {
    RecordError {
        batch_index,
        message: Some(why.into()),
    }
}

pub(super) fn explained(index: i32, code: ErrorCode, why: &str) -> ProducePartitionResponse {
    ProducePartitionResponse {
        error_message: Some(StrBytes::from(why)),
        ..ProducePartitionResponse::failed(index, code)
    }
}
