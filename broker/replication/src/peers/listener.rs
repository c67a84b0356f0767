//! The broker-to-broker port.

use super::PeerServerContext;
use super::body::ReceiveRawBody;
use super::connector::PeerTls;
use super::endpoint::{MESSAGE_BYTES_MAX, http2_server};
use super::executor::PeerExecutor;
use super::incoming::incoming;
use super::server::BrokerService;
use crate::config::start::TlsMode;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use hyper::body::Incoming;
use hyper::rt::Executor;
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use logd_proto::rpc::peer::broker_server::BrokerServer;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tonic::service::Routes;
use tower::ServiceExt;
use tracing::debug;

/// The most concurrent connections. Each other broker has three and a few tunnels, and operators are few.
const CONNECTIONS_MAX: usize = 2_048;

/// The interval and the timeout of HTTP/2 keep-alive pings.
const PING_INTERVAL: Duration = Duration::from_secs(30);
const PING_TIMEOUT: Duration = Duration::from_secs(20);

/// A bound socket that does not accept connections yet.
#[derive(Debug)]
pub struct RpcListener {
    socket: TcpListener,
    address: SocketAddr,
    security: Option<PeerTls>,
    mode: watch::Receiver<TlsMode>,
}

impl RpcListener {
    /// # Errors
    /// If the address is in use, or is not a local one.
    pub async fn bind(address: SocketAddr) -> io::Result<Self> {
        let socket = TcpListener::bind(address).await?;
        let address = socket.local_addr()?;
        Ok(Self {
            socket,
            address,
            security: None,
            mode: watch::channel(TlsMode::Off).1,
        })
    }

    /// Without `security`, the port refuses every connection while `mode` is on.
    #[must_use]
    pub fn secured(self, security: Option<PeerTls>, mode: watch::Receiver<TlsMode>) -> Self {
        Self {
            security,
            mode,
            ..self
        }
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Serves until `stop` resolves. `others` are further services on the same port.
    pub fn serve(
        self,
        context: PeerServerContext,
        others: Routes,
        stop: impl Future<Output = ()> + Send,
    ) -> impl Future<Output = ()> + Send {
        let serving = self.accept(context, others);
        // A graceful end would wait for streams that never end by themselves.
        async {
            tokio::select! {
                () = serving => {}
                () = stop => {}
            }
        }
    }

    /// Boxed, so that the HTTP/2 server is compiled once, with this crate's optimization level.
    fn accept(self, context: PeerServerContext, others: Routes) -> BoxFuture<'static, ()> {
        let service = BrokerServer::new(BrokerService::new(context))
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        let routes = others.add_service(ReceiveRawBody(service)).prepare();
        let mut server = http2_server();
        server
            .keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_TIMEOUT);
        let incoming = incoming(self.socket, self.security, self.mode, CONNECTIONS_MAX);
        let serving = incoming.for_each(move |connection| {
            let caller = connection.caller().clone();
            let peer = caller.peer;
            let service = ServiceExt::<hyper::Request<tonic::body::Body>>::map_request(
                routes.clone(),
                move |mut request: hyper::Request<Incoming>| {
                    // The services authorize each call by it.
                    request.extensions_mut().insert(caller.clone());
                    request.map(tonic::body::Body::new)
                },
            );
            let served = server
                .serve_connection(TokioIo::new(connection), TowerToHyperService::new(service));
            PeerExecutor.execute(async move {
                if let Err(error) = served.await {
                    debug!(%peer, %error, "a connection to the inter-broker port failed");
                }
            });
            std::future::ready(())
        });
        Box::pin(serving)
    }
}
