//! Lets a site that starts after the admin port, such as the console, be served on that port.

use crate::http::Client;
use axum::extract::Request;
use axum::http::HeaderMap;
use axum::response::Response;
use futures_util::future::BoxFuture;
use std::sync::{Arc, OnceLock};

pub trait MountedSite: Send + Sync + 'static {
    /// Whether the site handles a request that matches none of the port's own routes.
    fn owns(&self, path: &str, headers: &HeaderMap) -> bool;

    /// The port's connection limit while the site is mounted.
    fn connections(&self) -> usize;

    /// Whether TLS handshakes ask for an optional client certificate.
    fn wants_certificates(&self) -> bool;

    /// The request has passed the port's guard.
    fn respond(&self, request: Request, client: &Client) -> BoxFuture<'static, Response>;
}

/// Clones share the site.
#[derive(Clone, Default)]
pub struct MountPoint(Arc<OnceLock<Box<dyn MountedSite>>>);

impl MountPoint {
    /// Only the first call has an effect.
    pub fn mount(&self, site: impl MountedSite) {
        self.0.get_or_init(|| Box::new(site));
    }

    pub fn site(&self) -> Option<&dyn MountedSite> {
        self.0.get().map(Box::as_ref)
    }
}

impl std::fmt::Debug for MountPoint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("MountPoint")
    }
}
