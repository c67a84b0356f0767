//! The way of a request to a page: path prefix, host and origin checks, session, body limit, CSRF token,
//! repeated submissions.

use crate::backend::Backend;
use crate::browser::{self, Peer, Settings};
use crate::login::{LoginContext, field};
use crate::session::{Fingerprint, random_token};
use crate::state::ConsoleState;
use crate::submissions::Submissions;
use crate::viewer::Viewer;
use crate::{assets, pages, render};
use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::{DefaultBodyLimit, Request};
use axum::response::{IntoResponse, Redirect, Response};
use bytes::Bytes;
use http::request::Parts;
use http::{HeaderMap, Method, StatusCode, Uri};
use logd_schemas::Registry;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use tower::ServiceExt;

const MOUNT_POINT: &str = "/console";

/// Scripts send it with their background requests.
pub(crate) const POLL_HEADER: &str = "x-console-poll";

const FORM_BYTES_MAX: usize = 2 << 20;
const LOGIN_FORM_BYTES_MAX: usize = 16 << 10;
const FORM_TIMEOUT: Duration = Duration::from_secs(20);

pub struct Console {
    state: Arc<ConsoleState>,
    settings: Settings,
    /// The CSRF token of the login form and of anonymous viewers.
    sessionless_token: Arc<str>,
    submissions: Submissions,
    pages: Router,
    assets: Router,
}

/// A request that reaches no page.
struct Refusal(StatusCode, &'static str);

impl Console {
    /// # Errors
    /// If the system provides no random numbers.
    pub fn new(
        backend: Arc<dyn Backend>,
        settings: Settings,
        schema_registry: Option<Registry>,
    ) -> io::Result<Self> {
        let base = format!("{}{MOUNT_POINT}", settings.path_prefix);
        let no_token = || io::Error::other("the system provides no random numbers");
        Ok(Self {
            state: Arc::new(ConsoleState::new(backend, base, schema_registry)),
            settings,
            sessionless_token: random_token().ok_or_else(no_token)?,
            submissions: Submissions::default(),
            pages: pages::routes().layer(DefaultBodyLimit::disable()),
            assets: assets::routes(),
        })
    }

    /// The path of the overview.
    pub fn home(&self) -> String {
        format!("{}/", self.state.base)
    }

    /// Must run while the console serves. Never returns.
    pub async fn maintain(&self) {
        self.state.maintain().await;
    }

    /// Whether a request to the admin port is for the console. The port's root is, if a browser asks for it.
    pub fn owns(&self, path: &str, headers: &HeaderMap) -> bool {
        let is_root = path == "/" || path.trim_end_matches('/') == self.settings.path_prefix;
        let wants_html = || browser::header(headers, "accept").is_some_and(|a| a.contains("html"));
        self.below_base(path).is_some() || (is_root && wants_html())
    }

    /// A proxy may or may not have removed the prefix.
    fn below_base<'a>(&self, target: &'a str) -> Option<&'a str> {
        let mut rests = [&self.state.base, MOUNT_POINT].into_iter();
        rests.find_map(|base| {
            let rest = target.strip_prefix(base);
            rest.filter(|rest| rest.is_empty() || rest.starts_with('/'))
        })
    }

    pub async fn respond(&self, request: Request, peer: &Peer) -> Response {
        let mut response = match self.route(request, peer).await {
            Ok(response) => response,
            Err(Refusal(status, why)) => {
                (status, render::error_page(&self.state.base, status, why)).into_response()
            }
        };
        browser::add_security_headers(response.headers_mut());
        response
    }

    async fn route(&self, request: Request, peer: &Peer) -> Result<Response, Refusal> {
        let (mut head, body) = request.into_parts();
        self.check_browser(&head, peer)?;
        let target = head.uri.path_and_query().map_or("", |t| t.as_str());
        let below = self.below_base(target).and_then(|t| t.parse::<Uri>().ok());
        let Some(below) = below else {
            return Ok(Redirect::to(&self.home()).into_response());
        };
        head.uri = below;
        if head.uri.path().starts_with("/assets/") {
            return Ok(call(&self.assets, head, Bytes::new()).await);
        }
        let login = LoginContext {
            state: &self.state,
            settings: &self.settings,
            headers: &head.headers,
            peer,
            csrf_token: &self.sessionless_token,
        };
        let is_post = head.method == Method::POST;
        let anonymous = self.state.backend.anonymous();
        if head.uri.path() == "/login" {
            return Ok(match (anonymous, is_post) {
                (Some(_), _) => Redirect::to(&self.home()).into_response(),
                (None, false) => login.page(head.uri.query().unwrap_or_default().as_bytes()),
                (None, true) => {
                    let form = read_form(body, LOGIN_FORM_BYTES_MAX, login.csrf_token).await?;
                    login.log_in(&form).await
                }
            });
        }
        let is_poll = head.headers.contains_key(POLL_HEADER);
        let (id, account, csrf_token) = match (login.session(!is_poll), anonymous) {
            (Some(session), _) => (Some(session.id), session.account, session.csrf_token),
            (None, Some(account)) => (None, account, self.sessionless_token.clone()),
            (None, None) => return Ok(self.ask_for_login(&head)),
        };
        let form = match is_post {
            true => read_form(body, FORM_BYTES_MAX, &csrf_token).await?,
            false => Bytes::new(),
        };
        if is_post && head.uri.path() == "/logout" {
            return Ok(login.log_out());
        }
        // A login can end while a form arrives, or while a page waits for records.
        let login_required = self.ask_for_login(&head);
        if !account.is_valid() {
            return Ok(login_required);
        }
        let pool = &self.state.connections;
        head.extensions.insert(Viewer {
            state: self.state.clone(),
            connections: pool.get(id, &account, peer.address, Instant::now()),
            principal: account.principal().into(),
            csrf_token,
            has_session: id.is_some(),
        });
        let response = match is_post {
            true => self.submit(head, form).await?,
            false => call(&self.pages, head, form).await,
        };
        Ok(match account.is_valid() {
            true => response,
            false => login_required,
        })
    }

    async fn submit(&self, head: Parts, form: Bytes) -> Result<Response, Refusal> {
        // The form has the session's token, so no two users share a key. A request without an id repeats no other.
        let key = match field(&form, "submission").is_empty() {
            true => random_token().map(|token| Fingerprint::of(&*token)),
            false => Some(Fingerprint::of(
                [format!("{} ", head.uri).as_bytes(), &form[..]].concat(),
            )),
        };
        let why = "The system provides no random numbers.";
        let key = key.ok_or(Refusal(StatusCode::SERVICE_UNAVAILABLE, why))?;
        let (state, pages) = (self.state.clone(), self.pages.clone());
        let action = Box::pin(async move {
            let response = call(&pages, head, form).await;
            state.invalidate_caches();
            response
        });
        Ok(self.submissions.run(&self.state.base, key, action).await)
    }

    fn check_browser(&self, head: &Parts, peer: &Peer) -> Result<(), Refusal> {
        if !self.settings.allows_host(&head.headers, peer) {
            let why =
                "The console does not answer to this host name. Add it to console.allowed_hosts.";
            return Err(Refusal(StatusCode::MISDIRECTED_REQUEST, why));
        }
        if !matches!(head.method, Method::GET | Method::HEAD | Method::POST) {
            let why = "The console accepts only GET, HEAD and POST.";
            return Err(Refusal(StatusCode::METHOD_NOT_ALLOWED, why));
        }
        if !self.settings.allows_origin(&head.method, &head.headers) {
            let why = "This request came from another site. If that is your proxy, add its name to console.allowed_hosts.";
            return Err(Refusal(StatusCode::FORBIDDEN, why));
        }
        Ok(())
    }

    fn ask_for_login(&self, head: &Parts) -> Response {
        if head.headers.contains_key(POLL_HEADER) {
            return (StatusCode::UNAUTHORIZED, "The session has ended.").into_response();
        }
        let base = &self.state.base;
        let mut query = form_urlencoded::Serializer::new(String::new());
        // A form cannot be submitted again by a redirect.
        if head.method != Method::POST {
            query.append_pair("next", &format!("{base}{}", head.uri));
        }
        Redirect::to(&format!("{base}/login?{}", query.finish())).into_response()
    }
}

async fn call(router: &Router, head: Parts, body: Bytes) -> Response {
    let request = Request::from_parts(head, Body::from(body));
    let Ok(response) = router.clone().oneshot(request).await;
    response
}

async fn read_form(body: Body, bytes_max: usize, csrf_token: &str) -> Result<Bytes, Refusal> {
    let late = Refusal(
        StatusCode::REQUEST_TIMEOUT,
        "The form did not arrive in time.",
    );
    let read = timeout(FORM_TIMEOUT, to_bytes(body, bytes_max)).await;
    let form = read.map_err(|_| late)?.map_err(|_| {
        let why = "The form is too large. Use logctl for values of this size.";
        Refusal(StatusCode::PAYLOAD_TOO_LARGE, why)
    })?;
    if Fingerprint::of(field(&form, "csrf")) != Fingerprint::of(csrf_token) {
        let why = "The form has expired, and nothing was changed. Reload its page and try again.";
        return Err(Refusal(StatusCode::FORBIDDEN, why));
    }
    Ok(form)
}
