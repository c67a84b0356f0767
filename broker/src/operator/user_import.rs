//! Imports the SCRAM credentials that Kafka stores. The request holds keys, so only the users' names are logged.

use crate::access::{AUDIT, StoredKeys, USER_BYTES_MAX, UserChange, Users, shortened};
use crate::cluster::AlterAccessError;
use logd_proto::rpc::admin::{self as api, UserImportAction as Action};
use logd_proto::scram::{ITERATIONS, Keys, Mechanism};
use logd_service::{OperatorAuthorizer, OperatorPermission};
use std::collections::BTreeMap;
use tonic::{Request, Status};
use tracing::info;

const USERS_PER_REQUEST_MAX: usize = 500;

pub(super) async fn import(
    authorizer: &OperatorAuthorizer,
    request: Request<api::ImportUsersRequest>,
) -> Result<api::ImportUsersResponse, Status> {
    let api::ImportUsersRequest {
        users,
        overwrite,
        execute,
    } = request.get_ref();
    let audited = format!(
        "ImportUsers {{ users: {}, overwrite: {overwrite}, execute: {execute} }}",
        users.len()
    );
    let authorize = |needed| {
        authorizer.authorize_caller(
            request.extensions().get(),
            needed,
            &format_args!("{audited}"),
        )
    };
    let cluster = authorize(OperatorPermission::Alter)?;
    let is_repeated = |index: usize| {
        users[..index]
            .iter()
            .any(|user| user.name == users[index].name)
    };
    if users.len() > USERS_PER_REQUEST_MAX || (0..users.len()).any(is_repeated) {
        return Err(Status::invalid_argument(format!(
            "a request can name {USERS_PER_REQUEST_MAX} users, each once"
        )));
    }
    // A stale view could hide a user, whose password would then be replaced unasked.
    cluster
        .metadata
        .read_barrier()
        .await
        .map_err(Status::unavailable)?;
    let (existing, mut changes, mut results) =
        (cluster.view().users.clone(), Vec::new(), Vec::new());
    for user in users {
        // Even a plan would tell whether a guess of a super user's keys is right.
        let planned = match authorizer.is_super_user(&user.name)?
            && authorize(OperatorPermission::SuperUser).is_err()
        {
            true => Err("this is a super user, whom only super users change".to_owned()),
            false => plan(&existing, user, *overwrite, &mut changes),
        };
        let (action, reason) = planned.map_or_else(
            |why| (Action::Refuse, why),
            |(action, why)| (action, why.to_owned()),
        );
        results.push(api::UserImportResult {
            action: action.into(),
            reason,
        });
    }
    if *execute && !changes.is_empty() {
        cluster
            .access
            .alter_users(changes)
            .await
            .map_err(|error| match error {
                AlterAccessError::Unavailable(why) => Status::unavailable(why),
                other => Status::failed_precondition(other.to_string()),
            })?;
        for (user, result) in users.iter().zip(&results) {
            if let action @ (Action::Create | Action::Overwrite) = result.action() {
                info!(target: AUDIT, user = user.name, ?action, "imported a user's SCRAM credentials");
            }
        }
    }
    Ok(api::ImportUsersResponse { results })
}

/// Decides what happens to one user, and appends the changes for that.
fn plan(
    existing: &Users,
    user: &api::ImportedUser,
    overwrite: bool,
    changes: &mut Vec<UserChange>,
) -> Result<(Action, &'static str), String> {
    let wanted = validated(user)?;
    let current = |mechanism| existing.keys(&user.name, mechanism);
    if Mechanism::ALL
        .iter()
        .all(|mechanism| current(*mechanism).as_ref() == wanted.get(mechanism))
    {
        return Ok((Action::None, ""));
    }
    let action = match existing.has(&user.name) {
        false => Action::Create,
        true if wanted.is_empty() => {
            return Ok((
                Action::Skip,
                "deleted on the source, but exists here: see `logctl user delete`",
            ));
        }
        true if overwrite => Action::Overwrite,
        true => {
            return Ok((
                Action::Skip,
                "exists with other credentials, which --overwrite replaces",
            ));
        }
    };
    // A mechanism that the source lacks is removed, or the previous password would still work.
    let changed = Mechanism::ALL
        .into_iter()
        .filter(|m| wanted.contains_key(m) || current(*m).is_some());
    changes.extend(changed.map(|mechanism| UserChange {
        user: user.name.clone(),
        mechanism: mechanism.name().to_owned(),
        keys: wanted.get(&mechanism).map(StoredKeys::from),
    }));
    Ok((action, ""))
}

fn validated(user: &api::ImportedUser) -> Result<BTreeMap<Mechanism, Keys>, String> {
    let mut all = BTreeMap::new();
    for credential in &user.credentials {
        let name = shortened(&credential.mechanism);
        let mechanism =
            Mechanism::from_name(name).ok_or_else(|| format!("there is no mechanism {name:?}"))?;
        let keys = Keys {
            salt: credential.salt.to_vec(),
            iterations: credential.iterations,
            stored: credential.stored_key.to_vec(),
            server: credential.server_key.to_vec(),
        };
        let key_bytes = match mechanism {
            Mechanism::Sha256 => 32,
            Mechanism::Sha512 => 64,
        };
        if [user.name.len(), keys.salt.len()]
            .iter()
            .any(|length| !(1..=USER_BYTES_MAX).contains(length))
        {
            return Err(format!(
                "a name and a salt must have 1 to {USER_BYTES_MAX} bytes each"
            ));
        }
        if !ITERATIONS.contains(&keys.iterations) {
            let (least, most) = ITERATIONS.into_inner();
            return Err(format!(
                "{name} has {} iterations, and must have {least} to {most}",
                keys.iterations
            ));
        }
        if [keys.stored.len(), keys.server.len()] != [key_bytes; 2] {
            return Err(format!(
                "the keys of {name} must have {key_bytes} bytes each"
            ));
        }
        if all.insert(mechanism, keys).is_some() {
            return Err(format!("{name} is given twice"));
        }
    }
    Ok(all)
}
