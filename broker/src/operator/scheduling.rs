//! Runs the operators' calls that describe the cluster in a request pool, because their cost grows with it.
//!
//! They arrive on the port that also carries heartbeats and votes.

use axum::body::Body;
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use futures_util::FutureExt;
use hyper::body::{Body as HttpBody, Bytes, Frame};
use logd_network::{RequestPool, RequestQueue};
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tonic::Status;
use tonic::service::Routes;

/// Each has a queue, for the methods whose names begin with it and with no earlier one. Other brokers call `DescribeBroker` for
/// their health checks, so it must not wait behind a burst of other descriptions.
const QUEUED_PREFIXES: [&str; 7] = [
    "DescribeBroker",
    "Describe",
    "List",
    "Count",
    "Plan",
    "Health",
    "Status",
];

/// Brokers call it to form a cluster, and its cost does not grow.
const DISCOVERY_METHOD: &str = "DescribeSearch";

type Queues = Arc<[(&'static str, RequestQueue)]>;

/// Services that are added to the result are not affected.
pub fn with_request_pool(routes: Routes) -> Routes {
    let pool = RequestPool::new(1);
    let queues: Queues = Arc::new(QUEUED_PREFIXES.map(|prefix| (prefix, pool.queue())));
    let layer = from_fn_with_state(queues, schedule);
    Routes::from(routes.into_axum_router().layer(layer))
}

fn queue_of(queues: &Queues, path: &str) -> Option<RequestQueue> {
    let (_, method) = path.rsplit_once('/')?;
    let (_, queue) = queues.iter().find(|entry| method.starts_with(entry.0))?;
    (method != DISCOVERY_METHOD).then(|| queue.clone())
}

async fn schedule(State(queues): State<Queues>, request: Request, next: Next) -> Response {
    let queue = queue_of(&queues, request.uri().path());
    let Some(queue) = queue else {
        return next.run(request).await;
    };
    let work = async move {
        let (parts, mut rest) = next.run(request).await.into_parts();
        let first = poll_fn(|cx| Pin::new(&mut rest).poll_frame(cx)).await;
        Response::from_parts(parts, Body::new(EncodedBody { first, rest }))
    };
    match queue.run(work.boxed()).await {
        Ok(response) => response,
        Err(error) => Status::internal(error.to_string()).into_http(),
    }
}

/// A body whose first frame has been taken in the pool. tonic encodes the message only when that frame is polled.
struct EncodedBody {
    first: Option<Result<Frame<Bytes>, axum::Error>>,
    rest: Body,
}

impl HttpBody for EncodedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        match self.first.take() {
            Some(frame) => Poll::Ready(Some(frame)),
            None => Pin::new(&mut self.rest).poll_frame(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.first.is_none() && self.rest.is_end_stream()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::Router;
    use axum::body::to_bytes;
    use axum::routing::post;
    use std::convert::Infallible;
    use tower::ServiceExt;

    /// The body names the thread that polls it.
    async fn respond() -> Body {
        Body::from_stream(futures_util::stream::once(async {
            let thread = std::thread::current();
            Ok::<_, Infallible>(thread.name().unwrap_or_default().to_owned())
        }))
    }

    #[tokio::test]
    async fn descriptions_are_encoded_outside_the_runtime() {
        let router: Router = Router::new().route("/{*path}", post(respond));
        let router = with_request_pool(Routes::from(router)).into_axum_router();
        for (method, is_queued) in [
            ("ListPartitions", true),
            ("DescribeCluster", true),
            ("DescribeSearch", false),
            ("Drain", false),
        ] {
            let request = axum::http::Request::post(format!("/logd.admin.v1.Admin/{method}"));
            let request = request.body(Body::empty()).unwrap();
            let response = router.clone().oneshot(request).await.unwrap();
            let thread = to_bytes(response.into_body(), 1 << 10).await.unwrap();
            assert_eq!(thread == "logd-requests", is_queued, "{method}");
        }
    }
}
