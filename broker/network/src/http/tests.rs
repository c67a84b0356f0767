//! The listener, with a site that echoes bodies.

use super::*;
use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::mpsc;

const NEVER: Duration = Duration::from_secs(3600);
const SOON: Duration = Duration::from_millis(50);

struct EchoSite {
    limits: SiteLimits,
    /// Told when the response to `/endless` is dropped.
    abandoned: mpsc::UnboundedSender<()>,
}

struct NotifyOnDrop(mpsc::UnboundedSender<()>);

impl Drop for NotifyOnDrop {
    fn drop(&mut self) {
        let _ = self.0.send(());
    }
}

impl Site for EchoSite {
    fn name(&self) -> &'static str {
        "echo"
    }

    fn tls(&self, _: IpAddr, _: IpAddr) -> TlsPolicy {
        TlsPolicy::Off
    }

    fn limits(&self) -> SiteLimits {
        self.limits
    }

    fn connect(self: Arc<Self>, _: Client) -> Option<RequestHandler> {
        Some(Box::new(move |request| {
            let body = match request.uri().path() {
                "/endless" => {
                    let guard = NotifyOnDrop(self.abandoned.clone());
                    Body::from_stream(futures_util::stream::repeat_with(move || {
                        let _ = &guard;
                        Ok::<_, Infallible>(Bytes::from_static(&[0; 65536]))
                    }))
                }
                _ => Body::new(request.into_body()),
            };
            Box::pin(async { Response::new(body) })
        }))
    }
}

async fn serve(
    idle_timeout: Duration,
    stall_timeout: Duration,
    always_admits: bool,
) -> (SocketAddr, HttpServer, mpsc::UnboundedReceiver<()>) {
    let listener = HttpListener::bind(([127, 0, 0, 1], 0).into());
    let listener = listener.await.unwrap();
    let (abandoned, receiver) = mpsc::unbounded_channel();
    let limits = SiteLimits {
        connections: 2,
        always_admits,
        idle_timeout,
        stall: StallLimit {
            timeout: stall_timeout,
            min_bytes_per_second: 1,
        },
    };
    let address = listener.address();
    let server = listener.serve(Arc::new(EchoSite { limits, abandoned }));
    (address, server, receiver)
}

/// A request whose first byte of two has been echoed.
async fn begin_request(address: SocketAddr) -> TcpStream {
    let mut socket = TcpStream::connect(address).await.unwrap();
    let head = b"PUT / HTTP/1.1\r\nHost: x\r\nContent-Length: 2\r\n\r\n<";
    socket.write_all(head).await.unwrap();
    while socket.read_u8().await.unwrap() != b'<' {}
    socket
}

async fn finish_request(socket: &mut TcpStream) {
    socket.write_all(b">").await.unwrap();
    assert_eq!(socket.read_u8().await.unwrap(), b'>');
}

async fn is_closed(socket: &mut TcpStream) -> bool {
    socket.read_u8().await.is_err()
}

#[tokio::test]
async fn only_idle_connections_are_closed_to_make_space() {
    let (address, _server, _) = serve(NEVER, NEVER, false).await;
    let mut oldest = begin_request(address).await;
    let mut second = begin_request(address).await;
    let mut refused = TcpStream::connect(address).await.unwrap();
    assert!(is_closed(&mut refused).await);

    finish_request(&mut second).await;
    let mut third = begin_request(address).await;
    assert!(is_closed(&mut second).await);
    finish_request(&mut oldest).await;
    finish_request(&mut third).await;
}

#[tokio::test]
async fn a_site_that_always_admits_closes_its_oldest_request_if_none_is_idle() {
    let (address, _server, _) = serve(NEVER, NEVER, true).await;
    let mut oldest = begin_request(address).await;
    let mut second = begin_request(address).await;
    finish_request(&mut begin_request(address).await).await;
    assert!(is_closed(&mut oldest).await);
    finish_request(&mut second).await;
}

#[tokio::test]
async fn a_drain_closes_idle_connections_and_finishes_requests() {
    let (address, server, _) = serve(NEVER, NEVER, false).await;
    let mut active = begin_request(address).await;
    let mut idle = begin_request(address).await;
    finish_request(&mut idle).await;
    let drained = tokio::spawn(server.drain(NEVER));
    assert!(is_closed(&mut idle).await);
    finish_request(&mut active).await;
    drained.await.unwrap();
}

#[tokio::test]
async fn a_client_that_stops_sending_or_reading_is_disconnected() {
    let (address, _server, _) = serve(SOON, NEVER, false).await;
    let mut in_head = TcpStream::connect(address).await.unwrap();
    in_head.write_all(b"GET / HTTP/1.1\r\n").await.unwrap();
    assert!(is_closed(&mut in_head).await);

    let (address, _server, mut abandoned) = serve(NEVER, SOON, false).await;
    let mut in_body = TcpStream::connect(address).await.unwrap();
    let head = b"PUT / HTTP/1.1\r\nHost: x\r\nContent-Length: 2\r\n\r\n";
    in_body.write_all(head).await.unwrap();
    while !is_closed(&mut in_body).await {}

    let mut not_reading = TcpStream::connect(address).await.unwrap();
    let request = b"GET /endless HTTP/1.1\r\nHost: x\r\n\r\n";
    not_reading.write_all(request).await.unwrap();
    assert_eq!(abandoned.recv().await, Some(()));
}

#[tokio::test]
async fn a_suspended_listener_closes_old_and_new_connections_and_then_resumes() {
    let suspended = tokio::sync::watch::Sender::new(false);
    let listener = HttpListener::bind(([127, 0, 0, 1], 0).into())
        .await
        .unwrap();
    let address = listener.address();
    let limits = SiteLimits {
        connections: 2,
        always_admits: false,
        idle_timeout: NEVER,
        stall: StallLimit {
            timeout: NEVER,
            min_bytes_per_second: 1,
        },
    };
    let abandoned = mpsc::unbounded_channel().0;
    let listener = listener.suspended_by(suspended.subscribe());
    let _server = listener.serve(Arc::new(EchoSite { limits, abandoned }));
    for _ in 0..2 {
        let mut open = begin_request(address).await;
        finish_request(&mut open).await;
        suspended.send_replace(true);
        assert!(is_closed(&mut open).await);
        assert!(is_closed(&mut TcpStream::connect(address).await.unwrap()).await);
        suspended.send_replace(false);
    }
}
