//! The S3 endpoint on its HTTP port.

use super::hashing::HashingThreads;
use super::security::{LISTENER, S3Connection, S3Security, SecurityParts};
use crate::host_usage::HostUsage;
use crate::store::ObjectStore;
use crate::{Answer, Endpoint, EndpointSettings};
use axum::body::Body;
use axum::http::{Request, StatusCode};
use axum::response::Response;
use logd_base::config::start::{ClientCertificates, TlsMode};
use logd_base::tls::Certificates;
use logd_network::http::{
    Client, RequestBody, RequestHandler, Site, SiteLimits, StallLimit, TlsPolicy,
};
use logd_network::{log_closed, log_rejected};
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tracing::{debug, error};

/// A transfer holds a few MiB, so this is lower than the limit for all listeners together.
const CONNECTIONS_MAX: usize = 1024;

/// Longer than SDKs keep an unused connection, so that they do not send a request into one that is being closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);

pub struct S3Site {
    endpoint: Endpoint,
    security: Arc<S3Security>,
    certificates: Option<Certificates>,
    _hashing: HashingThreads,
}

impl S3Site {
    /// # Errors
    /// If threads cannot be started.
    pub fn new(
        store: Arc<dyn ObjectStore>,
        security: SecurityParts,
        certificates: Option<Certificates>,
        settings: EndpointSettings,
        host_usage: HostUsage,
    ) -> io::Result<Self> {
        let security = Arc::new(S3Security::new(security));
        if let Err(error) = security.check_master_secret() {
            error!(%error, "the S3 endpoint refuses all requests");
        }
        let (threads, hashing) = HashingThreads::start()?;
        Ok(Self {
            endpoint: Endpoint::new(store, security.clone(), hashing, settings, host_usage),
            security,
            certificates,
            _hashing: threads,
        })
    }

    /// Checked for every request, because settings and keys change while connections stay.
    fn refusal(&self, connection: &S3Connection) -> Option<Answer> {
        let client = &connection.client;
        if let Err(refusal) = connection.access() {
            return Some(Answer::denied(&refusal.for_http()));
        }
        let reason = self.security.check_master_secret().err()?.to_string();
        log_closed(client.address, LISTENER, &reason);
        Some(Answer::unavailable(&reason))
    }

    async fn answer(
        &self,
        request: Request<RequestBody>,
        connection: Arc<S3Connection>,
    ) -> Response {
        let (begun, client) = (Instant::now(), connection.client.clone());
        let answer = match self.refusal(&connection) {
            Some(refusal) => refusal,
            None => self.endpoint.call(request, connection).await,
        };
        let status = answer.response.status();
        if answer.operation.is_none() && status == StatusCode::FORBIDDEN {
            log_rejected(client.address, LISTENER, "no valid signature");
        }
        let (operation, status) = (answer.operation.unwrap_or("Other"), status.as_u16());
        // Never the URL or the headers: a presigned URL is a credential.
        debug!(peer = %client.address, operation, status, "answered an S3 request");
        let metrics = &self.security.metrics;
        metrics.request_answered(operation, status, begun.elapsed());
        answer.response.map(Body::new)
    }
}

impl Site for S3Site {
    fn name(&self) -> &'static str {
        LISTENER
    }

    fn tls(&self, _: IpAddr, _: IpAddr) -> TlsPolicy {
        let terms = self.security.terms();
        // The access key identifies a client, so a certificate that it may omit would serve no purpose.
        let asked = match terms.client_certificates {
            ClientCertificates::Required => ClientCertificates::Required,
            _ => ClientCertificates::None,
        };
        let acceptor = self.certificates.as_ref().map(|c| c.acceptor(asked));
        match (terms.tls, acceptor) {
            (TlsMode::On, Some(acceptor)) => TlsPolicy::Required(acceptor),
            (TlsMode::Optional, Some(acceptor)) => TlsPolicy::Optional(acceptor),
            _ => TlsPolicy::Off,
        }
    }

    fn limits(&self) -> SiteLimits {
        let settings = self.security.parts.settings.snapshot();
        let limits = &settings.config.limits;
        SiteLimits {
            connections: CONNECTIONS_MAX,
            always_admits: false,
            idle_timeout: IDLE_TIMEOUT,
            stall: StallLimit {
                timeout: limits.stalled_timeout,
                min_bytes_per_second: limits.min_frame_bytes_per_second,
            },
        }
    }

    fn connect(self: Arc<Self>, client: Client) -> Option<RequestHandler> {
        let permit = self.security.parts.limits.admit(client.address.ip());
        let refused = |full| log_closed(client.address, LISTENER, &format!("{full}"));
        let permit = permit.map_err(refused).ok()?;
        let connection = Arc::new(S3Connection::new(self.security.clone(), client, permit));
        Some(Box::new(move |request| {
            let (site, connection) = (self.clone(), connection.clone());
            Box::pin(async move { site.answer(request, connection).await })
        }))
    }
}
