//! The overview, and the two small resources that live pages poll.

mod findings;

use logd_proto::topic_names::is_internal_topic;
use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, StatusCode};

use super::brokers::{self, BrokerRow};
use super::topics::TopicRates;
use super::{groups, may_describe_cluster};
use crate::Viewer;
use crate::access::POLL_HEADER;
use crate::format::Command;
use crate::listing::ListQuery;
use crate::render::{self, Notices, values};

/// The length of the lists of topics and groups.
const TOP_ROWS: usize = 5;

/// How long the first paint waits for the lag. With many groups, the first update brings it instead.
const FIRST_LAG_WAIT: Duration = Duration::from_millis(25);

/// Seconds between updates of the page.
const UPDATE_SECONDS_MIN: u32 = 5;
const UPDATE_SECONDS_MAX: u32 = 30;

/// An update looks at every partition, so a large cluster's overview is updated less often. `/status` still reports a dead
/// broker every second, and the page is then updated at once.
fn update_seconds(partitions: u32) -> u32 {
    (partitions / 64).clamp(UPDATE_SECONDS_MIN, UPDATE_SECONDS_MAX)
}

pub(super) fn routes(rates: Arc<TopicRates>) -> Router {
    Router::new()
        .route("/", get(overview))
        .route("/status", get(status))
        .route("/history", get(history))
        .with_state(rates)
}

async fn overview(
    viewer: Viewer,
    State(rates): State<Arc<TopicRates>>,
    headers: HeaderMap,
) -> Response {
    let notices = Notices::default();
    let command = Command::new("cluster health");
    let lagging = async {
        let lagging = groups::lagging(&viewer, &notices, TOP_ROWS);
        match headers.contains_key(POLL_HEADER) {
            true => (lagging.await, false),
            false => match tokio::time::timeout(FIRST_LAG_WAIT, lagging).await {
                Ok(lagging) => (lagging, false),
                Err(_) => (None, true),
            },
        }
    };
    if !may_describe_cluster(&viewer) {
        notices
            .denied("The cluster's health and load need the Describe permission on the cluster.");
        let (lagging, lag_pending) = lagging.await;
        let context = values! {
            notices, command, lagging, lag_pending,
            update_seconds => UPDATE_SECONDS_MIN,
        };
        return render::page(&viewer, "overview.html", context);
    }
    let (health, (cluster, brokers), (lagging, lag_pending)) = tokio::join!(
        findings::load(&viewer, &notices),
        brokers::load(&viewer, &notices),
        lagging,
    );
    let rates = rates.current(&viewer);
    let busiest = rates.as_ref().map(|rates| {
        let mut topics: Vec<_> = rates.iter().collect();
        topics.retain(|(name, rate)| **rate > 0 && !is_internal_topic(name));
        topics.sort_by_key(|(name, rate)| (Reverse(**rate), *name));
        topics.truncate(TOP_ROWS);
        topics
    });
    let is_steady = busiest.is_some() && health.as_ref().is_some_and(|health| health.healthy);
    let steady = cluster.as_ref().filter(|_| is_steady);
    let update_seconds = steady.map_or(UPDATE_SECONDS_MIN, |c| update_seconds(c.partitions));
    let context = values! {
        notices, command, health, cluster, lagging, lag_pending, busiest, update_seconds,
        permitted => true,
        totals => brokers::Totals::of(&brokers),
        brokers => most_notable(&brokers),
    };
    render::page(&viewer, "overview.html", context)
}

/// In a large cluster, the dead and the busiest brokers.
fn most_notable(brokers: &[BrokerRow]) -> Vec<&BrokerRow> {
    const SHOWN_MAX: usize = 10;
    let mut shown: Vec<_> = brokers.iter().collect();
    shown.sort_by_key(|broker| (broker.alive, Reverse(broker.bytes_in())));
    shown.truncate(SHOWN_MAX);
    shown.sort_by_key(|broker| broker.id);
    shown
}

/// One sentence about dead brokers, or nothing. It is answered from memory, because every open tab asks once a second.
async fn status(viewer: Viewer) -> String {
    if !may_describe_cluster(&viewer) {
        return String::new();
    }
    let load = viewer.load().await;
    let brokers = load.iter().flat_map(|load| &load.brokers);
    let dead: Vec<i32> = brokers.filter(|b| !b.alive).map(|b| b.node_id).collect();
    findings::dead_brokers(&dead)
}

/// The charts' samples that are newer than the parameter `after`.
async fn history(viewer: Viewer, query: ListQuery) -> Response {
    let mut samples = match viewer.history() {
        Ok(samples) => samples,
        Err(error) => return (StatusCode::FORBIDDEN, error.to_string()).into_response(),
    };
    let after = query.get("after").and_then(|time| time.parse().ok());
    samples.retain(|sample| Some(sample.time) > after);
    match serde_json::to_string(&samples) {
        Ok(json) => ([(CONTENT_TYPE, "application/json")], json).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}
