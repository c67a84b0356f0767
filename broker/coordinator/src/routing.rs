//! Requests from any broker: leader lookup, forwarding and retry.

use crate::error::CoordinatorError;
use crate::host::Host;
use crate::service::{Responder, Service};
use logd_proto::offsets_topic::partition_of;
use logd_proto::rpc::peer::envelope::Body;
use logd_proto::rpc::peer::service_response::Status;
use logd_proto::rpc::peer::{ServiceRequest, ServiceResponse};
use std::mem::{Discriminant, discriminant};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

const RETRY_BACKOFF: Duration = Duration::from_millis(20);

/// The largest forwarded request or response. They share a connection with Raft's messages.
const PAYLOAD_BYTES_MAX: usize = 16 << 20;

/// A request that [`Service::call`] can deliver to a shard on any broker.
pub trait RoutedRequest: Clone + Send + Sync + 'static {
    /// The message type of the service's shards.
    type Message: Send + 'static;
    type Response: Send + 'static;
    type Codec: PeerCodec<Self, Self::Response>;

    /// Whether the request may be sent again when its outcome is unknown.
    fn is_idempotent(&self) -> bool;

    /// Whether the coordinator's metadata is recent enough for the request. It is retried until then.
    fn is_ready(&self, _coordinator: &dyn Host) -> bool {
        true
    }

    fn into_message(self, key: &str, responder: Responder<Self::Response>) -> Self::Message;
}

/// Selects the handler of a peer message.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Route {
    /// A `ServiceRequest` for the service with this topic.
    Service(String),
    /// Any other type of message.
    MessageType(Discriminant<Body>),
}

impl Route {
    pub fn of(request: &Body) -> Self {
        match request {
            Body::ServiceRequest(request) => Self::Service(request.topic.clone()),
            other => Self::MessageType(discriminant(other)),
        }
    }
}

/// The peer messages that carry a request and its response.
pub trait PeerCodec<Request, Response> {
    fn route(topic: &str) -> Route;

    /// # Errors
    /// If the request cannot be forwarded.
    fn encode_request(topic: &str, key: &str, request: &Request) -> Result<Body, CoordinatorError>;

    /// The key and the request; `None` if the message is malformed.
    fn decode_request(body: Body) -> Option<(String, Request)>;

    fn encode_response(response: Result<Response, CoordinatorError>) -> Body;

    /// # Errors
    /// The peer's error.
    fn decode_response(body: Body) -> Result<Response, CoordinatorError>;
}

/// Carries any protobuf messages, so that a service needs no peer message of its own.
#[derive(Debug)]
pub struct ProtobufCodec;

impl<Request, Response> PeerCodec<Request, Response> for ProtobufCodec
where
    Request: prost::Message + Default,
    Response: prost::Message + Default,
{
    fn route(topic: &str) -> Route {
        Route::Service(topic.to_owned())
    }

    fn encode_request(topic: &str, key: &str, request: &Request) -> Result<Body, CoordinatorError> {
        if key.len() + request.encoded_len() > PAYLOAD_BYTES_MAX {
            return Err(CoordinatorError::TooLarge);
        }
        Ok(Body::ServiceRequest(ServiceRequest {
            topic: topic.to_owned(),
            key: key.to_owned(),
            payload: request.encode_to_vec().into(),
        }))
    }

    fn decode_request(body: Body) -> Option<(String, Request)> {
        let Body::ServiceRequest(request) = body else {
            return None;
        };
        Some((request.key, Request::decode(request.payload).ok()?))
    }

    fn encode_response(response: Result<Response, CoordinatorError>) -> Body {
        let mut encoded = ServiceResponse::default();
        let status = match response {
            Ok(response) if response.encoded_len() <= PAYLOAD_BYTES_MAX => {
                encoded.payload = response.encode_to_vec().into();
                Status::Ok
            }
            Ok(_) => {
                tracing::warn!(
                    limit = PAYLOAD_BYTES_MAX,
                    "a response is too large to forward"
                );
                Status::OutcomeUnknown
            }
            Err(CoordinatorError::OutcomeUnknown) => Status::OutcomeUnknown,
            Err(CoordinatorError::NoTopic | CoordinatorError::NotCoordinator) => {
                Status::NotCoordinator
            }
            Err(CoordinatorError::Loading) => Status::Loading,
            Err(CoordinatorError::Overloaded) => Status::Overloaded,
            Err(CoordinatorError::CorruptLog) => Status::CorruptLog,
            Err(CoordinatorError::Unsupported | CoordinatorError::TooLarge) => Status::Unsupported,
        };
        encoded.set_status(status);
        Body::ServiceResponse(encoded)
    }

    fn decode_response(body: Body) -> Result<Response, CoordinatorError> {
        let Body::ServiceResponse(response) = body else {
            // The peer has no handler for the service, or not yet.
            return Err(CoordinatorError::NotCoordinator);
        };
        match response.status() {
            Status::Ok => {
                Response::decode(response.payload).map_err(|_| CoordinatorError::OutcomeUnknown)
            }
            Status::OutcomeUnknown => Err(CoordinatorError::OutcomeUnknown),
            Status::NotCoordinator => Err(CoordinatorError::NotCoordinator),
            Status::Loading => Err(CoordinatorError::Loading),
            Status::Overloaded => Err(CoordinatorError::Overloaded),
            Status::CorruptLog => Err(CoordinatorError::CorruptLog),
            Status::Unsupported => Err(CoordinatorError::Unsupported),
        }
    }
}

impl<M: Send + 'static> Service<M> {
    /// Sends a request to the shard that owns `key`, on whichever broker leads it. Retries until
    /// `deadline`, but never repeats a request that may have taken effect unless it is idempotent.
    ///
    /// # Errors
    /// [`CoordinatorError::OutcomeUnknown`] if any attempt may have taken effect, otherwise the
    /// error of the last attempt.
    pub async fn call<R: RoutedRequest<Message = M>>(
        &self,
        key: &str,
        request: &R,
        deadline: Instant,
    ) -> Result<R::Response, CoordinatorError> {
        use CoordinatorError as Error;
        let mut unknown = None;
        loop {
            let error = match timeout_at(deadline, self.call_once(key, request, deadline)).await {
                Ok(Ok(response)) => return Ok(response),
                Ok(Err(error)) => error,
                Err(_) => return Err(Error::OutcomeUnknown),
            };
            let is_retriable = match error {
                Error::NoTopic | Error::NotCoordinator | Error::Loading | Error::Overloaded => true,
                Error::CorruptLog | Error::Unsupported | Error::TooLarge => false,
                Error::OutcomeUnknown => {
                    unknown = Some(error);
                    request.is_idempotent()
                }
            };
            if !is_retriable || Instant::now() + RETRY_BACKOFF >= deadline {
                return Err(unknown.unwrap_or(error));
            }
            sleep(RETRY_BACKOFF).await;
        }
    }

    async fn call_once<R: RoutedRequest<Message = M>>(
        &self,
        key: &str,
        request: &R,
        deadline: Instant,
    ) -> Result<R::Response, CoordinatorError> {
        let topic = self.topic().ok_or(CoordinatorError::NoTopic)?;
        let leader = self
            .host
            .leader(topic.id, partition_of(key, topic.partitions));
        let leader = leader.ok_or(CoordinatorError::NotCoordinator)?;
        if leader.disk == self.host.disk() {
            return self.call_local(key, request.clone()).await;
        }
        let body = R::Codec::encode_request(self.spec.topic, key, request)?;
        let timeout = deadline.saturating_duration_since(Instant::now());
        let response = self.host.call_peer(leader.disk, body, timeout).await;
        R::Codec::decode_response(response.map_err(|_| CoordinatorError::OutcomeUnknown)?)
    }

    async fn call_local<R: RoutedRequest<Message = M>>(
        &self,
        key: &str,
        request: R,
    ) -> Result<R::Response, CoordinatorError> {
        if !request.is_ready(&*self.host) {
            return Err(CoordinatorError::Loading);
        }
        let message = |responder| request.into_message(key, responder);
        self.submit(key, message).await?.wait().await
    }

    /// Serves a forwarded request. It is never forwarded again: the calling broker retries.
    pub(super) async fn serve_peer<R: RoutedRequest<Message = M>>(&self, body: Body) -> Body {
        R::Codec::encode_response(match R::Codec::decode_request(body) {
            Some((key, request)) => self.call_local(&key, request).await,
            None => Err(CoordinatorError::Unsupported),
        })
    }
}
