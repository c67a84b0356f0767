//! Accepts connections, and makes them ready side by side: one that stalls in its handshake holds up nobody else.
//!
//! Promise: a handshake ends within its deadline, and their number is bounded.
//! Not here: Kafka's listeners, which have limits of their own (`server`).

use super::{Acceptor, Stream};
use crate::metrics;
use crate::tasks::PanicRestart;
use logd_crypto::Rejection;
use rustls::AlertDescription;
use socket2::{SockRef, TcpKeepalive};
use std::collections::VecDeque;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::AbortHandle;
use tracing::{info, warn};

const HANDSHAKE_DEADLINE: Duration = Duration::from_secs(10);

/// Handshakes at once. Brokers, operators and scrapers are few.
const HANDSHAKES: usize = 256;

/// After so long without a word the kernel asks whether a client's machine is still there.
const QUIET: Duration = Duration::from_secs(60);

/// The first byte of a TLS connection. HTTP begins with a letter, and Kafka with a size that is never this large.
const TLS_HELLO: u8 = 0x16;

/// Whether a client begins with TLS; waits for its first byte.
///
/// # Errors
/// If it leaves without a word.
pub async fn speaks_tls(socket: &TcpStream) -> Result<bool, String> {
    let mut first = [0];
    match socket.peek(&mut first).await {
        Ok(1..) => Ok(first == [TLS_HELLO]),
        Ok(0) => Err("nothing came".into()),
        Err(error) => Err(error.to_string()),
    }
}

/// # Errors
/// If the two do not agree.
pub async fn encrypted(socket: TcpStream, acceptor: Acceptor) -> Result<Stream, String> {
    acceptor
        .accept(socket)
        .await
        .map_err(|error| match Rejection::of_stream(&error) {
            Some(rejection) => format!("its TLS handshake failed: its certificate {rejection}"),
            None => format!(
                "its TLS handshake failed: {}{error}",
                certificate_cause(&error)
            ),
        })
}

/// Says whose certificate is the cause, which rustls' text does not.
fn certificate_cause(error: &io::Error) -> &'static str {
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(rustls::Error::InvalidCertificate(_)) => "this broker refuses its certificate: ",
        Some(rustls::Error::AlertReceived(alert)) if is_about_certificate(*alert) => {
            "it refuses this broker's certificate: "
        }
        _ => "",
    }
}

/// Whether a peer has sent this alert because of the certificate that it was shown.
pub fn is_about_certificate(alert: AlertDescription) -> bool {
    matches!(
        alert,
        AlertDescription::BadCertificate
            | AlertDescription::CertificateExpired
            | AlertDescription::CertificateRevoked
            | AlertDescription::CertificateUnknown
            | AlertDescription::DecryptError
            | AlertDescription::UnknownCA
            | AlertDescription::UnsupportedCertificate
    )
}

/// Accepts until nobody receives any more. `ready` turns a socket into a connection, or says why not.
pub fn accept<T, F>(
    socket: TcpListener,
    port: &'static str,
    ready: impl Fn(TcpStream, SocketAddr) -> F + Send + Sync + 'static,
) -> mpsc::Receiver<T>
where
    T: Send + 'static,
    F: Future<Output = Result<T, String>> + Send + 'static,
{
    let (sender, receiver) = mpsc::channel(1);
    tokio::spawn(async move {
        let mut restart = PanicRestart::new("listener");
        while restart
            .must_repeat(accept_loop(&socket, port, &ready, &sender))
            .await
        {}
    });
    receiver
}

async fn accept_loop<T, F>(
    socket: &TcpListener,
    port: &'static str,
    ready: &impl Fn(TcpStream, SocketAddr) -> F,
    sender: &mpsc::Sender<T>,
) where
    T: Send + 'static,
    F: Future<Output = Result<T, String>> + Send + 'static,
{
    let mut shaking = VecDeque::new();
    loop {
        let accepted = tokio::select! {
            accepted = socket.accept() => accepted,
            () = sender.closed() => return,
        };
        let (socket, peer) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                // Out of descriptors, most likely: accepting again at once would only spin.
                warn!(port, %error, "accepting failed");
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        if let Err(error) = set_options(&socket) {
            warn!(%peer, %error, "a socket's options were refused");
        }
        make_room(&mut shaking);
        let shaken = shake(ready(socket, peer), sender.clone(), port, peer);
        shaking.push_back(tokio::spawn(shaken).abort_handle());
    }
}

/// What is written goes out at once, and a client whose machine is gone is noticed.
fn set_options(socket: &TcpStream) -> io::Result<()> {
    socket.set_nodelay(true)?;
    let alive = TcpKeepalive::new()
        .with_time(QUIET)
        .with_interval(QUIET / 6);
    SockRef::from(socket).set_tcp_keepalive(&alive)
}

/// Gives up the oldest handshake if there are too many: a good one takes milliseconds, so that is one that says nothing.
fn make_room(shaking: &mut VecDeque<AbortHandle>) {
    shaking.retain(|handshake| !handshake.is_finished());
    if shaking.len() >= HANDSHAKES
        && let Some(oldest) = shaking.pop_front()
    {
        oldest.abort();
        metrics::tls_handshake_failed();
    }
}

async fn shake<T>(
    ready: impl Future<Output = Result<T, String>>,
    sender: mpsc::Sender<T>,
    port: &'static str,
    peer: SocketAddr,
) {
    match tokio::time::timeout(HANDSHAKE_DEADLINE, ready).await {
        // An error means that nobody serves any more.
        Ok(Ok(connection)) => drop(sender.send(connection).await),
        Ok(Err(why)) => {
            metrics::tls_handshake_failed();
            info!(port, %peer, why, "a connection was refused");
        }
        Err(_) => metrics::tls_handshake_failed(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncWriteExt;

    #[tokio::test]
    async fn the_kernel_looks_after_quiet_clients() {
        let socket = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let address = socket.local_addr().unwrap();
        let mut ready = accept(socket, "rpc", |socket, _| async move { Ok(socket) });
        let _client = TcpStream::connect(address).await.unwrap();
        let socket = ready.recv().await.unwrap();
        assert!(SockRef::from(&socket).keepalive().unwrap());
    }

    #[tokio::test]
    async fn accepting_continues_after_a_panic() {
        let socket = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let address = socket.local_addr().unwrap();
        let has_panicked = std::sync::atomic::AtomicBool::new(false);
        let mut ready = accept(socket, "rpc", move |_, peer| {
            if !has_panicked.swap(true, std::sync::atomic::Ordering::Relaxed) {
                std::panic::resume_unwind(Box::new("injected"));
            }
            async move { Ok(peer) }
        });
        let _first = TcpStream::connect(address).await.unwrap();
        let second = TcpStream::connect(address).await.unwrap();
        assert_eq!(ready.recv().await, second.local_addr().ok());
    }

    #[tokio::test]
    async fn those_who_say_nothing_keep_nobody_out() {
        let socket = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let address = socket.local_addr().unwrap();
        let mut ready = accept(socket, "rpc", |socket, _| async move {
            speaks_tls(&socket).await
        });
        let mut silent = Vec::new();
        for _ in 0..2 * HANDSHAKES {
            silent.push(TcpStream::connect(address).await.unwrap());
        }
        let mut good = TcpStream::connect(address).await.unwrap();
        good.write_all(&[TLS_HELLO]).await.unwrap();
        let entered = tokio::time::timeout(HANDSHAKE_DEADLINE / 2, ready.recv()).await;
        assert_eq!(entered, Ok(Some(true)));
    }
}
