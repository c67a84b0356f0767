//! AddPartitionsToTxn: from a client for its own transaction, and from version 4 on from brokers, for several.

use super::{authorize_transactional_id, code};
use crate::api::errors::{denied, to_wire};
use crate::api::topic_resolver::{TopicAccess, TopicRef, TopicResolver};
use crate::api::{RequestContext, Services};
use logd_base::access::{Kind, Operation, Resource};
use logd_coordinator::Producer;
use logd_proto::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use logd_proto::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
};
use logd_proto::messages::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse};
use logd_proto::{ErrorCode, StrBytes, message};
use logd_transactions::{AddPartitions, Partitions, TxnError};
use std::sync::Arc;

/// From this version on, a request comes from a broker and has several transactions.
const BROKER_VERSIONS_SINCE: i16 = 4;
/// From this version on, clients know TRANSACTION_ABORTABLE.
const ABORTABLE_SINCE: i16 = 5;

pub async fn add_partitions(
    services: Arc<Services>,
    context: RequestContext,
    request: AddPartitionsToTxnRequest,
) -> AddPartitionsToTxnResponse {
    if context.version < BROKER_VERSIONS_SINCE {
        let transaction = message!(AddPartitionsToTxnTransaction {
            transactional_id: request.v3_and_below_transactional_id,
            producer_id: request.v3_and_below_producer_id,
            producer_epoch: request.v3_and_below_producer_epoch,
            topics: request.v3_and_below_topics,
        });
        let refused =
            authorize_transactional_id(&services, &context, &transaction.transactional_id).err();
        return message!(AddPartitionsToTxnResponse {
            results_by_topic_v3_and_below: add_for_transaction(
                &services,
                &context,
                transaction,
                refused
            )
            .await,
        });
    }
    if !services.may(&context, Operation::ClusterAction, Resource::CLUSTER) {
        return message!(AddPartitionsToTxnResponse {
            error_code: to_wire(denied(Kind::Cluster))
        });
    }
    let mut results = Vec::with_capacity(request.transactions.len());
    for transaction in request.transactions {
        results.push(message!(AddPartitionsToTxnResult {
            transactional_id: transaction.transactional_id.clone(),
            topic_results: add_for_transaction(&services, &context, transaction, None).await,
        }));
    }
    message!(AddPartitionsToTxnResponse {
        results_by_transaction: results
    })
}

/// Adds all partitions or none. If one is invalid, the valid ones get OPERATION_NOT_ATTEMPTED.
async fn add_for_transaction(
    services: &Services,
    context: &RequestContext,
    transaction: AddPartitionsToTxnTransaction,
    refused: Option<ErrorCode>,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let topics = &transaction.topics;
    if let Some(code) = refused {
        return topic_results(topics, |_, _| code);
    }
    let access = match context.version >= BROKER_VERSIONS_SINCE {
        true => TopicAccess::AddToTransactionAsBroker,
        false => TopicAccess::AddToTransaction,
    };
    let mut resolver = TopicResolver::new(services, context, access);
    let view = services.cluster.view();
    let checks = topics.iter().flat_map(|topic| {
        let resolved = resolver.resolve(&view, TopicRef::Name(&topic.name));
        let each = topic
            .partitions
            .iter()
            .map(move |index| match resolved?.target(*index) {
                Some(_) => Ok(()),
                None => Err(ErrorCode::UnknownTopicOrPartition),
            });
        each.collect::<Vec<_>>()
    });
    let checks: Vec<Result<(), ErrorCode>> = checks.collect();
    if checks.iter().any(Result::is_err) {
        let mut each = checks.into_iter();
        return topic_results(topics, |_, _| {
            let error = each.next().and_then(Result::err);
            error.unwrap_or(ErrorCode::OperationNotAttempted)
        });
    }
    let added = add(services, &transaction).await;
    let error_code = match added.map_err(|refusal| code(refusal, context)) {
        Ok(_) => ErrorCode::None,
        Err(ErrorCode::TransactionAbortable) if context.version < ABORTABLE_SINCE => {
            ErrorCode::InvalidTxnState
        }
        Err(code) => code,
    };
    topic_results(topics, |_, _| error_code)
}

async fn add(
    services: &Services,
    transaction: &AddPartitionsToTxnTransaction,
) -> Result<u64, TxnError> {
    let producer: Producer = (transaction.producer_id, transaction.producer_epoch);
    let mut partitions = Partitions::new();
    for topic in &transaction.topics {
        // A topic may be named more than once.
        let indexes = partitions.entry((&*topic.name).into()).or_default();
        indexes.extend(&topic.partitions);
    }
    let (id, coordinator) = (&*transaction.transactional_id, &services.transactions);
    let requested = AddPartitions {
        producer,
        partitions,
    };
    match transaction.verify_only {
        true => coordinator.verify(id, requested).await,
        false => coordinator.add(id, requested).await,
    }
}

fn topic_results(
    topics: &[AddPartitionsToTxnTopic],
    mut code: impl FnMut(&StrBytes, i32) -> ErrorCode,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let topic = |topic: &AddPartitionsToTxnTopic| {
        let partitions = topic.partitions.iter();
        let results = partitions.map(|index| {
            message!(AddPartitionsToTxnPartitionResult {
                partition_index: *index,
                partition_error_code: to_wire(code(&topic.name, *index)),
            })
        });
        message!(AddPartitionsToTxnTopicResult {
            results_by_partition: results.collect(),
            name: topic.name.clone(),
        })
    };
    topics.iter().map(topic).collect()
}
