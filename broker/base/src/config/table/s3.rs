//! The rows of the section `s3`.

use super::row::{Applies, Row, row};
use crate::config::topic::Kind;

pub(super) const LISTEN: Row = row(
    "s3.listen",
    "logd.s3.listen",
    Kind::String,
    Applies::AtRestart,
    "Bind address of the S3 endpoint; empty: disabled.",
);

pub(super) const KEY_FILE: Row = row(
    "s3.key_file",
    "logd.s3.key_file",
    Kind::String,
    Applies::AtRestart,
    "File with the secret from which S3 access keys are derived; the same on all brokers.",
);

pub(super) const DOMAINS: Row = row(
    "s3.domains",
    "logd.s3.domains",
    Kind::List,
    Applies::AtRestart,
    "Host names of the S3 endpoint. Clients may put a bucket before them: BUCKET.DOMAIN.",
);

pub(super) const CORS_ORIGINS: Row = row(
    "s3.cors_origins",
    "logd.s3.cors_origins",
    Kind::List,
    Applies::AtRestart,
    "Origins whose web pages may send S3 requests, such as https://app.example.org; * for any, empty for none.",
);

pub(super) const GARBAGE_DELAY: Row = row(
    "s3.garbage_delay_ms",
    "logd.s3.garbage_delay_ms",
    Kind::Long,
    Applies::AtRestart,
    "The data of a deleted or replaced object is kept this long, so that downloads can finish.",
);

pub(super) const UPLOAD_EXPIRY: Row = row(
    "s3.upload_expiry_ms",
    "logd.s3.upload_expiry_ms",
    Kind::Long,
    Applies::AtRestart,
    "A multipart upload that gets no part for this long is aborted; 0: never.",
);
