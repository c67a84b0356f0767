//! The gRPC service for requests from peers.
//!
//! An exchange is accepted only from a compatible broker of this cluster whose disk is not an older
//! copy of a known one.

use super::address_book::{ADDRESS_HEADER, Announcement, REFERRALS_HEADER};
use super::body::{MessageReader, RawBody};
use super::compatibility::{Incompatibility, check_compatibility, lineage_of};
use super::endpoint::MESSAGE_BYTES_MAX;
use super::incoming::Caller;
use super::reachable::ReachableDecoder;
use super::release_0_1_5;
use super::response_queue::{ResponseSender, response_queue};
use super::transport::ResponseStream;
use super::{PeerRequestHandler, PeerResponse, PeerServerContext, disk_id};
use crate::raft::DiskId;
use futures_util::future::{BoxFuture, CatchUnwind};
use futures_util::{FutureExt, StreamExt};
use logd_proto::rpc::peer::Envelope;
use logd_proto::rpc::peer::broker_server::Broker;
use logd_proto::rpc::peer::envelope::Body;
use logd_proto::rpc::peer::group_message::Kind;
use logd_proto::rpc::peer::{
    Done, GroupMessage, Heartbeat, IdentifyRequest, IdentifyResponse, Identity, JoinRequest,
    JoinResponse, Lineage, ProposeRequest, ProposeResponse,
};
use std::future::ready;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::task::{Context, Poll};
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status, Streaming};
use tracing::{debug, info};

/// The headers that identify the caller of an exchange.
const CLUSTER: &str = "logd-cluster";
const DISK: &str = "logd-disk";
const START: &str = "logd-start";
/// The last start of the called broker that the caller knows of.
const KNOWN_START: &str = "logd-known-start";
/// The version of the protocol, and the feature level, that the caller's build understands.
const PROTOCOL: &str = "logd-protocol";
const BUILD: &str = "logd-feature-version";
/// The lineage of the caller's metadata: generation, survivor and term. Builds without forced
/// recovery omit it.
const LINEAGE: &str = "logd-lineage";

/// The headers that identify this broker when it opens a stream to `peer`.
pub(super) fn caller_headers(
    handler: &dyn PeerRequestHandler,
    peer: DiskId,
) -> Result<MetadataMap, String> {
    let us = handler.identity();
    let (disk, lineage) = (disk_of(&us).unwrap_or(0), encode_lineage(&lineage_of(&us)));
    let mut headers = MetadataMap::new();
    for (name, value) in [
        (CLUSTER, us.cluster_id),
        (DISK, disk.to_string()),
        (START, us.start.to_string()),
        (KNOWN_START, handler.known_start(peer).to_string()),
        (PROTOCOL, us.protocol_version.to_string()),
        (BUILD, us.feature_version.to_string()),
        (LINEAGE, lineage),
    ] {
        let value = value
            .parse()
            .map_err(|_| format!("{name} is no header value"))?;
        headers.insert(name, value);
    }
    Ok(headers)
}

fn encode_lineage(lineage: &Lineage) -> String {
    let Lineage {
        generation,
        survivor,
        term,
    } = lineage;
    format!("{generation}.{survivor}.{term}")
}

/// `None` if the value is malformed.
fn decode_lineage(value: &str) -> Option<Lineage> {
    let mut numbers = value.split('.');
    let lineage = Lineage {
        generation: numbers.next()?.parse().ok()?,
        survivor: numbers.next()?.parse().ok()?,
        term: numbers.next()?.parse().ok()?,
    };
    numbers.next().is_none().then_some(lineage)
}

pub struct BrokerService(PeerServerContext);

impl BrokerService {
    pub fn new(context: PeerServerContext) -> Self {
        Self(context)
    }

    /// A client's certificate is enough to connect to the port, but not for the calls between
    /// brokers.
    fn require_broker<T>(request: &Request<T>) -> Result<(), Status> {
        match request.extensions().get::<Caller>() {
            Some(caller) if !caller.may_be_a_broker() => {
                let why = "your certificate is not a broker's (rpc.peers says which are)";
                Err(Status::permission_denied(why))
            }
            _ => Ok(()),
        }
    }

    /// Checks that the caller may act for a disk, and join at an address.
    fn check_certificate<T>(
        &self,
        request: &Request<T>,
        disk: DiskId,
        address: Option<&str>,
    ) -> Result<(), Status> {
        let caller = request.extensions().get::<Caller>();
        let Some(names) = caller.and_then(Caller::restricted_to) else {
            return Ok(());
        };
        let checked = self.0.handler.check_certificate(names, disk, address);
        checked.map_err(Status::permission_denied)
    }

    /// Records the address that a member of this cluster announces, and returns referrals for it.
    fn accept_announcement(&self, request: &Request<IdentifyRequest>) -> Option<String> {
        let handler = &self.0.handler;
        let address = request.metadata().get(ADDRESS_HEADER)?.to_str().ok()?;
        let identity = request.get_ref().caller.as_ref()?;
        let (disk, book) = (disk_of(identity)?, handler.address_book()?);
        if identity.cluster_id != handler.identity().cluster_id
            || identity.start < handler.known_start(disk)
        {
            return None;
        }
        // The caller learns the reason for a refusal when it opens an exchange.
        self.check_certificate(request, disk, None).ok()?;
        let caller = request.extensions().get::<Caller>();
        let announcement = Announcement {
            address: address.to_owned(),
            certificate_names: caller.and_then(Caller::restricted_to).cloned(),
        };
        book.record(disk, announcement);
        Some(book.referrals())
    }

    /// The disk of the broker that opens a stream, if it belongs to this cluster.
    pub(super) fn authenticate<T>(&self, request: &Request<T>) -> Result<DiskId, Status> {
        Self::require_broker(request)?;
        let disk = self.admit(request.metadata())?;
        self.check_certificate(request, disk, None)?;
        Ok(disk)
    }

    /// # Errors
    /// If the caller may not open an exchange.
    pub fn accept_stream<T>(&self, request: &Request<T>) -> Result<IncomingStream, Status> {
        Ok(IncomingStream {
            disk: self.authenticate(request)?,
            context: self.0.clone(),
            reachable: ReachableDecoder::default(),
        })
    }

    fn admit(&self, headers: &MetadataMap) -> Result<DiskId, Status> {
        let text = |name: &str| headers.get(name).and_then(|v| v.to_str().ok());
        let number = |name: &str| text(name).and_then(|v| v.parse::<u64>().ok());
        let us = self.0.handler.identity();
        let (ours, theirs) = (&us.cluster_id, text(CLUSTER).unwrap_or_default());
        if ours.is_empty() || ours != theirs {
            let why = format!("you belong to cluster `{theirs}`, this broker to `{ours}`");
            return Err(Status::failed_precondition(why));
        }
        // The caller has checked its own requirements in the handshake.
        let version = |name: &str| text(name).and_then(|v| v.parse().ok()).unwrap_or(0);
        let lineage = text(LINEAGE).map(|value| {
            decode_lineage(value)
                .ok_or_else(|| Status::invalid_argument("its lineage does not decode"))
        });
        let them = Identity {
            cluster_id: theirs.to_owned(),
            protocol_version: version(PROTOCOL),
            feature_version: version(BUILD),
            lineage: lineage.transpose()?,
            ..Identity::default()
        };
        if let Err(error) = check_compatibility(&us, &them) {
            if let Incompatibility::OurMetadata { theirs, .. } = error {
                self.0.handler.on_newer_generation(theirs);
            }
            return Err(Status::failed_precondition(error.to_string()));
        }
        let (Some(disk), Some(start)) = (number(DISK), number(START)) else {
            return Err(Status::invalid_argument(
                "the caller does not name its disk and start",
            ));
        };
        let known = self.0.handler.known_start(disk);
        if start < known {
            let why = format!(
                "start {start} of this disk is over, start {known} has been seen: the disk is an older copy"
            );
            return Err(Status::failed_precondition(why));
        }
        self.0
            .handler
            .on_known_start(number(KNOWN_START).unwrap_or(0));
        Ok(disk)
    }
}

/// The disk ID in a peer's identity.
pub(super) fn disk_of(identity: &Identity) -> Option<DiskId> {
    let bytes = <[u8; 16]>::try_from(&identity.disk_incarnation[..]).ok()?;
    Some(disk_id(u128::from_be_bytes(bytes)))
}

#[tonic::async_trait]
impl Broker for BrokerService {
    async fn identify(
        &self,
        request: Request<IdentifyRequest>,
    ) -> Result<Response<IdentifyResponse>, Status> {
        Self::require_broker(&request)?;
        let referrals = self.accept_announcement(&request);
        let caller = request.into_inner().caller;
        let disk = caller.as_ref().and_then(disk_of);
        let known_start = disk.map_or(0, |disk| self.0.handler.known_start(disk));
        let mut response = Response::new(IdentifyResponse {
            broker: Some(self.0.handler.identity()),
            known_start,
        });
        if let Some(referrals) = referrals.and_then(|list| list.parse().ok()) {
            response.metadata_mut().insert(REFERRALS_HEADER, referrals);
        }
        Ok(response)
    }

    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinResponse>, Status> {
        Self::require_broker(&request)?;
        if let Some(disk) = request.get_ref().caller.as_ref().and_then(disk_of) {
            let address = request.get_ref().rpc_address.clone();
            self.check_certificate(&request, disk, Some(&address))?;
        }
        let witness = request.metadata().contains_key(super::call::WITNESS_HEADER);
        let response = self.0.handler.join(request.into_inner(), witness).await;
        Ok(Response::new(response))
    }

    async fn propose(
        &self,
        request: Request<ProposeRequest>,
    ) -> Result<Response<ProposeResponse>, Status> {
        Self::require_broker(&request)?;
        let caller = request.extensions().get::<Caller>();
        let by = caller.and_then(Caller::restricted_to).cloned();
        let response = self.0.handler.propose(request.into_inner(), by).await;
        Ok(Response::new(response))
    }

    type ExchangeStream = ResponseStream;

    async fn exchange(
        &self,
        request: Request<Streaming<Envelope>>,
    ) -> Result<Response<Self::ExchangeStream>, Status> {
        let stream = self.accept_stream(&request)?;
        let body = request
            .extensions()
            .get::<RawBody>()
            .and_then(RawBody::take);
        let body = body.ok_or_else(|| Status::internal("the exchange has no body"))?;
        info!(disk = stream.disk, "a peer opened a stream");
        let (sender, responses) = response_queue();
        let requests = MessageReader::new(body, MESSAGE_BYTES_MAX);
        tokio::spawn(read(stream, requests, sender));
        // tonic writes all responses that are ready as one frame.
        let responses = responses.map(|(id, body)| Ok(Envelope { id, body }));
        Ok(Response::new(Box::pin(responses)))
    }
}

/// Resolves to `None` if the handler panicked.
enum PendingResponse {
    /// The frequent case, which needs no second box.
    Append(CatchUnwind<AssertUnwindSafe<BoxFuture<'static, Kind>>>),
    Other(BoxFuture<'static, Option<Body>>),
}

impl PendingResponse {
    fn ready(response: Body) -> Self {
        Self::Other(Box::pin(ready(Some(response))))
    }
}

impl Future for PendingResponse {
    type Output = Option<Body>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Body>> {
        match self.get_mut() {
            Self::Append(response) => response
                .poll_unpin(cx)
                .map(|kind| kind.ok().map(group_response)),
            Self::Other(response) => response.poll_unpin(cx),
        }
    }
}

fn group_response(kind: Kind) -> Body {
    Body::Group(GroupMessage {
        kind: Some(kind),
        ..GroupMessage::default()
    })
}

/// Starts the requests in the order of their arrival, until the peer is gone.
async fn read(
    mut stream: IncomingStream,
    mut requests: MessageReader,
    responses: ResponseSender<PendingResponse>,
) {
    loop {
        let Envelope { id, body } = match requests.next().await {
            Ok(Some(envelope)) => envelope,
            Ok(None) => return,
            Err(status) => {
                debug!(%status, "an exchange ended");
                return;
            }
        };
        if !responses.send(id, start(&mut stream, body)).await {
            return;
        }
    }
}

/// The receiving end of an exchange.
pub struct IncomingStream {
    disk: DiskId,
    context: PeerServerContext,
    reachable: ReachableDecoder,
}

impl IncomingStream {
    /// Starts a request at once. Resolves to `None` if its handler panics.
    pub fn handle(&mut self, request: Body) -> impl Future<Output = Option<Body>> + Unpin + use<> {
        start(self, Some(request))
    }
}

fn start(stream: &mut IncomingStream, request: Option<Body>) -> PendingResponse {
    const DONE: Body = Body::Done(Done {});
    let (disk, context) = (stream.disk, &stream.context);
    let response = match request {
        Some(Body::Group(message)) => return deliver(context, message),
        Some(Body::Ping(ping)) => return start(stream, Some(release_0_1_5::heartbeat_of(ping))),
        Some(Body::Heartbeat(heartbeat)) => {
            // Without its ping it says nothing about the sender's disk, which must not pass for healthy.
            if let Some(ping) = heartbeat.ping {
                on_heartbeat(stream, ping, heartbeat.stopping);
            }
            let detector = &stream.context.detector;
            detector.record_metadata_index(disk, heartbeat.metadata_index);
            match heartbeat.metadata_index {
                0 => DONE,
                _ => Body::Heartbeat(Heartbeat {
                    metadata_index: detector.own_metadata_index(),
                    ..Heartbeat::default()
                }),
            }
        }
        Some(Body::CreditRequest(request)) => {
            return spawned(
                context
                    .router
                    .grant_credit(disk, request)
                    .map(Body::CreditResponse),
            );
        }
        Some(Body::EchoRequest(_)) | None => DONE,
        Some(other) => match context.handler.handle(disk, other) {
            PeerResponse::Ready(response) => response,
            PeerResponse::Pending(response) => return spawned(response),
        },
    };
    PendingResponse::ready(response)
}

fn on_heartbeat(stream: &mut IncomingStream, ping: logd_proto::rpc::peer::Ping, stopping: bool) {
    let (disk, context) = (stream.disk, &stream.context);
    let reachable_peers = stream.reachable.decode(ping.hears);
    context.detector.record_stopping(disk, stopping);
    context
        .detector
        .record_heartbeat(disk, ping.disk_is_slow, reachable_peers);
    if !ping.disk_is_slow {
        context.router.on_disk_healthy(disk);
    }
}

fn deliver(context: &PeerServerContext, message: GroupMessage) -> PendingResponse {
    let is_append = matches!(message.kind, Some(Kind::Append(_)));
    let mut response = context.router.deliver(message);
    // The first poll queues the message at its group, which keeps appends in order.
    match (&mut response).now_or_never() {
        Some(response) => PendingResponse::ready(group_response(response)),
        None if is_append => PendingResponse::Append(AssertUnwindSafe(response).catch_unwind()),
        None => spawned(response.map(group_response)),
    }
}

/// Runs a handler to its end even if the connection is lost.
fn spawned(handler: impl Future<Output = Body> + Send + 'static) -> PendingResponse {
    PendingResponse::Other(Box::pin(tokio::spawn(handler).map(Result::ok)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lineage_header_round_trips() {
        let lineage = Lineage {
            generation: 2,
            survivor: u64::MAX,
            term: 1_003,
        };
        assert_eq!(decode_lineage(&encode_lineage(&lineage)), Some(lineage));
        for other in ["", "2", "2.7", "2.7.x", "2.7.1003.1", "-1.7.9"] {
            assert_eq!(decode_lineage(other), None, "{other}");
        }
    }
}
