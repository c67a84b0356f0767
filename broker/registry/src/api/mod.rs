//! Confluent's REST API, for callers that are authenticated. Each handler authorizes its request.

mod admin;
mod cache;
mod context;
mod listings;
mod parsing;
mod reads;
mod registration;
mod route;
mod search;

pub use context::{LISTENER, RegistryApi, RequestContext};
pub use route::{Query, Route};

use crate::definition::object;
use crate::error::{ErrorCode, Result};
use crate::limits::{ADOPTION_TIMEOUT, REQUEST_TIMEOUT};
use bytes::Bytes;
use listings::ListedItem;
use tokio::time::timeout;

pub async fn handle(context: RequestContext, route: Route, body: Bytes) -> Result<Bytes> {
    match &route {
        Route::Schema(index) if !context.query.flag("fetchMaxId") => {
            reads::schema(&context, index).await
        }
        _ => Box::pin(handle_in_turn(context, route, body)).await,
    }
}

/// The HTTP status and the body.
pub fn to_response(result: Result<Bytes>) -> (u16, Bytes) {
    match result {
        Ok(body) => (200, body),
        Err(error) => {
            let json = object(vec![
                ("error_code", error.code.into()),
                ("message", error.message.as_str().into()),
            ]);
            (error.status(), context::json_body(&json))
        }
    }
}

async fn handle_in_turn(context: RequestContext, route: Route, body: Bytes) -> Result<Bytes> {
    let limit = if route == Route::Adopt {
        ADOPTION_TIMEOUT
    } else {
        REQUEST_TIMEOUT
    };
    // Consumers read versions for their references, and must not wait behind the checks of schemas.
    let turns = match body.is_empty() && route != Route::Schemas {
        true => &context.api.small_requests,
        false => &context.api.large_requests,
    };
    let turn = timeout(REQUEST_TIMEOUT, turns.clone().acquire_owned()).await;
    let turn =
        turn.map_err(|_| ErrorCode::Unavailable.with("Too many requests are waiting; try again."))?;
    // In a task, so that a change reaches the audit log even if its client disconnects.
    let task = tokio::spawn(async move {
        let _turn = turn;
        timeout(limit, Box::pin(dispatch(&context, &route, &body)))
            .await
            .unwrap_or_else(|_| {
                let error = ErrorCode::Timeout.with(format!(
                    "The request took more than {limit:?}; a change may have taken effect."
                ));
                if route.is_change() {
                    context.audit(&format!("{route:?}"), Some(&error));
                }
                Err(error)
            })
    });
    task.await
        .unwrap_or_else(|error| Err(ErrorCode::Store.with(format!("The request failed: {error}"))))
}

async fn dispatch(context: &RequestContext, route: &Route, body: &[u8]) -> Result<Bytes> {
    match route {
        Route::Constant(json) => Ok(Bytes::from_static(json.as_bytes())),
        // `handle` serves the others without a turn.
        Route::Schema(index) => reads::schema_with_max_id(context, index).await,
        Route::SchemaText(index) => reads::text_of(&reads::schema(context, index).await?),
        Route::Version(subject, version) => reads::version(context, subject, *version).await,
        Route::VersionText(subject, version) => {
            reads::text_of(&reads::version(context, subject, *version).await?)
        }
        Route::LatestWithMetadata(subject) => reads::latest_with_metadata(context, subject).await,
        Route::SubjectsOfSchema(index) => {
            listings::uses_of_schema(context, index, ListedItem::Subject).await
        }
        Route::VersionsOfSchema(index) => {
            listings::uses_of_schema(context, index, ListedItem::SubjectAndVersion).await
        }
        Route::Schemas => listings::schemas(context).await,
        Route::Subjects => listings::subjects(context).await,
        Route::Versions(subject) => listings::versions(context, subject).await,
        Route::ReferencedBy(subject, version) => {
            listings::referenced_by(context, subject, *version).await
        }
        Route::Lookup(subject) => registration::look_up(context, subject, body).await,
        Route::Register(subject) => registration::register(context, subject, body).await,
        Route::CheckCompatibility(subject, version) => {
            registration::check(context, subject, *version, body).await
        }
        Route::Delete(subject, version) => admin::delete(context, subject, *version).await,
        Route::GetSettings(kind, subject) => {
            admin::get_settings(context, *kind, subject.as_deref()).await
        }
        Route::SetSettings(kind, subject) => {
            admin::alter_settings(context, *kind, subject.as_deref(), Some(body)).await
        }
        Route::DeleteSettings(kind, subject) => {
            admin::alter_settings(context, *kind, subject.as_deref(), None).await
        }
        Route::ClusterId => Ok(reads::cluster_id(context)),
        Route::Status => admin::status(context).await,
        Route::Adopt => admin::adopt(context).await,
    }
}
