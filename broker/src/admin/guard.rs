//! Who may read metrics and the status, which name topics and groups. Probes are for everybody: orchestrators cannot log
//! in.

use axum::extract::{Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use ring::digest::{SHA256, digest};
use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

#[derive(Debug, Clone, Default)]
pub struct Guard {
    /// The hash of the token that has to be shown.
    token: Option<Arc<[u8]>>,
    probes_only: bool,
}

impl Guard {
    /// `probes_only`: without a token nobody gets more than the probes.
    pub fn new(token: Option<&str>, probes_only: bool) -> Self {
        Self {
            token: token.map(hash),
            probes_only,
        }
    }
}

/// The token that a file holds.
///
/// # Errors
/// If the file cannot be read, or is empty: then nobody could show its token.
pub fn read_token(path: &Path) -> io::Result<String> {
    let token = fs::read_to_string(path)?.trim().to_owned();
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
    let shown = request.headers().get(header::AUTHORIZATION);
    let shown = shown.and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
    match &guard.token {
        Some(token) if shown.is_some_and(|shown| hash(shown.trim()) == *token) => {}
        Some(_) => {
            let wants = [(header::WWW_AUTHENTICATE, "Bearer")];
            let why = "a token is needed: Authorization: Bearer TOKEN (admin.token_file)\n";
            return (StatusCode::UNAUTHORIZED, wants, why).into_response();
        }
        None if guard.probes_only => {
            let why = "this port binds a non-loopback address: set admin.token_file to access routes other than the health \
                 probes\n";
            return (StatusCode::FORBIDDEN, why).into_response();
        }
        None => {}
    }
    next.run(request).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_file_without_a_token_is_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(file.path(), " \n").unwrap();
        let why = read_token(file.path()).unwrap_err().to_string();
        assert!(why.contains("write a token into it"), "{why}");
        fs::write(file.path(), "secret\n").unwrap();
        assert_eq!(read_token(file.path()).unwrap(), "secret");
    }
}
