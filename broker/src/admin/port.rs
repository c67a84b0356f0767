//! The admin port's connections: plain, or encrypted for everybody but this machine.
//!
//! Promise: a probe always gets in, however many connections there are that say or read nothing.

use crate::config::start::ClientCertificates;
use crate::tls::Certificates;
use axum::Router;
use futures_util::FutureExt;
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;
use logd_network::http::{
    Client, MountPoint, RequestHandler, Site, SiteLimits, StallLimit, TlsPolicy,
};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// Connections at once without the console: probes and scrapers are few.
const CONNECTIONS_MAX: usize = 64;

/// A connection on which no request comes for so long is closed. Scrapers open another one.
const REQUEST_DEADLINE: Duration = Duration::from_secs(90);

pub(super) struct AdminSite {
    pub router: Router,
    pub certificates: Option<Certificates>,
    pub mount_point: MountPoint,
}

impl Site for AdminSite {
    fn name(&self) -> &'static str {
        "admin"
    }

    fn tls(&self, peer: IpAddr, local: IpAddr) -> TlsPolicy {
        let site = self.mount_point.site();
        let acceptor = self.certificates.as_ref().map(|certificates| {
            match site.is_some_and(|site| site.wants_certificates()) {
                true => certificates.acceptor(ClientCertificates::Requested),
                false => certificates.acceptor(ClientCertificates::None),
            }
        });
        match acceptor {
            None => TlsPolicy::Off,
            Some(acceptor) if is_here(peer, local) => TlsPolicy::Optional(acceptor),
            Some(acceptor) => TlsPolicy::Required(acceptor),
        }
    }

    fn limits(&self) -> SiteLimits {
        let site = self.mount_point.site();
        SiteLimits {
            connections: site.map_or(CONNECTIONS_MAX, |site| site.connections()),
            always_admits: true,
            idle_timeout: REQUEST_DEADLINE,
            stall: StallLimit {
                timeout: REQUEST_DEADLINE,
                min_bytes_per_second: 0,
            },
        }
    }

    fn connect(self: Arc<Self>, client: Client) -> Option<RequestHandler> {
        let service = TowerToHyperService::new(self.router.clone());
        Some(Box::new(move |mut request| {
            request.extensions_mut().insert(client.clone());
            service.call(request).map(|Ok(response)| response).boxed()
        }))
    }
}

/// Whether a client is on this machine, as `logd healthcheck` is: who connects to one of a machine's own addresses
/// comes from the same one.
fn is_here(peer: IpAddr, own: IpAddr) -> bool {
    let (peer, own) = (peer.to_canonical(), own.to_canonical());
    peer.is_loopback() || peer == own
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::routing::get;
    use logd_network::http::HttpListener;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;

    #[test]
    fn who_asks_a_machine_from_its_own_address_is_here() {
        let here = |peer: &str, own: &str| is_here(peer.parse().unwrap(), own.parse().unwrap());
        assert!(here("10.0.0.5", "10.0.0.5") && here("::ffff:10.0.0.5", "10.0.0.5"));
        assert!(here("127.0.0.1", "127.0.0.1") && here("::1", "::1"));
        assert!(!here("10.0.0.6", "10.0.0.5"));
    }

    #[tokio::test]
    async fn however_many_say_nothing_a_probe_is_answered() {
        let listener = HttpListener::bind(([127, 0, 0, 1], 0).into());
        let listener = listener.await.unwrap();
        let address = listener.address();
        let _server = listener.serve(Arc::new(AdminSite {
            router: Router::new().route("/livez", get(|| async { "alive\n" })),
            certificates: None,
            mount_point: MountPoint::default(),
        }));
        let mut silent = Vec::new();
        for _ in 0..=CONNECTIONS_MAX {
            silent.push(TcpStream::connect(address).await.unwrap());
        }
        let mut probe = TcpStream::connect(address).await.unwrap();
        probe
            .write_all(b"GET /livez HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
            .await
            .unwrap();
        let mut answer = String::new();
        probe.read_to_string(&mut answer).await.unwrap();
        assert!(answer.ends_with("alive\n"), "{answer}");
        let mut next = [0];
        let ended = silent[0].read(&mut next);
        // Long before it would be closed for its silence.
        let ended = tokio::time::timeout(REQUEST_DEADLINE / 2, ended).await;
        let ended = ended.expect("the oldest made room");
        assert_eq!(ended.unwrap(), 0);
    }
}
