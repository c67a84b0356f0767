//! The rows of the section `admin`.

use super::row::{Applies, Row, row};
use crate::config::topic::Kind;

pub(super) const ADDR: Row = row(
    "admin.addr",
    "logd.admin.addr",
    Kind::String,
    Applies::AtRestart,
    "Bind address of the HTTP server for health probes and metrics.",
);

pub(super) const TLS: Row = row(
    "admin.tls",
    "logd.admin.tls",
    Kind::Boolean,
    Applies::AtRestart,
    "Serve health probes and metrics over HTTPS, with the certificate in tls.cert_file.",
);

pub(super) const TOKEN_FILE: Row = row(
    "admin.token_file",
    "logd.admin.token_file",
    Kind::String,
    Applies::AtRestart,
    "File with the bearer token required for all routes except the probes (Authorization: \
         Bearer TOKEN).",
);
