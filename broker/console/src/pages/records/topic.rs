//! What the record pages look up before they scan: the topic and its partitions' offsets.

use std::collections::BTreeMap;
use std::ops::Range;

use axum::response::Response;
use http::StatusCode;
use logd_client_core::error::AdminError;
use logd_client_core::{ErrorCode, OffsetAt, TopicInfo};
use logd_client_tools::inspect::{last_records, survey};

use super::scan;
use crate::render::{self, Notices, SOURCE_TIMEOUT, SourceError};
use crate::{Viewer, format};

/// The topic, or the page that says why there is none.
pub(crate) async fn describe(viewer: &Viewer, name: &str) -> Result<TopicInfo, Box<Response>> {
    let admin = viewer.client().admin();
    let described = tokio::time::timeout(SOURCE_TIMEOUT, admin.describe_topic(name)).await;
    let missing = [ErrorCode::UnknownTopicOrPartition, ErrorCode::InvalidTopic].map(Some);
    let (status, title, detail) = match described {
        Ok(Ok(topic)) => return Ok(topic),
        Ok(Err(error)) if error.is_denied() => (
            StatusCode::FORBIDDEN,
            "Permission denied",
            format!("You do not have permission to see topic “{name}”."),
        ),
        Ok(Err(error)) if missing.contains(&error.kafka_code()) => (
            StatusCode::NOT_FOUND,
            "Topic not found",
            format!("Topic “{name}” does not exist."),
        ),
        failed => {
            let reason = failed.ok().and_then(Result::err).map(|e| e.to_string());
            let reason = reason.unwrap_or_else(|| "no broker answered in time".to_owned());
            let detail = format!("Could not load topic “{name}”: {reason}.");
            (StatusCode::SERVICE_UNAVAILABLE, "Topic unavailable", detail)
        }
    };
    Err(Box::new(render::message(viewer, status, title, &detail)))
}

pub(super) fn partition_count(topic: &TopicInfo) -> i32 {
    i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX)
}

#[derive(Debug)]
pub(super) struct Log {
    pub offsets: Range<i64>,
    /// The first offset at or after the requested time.
    pub at_time: Option<i64>,
}

/// The partitions that are available. A notice names the others.
pub(super) async fn logs(
    viewer: &Viewer,
    notices: &Notices,
    topic: &TopicInfo,
    partitions: Range<i32>,
    committed_only: bool,
    time: Option<i64>,
) -> BTreeMap<i32, Log> {
    let (admin, topics) = (viewer.client().admin(), std::slice::from_ref(topic));
    let keys: Vec<_> = partitions
        .map(|index| (topic.name.clone(), index))
        .collect();
    let look_up =
        |keys, at| survey::offsets(&admin, topics, keys, at, committed_only, SOURCE_TIMEOUT);
    let timed = if time.is_some() { &keys[..] } else { &[] };
    let (mut starts, mut ends, mut times) = tokio::join!(
        look_up(&keys, OffsetAt::Start),
        look_up(&keys, OffsetAt::End),
        look_up(timed, OffsetAt::Timestamp(time.unwrap_or(0))),
    );
    let (mut logs, mut failures) = (BTreeMap::new(), Vec::new());
    for key in &keys {
        let found =
            [&mut starts, &mut ends, &mut times].map(|all| all.remove(key).unwrap_or(Ok(None)));
        match found {
            [Ok(start), Ok(end), Ok(at_time)] => {
                let start = start.unwrap_or(0);
                let offsets = start..end.unwrap_or(0).max(start);
                logs.insert(key.1, Log { offsets, at_time });
            }
            [Err(error), ..] | [_, Err(error), _] | [.., Err(error)] => {
                failures.push((key.1, error))
            }
        }
    }
    report_failures(notices, &failures);
    logs
}

/// Where the last `count` records of each log begin. If they cannot be counted, a notice says why.
pub(super) async fn starts_of_last(
    viewer: &Viewer,
    notices: &Notices,
    topic: &TopicInfo,
    logs: BTreeMap<i32, Range<i64>>,
    count: i64,
    committed_only: bool,
) -> Option<BTreeMap<i32, i64>> {
    let Some(_permit) = scan::reader_permit().await else {
        notices.warn(
            "The last records were not counted, because this broker is busy with other scans.",
        );
        return None;
    };
    let admin = viewer.client().admin();
    let starts = last_records::starts(
        &admin,
        topic,
        logs,
        count,
        committed_only,
        2 * SOURCE_TIMEOUT,
    );
    let what = format!(
        "the last {}",
        format::count(count.try_into().unwrap_or(usize::MAX), "record")
    );
    notices.load(&what, starts).await
}

pub(super) fn report_failures(notices: &Notices, failures: &[(i32, AdminError)]) {
    const NAMED_MAX: usize = 8;
    let Some((_, error)) = failures.first() else {
        return;
    };
    if error.is_denied() {
        return notices.denied("You do not have permission to read this topic's records.");
    }
    let named = failures
        .iter()
        .take(NAMED_MAX)
        .map(|(index, _)| index.to_string());
    let named = named.collect::<Vec<_>>().join(", ");
    let more = if failures.len() > NAMED_MAX {
        ", …"
    } else {
        ""
    };
    let partitions = format::count(failures.len(), "partition");
    notices.warn(format!(
        "The records of {partitions} are missing from this page ({named}{more}): {error}."
    ));
}
