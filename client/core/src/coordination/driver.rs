//! The task behind a session: it pipelines requests on one connection, sends pings, routes notifications, and moves
//! the session to another server when the connection fails.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::FutureExt;
use logd_proto::zookeeper::{
    ConnectRequest, ConnectResponse, ErrorCode, PASSWORD_BYTES, ReplyHeader, Request, WatchEvent,
    opcode, split_frame, xid,
};
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, MissedTickBehavior};

use super::error::{Error, ErrorKind};
use super::handshake::{Connection, HandshakeError, Servers};
use super::lease::{self, Lease};
use super::watch::{EventSink, WatchKind, WatchRegistry};
use crate::RetryPolicy;

const LOG_TARGET: &str = "logd_client::coordination::driver";

/// The most requests that wait to be sent, and the most that wait for a response.
const REQUESTS_MAX: usize = 1024;

/// No further request is taken while this much is waiting for the socket.
const OUTPUT_BYTES_MAX: usize = 256 << 10;

/// Enough for the names of a million children.
const RESPONSE_BYTES_MAX: usize = 128 << 20;

const READ_BYTES: usize = 16 << 10;

/// The longest wait for one server's handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// A session is given up after this long without a connection, or after two timeouts if that is longer. It is not one
/// timeout, because a new leader grants every session its full timeout again.
const GIVE_UP_AFTER: Duration = Duration::from_secs(60);

/// The pause after every server was tried.
const BACKOFF: RetryPolicy = RetryPolicy {
    backoff_min: Duration::from_millis(25),
    backoff_max: Duration::from_millis(250),
    give_up_after: GIVE_UP_AFTER,
};

/// An encoded request. The driver drops it without a response if the connection or the session ends.
pub(super) struct Call {
    /// A whole frame, whose xid the driver replaces.
    pub frame: Bytes,
    pub opcode: i32,
    /// Set by the driver before it sends the request, or by the caller when it gives up. Whichever
    /// sets it first decides whether the request is sent.
    pub claimed: Arc<AtomicBool>,
    pub watch: Option<(String, WatchKind, EventSink)>,
    pub response: oneshot::Sender<(ErrorCode, Bytes)>,
}

/// What a session's handles share with its driver.
#[derive(Debug)]
pub(super) struct SessionState {
    pub id: i64,
    /// Why the session is over. It is set once. Setting it makes the driver close the session.
    pub end: watch::Sender<Option<Error>>,
    status: Mutex<Status>,
}

#[derive(Debug)]
pub(super) struct Status {
    pub lease: Lease,
    /// Why there is no connection.
    pub outage: Option<String>,
}

impl SessionState {
    pub fn status(&self) -> MutexGuard<'_, Status> {
        self.status.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn end_with(&self, error: Error) {
        self.end.send_modify(|end| {
            end.get_or_insert(error);
        });
    }
}

/// The sending side of a driver. The driver closes the session when all handles are dropped.
#[derive(Debug)]
pub(super) struct DriverHandle {
    pub shared: Arc<SessionState>,
    pub calls: mpsc::Sender<Call>,
    pub dropped_watches: mpsc::UnboundedSender<String>,
}

struct InFlight {
    xid: i32,
    sent: Duration,
    /// `None` for the driver's own requests.
    call: Option<Call>,
}

/// The state of one connection.
#[derive(Default)]
struct Pipeline {
    output: BytesMut,
    in_flight: VecDeque<InFlight>,
    last_xid: i32,
    /// When the unanswered ping was sent.
    ping_sent: Option<Duration>,
    last_ping: Duration,
    last_received: Duration,
    close_xid: Option<i32>,
}

impl Pipeline {
    /// Records a request that is about to be appended to the output, and returns its xid.
    fn track(&mut self, call: Option<Call>) -> i32 {
        self.last_xid = self.last_xid.checked_add(1).unwrap_or(1);
        self.in_flight.push_back(InFlight {
            xid: self.last_xid,
            sent: lease::now(),
            call,
        });
        self.last_xid
    }

    fn send(&mut self, call: Call) {
        if call.response.is_closed() || call.claimed.swap(true, Ordering::AcqRel) {
            return;
        }
        let frame = call.frame.clone();
        let xid = self.track(Some(call));
        self.output.extend_from_slice(&frame[..4]);
        self.output.extend_from_slice(&xid.to_be_bytes());
        self.output.extend_from_slice(&frame[8..]);
    }

    fn close(&mut self) {
        self.close_xid = Some(self.send_own(&Request::CloseSession));
    }

    fn send_own(&mut self, request: &Request) -> i32 {
        let xid = self.track(None);
        request.encode(xid, &mut self.output);
        xid
    }

    fn ping(&mut self) {
        self.last_ping = lease::now();
        self.ping_sent = Some(self.last_ping);
        Request::Ping.encode(xid::PING, &mut self.output);
    }

    /// How long the server has owed a response without sending anything.
    fn silence(&self) -> Duration {
        let oldest = self.in_flight.front().map(|request| request.sent);
        let since = oldest.into_iter().chain(self.ping_sent).min();
        since.map_or(Duration::ZERO, |since| {
            lease::now().saturating_sub(since.max(self.last_received))
        })
    }
}

enum Interruption {
    Disconnected(String),
    Ended(Error),
}

fn disconnected(reason: impl ToString) -> Interruption {
    Interruption::Disconnected(reason.to_string())
}

struct Driver {
    servers: Servers,
    next_server: usize,
    /// Resumes the session.
    resume: ConnectRequest,
    shared: Arc<SessionState>,
    calls: mpsc::Receiver<Call>,
    dropped_watches: mpsc::UnboundedReceiver<String>,
    watches: WatchRegistry,
}

/// Starts a session on the first server that grants one.
pub(super) async fn start(
    servers: Servers,
    session_timeout: Duration,
    deadline: Instant,
) -> Result<DriverHandle, Error> {
    let request = ConnectRequest {
        timeout_ms: i32::try_from(session_timeout.as_millis())
            .unwrap_or(i32::MAX)
            .max(1),
        password: Bytes::from_static(&[0; PASSWORD_BYTES]),
        read_only: Some(false),
        ..ConnectRequest::default()
    };
    let count = servers.addresses.len();
    // Spreads clients over the servers.
    let first = lease::now().subsec_micros() as usize;
    let mut failure = Error::new(ErrorKind::InvalidRequest, "no server address was given");
    for round in 1.. {
        let mut may_recover = false;
        for index in (first..first + count).map(|index| index % count) {
            let sent = lease::now();
            // A server that hangs leaves time for the others.
            let share =
                deadline.saturating_duration_since(Instant::now()) / if count > 1 { 2 } else { 1 };
            let timeout = share.clamp(BACKOFF.backoff_max, HANDSHAKE_TIMEOUT);
            match servers
                .connect(&servers.addresses[index], &request, timeout)
                .await
            {
                Ok((connection, response)) => {
                    return Ok(spawn(servers, index, connection, response, sent));
                }
                Err(HandshakeError::Rejected(error)) => return Err(error),
                Err(HandshakeError::NotServing(error)) => (failure, may_recover) = (error, true),
                // A TLS failure or a server that is starting says more than a closed port.
                Err(HandshakeError::Unreachable(error)) => {
                    if !may_recover && failure.kind() != ErrorKind::AuthenticationFailed {
                        failure = error;
                    }
                }
            }
        }
        if !may_recover || Instant::now() + BACKOFF.backoff(round) >= deadline {
            break;
        }
        tokio::time::sleep(BACKOFF.backoff(round)).await;
    }
    Err(failure)
}

fn granted_timeout(response: &ConnectResponse) -> Duration {
    Duration::from_millis(response.timeout_ms.unsigned_abs().into())
}

fn spawn(
    servers: Servers,
    index: usize,
    connection: Connection,
    response: ConnectResponse,
    sent: Duration,
) -> DriverHandle {
    let lease = Lease {
        renewed: sent,
        timeout: granted_timeout(&response),
    };
    let shared = Arc::new(SessionState {
        id: response.session_id,
        end: watch::Sender::new(None),
        status: Mutex::new(Status {
            lease,
            outage: None,
        }),
    });
    let (call_sender, calls) = mpsc::channel(REQUESTS_MAX);
    let (watch_sender, dropped_watches) = mpsc::unbounded_channel();
    let driver = Driver {
        servers,
        next_server: index + 1,
        resume: ConnectRequest {
            last_zxid_seen: 0,
            timeout_ms: response.timeout_ms,
            session_id: response.session_id,
            password: response.password,
            read_only: Some(false),
        },
        shared: Arc::clone(&shared),
        calls,
        dropped_watches,
        watches: WatchRegistry::default(),
    };
    tokio::spawn(driver.run(connection));
    DriverHandle {
        shared,
        calls: call_sender,
        dropped_watches: watch_sender,
    }
}

/// Also runs when the runtime shuts down. The reason is set before the fields are dropped, so that waiting callers
/// find it.
impl Drop for Driver {
    fn drop(&mut self) {
        self.shared.end_with(Error::closed());
    }
}

impl Driver {
    async fn run(mut self, mut connection: Connection) {
        let mut outage_start = Instant::now();
        let end = loop {
            let renewed = self.shared.status().lease.renewed;
            let address = connection.address.clone();
            let connected = Instant::now();
            let reason = match self.serve(connection).await {
                Interruption::Ended(error) => break error,
                Interruption::Disconnected(reason) => reason,
            };
            tracing::debug!(
                target: LOG_TARGET,
                session = self.shared.id,
                address,
                reason,
                "ZooKeeper connection lost"
            );
            self.shared.status().outage =
                Some(format!("lost the connection to {address}: {reason}"));
            // A server that hangs up after every handshake must neither end the outage nor cause a busy loop.
            if self.shared.status().lease.renewed > renewed {
                outage_start = Instant::now();
            }
            tokio::time::sleep_until(connected + BACKOFF.backoff_min).await;
            connection = match self.reconnect(outage_start).await {
                Ok(connection) => connection,
                Err(error) => break error,
            };
        };
        self.shared.end_with(end);
    }

    async fn reconnect(&mut self, outage_start: Instant) -> Result<Connection, Error> {
        let session_timeout = self.shared.status().lease.timeout;
        let limit = GIVE_UP_AFTER.max(2 * session_timeout);
        let timeout = (session_timeout / 4).clamp(Duration::from_secs(1), HANDSHAKE_TIMEOUT);
        let mut round = 0;
        loop {
            for _ in 0..self.servers.addresses.len() {
                if self.calls.is_closed() {
                    return Err(Error::closed());
                }
                if outage_start.elapsed() >= limit {
                    let (id, outage) = (
                        self.shared.id,
                        self.shared.status().outage.take().unwrap_or_default(),
                    );
                    let message = format!(
                        "session {id:#x} was given up after {limit:?} without a server ({outage})"
                    );
                    return Err(Error::new(ErrorKind::SessionExpired, message));
                }
                let index = self.next_server % self.servers.addresses.len();
                self.next_server = index + 1;
                match self
                    .servers
                    .connect(&self.servers.addresses[index], &self.resume, timeout)
                    .await
                {
                    Ok((connection, response)) => {
                        let mut status = self.shared.status();
                        // A longer timeout would count only from now, not from the last renewal.
                        status.lease.timeout = granted_timeout(&response).min(session_timeout);
                        status.outage = None;
                        return Ok(connection);
                    }
                    Err(HandshakeError::Rejected(error)) => return Err(error),
                    Err(HandshakeError::NotServing(error) | HandshakeError::Unreachable(error)) => {
                        self.shared.status().outage = Some(error.to_string());
                    }
                }
            }
            round += 1;
            tokio::time::sleep(BACKOFF.backoff(round)).await;
            while let Ok(path) = self.dropped_watches.try_recv() {
                self.watches.prune(&path);
            }
        }
    }

    async fn serve(
        &mut self,
        Connection {
            socket, mut input, ..
        }: Connection,
    ) -> Interruption {
        let (mut reader, mut writer) = tokio::io::split(socket);
        let mut pipeline = Pipeline::default();
        for lists in self.watches.restore(self.resume.last_zxid_seen) {
            Request::SetWatches(lists).encode(xid::SET_WATCHES, &mut pipeline.output);
        }
        pipeline.ping();
        // Frequent pings keep the lease fresh, which leaves most of it for a failover.
        let timeout = self.shared.status().lease.timeout;
        let (ping_interval, silence_limit) = (timeout / 10, timeout * 2 / 5);
        let mut ticks = tokio::time::interval((ping_interval / 2).max(Duration::from_millis(1)));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut is_flushed = true;
        let mut end = self.shared.end.subscribe();
        loop {
            let is_open = pipeline.close_xid.is_none();
            if is_open
                && pipeline.ping_sent.is_none()
                && lease::now() >= pipeline.last_ping + ping_interval
            {
                pipeline.ping();
            }
            let has_space = is_open
                && pipeline.in_flight.len() < REQUESTS_MAX
                && pipeline.output.len() < OUTPUT_BYTES_MAX;
            let must_write = !is_flushed || !pipeline.output.is_empty();
            input.reserve(READ_BYTES);
            // Requests come first, so that one write carries all that are ready. The timer comes last, so that a
            // process that was paused reads its responses before it finds the server silent.
            let step = tokio::select! {
                biased;
                () = end.wait_for(Option::is_some).map(drop), if is_open => {
                    pipeline.close();
                    Ok(())
                }
                call = self.calls.recv(), if has_space => {
                    match call {
                        Some(call) => pipeline.send(call),
                        None => pipeline.close(),
                    }
                    Ok(())
                }
                Some(path) = self.dropped_watches.recv(), if has_space => {
                    self.remove_watches(&path, &mut pipeline);
                    Ok(())
                }
                written = write_some(&mut writer, &mut pipeline.output), if must_write => {
                    written.map(|flushed| is_flushed = flushed).map_err(disconnected)
                }
                read = reader.read_buf(&mut input) => match read {
                    Ok(0) => Err(disconnected("the server closed it")),
                    Ok(_) => self.receive(&mut input, &mut pipeline),
                    Err(error) => Err(disconnected(error)),
                },
                _ = ticks.tick() => match pipeline.silence() >= silence_limit {
                    true => Err(disconnected(format_args!("no response for {silence_limit:?}"))),
                    false => Ok(()),
                },
            };
            if let Err(interruption) = step {
                return interruption;
            }
        }
    }

    fn remove_watches(&mut self, path: &str, pipeline: &mut Pipeline) {
        let unused = self.watches.prune(path);
        if unused.is_empty() || pipeline.close_xid.is_some() {
            return;
        }
        // The removal would also cancel a watch that a request in flight is about to set.
        let calls = pipeline
            .in_flight
            .iter()
            .filter_map(|request| request.call.as_ref());
        if calls
            .filter_map(|call| call.watch.as_ref())
            .any(|(watched, ..)| watched == path)
        {
            return;
        }
        for watcher_type in unused {
            let path = path.to_owned();
            pipeline.send_own(&Request::RemoveWatches { path, watcher_type });
        }
    }

    fn receive(
        &mut self,
        input: &mut BytesMut,
        pipeline: &mut Pipeline,
    ) -> Result<(), Interruption> {
        pipeline.last_received = lease::now();
        while let Some(frame) = split_frame(input, RESPONSE_BYTES_MAX).map_err(disconnected)? {
            let (header, fields) = ReplyHeader::decode(frame).map_err(disconnected)?;
            match header.error {
                ErrorCode::SESSION_EXPIRED
                | ErrorCode::SESSION_CLOSED_REQUIRE_AUTH
                | ErrorCode::AUTH_FAILED => {
                    let session = format!("session {:#x}", self.shared.id);
                    return Err(Interruption::Ended(Error::from_code(
                        header.error,
                        &session,
                    )));
                }
                code @ (ErrorCode::SESSION_MOVED | ErrorCode::CONNECTION_LOSS) => {
                    return Err(disconnected(format_args!("{code:?}")));
                }
                _ => {}
            }
            match header.xid {
                xid::NOTIFICATION => self
                    .watches
                    .notify(WatchEvent::decode(fields).map_err(disconnected)?),
                xid::PING => self.renew(pipeline.ping_sent.take(), header.error),
                xid::SET_WATCHES if header.error == ErrorCode::OK => {}
                // Fails the watches, which would otherwise never fire.
                xid::SET_WATCHES => self.watches = WatchRegistry::default(),
                _ => self.complete(header, fields, pipeline)?,
            }
        }
        Ok(())
    }

    /// Only an answer from the tree itself proves that the session was renewed.
    fn renew(&self, sent: Option<Duration>, code: ErrorCode) {
        let is_proof = matches!(
            code,
            ErrorCode::OK | ErrorCode::NO_NODE | ErrorCode::NODE_EXISTS | ErrorCode::BAD_VERSION
        );
        if let Some(sent) = sent.filter(|_| is_proof) {
            let lease = &mut self.shared.status().lease;
            lease.renewed = lease.renewed.max(sent);
        }
    }

    fn complete(
        &mut self,
        header: ReplyHeader,
        fields: Bytes,
        pipeline: &mut Pipeline,
    ) -> Result<(), Interruption> {
        let request = pipeline
            .in_flight
            .pop_front()
            .filter(|request| request.xid == header.xid);
        let request = request.ok_or_else(|| {
            disconnected(format_args!("unexpected response with xid {}", header.xid))
        })?;
        self.resume.last_zxid_seen = self.resume.last_zxid_seen.max(header.zxid);
        self.renew(Some(request.sent), header.error);
        if let Some(call) = request.call {
            // The watch is registered before the next frame is read, which may be its notification.
            if let Some((path, kind, sink)) = call.watch {
                let kind = match header.error {
                    ErrorCode::OK => Some(kind),
                    ErrorCode::NO_NODE if call.opcode == opcode::EXISTS => Some(WatchKind::Exists),
                    _ => None,
                };
                if let Some(kind) = kind {
                    let is_dropped = sink.is_closed();
                    self.watches.add(path.clone(), kind, sink);
                    if is_dropped {
                        self.remove_watches(&path, pipeline);
                    }
                }
            }
            // The copy keeps a small node from pinning the whole read buffer.
            call.response
                .send((header.error, Bytes::copy_from_slice(&fields)))
                .ok();
        }
        match pipeline.close_xid == Some(header.xid) {
            true => Err(Interruption::Ended(Error::closed())),
            false => Ok(()),
        }
    }
}

/// Writes part of the output, or flushes the socket if there is none. Returns whether it flushed. Cancel safe.
async fn write_some(
    writer: &mut (impl AsyncWrite + Unpin),
    output: &mut BytesMut,
) -> std::io::Result<bool> {
    if output.is_empty() {
        return writer.flush().await.map(|()| true);
    }
    match writer.write_buf(output).await? {
        0 => Err(std::io::ErrorKind::WriteZero.into()),
        _ => Ok(false),
    }
}
