//! What the login page shows.

use serde::Serialize;

#[derive(Clone, Debug, Serialize)]
pub(crate) struct LoginForm {
    pub csrf_token: String,
    /// Where to go after the login.
    pub next: String,
    pub user: String,
    pub error: Option<String>,
    /// Whether the cluster accepts passwords and this connection may carry one.
    pub password_allowed: bool,
    /// Whether the browser has presented a certificate that can log in.
    pub certificate: bool,
}
