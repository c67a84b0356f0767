//! Consumer groups: their list, one group's partitions and members, and resetting offsets.

mod detail;
mod lag;
mod list;
mod reset;

use axum::Router;
use axum::response::Response;
use axum::routing::get;

use crate::Viewer;
use crate::listing::ListQuery;
pub(super) use list::lagging;

pub(super) fn routes() -> Router {
    Router::new()
        .route("/groups", get(list_or_detail))
        .route("/groups/reset", get(reset::preview).post(reset::submit))
}

async fn list_or_detail(viewer: Viewer, query: ListQuery) -> Response {
    match query.get("id") {
        Some(id) => detail::page(&viewer, id, &query).await,
        None => list::page(&viewer, &query).await,
    }
}
