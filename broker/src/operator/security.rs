//! How brokers are secured, who uses them, and whom they refused.

use super::{OperatorService, QUERY_TIMEOUT, Ready};
use logd_proto::rpc::admin::{self as api};
use std::collections::BTreeMap;
use std::sync::Arc;
use tonic::Status;

/// How the broker looks up what it knows of its ports and their clients.
#[derive(Clone)]
pub struct SecurityReporter(pub Arc<ReportFunction>);

/// Takes the request's `added_settings`.
type ReportFunction = dyn Fn(&BTreeMap<String, String>) -> api::BrokerSecurity + Send + Sync;

impl std::fmt::Debug for SecurityReporter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SecurityReporter")
    }
}

impl OperatorService {
    pub(super) async fn security(
        &self,
        ready: &Ready,
        wanted: api::DescribeSecurityRequest,
    ) -> Result<api::DescribeSecurityResponse, Status> {
        let reporter = self.security_reporter.get();
        let reporter =
            reporter.ok_or_else(|| Status::unavailable("this broker is still starting"))?;
        // The report verifies the signatures of client certificates.
        let (reporter, added) = (reporter.clone(), BTreeMap::from_iter(wanted.added_settings));
        let own = tokio::task::spawn_blocking(move || (reporter.0)(&added)).await;
        let own = own.map_err(|error| Status::internal(error.to_string()))?;
        if wanted.here {
            return Ok(api::DescribeSecurityResponse {
                brokers: vec![own],
                silent: Vec::new(),
            });
        }
        let request = api::DescribeSecurityRequest {
            here: true,
            ..Default::default()
        };
        let cluster = &ready.cluster;
        let responses = cluster
            .for_others(|node| cluster.query_even_if_dead(node, request.clone(), QUERY_TIMEOUT));
        let (view, mut all) = (
            ready.cluster.view(),
            api::DescribeSecurityResponse::default(),
        );
        for (node, response) in responses.await {
            match response
                .ok()
                .and_then(|mut response| response.brokers.pop())
            {
                Some(broker) => all.brokers.push(broker),
                None => all.silent.push(node),
            }
        }
        let position = all
            .brokers
            .partition_point(|broker| broker.node_id < own.node_id);
        all.brokers.insert(position, own);
        for broker in &mut all.brokers {
            let identity = view.certificates.get(&broker.node_id);
            broker.identity = identity.cloned().unwrap_or_default();
        }
        Ok(all)
    }
}
