//! Transactional ids, and the partitions of an open transaction.

use axum::Router;
use axum::response::Response;
use axum::routing::get;
use http::StatusCode;
use logd_client_core::{ErrorCode, Operation, ResourceKind};
use logd_client_tools::inspect::survey;
use serde::Serialize;

use super::coordinators;
use crate::Viewer;
use crate::format::Command;
use crate::listing::{Column, ListQuery};
use crate::render::{self, Notices, SOURCE_TIMEOUT, values};

pub(super) fn routes() -> Router {
    let handler = async |viewer: Viewer, query: ListQuery| match query.get("id") {
        Some(id) => detail(&viewer, id, &query).await,
        None => list(&viewer, &query).await,
    };
    Router::new().route("/transactions", get(handler))
}

#[derive(Debug, Serialize)]
struct TransactionRow {
    id: String,
    state: String,
    producer_id: i64,
    open_since: Option<i64>,
    open_ms: Option<i64>,
}

const COLUMNS: &[Column<TransactionRow>] = &[
    ("-open", |row| row.open_ms.into()),
    ("id", |row| row.id.as_str().into()),
    ("state", |row| row.state.as_str().into()),
    ("producer", |row| row.producer_id.into()),
];

const PARTITION_COLUMNS: &[Column<(String, i32)>] = &[
    ("topic", |row| row.0.as_str().into()),
    ("partition", |row| row.1.into()),
];

fn age(since: i64) -> i64 {
    (jiff::Timestamp::now().as_millisecond() - since).max(0)
}

async fn list(viewer: &Viewer, query: &ListQuery) -> Response {
    let (admin, notices) = (viewer.client().admin(), Notices::default());
    if !viewer.permits(Operation::Describe, ResourceKind::TransactionalId, "*") {
        notices.denied("You see only the transactional ids that you have permission to describe.");
    }
    let (mut rows, mut is_complete) = (Vec::new(), false);
    if let Some(topics) = notices.load("the transactions", admin.list_topics()).await {
        let found = survey::transactions(&admin, SOURCE_TIMEOUT).await;
        is_complete = coordinators::check(
            &notices,
            "transactions",
            &found.failures,
            &topics,
            "__transaction_state",
        );
        rows.extend(found.items.into_iter().map(|listing| TransactionRow {
            id: listing.id,
            state: listing.state,
            producer_id: listing.producer_id,
            open_since: listing.start_time_ms,
            open_ms: listing.start_time_ms.map(age),
        }));
    }
    rows.sort_by(|a, b| a.id.cmp(&b.id));
    let list = query.list(rows, |row| format!("{} {}", row.id, row.state), COLUMNS);
    let command = Command::new("txn list");
    render::page(
        viewer,
        "transactions.html",
        values! { notices, list, is_complete, command },
    )
}

async fn detail(viewer: &Viewer, id: &str, query: &ListQuery) -> Response {
    let (admin, notices) = (viewer.client().admin(), Notices::default());
    let describe = async {
        match admin.describe_transaction(id).await {
            Err(error) if error.kafka_code() == Some(ErrorCode::TransactionalIdNotFound) => {
                Ok(None)
            }
            described => described.map(Some),
        }
    };
    let command = Command::new("txn describe").arg(id);
    let context = match notices.load("the transaction", describe).await {
        None => values! { id, notices, command },
        Some(None) => {
            let detail = format!("Transactional id “{id}” does not exist.");
            return render::message(
                viewer,
                StatusCode::NOT_FOUND,
                "Transaction not found",
                &detail,
            );
        }
        Some(Some(found)) => values! {
            id, notices, command,
            state => found.state,
            producer_id => found.producer_id,
            producer_epoch => found.producer_epoch,
            timeout_ms => u64::try_from(found.timeout.as_millis()).ok(),
            open_since => found.start_time_ms,
            open_ms => found.start_time_ms.map(age),
            abort => Command::new("txn abort").arg(id),
            list => query.list(found.partitions, |row| row.0.clone(), PARTITION_COLUMNS),
        },
    };
    render::page(viewer, "transaction.html", context)
}
