//! A rejected form is shown again with its input, and with the reason at the field that it concerns.

use axum::response::Response;
use http::StatusCode;
use logd_client_core::ErrorCode;
use logd_client_core::error::AdminError;

use crate::Viewer;
use crate::render::{self, SourceError};

#[derive(Debug)]
pub(super) struct FormError {
    /// A server error says that the change may have taken effect, so that the same submission does not run again.
    pub status: StatusCode,
    pub message: String,
    /// The name of the field to correct.
    pub field: Option<&'static str>,
}

impl FormError {
    pub fn new(status: StatusCode, message: impl Into<String>) -> FormError {
        FormError {
            status,
            message: message.into(),
            field: None,
        }
    }

    pub fn invalid(field: &'static str, message: impl Into<String>) -> FormError {
        FormError::new(StatusCode::BAD_REQUEST, message).at(field)
    }

    pub fn at(self, field: &'static str) -> FormError {
        let field = Some(field);
        FormError { field, ..self }
    }

    /// The broker's refusal, at the field that `fields` has for its code.
    pub fn from_broker(error: AdminError, fields: &[(ErrorCode, &'static str)]) -> FormError {
        let code = error.kafka_code();
        let field = fields.iter().find(|(known, _)| Some(*known) == code);
        FormError {
            field: field.map(|(_, field)| *field),
            ..FormError::from(error)
        }
    }

    /// The change would end the viewer's own administration of the cluster.
    pub fn lockout(why: &str) -> FormError {
        let message = format!("{why} Ask another administrator, so that the cluster keeps one.");
        FormError::new(StatusCode::CONFLICT, message)
    }
}

pub(super) fn is_unknown_topic(error: &AdminError) -> bool {
    use ErrorCode::{InvalidTopic, UnknownTopicOrPartition};
    matches!(
        error.kafka_code(),
        Some(UnknownTopicOrPartition | InvalidTopic)
    )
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
        FormError::new(status, message)
    }
}

/// The macros of the fields find the error in `rejection`.
pub(super) fn form_page(
    viewer: &Viewer,
    template: &str,
    error: Option<FormError>,
    context: minijinja::Value,
) -> Response {
    let Some(FormError {
        status,
        message,
        field,
    }) = error
    else {
        return render::page(viewer, template, context);
    };
    let rejection = minijinja::context! { field, message => message.as_str() };
    let context = minijinja::context! { error => message, rejection, ..context };
    render::page_with_status(viewer, status, template, context)
}
