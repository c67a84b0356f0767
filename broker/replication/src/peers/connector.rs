//! Opens TCP connections to other brokers, with TLS if it is configured.
//!
//! Over TLS, the peer must present a broker's certificate. A client's certificate from the same CA
//! is rejected, whatever host it names. The mode `optional` exists for migrating a cluster to TLS:
//! only then does the connector fall back to plaintext for a broker that has no TLS yet.

use super::endpoint::{RpcError, endpoint, unreachable};
use super::transport::{PeerChannel, PeerNetwork};
use crate::config::start::TlsMode;
use crate::tls::{Certificates, broker_names, is_about_certificate};
use futures_util::future::BoxFuture;
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::Status;
use tonic::codegen::http::Uri;
use tonic::transport::Channel;

/// Two round trips between brokers.
const ALERT_TIMEOUT: Duration = Duration::from_millis(500);

/// This broker's certificates, and the rules that identify other brokers.
#[derive(Debug, Clone)]
pub struct PeerTls {
    pub certificates: Certificates,
    /// The current `rpc.tls`. A change applies immediately.
    pub mode: watch::Receiver<TlsMode>,
    /// The patterns from `rpc.peers` that a broker's certificate must match.
    pub peers: Arc<[String]>,
}

/// The default speaks plain TCP.
#[derive(Debug, Clone, Default)]
pub struct Connector {
    security: Option<PeerTls>,
    network: Option<Arc<dyn PeerNetwork>>,
}

impl Connector {
    pub fn new(security: Option<PeerTls>) -> Self {
        Self {
            security,
            network: None,
        }
    }

    /// Reaches peers through `network`, and opens no socket.
    pub fn over(network: Arc<dyn PeerNetwork>) -> Self {
        Self {
            security: None,
            network: Some(network),
        }
    }

    pub(super) fn inline_bytes_max(&self) -> usize {
        self.network
            .as_ref()
            .map_or(usize::MAX, |network| network.inline_bytes_max())
    }

    /// A connection for the brokers' own calls, and whether it is encrypted.
    pub(super) async fn connect(
        &self,
        address: &str,
    ) -> Result<(Arc<dyn PeerChannel>, bool), RpcError> {
        if let Some(network) = &self.network {
            return Ok((network.connect(address).await?, false));
        }
        let (channel, encrypted) = self.channel(address).await?;
        Ok((Arc::new(channel), encrypted))
    }

    fn mode(&self) -> TlsMode {
        self.security
            .as_ref()
            .map_or(TlsMode::Off, |s| *s.mode.borrow())
    }

    pub(super) fn requires_tls(&self) -> bool {
        self.mode() == TlsMode::On
    }

    /// Resolves when TLS becomes required, if the connection is not encrypted.
    pub(super) async fn until_tls_required(&self, encrypted: bool) {
        let Some(security) = self.security.as_ref().filter(|_| !encrypted) else {
            return std::future::pending().await;
        };
        let mut mode = security.mode.clone();
        if mode.wait_for(|mode| *mode == TlsMode::On).await.is_err() {
            std::future::pending().await
        }
    }

    /// A connection for a joining broker's calls of the operator's service.
    ///
    /// # Errors
    /// If the connection fails, or the peer's certificate is not accepted.
    pub async fn open(&self, address: &str) -> Result<Channel, RpcError> {
        self.channel(address).await.map(|(channel, _)| channel)
    }

    /// Why a call to `address` failed, if the cause is that the peer refuses this broker's certificate.
    pub(super) async fn certificate_refusal(
        &self,
        address: &str,
        status: &Status,
    ) -> Option<String> {
        // Only a failure of the transport has a source.
        std::error::Error::source(status)?;
        self.refusal_alert(address)
            .await
            .map(|alert| refusal(&alert))
    }

    /// The TLS alert with which a peer refuses this broker's connections, if it does. In TLS 1.3 it follows the client's
    /// handshake, so a gRPC call sees only that its connection has closed.
    fn refusal_alert<'a>(&'a self, address: &'a str) -> BoxFuture<'a, Option<String>> {
        Box::pin(async move {
            let security = self
                .security
                .as_ref()
                .filter(|_| self.mode() != TlsMode::Off)?;
            let (endpoint, config) = (
                endpoint(address).ok()?,
                security.certificates.now().client(),
            );
            let first_byte = async { handshake(endpoint.uri(), config).await?.read_u8().await };
            let error = tokio::time::timeout(ALERT_TIMEOUT, first_byte)
                .await
                .ok()?
                .err()?;
            match error.get_ref()?.downcast_ref::<rustls::Error>()? {
                rustls::Error::AlertReceived(alert) if is_about_certificate(*alert) => {
                    Some(format!("{alert:?}"))
                }
                _ => None,
            }
        })
    }

    /// A connection, and whether it is encrypted.
    pub(super) fn channel<'a>(
        &'a self,
        address: &'a str,
    ) -> BoxFuture<'a, Result<(Channel, bool), RpcError>> {
        Box::pin(async move {
            if self.network.is_some() {
                return Err(unreachable(
                    address,
                    &io::Error::from(io::ErrorKind::Unsupported),
                ));
            }
            let connect_plaintext = async || {
                let channel = endpoint(address)?.connect().await;
                let channel = channel.map_err(|e| unreachable(address, &e))?;
                Ok((channel, false))
            };
            let Some(security) = self
                .security
                .as_ref()
                .filter(|_| self.mode() != TlsMode::Off)
            else {
                return connect_plaintext().await;
            };
            let has_handshake = Arc::new(AtomicBool::new(false));
            match connect_tls(address, security, has_handshake.clone()).await {
                Ok(channel) => Ok((channel, true)),
                Err(refused @ RpcError::ConnectionRefused { .. }) => Err(refused),
                Err(_) if self.mode() == TlsMode::Optional => connect_plaintext().await,
                Err(why) if has_handshake.load(Ordering::Relaxed) => {
                    Err(match self.refusal_alert(address).await {
                        Some(alert) => RpcError::Unreachable {
                            address: address.to_owned(),
                            why: refusal(&alert),
                        },
                        None => why,
                    })
                }
                Err(why) => Err(why),
            }
        })
    }
}

async fn handshake(uri: &Uri, config: Arc<ClientConfig>) -> io::Result<TlsStream<TcpStream>> {
    let host = uri.host().unwrap_or_default();
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let socket = TcpStream::connect((host, uri.port_u16().unwrap_or(0))).await?;
    socket.set_nodelay(true)?;
    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    TlsConnector::from(config).connect(name, socket).await
}

fn refusal(alert: &str) -> String {
    let remedy =
        "check that it is valid and not revoked, and that its CA is in every broker's tls.ca_file";
    format!("it refuses the calling broker's certificate (TLS alert {alert}): {remedy}")
}

/// Sets `has_handshake` once this side has accepted the peer.
async fn connect_tls(
    address: &str,
    security: &PeerTls,
    has_handshake: Arc<AtomicBool>,
) -> Result<Channel, RpcError> {
    let security = security.clone();
    let connect = move |uri: Uri| {
        let PeerTls {
            certificates,
            peers,
            ..
        } = security.clone();
        let has_handshake = has_handshake.clone();
        async move {
            let stream = handshake(&uri, certificates.now().client()).await?;
            let chain = stream
                .get_ref()
                .1
                .peer_certificates()
                .unwrap_or_default()
                .to_vec();
            match chain
                .first()
                .is_some_and(|certificate| !broker_names(certificate, &peers).is_empty())
            {
                true => {
                    has_handshake.store(true, Ordering::Relaxed);
                    Ok(TokioIo::new(certificates.until_revoked(stream, &chain)))
                }
                false => Err(io::Error::other(
                    "the certificate that it shows is not a broker's (rpc.peers says which are; a star in a dns: pattern matches one label)",
                )),
            }
        }
    };
    let endpoint = endpoint(address)?;
    let channel = endpoint.connect_with_connector(tower::service_fn(connect));
    channel.await.map_err(|e| unreachable(address, &e))
}
