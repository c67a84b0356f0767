//! The admin port: health for probes, metrics for Prometheus, a status for people.
//!
//! Promise: it opens before recovery starts and answers from memory, so a probe never waits for a disk.
//! `/livez` is about this process, `/readyz` about this node; neither asks the cluster.
//! Not here: the console, which is mounted on this port once the broker serves.

mod guard;
mod health;
mod port;
mod stop_intent;

pub use guard::{Guard, read_token};
pub use health::{Health, Phase};

use crate::tls::Certificates;
use axum::extract::{RawQuery, Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::from_fn_with_state;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Router};
use guard::Audience;
use logd_network::http::{Client, HttpListener, MountPoint};
use logd_network::{RequestPool, RequestQueue};
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// How long answers may take to be read when the broker stops.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// A bound admin socket.
#[derive(Debug)]
pub struct AdminListener {
    listener: HttpListener,
    guard: Guard,
    certificates: Option<Certificates>,
    mount_point: MountPoint,
}

impl AdminListener {
    /// # Errors
    /// If the address is taken or not ours.
    pub async fn bind(address: SocketAddr) -> io::Result<Self> {
        Ok(Self {
            listener: HttpListener::bind(address).await?,
            guard: Guard::default(),
            certificates: None,
            mount_point: MountPoint::default(),
        })
    }

    /// `certificates`: speaks HTTPS with them.
    #[must_use]
    pub fn secured(self, guard: Guard, certificates: Option<Certificates>) -> Self {
        Self {
            guard,
            certificates,
            ..self
        }
    }

    pub fn address(&self) -> SocketAddr {
        self.listener.address()
    }

    pub fn mount_point(&self) -> MountPoint {
        self.mount_point.clone()
    }

    /// Answers until `stop` resolves.
    pub async fn serve(self, health: Health, stop: impl Future<Output = ()>) {
        let server = self.listener.serve(Arc::new(port::AdminSite {
            router: router(health, self.guard, self.mount_point.clone()),
            certificates: self.certificates,
            mount_point: self.mount_point,
        }));
        stop.await;
        server.drain(DRAIN_TIMEOUT).await;
    }
}

fn router(health: Health, guard: Guard, mount_point: MountPoint) -> Router {
    let scrapes = RequestPool::new(1).queue();
    let scrape = move |State(health): State<Health>| metrics(health, scrapes.clone());
    let guarded = Router::new()
        .route("/metrics", get(scrape))
        .route("/v1/status", get(status))
        .route_layer(from_fn_with_state(guard.clone(), guard::check));
    let mounted = move |State(health): State<Health>,
                        Extension(client): Extension<Client>,
                        request: Request| async move {
        let (path, headers) = (request.uri().path(), request.headers());
        let Some(site) = mount_point.site().filter(|site| site.owns(path, headers)) else {
            let wants_console =
                mount_point.site().is_none() && path.split('/').any(|part| part == "console");
            return unknown(
                path,
                if wants_console {
                    console_hint(&health)
                } else {
                    ""
                },
            );
        };
        match guard.refusal(headers, Audience::Browsers) {
            Some(refusal) => refusal,
            None => site.respond(request, &client).await,
        }
    };
    Router::new()
        .route("/livez", get(|| async { "alive\n" }))
        .route("/startupz", get(started))
        .route("/readyz", get(ready))
        .route(
            "/stopz",
            get(stop_intent::read)
                .put(stop_intent::write)
                .with_state(stop_intent::StopIntent::default()),
        )
        .merge(guarded)
        .fallback(mounted)
        .with_state(health)
}

fn probe(good: bool, health: &Health) -> Response {
    let code = if good {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    };
    (code, format!("{}\n", health.phase())).into_response()
}

async fn started(State(health): State<Health>) -> Response {
    probe(
        matches!(
            health.phase(),
            Phase::Ready | Phase::Draining | Phase::Decommissioned
        ),
        &health,
    )
}

async fn ready(State(health): State<Health>, RawQuery(query): RawQuery) -> Response {
    // A pod that is not ready uses up the disruption budget, and stops rolling updates.
    if health.phase() == Phase::Decommissioned {
        return probe(true, &health);
    }
    if health.has_stale_metadata() {
        return (StatusCode::SERVICE_UNAVAILABLE, "stale metadata\n").into_response();
    }
    let is_ready = health.phase() == Phase::Ready;
    let mut parameters = query.iter().flat_map(|query| query.split('&'));
    let wants_isr = parameters.any(|parameter| parameter.split('=').next() == Some("in_sync"));
    match health.lagging_partitions() {
        lagging if is_ready && wants_isr && lagging != Some(0) => {
            let count =
                lagging.map_or(String::new(), |count| format!(", partitions left: {count}"));
            (
                StatusCode::SERVICE_UNAVAILABLE,
                format!("catching up{count}\n"),
            )
                .into_response()
        }
        _ => probe(is_ready, &health),
    }
}

/// A scrape looks at every partition, so it runs in a request pool.
async fn metrics(health: Health, scrapes: RequestQueue) -> Response {
    let rendering = Box::pin(async move {
        crate::metrics::set_ready(health.phase() == Phase::Ready);
        crate::metrics::render()
    });
    match scrapes.run::<String>(rendering).await {
        Ok(page) => ([(header::CONTENT_TYPE, "text/plain; version=0.0.4")], page).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")).into_response(),
    }
}

async fn status(State(health): State<Health>) -> Response {
    let phase = health.phase();
    let body = serde_json::json!({
        "version": env!("CARGO_PKG_VERSION"),
        "phase": phase.name(),
        "detail": phase.to_string(),
        "uptime_seconds": health.uptime().as_secs(),
    });
    (
        [(header::CONTENT_TYPE, "application/json")],
        body.to_string(),
    )
        .into_response()
}

fn console_hint(health: &Health) -> &'static str {
    match health.phase() {
        _ if !cfg!(feature = "console") => ": this build lacks the cargo feature console",
        Phase::Decommissioned => ": this broker was decommissioned",
        Phase::Ready | Phase::Draining => {
            ": the console is off; set console.enable = true (LOGD_CONSOLE__ENABLE=true) and restart the broker"
        }
        _ => {
            ": the broker is still starting; console.enable decides whether it will serve the console"
        }
    }
}

fn unknown(path: &str, hint: &str) -> Response {
    let body = serde_json::json!({ "error": format!("there is no {path}{hint}"), "paths": ["/livez", "/readyz", "/startupz", "/metrics", "/v1/status"] });
    (
        StatusCode::NOT_FOUND,
        [(header::CONTENT_TYPE, "application/json")],
        body.to_string(),
    )
        .into_response()
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;

    async fn ask(address: SocketAddr, path: &str) -> String {
        let mut socket = TcpStream::connect(address).await.unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
        socket.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        socket.read_to_string(&mut answer).await.unwrap();
        answer
    }

    #[tokio::test]
    async fn probes_follow_the_phase_and_the_door_is_open_from_the_start() {
        let listener = AdminListener::bind("127.0.0.1:0".parse().unwrap())
            .await
            .unwrap();
        let (address, health) = (listener.address(), Health::default());
        tokio::spawn(listener.serve(health.clone(), std::future::pending()));
        health.set(Phase::Recovering {
            done: 37,
            total: 412,
            bytes: 1 << 20,
        });
        let answer = ask(address, "/readyz").await;
        assert!(
            answer.starts_with("HTTP/1.1 503") && answer.contains("recovering 37/412 partitions"),
            "{answer}"
        );
        assert!(ask(address, "/livez").await.starts_with("HTTP/1.1 200"));
        health.set(Phase::Ready);
        assert!(ask(address, "/readyz").await.starts_with("HTTP/1.1 200"));
        assert!(ask(address, "/metrics").await.contains("logd_build_info"));
        health.set(Phase::Draining);
        assert!(ask(address, "/readyz").await.starts_with("HTTP/1.1 503"));
        assert!(ask(address, "/startupz").await.starts_with("HTTP/1.1 200"));
        assert!(
            ask(address, "/nothing")
                .await
                .contains("there is no /nothing")
        );
    }
}
