//! The object store's buckets, and the objects in one.

use axum::Router;
use axum::extract::Path;
use axum::response::Response;
use axum::routing::get;
use http::StatusCode;
use serde::Serialize;

use crate::format::Command;
use crate::listing::{Column, ListQuery};
use crate::render::{self, Notices, values};
use crate::{BackendError, ObjectQuery, Viewer};

const PAGE_OBJECTS: usize = 100;

pub(super) fn routes() -> Router {
    Router::new()
        .route("/buckets", get(list))
        .route("/buckets/{name}", get(objects))
}

#[derive(Debug, Serialize)]
struct BucketRow {
    name: String,
    objects: u64,
    bytes: u64,
    upload_bytes: u64,
    max_bytes: Option<u64>,
    created: i64,
}

const COLUMNS: &[Column<BucketRow>] = &[
    ("name", |row| row.name.as_str().into()),
    ("objects", |row| row.objects.into()),
    ("size", |row| row.bytes.into()),
    ("uploading", |row| row.upload_bytes.into()),
    ("limit", |row| row.max_bytes.into()),
    ("created", |row| row.created.into()),
];

fn disabled(viewer: &Viewer) -> Response {
    let detail = "This broker has no object store. Set s3.listen to enable it.";
    render::message(viewer, StatusCode::NOT_FOUND, "Buckets not enabled", detail)
}

async fn list(viewer: Viewer, query: ListQuery) -> Response {
    if !viewer.features().buckets {
        return disabled(&viewer);
    }
    let notices = Notices::default();
    let list = notices
        .fetch("the buckets", viewer.buckets())
        .await
        .map(|buckets| {
            let rows = buckets.iter().map(|bucket| BucketRow {
                name: bucket.name.clone(),
                objects: bucket.objects,
                bytes: bucket.bytes,
                upload_bytes: bucket.upload_bytes,
                max_bytes: bucket.max_bytes,
                created: bucket.created_ms,
            });
            query.list(rows.collect(), |row| row.name.clone(), COLUMNS)
        });
    let command = Command::new("bucket list");
    render::page(&viewer, "buckets.html", values! { notices, list, command })
}

/// As in S3, a bucket is listed in the order of its keys, and searched by prefix.
async fn objects(viewer: Viewer, Path(name): Path<String>, query: ListQuery) -> Response {
    if !viewer.features().buckets {
        return disabled(&viewer);
    }
    let [prefix, after] = ["prefix", "after"].map(|name| query.get(name).unwrap_or_default());
    let request = ObjectQuery {
        bucket: name.clone(),
        prefix: prefix.to_owned(),
        delimiter: "/".to_owned(),
        after: after.to_owned(),
        limit: PAGE_OBJECTS,
    };
    let load = async {
        match viewer.objects(request).await {
            Err(BackendError::NotFound(_)) => Ok(None),
            listed => listed.map(Some),
        }
    };
    let notices = Notices::default();
    let page = notices.load("the objects", load).await;
    if page == Some(None) {
        let detail = format!("Bucket “{name}” does not exist.");
        return render::message(&viewer, StatusCode::NOT_FOUND, "Bucket not found", &detail);
    }
    let directory = &prefix[..prefix.rfind('/').map_or(0, |slash| slash + 1)];
    let mut end = 0;
    let ancestry = directory.split_inclusive('/').map(|part| {
        end += part.len();
        (part, &directory[..end])
    });
    let context = values! {
        name, prefix, after, notices, page,
        ancestry => ancestry.collect::<Vec<_>>(),
        directory_length => directory.chars().count(),
        command => Command::new("object ls").arg(format!("s3://{name}/{prefix}")),
    };
    render::page(&viewer, "bucket.html", context)
}
