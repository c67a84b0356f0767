//! A topic's records: the list with its live tail, single records, and the form that produces one.

mod decoding;
mod encoding;
mod filter;
mod key_versions;
mod list;
mod merge;
mod placement;
mod produce;
mod query;
mod scan;
mod single;
mod topic;

use axum::Router;
use axum::routing::get;

pub(super) use scan::reader_permit;
pub(super) use topic::describe as describe_topic;

pub(super) fn routes() -> Router {
    Router::new()
        .route("/topics/{name}/records", get(list::page))
        .route("/topics/{name}/records/tail", get(list::tail))
        .route(
            "/topics/{name}/records/{partition}/{offset}",
            get(single::page),
        )
        .route(
            "/topics/{name}/records/{partition}/{offset}/{part}",
            get(single::download),
        )
        .route(
            "/topics/{name}/produce",
            get(produce::form).post(produce::submit),
        )
}
