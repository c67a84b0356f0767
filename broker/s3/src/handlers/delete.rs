//! DeleteObject and DeleteObjects.

use super::output::{Reply, with_keys};
use crate::conditions;
use crate::context::RequestContext;
use crate::errors::unsupported;
use crate::head::check_version;
use crate::store::{Condition, KEY_MAX, PAGE_MAX};
use s3s::dto::*;
use s3s::{S3Error, S3Response, S3Result, s3_error};
use std::sync::Arc;

pub(super) async fn delete_object(
    context: Arc<RequestContext>,
    input: DeleteObjectInput,
) -> Reply<DeleteObjectOutput> {
    let keys = vec![(input.key, conditions::of_write(&context.head)?)];
    for result in context.store.delete(&input.bucket, keys).await? {
        result?;
    }
    Ok(S3Response::new(DeleteObjectOutput::default()))
}

pub(super) async fn delete_objects(
    context: Arc<RequestContext>,
    input: DeleteObjectsInput,
) -> Reply<DeleteObjectsOutput> {
    let Delete { objects, quiet } = input.delete;
    if !(1..=PAGE_MAX).contains(&objects.len()) {
        return Err(s3_error!(
            MalformedXML,
            "a request deletes from 1 to {PAGE_MAX} keys"
        ));
    }
    let (mut accepted, mut errors) = (Vec::new(), Vec::new());
    for object in objects {
        match condition(&object) {
            Ok(condition) => accepted.push((object.key, condition)),
            Err(error) => errors.push(failure(object.key, &error)),
        }
    }
    let keys: Vec<_> = accepted.iter().map(|(key, _)| key.clone()).collect();
    let results = context.store.delete(&input.bucket, accepted).await?;
    let mut deleted = Vec::new();
    for (key, result) in keys.into_iter().zip(results) {
        match result {
            Ok(()) if quiet == Some(true) => {}
            Ok(()) => deleted.push(DeletedObject {
                key: Some(key),
                ..DeletedObject::default()
            }),
            Err(error) => errors.push(failure(key, &error.into())),
        }
    }
    with_keys(DeleteObjectsOutput {
        deleted: Some(deleted),
        errors: Some(errors),
        ..DeleteObjectsOutput::default()
    })
}

fn condition(object: &ObjectIdentifier) -> S3Result<Condition> {
    check_version(object.version_id.as_deref())?;
    if object.last_modified_time.is_some() || object.size.is_some() {
        return Err(unsupported("conditions other than the ETag"));
    }
    match object.key.len() {
        0 => Err(s3_error!(InvalidArgument, "the key is empty")),
        1..=KEY_MAX => Ok(Condition {
            if_match: object.e_tag.as_ref().map(|etag| etag.value().to_owned()),
            if_none_match: None,
        }),
        _ => Err(s3_error!(KeyTooLongError, "a key can have {KEY_MAX} bytes")),
    }
}

fn failure(key: String, error: &S3Error) -> Error {
    Error {
        code: Some(error.code().as_str().to_owned()),
        key: Some(key),
        message: error.message().map(str::to_owned),
        version_id: None,
    }
}
