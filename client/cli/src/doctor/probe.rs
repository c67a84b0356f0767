//! Detects which protocol listens at an address.
//!
//! A probe respects its timeout and changes nothing on the server. [`super::checks`] interprets the
//! result.

use std::time::Duration;

use logctl_common::access::ClientSecurity;
use logd_client_core::error::RequestError;
use logd_client_core::raw::RawConnection;
use logd_client_core::{Client, ErrorCode, RetryPolicy};
use logd_proto::api::served::ApiKey;
use logd_proto::message;
use logd_proto::messages::ApiVersionsRequest;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::facts::{Endpoint, KafkaMetadata};
use crate::operator;

/// What a browser would send.
const HTTP_REQUEST: &[u8] = b"GET / HTTP/1.1\r\nHost: logctl\r\nConnection: close\r\n\r\n";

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
pub(super) async fn detect_endpoint(
    address: &str,
    access: &ClientSecurity,
    timeout: Duration,
) -> Endpoint {
    // Half of the time is for the Kafka protocol, and half for the other probes.
    let timeout = timeout / 2;
    match tokio::time::timeout(timeout, probe_kafka(address, access, timeout)).await {
        Ok(Ok(kafka)) => Endpoint::Kafka(kafka),
        Ok(Err(RequestError::Connect { source, .. })) => Endpoint::Unreachable(source.to_string()),
        // This is a broker with TLS or authentication, and the error says why it rejected the
        // client.
        Ok(Err(error @ (RequestError::Tls { .. } | RequestError::Login { .. })))
            if access.tls.is_some() =>
        {
            Endpoint::Unrecognized(error.to_string())
        }
        Ok(Err(error)) => probe_other_protocols(address, timeout, error.to_string()).await,
        Err(_) => {
            probe_other_protocols(address, timeout, format!("no answer within {timeout:?}")).await
        }
    }
}

async fn probe_kafka(
    address: &str,
    access: &ClientSecurity,
    timeout: Duration,
) -> Result<KafkaMetadata, RequestError> {
    let client = access
        .client([address])
        .connect_timeout(timeout)
        .request_timeout(timeout)
        .retry(RetryPolicy::until(Duration::ZERO));
    let client = client.connect().await?;
    let description = client.admin().describe_cluster().await;
    let description = description.map_err(|error| match error {
        logd_client_core::error::AdminError::Request(error) => error,
        error => RequestError::NoBroker {
            tried: vec![error.to_string()],
        },
    })?;
    let cluster = description.id.unwrap_or_default();
    let misdirected = match description
        .brokers
        .iter()
        .find(|broker| broker.addr == address)
    {
        Some(broker) if is_another_broker(&client, &cluster, broker.id).await? => Some(broker.id),
        _ => None,
    };
    let brokers = description.brokers.into_iter();
    Ok(KafkaMetadata {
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
    const VERSION_WITH_NODE_ID: i16 = 5;
    let connection = RawConnection::open(client, node_id).await?;
    if !connection.supports(ApiKey::ApiVersions, VERSION_WITH_NODE_ID) {
        return Ok(false);
    }
    let request = message!(ApiVersionsRequest {
        client_software_name: "logctl".into(),
        client_software_version: env!("CARGO_PKG_VERSION").into(),
        cluster_id: Some(cluster.into()),
        node_id,
    });
    let response = connection.call(&request, VERSION_WITH_NODE_ID).await?;
    Ok(response.error_code == ErrorCode::RebootstrapRequired.code())
}

/// Probes an address that accepted the connection but does not speak the Kafka protocol.
async fn probe_other_protocols(address: &str, timeout: Duration, why: String) -> Endpoint {
    let (admin_api, http, tls) = tokio::join!(
        operator::connect_and_verify(address.to_owned(), None, timeout, None),
        response_prefix(address, HTTP_REQUEST, timeout),
        speaks_tls(address, timeout),
    );
    match (admin_api, http.as_deref(), tls) {
        (Ok(_), ..) => Endpoint::AdminApi,
        (_, Some(b"HTTP"), _) => Endpoint::Http,
        (.., true) => Endpoint::Tls,
        _ => Endpoint::Unrecognized(why),
    }
}

/// Needs no certificate, and verifies none.
pub async fn speaks_tls(address: &str, timeout: Duration) -> bool {
    let response = response_prefix(address, &tls_hello(), timeout).await;
    matches!(response.as_deref(), Some([0x15 | 0x16, 3, ..]))
}

/// Sends `request` and returns the first four bytes of the response.
async fn response_prefix(address: &str, request: &[u8], timeout: Duration) -> Option<Vec<u8>> {
    let exchange = async {
        let mut stream = TcpStream::connect(address).await.ok()?;
        stream.write_all(request).await.ok()?;
        let mut first = vec![0; 4];
        stream.read_exact(&mut first).await.ok()?;
        Some(first)
    };
    tokio::time::timeout(timeout, exchange).await.ok().flatten()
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
