//! Carries a broker's peer connections over the simulated network, in place of gRPC and TCP. The handshakes, heartbeats
//! and request tables on both ends are the real ones.

use super::broker::broker_at;
use super::net::{Answer, Message, NetError, Outbox, OutgoingMessage, Stream, Target};
use super::process::ProcessState;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt, stream};
use logd::peers::{
    PeerChannel, PeerNetwork, RequestTable, ResponseStream, RpcError, RpcFuture, call_unary,
};
use logd_proto::rpc::admin::Search;
use logd_proto::rpc::peer::{Envelope, broker_server::Broker, envelope::Body};
use logd_proto::rpc::peer::{IdentifyRequest, IdentifyResponse, JoinRequest, JoinResponse};
use parking_lot::Mutex;
use std::future::{pending, poll_fn};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub struct SimNetwork {
    pub outbox: Outbox,
    pub inline_bytes_max: usize,
}

impl PeerNetwork for SimNetwork {
    fn connect<'a>(
        &'a self,
        address: &'a str,
    ) -> BoxFuture<'a, Result<Arc<dyn PeerChannel>, RpcError>> {
        Box::pin(async move {
            let to = Target {
                broker: broker_at(address),
                pid: None,
            };
            let mut channel = SimChannel {
                outbox: self.outbox.clone(),
                to,
            };
            let accepted = channel.call("connect", |peer| async move { peer.pid });
            let (address, why) = (address.to_owned(), "timed out".into());
            match tokio::time::timeout(CONNECT_TIMEOUT, accepted).await {
                Ok(Ok(pid)) => channel.to.pid = Some(pid),
                Ok(Err(NetError::Reset)) => return Err(RpcError::ConnectionRefused { address }),
                _ => return Err(RpcError::Unreachable { address, why }),
            }
            Ok(Arc::new(channel) as _)
        })
    }

    fn inline_bytes_max(&self) -> usize {
        self.inline_bytes_max
    }
}

#[derive(Debug, Clone)]
struct SimChannel {
    outbox: Outbox,
    to: Target,
}

impl From<NetError> for Status {
    fn from(error: NetError) -> Self {
        Self::unavailable(format!("{error:?}"))
    }
}

impl SimChannel {
    /// Runs `handler` in the peer's process.
    fn call<F: Future<Output: Send> + Send + 'static>(
        &self,
        name: &'static str,
        handler: impl FnOnce(Arc<ProcessState>) -> F + Send + 'static,
    ) -> BoxFuture<'static, Result<F::Output, NetError>> {
        let (sender, answer) = oneshot::channel();
        let handler = Box::new(|peer| {
            handler(peer)
                .map(|value| Answer::Unary(Box::new(value)))
                .boxed()
        });
        self.outbox.put(OutgoingMessage::Call {
            to: self.to,
            message: Some(Message::Unary(name, handler)),
            on_answer: Box::new(|answer| drop(sender.send(answer))),
        });
        Box::pin(async {
            match answer.await.ok().transpose()? {
                Some(Answer::Unary(value)) => Ok(*value.downcast().expect("the handler's type")),
                _ => pending().await,
            }
        })
    }
}

impl PeerChannel for SimChannel {
    fn identify(&self, request: Request<IdentifyRequest>) -> RpcFuture<'_, IdentifyResponse> {
        let call = self.call("identify", |peer| async move {
            peer.rpc.identify(request).await
        });
        Box::pin(async { call.await? })
    }

    fn discovery_status(&self) -> RpcFuture<'_, Search> {
        let call = self.call("discovery status", |peer| async move {
            peer.discovery.borrow().clone()
        });
        Box::pin(async { Ok(Response::new(call.await?)) })
    }

    fn join(&self, request: Request<JoinRequest>) -> RpcFuture<'_, JoinResponse> {
        let call = self.call("join", |peer| async move { peer.rpc.join(request).await });
        Box::pin(async { call.await? })
    }

    fn unary(&self, path: &'static str, argument: Bytes) -> RpcFuture<'_, Bytes> {
        let call = self.call(path, move |peer| {
            call_unary(peer.routes.clone(), path, argument)
        });
        Box::pin(async { call.await? })
    }

    fn exchange(
        &self,
        headers: MetadataMap,
        table: Arc<RequestTable>,
    ) -> RpcFuture<'_, ResponseStream> {
        let request = Request::from_parts(headers, Default::default(), ());
        let call = self.call("exchange", |peer| async move {
            peer.rpc.accept_stream(&request)
        });
        Box::pin(async {
            let (responses, mut received) = mpsc::unbounded_channel();
            let remote = Arc::new(Mutex::new(Stream {
                receiver: call.await??,
                busy_until_us: 0,
            }));
            let stream = Arc::new(OutgoingStream {
                channel: self.clone(),
                remote,
                responses,
            });
            tokio::spawn(stream.run(table));
            Ok(Response::new(
                stream::poll_fn(move |cx| received.poll_recv(cx)).boxed(),
            ))
        })
    }
}

struct OutgoingStream {
    channel: SimChannel,
    remote: Arc<Mutex<Stream>>,
    responses: mpsc::UnboundedSender<Result<Envelope, Status>>,
}

impl OutgoingStream {
    async fn run(self: Arc<Self>, table: Arc<RequestTable>) {
        self.clone().send(Envelope::default());
        let send = |request| {
            self.clone().send(request);
            true
        };
        while poll_fn(|cx| table.poll_unsent(cx, send)).await {}
    }

    /// Without a body, it only waits for the connection's reset.
    fn send(self: Arc<Self>, Envelope { id, body }: Envelope) {
        let SimChannel { outbox, to } = self.channel.clone();
        let heartbeat = body
            .as_ref()
            .filter(|body| matches!(body, Body::Ping(_) | Body::Heartbeat(_)))
            .cloned();
        let message = body.map(|body| Message::Stream(self.remote.clone(), body));
        let on_answer = Box::new(move |answer| {
            let response = match answer {
                _ if self.responses.is_closed() => return,
                Ok(Answer::Stream(body)) => Ok(Envelope { id, body }),
                // A link sends no further heartbeat before this one is answered: it relies on TCP's retransmission.
                Err(NetError::Lost) if heartbeat.is_some() => {
                    return self.send(Envelope {
                        id,
                        body: heartbeat,
                    });
                }
                Err(NetError::Lost) => Ok(Envelope { id, body: None }),
                _ => Err(NetError::Reset.into()),
            };
            drop(self.responses.send(response));
        });
        outbox.put(OutgoingMessage::Call {
            to,
            message,
            on_answer,
        });
    }
}
