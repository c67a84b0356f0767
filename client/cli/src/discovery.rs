//! Discovers the address of a broker's admin API through the Kafka listener.
//!
//! All brokers are asked for their own address concurrently, and the first one that is reachable
//! there is used, so a broker that is down or hung causes no delay. The cluster ID is checked,
//! because an address such as 127.0.0.1 can lead to another cluster from this machine.
//!
//! The admin API's calls are in [`crate::operator`].

use std::time::Duration;

use logctl_common::access::Access;
use logctl_common::args;
use logctl_common::context::Context;
use logctl_common::endpoints::{broker_configs, from_here};
use logctl_common::failure::Failure;
use logd_client_core::{Client as Kafka, RetryPolicy, Tls};
use tokio::task::JoinSet;
use tonic::transport::Channel;

use crate::connect_error::{self, ConnectError, ConnectErrorKind};
use crate::operator::knock;

/// The config in which a broker reports the address of its admin API.
const SETTING: &str = "logd.operators.address";

/// The bootstrap brokers and credentials that are used to discover the admin API.
#[derive(Debug)]
pub struct Discovery {
    brokers: Vec<String>,
    access: Access,
    /// The TLS configuration for the admin API.
    tls: Option<Tls>,
    /// The Kafka client, once connected. It also knows the brokers that the user did not name.
    kafka: Option<Kafka>,
}

impl Discovery {
    pub fn new(context: &Context, tls: Option<Tls>) -> Discovery {
        Discovery {
            brokers: context.brokers.clone(),
            access: context.access.clone(),
            tls,
            kafka: None,
        }
    }

    /// Returns the address of a reachable admin API, and a channel to it.
    ///
    /// # Errors
    /// If none is reachable within `limit`.
    pub async fn find(&mut self, limit: Duration) -> Result<(String, Channel), Failure> {
        let found = tokio::time::timeout(limit, self.search(limit)).await;
        found.unwrap_or_else(|_| Err(nobody(vec![format!("no answer within {limit:?}").into()])))
    }

    async fn search(&mut self, limit: Duration) -> Result<(String, Channel), Failure> {
        let kafka = match self.kafka.take() {
            Some(kafka) => kafka,
            None => match self.connect(limit).await {
                Ok(kafka) => kafka,
                // A broker that waits for its cluster has not opened its port for clients yet.
                Err(_) if self.brokers == [args::BROKER] => {
                    return knock(args::OPERATORS.to_owned(), None, limit, self.tls.clone())
                        .await
                        .map_err(|why| nobody(vec![why]));
                }
                Err(failure) => return Err(failure),
            },
        };
        let cluster = kafka.admin().describe_cluster().await?;
        let mut asking = JoinSet::new();
        for broker in cluster.brokers {
            let (kafka, id) = (kafka.clone(), cluster.id.clone());
            let tls = self.tls.clone();
            asking.spawn(async move {
                let lacks_certificate = tls.as_ref().is_some_and(|tls| !tls.has_certificate());
                let told = address_of(&kafka, broker.id)
                    .await
                    .map_err(ConnectError::from);
                let told = told.map_err(|error| match error.kind {
                    // No ACL would help: the next step needs a certificate.
                    ConnectErrorKind::NotAuthorized if lacks_certificate => {
                        ConnectError::certificate_required()
                    }
                    _ => error,
                })?;
                let address = told.ok_or_else(|| {
                    let id = broker.id;
                    ConnectError::from(format!(
                        "broker {id} advertises no admin API address, so it may not be logd"
                    ))
                })?;
                knock(from_here(&address, &broker.addr), id, limit, tls).await
            });
        }
        let mut silent = Vec::new();
        while let Some(asked) = asking.join_next().await {
            match asked {
                Ok(Ok(connected)) => {
                    self.kafka = Some(kafka);
                    return Ok(connected);
                }
                Ok(Err(why)) => silent.push(why),
                Err(error) => silent.push(error.to_string().into()),
            }
        }
        Err(nobody(silent))
    }

    /// Connects without retries, because another broker may respond immediately.
    async fn connect(&self, limit: Duration) -> Result<Kafka, Failure> {
        let client = self.access.client(self.brokers.iter().cloned());
        let client = client.connect_timeout(limit).request_timeout(limit);
        let client = client.retry(RetryPolicy::until(Duration::ZERO));
        Ok(client.connect().await?)
    }
}

/// False for Apache Kafka, where a search would only guess an address.
pub async fn has_admin_api(kafka: &Kafka, limit: Duration) -> bool {
    let addresses = tokio::time::timeout(limit, broker_configs(kafka, SETTING)).await;
    matches!(addresses, Ok(Ok(found)) if !found.is_empty())
}

/// The admin API address that a broker reports. `None` if the broker predates this config.
async fn address_of(
    kafka: &Kafka,
    broker: i32,
) -> Result<Option<String>, logd_client_core::error::AdminError> {
    // Requested alone, this config needs only Describe on the cluster.
    let told = kafka.admin().broker_setting(broker, SETTING).await?;
    Ok(told.and_then(|setting| setting.value))
}

fn nobody(errors: Vec<ConnectError>) -> Failure {
    let hint = "logctl uses the address that each broker advertises (rpc.advertise); pass --rpc or set LOGCTL_RPC if this \
                machine needs another one, or run `logctl doctor`";
    connect_error::combine(errors, hint)
}
