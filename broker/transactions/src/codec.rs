//! A transactional id's record as the bytes of `__transaction_state`, in Kafka's own format.
//!
//! Not here: the layout itself (the protocol crate has it).

use crate::metadata::{Name, TransactionMetadata, TransactionState};
use bytes::Bytes;
use logd_coordinator::{Encoded, Millis};
use logd_proto::StrBytes;
use logd_proto::transactions_topic::{
    TransactionValue, TransactionsRecordError, decode_key, encode_key,
};

/// What a client's rules are called that get a new epoch with each transaction (`transaction.version`).
const NEW_EPOCHS: i16 = 2;

pub(super) fn encode(id: &Name, metadata: Option<&TransactionMetadata>) -> Encoded {
    let value = metadata.map(|metadata| value(metadata).encode());
    (encode_key(id), value)
}

/// What one record says, and of which id; `None` for kinds of records that are not used here.
pub(super) fn decode(
    key: Bytes,
    value: Option<Bytes>,
) -> Result<Option<(Name, Option<TransactionMetadata>)>, TransactionsRecordError> {
    let Some(id) = decode_key(key)? else {
        return Ok(None);
    };
    let value = value.map(TransactionValue::decode).transpose()?;
    Ok(Some((Name::from(id.as_str()), value.map(metadata))))
}

fn value(metadata: &TransactionMetadata) -> TransactionValue {
    let partitions = metadata.partitions.iter();
    let partitions = partitions
        .map(|(topic, indexes)| (StrBytes::from(&**topic), indexes.iter().copied().collect()));
    let state = TransactionState::ALL
        .iter()
        .position(|s| *s == metadata.state);
    TransactionValue {
        producer_id: metadata.producer_id,
        producer_epoch: metadata.epoch,
        previous_producer_id: metadata.previous_id,
        next_producer_id: metadata.next_id,
        timeout_ms: i32::try_from(metadata.timeout).unwrap_or(i32::MAX),
        status: state.and_then(|n| i8::try_from(n).ok()).unwrap_or(0),
        partitions: partitions.collect(),
        updated_ms: metadata.updated,
        started_ms: metadata.started,
        client_version: if metadata.new_epochs { NEW_EPOCHS } else { 0 },
    }
}

fn metadata(value: TransactionValue) -> TransactionMetadata {
    let state = usize::try_from(value.status).ok();
    let partitions = value.partitions.into_iter();
    let partitions = partitions
        .map(|(topic, indexes)| (Name::from(topic.as_str()), indexes.into_iter().collect()));
    TransactionMetadata {
        producer_id: value.producer_id,
        epoch: value.producer_epoch,
        last_epoch: -1,
        previous_id: value.previous_producer_id,
        next_id: value.next_producer_id,
        timeout: Millis::from(value.timeout_ms),
        // Kafka writes no other.
        state: state
            .and_then(|n| TransactionState::ALL.get(n).copied())
            .unwrap_or(TransactionState::Empty),
        partitions: partitions.collect(),
        updated: value.updated_ms,
        started: value.started_ms,
        new_epochs: value.client_version >= NEW_EPOCHS,
        round: 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::{InitProducer, Transition, TxnError, init};
    use std::collections::BTreeSet;

    #[test]
    fn what_is_written_is_read() {
        for state in TransactionState::ALL {
            let partitions = match state {
                TransactionState::Empty => Vec::new(),
                _ => vec![("orders".into(), BTreeSet::from([0, 3]))],
            };
            let there = TransactionMetadata {
                producer_id: 7,
                epoch: 3,
                last_epoch: -1,
                previous_id: 5,
                next_id: -1,
                timeout: 60_000,
                state,
                partitions: partitions.into_iter().collect(),
                updated: 1_000,
                started: 900,
                new_epochs: true,
                round: 0,
            };
            let (key, value) = encode(&"pay".into(), Some(&there));
            let read = decode(key, value).unwrap().unwrap();
            assert_eq!(read, ("pay".into(), Some(there)));
        }
        let (key, value) = encode(&"pay".into(), None);
        assert_eq!(decode(key, value).unwrap().unwrap(), ("pay".into(), None));
    }

    #[test]
    fn trap_53_who_asks_again_after_a_change_of_the_coordinator_gets_no_second_epoch() {
        let first = InitProducer {
            timeout: 1_000,
            expected: None,
            fresh_id: Some(7),
        };
        let next = |metadata: Option<&TransactionMetadata>, wanted: &InitProducer| match init(
            metadata, 1, wanted,
        ) {
            Ok(Transition::Write(next, producer)) => (*next, producer),
            other => panic!("{other:?}"),
        };
        let (begun, producer) = next(None, &first);
        let goes_on = InitProducer {
            expected: Some(producer),
            ..first
        };
        let (bumped, _) = next(Some(&begun), &goes_on);
        let (key, value) = encode(&"pay".into(), Some(&bumped));
        let (_, loaded) = decode(key, value).unwrap().unwrap();
        let again = init(loaded.as_ref(), 2, &goes_on);
        assert_eq!(again, Err(TxnError::Fenced));
    }
}
