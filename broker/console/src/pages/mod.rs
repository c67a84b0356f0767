//! The console's pages. Each module has the routes and handlers of one section.

mod buckets;
mod coordinators;
mod groups;
mod payload;
mod records;
mod security;
mod transactions;
mod tree;

use axum::Router;
use axum::response::Response;
use http::StatusCode;

use crate::{Viewer, render};

pub(crate) fn routes() -> Router {
    Router::new()
        .merge(records::routes())
        .merge(groups::routes())
        .merge(transactions::routes())
        .merge(security::routes())
        .merge(tree::routes())
        .merge(buckets::routes())
        .fallback(not_found)
}

async fn not_found(viewer: Viewer) -> Response {
    let detail = "The console has no page at this address.";
    render::message(&viewer, StatusCode::NOT_FOUND, "Page not found", detail)
}
