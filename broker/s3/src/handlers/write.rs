//! PutObject and UploadPart.

use super::multipart::{part_target, requested_algorithm};
use super::output::{Reply, add_checksum_headers, etag, with_checksum};
use crate::context::RequestContext;
use crate::integrity::ExpectedDigests;
use crate::store::WriteTarget;
use crate::transfer::{self, Destination};
use crate::{conditions, metadata};
use s3s::dto::*;
use s3s::{S3Response, s3_error};
use std::sync::Arc;

pub(super) async fn put_object(
    context: Arc<RequestContext>,
    input: PutObjectInput,
) -> Reply<PutObjectOutput> {
    let head = &context.head;
    // A request without it has no body, which is more likely a mistake than an empty object.
    if !head.headers.contains_key("content-length") && !context.body.is_chunked() {
        return Err(s3_error!(
            MissingContentLength,
            "an upload needs Content-Length"
        ));
    }
    let verifier = ExpectedDigests::by_all_headers(head)?.verifier(requested_algorithm(head)?);
    let destination = Destination {
        bucket: &input.bucket,
        key: &input.key,
        size: context.body.data_length()?,
        target: WriteTarget::Object {
            metadata: metadata::encode(&head.headers, None)?,
            condition: conditions::of_write(head)?,
        },
    };
    let data = context.body.data(input.body);
    let committed = transfer::upload(&context, data, verifier, destination).await?;
    let mut response = S3Response::new(PutObjectOutput {
        e_tag: etag(&committed.digest.etag),
        ..PutObjectOutput::default()
    });
    add_checksum_headers(&mut response.headers, &committed.digest.checksum, 0);
    Ok(response)
}

pub(super) async fn upload_part(
    context: Arc<RequestContext>,
    input: UploadPartInput,
) -> Reply<UploadPartOutput> {
    let (bucket, key) = (&input.bucket, &input.key);
    let announced = ExpectedDigests::by_all_headers(&context.head)?;
    let size = context.body.data_length()?;
    let (target, algorithm) =
        part_target(&context, bucket, key, &input.upload_id, input.part_number).await?;
    if let Some((of_upload, of_part)) = algorithm.zip(announced.algorithm())
        && of_upload != of_part
    {
        return Err(s3_error!(
            InvalidRequest,
            "the upload was created with the checksum {}, but the part has {}",
            of_upload.name(),
            of_part.name()
        ));
    }
    let destination = Destination {
        bucket,
        key,
        size,
        target,
    };
    let (data, verifier) = (context.body.data(input.body), announced.verifier(algorithm));
    let committed = transfer::upload(&context, data, verifier, destination).await?;
    let output = UploadPartOutput {
        e_tag: etag(&committed.digest.etag),
        ..UploadPartOutput::default()
    };
    let output = with_checksum!(output, &committed.digest.checksum, 0);
    Ok(S3Response::new(output))
}
