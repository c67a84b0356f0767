//! `logd healthcheck`: asks the broker that has the same settings whether it is ready. It is for
//! container images without an HTTP client.
//!
//! Promise: an answer within `TIMEOUT`, from the same `/readyz` that everybody else asks.
//! Not here: what ready means (see `admin`).

use logd_http::{HttpError, StatusCode, probe};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use tokio::runtime::Builder;

/// The broker answers from memory, and callers of the check time out a little later than this.
const TIMEOUT: Duration = Duration::from_secs(3);

/// What the broker said of itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    Ready,
    /// Such as `recovering 3/9 partitions`, or why it could not be asked.
    NotReady(String),
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Verdict::Ready => f.write_str("ready"),
            Verdict::NotReady(why) => write!(f, "not ready: {why}"),
        }
    }
}

/// Asks the broker whose admin address is `admin`.
pub fn ask(admin: SocketAddr) -> Verdict {
    let address = reachable(admin).to_string();
    let runtime = match Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return Verdict::NotReady(format!("the check cannot start: {error}")),
    };
    Verdict::NotReady(
        match runtime.block_on(probe(&address, "/readyz", TIMEOUT)) {
            Ok((StatusCode::OK, _)) => return Verdict::Ready,
            Ok((_, line)) => line,
            Err(HttpError::Invalid(_)) => {
                format!("{address} does not answer as a broker's admin port")
            }
            Err(error) => format!("{address} does not answer: {error}"),
        },
    )
}

/// A broker that listens on all addresses is reached on loopback.
fn reachable(address: SocketAddr) -> SocketAddr {
    let ip = match address.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(ip) if ip.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    };
    SocketAddr::new(ip, address.port())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read, Write};
    use std::net::TcpListener;

    /// Answers one connection.
    fn serve(answer: &'static str) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        std::thread::spawn(move || {
            let (mut socket, _) = listener.accept().unwrap();
            let _ = socket.read(&mut [0; 1024]);
            socket.write_all(answer.as_bytes()).unwrap();
        });
        address
    }

    #[test]
    fn ready_is_what_the_broker_says() {
        let ready = serve("HTTP/1.1 200 OK\r\ncontent-length: 6\r\n\r\nready\n");
        assert_eq!(ask(ready), Verdict::Ready);
        let not = serve("HTTP/1.1 503 Service Unavailable\r\n\r\nrecovering 3/9 partitions\n");
        assert_eq!(ask(not).to_string(), "not ready: recovering 3/9 partitions");
        let other = serve("SSH-2.0-OpenSSH\r\n");
        assert!(
            ask(other)
                .to_string()
                .contains("does not answer as a broker")
        );
    }

    #[test]
    fn a_long_response_is_cut_off() {
        let long = format!("HTTP/1.1 503 Busy\r\n\r\n{}", "x".repeat(5000));
        assert_eq!(ask(serve(long.leak())), Verdict::NotReady("x".repeat(4096)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_broker_times_out() {
        let silent = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = silent.local_addr().unwrap().to_string();
        let error = probe(&address, "/readyz", TIMEOUT).await.unwrap_err();
        assert_eq!(error.to_string(), "no progress for 3s");
    }

    #[test]
    fn nobody_there_is_not_ready() {
        let nobody = TcpListener::bind("127.0.0.1:0")
            .unwrap()
            .local_addr()
            .unwrap();
        assert!(ask(nobody).to_string().contains("does not answer"));
    }

    #[test]
    fn who_listens_everywhere_is_asked_here() {
        let reached = |text: &str| reachable(text.parse().unwrap()).to_string();
        assert_eq!(reached("0.0.0.0:9644"), "127.0.0.1:9644");
        assert_eq!(reached("[::]:9644"), "[::1]:9644");
        assert_eq!(reached("10.0.0.1:9644"), "10.0.0.1:9644");
    }
}
