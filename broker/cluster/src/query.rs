//! Calls the operator's services on other brokers. Every broker gets a result, so that none is silently left out.

use crate::handle::Cluster;
use futures_util::future::join_all;
use logd_proto::rpc::admin::{UnreportedBroker, admin_client::AdminClient};
use std::time::Duration;
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

/// Enough for a list of all partitions of a large cluster.
pub const QUERY_RESPONSE_BYTES_MAX: usize = 64 << 20;

/// Why a broker gave no response.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum QueryError {
    /// It was not called, because it is dead or unregistered.
    #[error("it is down")]
    Dead,
    #[error("no response within {0:?}")]
    TimedOut(Duration),
    #[error("its build lacks this feature")]
    Unsupported,
    #[error("{0}")]
    Failed(String),
}

impl QueryError {
    pub fn of_broker(&self, node_id: i32) -> UnreportedBroker {
        UnreportedBroker {
            node_id,
            reason: self.to_string(),
        }
    }
}

/// Makes each call on a new connection, with a gRPC client of type `C`.
#[derive(Debug)]
pub struct BrokerQuery<'a, C = AdminClient<Channel>> {
    cluster: &'a Cluster,
    timeout: Duration,
    client: fn(Channel) -> C,
    calls_dead_brokers: bool,
}

impl<'a> BrokerQuery<'a> {
    pub fn admin(cluster: &'a Cluster, timeout: Duration) -> Self {
        Self::new(cluster, timeout, |channel| {
            AdminClient::new(channel).max_decoding_message_size(QUERY_RESPONSE_BYTES_MAX)
        })
    }
}

impl<'a, C> BrokerQuery<'a, C> {
    /// `timeout` covers the connection and the call.
    pub fn new(cluster: &'a Cluster, timeout: Duration, client: fn(Channel) -> C) -> Self {
        Self {
            cluster,
            timeout,
            client,
            calls_dead_brokers: false,
        }
    }

    /// For decisions that must not rely on the failure detector.
    #[must_use]
    pub fn calling_dead_brokers(self) -> Self {
        Self {
            calls_dead_brokers: true,
            ..self
        }
    }

    pub async fn broker<T, F>(self, node: i32, call: impl FnOnce(C) -> F) -> Result<T, QueryError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let view = self.cluster.view();
        let is_called = self.calls_dead_brokers || self.cluster.liveness.is_alive(node);
        let broker = view
            .brokers
            .get(&node)
            .filter(|_| is_called)
            .ok_or(QueryError::Dead)?;
        let response = Box::pin(async {
            let connector = self.cluster.peers.connector();
            let channel = connector.open(&broker.rpc).await;
            let channel = channel.map_err(|error| QueryError::Failed(error.to_string()))?;
            match call((self.client)(channel)).await {
                Ok(response) => Ok(response.into_inner()),
                Err(status) if status.code() == Code::Unimplemented => Err(QueryError::Unsupported),
                Err(status) => Err(QueryError::Failed(
                    match connector.certificate_refusal(&broker.rpc, &status).await {
                        Some(why) => format!(
                            "broker {} cannot call it, because {why}",
                            self.cluster.node_id()
                        ),
                        None => status.message().to_owned(),
                    },
                )),
            }
        });
        let response = tokio::time::timeout(self.timeout, response).await;
        response.unwrap_or(Err(QueryError::TimedOut(self.timeout)))
    }

    /// Calls all other brokers at once. The results are in the order of their IDs.
    pub async fn others<T, F>(
        self,
        call: impl FnOnce(C) -> F + Clone,
    ) -> Vec<(i32, Result<T, QueryError>)>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let mut calls = Vec::new();
        for &node in self.cluster.view().brokers.keys() {
            if node != self.cluster.node_id() {
                let response = Self { ..self }.broker(node, call.clone());
                calls.push(async move { (node, response.await) });
            }
        }
        join_all(calls).await
    }
}
