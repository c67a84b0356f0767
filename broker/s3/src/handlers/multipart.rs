//! Creating, completing and aborting multipart uploads.

use super::output::{Reply, etag, with_checksum, with_keys};
use crate::checksum::{Algorithm, Checksum, ChecksumKind};
use crate::context::RequestContext;
use crate::errors::unsupported;
use crate::head::RequestHead;
use crate::integrity::{checksum_header, multipart_etag};
use crate::metadata::UploadChecksum;
use crate::store::{
    Completion, Digest, PART_NUMBER_MAX, PartInfo, PartPage, StoreError, WriteTarget,
};
use crate::{conditions, metadata};
use s3s::dto::*;
use s3s::{S3Response, S3Result, s3_error};
use std::sync::Arc;

/// The checksum that a request asks the server to compute.
pub(super) fn requested_algorithm(head: &RequestHead) -> S3Result<Option<Algorithm>> {
    let name = head.header("x-amz-checksum-algorithm");
    let algorithm = name.map(|name| {
        Algorithm::from_name(name).ok_or_else(|| unsupported(&format!("the checksum {name}")))
    });
    algorithm.transpose()
}

/// Where a part goes, and the checksum that its upload needs of it.
pub(super) async fn part_target(
    context: &RequestContext,
    bucket: &str,
    key: &str,
    upload_id: &str,
    number: i32,
) -> S3Result<(WriteTarget, Option<Algorithm>)> {
    let Ok(number @ 1..=PART_NUMBER_MAX) = u32::try_from(number) else {
        return Err(s3_error!(
            InvalidArgument,
            "partNumber must be from 1 to {PART_NUMBER_MAX}"
        ));
    };
    let upload = upload_id.parse()?;
    let page = context.store.list_parts(bucket, key, upload, 0, 0).await?;
    let algorithm = metadata::upload_checksum(&page.metadata).map(|(algorithm, _)| algorithm);
    Ok((WriteTarget::Part { upload, number }, algorithm))
}

fn requested_checksum(head: &RequestHead) -> S3Result<Option<UploadChecksum>> {
    let kind = head.header("x-amz-checksum-type");
    let chosen = match (requested_algorithm(head)?, kind) {
        (None, None) => return Ok(None),
        (Some(a @ Algorithm::Crc64Nvme), None) => Some((a, ChecksumKind::FullObject)),
        (Some(algorithm), None) => Some((algorithm, ChecksumKind::Composite)),
        (algorithm, Some(kind)) => algorithm.zip(ChecksumKind::from_name(kind)),
    };
    match chosen {
        Some((algorithm, kind)) if algorithm.supports(kind) => Ok(chosen),
        _ => Err(s3_error!(
            InvalidRequest,
            "x-amz-checksum-type does not fit x-amz-checksum-algorithm"
        )),
    }
}

pub(super) async fn create_multipart_upload(
    context: Arc<RequestContext>,
    input: CreateMultipartUploadInput,
) -> Reply<CreateMultipartUploadOutput> {
    let checksum = requested_checksum(&context.head)?;
    let metadata = metadata::encode(&context.head.headers, checksum)?;
    let (bucket, key) = (input.bucket, input.key);
    let id = context.store.create_upload(&bucket, &key, metadata).await?;
    let mut response = with_keys(CreateMultipartUploadOutput {
        bucket: Some(bucket),
        key: Some(key),
        upload_id: Some(id.to_string()),
        ..CreateMultipartUploadOutput::default()
    })?;
    if let Some((algorithm, kind)) = checksum {
        response.output.checksum_algorithm = Some(ChecksumAlgorithm::from_static(algorithm.name()));
        response.output.checksum_type = Some(ChecksumType::from_static(kind.name()));
    }
    Ok(response)
}

pub(super) async fn abort_multipart_upload(
    context: Arc<RequestContext>,
    input: AbortMultipartUploadInput,
) -> Reply<AbortMultipartUploadOutput> {
    let (store, id) = (&context.store, input.upload_id.parse()?);
    store.abort_upload(&input.bucket, &input.key, id).await?;
    Ok(S3Response::new(AbortMultipartUploadOutput::default()))
}

pub(super) async fn complete_multipart_upload(
    context: Arc<RequestContext>,
    input: CompleteMultipartUploadInput,
) -> Reply<CompleteMultipartUploadOutput> {
    let (store, id) = (&context.store, input.upload_id.parse()?);
    let (bucket, key) = (input.bucket, input.key);
    let listed = input.multipart_upload.and_then(|upload| upload.parts);
    let listed = listed.unwrap_or_default();
    let all = PART_NUMBER_MAX as usize;
    let object = match store.list_parts(&bucket, &key, id, 0, all).await {
        Ok(uploaded) => {
            let (head, size) = (context.head.clone(), input.mpu_object_size);
            // Combining thousands of CRCs takes a while.
            let planning = async move { completion(&head, &listed, &uploaded, size) };
            let planned = context.hashing.spawn(planning).await;
            let completion = planned.map_err(s3s::S3Error::internal_error)??;
            store.complete_upload(&bucket, &key, id, completion).await?
        }
        // The client may be repeating a request whose response was lost.
        Err(StoreError::NoSuchUpload) => match store.head(&bucket, &key).await {
            Ok(object) if object.upload_id == Some(id) => object,
            Ok(_) | Err(StoreError::NoSuchKey) => return Err(StoreError::NoSuchUpload.into()),
            Err(error) => return Err(error.into()),
        },
        Err(error) => return Err(error.into()),
    };
    let kind = Checksum::decode(&object.digest.checksum).map(|checksum| checksum.kind);
    let output = CompleteMultipartUploadOutput {
        location: Some(context.head.url(context.is_encrypted)),
        bucket: Some(bucket),
        key: Some(key),
        e_tag: etag(&object.digest.etag),
        checksum_type: kind.map(|kind| ChecksumType::from_static(kind.name())),
        ..CompleteMultipartUploadOutput::default()
    };
    let output = with_checksum!(output, &object.digest.checksum, object.parts.len());
    with_keys(output)
}

/// Checks the client's list against the uploaded parts, and computes the object's ETag and checksum.
fn completion(
    head: &RequestHead,
    listed: &[CompletedPart],
    uploaded: &PartPage,
    announced_size: Option<i64>,
) -> S3Result<Completion> {
    let is_complete = |part: &CompletedPart| part.part_number.is_some() && part.e_tag.is_some();
    if listed.is_empty() || !listed.iter().all(is_complete) {
        return Err(s3_error!(
            MalformedXML,
            "the request must list parts, each with PartNumber and ETag"
        ));
    }
    if !listed.is_sorted_by(|a, b| a.part_number < b.part_number) {
        return Err(StoreError::InvalidPartOrder.into());
    }
    let parts = listed.iter().map(|part| find(part, &uploaded.parts));
    let parts = parts.collect::<Result<Vec<_>, _>>()?;
    let size: u64 = parts.iter().map(|part| part.size).sum();
    if announced_size.is_some_and(|announced| announced != size as i64) {
        return Err(s3_error!(
            InvalidRequest,
            "the parts have {size} bytes, which differs from x-amz-mp-object-size"
        ));
    }
    let checksum = object_checksum(head, metadata::upload_checksum(&uploaded.metadata), &parts)?;
    let etags = parts.iter().map(|part| part.digest.etag.as_str());
    let kept = parts.iter().map(|p| (p.number, p.digest.etag.clone()));
    Ok(Completion {
        parts: kept.collect(),
        digest: Digest {
            etag: multipart_etag(etags),
            checksum: checksum.as_ref().map(Checksum::encode).unwrap_or_default(),
        },
        condition: conditions::of_write(head)?,
    })
}

/// The uploaded part that has the listed number, ETag and checksum.
fn find<'a>(listed: &CompletedPart, uploaded: &'a [PartInfo]) -> Result<&'a PartInfo, StoreError> {
    let number = listed.part_number.map_or(0, |n| n.max(0) as u32);
    let index = uploaded.binary_search_by_key(&number, |part| part.number);
    let part = &uploaded[index.map_err(|_| StoreError::InvalidPart(number))?];
    let stored = Checksum::decode(&part.digest.checksum);
    // In the order of `Algorithm::ALL`.
    let checksums = [
        &listed.checksum_crc32,
        &listed.checksum_crc32c,
        &listed.checksum_crc64nvme,
        &listed.checksum_sha1,
        &listed.checksum_sha256,
    ];
    let mut checksums = Algorithm::ALL.into_iter().zip(checksums);
    let checksums_match = checksums.all(|(algorithm, text)| match text.as_deref() {
        None | Some("") => true,
        Some(text) => stored.is_some() && Checksum::parse(algorithm, text) == stored,
    });
    // No part is stored with one of these.
    let unsupported_checksums = [
        &listed.checksum_md5,
        &listed.checksum_sha512,
        &listed.checksum_xxhash3,
        &listed.checksum_xxhash64,
        &listed.checksum_xxhash128,
    ];
    if unsupported_checksums
        .into_iter()
        .flatten()
        .any(|text| !text.is_empty())
    {
        return Err(StoreError::InvalidPart(number));
    }
    let etag_matches = listed.e_tag.as_ref().map(ETag::value) == Some(&part.digest.etag);
    match etag_matches && checksums_match {
        true => Ok(part),
        false => Err(StoreError::InvalidPart(number)),
    }
}

/// The checksum that the upload was created with, compared with the one in the request, if there is one.
fn object_checksum(
    head: &RequestHead,
    of_upload: Option<UploadChecksum>,
    parts: &[&PartInfo],
) -> S3Result<Option<Checksum>> {
    let announced = checksum_header(head)?;
    let implied = announced.map(|(algorithm, _)| (algorithm, ChecksumKind::FullObject));
    let Some((algorithm, kind)) = of_upload.or(implied) else {
        return Ok(None);
    };
    let with_size = |p: &&PartInfo| Some((Checksum::decode(&p.digest.checksum)?, p.size));
    let of_parts: Option<Vec<_>> = parts.iter().map(with_size).collect();
    let checksum = of_parts.and_then(|parts| Checksum::of_parts(algorithm, kind, &parts));
    let announced_kind = head.header("x-amz-checksum-type");
    let fits = announced.is_none_or(|(announced, _)| announced == algorithm)
        && announced_kind.is_none_or(|announced| announced == kind.name());
    let Some(checksum) = checksum.filter(|_| fits) else {
        return Err(s3_error!(
            InvalidRequest,
            "the upload was not created with this checksum algorithm and type"
        ));
    };
    // Clients send a composite checksum with or without the number of parts.
    let text = checksum.to_text(parts.len());
    match announced {
        Some((_, value)) if value != text && Some(value) != text.split('-').next() => Err(
            s3_error!(BadDigest, "the parts do not match {}", algorithm.header()),
        ),
        _ => Ok(Some(checksum)),
    }
}
