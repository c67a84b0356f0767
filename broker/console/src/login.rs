//! Logging in and out, and the session cookie.

use crate::backend::{Account, BackendError};
use crate::browser::{self, Peer, Settings};
use crate::login_form::LoginForm;
use crate::render;
use crate::session::{self, Fingerprint, Session};
use crate::state::ConsoleState;
use axum::response::{IntoResponse, Redirect, Response};
use http::header::SET_COOKIE;
use http::{HeaderMap, StatusCode};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const NEEDS_TLS: &str = "A password is not accepted over plain HTTP from another machine. Set admin.tls, or \
     console.behind_tls_proxy if a proxy terminates TLS.";

const NO_PASSWORDS: &str = "This console needs a login, and the cluster accepts no passwords. Set auth.mechanisms, or \
     use a client certificate with admin.tls.";

/// One request, as far as logins are concerned.
pub(crate) struct LoginContext<'a> {
    pub state: &'a ConsoleState,
    pub settings: &'a Settings,
    pub headers: &'a HeaderMap,
    pub peer: &'a Peer,
    /// The token of forms without a session.
    pub csrf_token: &'a str,
}

/// The first value of a field of a form or query string; empty if it is missing.
pub(crate) fn field(encoded: &[u8], name: &str) -> String {
    let found = form_urlencoded::parse(encoded).find(|(key, _)| key == name);
    found.map_or_else(String::new, |(_, value)| value.into_owned())
}

impl LoginContext<'_> {
    /// Cookies ignore ports, and the brokers of a development cluster share a host.
    fn cookie_name(&self) -> String {
        let backend = &self.state.backend;
        format!("logd-{}-{}", backend.cluster_id(), backend.node_id())
    }

    pub fn session(&self, is_activity: bool) -> Option<Session> {
        let id = Fingerprint::of(browser::cookie(self.headers, &self.cookie_name())?);
        let session = self.state.sessions.find(id, is_activity, Instant::now())?;
        let presented = || self.peer.certificate.as_ref().map(Fingerprint::of);
        (session.certificate.is_none() || session.certificate == presented()).then_some(session)
    }

    /// `query` is that of the login page.
    pub fn page(&self, query: &[u8]) -> Response {
        self.form(StatusCode::OK, query, None)
    }

    pub async fn log_in(&self, form: &[u8]) -> Response {
        let (account, certificate) = match self.authenticate(form).await {
            Ok(authenticated) => authenticated,
            Err(BackendError::Unavailable(why)) => {
                return self.form(StatusCode::SERVICE_UNAVAILABLE, form, Some(why));
            }
            Err(error) => return self.form(StatusCode::FORBIDDEN, form, Some(error.to_string())),
        };
        self.end_session();
        let sessions = &self.state.sessions;
        let Some(cookie) = sessions.start(account, certificate, Instant::now()) else {
            let why = "The system provides no random numbers.".to_owned();
            return self.form(StatusCode::SERVICE_UNAVAILABLE, form, Some(why));
        };
        self.redirect(&self.next(form), &cookie, session::LIFETIME)
    }

    pub fn log_out(&self) -> Response {
        self.end_session();
        self.redirect(&format!("{}/", self.state.base), "", Duration::ZERO)
    }

    async fn authenticate(
        &self,
        form: &[u8],
    ) -> Result<(Arc<dyn Account>, Option<Fingerprint>), BackendError> {
        let (backend, address) = (&self.state.backend, self.peer.address);
        if field(form, "method") == "certificate" {
            let missing = || BackendError::Denied("The browser presented no certificate.".into());
            let certificate = self.peer.certificate.as_ref().ok_or_else(missing)?;
            let account = backend.log_in_with_certificate(certificate, address)?;
            return Ok((account, Some(Fingerprint::of(certificate))));
        }
        if let Some(why) = self.why_no_password() {
            return Err(BackendError::Denied(why.into()));
        }
        let login = backend.log_in(field(form, "user"), field(form, "password"), address);
        Ok((login.await?, None))
    }

    fn why_no_password(&self) -> Option<&'static str> {
        if !self.state.backend.accepts_passwords() {
            return Some(NO_PASSWORDS);
        }
        (!self.settings.allows_password(self.headers, self.peer)).then_some(NEEDS_TLS)
    }

    fn end_session(&self) {
        if let Some(session) = self.session(false) {
            self.state.sessions.end(session.id);
            self.state.connections.close(session.id);
        }
    }

    /// The field `next` if it is a page of this console, so that a link to the login cannot lead elsewhere.
    fn next(&self, fields: &[u8]) -> String {
        let (next, home) = (field(fields, "next"), format!("{}/", self.state.base));
        let path = next.split('?').next().unwrap_or_default();
        let is_plain = next.bytes().all(|byte| byte.is_ascii_graphic())
            && !path.contains(['\\', '%'])
            && !path.contains("/..");
        match is_plain && next.starts_with(&home) {
            true => next,
            false => home,
        }
    }

    fn form(&self, status: StatusCode, fields: &[u8], error: Option<String>) -> Response {
        let (why_no_password, certificate) =
            (self.why_no_password(), self.peer.certificate.is_some());
        let no_way_in = why_no_password.filter(|_| !certificate);
        let form = LoginForm {
            csrf_token: self.csrf_token.to_owned(),
            next: self.next(fields),
            user: field(fields, "user"),
            error: error.or(no_way_in.map(str::to_owned)),
            password_allowed: why_no_password.is_none(),
            certificate,
        };
        (status, render::login_page(&self.state.base, &form)).into_response()
    }

    /// `Lax` lets a link in an alert open its page. No GET changes anything.
    fn redirect(&self, to: &str, cookie: &str, lifetime: Duration) -> Response {
        let (name, path, seconds) = (self.cookie_name(), &self.state.base, lifetime.as_secs());
        let mut cookie =
            format!("{name}={cookie}; Path={path}; Max-Age={seconds}; HttpOnly; SameSite=Lax");
        if self.settings.is_https(self.peer) {
            cookie += "; Secure";
        }
        ([(SET_COOKIE, cookie)], Redirect::to(to)).into_response()
    }
}
