//! The session handle: connecting, closing, and the rules for waiting and retrying that all requests share.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use logd_proto::zookeeper::{ErrorCode, Id, REQUEST_BYTES_MAX, Reply, Request};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::driver::{self, Call, DriverHandle};
use super::error::{Error, ErrorKind};
use super::handshake::{Credentials, Servers};
use super::lease::Lease;
use super::watch::{EventSink, WatchGuard, WatchKind};
use crate::retry::bounded;
use crate::{Dialer, Login, Tls};

/// Builds a [`Session`].
#[derive(Clone, Debug)]
#[must_use]
pub struct SessionBuilder {
    servers: Servers,
    login: Option<Login>,
    session_timeout: Duration,
    request_timeout: Duration,
    max_request_bytes: usize,
}

impl SessionBuilder {
    /// Sets how long the session, with its locks and ephemeral nodes, outlives a silent client. The default is 30
    /// seconds. The server may grant another value: see [`Session::timeout`].
    pub fn session_timeout(mut self, timeout: Duration) -> Self {
        self.session_timeout = timeout;
        self
    }

    /// Sets the timeout for connecting, and for each request including its wait for a connection. The default is 30
    /// seconds.
    pub fn request_timeout(mut self, timeout: Duration) -> Self {
        self.request_timeout = bounded(timeout);
        self
    }

    /// Sets the size above which a request fails without being sent. The default is 1 MiB less one byte, as on the
    /// servers. Raise it only as far as their `zookeeper.max_request_bytes`: they disconnect a client that exceeds it.
    pub fn max_request_bytes(mut self, bytes: usize) -> Self {
        self.max_request_bytes = bytes;
        self
    }

    /// Uses TLS, and logs in with the client certificate if there is one. The default is plaintext.
    pub fn tls(mut self, tls: Tls) -> Self {
        self.servers.tls = Some(tls);
        self
    }

    /// Logs in as a user of the logd cluster. This protocol sends the password itself, so it requires
    /// [`tls`](SessionBuilder::tls). A client certificate takes precedence.
    pub fn login(mut self, login: Login) -> Self {
        self.login = Some(login);
        self
    }

    /// Adds an identity for node ACLs of the scheme `digest`, like ZooKeeper's `addauth`. Without TLS, the password is
    /// sent in plaintext.
    pub fn digest(mut self, user: &str, password: impl AsRef<[u8]>) -> Self {
        self.servers
            .credentials
            .push(Credentials::new(user, password.as_ref()));
        self
    }

    #[doc(hidden)]
    pub fn dialer(mut self, dialer: Dialer) -> Self {
        self.servers.dialer = Some(dialer);
        self
    }

    /// Starts a session. It waits for servers that are electing a leader, but fails immediately if none is reachable.
    ///
    /// # Errors
    /// Fails if no server grants a session in time, or if TLS or the login fails.
    pub async fn connect(mut self) -> Result<Session, Error> {
        if self.login.as_ref().is_some_and(Login::is_token) {
            let message =
                "the ZooKeeper port takes a password or a client certificate, not a token";
            return Err(Error::new(ErrorKind::AuthenticationFailed, message));
        }
        let login = self.login.as_ref().map(Login::user_and_password);
        if let Some((user, password)) = login {
            if self.servers.tls.is_none() {
                let message = "a password login to the ZooKeeper port requires TLS";
                return Err(Error::new(ErrorKind::AuthenticationFailed, message));
            }
            self.servers
                .credentials
                .insert(0, Credentials::new(user, password));
        }
        let deadline = Instant::now() + self.request_timeout;
        let session = Session {
            handle: Arc::new(driver::start(self.servers, self.session_timeout, deadline).await?),
            request_timeout: self.request_timeout,
            max_request_bytes: self.max_request_bytes,
        };
        if let Some((user, _)) = login {
            session.verify_login(user).await?;
        }
        Ok(session)
    }
}

/// A ZooKeeper session. Cheap to clone; clones share the session and its connection.
///
/// Concurrent calls are pipelined. Their order is not defined, so await a write before one that depends on it, or
/// use [`multi`](Session::multi). When the connection fails, the session moves to another server with its watches.
/// Reads are then repeated, and writes that were in flight fail with [`ErrorKind::OutcomeUnknown`]. A write whose
/// future is dropped may also have been applied.
///
/// A session that has expired stays so. Dropping the last clone, lock and cache closes the session in the background.
#[derive(Clone, Debug)]
pub struct Session {
    handle: Arc<DriverHandle>,
    request_timeout: Duration,
    max_request_bytes: usize,
}

/// Why a request has no response.
enum Unanswered {
    NotSent,
    Sent,
}

impl Session {
    /// Starts building a session from the `host:port` addresses of the ZooKeeper listeners. Give several, because the
    /// session does not discover others.
    pub fn builder<A: Into<String>>(addresses: impl IntoIterator<Item = A>) -> SessionBuilder {
        SessionBuilder {
            servers: Servers {
                addresses: addresses.into_iter().map(Into::into).collect(),
                tls: None,
                dialer: None,
                credentials: Vec::new(),
            },
            login: None,
            session_timeout: Duration::from_secs(30),
            request_timeout: Duration::from_secs(30),
            max_request_bytes: REQUEST_BYTES_MAX,
        }
    }

    /// Returns the session's id, which is the `ephemeral_owner` of its nodes.
    pub fn id(&self) -> i64 {
        self.handle.shared.id
    }

    /// Returns the session timeout that the server granted.
    pub fn timeout(&self) -> Duration {
        self.handle.shared.status().lease.timeout
    }

    /// Resolves when the session is over: it was closed, a server reported it as expired or rejected its login, or no
    /// server was reachable for two session timeouts and at least a minute. Cancel safe.
    pub async fn ended(&self) -> Error {
        let mut end = self.handle.shared.end.subscribe();
        let found = end.wait_for(Option::is_some).await;
        found
            .ok()
            .and_then(|end| end.clone())
            .unwrap_or_else(Error::closed)
    }

    /// Ends the session for all clones, which deletes its ephemeral nodes and releases its locks.
    ///
    /// # Errors
    /// Fails if no server confirms it in time. Closing then continues in the background, as it does if the call is
    /// cancelled.
    pub async fn close(&self) -> Result<(), Error> {
        self.handle.shared.end_with(Error::closed());
        let closed = tokio::time::timeout(self.request_timeout, self.handle.calls.closed());
        closed
            .await
            .map_err(|_| self.unavailable(&format!("session {:#x}", self.id())))
    }

    /// A cluster that does not require a login takes a wrong password as a `digest` identity of an anonymous client.
    async fn verify_login(&self, user: &str) -> Result<(), Error> {
        let is_login = |id: &Id| id.scheme == "x509" || (id.scheme == "sasl" && id.id == user);
        match self.read("/", &Request::WhoAmI).await? {
            Reply::Identities(ids) if ids.iter().any(is_login) => Ok(()),
            _ => {
                let message =
                    format!("the server did not accept the user name or password of {user:?}");
                Err(Error::new(ErrorKind::AuthenticationFailed, message))
            }
        }
    }

    /// Returns `None` once the session is over.
    pub(super) fn lease(&self) -> Option<Lease> {
        let shared = &self.handle.shared;
        let is_open = shared.end.borrow().is_none();
        is_open.then(|| shared.status().lease)
    }

    fn check_open(&self) -> Result<(), Error> {
        self.handle.shared.end.borrow().clone().map_or(Ok(()), Err)
    }

    /// Sends a request at most once. `subject` names it in errors.
    pub(super) async fn write(&self, subject: &str, request: &Request) -> Result<Reply, Error> {
        let frame = encode(subject, request, self.max_request_bytes)?;
        self.check_open()?;
        match self
            .exchange(&frame, request, None, Instant::now() + self.request_timeout)
            .await
        {
            Ok(response) => decode(subject, request, response).map_err(|error| {
                error.unwrap_or_else(|| Error::malformed(ErrorKind::OutcomeUnknown, subject))
            }),
            Err(Unanswered::NotSent) => self.check_open().and(Err(self.unavailable(subject))),
            Err(Unanswered::Sent) => {
                let message = format!(
                    "{subject}: the write got no response, and may or may not have been applied"
                );
                Err(Error::new(ErrorKind::OutcomeUnknown, message))
            }
        }
    }

    pub(super) async fn read(&self, path: &str, request: &Request) -> Result<Reply, Error> {
        self.read_and_watch(path, request, || ((), None)).await?.0
    }

    /// Repeats a read until it is answered, with a new watch for each attempt. The inner result is the server's, which
    /// can set a watch although it is an error.
    pub(super) async fn read_and_watch<W>(
        &self,
        path: &str,
        request: &Request,
        new_watch: impl Fn() -> (W, Option<(WatchKind, EventSink)>),
    ) -> Result<(Result<Reply, Error>, W), Error> {
        super::node::validate_path(path)?;
        let frame = encode(path, request, self.max_request_bytes)?;
        let deadline = Instant::now() + self.request_timeout;
        loop {
            self.check_open()?;
            if Instant::now() >= deadline {
                return Err(self.unavailable(path));
            }
            let (handle, watch) = new_watch();
            let watch = watch.map(|(kind, sink)| (path.to_owned(), kind, sink));
            if let Ok(response) = self.exchange(&frame, request, watch, deadline).await {
                let reply = decode(path, request, response).map_err(|error| {
                    error.unwrap_or_else(|| Error::malformed(ErrorKind::Other, path))
                });
                return Ok((reply, handle));
            }
        }
    }

    pub(super) fn watch_guard(&self, path: &str) -> WatchGuard {
        WatchGuard {
            path: path.to_owned(),
            dropped: self.handle.dropped_watches.clone(),
            session_end: self.handle.shared.end.subscribe(),
        }
    }

    async fn exchange(
        &self,
        frame: &Bytes,
        request: &Request,
        watch: Option<(String, WatchKind, EventSink)>,
        deadline: Instant,
    ) -> Result<(ErrorCode, Bytes), Unanswered> {
        let (response, receiver) = oneshot::channel();
        let claimed = Arc::new(AtomicBool::new(false));
        let call = Call {
            frame: frame.clone(),
            opcode: request.opcode(),
            claimed: Arc::clone(&claimed),
            watch,
            response,
        };
        let answered = async {
            self.handle.calls.send(call).await.ok()?;
            receiver.await.ok()
        };
        match tokio::time::timeout_at(deadline, answered).await {
            Ok(Some(response)) => Ok(response),
            _ if claimed.swap(true, Ordering::AcqRel) => Err(Unanswered::Sent),
            _ => Err(Unanswered::NotSent),
        }
    }

    fn unavailable(&self, subject: &str) -> Error {
        let outage = self.handle.shared.status().outage.clone();
        let cause = outage
            .map(|outage| format!(" ({outage})"))
            .unwrap_or_default();
        let message = format!(
            "{subject}: no server answered within {:?}{cause}",
            self.request_timeout
        );
        Error::new(ErrorKind::Unavailable, message)
    }
}

/// A server answers an oversized request by hanging up, which would fail all other requests in flight.
fn encode(subject: &str, request: &Request, limit: usize) -> Result<Bytes, Error> {
    let mut frame = BytesMut::with_capacity(256);
    request.encode(0, &mut frame);
    let size = frame.len() - 4;
    if size > limit {
        let message = format!("{subject}: the request has {size} bytes, and the limit is {limit}");
        return Err(Error::new(ErrorKind::InvalidRequest, message));
    }
    Ok(frame.freeze())
}

/// The error is `None` for a malformed response.
fn decode(
    subject: &str,
    request: &Request,
    (code, fields): (ErrorCode, Bytes),
) -> Result<Reply, Option<Error>> {
    match (code, request) {
        // Some servers send no fields here, and they carry no information.
        (ErrorCode::OK, Request::AddWatch { .. }) => Ok(Reply::Empty),
        (ErrorCode::OK, _) => Reply::decode(request.opcode(), fields).map_err(|_| None),
        _ => Err(Some(Error::from_code(code, subject))),
    }
}
