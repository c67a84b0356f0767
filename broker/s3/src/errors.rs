//! S3's error codes for the failures of the store, and errors that several handlers share.

use crate::store::StoreError;
use http::StatusCode;
use s3s::{S3Error, S3ErrorCode, s3_error};

impl From<StoreError> for S3Error {
    fn from(error: StoreError) -> Self {
        let message = error.to_string();
        let code = match error {
            StoreError::NoSuchBucket => S3ErrorCode::NoSuchBucket,
            StoreError::BucketExists => S3ErrorCode::BucketAlreadyOwnedByYou,
            StoreError::BucketNotEmpty => S3ErrorCode::BucketNotEmpty,
            StoreError::NoSuchKey => S3ErrorCode::NoSuchKey,
            StoreError::NoSuchUpload => S3ErrorCode::NoSuchUpload,
            StoreError::PreconditionFailed => S3ErrorCode::PreconditionFailed,
            StoreError::InvalidPart(_) => S3ErrorCode::InvalidPart,
            StoreError::InvalidPartOrder => S3ErrorCode::InvalidPartOrder,
            StoreError::PartTooSmall(_) => S3ErrorCode::EntityTooSmall,
            StoreError::InvalidArgument(_) => S3ErrorCode::InvalidArgument,
            StoreError::Unavailable(_) => S3ErrorCode::ServiceUnavailable,
            StoreError::DataMissing(_) => {
                tracing::warn!(error = message, "an S3 request failed");
                S3ErrorCode::InternalError
            }
            // S3 has neither limit. Clients do not retry a 403.
            StoreError::BucketFull(_) => {
                return custom("QuotaExceeded", StatusCode::FORBIDDEN, message);
            }
            StoreError::DiskFull => {
                let status = StatusCode::INSUFFICIENT_STORAGE;
                return custom("InsufficientStorage", status, message);
            }
        };
        S3Error::with_message(code, message)
    }
}

/// An error whose code s3s does not know.
pub(crate) fn custom(code: &'static str, status: StatusCode, message: String) -> S3Error {
    let mut error = S3Error::with_message(S3ErrorCode::Custom(code.into()), message);
    error.set_status_code(status);
    error
}

pub(crate) fn unsupported(feature: &str) -> S3Error {
    s3_error!(NotImplemented, "logd does not support {feature}")
}

pub(crate) fn revoked() -> S3Error {
    s3_error!(InvalidAccessKeyId, "the access key has been deleted")
}
