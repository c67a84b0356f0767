//! The brokers' admin ports, on which the hooks of terminating pods publish their intents.

use std::time::Duration;

use logd_client_tools::properties::http::{self, Request, SendError, StatusCode, probe};
use logd_proto::rpc::admin as api;
use url::Url;

use super::stop_order::{Peer, StopIntent};

const PORT: u16 = 9644;

/// The responses are single lines served from memory. The pod's probes use the same timeout.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Whether this pod's broker serves clients. `None` if it does not respond.
pub async fn is_serving() -> Option<bool> {
    let address = format!("localhost:{PORT}");
    let (_, phase) = probe(&address, "/readyz", TIMEOUT).await.ok()?;
    Some(phase == "ready")
}

/// Publishes `intent`, and returns the one now in effect. The broker logs `reason` when it changes.
pub async fn publish(intent: StopIntent, reason: &str) -> Result<StopIntent, String> {
    let url = Url::parse(&format!("http://localhost:{PORT}/stopz")).expect("the URL is valid");
    let request = Request {
        method: "PUT",
        body: format!("{}\n{reason}", intent.name()).into(),
        ..http::request(&url, TIMEOUT)
    };
    let mut response = http::send(&url, None, request)
        .await
        .map_err(|error| match error {
            SendError::Http(error) => format!("{url}: {error}"),
            SendError::Tls(error) => format!("{url}: {error}"),
        })?;
    let text = response
        .text()
        .await
        .map_err(|error| format!("{url}: {error}"))?;
    StopIntent::parse(text.trim()).ok_or_else(|| text.trim().to_owned())
}

/// A stable address, `POD.NAMESPACE.svc`, does not forward the admin port, so the headless `service` is used instead.
fn admin_address(rpc_address: &str, service: &str) -> String {
    let host = rpc_address.rsplit_once(':').map_or("", |(host, _)| host);
    match (host.split_once('.'), service.split_once('.')) {
        (Some((pod, domain)), Some((_, namespace))) if domain == namespace => {
            format!("{pod}.{service}:{PORT}")
        }
        _ => format!("{host}:{PORT}"),
    }
}

pub async fn fetch_peer(broker: &api::Broker, service: &str) -> Peer {
    let address = admin_address(&broker.rpc_address, service);
    let (ready, published) = tokio::join!(
        probe(&address, "/readyz?in_sync", TIMEOUT),
        probe(&address, "/stopz", TIMEOUT)
    );
    Peer {
        node_id: broker.node_id,
        is_alive: broker.alive,
        intent: match published {
            Ok((StatusCode::OK, line)) => StopIntent::parse(&line),
            // A broker without `/stopz` has no hook. Its readiness shows when it stops.
            Ok((StatusCode::NOT_FOUND, _)) => Some(StopIntent::None),
            _ => None,
        },
        is_ready: ready.is_ok_and(|(_, line)| line == "ready"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_with_a_stable_address_is_asked_through_the_headless_service() {
        let address = |rpc_address| admin_address(rpc_address, "logd-brokers.shop.svc");
        let headless = "logd-1.logd-brokers.shop.svc:9644";
        assert_eq!(address("logd-1.shop.svc:9645"), headless);
        assert_eq!(address("logd-1.logd-brokers.shop.svc:9645"), headless);
        assert_eq!(address("witness.test:9645"), "witness.test:9644");
    }
}
