//! A rejected form is shown again with its input and the broker's reason.

use axum::response::Response;
use http::StatusCode;
use logd_client_core::error::AdminError;

use super::topics::is_unknown_topic;
use crate::Viewer;
use crate::render::{self, SourceError};

#[derive(Debug)]
pub(super) struct FormError {
    pub status: StatusCode,
    pub message: String,
}

impl FormError {
    pub fn invalid(message: String) -> FormError {
        let status = StatusCode::BAD_REQUEST;
        FormError { status, message }
    }

    /// The change would end the viewer's own administration of the cluster.
    pub fn lockout(why: &str) -> FormError {
        let message = format!("{why} Ask another administrator, so that the cluster keeps one.");
        FormError {
            status: StatusCode::CONFLICT,
            message,
        }
    }
}

impl From<AdminError> for FormError {
    fn from(error: AdminError) -> FormError {
        let (status, message) = if error.is_denied() {
            let message = format!("You do not have permission to do this: {error}");
            (StatusCode::FORBIDDEN, message)
        } else if error.is_retriable() && !is_unknown_topic(&error) {
            let message =
                format!("The change was not confirmed, but may still take effect: {error}");
            (StatusCode::SERVICE_UNAVAILABLE, message)
        } else {
            let message = format!("The broker rejected this: {error}");
            (StatusCode::BAD_REQUEST, message)
        };
        FormError { status, message }
    }
}

pub(super) fn form_page(
    viewer: &Viewer,
    template: &str,
    error: Option<FormError>,
    context: minijinja::Value,
) -> Response {
    let status = error.as_ref().map_or(StatusCode::OK, |error| error.status);
    let context = minijinja::context! { error => error.map(|error| error.message), ..context };
    render::page_with_status(viewer, status, template, context)
}
