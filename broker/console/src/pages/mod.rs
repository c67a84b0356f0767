//! The console's pages. Each module has the routes and handlers of one section.

mod brokers;
mod buckets;
mod coordinators;
mod forms;
mod groups;
mod mirrors;
mod overview;
mod payload;
mod records;
mod schemas;
mod security;
mod topics;
mod transactions;
mod tree;

use std::sync::Arc;

use axum::Router;
use axum::response::Response;
use http::StatusCode;
use logd_client_core::{Operation, ResourceKind};
use logd_proto::rpc::admin::HealthResponse;

use crate::{Fetched, Viewer, render};

pub(crate) fn routes() -> Router {
    let rates = Arc::new(topics::TopicRates::default());
    Router::new()
        .merge(records::routes())
        .merge(schemas::routes())
        .merge(groups::routes())
        .merge(transactions::routes())
        .merge(security::routes())
        .merge(tree::routes())
        .merge(buckets::routes())
        .merge(mirrors::routes())
        .merge(overview::routes(Arc::clone(&rates)))
        .merge(brokers::routes())
        .merge(topics::routes(rates))
        .fallback(not_found)
}

/// Live pages check this first, because every denied request would add a line to the audit log.
fn may_describe_cluster(viewer: &Viewer) -> bool {
    viewer.permits(Operation::Describe, ResourceKind::Cluster, "kafka-cluster")
}

/// The cluster's health if this broker knows of no controller. Its metadata then names leaders that may be gone.
async fn health_without_controller(viewer: &Viewer) -> Option<Fetched<HealthResponse>> {
    if !may_describe_cluster(viewer) {
        return None;
    }
    let health = viewer.health().await.ok();
    health.filter(|health| health.metadata_leaderless)
}

async fn not_found(viewer: Viewer) -> Response {
    let detail = "The console has no page at this address.";
    render::message(&viewer, StatusCode::NOT_FOUND, "Page not found", detail)
}
