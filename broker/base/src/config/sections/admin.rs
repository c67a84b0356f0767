//! `[admin]`: the HTTP port for probes and metrics.

use crate::config::convert::optional;
use crate::config::setting::settings;
use std::net::SocketAddr;
use std::path::PathBuf;

settings! {
    [admin] RawAdmin => AdminConfig {
        addr: SocketAddr,
        /// The port is reachable beyond loopback, so without a token it serves only probes.
        probes_only: bool,
    };

    /// Bind address of the HTTP server for health probes and metrics.
    addr: String = "127.0.0.1:9644" => ();

    /// Serve health probes and metrics over HTTPS, with the certificate in tls.cert_file.
    tls: bool = false, security;

    /// File with the bearer token required for all routes except the probes (Authorization: Bearer
    /// TOKEN).
    token_file: String = "", security => (token_file: Option<PathBuf> = optional);
}
