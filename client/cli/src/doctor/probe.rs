//! Detects which protocol listens at an address.
//!
//! A probe respects its timeout and changes nothing on the server. [`super::checks`] interprets the
//! result.

use std::time::Duration;

use logctl_common::access::Access;
use logd_client_core::error::RequestError;
use logd_client_core::raw::RawConnection;
use logd_client_core::{Client, ErrorCode, RetryPolicy};
use logd_proto::api::served::ApiKey;
use logd_proto::message;
use logd_proto::messages::ApiVersionsRequest;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::facts::{Kafka, Peer};
use crate::operator;

/// What a browser would send.
const HTTP: &[u8] = b"GET / HTTP/1.1\r\nHost: logctl\r\nConnection: close\r\n\r\n";

/// A minimal TLS ClientHello that offers five cipher suites. A TLS server responds with a
/// ServerHello or an alert.
fn tls_hello() -> Vec<u8> {
    const HEAD: [u8; 11] = [0x16, 3, 1, 0, 53, 1, 0, 0, 49, 3, 3];
    // These bytes need not be random, because no key is derived from them.
    const RANDOM: [u8; 32] = [0; 32];
    const CIPHERS: [u8; 15] = [
        0, 0, 10, 0xc0, 0x2f, 0xc0, 0x30, 0, 0x9c, 0, 0x2f, 0, 0xff, 1, 0,
    ];
    [&HEAD[..], &RANDOM, &CIPHERS].concat()
}

/// Detects what listens at `address`.
pub(super) async fn peer(address: &str, access: &Access, within: Duration) -> Peer {
    // Half of the time is for the Kafka protocol, and half for the other probes.
    let within = within / 2;
    match tokio::time::timeout(within, kafka(address, access, within)).await {
        Ok(Ok(kafka)) => Peer::Kafka(kafka),
        Ok(Err(RequestError::Connect { source, .. })) => Peer::Nobody(source.to_string()),
        // This is a broker with TLS or authentication, and the error says why it rejected the
        // client.
        Ok(Err(error @ (RequestError::Tls { .. } | RequestError::Login { .. })))
            if access.tls.is_some() =>
        {
            Peer::Silent(error.to_string())
        }
        Ok(Err(error)) => other(address, within, error.to_string()).await,
        Err(_) => other(address, within, format!("no answer within {within:?}")).await,
    }
}

async fn kafka(address: &str, access: &Access, within: Duration) -> Result<Kafka, RequestError> {
    let client = access
        .client([address])
        .connect_timeout(within)
        .request_timeout(within)
        .retry(RetryPolicy::until(Duration::ZERO));
    let client = client.connect().await?;
    let told = client.admin().describe_cluster().await;
    let told = told.map_err(|error| match error {
        logd_client_core::error::AdminError::Request(error) => error,
        error => RequestError::NoBroker {
            tried: vec![error.to_string()],
        },
    })?;
    let cluster = told.id.unwrap_or_default();
    let misdirected = match told.brokers.iter().find(|broker| broker.addr == address) {
        Some(broker) if is_another_broker(&client, &cluster, broker.id).await? => Some(broker.id),
        _ => None,
    };
    let brokers = told.brokers.into_iter();
    Ok(Kafka {
        cluster,
        brokers: brokers.map(|broker| (broker.id, broker.addr)).collect(),
        misdirected,
    })
}

/// Whether a broker's advertised address leads to another broker (KIP-1242). Older brokers do not check the node ID.
async fn is_another_broker(
    client: &Client,
    cluster: &str,
    node_id: i32,
) -> Result<bool, RequestError> {
    const NAMES_BROKER: i16 = 5;
    let connection = RawConnection::open(client, node_id).await?;
    if !connection.supports(ApiKey::ApiVersions, NAMES_BROKER) {
        return Ok(false);
    }
    let request = message!(ApiVersionsRequest {
        client_software_name: "logctl".into(),
        client_software_version: env!("CARGO_PKG_VERSION").into(),
        cluster_id: Some(cluster.into()),
        node_id,
    });
    let response = connection.call(&request, NAMES_BROKER).await?;
    Ok(response.error_code == ErrorCode::RebootstrapRequired.code())
}

/// Probes an address that accepted the connection but does not speak the Kafka protocol.
async fn other(address: &str, within: Duration, why: String) -> Peer {
    let (operators, http, tls) = tokio::join!(
        operator::knock(address.to_owned(), None, within, None),
        answer(address, HTTP, within),
        speaks_tls(address, within),
    );
    match (operators, http.as_deref(), tls) {
        (Ok(_), ..) => Peer::Operators,
        (_, Some(b"HTTP"), _) => Peer::Web,
        (.., true) => Peer::Tls,
        _ => Peer::Silent(why),
    }
}

/// Needs no certificate, and verifies none.
pub async fn speaks_tls(address: &str, within: Duration) -> bool {
    let response = answer(address, &tls_hello(), within).await;
    matches!(response.as_deref(), Some([0x15 | 0x16, 3, ..]))
}

/// Sends `request` and returns the first four bytes of the response.
async fn answer(address: &str, question: &[u8], within: Duration) -> Option<Vec<u8>> {
    let asked = async {
        let mut stream = TcpStream::connect(address).await.ok()?;
        stream.write_all(question).await.ok()?;
        let mut first = vec![0; 4];
        stream.read_exact(&mut first).await.ok()?;
        Some(first)
    };
    tokio::time::timeout(within, asked).await.ok().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hello_is_as_long_as_it_says() {
        let hello = tls_hello();
        let record = usize::from(u16::from_be_bytes([hello[3], hello[4]]));
        assert_eq!(hello.len(), 5 + record);
        let message = usize::from(u16::from_be_bytes([hello[7], hello[8]]));
        assert_eq!(record, 4 + message);
    }
}
