//! Lists and describes transactions, and aborts hanging ones. To run transactions, see
//! [`crate::TransactionalProducer`].

use std::collections::HashMap;
use std::time::Duration;

use logd_proto::message;
use logd_proto::messages::describe_transactions_response::TransactionState;
use logd_proto::messages::{
    DescribeTransactionsRequest, InitProducerIdRequest, ListTransactionsRequest,
};

use super::Admin;
use crate::cluster::{BrokerInfo, Purpose, max_version};
use crate::error::{AdminError, RequestError};

/// A transactional id as returned by [`Admin::list_transactions`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TransactionListing {
    /// The transactional id.
    pub id: String,
    /// The transaction state, such as `Ongoing`, `Empty` or `CompleteCommit`.
    pub state: String,
    /// The producer id.
    pub producer_id: i64,
    /// The start time of the open transaction, in milliseconds since the Unix epoch.
    pub start_time_ms: Option<i64>,
    /// The address of the transaction coordinator.
    pub coordinator: String,
}

/// The state of a transactional id and the partitions of its open transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TransactionDescription {
    /// The transactional id.
    pub id: String,
    /// The transaction state, such as `Ongoing`, `Empty` or `CompleteCommit`.
    pub state: String,
    /// The producer id.
    pub producer_id: i64,
    /// The producer epoch.
    pub producer_epoch: i16,
    /// The time after which the coordinator aborts an open transaction (`transaction.timeout.ms`).
    pub timeout: Duration,
    /// The start time of the open transaction, in milliseconds since the Unix epoch.
    pub start_time_ms: Option<i64>,
    /// Topics and partitions of the open transaction. Offsets of groups are in `__consumer_offsets`.
    pub partitions: Vec<(String, i32)>,
    /// The address of the transaction coordinator.
    pub coordinator: String,
}

impl TransactionDescription {
    fn new(found: TransactionState, coordinator: &str) -> TransactionDescription {
        let state = found.transaction_state.to_string();
        let topics = found.topics.into_iter().flat_map(|topic| {
            let name = topic.topic.to_string();
            let partitions = topic.partitions.into_iter();
            partitions.map(move |partition| (name.clone(), partition))
        });
        let mut partitions: Vec<(String, i32)> = topics.collect();
        partitions.sort();
        let timeout = u64::try_from(found.transaction_timeout_ms).unwrap_or_default();
        let started = found.transaction_start_time_ms;
        TransactionDescription {
            id: found.transactional_id.to_string(),
            start_time_ms: (is_open(&state) && started >= 0).then_some(started),
            state,
            producer_id: found.producer_id,
            producer_epoch: found.producer_epoch,
            timeout: Duration::from_millis(timeout),
            partitions,
            coordinator: coordinator.to_owned(),
        }
    }
}

/// Whether readers of committed data wait for a transaction in this state.
fn is_open(state: &str) -> bool {
    state == "Ongoing" || state.starts_with("Prepare")
}

fn subject(id: &str) -> String {
    format!("transactional id {id:?}")
}

impl Admin {
    /// Lists the transactional ids of all brokers, sorted by id.
    ///
    /// # Errors
    /// Fails if any broker does not respond, rather than returning a partial list.
    pub async fn list_transactions(&self) -> Result<Vec<TransactionListing>, AdminError> {
        self.describe_cluster().await?;
        let mut all = Vec::new();
        for broker in self.cluster.brokers() {
            let list = || self.list_transactions_on_broker(&broker);
            all.extend(self.cluster.retrying(list).await?);
        }
        all.sort_by(|a, b| a.id.cmp(&b.id));
        Ok(all)
    }

    pub(crate) async fn list_transactions_on_broker(
        &self,
        broker: &BrokerInfo,
    ) -> Result<Vec<TransactionListing>, AdminError> {
        let connection = self.cluster.connection(broker.id, Purpose::General).await?;
        let timeout = self.cluster.settings.request_timeout;
        let request = ListTransactionsRequest::default();
        let response = connection
            .call(&request, max_version::NEWEST, timeout)
            .await?;
        AdminError::check(&broker.addr, response.error_code, None)?;
        let all = response.transaction_states;
        let open = all
            .iter()
            .filter(|transaction| is_open(&transaction.transaction_state));
        let open: Vec<String> = open
            .map(|transaction| transaction.transactional_id.to_string())
            .collect();
        let described = self
            .describe_transactions_on_broker(&broker.addr, &open)
            .await?;
        // A transaction that has ended since the listing has no start time.
        let start_times = described
            .into_iter()
            .filter(|transaction| transaction.error_code == 0);
        let start_times =
            start_times.map(|transaction| TransactionDescription::new(transaction, &broker.addr));
        let start_times: HashMap<String, Option<i64>> = start_times
            .map(|transaction| (transaction.id, transaction.start_time_ms))
            .collect();
        let listed = all.into_iter().map(|transaction| TransactionListing {
            start_time_ms: start_times
                .get(&*transaction.transactional_id)
                .copied()
                .flatten(),
            id: transaction.transactional_id.to_string(),
            state: transaction.transaction_state.to_string(),
            producer_id: transaction.producer_id,
            coordinator: broker.addr.clone(),
        });
        Ok(listed.collect())
    }

    async fn describe_transactions_on_broker(
        &self,
        addr: &str,
        ids: &[String],
    ) -> Result<Vec<TransactionState>, RequestError> {
        if ids.is_empty() {
            return Ok(Vec::new());
        }
        let request = message!(DescribeTransactionsRequest {
            transactional_ids: ids.iter().map(|id| id.as_str().into()).collect(),
        });
        let connection = self.cluster.connection_to(addr, Purpose::General).await?;
        let timeout = self.cluster.settings.request_timeout;
        let response = connection
            .call(&request, max_version::NEWEST, timeout)
            .await?;
        Ok(response.transaction_states)
    }

    /// Describes one transactional id.
    ///
    /// # Errors
    /// Returns [`TransactionalIdNotFound`](crate::ErrorCode::TransactionalIdNotFound) if the id does not exist.
    pub async fn describe_transaction(
        &self,
        id: &str,
    ) -> Result<TransactionDescription, AdminError> {
        let describe = || async {
            let coordinator = self.cluster.transaction_coordinator(id).await?;
            let ids = [id.to_owned()];
            let described = self
                .describe_transactions_on_broker(&coordinator, &ids)
                .await?;
            let subject = subject(id);
            let Some(found) = described.into_iter().next() else {
                return Err(AdminError::Missing { subject });
            };
            AdminError::check(&subject, found.error_code, None)?;
            Ok(TransactionDescription::new(found, &coordinator))
        };
        self.cluster.retrying(describe).await
    }

    /// Aborts the id's open transaction, if any, and fences its producer until it restarts. A commit that is already
    /// in progress still completes.
    ///
    /// # Cancel safety
    /// If cancelled, the change may or may not have been applied.
    ///
    /// # Errors
    /// Returns [`TransactionalIdNotFound`](crate::ErrorCode::TransactionalIdNotFound) if the id does not exist.
    pub async fn abort_transaction(&self, id: &str) -> Result<(), AdminError> {
        // Fails for an unknown ID, which InitProducerId would create.
        let now = self.describe_transaction(id).await?;
        let timeout_ms = i32::try_from(now.timeout.as_millis()).unwrap_or(i32::MAX);
        let request = message!(InitProducerIdRequest {
            transactional_id: Some(id.into()),
            transaction_timeout_ms: timeout_ms,
            producer_id: -1,
            producer_epoch: -1,
        });
        // The broker responds with CONCURRENT_TRANSACTIONS until the transaction has ended.
        let begin = || async {
            let addr = self.cluster.transaction_coordinator(id).await?;
            let connection = self.cluster.connection_to(&addr, Purpose::General).await?;
            let timeout = self.cluster.settings.request_timeout;
            let response = connection
                .call(&request, max_version::NEWEST, timeout)
                .await?;
            AdminError::check(&subject(id), response.error_code, None)
        };
        self.cluster.retrying(begin).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_readers_wait_for_is_open() {
        let found = |state: &str| {
            let found = message!(TransactionState {
                transactional_id: "pay".into(),
                transaction_state: state.into(),
                transaction_start_time_ms: 7,
            });
            TransactionDescription::new(found, "b:1").start_time_ms
        };
        let open = ["Ongoing", "PrepareCommit", "PrepareAbort"];
        assert!(open.into_iter().all(|state| found(state) == Some(7)));
        let over = ["Empty", "CompleteCommit", "CompleteAbort"];
        assert!(over.into_iter().all(|state| found(state).is_none()));
    }
}
