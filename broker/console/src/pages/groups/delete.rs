//! Deleting a group. Its id stays in the query string, because a form field would change its line breaks.

use axum::response::Response;
use http::StatusCode;
use logd_client_core::ErrorCode;

use crate::Viewer;
use crate::format::Command;
use crate::listing::ListQuery;
use crate::pages::forms::{FormError, form_page};
use crate::render::{self, values};

fn page(viewer: &Viewer, id: &str, error: Option<FormError>) -> Response {
    let command = Command::new("group delete").arg(id);
    form_page(viewer, "group_delete.html", error, values! { id, command })
}

pub(super) async fn form(viewer: Viewer, query: ListQuery) -> Response {
    match query.get("id") {
        Some(id) => page(&viewer, id, None),
        None => render::redirect(&viewer, "/groups"),
    }
}

pub(super) async fn submit(viewer: Viewer, query: ListQuery) -> Response {
    let Some(id) = query.get("id") else {
        return render::redirect(&viewer, "/groups");
    };
    let error = match viewer.client().admin().delete_group(id).await {
        Ok(()) => return render::redirect(&viewer, "/groups?done=deleted"),
        Err(error) if error.kafka_code() == Some(ErrorCode::NonEmptyGroup) => FormError::new(
            StatusCode::CONFLICT,
            "The group has members, and was not deleted. Stop its consumers first.",
        ),
        Err(error) => error.into(),
    };
    page(&viewer, id, Some(error))
}
