//! Share groups in Kafka's messages (KIP-932). The rules are in `logd-share`.

mod fetch;
mod membership;
mod offsets;

pub(super) use fetch::{acknowledge, fetch};
pub(super) use membership::{describe, heartbeat, state_name};
pub(super) use offsets::{alter_offsets, delete_offsets, describe_offsets};

use super::errors::{self, to_wire};
use super::{RequestContext, Services, groups};
use logd_base::access::{Kind, Operation, Resource};
use logd_proto::{ErrorCode, StrBytes};
use logd_share::ShareError;

/// Ids are part of records and of sessions.
const ID_BYTES_MAX: usize = 1_024;

/// As in Kafka: the length of a UUID.
const MEMBER_ID_BYTES_MAX: usize = 36;

fn check_id(field: &str, id: &str) -> Result<(), ShareError> {
    check_length(field, id, ID_BYTES_MAX)
}

fn check_member_id(id: &str) -> Result<(), ShareError> {
    check_length("MemberId", id, MEMBER_ID_BYTES_MAX)
}

fn check_length(field: &str, id: &str, bytes_max: usize) -> Result<(), ShareError> {
    if id.trim().is_empty() || id.len() > bytes_max {
        let why = format!("{field} must have 1 to {bytes_max} bytes");
        return Err(ShareError::new(ErrorCode::InvalidRequest, why));
    }
    Ok(())
}

/// The checks that every request about a share group begins with.
fn admit(
    services: &Services,
    context: &RequestContext,
    operation: Operation,
    group: &str,
) -> Result<(), ShareError> {
    if !services.may(context, operation, Resource::group(group)) {
        return Err(errors::denied(Kind::Group).into());
    }
    Ok(())
}

/// Runs an operation that may create its group. It is allowed to only if no consumer group has the id.
async fn creating_group<T, F: Future<Output = Result<T, ShareError>>>(
    services: &Services,
    group: &str,
    operation: impl Fn(bool) -> F,
) -> Result<T, ShareError> {
    match operation(false).await {
        Err(error) if error.code == ErrorCode::GroupIdNotFound => {}
        outcome => return outcome,
    }
    if services.groups.exists(group).await.map_err(groups::code)? {
        let why = "the id belongs to a consumer group; choose another, or delete that group";
        return Err(ShareError::of(ErrorCode::GroupIdNotFound, why));
    }
    services.share.coordinator().ensure_topic().await?;
    operation(true).await
}

/// The error code and message of a response.
fn status<T>(outcome: &Result<T, ShareError>) -> (i16, Option<StrBytes>) {
    match outcome {
        Ok(_) => (0, None),
        Err(error) => (to_wire(error.code), Some((*error.message).into())),
    }
}
