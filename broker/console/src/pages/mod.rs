//! The console's pages. Each module has the routes and handlers of one section.

use axum::Router;
use axum::response::Response;
use http::StatusCode;

use crate::{Viewer, render};

pub(crate) fn routes() -> Router {
    Router::new().fallback(not_found)
}

async fn not_found(viewer: Viewer) -> Response {
    let detail = "The console has no page at this address.";
    render::message(&viewer, StatusCode::NOT_FOUND, "Page not found", detail)
}
