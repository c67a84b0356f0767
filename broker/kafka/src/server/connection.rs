//! One connection: reads frames, hands requests over in order, writes the answers in order.
//!
//! Everything happens on the connection's own task, so that an answer needs no hop to be written.
//! Bounds: requests in flight; bytes of large frames while they arrive and are worked on (by the
//! broker's budget; small frames are bounded by their number); bytes waiting to be written (no more
//! requests are read until they are written; `unread` bounds those of all connections); and time:
//! idle, mid-frame, and with unread answers. What comes before a client is let in is for its [`Authenticator`].

use super::outbox::Outbox;
use super::pipeline::{Depth, Pipeline, kind};
use super::proxy;
use crate::api::{Answer, Context, Handler};
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::stream::{BoxStream, FuturesOrdered, StreamExt, select_all, unfold};
use logd_base::access::Principal;
use logd_base::login::{
    Admission, Attempt, AuthError, Authenticator, Disposition, Failures, Reply,
};
use logd_base::metrics;
use logd_network::{
    ClientRegistration, ConnectionLimits, Deadlines, Inbox, IoState, MemoryPermit, SharedLimits,
    TimeoutKind, log_closed, log_rejected, record_tls_client,
};
use logd_proto::api::served::{
    ApiKey, HeaderError, Request, RequestHeader, split_request, unsupported_api_versions,
};
use logd_proto::frame::{FrameError, SIZE_BYTES};
use parking_lot::Mutex;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{debug, warn};

/// Answers that may wait to be written before no more requests are read.
const UNWRITTEN_BYTES_MAX: usize = 1 << 20;

/// When a connection ends, how long its client may read nothing, and then how long it may take to
/// close.
const PARTING: Duration = Duration::from_secs(1);

/// What to do about a client that speaks TLS to a listener that has none.
const WITHOUT_TLS: &str =
    " (in Kafka's clients: security.protocol=PLAINTEXT; or give this broker tls.cert_file)";

#[derive(Debug, thiserror::Error)]
enum Ended {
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
    Unread,
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error(transparent)]
    Header(#[from] HeaderError),
    #[error("{0}")]
    Request(#[from] logd_proto::api::DecodeError),
    #[error("an answer does not encode: {0}")]
    Encode(#[from] logd_proto::api::EncodeError),
    #[error("a request of a kind that gets no answer failed")]
    Refused,
    #[error(transparent)]
    Login(#[from] AuthError),
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl Ended {
    /// What metrics call it, where the broker ended the connection and nothing else tells why.
    fn label(&self) -> Option<&'static str> {
        Some(match self {
            Ended::Timeout(TimeoutKind::Idle) => "idle",
            Ended::Timeout(TimeoutKind::Handshake) => "handshake",
            Ended::Timeout(TimeoutKind::Stalled) => "stalled",
            Ended::Timeout(TimeoutKind::Slow) => "slow",
            Ended::Timeout(TimeoutKind::Starved) => "starved",
            Ended::Timeout(TimeoutKind::Unread) | Ended::Unread => "unread",
            Ended::Frame(_) => "frame_size",
            Ended::Header(_) | Ended::Request(_) => "malformed",
            Ended::Login(_) => "login",
            Ended::ByClient
            | Ended::Stopping
            | Ended::Encode(_)
            | Ended::Refused
            | Ended::Io(_) => return None,
        })
    }
}

/// An encoded answer, which may have to wait for its turn.
struct Ready {
    chunks: Vec<Bytes>,
    /// The client has used more than its quota, and nothing is read from it for so long.
    muted: Duration,
    /// When a produce request's outcome was known.
    settled: Option<Instant>,
}

type InFlight = Pin<Box<dyn Future<Output = Result<Ready, Ended>> + Send>>;

/// A connection and everything it holds.
pub struct Connection<S, H> {
    pub socket: S,
    pub peer: SocketAddr,
    pub listener: Arc<str>,
    pub handler: Arc<H>,
    pub limits: SharedLimits,
    /// Who is let in now, and who is here.
    pub admission: watch::Receiver<Arc<Admission>>,
    pub authenticator: Authenticator,
    pub failures: Arc<Mutex<Failures>>,
    /// A change applies at once.
    pub bounds: watch::Receiver<ConnectionLimits>,
    /// Turns true when the broker stops: no new requests, then a clean end.
    pub stopping: watch::Receiver<bool>,
}

impl<S, H> Connection<S, H>
where
    S: AsyncRead + AsyncWrite + Unpin,
    H: Handler,
{
    /// Serves the connection until it ends, and says why in the log.
    pub async fn serve(self) {
        let (peer, listener) = (self.peer, self.listener.clone());
        let ended = self.run().await;
        if let Some(reason) = ended.label() {
            metrics::connection_closed(reason);
        }
        match ended {
            Ended::ByClient
            | Ended::Stopping
            | Ended::Timeout(TimeoutKind::Idle)
            | Ended::Login(AuthError::TokenRejected)
            | Ended::Io(_) => {
                debug!(%peer, %listener, reason = %ended, "connection ended")
            }
            Ended::Encode(_) => warn!(%peer, %listener, reason = %ended, "connection closed"),
            Ended::Login(why) => log_rejected(peer, &listener, &why.to_string()),
            _ => {
                let mut reason = ended.to_string();
                if matches!(ended, Ended::Frame(FrameError::Tls)) {
                    record_tls_client(peer);
                    reason += WITHOUT_TLS;
                }
                if matches!(ended, Ended::Frame(error) if proxy::is_header(error)) {
                    reason = proxy::ProxyError::Untrusted.to_string();
                }
                log_closed(peer, &listener, &reason);
            }
        }
    }

    async fn run(self) -> Ended {
        let Self {
            socket,
            peer,
            listener,
            handler,
            limits,
            mut admission,
            mut authenticator,
            failures,
            bounds: mut changing,
            stopping,
        } = self;
        let mut bounds = *changing.borrow_and_update();
        let (mut reader, mut writer) = tokio::io::split(socket);
        let (mut inbox, mut outbox) = (Inbox::default(), Outbox::default());
        let mut in_flight: FuturesOrdered<InFlight> = FuturesOrdered::new();
        let mut pipeline = Pipeline::default();
        // A quota is charged with the response, so extra requests would be a burst beyond it.
        let mut has_quota = false;
        let mut deadlines = Deadlines::new(bounds.timeouts, Instant::now());
        let mut reading = limits.track_reads();
        let clients = limits.clients();
        let mut registration =
            clients.register(peer.ip(), listener.clone(), authenticator.is_encrypted());
        let mut held_back: Option<Instant> = None;
        let mut muted: Option<Instant> = None;
        // It has a quota and uses all of it: one request at a time, as several would come as a burst that others notice.
        let mut throttled = false;
        // Why the connection ends as soon as what is in flight is answered.
        let mut parting: Option<AuthError> = None;
        let mut timer = pin!(tokio::time::sleep(Duration::ZERO));
        // All connections share these channels. `SelectAll` touches one only when it has changed.
        let mut changes = select_all([
            changes_of(&stopping),
            changes_of(&changing),
            changes_of(&admission),
        ]);
        loop {
            if admission.has_changed().unwrap_or(false) {
                let now = admission.borrow_and_update().clone();
                if !authenticator.reconfigure(now) {
                    parting.get_or_insert(AuthError::Revoked);
                }
            }
            if changing.has_changed().unwrap_or(false) {
                bounds = *changing.borrow_and_update();
                deadlines.set_timeouts(bounds.timeouts);
            }
            let draining = *stopping.borrow() || parting.is_some();
            if draining && in_flight.is_empty() {
                // Some clients forget an answer that comes together with the end.
                let refused = matches!(
                    parting,
                    Some(AuthError::Rejected(_) | AuthError::TokenRejected)
                );
                let lingers = refused.then(|| admission.borrow().failure_delay);
                part(reader, writer, outbox, lingers.unwrap_or_default()).await;
                return parting.map_or(Ended::Stopping, Ended::Login);
            }
            if muted.is_some_and(|until| until <= Instant::now()) {
                (muted, held_back) = (None, None);
                deadlines.resume(Instant::now());
            }
            let depth = Depth {
                base: bounds.in_flight_max,
                extra_produce: if has_quota {
                    0
                } else {
                    bounds.extra_produce_max
                },
            };
            let takes = !draining
                && muted.is_none()
                && (!throttled || in_flight.is_empty())
                && pipeline.has_capacity(depth)
                && outbox.bytes <= UNWRITTEN_BYTES_MAX;
            if takes && let Some((frame, held)) = pipeline.take_next(depth, &limits) {
                match authenticator.classify(kind(&frame), Instant::now()) {
                    Disposition::Serve => {}
                    Disposition::Close(why) => {
                        parting = Some(why);
                        continue;
                    }
                    Disposition::Authenticate => {
                        let (now, nonce) = (Instant::now(), nonce());
                        let reply = authenticator.authenticate(frame, peer.ip(), now, &nonce);
                        let reply = Box::pin(reply).await;
                        let usual = admission.borrow().failure_delay;
                        if let Some(delay) = record(&reply, peer, &listener, &failures, usual) {
                            tokio::time::sleep(delay).await;
                        }
                        outbox.push(reply.chunks);
                        parting = parting.or(reply.closes);
                        continue;
                    }
                }
                let who = (authenticator.principal(), peer, &mut registration);
                pipeline.started(&frame);
                match take(&*handler, who, &listener, frame, held, &mut has_quota).await {
                    Ok(answer) => in_flight.push_back(answer),
                    Err(ended) => return ended,
                }
                continue;
            }
            let takes = takes && !pipeline.is_blocked();
            if takes {
                match inbox.next_frame(authenticator.frame_bytes_max(bounds.frame_bytes_max)) {
                    Ok(Some((frame, held))) => {
                        let now = Instant::now();
                        if authenticator.has_expired(kind(&frame), now) {
                            parting.get_or_insert(AuthError::SessionExpired);
                            continue;
                        }
                        deadlines.request(now, inbox.buffered().len());
                        metrics::bytes_received(SIZE_BYTES + frame.len());
                        pipeline.put(frame, held);
                        continue;
                    }
                    Ok(None) => {}
                    Err(e) => return e.into(),
                }
            }
            if takes {
                let unread = held_back.take().map_or(Duration::ZERO, |t| t.elapsed());
                deadlines.excuse(inbox.take_waited() + unread);
            } else {
                held_back.get_or_insert_with(Instant::now);
            }
            let io_state = IoState {
                arriving: takes && !inbox.is_empty(),
                waiting: !in_flight.is_empty() || muted.is_some(),
                unread: !outbox.is_done(),
            };
            let now = Instant::now();
            if authenticator.deadline().is_some_and(|at| at <= now) {
                return AuthError::TimedOut.into();
            }
            let deadline = deadlines.next(io_state);
            if deadline.is_some_and(|at| at <= now)
                && let Some(expired) = deadlines.expired(now, io_state)
            {
                return expired.into();
            }
            reading.waits(now, outbox.bytes);
            // One that is past was looked at just now, and moved on.
            let deadline = deadlines.next(io_state).into_iter();
            let deadline = deadline
                .chain(reading.next())
                .chain(authenticator.deadline());
            let deadline = deadline.chain(muted).min();
            // Most deadlines only move away, and waking too early is harmless.
            if let Some(at) = deadline
                && (at < timer.deadline() || timer.deadline() <= now)
            {
                timer.as_mut().reset(at);
            }
            tokio::select! {
                biased;
                () = reading.shed() => return Ended::Unread,
                written = outbox.write(&mut writer), if !outbox.is_done() => match written {
                    Ok(bytes) => {
                        deadlines.progress(Instant::now());
                        reading.took(bytes);
                    }
                    Err(e) => return e.into(),
                },
                Some(answer) = in_flight.next(), if !in_flight.is_empty() => {
                    let now = Instant::now();
                    deadlines.progress(now);
                    // All responses that are ready go out in one write.
                    let more = std::iter::from_fn(|| in_flight.next().now_or_never().flatten());
                    for answer in std::iter::once(answer).chain(more) {
                        let ready = match answer {
                            Ok(ready) => ready,
                            Err(ended) => {
                                // The responses before it, as far as the socket takes them.
                                drop(outbox.write(&mut writer).now_or_never());
                                return ended;
                            }
                        };
                        pipeline.completed();
                        if let Some(settled) = ready.settled {
                            metrics::produce_stage(metrics::Stage::Respond, now - settled);
                        }
                        throttled = !ready.muted.is_zero();
                        if throttled {
                            muted = muted.max(Some(now + ready.muted));
                        }
                        outbox.push(ready.chunks);
                    }
                }
                read = inbox.fill(&mut reader, &limits), if takes => match read {
                    // A producer with acks=0 closes without waiting; its records still count in metrics and quotas.
                    Ok(0) if pipeline.has_only_produce() => {
                        let _ = tokio::time::timeout(PARTING, in_flight.count()).await;
                        return Ended::ByClient;
                    }
                    Ok(0) => return Ended::ByClient,
                    Ok(bytes) => {
                        let now = Instant::now();
                        deadlines.arrived(now, bytes);
                        authenticator.bytes_arrived(now);
                    }
                    Err(e) => return e.into(),
                },
                Some(()) = changes.next() => {}
                () = &mut timer, if deadline.is_some() => {}
            }
        }
    }
}

fn changes_of<T: Send + Sync + 'static>(channel: &watch::Receiver<T>) -> BoxStream<'static, ()> {
    Box::pin(unfold(channel.clone(), |mut channel| async {
        channel.changed().await.ok().map(|()| ((), channel))
    }))
}

/// Counts an authentication attempt. For a failure, returns how long its response is held back.
fn record(
    reply: &Reply,
    peer: SocketAddr,
    listener: &str,
    failures: &Mutex<Failures>,
    usual_delay: Duration,
) -> Option<Duration> {
    match &reply.attempt {
        Some((mechanism, Attempt::Rejected(why))) => {
            metrics::logged_in(mechanism.name(), false);
            // A client may disconnect instead of acknowledging the rejection of its token.
            if reply.closes.is_none() {
                log_rejected(peer, listener, &why.to_string());
            }
            let now = std::time::Instant::now();
            return Some(failures.lock().note(peer.ip(), usual_delay, now));
        }
        Some((mechanism, Attempt::Succeeded)) => metrics::logged_in(mechanism.name(), true),
        Some((mechanism, Attempt::Unavailable)) => metrics::login_unavailable(mechanism.name()),
        None => {}
    }
    reply.closes.as_ref().map(|_| usual_delay)
}

/// What a broker adds to a client's random number in a login.
fn nonce() -> String {
    format!("{:032x}", rand::random::<u128>())
}

/// Ends a connection so that its answers arrive, if the client reads them. Closing a socket that
/// still has unread requests resets it, and a reset discards answers that are still on their way.
async fn part(
    mut reader: impl AsyncRead + Unpin,
    mut writer: impl AsyncWrite + Unpin,
    mut outbox: Outbox,
    lingers: Duration,
) {
    while !outbox.is_done() {
        let written = tokio::time::timeout(PARTING, outbox.write(&mut writer)).await;
        if !matches!(written, Ok(Ok(_))) {
            return;
        }
    }
    let mut unread = [0; 4096];
    if !lingers.is_zero() {
        // Whoever ends the connection by themselves has read the answer.
        let _ = tokio::time::timeout(lingers, reader.read(&mut unread)).await;
    }
    let until_the_end = async {
        writer.shutdown().await?;
        while reader.read(&mut unread).await? > 0 {}
        io::Result::Ok(())
    };
    // A client that closes has read its answers. One that does not is not waited for any longer.
    let _ = tokio::time::timeout(PARTING, until_the_end).await;
}

/// Decodes a frame and hands the request over.
async fn take<H: Handler>(
    handler: &H,
    (principal, peer, registration): (&Principal, SocketAddr, &mut ClientRegistration),
    listener: &Arc<str>,
    frame: Bytes,
    held: MemoryPermit,
    has_quota: &mut bool,
) -> Result<InFlight, Ended> {
    let request_bytes = frame.len();
    let (header, body) = match split_request(frame) {
        Err(HeaderError::UnsupportedVersion {
            api: ApiKey::ApiVersions,
            correlation_id,
            ..
        }) => {
            let ready = Ready {
                chunks: unsupported_api_versions(correlation_id)?.into_chunks(),
                muted: Duration::ZERO,
                settled: None,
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
    // Who is about to log in asks for the versions first, and is nobody yet.
    if api != ApiKey::ApiVersions {
        registration.identify(principal, client_id.as_deref().unwrap_or_default());
    }
    let context = Context {
        client_id,
        principal: principal.clone(),
        peer,
        listener: listener.clone(),
        api,
        version,
        request_bytes,
    };
    let mut timer = handler.request_timer(&context);
    let request = timer.measure(|| Request::decode(api, version, body))?;
    if api == ApiKey::Produce {
        *has_quota = timer.has_quota() || handler.has_produce_quota(&context);
    }
    let begun = Instant::now();
    let taking = pin!(handler.take(context, request));
    let mut answer = timer.measure_polls(taking).await;
    Ok(Box::pin(async move {
        let answer = timer.measure_polls(answer.as_mut()).await;
        if api != ApiKey::Fetch {
            // A fetch measures its own time: it may have been parked for most of it.
            metrics::request_answered(api, begun.elapsed());
        }
        drop(held);
        match answer {
            Answer::Respond(mut response) => {
                let settled = (api == ApiKey::Produce).then(Instant::now);
                let muted = timer.throttle(&mut response, version);
                let encoded = timer.measure(|| response.encode(version, correlation_id))?;
                timer.finish();
                Ok(Ready {
                    chunks: encoded.into_chunks(),
                    muted,
                    settled,
                })
            }
            // As in Kafka, the time of a request without a response is not charged.
            Answer::Nothing(muted) => Ok(Ready {
                settled: None,
                muted,
                chunks: Vec::new(),
            }),
            Answer::Close => Err(Ended::Refused),
        }
    }))
}
