//! DescribeTransactions and ListTransactions.

use super::code;
use crate::api::errors::to_wire;
use crate::api::{RequestContext, Services};
use logd_base::access::{Kind, Operation, Resource};
use logd_groups::re2::{Alphabet, translate};
use logd_proto::messages::describe_transactions_response::{self as described, TopicData};
use logd_proto::messages::list_transactions_response as listed;
use logd_proto::messages::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, ListTransactionsRequest,
    ListTransactionsResponse,
};
use logd_proto::{ErrorCode, StrBytes, message};
use logd_transactions::{Name, TransactionMetadata, TransactionState};
use regex::{Regex, RegexBuilder};
use std::sync::Arc;

/// The memory that a client's pattern may take when it is compiled.
const PATTERN_BYTES_MAX: usize = 1 << 20;

/// The longest pattern. Before it is compiled, two letters can take several kilobytes.
const PATTERN_LENGTH_MAX: usize = 1_000;

pub async fn describe(
    services: Arc<Services>,
    context: RequestContext,
    request: DescribeTransactionsRequest,
) -> DescribeTransactionsResponse {
    let mut describable =
        services.authorization_check(&context, Operation::Describe, Kind::TransactionalId);
    let mut transaction_states = Vec::with_capacity(request.transactional_ids.len());
    for id in request.transactional_ids {
        let found = match describable.check(&id) {
            Err(code) => Err(code),
            Ok(()) if id.is_empty() => Err(ErrorCode::InvalidRequest),
            Ok(()) => {
                let found = services.transactions.describe(&id).await;
                found.map_err(|refusal| code(refusal, &context))
            }
        };
        transaction_states.push(match found {
            Ok(metadata) => describe_transaction(&services, &context, id, &metadata),
            Err(code) => message!(described::TransactionState {
                transactional_id: id,
                error_code: to_wire(code),
            }),
        });
    }
    message!(DescribeTransactionsResponse { transaction_states })
}

fn describe_transaction(
    services: &Services,
    context: &RequestContext,
    transactional_id: StrBytes,
    metadata: &TransactionMetadata,
) -> described::TransactionState {
    let may_see =
        |name: &str| services.may_see(context, Operation::Describe, Resource::topic(name));
    let topics = metadata.partitions.iter();
    let topics = topics.filter(|(topic, _)| may_see(topic));
    let topics = topics.map(|(topic, indexes)| {
        message!(TopicData {
            topic: StrBytes::from(&**topic),
            partitions: indexes.iter().copied().collect(),
        })
    });
    message!(described::TransactionState {
        transactional_id,
        transaction_state: metadata.state.name().into(),
        transaction_timeout_ms: i32::try_from(metadata.timeout).unwrap_or(i32::MAX),
        transaction_start_time_ms: metadata.started,
        producer_id: metadata.producer_id,
        producer_epoch: metadata.epoch,
        topics: topics.collect(),
    })
}

pub async fn list(
    services: Arc<Services>,
    context: RequestContext,
    request: ListTransactionsRequest,
) -> ListTransactionsResponse {
    let failed = |code| {
        message!(ListTransactionsResponse {
            error_code: to_wire(code)
        })
    };
    let Ok(pattern) = pattern(request.transactional_id_pattern.as_deref()) else {
        return failed(ErrorCode::InvalidRegularExpression);
    };
    let known = match services.transactions.list().await {
        Ok(known) => known,
        Err(refusal) => return failed(code(refusal, &context)),
    };
    let state_of = |name: &str| TransactionState::ALL.into_iter().find(|s| s.name() == name);
    let (states, unknown): (Vec<StrBytes>, Vec<StrBytes>) = request
        .state_filters
        .into_iter()
        .partition(|name| state_of(name).is_some());
    let now = (services.now_ms)();
    let matches_filters = |(id, metadata): &(Name, TransactionMetadata)| {
        let running = now.saturating_sub(metadata.started);
        let is_long = metadata.started >= 0 && running > request.duration_filter;
        let by_state = states.iter().any(|name| **name == *metadata.state.name());
        let by_id = request.producer_id_filters.contains(&metadata.producer_id);
        (states.is_empty() && unknown.is_empty() || by_state)
            && (request.producer_id_filters.is_empty() || by_id)
            && (request.duration_filter < 0 || is_long)
            && pattern.as_ref().is_none_or(|pattern| pattern.is_match(id))
            && services.may_see(
                &context,
                Operation::Describe,
                Resource::transactional_id(id),
            )
    };
    let mut matching: Vec<_> = known.into_iter().filter(matches_filters).collect();
    matching.sort_by(|(a, _), (b, _)| a.cmp(b));
    let encode = |(id, metadata): (Name, TransactionMetadata)| {
        message!(listed::TransactionState {
            transactional_id: StrBytes::from(&*id),
            producer_id: metadata.producer_id,
            transaction_state: metadata.state.name().into(),
        })
    };
    message!(ListTransactionsResponse {
        unknown_state_filters: unknown,
        transaction_states: matching.into_iter().map(encode).collect(),
    })
}

/// A pattern for whole ids, in RE2's syntax.
fn pattern(text: Option<&str>) -> Result<Option<Regex>, regex::Error> {
    let Some(text) = text.filter(|text| !text.is_empty()) else {
        return Ok(None);
    };
    if text.len() > PATTERN_LENGTH_MAX {
        return Err(regex::Error::CompiledTooBig(PATTERN_LENGTH_MAX));
    }
    let text = translate(text, Alphabet::Unicode).map_err(regex::Error::Syntax)?;
    let mut whole = RegexBuilder::new(&format!("^(?:{text})$"));
    whole.size_limit(PATTERN_BYTES_MAX).build().map(Some)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_are_for_whole_ids() {
        let matches = |text, id: &str| pattern(Some(text)).unwrap().unwrap().is_match(id);
        assert!(matches("pay.*", "pay-1") && matches("a|b", "b"));
        assert!(!matches("pay", "pay-1") && !matches("a|b", "ab"));
        assert!(matches(r"[\w-.]+{1a}\Q*\E.", "pay-1.x{1a}*é") && !matches(r"\w", "é"));
        assert!(pattern(Some("(")).is_err() && pattern(Some("")).unwrap().is_none());
        assert!(pattern(Some("(a{1000}){1000}")).is_err(), "too large");
        let long = |letters| pattern(Some(&"a".repeat(letters)));
        assert!(long(PATTERN_LENGTH_MAX).is_ok() && long(PATTERN_LENGTH_MAX + 1).is_err());
    }
}
