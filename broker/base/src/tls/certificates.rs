//! A port's current certificates, and the connections that are made with them.

use super::Ahead;
use super::clients::{Chain, ClientCertificateTable};
use super::contents::TlsError;
use super::material::Material;
use super::revocable::Revocable;
use super::stream::Stream;
use crate::config::start::ClientCertificates;
use parking_lot::Mutex;
use rustls::ServerConfig;
use rustls::pki_types::CertificateDer;
use std::io;
use std::sync::Arc;
use std::time::SystemTime;
use tokio::net::TcpStream;
use tokio::sync::watch;

/// Follows the files as they are reloaded. Clones see the same.
#[derive(Debug, Clone)]
pub struct Certificates {
    /// The Kafka listener that has these files of its own.
    pub(super) listener: Option<String>,
    pub(super) live: watch::Receiver<Arc<Material>>,
    /// Why the certificate files could not be reloaded.
    pub(super) reload_error: watch::Receiver<Option<TlsError>>,
    /// The same for `tls.crl_file`.
    pub(super) revocation_error: watch::Receiver<Option<TlsError>>,
    /// Why its lists may miss revocations.
    pub(super) revocation_gaps: watch::Receiver<Vec<TlsError>>,
    pub(super) clients: Arc<Mutex<ClientCertificateTable>>,
}

/// The server's side of a handshake.
#[derive(Debug, Clone)]
pub struct Acceptor {
    config: Arc<ServerConfig>,
    certificates: Certificates,
}

impl Certificates {
    pub fn now(&self) -> Arc<Material> {
        self.live.borrow().clone()
    }

    /// For a port that asks its clients for certificates in this way.
    pub fn acceptor(&self, asked: ClientCertificates) -> Acceptor {
        Acceptor {
            config: self.now().server(asked),
            certificates: self.clone(),
        }
    }

    /// For the inter-broker port.
    pub fn rpc_acceptor(&self) -> Acceptor {
        Acceptor {
            config: self.now().server_of_brokers(),
            certificates: self.clone(),
        }
    }

    /// Ends `stream` when its peer's `chain` is revoked.
    pub fn until_revoked<S>(&self, stream: S, chain: &[CertificateDer<'static>]) -> Revocable<S> {
        match self.now().revocations.is_some() {
            true => Revocable::watching(stream, &self.live, chain.into()),
            false => Revocable::never(stream),
        }
    }
}

impl Acceptor {
    /// # Errors
    /// If the handshake fails.
    pub async fn accept(self, socket: TcpStream) -> io::Result<Stream> {
        let stream = tokio_rustls::TlsAcceptor::from(self.config)
            .accept(Ahead::new(socket))
            .await?;
        let Some(chain) = stream.get_ref().1.peer_certificates().map(Chain::from) else {
            return Ok(Stream::encrypted(Revocable::never(stream), None));
        };
        let token = self
            .certificates
            .clients
            .lock()
            .record(&chain, SystemTime::now());
        Ok(Stream::encrypted(
            self.certificates.until_revoked(stream, &chain),
            token,
        ))
    }
}
