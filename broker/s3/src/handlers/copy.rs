//! CopyObject and UploadPartCopy. The bytes pass through this broker, and the copy shares none with its source.

use super::multipart::{part_target, requested_algorithm};
use super::output::{Reply, etag, with_checksum};
use crate::access::Permission;
use crate::checksum::Checksum;
use crate::conditions::{self, Verdict, timestamp};
use crate::context::RequestContext;
use crate::errors::unsupported;
use crate::head::check_version;
use crate::integrity::ExpectedDigests;
use crate::metadata;
use crate::store::{ObjectInfo, StoreError, WriteTarget};
use crate::transfer::{self, Destination};
use s3s::dto::*;
use s3s::{S3Response, S3Result, s3_error};
use std::ops;
use std::sync::Arc;

pub(super) async fn copy_object(
    context: Arc<RequestContext>,
    input: CopyObjectInput,
) -> Reply<CopyObjectOutput> {
    let head = &context.head;
    let replaces_metadata = match head.header("x-amz-metadata-directive") {
        None | Some(MetadataDirective::COPY) => false,
        Some(MetadataDirective::REPLACE) => true,
        Some(_) => {
            return Err(s3_error!(
                InvalidArgument,
                "x-amz-metadata-directive must be COPY or REPLACE"
            ));
        }
    };
    if head.header("x-amz-copy-source-range").is_some() {
        return Err(s3_error!(
            InvalidArgument,
            "only a part can be copied from a range"
        ));
    }
    let requested = requested_algorithm(head)?;
    let source = source(&context, &input.copy_source).await?;
    let onto_itself = matches!(&input.copy_source,
        CopySource::Bucket { bucket, key, .. } if **bucket == input.bucket && **key == input.key);
    if onto_itself && !replaces_metadata && requested.is_none() {
        return Err(s3_error!(
            InvalidRequest,
            "copying an object onto itself must replace its metadata"
        ));
    }
    let metadata = match replaces_metadata {
        true => metadata::encode(&head.headers, None)?,
        false => source.metadata.clone(),
    };
    let destination = Destination {
        bucket: &input.bucket,
        key: &input.key,
        size: source.size,
        target: WriteTarget::Object {
            metadata,
            condition: conditions::of_write(head)?,
        },
    };
    let inherited = Checksum::decode(&source.digest.checksum).map(|c| c.algorithm);
    let verifier = ExpectedDigests::default().verifier(requested.or(inherited));
    let data = context.store.read(&source, 0..source.size);
    let committed = transfer::copy(&context, data, verifier, destination).await?;
    let result = CopyObjectResult {
        e_tag: etag(&committed.digest.etag),
        last_modified: Some(timestamp(committed.modified_ms)),
        ..CopyObjectResult::default()
    };
    Ok(S3Response::new(CopyObjectOutput {
        copy_object_result: Some(with_checksum!(result, &committed.digest.checksum, 0)),
        ..CopyObjectOutput::default()
    }))
}

pub(super) async fn upload_part_copy(
    context: Arc<RequestContext>,
    input: UploadPartCopyInput,
) -> Reply<UploadPartCopyOutput> {
    let (bucket, key) = (&input.bucket, &input.key);
    let source = source(&context, &input.copy_source).await?;
    let bytes = source_range(input.copy_source_range.as_deref(), source.size)?;
    let (target, algorithm) =
        part_target(&context, bucket, key, &input.upload_id, input.part_number).await?;
    let destination = Destination {
        bucket,
        key,
        size: bytes.end - bytes.start,
        target,
    };
    let verifier = ExpectedDigests::default().verifier(algorithm);
    let data = context.store.read(&source, bytes);
    let committed = transfer::copy(&context, data, verifier, destination).await?;
    let result = CopyPartResult {
        e_tag: etag(&committed.digest.etag),
        last_modified: Some(timestamp(committed.modified_ms)),
        ..CopyPartResult::default()
    };
    Ok(S3Response::new(UploadPartCopyOutput {
        copy_part_result: Some(with_checksum!(result, &committed.digest.checksum, 0)),
        ..UploadPartCopyOutput::default()
    }))
}

/// The object to copy, if the requester may read it and it meets the request's conditions.
async fn source(context: &RequestContext, source: &CopySource) -> S3Result<ObjectInfo> {
    let CopySource::Bucket {
        bucket,
        key,
        version_id,
    } = source
    else {
        return Err(unsupported("access points"));
    };
    context.authorize(Permission::Read, bucket)?;
    check_version(version_id.as_deref())?;
    let object = context.store.head(bucket, key).await?;
    match conditions::evaluate(&context.head, "x-amz-copy-source-", &object) {
        Verdict::Proceed => Ok(object),
        Verdict::NotModified | Verdict::Failed => Err(StoreError::PreconditionFailed.into()),
    }
}

/// Unlike the range of a GET, this one needs both ends, and is not cut to the object.
fn source_range(text: Option<&str>, size: u64) -> S3Result<ops::Range<u64>> {
    match text.map(Range::parse) {
        None => Ok(0..size),
        Some(Ok(Range::Int {
            first,
            last: Some(last),
        })) => match last < size {
            true => Ok(first..last + 1),
            false => Err(s3_error!(InvalidRange, "the source has {size} bytes")),
        },
        Some(_) => Err(s3_error!(
            InvalidArgument,
            "x-amz-copy-source-range must have the form bytes=FIRST-LAST"
        )),
    }
}
