//! GetObject and HeadObject.

use super::output::{Reply, add_checksum_headers, owner, private_acl};
use crate::conditions::{self, Verdict, timestamp};
use crate::context::RequestContext;
use crate::errors::custom;
use crate::metadata::{self, CONTENT_HEADERS};
use crate::store::{ObjectInfo, PART_NUMBER_MAX, StoreError};
use crate::transfer;
use http::header::{
    ACCEPT_RANGES, CACHE_CONTROL, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, ETAG, EXPIRES,
    LAST_MODIFIED,
};
use http::{HeaderMap, HeaderValue, StatusCode};
use s3s::dto::*;
use s3s::{S3Error, S3Response, S3Result, s3_error};
use std::ops;
use std::sync::Arc;

pub(super) async fn get_object(
    context: Arc<RequestContext>,
    input: GetObjectInput,
) -> Reply<GetObjectOutput> {
    let object = context.store.head(&input.bucket, &input.key).await?;
    let (bytes, headers) = select(&context, &object, input.part_number)?;
    let source = context.store.read(&object, bytes);
    let output = GetObjectOutput {
        body: Some(transfer::download(context, source).await?),
        ..GetObjectOutput::default()
    };
    Ok(S3Response::with_headers(output, headers))
}

pub(super) async fn head_object(
    context: Arc<RequestContext>,
    input: HeadObjectInput,
) -> Reply<HeadObjectOutput> {
    let object = context.store.head(&input.bucket, &input.key).await?;
    let (_, headers) = select(&context, &object, input.part_number)?;
    let output = HeadObjectOutput::default();
    Ok(S3Response::with_headers(output, headers))
}

pub(super) async fn get_object_acl(
    context: Arc<RequestContext>,
    input: GetObjectAclInput,
) -> Reply<GetObjectAclOutput> {
    context.store.head(&input.bucket, &input.key).await?;
    Ok(S3Response::new(GetObjectAclOutput {
        grants: Some(private_acl(&context)),
        owner: Some(owner(&context)),
        ..GetObjectAclOutput::default()
    }))
}

/// No object has tags. The AWS CLI asks before it copies a large object.
pub(super) async fn get_object_tagging(
    context: Arc<RequestContext>,
    input: GetObjectTaggingInput,
) -> Reply<GetObjectTaggingOutput> {
    context.store.head(&input.bucket, &input.key).await?;
    Ok(S3Response::new(GetObjectTaggingOutput::default()))
}

/// The bytes that the request asks for, and the headers of the response.
fn select(
    context: &RequestContext,
    object: &ObjectInfo,
    part_number: Option<i32>,
) -> S3Result<(ops::Range<u64>, HeaderMap)> {
    let mut headers = metadata::headers(&object.metadata);
    override_headers(context, &mut headers)?;
    headers.insert(ETAG, value(format!("\"{}\"", object.digest.etag))?);
    headers.insert(LAST_MODIFIED, http_date(object.modified_ms)?);
    match conditions::evaluate(&context.head, "", object) {
        Verdict::Proceed => {}
        Verdict::Failed => return Err(StoreError::PreconditionFailed.into()),
        Verdict::NotModified => return Err(not_modified(&headers)),
    }
    // As in S3, several ranges or a malformed one select the whole object.
    let range = context
        .head
        .header("range")
        .and_then(|text| Range::parse(text).ok());
    let range = range.filter(|_| conditions::range_applies(&context.head, object));
    let (bytes, checksum) = match (range, part_number) {
        (None, None) => (0..object.size, &object.digest.checksum[..]),
        (Some(range), None) => (satisfiable(range, object.size)?, &[][..]),
        (None, Some(number)) => part(object, number)?,
        (Some(_), Some(_)) => {
            return Err(s3_error!(
                InvalidRequest,
                "a request can have Range or partNumber, not both"
            ));
        }
    };
    if (range.is_some() || part_number.is_some()) && !bytes.is_empty() {
        let text = format!("bytes {}-{}/{}", bytes.start, bytes.end - 1, object.size);
        headers.insert(CONTENT_RANGE, value(text)?);
    }
    if part_number.is_some() && !object.parts.is_empty() {
        headers.insert("x-amz-mp-parts-count", object.parts.len().into());
    }
    if context.head.header("x-amz-checksum-mode") == Some(ChecksumMode::ENABLED) {
        add_checksum_headers(&mut headers, checksum, object.parts.len());
    }
    headers.insert(ACCEPT_RANGES, HeaderValue::from_static("bytes"));
    headers.insert(CONTENT_LENGTH, (bytes.end - bytes.start).into());
    Ok((bytes, headers))
}

/// Applies `response-content-type` and the like.
fn override_headers(context: &RequestContext, headers: &mut HeaderMap) -> S3Result {
    for (_, name) in CONTENT_HEADERS {
        let Some(text) = context.head.parameter(&format!("response-{name}")) else {
            continue;
        };
        // Otherwise a link could have a browser run any public object as a web page.
        if !context.is_signed {
            return Err(s3_error!(
                InvalidRequest,
                "response-{name} needs a signed request"
            ));
        }
        headers.insert(name, value(text.to_owned())?);
    }
    Ok(())
}

fn not_modified(headers: &HeaderMap) -> S3Error {
    let names = [ETAG, LAST_MODIFIED, CACHE_CONTROL, EXPIRES].into_iter();
    let kept = names.filter_map(|name| headers.get(&name).map(|value| (name, value.clone())));
    let mut error = s3_error!(NotModified);
    error.set_headers(kept.collect());
    error
}

fn satisfiable(range: Range, size: u64) -> S3Result<ops::Range<u64>> {
    if let Some(bytes) = range.check(size).ok().filter(|bytes| !bytes.is_empty()) {
        return Ok(bytes);
    }
    let mut error = s3_error!(InvalidRange, "the object has {size} bytes");
    error.set_headers(HeaderMap::from_iter([
        (CONTENT_RANGE, value(format!("bytes */{size}"))?),
        (CONTENT_TYPE, HeaderValue::from_static("application/xml")),
    ]));
    Err(error)
}

/// The bytes and checksum of a part. Parts count from 1 without gaps, and an object without parts is its own first part.
fn part(object: &ObjectInfo, number: i32) -> S3Result<(ops::Range<u64>, &[u8])> {
    if !(1..=i64::from(PART_NUMBER_MAX)).contains(&number.into()) {
        return Err(s3_error!(
            InvalidArgument,
            "partNumber must be from 1 to {PART_NUMBER_MAX}"
        ));
    }
    let index = number as usize - 1;
    match object.parts.get(index) {
        Some(part) => {
            let start: u64 = object.parts[..index].iter().map(|part| part.size).sum();
            Ok((start..start + part.size, &part.checksum))
        }
        None if index == 0 => Ok((0..object.size, &object.digest.checksum)),
        None => Err(custom(
            "InvalidPartNumber",
            StatusCode::RANGE_NOT_SATISFIABLE,
            format!("the object has no part {number}"),
        )),
    }
}

fn value(text: String) -> S3Result<HeaderValue> {
    let invalid = |_| s3_error!(InvalidArgument, "a header cannot have control characters");
    text.try_into().map_err(invalid)
}

fn http_date(unix_ms: i64) -> S3Result<HeaderValue> {
    let mut text = Vec::new();
    let formatted = timestamp(unix_ms).format(TimestampFormat::HttpDate, &mut text);
    formatted.map_err(S3Error::internal_error)?;
    text.try_into().map_err(S3Error::internal_error)
}
