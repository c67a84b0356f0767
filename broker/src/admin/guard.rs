//! Who may reach the metrics, the status and the console. Probes are for everybody: orchestrators cannot log in.

use crate::config::live::DynamicConfig;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use ring::digest::{SHA256, digest};
use std::io;
use std::path::Path;
use std::sync::{Arc, OnceLock};

#[derive(Debug, Clone, Default)]
pub struct Guard {
    /// The hash of the token that has to be shown.
    token: Option<Arc<[u8]>>,
    probes_only: bool,
    /// Set once the broker has joined its cluster. Clones share it.
    settings: Arc<OnceLock<DynamicConfig>>,
}

impl Guard {
    /// `probes_only`: without a token nobody gets more than the probes.
    pub fn new(token: Option<&str>, probes_only: bool) -> Self {
        Self {
            token: token.map(hash),
            probes_only,
            settings: Arc::default(),
        }
    }

    /// From here on, a login that is enabled dynamically closes this port too.
    pub fn follow(&self, settings: &DynamicConfig) {
        self.settings.get_or_init(|| settings.clone());
    }

    fn serves_only_probes(&self) -> bool {
        let now = self.settings.get().map(DynamicConfig::snapshot);
        self.probes_only || now.is_some_and(|now| now.config.admin.probes_only)
    }
}

/// The token that a file holds.
///
/// # Errors
/// If the file cannot be read, or is empty: then nobody could show its token.
pub fn read_token(path: &Path) -> io::Result<String> {
    let token = logd_text::read_text(path)?.trim().to_owned();
    match token.is_empty() {
        true => Err(io::Error::other(
            "it is empty: write a token into it, for example from `openssl rand -hex 32`",
        )),
        false => Ok(token),
    }
}

/// Hashes can be compared without telling how much of a token was right.
fn hash(token: &str) -> Arc<[u8]> {
    digest(&SHA256, token.as_bytes()).as_ref().into()
}

pub(super) async fn check(State(guard): State<Guard>, request: Request, next: Next) -> Response {
    match guard.refusal(request.headers(), Audience::Programs) {
        Some(refusal) => refusal,
        None => next.run(request).await,
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Audience {
    Programs,
    /// They cannot send a bearer token, so they are asked for it as the password of HTTP's Basic scheme.
    Browsers,
}

impl Guard {
    pub(super) fn refusal(&self, headers: &HeaderMap, audience: Audience) -> Option<Response> {
        let Some(token) = &self.token else {
            let why = "this port binds a non-loopback address: set admin.token_file to access routes other than the health \
                 probes\n";
            return self
                .serves_only_probes()
                .then(|| (StatusCode::FORBIDDEN, why).into_response());
        };
        if presented_token(headers, audience).is_some_and(|shown| hash(shown.trim()) == *token) {
            return None;
        }
        let (challenge, why) = match audience {
            Audience::Programs => (
                "Bearer",
                "a token is needed: Authorization: Bearer TOKEN (admin.token_file)\n",
            ),
            Audience::Browsers => (
                "Basic realm=\"logd admin token\"",
                "a token is needed: enter any user name, and the token of admin.token_file as the password\n",
            ),
        };
        let challenge = [(header::WWW_AUTHENTICATE, challenge)];
        Some((StatusCode::UNAUTHORIZED, challenge, why).into_response())
    }
}

fn presented_token(headers: &HeaderMap, audience: Audience) -> Option<String> {
    let authorization = headers.get(header::AUTHORIZATION)?.to_str().ok()?;
    match authorization.split_once(' ')? {
        ("Bearer", token) => Some(token.to_owned()),
        ("Basic", encoded) if audience == Audience::Browsers => {
            let decoded = String::from_utf8(BASE64.decode(encoded).ok()?).ok()?;
            Some(decoded.split_once(':')?.1.to_owned())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_file_without_a_token_is_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), " \n").unwrap();
        let why = read_token(file.path()).unwrap_err().to_string();
        assert!(why.contains("write a token into it"), "{why}");
        std::fs::write(file.path(), "\u{feff}secret\r\n").unwrap();
        assert_eq!(read_token(file.path()).unwrap(), "secret");
    }
}
