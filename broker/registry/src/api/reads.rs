//! The requests for one stored schema.

use super::cache::CachedSchema;
use super::context::{RequestContext, json_body, parse_body};
use super::route::{OutputFormat, without_context};
use crate::definition::{LATEST, SchemaDefinition, object, stored_guid};
use crate::error::{ApiError, ErrorCode, Result};
use crate::limits::REQUEST_TIMEOUT;
use crate::messages::{IndexKey, Operation, Scan, SchemaVersion};
use bytes::Bytes;
use logd_base::access::Operation::Read;
use serde_json::Value;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// After this, the expired entry of the cache is served instead.
const RENEWAL_TIMEOUT: Duration = Duration::from_millis(500);

pub fn schema_not_found() -> ApiError {
    ErrorCode::SchemaNotFound.with("Schema not found")
}

/// The fields that all versions with one ID have in common.
async fn schema_json(context: &RequestContext, version: &SchemaVersion) -> Result<Value> {
    let record = version.record()?;
    let definition =
        SchemaDefinition::from_json(&record).map_err(|why| version.unreadable(&why))?;

    let mut json = definition.to_json();
    json["guid"] = stored_guid(&record)
        .unwrap_or_else(|| definition.guid())
        .into();
    let parser = &context.api.parser;
    match context.query.format() {
        OutputFormat::Serialized => {
            json["schema"] = parser
                .serialize(&definition)
                .await?
                .unwrap_or(definition.text)
                .into();
        }
        OutputFormat::Resolved if definition.is_inlinable() => {
            json["schema"] = parser.inline(&definition).await?.into();
        }
        OutputFormat::Resolved | OutputFormat::Stored => {}
    }
    Ok(json)
}

pub async fn version_json(context: &RequestContext, version: &SchemaVersion) -> Result<Value> {
    let mut json = schema_json(context, version).await?;
    json["subject"] = version.subject.as_str().into();
    json["version"] = version.version.into();
    json["id"] = version.id.into();
    if version.is_deleted {
        json["deleted"] = true.into();
    }
    Ok(json)
}

/// The schema in another response.
pub fn text_of(response: &[u8]) -> Result<Bytes> {
    Ok(parse_body(response)?["schema"]
        .as_str()
        .unwrap_or_default()
        .to_owned()
        .into())
}

pub async fn version(context: &RequestContext, subject: &str, version: i32) -> Result<Bytes> {
    context.authorize(Read, Some(subject))?;
    let found = context
        .api
        .client
        .version(subject, version, context.query.flag("deleted"))
        .await?;
    Ok(json_body(&version_json(context, &found).await?))
}

/// The latest version whose metadata has the properties in the query.
pub async fn latest_with_metadata(context: &RequestContext, subject: &str) -> Result<Bytes> {
    context.authorize(Read, Some(subject))?;
    let (client, query) = (&context.api.client, &context.query);
    let with_deleted = query.flag("deleted");
    client.version(subject, LATEST, with_deleted).await?;
    let mut versions = client.scan(
        Some(subject),
        Scan {
            with_deleted,
            with_values: true,
            ..Scan::default()
        },
    );
    let mut latest = None;
    while let Some(version) = versions.next().await? {
        let properties = &version.record()?["metadata"]["properties"];
        if query
            .all("key")
            .zip(query.all("value"))
            .all(|(key, value)| properties[&*key] == *value)
        {
            latest = Some(version);
        }
    }
    Ok(json_body(
        &version_json(context, &latest.ok_or_else(schema_not_found)?).await?,
    ))
}

/// Consumers depend on this request, so a cached schema is served while the coordinator is unavailable.
pub async fn schema(context: &RequestContext, index: &IndexKey) -> Result<Bytes> {
    without_context(&context.query.text("subject"))?;
    let key = (index.clone(), context.query.format());
    let cached = context.api.cache.get(&key, Instant::now());
    // A subject that the caller may read can be newer than the entry.
    let cached = cached.filter(|(schema, _)| readable_use(context, schema).is_some());
    let schema = match cached {
        Some((schema, false)) => schema,
        expired => Box::pin(renew(context, index, expired.map(|(schema, _)| schema))).await?,
    };
    let readable = readable_use(context, &schema).or(schema.uses.first());
    let (subject, _) = readable.ok_or_else(schema_not_found)?;
    match context.authorize(Read, Some(subject)) {
        Ok(()) if matches!(index, IndexKey::Id(_)) => Ok(with_requested_use(context, &schema)),
        Ok(()) => Ok(schema.response.clone()),
        // The caller must not learn the subject's name.
        Err(_) => Err(ErrorCode::Forbidden.with(format!(
            "{} needs Read on a subject that has this schema.",
            context.principal.as_str()
        ))),
    }
}

/// For `fetchMaxId`. The highest ID changes, so it comes from the coordinator instead of the cache.
pub async fn schema_with_max_id(context: &RequestContext, index: &IndexKey) -> Result<Bytes> {
    let mut json = parse_body(&schema(context, index).await?)?;
    let status = context.api.client.call(None, Operation::Status(())).await?;
    json["maxId"] = parse_body(status.report.as_bytes())?["highest_id"].take();
    Ok(json_body(&json))
}

fn readable_use<'a>(
    context: &RequestContext,
    schema: &'a CachedSchema,
) -> Option<&'a (String, i32)> {
    schema
        .uses
        .iter()
        .find(|(subject, _)| context.permits(Read, subject))
}

/// Adds `subject` and `version` if the request has the parameter `subject`, which may be empty for any.
fn with_requested_use(context: &RequestContext, schema: &CachedSchema) -> Bytes {
    let used = context.query.all("subject").next().and_then(|wanted| {
        let wanted = without_context(&wanted).ok()?;
        let mut uses = schema.uses.iter();
        uses.find(|(subject, _)| {
            (wanted.is_empty() || subject == wanted) && context.permits(Read, subject)
        })
    });
    let Some((subject, version)) = used else {
        return schema.response.clone();
    };
    // Both are objects with fields, so they are joined without parsing the schema's again.
    let added = json_body(&object(vec![
        ("subject", subject.as_str().into()),
        ("version", (*version).into()),
    ]));
    [&added[..added.len() - 1], b",", &schema.response[1..]]
        .concat()
        .into()
}

async fn renew(
    context: &RequestContext,
    index: &IndexKey,
    expired: Option<Arc<CachedSchema>>,
) -> Result<Arc<CachedSchema>> {
    let limit = if expired.is_some() {
        RENEWAL_TIMEOUT
    } else {
        REQUEST_TIMEOUT
    };
    let fetched = tokio::time::timeout(limit, fetch(context, index)).await;
    match fetched
        .unwrap_or_else(|_| Err(ErrorCode::Timeout.with("The schema could not be loaded in time.")))
    {
        Err(error) if !error.is(ErrorCode::SchemaNotFound) => expired.ok_or(error),
        fetched => {
            let key = (index.clone(), context.query.format());
            context
                .api
                .cache
                .set(key, fetched.clone().ok(), Instant::now());
            fetched
        }
    }
}

async fn fetch(context: &RequestContext, index: &IndexKey) -> Result<Arc<CachedSchema>> {
    let client = &context.api.client;
    let scan = Scan {
        index: Some(index.clone()),
        with_deleted: true,
        ..Scan::default()
    };
    let first = client
        .scan(
            None,
            Scan {
                with_values: true,
                ..scan.clone()
            },
        )
        .next()
        .await?;
    let first = first.ok_or_else(schema_not_found)?;
    let response = Bytes::copy_from_slice(&json_body(&schema_json(context, &first).await?));
    let (mut versions, mut uses) = (client.scan(None, scan), Vec::<(String, i32)>::new());
    let mut has_live = false;
    while let Some(version) = versions.next().await? {
        match uses
            .last_mut()
            .filter(|(subject, _)| *subject == version.subject)
        {
            Some(_) if has_live && version.is_deleted => continue,
            Some((_, number)) => *number = version.version,
            None => uses.push((version.subject, version.version)),
        }
        has_live = !version.is_deleted;
    }
    Ok(Arc::new(CachedSchema { uses, response }))
}

pub fn cluster_id(context: &RequestContext) -> Bytes {
    let clusters = object(vec![
        (
            "kafka-cluster",
            context.api.client.cluster.cluster_id().into(),
        ),
        // The default group of Confluent's servers.
        ("schema-registry-cluster", "schema-registry".into()),
    ]);
    let scope = object(vec![
        ("path", Value::Array(Vec::new())),
        ("clusters", clusters),
    ]);
    json_body(&object(vec![("scope", scope)]))
}
