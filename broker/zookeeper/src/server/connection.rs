//! One ZooKeeper client: its handshake or four-letter command, then its frames in both directions.
//!
//! The directions are independent, so responses flow while requests wait for the tree. There is no idle timeout: a silent
//! client's session expires, and then the tree closes the connection.

use super::local::ClientInput;
use super::login::{AuthOutcome, ClientLogin, LISTENER};
use super::port::Port;
use super::router::{Requests, Responses, Route, RouteError};
use super::traffic::{ConnectionTraffic, FrameScanner};
use crate::tree::Leader;
use bytes::{Buf, Bytes};
use logd_base::access::{CONSUMED, PRODUCED, Principal};
use logd_base::metrics;
use logd_base::tls::Stream;
use logd_network::{
    ConnectionDeadlines, ConnectionLimitError, ConnectionTimeouts, FrameReader, IoState,
    MemoryPermit, Protocol, ReadProgress, TimeoutKind, log_closed,
};
use logd_proto::frame::{FrameError, SIZE_BYTES};
use logd_proto::zookeeper::{ConnectRequest, Request, opcode};
use parking_lot::Mutex;
use std::convert::Infallible;
use std::future::pending;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tracing::debug;

/// A connect request has 45 bytes. Also how much is read behind it while the client waits for a leader.
const HANDSHAKE_BYTES_MAX: usize = 1_024;

/// A request's xid and opcode.
const HEADER_BYTES: usize = 8;

/// When a connection ends, how long its last responses may take, and then how long the client may take to close.
const LINGER: Duration = Duration::from_secs(1);

/// How long a large request keeps its share of `limits.in_flight_bytes` while it waits for the tree. That wait depends on the
/// client's reading, and Kafka's producers need the same budget.
const BUDGET_HOLD_MAX: Duration = Duration::from_millis(100);

/// Why a connection ends.
#[derive(Debug, thiserror::Error)]
enum CloseReason {
    #[error("closed by the client")]
    ByClient,
    #[error("closed by the tree, or its leader is gone")]
    ByTree,
    #[error("the leader of the tree has changed")]
    LeaderChanged,
    #[error("its four-letter command is answered")]
    CommandAnswered,
    #[error(transparent)]
    Route(#[from] RouteError),
    #[error(transparent)]
    Timeout(#[from] TimeoutKind),
    #[error("an HTTP client connected to the ZooKeeper port")]
    Http,
    #[error("a TLS client connected to a ZooKeeper port without TLS")]
    Tls,
    #[error(transparent)]
    FrameSize(FrameError),
    #[error("a request is malformed")]
    Malformed,
    #[error("the client is not admitted")]
    Login,
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl From<FrameError> for CloseReason {
    fn from(error: FrameError) -> Self {
        match error {
            FrameError::Http => Self::Http,
            FrameError::Tls => Self::Tls,
            other => Self::FrameSize(other),
        }
    }
}

impl CloseReason {
    /// The metric's label, if the broker has closed the connection because of a fault.
    fn label(&self) -> Option<&'static str> {
        Some(match self {
            Self::ByClient
            | Self::ByTree
            | Self::LeaderChanged
            | Self::CommandAnswered
            | Self::Route(RouteError::Abandoned)
            | Self::Io(_) => return None,
            Self::Route(RouteError::Unavailable(_)) => "no_leader",
            Self::Timeout(TimeoutKind::Handshake) => "handshake",
            Self::Timeout(TimeoutKind::Unread) => "unread",
            Self::Timeout(_) => "stalled",
            Self::FrameSize(_) => "frame_size",
            Self::Http | Self::Tls | Self::Malformed => "malformed",
            Self::Login => "login",
        })
    }

    fn report(&self, peer: SocketAddr) {
        let Some(label) = self.label() else {
            return debug!(%peer, listener = LISTENER, reason = %self, "connection ended");
        };
        metrics::zookeeper_connection_closed(label);
        // The login has logged its own reason.
        if !matches!(self, Self::Login) {
            log_closed(peer, LISTENER, &self.to_string());
        }
    }
}

impl Protocol for Port {
    async fn serve(
        self: Arc<Self>,
        socket: TcpStream,
        peer: SocketAddr,
        mut stopping: watch::Receiver<bool>,
    ) {
        // Nothing is drained: a client resumes its session at another broker.
        tokio::select! {
            () = Box::pin(serve(&self, socket, peer)) => {}
            _ = stopping.wait_for(|stop| *stop) => {}
        }
    }

    fn refused(&self, _: ConnectionLimitError) {
        metrics::zookeeper_connection_closed("limit");
    }
}

fn timeouts(port: &Port) -> ConnectionTimeouts {
    port.parts.connection_limits.borrow().timeouts
}

async fn serve(port: &Port, socket: TcpStream, peer: SocketAddr) {
    let timeouts = timeouts(port);
    let accepted = port
        .parts
        .authenticator
        .accept(socket, peer, timeouts.handshake);
    let Some((stream, login)) = accepted.await else {
        return;
    };
    let (read_half, write_half) = tokio::io::split(stream);
    let mut reader = Reader {
        port,
        socket: read_half,
        inbox: FrameReader::default(),
        deadlines: ConnectionDeadlines::new(timeouts, Instant::now()),
        login,
        has_session: false,
    };
    let mut writer = Writer {
        port,
        socket: write_half,
        reading: port.parts.limits.track_reads(),
    };
    let Err(reason) = converse(port, &mut reader, &mut writer).await;
    reason.report(peer);
    if !matches!(reason, CloseReason::Timeout(_) | CloseReason::Io(_)) {
        // Closing a socket with unread requests resets it, which can discard the last responses.
        let closed = async {
            writer.socket.shutdown().await?;
            tokio::io::copy(&mut reader.socket, &mut tokio::io::sink()).await
        };
        drop(timeout(LINGER, closed).await);
    }
}

async fn converse(
    port: &Port,
    reader: &mut Reader<'_>,
    writer: &mut Writer<'_>,
) -> Result<Infallible, CloseReason> {
    if let Some(word) = reader.command().await? {
        let response = port.run_command(&word, &reader.login.credentials()).await;
        writer.write(response).await?;
        return Err(CloseReason::CommandAnswered);
    }
    let (frame, _) = reader.frame(HANDSHAKE_BYTES_MAX).await?;
    let handshake_bytes = SIZE_BYTES + frame.len();
    let request = ConnectRequest::decode(frame).map_err(|_| CloseReason::Malformed)?;
    let credentials = reader
        .login
        .begin_session(request.session_id != 0)
        .ok_or(CloseReason::Login)?;
    let router = &port.parts.router;
    let Route {
        leader,
        acls,
        requests,
        responses,
    } = router
        .connect(&request, &credentials, reader.closed())
        .await?;

    reader.has_session = true;
    let is_relayed = leader != Leader::Local;
    let accounting = Accounting {
        port,
        traffic: port.traffic.open(is_relayed),
        principal: Mutex::new(credentials.principal().clone()),
    };
    accounting.traffic.received(1, handshake_bytes);
    let mut writing = pin!(writer.forward(responses, &accounting));
    let Err(reason) = tokio::select! {
        biased;
        ended = &mut writing => return ended,
        ended = reader.forward(requests, &accounting) => ended,
        () = router.leader_changed(leader), if is_relayed => return Err(CloseReason::LeaderChanged),
        () = router.local.access.authorizer.auto_mode_changed(acls), if is_relayed => return Err(CloseReason::Login),
    };
    // The tree closes the connection after it has answered the requests that it got.
    drop(timeout(LINGER, writing).await);
    Err(reason)
}

/// Counts a connection's bytes for metrics and quotas.
struct Accounting<'a> {
    port: &'a Port,
    traffic: ConnectionTraffic<'a>,
    /// Changes at a password login.
    principal: Mutex<Principal>,
}

impl Accounting<'_> {
    async fn throttle(&self, quota: &'static str, bytes: usize) {
        let delay = self
            .port
            .parts
            .quotas
            .charge(&self.principal.lock(), quota, bytes);
        if !delay.is_zero() {
            sleep(delay).await;
        }
    }
}

struct Reader<'a> {
    port: &'a Port,
    socket: ReadHalf<Stream>,
    inbox: FrameReader,
    deadlines: ConnectionDeadlines,
    login: ClientLogin,
    /// From the handshake on, stricter settings can revoke the connection.
    has_session: bool,
}

impl Reader<'_> {
    /// Reads at least one byte.
    async fn fill(&mut self) -> Result<(), CloseReason> {
        let io_state = IoState {
            is_receiving: !self.inbox.is_empty(),
            waiting: true,
            has_unread_responses: false,
        };
        self.deadlines.set_timeouts(timeouts(self.port));
        loop {
            let deadline = self.deadlines.next_deadline(io_state);
            let read = tokio::select! {
                biased;
                () = self.login.revoked(), if self.has_session => return Err(CloseReason::Login),
                read = self.inbox.fill(&mut self.socket, &self.port.parts.limits) => Some(read?),
                () = sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => None,
            };
            self.deadlines.exclude_pause(self.inbox.take_waited());
            match read {
                Some(0) => return Err(CloseReason::ByClient),
                Some(bytes) => {
                    self.deadlines.on_bytes_received(Instant::now(), bytes);
                    return Ok(());
                }
                None => {
                    if let Some(expired) = self.deadlines.expired(Instant::now(), io_state) {
                        return Err(expired.into());
                    }
                }
            }
        }
    }

    /// The four-letter command that the connection starts with, if any. As a length it would be far above the limit.
    async fn command(&mut self) -> Result<Option<String>, CloseReason> {
        loop {
            if let Some(word) = self.inbox.buffered().first_chunk::<SIZE_BYTES>() {
                let is_command = word.iter().all(u8::is_ascii_lowercase);
                return Ok(is_command.then(|| String::from_utf8_lossy(word).into_owned()));
            }
            self.fill().await?;
        }
    }

    fn buffered_frame(
        &mut self,
        limit: usize,
    ) -> Result<Option<(Bytes, MemoryPermit)>, FrameError> {
        let frame = self.inbox.next_frame(limit)?;
        if frame.is_some() {
            self.deadlines
                .on_request(Instant::now(), self.inbox.buffered().len());
        }
        Ok(frame)
    }

    async fn frame(&mut self, limit: usize) -> Result<(Bytes, MemoryPermit), CloseReason> {
        loop {
            if let Some(frame) = self.buffered_frame(limit)? {
                return Ok(frame);
            }
            self.fill().await?;
        }
    }

    /// Resolves if the client is seen to leave. Requests that it sends ahead stay buffered.
    async fn closed(&mut self) {
        while self.inbox.buffered().len() < HANDSHAKE_BYTES_MAX {
            if self.fill().await.is_err() {
                return;
            }
        }
        pending().await
    }

    /// Passes the requests of each read to the tree together.
    async fn forward(
        &mut self,
        mut requests: Requests,
        accounting: &Accounting<'_>,
    ) -> Result<Infallible, CloseReason> {
        loop {
            let limit = self.login.frame_bytes_max(self.port.request_bytes_max());
            // Only a large frame holds part of the broker's budget, and no other is buffered with it.
            let (first, held) = self.frame(limit).await?;
            let arrival = Instant::now();
            let (mut frames, mut bytes, mut login_frame) = (Vec::new(), 0, None);
            let mut next = Some(first);
            while let Some(frame) = next {
                bytes += SIZE_BYTES + frame.len();
                match Request::peek_header(&frame) {
                    Some((_, opcode::AUTH | opcode::SASL)) => {
                        login_frame = Some(frame);
                        break;
                    }
                    // The negative ones are not always echoed.
                    Some((xid @ 1.., _)) if frames.is_empty() => {
                        accounting.traffic.time_request(xid, arrival)
                    }
                    _ => {}
                }
                frames.push(frame);
                // An invalid length fails again in the next round, after the frames before it are sent.
                next = self
                    .buffered_frame(limit)
                    .ok()
                    .flatten()
                    .map(|(frame, _)| frame);
            }
            accounting
                .traffic
                .received(frames.len() + usize::from(login_frame.is_some()), bytes);
            let forwarded = async {
                if !frames.is_empty() {
                    send(&mut requests, ClientInput::Requests(frames)).await;
                }
                match login_frame {
                    Some(frame) => self.authenticate(frame, &mut requests, accounting).await,
                    None => Ok(()),
                }
            };
            let released = async {
                sleep(BUDGET_HOLD_MAX).await;
                drop(held);
                pending().await
            };
            tokio::select! {
                biased;
                result = forwarded => result?,
                never = released => return never,
            }
            accounting.throttle(PRODUCED, bytes).await;
            self.deadlines.exclude_pause(arrival.elapsed());
        }
    }

    /// Handles an auth or SASL request. A user's password never reaches the tree.
    async fn authenticate(
        &mut self,
        frame: Bytes,
        requests: &mut Requests,
        accounting: &Accounting<'_>,
    ) -> Result<(), CloseReason> {
        let (xid, request) = Request::decode(frame.clone()).map_err(|_| CloseReason::Malformed)?;
        let Request::Auth {
            scheme,
            credentials,
        } = request
        else {
            self.login.refuse_sasl();
            send(
                requests,
                ClientInput::Requests(vec![frame.slice(..HEADER_BYTES)]),
            )
            .await;
            return Err(CloseReason::Login);
        };
        let input = match self.login.add_auth(&scheme, &credentials).await {
            AuthOutcome::Forward => ClientInput::Requests(vec![frame]),
            AuthOutcome::Repeated => ClientInput::LoggedIn(xid, self.login.credentials()),
            AuthOutcome::LoggedIn(credentials) => {
                accounting
                    .principal
                    .lock()
                    .clone_from(credentials.principal());
                ClientInput::LoggedIn(xid, credentials)
            }
            AuthOutcome::Overloaded => return Err(CloseReason::Login),
            AuthOutcome::Failed => {
                send(requests, ClientInput::LoginFailed(xid)).await;
                return Err(CloseReason::Login);
            }
        };
        send(requests, input).await;
        Ok(())
    }
}

/// Never returns if the tree has closed the connection: the writer ends it, after the remaining responses.
async fn send(requests: &mut Requests, input: ClientInput) {
    if requests.send(input).await.is_err() {
        pending().await
    }
}

struct Writer<'a> {
    port: &'a Port,
    socket: WriteHalf<Stream>,
    reading: ReadProgress,
}

impl Writer<'_> {
    async fn forward(
        &mut self,
        mut responses: Responses,
        accounting: &Accounting<'_>,
    ) -> Result<Infallible, CloseReason> {
        let mut scanner = FrameScanner::default();
        loop {
            let bytes = responses.recv().await.ok_or(CloseReason::ByTree)?;
            let length = bytes.len();
            accounting
                .traffic
                .sent(&mut scanner, &bytes, Instant::now());
            self.write(bytes).await?;
            accounting.throttle(CONSUMED, length).await;
        }
    }

    /// Fails if the client reads nothing for the stall timeout, or must make room under `limits.unread_bytes`.
    async fn write(&mut self, mut bytes: Bytes) -> Result<(), CloseReason> {
        let (stall_timeout, mut progress) = (timeouts(self.port).stalled, Instant::now());
        while bytes.has_remaining() {
            self.reading.set_unread(Instant::now(), bytes.len());
            let deadline = progress + stall_timeout;
            let wakeup = self
                .reading
                .next_deadline()
                .map_or(deadline, |next| next.min(deadline));
            tokio::select! {
                biased;
                () = self.reading.shed() => return Err(TimeoutKind::Unread.into()),
                written = self.socket.write_buf(&mut bytes) => {
                    match written? {
                        0 => return Err(io::Error::from(io::ErrorKind::WriteZero).into()),
                        written => self.reading.on_read(written),
                    }
                    progress = Instant::now();
                }
                () = sleep_until(wakeup) => if wakeup == deadline {
                    return Err(TimeoutKind::Unread.into());
                },
            }
        }
        self.reading.set_unread(progress, 0);
        let flushed = timeout(stall_timeout, self.socket.flush()).await;
        Ok(flushed.map_err(|_| TimeoutKind::Unread)??)
    }
}
