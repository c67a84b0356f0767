//! Consumer groups: their list, one group's partitions and members, resetting offsets, and deleting a group.

mod delete;
mod detail;
mod lag;
mod list;
mod queue;
mod reset;

use axum::Router;
use axum::extract::Path;
use axum::response::Response;
use axum::routing::get;

use super::records::describe_topic;
use crate::Viewer;
use crate::listing::ListQuery;
pub(super) use list::lagging;

pub(super) fn routes() -> Router {
    Router::new()
        .route("/groups", get(list_or_detail))
        .route("/groups/reset", get(reset::preview).post(reset::submit))
        .route("/groups/delete", get(delete::form).post(delete::submit))
        .route("/topics/{name}/consumers", get(of_topic))
}

async fn of_topic(viewer: Viewer, Path(name): Path<String>, query: ListQuery) -> Response {
    match describe_topic(&viewer, &name).await {
        Ok(_) => list::page(&viewer, Some(&name), &query).await,
        Err(response) => *response,
    }
}

async fn list_or_detail(viewer: Viewer, query: ListQuery) -> Response {
    match query.get("id") {
        Some(id) => detail::page(&viewer, id, &query).await,
        None => list::page(&viewer, None, &query).await,
    }
}
