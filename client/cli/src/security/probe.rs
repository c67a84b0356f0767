//! Connects without credentials to a port that its broker reports as secured. The requests change nothing.

use std::io;
use std::time::Duration;

use logd_client_core::Tls;
use logd_client_core::error::{RequestError, TlsError};
use logd_proto::rpc::admin as api;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

/// A request, and the bytes at `offset` of the response that show that it was served.
struct Probe {
    request: &'static [u8],
    offset: usize,
    served: &'static [u8],
}

/// ApiVersions v0, which needs no authentication. The response repeats the correlation id.
const API_VERSIONS: Probe = Probe {
    request: b"\0\0\0\x10\0\x12\0\0PING\0\x06logctl",
    offset: 4,
    served: b"PING",
};

/// Metadata v1 for no topics, which needs authentication but no ACL.
const METADATA: Probe = Probe {
    request: b"\0\0\0\x14\0\x03\0\x01PING\0\x06logctl\0\0\0\0",
    offset: 4,
    served: b"PING",
};

/// The client preface of HTTP/2. A server that accepts the connection begins with a SETTINGS frame.
const HTTP_2: Probe = Probe {
    request: b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0",
    offset: 3,
    served: b"\x04\0\0\0\0\0",
};

const STATUS_PAGE: Probe = Probe {
    request: b"GET /v1/status HTTP/1.1\r\nHost: logctl\r\nConnection: close\r\n\r\n",
    offset: 0,
    served: b"HTTP/1.1 200",
};

/// ZooKeeper's `ruok`, which needs no authentication.
const RUOK: Probe = Probe {
    request: b"ruok",
    offset: 0,
    served: b"imok",
};

/// Opens a ZooKeeper session, sends `whoAmI`, which needs authentication but no ACL, and closes the session. The error code
/// of `whoAmI` follows the 41 bytes of the connect response and its own length, xid and zxid.
const WHO_AM_I: Probe = Probe {
    request: b"\0\0\0\x2d\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x10\0\0\0\0\0\0\0\0\0\
        \0\0\0\x10\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\
        \0\0\0\x08\0\0\0\x01\0\0\0\x6b\
        \0\0\0\x08\0\0\0\x02\xff\xff\xff\xf5",
    offset: 41 + 16,
    served: b"\0\0\0\0",
};

/// An unsigned ListBuckets, which needs authentication but no ACL.
const LIST_BUCKETS: Probe = Probe {
    request: b"GET / HTTP/1.1\r\nHost: logctl\r\nConnection: close\r\n\r\n",
    offset: 0,
    served: b"HTTP/1.1 200",
};

/// The same request. Even a refusal shows that the port speaks HTTP.
const ANY_HTTP: Probe = Probe {
    served: b"HTTP/1.1 ",
    ..LIST_BUCKETS
};

/// The schema registry's list of formats, which needs authentication but no ACL.
const SCHEMA_TYPES: Probe = Probe {
    request: b"GET /schemas/types HTTP/1.1\r\nHost: logctl\r\nConnection: close\r\n\r\n",
    ..LIST_BUCKETS
};

/// The ALPN name of the port's protocol.
pub(super) fn protocol(port: &api::Port) -> &'static str {
    match port.kind.as_str() {
        "rpc" => "h2",
        "admin" | "s3" | "schema_registry" => "http/1.1",
        "zookeeper" => "zookeeper",
        _ => "kafka",
    }
}

/// The ways in which the port contradicts its broker's report. `anonymous` must have no client certificate.
///
/// # Errors
/// If a probe was neither served nor refused.
pub(super) async fn violations(
    port: &api::Port,
    anonymous: Option<&Tls>,
    timeout: Duration,
) -> io::Result<Vec<String>> {
    let (public, protected) = match port.kind.as_str() {
        "rpc" => (&HTTP_2, &HTTP_2),
        "admin" => (&STATUS_PAGE, &STATUS_PAGE),
        "zookeeper" => (&RUOK, &WHO_AM_I),
        "s3" => (&ANY_HTTP, &LIST_BUCKETS),
        "schema_registry" => (&ANY_HTTP, &SCHEMA_TYPES),
        _ => (&API_VERSIONS, &METADATA),
    };
    let mut found = Vec::new();
    if port.tls == "on" && public.is_served(port, None, timeout).await? {
        found.push(
            "it served a connection without TLS, although the broker reports that TLS is required"
                .to_owned(),
        );
    }
    let tls = anonymous.filter(|_| port.tls != "off");
    if port.closed && protected.is_served(port, tls, timeout).await? {
        found.push("it served a connection without credentials, although the broker reports that they are required".to_owned());
    }
    Ok(found)
}

impl Probe {
    async fn is_served(
        &self,
        port: &api::Port,
        tls: Option<&Tls>,
        timeout: Duration,
    ) -> io::Result<bool> {
        let attempt = async {
            let Some(tls) = tls else {
                return Ok(self
                    .exchange(TcpStream::connect(&port.address).await?)
                    .await);
            };
            match tls.connect(&port.address, protocol(port), timeout).await {
                Ok(stream) => Ok(self.exchange(stream).await),
                Err(RequestError::Tls {
                    source: TlsError::Refused(_) | TlsError::ConnectionClosed | TlsError::NotTls,
                    ..
                }) => Ok(false),
                Err(error) => Err(io::Error::other(error)),
            }
        };
        tokio::time::timeout(timeout, attempt).await?
    }

    /// A broker refuses by closing the connection, so an I/O error counts as a refusal.
    async fn exchange(&self, mut stream: impl AsyncRead + AsyncWrite + Unpin) -> bool {
        let mut response = vec![0; self.offset + self.served.len()];
        stream.write_all(self.request).await.is_ok()
            && stream.flush().await.is_ok()
            && stream.read_exact(&mut response).await.is_ok()
            && response.ends_with(self.served)
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use logd::config::start::{Config, RawConfig};
    use logd::node::Node;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(60);

    fn reported_as_secured(kind: &str, address: SocketAddr) -> api::Port {
        api::Port {
            kind: kind.into(),
            address: address.to_string(),
            tls: "on".into(),
            closed: true,
            ..api::Port::default()
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn open_ports_are_found_whatever_the_broker_reports() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name).display().to_string();
        let issued = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        std::fs::write(path("crt"), issued.cert.pem()).unwrap();
        std::fs::write(path("key"), issued.signing_key.serialize_pem()).unwrap();
        let mut raw = RawConfig::default();
        raw.node.data_dir = path("data");
        [raw.kafka.addr, raw.rpc.addr, raw.admin.addr] = ["127.0.0.1:0"; 3].map(String::from);
        (raw.tls.cert_file, raw.tls.key_file) = (path("crt"), path("key"));
        raw.tls.mode = "optional".into();
        raw.zookeeper.listen = "127.0.0.1:0".into();
        let node = Node::start(Config::try_from(raw).unwrap()).await.unwrap();
        let (bound, tls) = (node.bound(), Tls::read(path("crt")).unwrap());
        for (kind, address, tls) in [
            ("kafka", bound.kafka[0].address, Some(&tls)),
            (
                "zookeeper",
                bound.zookeeper.as_ref().unwrap().address,
                Some(&tls),
            ),
            ("rpc", bound.rpc, None),
            ("admin", bound.admin, None),
        ] {
            let found = violations(&reported_as_secured(kind, address), tls, TIMEOUT)
                .await
                .unwrap();
            assert_eq!(found.len(), 2, "{kind}: {found:?}");
        }
        node.stop(TIMEOUT).await;
    }

    #[tokio::test]
    async fn an_unreachable_port_does_not_pass_as_secured() {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let port = reported_as_secured("rpc", socket.local_addr().unwrap());
        assert!(violations(&port, None, TIMEOUT).await.is_err());
    }
}
