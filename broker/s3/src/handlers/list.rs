//! Listings of objects, uploads and parts.

use super::output::{Reply, etag, owner, with_checksum, with_keys};
use crate::conditions::timestamp;
use crate::context::RequestContext;
use crate::head::{NULL_VERSION, check_version};
use crate::metadata;
use crate::store::{ListQuery, ObjectSummary, PAGE_MAX};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as TOKEN;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use s3s::dto::*;
use s3s::{S3Result, s3_error};
use std::sync::Arc;

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'/')
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~');

/// How keys are written in a listing. XML 1.0 cannot hold all characters, so SDKs ask for `encoding-type=url`.
#[derive(Clone, Copy)]
enum KeyEncoding {
    Plain,
    Url,
}

impl KeyEncoding {
    fn parse(requested: Option<&EncodingType>) -> S3Result<Self> {
        match requested.map(EncodingType::as_str) {
            None => Ok(Self::Plain),
            Some(EncodingType::URL) => Ok(Self::Url),
            Some(_) => Err(s3_error!(InvalidArgument, "encoding-type must be url")),
        }
    }

    fn encode(self, key: String) -> String {
        match self {
            Self::Plain => key,
            Self::Url => utf8_percent_encode(&key, ESCAPED).to_string(),
        }
    }

    fn prefixes(self, prefixes: Vec<String>) -> Vec<CommonPrefix> {
        let common_prefix = |prefix| CommonPrefix {
            prefix: Some(self.encode(prefix)),
        };
        prefixes.into_iter().map(common_prefix).collect()
    }

    fn objects(self, objects: Vec<ObjectSummary>, owner: Option<Owner>) -> Vec<Object> {
        let object = |summary: ObjectSummary| Object {
            key: Some(self.encode(summary.key)),
            size: Some(summary.size as i64),
            e_tag: etag(&summary.etag),
            last_modified: Some(timestamp(summary.modified_ms)),
            storage_class: Some(ObjectStorageClass::from_static(
                ObjectStorageClass::STANDARD,
            )),
            owner: owner.clone(),
            ..Object::default()
        };
        objects.into_iter().map(object).collect()
    }

    /// An empty delimiter is not echoed.
    fn delimiter(self, delimiter: Option<String>) -> Option<String> {
        let delimiter = delimiter.filter(|delimiter| !delimiter.is_empty());
        delimiter.map(|delimiter| self.encode(delimiter))
    }
}

fn page_size(requested: Option<i32>) -> S3Result<usize> {
    match requested.map_or(Ok(PAGE_MAX), usize::try_from) {
        Ok(size) => Ok(size.min(PAGE_MAX)),
        Err(_) => Err(s3_error!(
            InvalidArgument,
            "the size of a page cannot be negative"
        )),
    }
}

pub(super) async fn list_objects(
    context: Arc<RequestContext>,
    input: ListObjectsInput,
) -> Reply<ListObjectsOutput> {
    let encoding = KeyEncoding::parse(input.encoding_type.as_ref())?;
    let prefix = input.prefix.unwrap_or_default();
    let marker = input.marker.unwrap_or_default();
    let query = ListQuery {
        prefix: prefix.clone(),
        delimiter: input.delimiter.clone().unwrap_or_default(),
        after: marker.clone(),
        limit: page_size(input.max_keys)?,
    };
    let page = context.store.list(&input.bucket, query).await?;
    with_keys(ListObjectsOutput {
        name: Some(input.bucket),
        prefix: Some(encoding.encode(prefix)),
        marker: Some(encoding.encode(marker)),
        delimiter: encoding.delimiter(input.delimiter),
        max_keys: input.max_keys.or(Some(PAGE_MAX as i32)),
        is_truncated: Some(page.next.is_some()),
        next_marker: page.next.map(|key| encoding.encode(key)),
        contents: Some(encoding.objects(page.entries, Some(owner(&context)))),
        common_prefixes: Some(encoding.prefixes(page.common_prefixes)),
        encoding_type: input.encoding_type,
        ..ListObjectsOutput::default()
    })
}

pub(super) async fn list_objects_v2(
    context: Arc<RequestContext>,
    input: ListObjectsV2Input,
) -> Reply<ListObjectsV2Output> {
    let encoding = KeyEncoding::parse(input.encoding_type.as_ref())?;
    let prefix = input.prefix.unwrap_or_default();
    let after = match input.continuation_token.as_deref() {
        None | Some("") => input.start_after.clone().unwrap_or_default(),
        Some(token) => (TOKEN.decode(token).ok())
            .and_then(|key| String::from_utf8(key).ok())
            .ok_or_else(|| s3_error!(InvalidArgument, "the continuation token is invalid"))?,
    };
    let query = ListQuery {
        prefix: prefix.clone(),
        delimiter: input.delimiter.clone().unwrap_or_default(),
        after,
        limit: page_size(input.max_keys)?,
    };
    let page = context.store.list(&input.bucket, query).await?;
    let owner = (input.fetch_owner == Some(true)).then(|| owner(&context));
    with_keys(ListObjectsV2Output {
        name: Some(input.bucket),
        prefix: Some(encoding.encode(prefix)),
        start_after: input.start_after.map(|key| encoding.encode(key)),
        continuation_token: input.continuation_token,
        delimiter: encoding.delimiter(input.delimiter),
        max_keys: input.max_keys.or(Some(PAGE_MAX as i32)),
        key_count: Some((page.entries.len() + page.common_prefixes.len()) as i32),
        is_truncated: Some(page.next.is_some()),
        next_continuation_token: page.next.map(|key| TOKEN.encode(key)),
        contents: Some(encoding.objects(page.entries, owner)),
        common_prefixes: Some(encoding.prefixes(page.common_prefixes)),
        encoding_type: input.encoding_type,
        ..ListObjectsV2Output::default()
    })
}

/// Each object is its only version. Tools empty a bucket this way.
pub(super) async fn list_object_versions(
    context: Arc<RequestContext>,
    input: ListObjectVersionsInput,
) -> Reply<ListObjectVersionsOutput> {
    let encoding = KeyEncoding::parse(input.encoding_type.as_ref())?;
    let version_marker = input.version_id_marker.unwrap_or_default();
    check_version(Some(version_marker.as_str()).filter(|marker| !marker.is_empty()))?;
    let prefix = input.prefix.unwrap_or_default();
    let key_marker = input.key_marker.unwrap_or_default();
    let query = ListQuery {
        prefix: prefix.clone(),
        delimiter: input.delimiter.clone().unwrap_or_default(),
        after: key_marker.clone(),
        limit: page_size(input.max_keys)?,
    };
    let page = context.store.list(&input.bucket, query).await?;
    let objects = encoding.objects(page.entries, Some(owner(&context)));
    let versions = objects.into_iter().map(|object| ObjectVersion {
        key: object.key,
        version_id: Some(NULL_VERSION.into()),
        is_latest: Some(true),
        size: object.size,
        e_tag: object.e_tag,
        last_modified: object.last_modified,
        storage_class: Some(ObjectVersionStorageClass::from_static(
            ObjectVersionStorageClass::STANDARD,
        )),
        owner: object.owner,
        ..ObjectVersion::default()
    });
    with_keys(ListObjectVersionsOutput {
        name: Some(input.bucket),
        prefix: Some(encoding.encode(prefix)),
        key_marker: Some(encoding.encode(key_marker)),
        version_id_marker: Some(version_marker),
        delimiter: encoding.delimiter(input.delimiter),
        max_keys: input.max_keys.or(Some(PAGE_MAX as i32)),
        is_truncated: Some(page.next.is_some()),
        next_version_id_marker: page.next.as_ref().map(|_| NULL_VERSION.into()),
        next_key_marker: page.next.map(|key| encoding.encode(key)),
        versions: Some(versions.collect()),
        common_prefixes: Some(encoding.prefixes(page.common_prefixes)),
        encoding_type: input.encoding_type,
        ..ListObjectVersionsOutput::default()
    })
}

pub(super) async fn list_multipart_uploads(
    context: Arc<RequestContext>,
    input: ListMultipartUploadsInput,
) -> Reply<ListMultipartUploadsOutput> {
    let encoding = KeyEncoding::parse(input.encoding_type.as_ref())?;
    let key_marker = input.key_marker.unwrap_or_default();
    let id_marker = input.upload_id_marker.unwrap_or_default();
    let invalid = |_| s3_error!(InvalidArgument, "upload-id-marker is invalid");
    let after_id = match key_marker.is_empty() || id_marker.is_empty() {
        true => None,
        false => Some(id_marker.parse().map_err(invalid)?),
    };
    let limit = page_size(input.max_uploads)?;
    let query = ListQuery {
        prefix: input.prefix.clone().unwrap_or_default(),
        delimiter: input.delimiter.clone().unwrap_or_default(),
        after: key_marker.clone(),
        limit,
    };
    let store = &context.store;
    let page = store.list_uploads(&input.bucket, query, after_id).await?;
    // The page may end with a common prefix instead.
    let last = page.entries.last();
    let last = last.filter(|upload| Some(&upload.key) == page.next.as_ref());
    let next_upload_id_marker = last.map(|upload| upload.id.to_string());
    let uploads = page.entries.into_iter().map(|upload| MultipartUpload {
        key: Some(encoding.encode(upload.key)),
        upload_id: Some(upload.id.to_string()),
        initiated: Some(timestamp(upload.created_ms)),
        initiator: Some(initiator(&context)),
        owner: Some(owner(&context)),
        storage_class: Some(StorageClass::from_static(StorageClass::STANDARD)),
        ..MultipartUpload::default()
    });
    with_keys(ListMultipartUploadsOutput {
        bucket: Some(input.bucket),
        prefix: input.prefix.map(|prefix| encoding.encode(prefix)),
        delimiter: encoding.delimiter(input.delimiter),
        key_marker: Some(encoding.encode(key_marker)),
        upload_id_marker: Some(id_marker),
        max_uploads: Some(limit as i32),
        is_truncated: Some(page.next.is_some()),
        next_key_marker: page.next.map(|key| encoding.encode(key)),
        next_upload_id_marker,
        uploads: Some(uploads.collect()),
        common_prefixes: Some(encoding.prefixes(page.common_prefixes)),
        encoding_type: input.encoding_type,
        ..ListMultipartUploadsOutput::default()
    })
}

pub(super) async fn list_parts(
    context: Arc<RequestContext>,
    input: ListPartsInput,
) -> Reply<ListPartsOutput> {
    let marker = input.part_number_marker.unwrap_or(0);
    let negative = |_| s3_error!(InvalidArgument, "part-number-marker cannot be negative");
    let after = u32::try_from(marker).map_err(negative)?;
    let (id, limit) = (input.upload_id.parse()?, page_size(input.max_parts)?);
    let listed = context
        .store
        .list_parts(&input.bucket, &input.key, id, after, limit);
    let page = listed.await?;
    let checksum = metadata::upload_checksum(&page.metadata);
    let parts = page.parts.iter().map(|part| {
        let output = Part {
            part_number: Some(part.number as i32),
            size: Some(part.size as i64),
            e_tag: etag(&part.digest.etag),
            last_modified: Some(timestamp(part.modified_ms)),
            ..Part::default()
        };
        with_checksum!(output, &part.digest.checksum, 0)
    });
    let last = page.parts.last().map_or(marker, |part| part.number as i32);
    with_keys(ListPartsOutput {
        bucket: Some(input.bucket),
        key: Some(input.key),
        upload_id: Some(input.upload_id),
        part_number_marker: Some(marker),
        next_part_number_marker: Some(last),
        max_parts: Some(limit as i32),
        is_truncated: Some(page.truncated),
        parts: Some(parts.collect()),
        checksum_algorithm: checksum.map(|(a, _)| ChecksumAlgorithm::from_static(a.name())),
        checksum_type: checksum.map(|(_, kind)| ChecksumType::from_static(kind.name())),
        initiator: Some(initiator(&context)),
        owner: Some(owner(&context)),
        storage_class: Some(StorageClass::from_static(StorageClass::STANDARD)),
        ..ListPartsOutput::default()
    })
}

fn initiator(context: &RequestContext) -> Initiator {
    let Owner { display_name, id } = owner(context);
    Initiator { display_name, id }
}
