//! Asks group coordinators about one group, or about many with few requests.
//!
//! A request for many groups is sent once, and only its successes count. Every other group is then
//! asked for alone, with retries. So a group's error is the same in both cases, one stuck group
//! fails no other, and brokers without the batched versions (before Kafka 3.0) work too.

use std::collections::HashMap;

use futures_util::future::{BoxFuture, join_all};
use futures_util::stream::{self, BoxStream, StreamExt};
use logd_proto::StrBytes;

use super::Admin;
use crate::cluster::Purpose;
use crate::connection::Connection;
use crate::error::{AdminError, RequestError};

/// Few enough for a short wait, although a group's members and offsets can take a megabyte.
pub(crate) const GROUPS_PER_REQUEST: usize = 100;

/// Results by group id.
pub(crate) type ByGroup<T> = HashMap<String, Result<T, AdminError>>;

pub(super) type PendingQuery<'a, T> = BoxFuture<'a, Result<ByGroup<T>, RequestError>>;

/// Asks one coordinator about its groups, without retries.
pub(super) type Query<T> =
    for<'a> fn(&'a Admin, &'a Connection, &'a [String]) -> PendingQuery<'a, T>;

/// Asks about one group, with retries.
pub(super) fn query_one<'a, T: Send + 'static>(
    admin: &'a Admin,
    id: &'a str,
    query: Query<T>,
) -> BoxFuture<'a, Result<T, AdminError>> {
    Box::pin(admin.cluster.retrying(move || attempt(admin, id, query)))
}

/// Looks up the coordinator each time, because another broker may have taken over.
fn attempt<'a, T: Send + 'static>(
    admin: &'a Admin,
    id: &'a str,
    query: Query<T>,
) -> BoxFuture<'a, Result<T, AdminError>> {
    Box::pin(async move {
        let coordinator = admin.cluster.group_coordinator(id).await?;
        let mut results = query_at(admin, coordinator, vec![id.to_owned()], query).await?;
        results.remove(id).unwrap_or_else(|| Err(missing(id)))
    })
}

/// Yields a result for each id, in order. It sends nothing for later groups until they are needed,
/// so a caller that stops at an error does not wait for the retries of the others.
pub(super) fn query_each<'a, T: Send + 'static>(
    admin: &'a Admin,
    ids: &'a [String],
    query: Query<T>,
) -> BoxStream<'a, Result<T, AdminError>> {
    let next = move |(index, mut found): (usize, HashMap<String, T>)| async move {
        let id = ids.get(index)?;
        if index.is_multiple_of(GROUPS_PER_REQUEST) {
            let end = ids.len().min(index + GROUPS_PER_REQUEST);
            found = query_together(admin, ids[index..end].to_vec(), query).await;
        }
        let result = match found.remove(id) {
            Some(value) => Ok(value),
            None => query_one(admin, id, query).await,
        };
        Some((result, (index + 1, found)))
    };
    stream::unfold((0, HashMap::new()), next).fuse().boxed()
}

/// Asks all coordinators of these groups at once, and returns the successes.
fn query_together<T: Send + 'static>(
    admin: &Admin,
    mut ids: Vec<String>,
    query: Query<T>,
) -> BoxFuture<'_, HashMap<String, T>> {
    Box::pin(async move {
        let mut found = HashMap::new();
        ids.sort_unstable();
        ids.dedup();
        if ids.len() < 2 {
            return found;
        }
        let by_coordinator = admin.cluster.groups_by_coordinator(&ids).await;
        let mut requests = Vec::new();
        for (coordinator, ids) in by_coordinator.unwrap_or_default() {
            requests.push(query_at(admin, coordinator, ids, query));
        }
        let responses = join_all(requests).await;
        for (id, result) in responses.into_iter().flatten().flatten() {
            if let Ok(value) = result {
                found.insert(id, value);
            }
        }
        found
    })
}

fn query_at<T: Send + 'static>(
    admin: &Admin,
    coordinator: String,
    ids: Vec<String>,
    query: Query<T>,
) -> PendingQuery<'_, T> {
    Box::pin(async move {
        let connection = admin.cluster.connection_to(&coordinator, Purpose::General);
        let connection = connection.await?;
        query(admin, &connection, &ids).await
    })
}

pub(super) fn wire_ids(ids: &[String]) -> Vec<StrBytes> {
    ids.iter().map(|id| id.as_str().into()).collect()
}

/// The group that an entry of a response is about. A response about one group need not name it.
pub(super) fn id_of_entry(requested: &[String], named: &str) -> String {
    match requested {
        [only] => only.clone(),
        _ => named.to_owned(),
    }
}

/// Checks the error code of a group.
pub(super) fn check_group(id: &str, code: i16, message: Option<&str>) -> Result<(), AdminError> {
    match code {
        0 => Ok(()),
        code => AdminError::check(&format!("group {id:?}"), code, message),
    }
}

/// The error of a group that a response omits.
pub(super) fn missing(id: &str) -> AdminError {
    let subject = format!("group {id:?}");
    AdminError::Missing { subject }
}
