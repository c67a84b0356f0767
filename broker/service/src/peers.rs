//! Calls to the same service on the other brokers.

use logd_cluster::{BrokerInfo, Cluster};
use std::time::Duration;
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

/// The other brokers that are alive.
pub fn live_peers(cluster: &Cluster) -> Vec<BrokerInfo> {
    let is_peer = |b: &&BrokerInfo| b.id != cluster.node_id() && cluster.liveness.is_alive(b.id);
    cluster
        .view()
        .brokers
        .values()
        .filter(is_peer)
        .cloned()
        .collect()
}

/// Makes one call on a new connection. An error names the broker.
pub async fn call_peer<T, F>(
    cluster: &Cluster,
    broker: &BrokerInfo,
    timeout: Duration,
    call: impl FnOnce(Channel) -> F,
) -> Result<T, String>
where
    F: Future<Output = Result<Response<T>, Status>>,
{
    let called = async {
        let channel = cluster.peers.connector().open(&broker.rpc).await;
        match call(channel.map_err(|error| error.to_string())?).await {
            Ok(response) => Ok(response.into_inner()),
            Err(status) if status.code() == Code::Unimplemented => {
                Err("its build lacks this feature".to_owned())
            }
            Err(status) => Err(status.message().to_owned()),
        }
    };
    let result = tokio::time::timeout(timeout, called).await;
    let result = result.unwrap_or_else(|_| Err(format!("no response within {timeout:?}")));
    result.map_err(|why| format!("broker {}: {why}", broker.id))
}
