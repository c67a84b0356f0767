//! How brokers are secured, who uses them, and whom they refused.

use super::{OperatorService, Ready};
use futures_util::future::join_all;
use logd_proto::rpc::admin::{self as api};
use std::sync::Arc;
use tonic::Status;

/// How the broker looks up what it knows of its ports and their clients.
#[derive(Clone)]
pub struct SecurityReporter(pub Arc<dyn Fn() -> api::BrokerSecurity + Send + Sync>);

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
        let own = || (reporter.0)();
        if wanted.here {
            return Ok(api::DescribeSecurityResponse {
                brokers: vec![own()],
                silent: Vec::new(),
            });
        }
        let view = ready.cluster.view();
        let asked = view.brokers.values().map(|broker| async {
            if broker.id == ready.cluster.node_id() {
                return (broker.id, Some(own()));
            }
            let answer = ready.ask(&broker.rpc, |mut client| async move {
                let here = true;
                client
                    .describe_security(api::DescribeSecurityRequest { here })
                    .await
            });
            (
                broker.id,
                answer.await.and_then(|mut told| told.brokers.pop()),
            )
        });
        let mut all = api::DescribeSecurityResponse::default();
        for (node, told) in join_all(asked).await {
            match told {
                Some(told) => all.brokers.push(told),
                None => all.silent.push(node),
            }
        }
        for broker in &mut all.brokers {
            let identity = view.certificates.get(&broker.node_id);
            broker.identity = identity.cloned().unwrap_or_default();
        }
        Ok(all)
    }
}
