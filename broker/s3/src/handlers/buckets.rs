//! Operations on buckets.

use super::output::{Reply, owner, private_acl, with_keys};
use crate::conditions::timestamp;
use crate::context::RequestContext;
use crate::errors::{custom, unsupported};
use http::StatusCode;
use s3s::dto::*;
use s3s::{S3Response, s3_error};
use std::sync::Arc;

pub(super) async fn list_buckets(
    context: Arc<RequestContext>,
    input: ListBucketsInput,
) -> Reply<ListBucketsOutput> {
    let limit = match input.max_buckets {
        None => usize::MAX,
        Some(limit @ 1..) => limit as usize,
        Some(_) => return Err(s3_error!(InvalidArgument, "max-buckets must be positive")),
    };
    let prefix = input.prefix.as_deref().unwrap_or_default();
    let after = input.continuation_token.unwrap_or_default();
    let mut buckets = context.store.list_buckets().await?;
    buckets.retain(|bucket| {
        let name = &bucket.name;
        name.starts_with(prefix) && *name > after && context.requester.can_see(name)
    });
    let continuation_token = (buckets.len() > limit).then(|| buckets[limit - 1].name.clone());
    let buckets = buckets.into_iter().take(limit).map(|bucket| Bucket {
        name: Some(bucket.name),
        creation_date: Some(timestamp(bucket.created_ms)),
        ..Bucket::default()
    });
    with_keys(ListBucketsOutput {
        buckets: Some(buckets.collect()),
        continuation_token,
        owner: Some(owner(&context)),
        prefix: input.prefix,
    })
}

/// Any region is accepted.
pub(super) async fn create_bucket(
    context: Arc<RequestContext>,
    input: CreateBucketInput,
) -> Reply<CreateBucketOutput> {
    let configuration = input.create_bucket_configuration;
    if configuration.is_some_and(|c| c.bucket.is_some() || c.location.is_some()) {
        return Err(unsupported("directory buckets"));
    }
    context.store.create_bucket(&input.bucket, None).await?;
    let change = format!("created bucket {:?}", input.bucket);
    context.requester.audit_change(&change);
    Ok(S3Response::new(CreateBucketOutput {
        location: Some(format!("/{}", input.bucket)),
        ..CreateBucketOutput::default()
    }))
}

pub(super) async fn delete_bucket(
    context: Arc<RequestContext>,
    input: DeleteBucketInput,
) -> Reply<DeleteBucketOutput> {
    context.store.delete_bucket(&input.bucket).await?;
    let change = format!("deleted bucket {:?}", input.bucket);
    context.requester.audit_change(&change);
    Ok(S3Response::new(DeleteBucketOutput::default()))
}

pub(super) async fn head_bucket(
    context: Arc<RequestContext>,
    input: HeadBucketInput,
) -> Reply<HeadBucketOutput> {
    context.store.bucket(&input.bucket).await?;
    Ok(S3Response::new(HeadBucketOutput::default()))
}

/// Clients take an empty location for us-east-1.
pub(super) async fn get_bucket_location(
    context: Arc<RequestContext>,
    input: GetBucketLocationInput,
) -> Reply<GetBucketLocationOutput> {
    context.store.bucket(&input.bucket).await?;
    Ok(S3Response::new(GetBucketLocationOutput::default()))
}

/// Versioning was never enabled. rclone asks before it purges a bucket.
pub(super) async fn get_bucket_versioning(
    context: Arc<RequestContext>,
    input: GetBucketVersioningInput,
) -> Reply<GetBucketVersioningOutput> {
    context.store.bucket(&input.bucket).await?;
    Ok(S3Response::new(GetBucketVersioningOutput::default()))
}

/// The AWS SDK for Java 1.x asks whether a bucket exists this way.
pub(super) async fn get_bucket_acl(
    context: Arc<RequestContext>,
    input: GetBucketAclInput,
) -> Reply<GetBucketAclOutput> {
    context.store.bucket(&input.bucket).await?;
    Ok(S3Response::new(GetBucketAclOutput {
        grants: Some(private_acl(&context)),
        owner: Some(owner(&context)),
    }))
}

/// Handlers that answer as S3 does for a bucket without the configuration.
macro_rules! absent_configurations {
    ($($handler:ident($input:ident) -> $output:ident: $code:literal;)+) => {$(
        pub(super) async fn $handler(context: Arc<RequestContext>, input: $input) -> Reply<$output> {
            context.store.bucket(&input.bucket).await?;
            let why = "the bucket has no such configuration".into();
            Err(custom($code, StatusCode::NOT_FOUND, why))
        }
    )+};
}

absent_configurations! {
    get_bucket_cors(GetBucketCorsInput) -> GetBucketCorsOutput:
        "NoSuchCORSConfiguration";
    get_bucket_encryption(GetBucketEncryptionInput) -> GetBucketEncryptionOutput:
        "ServerSideEncryptionConfigurationNotFoundError";
    get_bucket_lifecycle_configuration(GetBucketLifecycleConfigurationInput) -> GetBucketLifecycleConfigurationOutput:
        "NoSuchLifecycleConfiguration";
    get_bucket_policy(GetBucketPolicyInput) -> GetBucketPolicyOutput:
        "NoSuchBucketPolicy";
    get_bucket_tagging(GetBucketTaggingInput) -> GetBucketTaggingOutput:
        "NoSuchTagSet";
    get_object_lock_configuration(GetObjectLockConfigurationInput) -> GetObjectLockConfigurationOutput:
        "ObjectLockConfigurationNotFoundError";
}
