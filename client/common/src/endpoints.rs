//! Finds the brokers' other ports, which they report as configs.

use std::net::SocketAddr;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use logd_client_core::Client;

use crate::failure::Failure;

/// How long [`broker_configs`] waits for the other brokers after one has reported a value.
const STRAGGLER_WAIT: Duration = Duration::from_millis(500);

/// The non-empty values of a config on the brokers that answer, each with that broker's Kafka address.
///
/// # Errors
/// If no broker has a value and one could not be asked.
pub async fn broker_configs(kafka: &Client, name: &str) -> Result<Vec<(String, String)>, Failure> {
    let admin = &kafka.admin();
    let brokers = admin.describe_cluster().await?.brokers;
    let mut questions: FuturesUnordered<_> = brokers
        .iter()
        .map(|broker| async move { (broker, admin.broker_setting(broker.id, name).await) })
        .collect();
    let (mut values, mut failure) = (Vec::new(), None);
    loop {
        let answer = match values.is_empty() {
            true => questions.next().await,
            false => tokio::time::timeout(STRAGGLER_WAIT, questions.next())
                .await
                .unwrap_or(None),
        };
        match answer {
            Some((broker, Ok(config))) => {
                let value = config.and_then(|config| config.value);
                let value = value.filter(|value| !value.is_empty());
                values.extend(value.map(|value| (value, broker.addr.to_string())));
            }
            Some((_, Err(error))) => failure = Some(Failure::from(error)),
            None => break,
        }
    }
    match failure {
        Some(failure) if values.is_empty() => Err(failure),
        _ => Ok(values),
    }
}

/// Replaces a wildcard host in a reported address with the host of the broker's Kafka address. A
/// broker reports a wildcard if it listens on all interfaces and has no advertised address.
pub fn from_here(told: &str, clients: &str) -> String {
    let everywhere = told.parse::<SocketAddr>().ok();
    let everywhere = everywhere.filter(|address| address.ip().is_unspecified());
    match (everywhere, clients.rsplit_once(':')) {
        (Some(address), Some((host, _))) => format!("{host}:{}", address.port()),
        _ => told.to_owned(),
    }
}

/// Like [`from_here`], for a URL.
pub fn url_from_here(url: &str, clients: &str) -> String {
    match url.split_once("://") {
        Some((scheme, address)) => format!("{scheme}://{}", from_here(address, clients)),
        None => url.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_that_means_all_is_replaced_by_one_that_clients_use() {
        assert_eq!(from_here("0.0.0.0:9645", "kafka-1:9092"), "kafka-1:9645");
        assert_eq!(from_here("[::]:9645", "[::1]:9092"), "[::1]:9645");
        assert_eq!(from_here("10.0.0.1:9645", "kafka-1:9092"), "10.0.0.1:9645");
        assert_eq!(from_here("logd-1:9645", "kafka-1:9092"), "logd-1:9645");
    }
}
