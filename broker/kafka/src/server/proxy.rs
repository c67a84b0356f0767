//! The PROXY protocol, versions 1 and 2: a trusted proxy names its client's address before the client's first byte.
//!
//! Promise: only the header is consumed, within a size limit and a deadline. A proxy's connection without a header is
//! closed, because its client could otherwise send a header of its own.

use logd_base::config::start::AcceptConfig;
use logd_proto::frame::FrameError;
use proxy_header::{Error as ParseError, ParseConfig, Protocol, ProxyHeader};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

/// The addresses take at most 232 bytes. The rest is for the extensions of version 2, which are skipped.
const HEADER_BYTES_MAX: usize = 4096;

/// How versions 1 and 2 begin. Neither is the start of a TLS record or of a Kafka frame below 200 MiB.
const SIGNATURES: [[u8; 4]; 2] = [*b"PROX", *b"\r\n\r\n"];

#[derive(Debug, thiserror::Error)]
pub(super) enum ProxyError {
    /// What a TCP health check does.
    #[error("closed before its first byte")]
    Closed,
    #[error("nothing arrived within limits.handshake_timeout_ms")]
    Silent,
    #[error(
        "a PROXY header came from an address that is not in the listener's proxy_protocol_from"
    )]
    Untrusted,
    #[error(
        "the address is in proxy_protocol_from, but sent no valid PROXY header (in HAProxy: send-proxy-v2)"
    )]
    Invalid,
    #[error("the PROXY header is longer than {HEADER_BYTES_MAX} bytes")]
    TooLong,
    #[error(
        "the address is in proxy_protocol_from, but sent no complete PROXY header within limits.handshake_timeout_ms"
    )]
    Incomplete,
}

/// The address of the client behind a new connection from `peer`.
pub(super) async fn client_address(
    socket: &mut TcpStream,
    peer: SocketAddr,
    config: &AcceptConfig,
    timeout: Duration,
) -> Result<SocketAddr, ProxyError> {
    if config.proxies.is_empty() {
        return Ok(peer);
    }
    if config.is_proxy(peer.ip()) {
        let client = tokio::time::timeout(timeout, read_header(socket)).await;
        // Without an address the connection is the proxy's own, such as a health check.
        return Ok(client.map_err(|_| ProxyError::Incomplete)??.unwrap_or(peer));
    }
    let mut start = [0; 4];
    match tokio::time::timeout(timeout, socket.peek(&mut start)).await {
        Err(_) => Err(ProxyError::Silent),
        Ok(Ok(0) | Err(_)) => Err(ProxyError::Closed),
        Ok(Ok(bytes)) if SIGNATURES.iter().any(|s| s.starts_with(&start[..bytes])) => {
            Err(ProxyError::Untrusted)
        }
        Ok(Ok(_)) => Ok(peer),
    }
}

/// Whether a frame's size was really the start of a PROXY header.
pub(super) fn is_header(error: FrameError) -> bool {
    let sizes = SIGNATURES.map(|start| u32::from_be_bytes(start) as usize);
    matches!(error, FrameError::TooLarge { size, .. } if sizes.contains(&size))
}

/// Peeks first, so that the bytes behind the header stay in the socket for TLS or Kafka.
async fn read_header(socket: &mut TcpStream) -> Result<Option<SocketAddr>, ProxyError> {
    let (mut buffer, mut consumed) = (vec![0; HEADER_BYTES_MAX], 0);
    while consumed < HEADER_BYTES_MAX {
        let arrived = match socket.peek(&mut buffer[consumed..]).await {
            Ok(bytes @ 1..) => consumed + bytes,
            _ if consumed == 0 => return Err(ProxyError::Closed),
            _ => return Err(ProxyError::Incomplete),
        };
        let header = parse(&buffer[..arrived])?;
        let end = header.map_or(arrived, |(_, length)| length);
        let own = buffer.get_mut(consumed..end).ok_or(ProxyError::Invalid)?;
        let read = socket.read_exact(own).await;
        read.map_err(|_| ProxyError::Incomplete)?;
        if let Some((client, _)) = header {
            return Ok(client);
        }
        consumed = end;
    }
    Err(ProxyError::TooLong)
}

/// The client's address, if the header has one, and the header's length. `None`: more bytes are needed.
fn parse(bytes: &[u8]) -> Result<Option<(Option<SocketAddr>, usize)>, ProxyError> {
    let config = ParseConfig {
        include_tlvs: false,
        ..ParseConfig::default()
    };
    let (header, length) = match ProxyHeader::parse(bytes, config) {
        Ok(parsed) => parsed,
        Err(ParseError::BufferTooShort) => return Ok(None),
        Err(_) => return Err(ProxyError::Invalid),
    };
    let client = match header.proxied_address() {
        Some(address) if address.protocol != Protocol::Stream => return Err(ProxyError::Invalid),
        Some(address) => Some(address.source),
        None => None,
    };
    let canonical = client.map(|client| SocketAddr::new(client.ip().to_canonical(), client.port()));
    Ok(Some((canonical, length)))
}
