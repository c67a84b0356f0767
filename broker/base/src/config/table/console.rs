//! The rows of the section `console`.

use super::row::{Applies, Row, row};
use crate::config::topic::Kind;

pub(super) const ENABLE: Row = row(
    "console.enable",
    "logd.console.enable",
    Kind::String,
    Applies::AtRestart,
    "Serve the web console on the admin port: true, false, or auto for a loopback port of a cluster that was created at \
     feature level 10 or later.",
);

pub(super) const PATH_PREFIX: Row = row(
    "console.path_prefix",
    "logd.console.path_prefix",
    Kind::String,
    Applies::AtRestart,
    "The path under which a reverse proxy publishes the admin port, such as /logd.",
);

pub(super) const ALLOWED_HOSTS: Row = row(
    "console.allowed_hosts",
    "logd.console.allowed_hosts",
    Kind::List,
    Applies::AtRestart,
    "Host names by which browsers reach the console over plain HTTP or through a proxy, besides localhost and IP addresses.",
);

pub(super) const BEHIND_TLS_PROXY: Row = row(
    "console.behind_tls_proxy",
    "logd.console.behind_tls_proxy",
    Kind::Boolean,
    Applies::AtRestart,
    "A reverse proxy terminates TLS, so the console accepts passwords over plain HTTP.",
);
