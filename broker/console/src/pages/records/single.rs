//! One record: its page, and its key or value as a download.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::Path;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::StatusCode;
use http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use logd_proto::record_batch::Record;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::super::payload::{Format, Layout};
use super::decoding::Decoding;
use super::list::{Limits, RecordExcerpt};
use super::merge::Order;
use super::scan::{self, Request, Select};
use super::topic;
use crate::Viewer;
use crate::format::Command;
use crate::listing::ListQuery;
use crate::render::{self, Notices, SourceError, values};

const DETAIL: Limits = Limits {
    key_bytes: 16 << 10,
    value_bytes: 256 << 10,
    headers: 100,
    header_bytes: 1 << 10,
    layout: Layout::Block,
};

/// The bytes of all downloads that browsers have not taken yet.
static DOWNLOAD_BYTES: Semaphore = Semaphore::const_new(128 << 20);

/// A record's topic, partition and offset.
type Address = (String, i32, i64);

/// Returns what `select` keeps of the record, or the page that says why there is none.
async fn find<T: Send + 'static>(
    viewer: &Viewer,
    (name, partition, offset): &Address,
    select: Select<T>,
) -> Result<T, Box<Response>> {
    let fail =
        |status, title, detail: String| Box::new(render::message(viewer, status, title, &detail));
    let not_found = |detail| fail(StatusCode::NOT_FOUND, "Record not found", detail);
    let unavailable = |reason: &str| {
        let detail = format!("Could not read partition {partition}: {reason}.");
        fail(
            StatusCode::SERVICE_UNAVAILABLE,
            "Record unavailable",
            detail,
        )
    };
    let topic = topic::describe(viewer, name).await?;
    if !(0..topic::partition_count(&topic)).contains(partition) {
        return Err(not_found(format!(
            "Topic “{name}” has no partition {partition}."
        )));
    }
    let ignored = Notices::default();
    let mut logs = topic::logs(
        viewer,
        &ignored,
        &topic,
        *partition..partition + 1,
        false,
        None,
    )
    .await;
    let log = logs
        .remove(partition)
        .ok_or_else(|| unavailable("it has no leader that answers"))?;
    if !log.offsets.contains(offset) {
        let (start, end) = (log.offsets.start, log.offsets.end);
        return Err(not_found(format!(
            "Partition {partition} has no offset {offset}. Its log starts at {start}, and its next record gets {end}."
        )));
    }
    let request = Request {
        topic: &topic,
        ranges: &BTreeMap::from([(*partition, *offset..offset + 1)]),
        order: Order::OldestFirst,
        committed_only: false,
        limit: 1,
        select,
    };
    let mut outcome = scan::scan(&viewer.client().admin(), request).await;
    match (
        outcome.records.pop(),
        outcome.failures.pop(),
        outcome.skipped.pop(),
    ) {
        (Some(record), ..) => Ok(record),
        (_, Some((_, error)), _) if error.is_denied() => {
            let detail =
                format!("You do not have permission to read the records of topic “{name}”.");
            Err(fail(StatusCode::FORBIDDEN, "Permission denied", detail))
        }
        (_, Some((_, error)), _) => Err(unavailable(&error.to_string())),
        (.., Some(skipped)) => Err(unavailable(&skipped)),
        _ if outcome.stop.is_some() => Err(unavailable("this broker is busy; try again")),
        _ => Err(not_found(format!(
            "Offset {offset} of partition {partition} is a transaction marker, or compaction has removed its record."
        ))),
    }
}

pub(super) async fn page(
    viewer: Viewer,
    Path(address): Path<Address>,
    query: ListQuery,
) -> Response {
    let format = Format::parse(query.get("format"));
    let decoding = Decoding::new(&viewer, &address.0, format);
    let shared = decoding.clone();
    let select = move |partition, record: &Record<'_>| {
        Some(RecordExcerpt::new(
            partition,
            record,
            shared.decode(record),
            &DETAIL,
        ))
    };
    let record = match find(&viewer, &address, Arc::new(select)).await {
        Ok(record) => record,
        Err(response) => return *response,
    };
    let (name, partition, offset) = address;
    let mut command = Command::new("consume")
        .arg(&name)
        .option("--partition", partition)
        .option("--offset", offset)
        .option("--count", 1)
        .flag("--uncommitted");
    if let Some(url) = decoding.registry_url() {
        command = command.option("--schema-registry", url);
    }
    let notices = Notices::default();
    decoding.report(&notices);
    if query.get("produced").is_some() {
        notices.success("The record was produced.");
    }
    let has_registry = viewer.external_registry().is_some() || viewer.local_registry().is_some();
    let context = values! { name, notices, command, format, has_registry, record => record.view(format, &DETAIL) };
    render::page(&viewer, "record.html", context)
}

/// Counts towards [`DOWNLOAD_BYTES`] until the response has been sent.
struct Download {
    bytes: Vec<u8>,
    _permit: SemaphorePermit<'static>,
}

impl AsRef<[u8]> for Download {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Download {
    fn new(bytes: &[u8]) -> Option<Download> {
        let permit = DOWNLOAD_BYTES.try_acquire_many(bytes.len().try_into().ok()?);
        Some(Download {
            _permit: permit.ok()?,
            bytes: bytes.to_vec(),
        })
    }
}

pub(super) async fn download(
    viewer: Viewer,
    Path((name, partition, offset, part)): Path<(String, i32, i64, String)>,
) -> Response {
    let fail = |status, title, detail| render::message(&viewer, status, title, detail);
    let is_key = match part.as_str() {
        "key" => true,
        "value" => false,
        _ => {
            return fail(
                StatusCode::NOT_FOUND,
                "Page not found",
                "Download a record's key or value.",
            );
        }
    };
    let select = move |_, record: &Record<'_>| {
        Some(if is_key { record.key } else { record.value }.map(Download::new))
    };
    // The broker has accepted the topic's name by the time it is used, so it needs no escaping.
    let disposition = format!("attachment; filename=\"{name}-{partition}-{offset}-{part}.bin\"");
    match find(&viewer, &(name, partition, offset), Arc::new(select)).await {
        Ok(Some(Some(download))) => {
            let binary = "application/octet-stream".to_owned();
            let headers = [(CONTENT_TYPE, binary), (CONTENT_DISPOSITION, disposition)];
            (headers, Bytes::from_owner(download)).into_response()
        }
        Ok(Some(None)) => {
            let detail =
                "Other large downloads are in progress. Try again when they have finished.";
            fail(
                StatusCode::SERVICE_UNAVAILABLE,
                "Too many downloads",
                detail,
            )
        }
        Ok(None) => fail(
            StatusCode::NOT_FOUND,
            "Nothing to download",
            "This part of the record is null.",
        ),
        Err(response) => *response,
    }
}
