//! Why a partition's batch is rejected, and the response that says so.

use crate::api::ClientQuirks;
use crate::api::errors;
use logd_proto::api::served::ApiKey;
use logd_proto::produce::{ProducePartitionResponse, RecordError};
use logd_proto::record_batch::{BatchError, BatchHeader, RecordsError};
use logd_proto::{ErrorCode, StrBytes};
use logd_replication::partition::AppendError;

/// The most records that a response lists for the same error.
const RECORD_ERRORS_MAX: i32 = 10_000;

#[derive(Debug)]
pub(super) struct ProduceError {
    code: ErrorCode,
    message: Option<StrBytes>,
    records: Vec<RecordError>,
}

impl ProduceError {
    pub fn is_retriable(&self) -> bool {
        self.code.is_retriable()
    }

    pub fn new(code: ErrorCode, message: &str) -> Self {
        Self {
            message: Some(message.into()),
            ..code.into()
        }
    }

    pub fn internal(error: impl ToString) -> Self {
        Self::new(ErrorCode::UnknownServerError, &error.to_string())
    }

    pub fn append_failed(error: &AppendError, version: i16, quirks: ClientQuirks) -> Self {
        let code = match error {
            AppendError::RetryInOrder { .. } if quirks.retries_only_with_new_metadata => {
                ErrorCode::RequestTimedOut
            }
            _ => errors::for_version(ApiKey::Produce, version, errors::append(error)),
        };
        Self::new(code, &error.to_string())
    }

    /// A batch that wrongly claims LogAppendTime gets an error for each of its records.
    pub fn invalid_batch(batch: &[u8], error: &BatchError) -> Self {
        let count = match error {
            BatchError::LogAppendTime => BatchHeader::parse(batch).map_or(0, |h| h.record_count),
            _ => 0,
        };
        let why = "only the broker may mark a timestamp as the append time";
        let indexes = 0..count.min(RECORD_ERRORS_MAX);
        Self {
            records: indexes.map(|index| record_error(index, why)).collect(),
            ..Self::new(error.code(), &error.to_string())
        }
    }

    pub fn into_response(self, partition: i32) -> ProducePartitionResponse {
        ProducePartitionResponse {
            error_message: self.message,
            record_errors: self.records,
            ..ProducePartitionResponse::failed(partition, self.code)
        }
    }
}

impl From<ErrorCode> for ProduceError {
    fn from(code: ErrorCode) -> Self {
        Self {
            code,
            message: None,
            records: Vec::new(),
        }
    }
}

impl From<RecordsError> for ProduceError {
    fn from(error: RecordsError) -> Self {
        Self {
            records: record_errors(&error),
            ..Self::new(error.code(), &error.to_string())
        }
    }
}

/// Lists every invalid record, so that the producer can resend the others (KIP-467).
fn record_errors(error: &RecordsError) -> Vec<RecordError> {
    match error {
        RecordsError::Keyless { indexes } => {
            let why = "a compacted topic does not accept a record without a key";
            indexes
                .iter()
                .map(|index| record_error(*index, why))
                .collect()
        }
        RecordsError::Timestamp { index, .. } | RecordsError::OffsetDelta { index, .. } => {
            vec![record_error(*index, &error.to_string())]
        }
        RecordsError::Refused { records, .. } => records.iter().flat_map(record_errors).collect(),
        RecordsError::Batch(_)
        | RecordsError::Compression(_)
        | RecordsError::Malformed { .. }
        | RecordsError::Trailing { .. } => Vec::new(),
    }
}

fn record_error(batch_index: i32, why: &str) -> RecordError {
    RecordError {
        batch_index,
        message: Some(why.into()),
    }
}
