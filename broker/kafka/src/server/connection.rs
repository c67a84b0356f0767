//! One client connection: reads frames, dispatches the requests in order, and writes the responses
//! in order.
//!
//! Requests run on the connection's own task, so writing a response needs no task switch. Those whose cost grows
//! with the cluster run in a request pool instead ([`RequestScheduling`]).
//! The [`Authenticator`] handles requests until the client has logged in. These resources are bounded:
//! - The number of requests in flight, which also bounds the memory of small frames.
//! - The bytes of large frames while they arrive and are handled, by the broker's memory budget.
//! - The bytes that wait to be written. Reading pauses at the limit, and `limits.unread_bytes`
//!   bounds the total of all connections.
//! - The time spent idle, in the middle of a frame, or with unread responses.

use super::outbox::Outbox;
use super::pipeline::{Pipeline, PipelineDepth, kind};
use super::proxy;
use crate::api::{
    ClientQuirks, Handler, HandlerFuture, HandlerOutcome, RequestContext, RequestScheduling,
    RequestTimer, SharedResponse,
};
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use futures_util::stream::{BoxStream, FuturesOrdered, SelectAll, StreamExt, select_all, unfold};
use logd_base::login::{AuthError, Authenticator, Disposition};
use logd_base::metrics;
use logd_base::wakeups::WakerProxy;
use logd_network::{
    ClientRegistration, ConnectionDeadlines, ConnectionLimits, FrameReader, IoState,
    ListenerSettings, MemoryPermit, ReadProgress, RequestPanicked, RequestQueue, SharedLimits,
    TimeoutKind, log_closed, log_rejected, record_tls_client,
};
use logd_proto::api::served::{
    ApiKey, HeaderError, Request, RequestHeader, Response, split_request, unsupported_api_versions,
};
use logd_proto::frame::{FrameError, SIZE_BYTES};
use logd_proto::share_fetch;
use std::convert::Infallible;
use std::future::{Future, poll_fn};
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::sync::watch;
use tokio::time::{Instant, Sleep, timeout};
use tracing::{debug, warn};

/// Reading pauses while more response bytes than this wait to be written.
const UNWRITTEN_BYTES_MAX: usize = 1 << 20;

/// A connection lets other tasks run after so many bytes of requests and responses. tokio's budget counts only operations.
const BYTES_PER_YIELD: usize = 256 << 10;

/// When a connection closes, the time allowed for each write, and then for the client to close its
/// side.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// What to do about a client that speaks TLS to a listener that has none.
const WITHOUT_TLS: &str =
    " (in Kafka's clients: security.protocol=PLAINTEXT; or give this broker tls.cert_file)";

#[derive(Debug, thiserror::Error)]
enum CloseReason {
    #[error("closed by the client")]
    ByClient,
    #[error("the broker is stopping")]
    Stopping,
    #[error(transparent)]
    Timeout(#[from] TimeoutKind),
    #[error(
        "clients leave more than limits.unread_bytes of answers unread, and this one has left most \
         for longest"
    )]
    UnreadResponses,
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error(transparent)]
    Header(#[from] HeaderError),
    #[error("{0}")]
    Request(#[from] logd_proto::api::DecodeError),
    #[error("an answer does not encode: {0}")]
    Encode(#[from] logd_proto::api::EncodeError),
    #[error("a request of a kind that gets no answer failed")]
    ClosedByHandler,
    #[error(transparent)]
    Panicked(#[from] RequestPanicked),
    #[error(transparent)]
    Login(#[from] AuthError),
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl CloseReason {
    fn report(self, peer: SocketAddr, listener: &str) {
        if let Some(label) = self.label() {
            metrics::connection_closed(label);
        }
        match self {
            Self::ByClient
            | Self::Stopping
            | Self::Timeout(TimeoutKind::Idle)
            // The login service has logged these.
            | Self::Login(AuthError::Rejected(_) | AuthError::TokenRejected)
            | Self::Io(_) => debug!(%peer, %listener, reason = %self, "connection ended"),
            Self::Encode(_) => warn!(%peer, %listener, reason = %self, "connection closed"),
            Self::Login(why) => log_rejected(peer, listener, &why.to_string()),
            Self::Frame(FrameError::Tls) => {
                record_tls_client(peer);
                log_closed(peer, listener, &format!("{self}{WITHOUT_TLS}"));
            }
            Self::Frame(error) if proxy::is_header(error) => {
                log_closed(peer, listener, &proxy::ProxyError::Untrusted.to_string())
            }
            _ => log_closed(peer, listener, &self.to_string()),
        }
    }

    /// The metric label, if the broker closed the connection and no other metric records why.
    fn label(&self) -> Option<&'static str> {
        Some(match self {
            Self::Timeout(TimeoutKind::Idle) => "idle",
            Self::Timeout(TimeoutKind::Handshake) => "handshake",
            Self::Timeout(TimeoutKind::Stalled) => "stalled",
            Self::Timeout(TimeoutKind::Slow) => "slow",
            Self::Timeout(TimeoutKind::Starved) => "starved",
            Self::Timeout(TimeoutKind::Unread) | Self::UnreadResponses => "unread",
            Self::Frame(_) => "frame_size",
            Self::Header(_) | Self::Request(_) => "malformed",
            Self::Login(_) => "login",
            Self::ByClient
            | Self::Stopping
            | Self::Encode(_)
            | Self::ClosedByHandler
            | Self::Panicked(_)
            | Self::Io(_) => {
                return None;
            }
        })
    }
}

/// A response that may have to wait for those before it.
struct EncodedResponse {
    chunks: Vec<Bytes>,
    /// The client has exceeded its quota, and nothing is read from it for so long.
    muted: Duration,
    /// When a produce request's outcome was known.
    completed_at: Option<Instant>,
}

type ResponseFuture = Pin<Box<dyn Future<Output = Result<EncodedResponse, CloseReason>> + Send>>;

/// A client, and what its listener provides.
pub struct Connection<H> {
    pub peer: SocketAddr,
    pub listener: Arc<str>,
    pub handler: Arc<H>,
    pub limits: SharedLimits,
    pub settings: ListenerSettings,
    pub authenticator: Authenticator,
    /// Turns true when the broker stops: no new requests, then a clean end.
    pub stopping: watch::Receiver<bool>,
}

impl<H: Handler> Connection<H> {
    /// Serves the connection until it closes, and logs why it did.
    pub async fn serve(self, socket: impl AsyncRead + AsyncWrite + Unpin) {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        let id = NEXT_ID.fetch_add(1, Ordering::Relaxed);
        let (peer, listener, handler) = (self.peer, self.listener.clone(), self.handler.clone());
        let Err(reason) = ConnectionState::new(self, id, socket).run().await;
        handler.connection_closed(id);
        reason.report(peer, &listener);
    }
}

/// A request moves from `inbox` through `pipeline` to `in_flight`, and its response from there to `outbox`.
struct ConnectionState<S, H> {
    connection: Connection<H>,
    id: u64,
    registration: ClientRegistration,
    quirks: ClientQuirks,
    /// The last value of `connection.settings.limits`.
    limits: ConnectionLimits,
    /// All connections share the watch channels. `SelectAll` touches one only when it has changed.
    changes: SelectAll<BoxStream<'static, ()>>,

    inbox: FrameReader,
    pipeline: Pipeline,
    in_flight: FuturesOrdered<ResponseFuture>,
    outbox: Outbox,
    bytes_since_yield: usize,

    deadlines: ConnectionDeadlines,
    read_progress: ReadProgress,
    /// Since when the broker has not read. That time does not count against the client.
    paused_since: Option<Instant>,

    has_produce_quota: bool,
    muted_until: Option<Instant>,
    /// The last response exceeded a quota. Requests then run one at a time, because a burst would disturb other clients.
    throttled: bool,
    /// Closes the connection as soon as the requests in flight are answered.
    auth_failure: Option<AuthError>,

    /// Last, so that the client sees the socket close only after everything above is released.
    reader: ReadHalf<S>,
    writer: WriteHalf<S>,
}

impl<S: AsyncRead + AsyncWrite + Unpin, H: Handler> ConnectionState<S, H> {
    fn new(mut connection: Connection<H>, id: u64, socket: S) -> Self {
        let limits = *connection.settings.limits.borrow_and_update();
        let (reader, writer) = tokio::io::split(socket);
        Self {
            registration: connection.limits.clients().register(
                connection.peer.ip(),
                connection.listener.clone(),
                connection.authenticator.is_encrypted(),
            ),
            id,
            quirks: ClientQuirks::default(),
            limits,
            changes: select_all([
                changes_of(&connection.stopping),
                changes_of(&connection.settings.limits),
                changes_of(&connection.settings.admission),
            ]),
            inbox: FrameReader::default(),
            pipeline: Pipeline::default(),
            in_flight: FuturesOrdered::new(),
            outbox: Outbox::default(),
            bytes_since_yield: 0,
            deadlines: ConnectionDeadlines::new(limits.timeouts, Instant::now()),
            read_progress: connection.limits.track_reads(),
            paused_since: None,
            has_produce_quota: false,
            muted_until: None,
            throttled: false,
            auth_failure: None,
            reader,
            writer,
            connection,
        }
    }

    /// Each pass starts a request, parses a frame, or waits for one event.
    async fn run(&mut self) -> Result<Infallible, CloseReason> {
        let mut timer = pin!(tokio::time::sleep(Duration::ZERO));
        let waker = WakerProxy::default();
        loop {
            if self.bytes_since_yield >= BYTES_PER_YIELD {
                self.bytes_since_yield = 0;
                tokio::task::yield_now().await;
            }
            self.apply_settings();
            let draining = *self.connection.stopping.borrow() || self.auth_failure.is_some();
            if draining && self.in_flight.is_empty() {
                self.close_gracefully().await;
                return Err(self
                    .auth_failure
                    .take()
                    .map_or(CloseReason::Stopping, CloseReason::Login));
            }
            self.unmute_if_due();
            let depth = self.depth();
            let accepts = !draining && self.has_capacity(depth);
            if accepts
                && let Some((frame, memory)) =
                    self.pipeline.take_next(depth, &self.connection.limits)
            {
                self.start_request(frame, memory).await?;
                continue;
            }
            let reads = accepts && !self.pipeline.is_blocked();
            if reads && self.parse_frame()? {
                continue;
            }
            let has_deadline = self.check_deadlines(reads, timer.as_mut())?;
            let awaits_response = !self.in_flight.is_empty();
            let response = poll_fn(|cx| waker.poll(cx, |cx| self.in_flight.poll_next_unpin(cx)));
            tokio::select! {
                biased;
                () = self.read_progress.shed() => return Err(CloseReason::UnreadResponses),
                written = self.outbox.write(&mut self.writer), if !self.outbox.is_done() => self.on_written(written?),
                Some(first) = response, if awaits_response => self.on_responses(first)?,
                read = self.inbox.fill(&mut self.reader, &self.connection.limits), if reads => match read? {
                    0 => return Err(self.on_end_of_stream().await),
                    bytes => self.on_read(bytes),
                },
                Some(()) = self.changes.next() => {}
                () = &mut timer, if has_deadline => {}
            }
        }
    }

    fn apply_settings(&mut self) {
        let ListenerSettings { admission, limits } = &mut self.connection.settings;
        if admission.has_changed().unwrap_or(false) {
            let admission = admission.borrow_and_update().clone();
            if !self.connection.authenticator.reconfigure(admission) {
                self.auth_failure.get_or_insert(AuthError::Revoked);
            }
        }
        if limits.has_changed().unwrap_or(false) {
            self.limits = *limits.borrow_and_update();
            self.deadlines.set_timeouts(self.limits.timeouts);
        }
    }

    fn unmute_if_due(&mut self) {
        if self.muted_until.is_some_and(|at| at <= Instant::now()) {
            (self.muted_until, self.paused_since) = (None, None);
            self.deadlines.resume(Instant::now());
        }
    }

    fn depth(&self) -> PipelineDepth {
        PipelineDepth {
            base: self.limits.in_flight_max,
            // A quota is charged with the response, so extra requests would be a burst beyond it.
            extra_produce: match self.has_produce_quota {
                true => 0,
                false => self.limits.extra_produce_max,
            },
        }
    }

    fn has_capacity(&self, depth: PipelineDepth) -> bool {
        self.muted_until.is_none()
            && (!self.throttled || self.in_flight.is_empty())
            && self.pipeline.has_capacity(depth)
            && self.outbox.bytes <= UNWRITTEN_BYTES_MAX
    }

    /// Moves a frame from the inbox to the pipeline. False if none is complete.
    fn parse_frame(&mut self) -> Result<bool, FrameError> {
        let authenticator = &mut self.connection.authenticator;
        let limit = authenticator.frame_bytes_max(self.limits.frame_bytes_max);
        let (frame, memory) = match self.inbox.next_frame(limit) {
            Ok(Some(next)) => next,
            Ok(None) => return Ok(false),
            Err(FrameError::Zero) if authenticator.accepts_empty_frame() => {
                self.inbox.take_empty_frame()
            }
            Err(error) => return Err(error),
        };
        let now = Instant::now();
        if authenticator.has_expired(kind(&frame), now) {
            self.auth_failure.get_or_insert(AuthError::SessionExpired);
        } else {
            self.deadlines.on_request(now, self.inbox.buffered().len());
            metrics::bytes_received(SIZE_BYTES + frame.len());
            self.pipeline.put(frame, memory);
        }
        Ok(true)
    }

    async fn start_request(
        &mut self,
        frame: Bytes,
        memory: MemoryPermit,
    ) -> Result<(), CloseReason> {
        let authenticator = &mut self.connection.authenticator;
        authenticator.detect_gssapi(&frame);
        match authenticator.classify(kind(&frame), Instant::now()) {
            Disposition::Serve => {
                self.pipeline.started(&frame);
                self.bytes_since_yield += frame.len();
                let response = self.dispatch(frame, memory).await?;
                self.in_flight.push_back(response);
            }
            Disposition::Authenticate => Box::pin(self.authenticate(frame)).await,
            Disposition::Close(why) => self.auth_failure = Some(why),
        }
        Ok(())
    }

    async fn authenticate(&mut self, frame: Bytes) {
        let Connection {
            peer,
            listener,
            authenticator,
            ..
        } = &mut self.connection;
        let nonce = format!("{:032x}", rand::random::<u128>());
        let reply = authenticator
            .authenticate(frame, peer.ip(), Instant::now(), &nonce)
            .await;
        authenticator.record(&reply, listener, *peer).await;
        self.outbox.push(reply.chunks);
        self.auth_failure = self.auth_failure.take().or(reply.closes);
    }

    /// Decodes a request and passes it to the handler.
    async fn dispatch(
        &mut self,
        frame: Bytes,
        memory: MemoryPermit,
    ) -> Result<ResponseFuture, CloseReason> {
        let Connection {
            peer,
            listener,
            handler,
            ..
        } = &self.connection;
        let principal = self.connection.authenticator.principal();
        let request_bytes = frame.len();
        let (header, body) = match split_request(frame) {
            Err(HeaderError::UnsupportedVersion {
                api: ApiKey::ApiVersions,
                correlation_id,
                ..
            }) => {
                let ready = EncodedResponse {
                    chunks: unsupported_api_versions(correlation_id)?.into_chunks(),
                    muted: Duration::ZERO,
                    completed_at: None,
                };
                return Ok(Box::pin(std::future::ready(Ok(ready))));
            }
            other => other?,
        };
        let RequestHeader {
            api,
            version,
            correlation_id,
            client_id,
        } = header;
        // A client asks for the versions before it logs in, so it has no identity yet.
        if api != ApiKey::ApiVersions {
            self.registration
                .identify(principal, client_id.as_deref().unwrap_or_default());
        }
        let context = RequestContext {
            client_id,
            principal: principal.clone(),
            peer: *peer,
            connection: self.id,
            listener: listener.clone(),
            api,
            version,
            request_bytes,
            quirks: self.quirks,
        };
        let handler = Arc::clone(handler);
        let mut responder = Responder {
            api,
            version,
            correlation_id,
            timer: handler.request_timer(&context),
            memory,
            // A fetch measures its own time: it may have been parked for most of it.
            started: (!matches!(api, ApiKey::Fetch | ApiKey::ShareFetch)).then(Instant::now),
        };
        let has_quota = responder.timer.has_quota();
        let queue = match handler.scheduling(&context, &body, has_quota) {
            RequestScheduling::Inline => None,
            RequestScheduling::Change(queue) => Some(queue),
            RequestScheduling::Read(queue) => {
                return Ok(run_in_pool(queue, responder.handle(handler, context, body)));
            }
            RequestScheduling::Shared(queue, shared) => {
                return Ok(responder.share(handler, context, body, queue, shared));
            }
        };
        let request = responder.decode(body)?;
        if let Request::ApiVersions(request) = &request {
            self.quirks = ClientQuirks::of(
                version,
                &request.client_software_name,
                &request.client_software_version,
            );
        }
        if api == ApiKey::Produce {
            self.has_produce_quota = has_quota || handler.has_produce_quota(&context);
        }
        let starting = pin!(handler.handle(context, request));
        let starting = responder.timer.measure_polls(starting);
        let outcome = self.respond_during(starting).await?;
        let response = responder.respond(outcome);
        Ok(match queue {
            Some(queue) => run_in_pool(queue, response),
            None => response,
        })
    }

    /// Writes earlier responses while a request waits to be queued, for example for a saturated disk.
    async fn respond_during<T>(
        &mut self,
        queueing: impl Future<Output = T>,
    ) -> Result<T, CloseReason> {
        let mut queueing = pin!(queueing);
        loop {
            let step = tokio::select! {
                biased;
                queued = &mut queueing => return Ok(queued),
                written = self.outbox.write(&mut self.writer), if !self.outbox.is_done() => {
                    written.map(|bytes| self.on_written(bytes)).map_err(CloseReason::Io)
                }
                // Unread responses are not accounted for here, so they must not pile up.
                Some(first) = self.in_flight.next(), if self.outbox.is_done() => self.on_responses(first),
            };
            if let Err(reason) = step {
                // Handlers are not cancelled halfway.
                drop(queueing.await);
                return Err(reason);
            }
        }
    }

    /// Fails if a deadline has passed, and sets the timer for the next. False if there is none.
    fn check_deadlines(
        &mut self,
        reads: bool,
        timer: Pin<&mut Sleep>,
    ) -> Result<bool, CloseReason> {
        if reads {
            let paused = self.paused_since.take().map(|since| since.elapsed());
            self.deadlines
                .exclude_pause(self.inbox.take_waited() + paused.unwrap_or_default());
        } else {
            self.paused_since.get_or_insert_with(Instant::now);
        }
        let io_state = IoState {
            is_receiving: reads && !self.inbox.is_empty(),
            waiting: !self.in_flight.is_empty() || self.muted_until.is_some(),
            has_unread_responses: !self.outbox.is_done(),
        };
        self.deadlines
            .set_handshake_required(self.connection.authenticator.awaits_first_login());
        let (now, login) = (Instant::now(), self.connection.authenticator.deadline());
        if login.is_some_and(|at| at <= now) {
            return Err(AuthError::TimedOut.into());
        }
        if self
            .deadlines
            .next_deadline(io_state)
            .is_some_and(|at| at <= now)
            && let Some(timeout) = self.deadlines.expired(now, io_state)
        {
            return Err(timeout.into());
        }
        self.read_progress.set_unread(now, self.outbox.bytes);
        // Asked again, because `expired` extends the deadline of a frame that makes progress.
        let all = [
            self.deadlines.next_deadline(io_state),
            self.read_progress.next_deadline(),
            login,
            self.muted_until,
        ];
        let next = all.into_iter().flatten().min();
        // Most deadlines only move away, and waking too early is harmless.
        if let Some(at) = next
            && (at < timer.deadline() || timer.deadline() <= now)
        {
            timer.reset(at);
        }
        Ok(next.is_some())
    }

    fn on_read(&mut self, bytes: usize) {
        let now = Instant::now();
        self.deadlines.on_bytes_received(now, bytes);
        self.connection.authenticator.bytes_arrived(now);
    }

    fn on_written(&mut self, bytes: usize) {
        self.deadlines.on_progress(Instant::now());
        self.read_progress.on_read(bytes);
        self.bytes_since_yield += bytes;
    }

    /// Queues all responses that are ready, so that they go out in one write.
    fn on_responses(
        &mut self,
        first: Result<EncodedResponse, CloseReason>,
    ) -> Result<(), CloseReason> {
        let now = Instant::now();
        self.deadlines.on_progress(now);
        let more = std::iter::from_fn(|| self.in_flight.next().now_or_never().flatten());
        for response in std::iter::once(first).chain(more) {
            if response.is_err() {
                // Write the earlier responses, as far as the socket accepts them without blocking.
                drop(self.outbox.write(&mut self.writer).now_or_never());
            }
            let response = response?;
            self.pipeline.completed();
            if let Some(completed_at) = response.completed_at {
                metrics::produce_stage(metrics::Stage::Respond, now - completed_at);
            }
            self.throttled = !response.muted.is_zero();
            if self.throttled {
                self.muted_until = self.muted_until.max(Some(now + response.muted));
            }
            self.outbox.push(response.chunks);
        }
        Ok(())
    }

    /// A producer with acks=0 closes without waiting; its records still count in metrics and quotas.
    async fn on_end_of_stream(&mut self) -> CloseReason {
        if self.pipeline.has_only_produce() {
            let _ = timeout(CLOSE_TIMEOUT, self.in_flight.by_ref().count()).await;
        }
        CloseReason::ByClient
    }

    /// Lets the responses arrive, if the client reads them. Closing a socket that still has unread requests resets it,
    /// and a reset discards the responses that are on their way.
    async fn close_gracefully(&mut self) {
        while !self.outbox.is_done() {
            let written = timeout(CLOSE_TIMEOUT, self.outbox.write(&mut self.writer)).await;
            if !matches!(written, Ok(Ok(_))) {
                return;
            }
        }
        let mut discarded = [0; 4096];
        let linger = self.connection.settings.admission.borrow().failure_delay;
        if let Some(AuthError::Rejected(_) | AuthError::TokenRejected) = self.auth_failure
            && !linger.is_zero()
        {
            // Some clients lose a response that arrives together with the close. One that closes first has read it.
            let _ = timeout(linger, self.reader.read(&mut discarded)).await;
        }
        let closed_by_client = async {
            self.writer.shutdown().await?;
            while self.reader.read(&mut discarded).await? > 0 {}
            io::Result::Ok(())
        };
        let _ = timeout(CLOSE_TIMEOUT, closed_by_client).await;
    }
}

/// A request from its dispatch until its response is encoded.
struct Responder {
    api: ApiKey,
    version: i16,
    correlation_id: i32,
    timer: RequestTimer,
    memory: MemoryPermit,
    /// `None` if the request's duration is recorded elsewhere.
    started: Option<Instant>,
}

impl Responder {
    fn decode(&mut self, body: Bytes) -> Result<Request, CloseReason> {
        let (api, version) = (self.api, self.version);
        let request = self.timer.measure(|| Request::decode(api, version, body))?;
        Ok(request)
    }

    /// Awaits the outcome of a handler that has started, and encodes it.
    fn respond(self, mut outcome: HandlerFuture) -> ResponseFuture {
        let Self {
            api,
            version,
            correlation_id,
            mut timer,
            memory,
            started,
        } = self;
        Box::pin(async move {
            let outcome = timer.measure_polls(outcome.as_mut()).await;
            if let Some(started) = started {
                metrics::request_answered(api, started.elapsed());
            }
            drop(memory);
            let (mut response, records) = match outcome {
                HandlerOutcome::Respond(response) => (response, Vec::new()),
                HandlerOutcome::ShareFetch(response, records) => (response.into(), records),
                // As in Kafka, the time of a request without a response is not charged.
                HandlerOutcome::NoResponse(muted) => {
                    return Ok(EncodedResponse {
                        completed_at: None,
                        muted,
                        chunks: Vec::new(),
                    });
                }
                HandlerOutcome::Close => return Err(CloseReason::ClosedByHandler),
            };
            let completed_at = (api == ApiKey::Produce).then(Instant::now);
            let muted = timer.throttle(&mut response, version);
            let encoded = timer.measure(|| match response {
                Response::ShareFetch(response) => {
                    share_fetch::encode_response(&response, records, version, correlation_id)
                }
                other => other.encode(version, correlation_id),
            })?;
            timer.finish();
            Ok(EncodedResponse {
                chunks: encoded.into_chunks(),
                muted,
                completed_at,
            })
        })
    }

    /// All of a request's work, from its decoding on. None of it is done before the result is polled.
    fn handle<H: Handler>(
        mut self,
        handler: Arc<H>,
        context: RequestContext,
        body: Bytes,
    ) -> ResponseFuture {
        Box::pin(async move {
            let request = self.decode(body)?;
            let outcome: HandlerFuture = Box::pin(async move {
                let started = handler.handle(context, request).await;
                started.await
            });
            self.respond(outcome).await
        })
    }

    /// Handles the request in the pool, unless an identical one is handled first.
    fn share<H: Handler>(
        mut self,
        handler: Arc<H>,
        context: RequestContext,
        body: Bytes,
        queue: RequestQueue,
        shared: SharedResponse,
    ) -> ResponseFuture {
        let (api, correlation_id, started) = (self.api, self.correlation_id, self.started.take());
        let response = self.handle(handler, context, body);
        let work: BoxFuture<'static, Result<Bytes, CloseReason>> = Box::pin(async move {
            let chunks = response.await?.chunks;
            Ok(Bytes::from(chunks.concat()))
        });
        Box::pin(async move {
            let frame = shared.get_or_compute(queue, work).await?;
            if let Some(started) = started {
                metrics::request_answered(api, started.elapsed());
            }
            let own_id = Bytes::copy_from_slice(&correlation_id.to_be_bytes());
            let rest = frame.slice(SIZE_BYTES + own_id.len()..);
            Ok(EncodedResponse {
                chunks: vec![frame.slice(..SIZE_BYTES), own_id, rest],
                muted: Duration::ZERO,
                completed_at: None,
            })
        })
    }
}

fn run_in_pool(queue: RequestQueue, response: ResponseFuture) -> ResponseFuture {
    Box::pin(async move { queue.run(response).await? })
}

fn changes_of<T: Send + Sync + 'static>(channel: &watch::Receiver<T>) -> BoxStream<'static, ()> {
    Box::pin(unfold(channel.clone(), |mut channel| async {
        channel.changed().await.ok().map(|()| ((), channel))
    }))
}
