//! The progress of the brokers that are catching up.

use super::Ready;
use crate::cluster::sum_copies;
use futures_util::future::join_all;
use logd_proto::rpc::admin as api;

impl Ready {
    pub(super) async fn list_copies(
        &self,
        request: api::ListCopiesRequest,
    ) -> api::ListCopiesResponse {
        let mut listed = api::ListCopiesResponse {
            copies: self.cluster.copies.list(),
            unreported_brokers: Vec::new(),
        };
        if request.local {
            return listed;
        }
        let view = self.cluster.view();
        let is_asked =
            |node| node != self.cluster.node_id() && self.cluster.liveness.is_alive(node);
        let others = view.brokers.values().filter(|broker| is_asked(broker.id));
        let responses = others.map(|broker| async move {
            let response = self.ask(&broker.rpc, |mut client| async move {
                client
                    .list_copies(api::ListCopiesRequest { local: true })
                    .await
            });
            (broker.id, response.await)
        });
        for (node, response) in join_all(responses).await {
            match response {
                Some(response) => listed.copies.extend(response.copies),
                None => listed.unreported_brokers.push(node),
            }
        }
        listed.copies = sum_copies(listed.copies);
        listed
    }
}
