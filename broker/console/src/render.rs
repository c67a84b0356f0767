//! Turns a template and its context into a response.

mod environment;
mod notices;

use axum::response::{Html, IntoResponse, Redirect, Response};
use http::StatusCode;
use minijinja::value::Serde;
use minijinja::{Value, context};
use serde::Serialize;

use crate::LoginForm;
use crate::Viewer;
use environment::ENVIRONMENT;
pub(crate) use notices::{Notices, SOURCE_TIMEOUT, SourceError};

/// A context for [`page`] from serializable values: `values! { notices, name => &topic.name }`.
macro_rules! values {
    ($($key:ident $(=> $value:expr)?),* $(,)?) => {
        minijinja::context! { $($key => $crate::render::values!(@one $key $($value)?)),* }
    };
    (@one $key:ident) => { minijinja::value::Serde(&$key) };
    (@one $key:ident $value:expr) => { minijinja::value::Serde(&$value) };
}
pub(crate) use values;

/// A page whose template extends `base.html`.
pub(crate) fn page(viewer: &Viewer, template: &str, context: impl Serialize) -> Response {
    page_with_status(viewer, StatusCode::OK, template, context)
}

/// Like [`page`], for example to show a form again with an error. Only a successful page updates itself.
pub(crate) fn page_with_status(
    viewer: &Viewer,
    status: StatusCode,
    template: &str,
    context: impl Serialize,
) -> Response {
    let features = viewer.features();
    let optional_sections = [
        ("schemas", viewer.local_registry().is_some()),
        ("tree", features.tree),
        ("locks", features.tree),
        ("buckets", features.buckets),
        ("mirrors", features.mirrors),
    ];
    let disabled = optional_sections.iter().filter(|(_, enabled)| !enabled);
    let context = context! {
        root => viewer.base(),
        csrf_token => viewer.csrf_token(),
        viewer => values! {
            principal => viewer.principal(),
            node_id => viewer.node_id(),
            signed_in => viewer.has_session(),
        },
        disabled_sections => disabled.map(|(name, _)| *name).collect::<Vec<_>>(),
        reloadable => status.is_success(),
        ..Serde(context)
    };
    respond(status, template, context)
}

/// A page with only a message, such as that a topic does not exist.
pub(crate) fn message(viewer: &Viewer, status: StatusCode, title: &str, detail: &str) -> Response {
    page_with_status(viewer, status, "message.html", values! { title, detail })
}

/// Sends the browser to a path below the console's root, such as `/topics`, after a successful form.
pub(crate) fn redirect(viewer: &Viewer, path: &str) -> Response {
    Redirect::to(&format!("{}{path}", viewer.base())).into_response()
}

pub(crate) fn login_page(base: &str, form: &LoginForm) -> Response {
    let context = context! { root => base, ..Serde(form) };
    respond(StatusCode::OK, "login.html", context)
}

/// An error for a request that has no viewer.
pub(crate) fn error_page(base: &str, status: StatusCode, message: &str) -> Response {
    let title = status.canonical_reason().unwrap_or("Error");
    let context = values! { root => base, title, detail => message };
    respond(status, "error.html", context)
}

fn respond(status: StatusCode, template: &str, context: Value) -> Response {
    let found = ENVIRONMENT.get_template(template);
    match found.and_then(|template| template.render(context)) {
        Ok(html) => (status, Html(html)).into_response(),
        Err(error) => {
            tracing::error!(
                template,
                error = format!("{error:#}"),
                "cannot render a console page"
            );
            let text = format!("The console cannot show this page. This is a bug in logd: {error}");
            (StatusCode::INTERNAL_SERVER_ERROR, text).into_response()
        }
    }
}
