//! The progress of the brokers that are catching up.

use super::{QUERY_TIMEOUT, Ready};
use crate::cluster::{QueryError, sum_copies};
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
        let request = api::ListCopiesRequest { local: true };
        let responses = self.cluster.query_others(request, QUERY_TIMEOUT);
        for (node, response) in responses.await {
            match response {
                Ok(response) => listed.copies.extend(response.copies),
                Err(QueryError::Dead) => {}
                Err(_) => listed.unreported_brokers.push(node),
            }
        }
        listed.copies = sum_copies(listed.copies);
        listed
    }
}
