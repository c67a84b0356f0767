//! DescribeUserScramCredentials and AlterUserScramCredentials: who can log in with a password.
//!
//! An alter request contains salted passwords, which are as sensitive as the passwords. No part of
//! it is ever logged. The handler derives the stored keys, which cannot be used to log in, before
//! it proposes anything. `cluster` stores the users.

use super::{RequestContext, Services, errors};
use logd_base::access::{
    Kind, Operation, Principal, Resource, StoredKeys, USER_BYTES_MAX, UserChange, Users,
};
use logd_proto::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use logd_proto::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use logd_proto::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult,
};
use logd_proto::messages::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
};
use logd_proto::scram::{ITERATIONS, Keys, Mechanism, SaltedPassword};
use logd_proto::{ErrorCode, StrBytes, message};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

/// An error code with its message.
type ApiError = (ErrorCode, String);

/// A request without names describes all users.
pub fn describe(
    services: &Services,
    context: &RequestContext,
    request: &DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    if !services.may(context, Operation::Describe, Resource::CLUSTER) {
        let (error_code, error_message) = errors::denied_on_cluster(Operation::Describe);
        return message!(DescribeUserScramCredentialsResponse {
            error_code,
            error_message,
        });
    }
    let users = &services.cluster.view().users;
    let mut requested: BTreeMap<&str, usize> = BTreeMap::new();
    for user in request.users.iter().flatten() {
        *requested.entry(&user.name).or_default() += 1;
    }
    let results = match requested.is_empty() {
        true => users
            .iter()
            .map(|(name, keys)| encode_user(name, &keys))
            .collect(),
        false => requested
            .into_iter()
            .map(|(name, times)| describe_user(users, name, times))
            .collect(),
    };
    message!(DescribeUserScramCredentialsResponse {
        error_message: None,
        results,
    })
}

fn describe_user(users: &Users, name: &str, times: usize) -> DescribeUserScramCredentialsResult {
    let keys = Mechanism::ALL.into_iter();
    let keys = keys.filter_map(|m| Some((m, users.keys(name, m)?.iterations)));
    let keys: Vec<_> = keys.collect();
    let (code, why) = match times {
        1 if !keys.is_empty() => return encode_user(name, &keys),
        1 => (ErrorCode::ResourceNotFound, "there is no such user"),
        _ => (
            ErrorCode::DuplicateResource,
            "a user may be named once in a request",
        ),
    };
    message!(DescribeUserScramCredentialsResult {
        user: name.into(),
        error_code: errors::to_wire(code),
        error_message: Some(why.into()),
    })
}

fn encode_user(name: &str, keys: &[(Mechanism, u32)]) -> DescribeUserScramCredentialsResult {
    let keys = keys.iter().map(|(mechanism, iterations)| {
        message!(CredentialInfo {
            mechanism: mechanism.code(),
            iterations: i32::try_from(*iterations).unwrap_or(i32::MAX),
        })
    });
    message!(DescribeUserScramCredentialsResult {
        user: name.into(),
        error_message: None,
        credential_infos: keys.collect(),
    })
}

/// Applies the valid changes together, even if others in the request are invalid.
pub async fn alter(
    services: Arc<Services>,
    context: RequestContext,
    request: AlterUserScramCredentialsRequest,
) -> AlterUserScramCredentialsResponse {
    let allowed = services.may(&context, Operation::Alter, Resource::CLUSTER);
    let requested = match allowed {
        true => changes(&services.cluster.view().users, &request),
        false => denied(&request),
    };
    let requested = protect_super_users(&services, &context, requested);
    let valid: Vec<UserChange> = requested.values().flatten().cloned().collect();
    let done = match valid.is_empty() {
        true => Ok(()),
        false => services.cluster.access.alter_users(valid.clone()).await,
    };
    if done.is_ok() {
        for change in &valid {
            let what = match change.keys {
                Some(_) => "set",
                None => "deleted",
            };
            let (user, mechanism) = (&change.user, &change.mechanism);
            context.audit_change(&format!(
                "{what} the password of user {user:?} for {mechanism}"
            ));
        }
    }
    let done = done.map_err(|error| (errors::alter_access(&error), error.to_string()));
    let results = requested.into_iter().map(|(user, requested)| {
        let refused = requested.and_then(|_| done.clone()).err();
        let (code, why) = refused.map_or((ErrorCode::None, None), |(c, why)| (c, Some(why)));
        message!(AlterUserScramCredentialsResult {
            user,
            error_code: errors::to_wire(code),
            error_message: why.map(StrBytes::from),
        })
    });
    message!(AlterUserScramCredentialsResponse {
        results: results.collect()
    })
}

/// Only a super user may change a super user's password, because that password grants every
/// permission.
fn protect_super_users(
    services: &Services,
    context: &RequestContext,
    mut requested: Changes,
) -> Changes {
    let now = services.settings.snapshot();
    let super_users = &now.config.auth.policy.super_users;
    if super_users.is_empty() || services.is_super_user(context) {
        return requested;
    }
    for (name, change) in &mut requested {
        if super_users.contains(Principal::user(name).as_str()) {
            let why = "this is a super user, whom only super users change".to_owned();
            *change = Err((ErrorCode::ClusterAuthorizationFailed, why));
        }
    }
    requested
}

/// The change for each user, or why it is rejected.
type Changes = BTreeMap<StrBytes, Result<UserChange, ApiError>>;

fn denied(request: &AlterUserScramCredentialsRequest) -> Changes {
    let deleted = request.deletions.iter().map(|d| &d.name);
    let names = deleted.chain(request.upsertions.iter().map(|u| &u.name));
    let why = errors::cluster_denial_message(Operation::Alter);
    let refused = (errors::denied(Kind::Cluster), why);
    names
        .map(|name| (name.clone(), Err(refused.clone())))
        .collect()
}

fn changes(users: &Users, request: &AlterUserScramCredentialsRequest) -> Changes {
    let deletions = request.deletions.iter();
    let deletions = deletions.map(|d| (&d.name, deletion(users, d)));
    let upsertions = request.upsertions.iter().map(|u| (&u.name, upsertion(u)));
    let mut changes = Changes::new();
    for (name, change) in deletions.chain(upsertions) {
        match changes.entry(name.clone()) {
            Entry::Vacant(new) => {
                new.insert(change);
            }
            // Kafka refuses it even for two mechanisms.
            Entry::Occupied(mut known) if known.get().is_ok() => {
                let why = "a user can be changed once in a request".to_owned();
                drop(known.insert(Err((ErrorCode::DuplicateResource, why))));
            }
            // The first error stays.
            Entry::Occupied(_) => {}
        }
    }
    changes
}

fn unacceptable(why: impl Into<String>) -> ApiError {
    (ErrorCode::UnacceptableCredential, why.into())
}

fn mechanism(name: &StrBytes, code: i8) -> Result<Mechanism, ApiError> {
    if name.is_empty() {
        return Err(unacceptable("the user has no name"));
    }
    let unknown = || {
        let why = format!("there is no mechanism of number {code}");
        (ErrorCode::UnsupportedSaslMechanism, why)
    };
    Mechanism::from_code(code).ok_or_else(unknown)
}

fn deletion(users: &Users, entry: &ScramCredentialDeletion) -> Result<UserChange, ApiError> {
    let mechanism = mechanism(&entry.name, entry.mechanism)?;
    if users.keys(&entry.name, mechanism).is_none() {
        let why = format!("the user has no credential for {}", mechanism.name());
        return Err((ErrorCode::ResourceNotFound, why));
    }
    Ok(UserChange {
        user: entry.name.to_string(),
        mechanism: mechanism.name().to_owned(),
        keys: None,
    })
}

fn upsertion(entry: &ScramCredentialUpsertion) -> Result<UserChange, ApiError> {
    let mechanism = mechanism(&entry.name, entry.mechanism)?;
    let iterations = u32::try_from(entry.iterations).unwrap_or(0);
    if !ITERATIONS.contains(&iterations) {
        let (least, most) = ITERATIONS.into_inner();
        return Err(unacceptable(format!(
            "there can be {least} to {most} iterations"
        )));
    }
    if entry.name.len().max(entry.salt.len()) > USER_BYTES_MAX {
        return Err(unacceptable(format!(
            "a name and a salt can have {USER_BYTES_MAX} bytes each"
        )));
    }
    let salted = SaltedPassword::from_bytes(mechanism, &entry.salted_password);
    let wrong = || {
        unacceptable(format!(
            "the salted password is not valid for {}",
            mechanism.name()
        ))
    };
    let salted = salted.ok_or_else(wrong)?;
    let keys = Keys::new(mechanism, &salted, entry.salt.to_vec(), iterations);
    Ok(UserChange {
        user: entry.name.to_string(),
        mechanism: mechanism.name().to_owned(),
        keys: Some(StoredKeys::from(&keys)),
    })
}
