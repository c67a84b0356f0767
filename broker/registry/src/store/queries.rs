//! The requests that only read.

use super::ids::LogOrigin;
use super::state::RegistryState;
use crate::definition::{LATEST, object};
use crate::error::{ApiError, ErrorCode, Result};
use crate::limits::{TOTAL_BYTES_MAX, VERSIONS_MAX};
use crate::messages::{GetVersion, IndexKey, Response, Scan, SchemaVersion};
use serde_json::Value;

/// A page ends after so many versions, whether or not they are selected, or with the version that exceeds this size.
const PAGE_VERSIONS_MAX: usize = 2_000;
const PAGE_BYTES_MAX: usize = 512 << 10;

const WARNINGS_MAX: usize = 20;

pub fn scan(
    state: &RegistryState,
    origin: &LogOrigin,
    subject: Option<&str>,
    scan: &Scan,
) -> Result<Response> {
    let (first_subject, first_version) = match &scan.from {
        Some(from) => (from.subject.as_str(), from.version),
        None => (subject.unwrap_or(&scan.subject_prefix), 0),
    };
    if let Some(IndexKey::Id(id)) = scan.index
        && state.all(scan.index.clone()).next().is_none()
    {
        let cause = match state.counter(origin).has_skipped(id) {
            true => {
                ". If a record has this ID, its schema was lost in a restore, a failover or a migration"
            }
            false => "",
        };
        return Err(ErrorCode::SchemaNotFound.with(format!("Schema {id} not found{cause}")));
    }
    let mut page = Response {
        subject_checksum: subject.map(|subject| state.checksum(subject)),
        ..Response::default()
    };
    let mut bytes = 0;
    let mut latest: Option<&SchemaVersion> = None;
    for (visited, version) in state
        .scan_from(scan.index.clone(), first_subject, first_version)
        .enumerate()
    {
        let name = version.subject.as_str();
        if subject.is_some_and(|subject| subject != name) || !name.starts_with(&scan.subject_prefix)
        {
            break;
        }
        if visited == PAGE_VERSIONS_MAX || bytes > PAGE_BYTES_MAX {
            page.next = Some(version.without_value());
            break;
        }
        if scan.latest_only && latest.is_none_or(|latest| latest.subject != name) {
            latest = state
                .latest(name, false)
                .or_else(|| state.latest(name, true));
        }
        if (version.is_deleted && !scan.with_deleted)
            || latest.is_some_and(|latest| latest.version != version.version)
        {
            continue;
        }
        let listed = if scan.with_values {
            version.clone()
        } else {
            version.without_value()
        };
        bytes += name.len() + listed.value.len();
        page.versions.push(listed);
    }
    Ok(page)
}

pub fn get<'a>(
    state: &'a RegistryState,
    subject: &str,
    wanted: GetVersion,
) -> Result<&'a SchemaVersion> {
    let latest = state.latest(subject, wanted.with_deleted);
    let latest = latest.ok_or_else(|| ApiError::subject_not_found(subject))?;
    if wanted.version == LATEST {
        return Ok(latest);
    }
    let found = state.version(subject, wanted.version);
    let found = found.filter(|found| wanted.with_deleted || !found.is_deleted);
    found.ok_or_else(|| ApiError::version_not_found(wanted.version))
}

pub fn settings(state: &RegistryState, subject: Option<&str>) -> Response {
    Response {
        own_settings: state.own_settings(subject),
        settings: state.settings(subject),
        ..Response::default()
    }
}

pub fn describe(state: &RegistryState, subject: Option<&str>) -> Response {
    let latest = subject.and_then(|subject| state.latest(subject, false));
    Response {
        versions: Vec::from_iter(latest.cloned()),
        ..settings(state, subject)
    }
}

pub fn status(state: &RegistryState, origin: &LogOrigin) -> Response {
    let (usage, counter, settings) = (state.usage(), state.counter(origin), state.settings(None));
    Response::of_report(&object(vec![
        ("subjects", usage.subjects.into()),
        ("versions", usage.versions.into()),
        ("bytes", usage.bytes.into()),
        ("versions_max", VERSIONS_MAX.into()),
        ("bytes_max", TOTAL_BYTES_MAX.into()),
        ("highest_id", counter.highest.into()),
        ("mode", settings.mode().name().into()),
        ("compatibility", settings.compatibility().name().into()),
        ("skipped_ids", Value::Array(counter.skipped)),
        (
            "unreadable_versions",
            state.unreadable_versions().len().into(),
        ),
        (
            "warnings",
            state.unreadable_versions().take(WARNINGS_MAX).collect(),
        ),
    ]))
}
