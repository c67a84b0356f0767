//! The records of `__transaction_state`, byte for byte as Kafka writes them.
//!
//! The key is the number 0 and a transactional id, the value a [`TransactionValue`]. A value of null deletes.
//!
//! Invariant: both versions of the value are read, and the second one is written.
//! Not here: what a coordinator does with them.

use bytes::Bytes;

use crate::StrBytes;
use crate::wire::{Gather, ReadError, Reader};

const KEY: i16 = 0;
const FLEXIBLE_FROM: i16 = 1;
const NEWEST: i16 = 1;

/// No producer id.
pub const NONE: i64 = -1;

/// Tagged fields of the value.
mod tag {
    pub const PREVIOUS_PRODUCER_ID: u32 = 0;
    pub const NEXT_PRODUCER_ID: u32 = 1;
    pub const CLIENT_VERSION: u32 = 2;
}

/// Why a record of the topic cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransactionsRecordError {
    /// Its bytes make no sense.
    #[error("malformed {what}: {source}")]
    Malformed {
        what: &'static str,
        source: ReadError,
    },
    /// It was written by a Kafka newer than we know.
    #[error("{what} of the unknown version {version}")]
    UnknownVersion { what: &'static str, version: i16 },
}

/// Where a transactional id is: its producer, and its last transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionValue {
    pub producer_id: i64,
    pub producer_epoch: i16,
    /// The producer id before, if its epochs were used up, or [`NONE`].
    pub previous_producer_id: i64,
    /// The one that follows when the transaction is over, or [`NONE`].
    pub next_producer_id: i64,
    pub timeout_ms: i32,
    /// Kafka's number of the state.
    pub status: i8,
    /// By topic.
    pub partitions: Vec<(StrBytes, Vec<i32>)>,
    pub updated_ms: i64,
    /// When the transaction began, or -1.
    pub started_ms: i64,
    /// The rules that its client follows (`transaction.version`).
    pub client_version: i16,
}

/// Writes the key of a transactional id's record.
pub fn encode_key(transactional_id: &str) -> Bytes {
    let mut out = Gather::message();
    out.i16(KEY);
    out.string(false, transactional_id);
    out.into_bytes()
}

/// The transactional id that a record is about; `None` for kinds of records that we do not know.
///
/// # Errors
/// When its bytes make no sense.
pub fn decode_key(key: Bytes) -> Result<Option<StrBytes>, TransactionsRecordError> {
    let what = "transactions topic key";
    let malformed = |source| TransactionsRecordError::Malformed { what, source };
    let mut reader = Reader::new(key);
    match reader.i16().map_err(malformed)? {
        KEY => reader.string(false).map(Some).map_err(malformed),
        _ => Ok(None),
    }
}

impl TransactionValue {
    /// Reads the value of a record.
    ///
    /// # Errors
    /// When its bytes make no sense, or are of a version we do not know.
    pub fn decode(value: Bytes) -> Result<TransactionValue, TransactionsRecordError> {
        let what = "transaction";
        let malformed = |source| TransactionsRecordError::Malformed { what, source };
        let mut reader = Reader::new(value);
        match reader.i16().map_err(malformed)? {
            version @ 0..=NEWEST => read(&mut reader, version >= FLEXIBLE_FROM).map_err(malformed),
            version => Err(TransactionsRecordError::UnknownVersion { what, version }),
        }
    }

    /// Writes the value of a record.
    pub fn encode(&self) -> Bytes {
        let mut out = Gather::message();
        out.i16(NEWEST);
        out.i64(self.producer_id);
        out.i16(self.producer_epoch);
        out.i32(self.timeout_ms);
        out.own().extend_from_slice(&self.status.to_be_bytes());
        let partitions = (self.status != 0).then_some(self.partitions.len());
        out.array_length(true, partitions);
        for (topic, indexes) in &self.partitions {
            out.string(true, topic);
            out.array_length(true, Some(indexes.len()));
            indexes.iter().for_each(|index| out.i32(*index));
            out.no_tags(true);
        }
        out.i64(self.updated_ms);
        out.i64(self.started_ms);
        self.put_tags(&mut out);
        out.into_bytes()
    }

    fn put_tags(&self, out: &mut Gather) {
        let ids = [
            (tag::PREVIOUS_PRODUCER_ID, self.previous_producer_id),
            (tag::NEXT_PRODUCER_ID, self.next_producer_id),
        ];
        let ids = ids.into_iter().filter(|(_, id)| *id != NONE);
        let has_version = self.client_version != 0;
        let count = ids.clone().count().saturating_add(usize::from(has_version));
        out.unsigned_varint(u32::try_from(count).unwrap_or(0));
        for (tag, id) in ids {
            out.tag(tag, |out| out.i64(id));
        }
        if has_version {
            out.tag(tag::CLIENT_VERSION, |out| out.i16(self.client_version));
        }
    }
}

fn read(reader: &mut Reader, flexible: bool) -> Result<TransactionValue, ReadError> {
    let (producer_id, producer_epoch) = (reader.i64()?, reader.i16()?);
    let (timeout_ms, status) = (reader.i32()?, reader.i8()?);
    let partitions = reader.nullable_array_of(flexible, 5, |reader| {
        let topic = reader.string(flexible)?;
        let indexes = reader.array_of(flexible, 4, Reader::i32)?;
        reader.skip_tags(flexible)?;
        Ok((topic, indexes))
    })?;
    let mut value = TransactionValue {
        producer_id,
        producer_epoch,
        previous_producer_id: NONE,
        next_producer_id: NONE,
        timeout_ms,
        status,
        partitions: partitions.unwrap_or_default(),
        updated_ms: reader.i64()?,
        started_ms: reader.i64()?,
        client_version: 0,
    };
    reader.tags(flexible, |tag, field| {
        match tag {
            tag::PREVIOUS_PRODUCER_ID => value.previous_producer_id = field.i64()?,
            tag::NEXT_PRODUCER_ID => value.next_producer_id = field.i64()?,
            tag::CLIENT_VERSION => value.client_version = field.i16()?,
            _ => {}
        }
        Ok(())
    })?;
    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hex(text: &str) -> Bytes {
        hex::decode(text).unwrap().into()
    }

    // All bytes below were written by Kafka 4.3's own serialisers.

    fn ongoing() -> TransactionValue {
        TransactionValue {
            producer_id: 4000,
            producer_epoch: 7,
            previous_producer_id: NONE,
            next_producer_id: NONE,
            timeout_ms: 60_000,
            status: 1,
            partitions: vec![("orders".into(), vec![0, 3]), ("bills".into(), vec![1])],
            updated_ms: 1_700_000_000_500,
            started_ms: 1_700_000_000_000,
            client_version: 0,
        }
    }

    const ONGOING: &str = "00010000000000000fa000070000ea600103076f7264657273030000000000000003000662696c6c73\
        0200000001000000018bcfe569f40000018bcfe56800";

    #[test]
    fn keys_are_kafkas() {
        let key = hex("00000003706179");
        assert_eq!(encode_key("pay"), key);
        assert_eq!(decode_key(key), Ok(Some("pay".into())));
        assert_eq!(decode_key(hex("000100")), Ok(None));
        assert!(decode_key(hex("0000ff")).is_err());
    }

    #[test]
    fn values_are_written_as_kafka_writes_them_and_both_versions_are_read() {
        let old = "00000000000000000fa000070000ea60010000000200066f7264657273000000020000000000000003000562696c6c73\
            00000001000000010000018bcfe569f40000018bcfe56800";
        assert_eq!(ongoing().encode(), hex(&format!("{ONGOING}00")));
        for bytes in [old, &format!("{ONGOING}00")] {
            assert_eq!(TransactionValue::decode(hex(bytes)).unwrap(), ongoing());
        }
        let rotated = TransactionValue {
            previous_producer_id: 3000,
            next_producer_id: 5000,
            client_version: 2,
            ..ongoing()
        };
        let tags = "0300080000000000000bb80108000000000000138802020002";
        assert_eq!(rotated.encode(), hex(&format!("{ONGOING}{tags}")));
        // The last one is of a feature that is not ready in Kafka either.
        let tags = "0400080000000000000bb8010800000000000013880202000203020003";
        let read = TransactionValue::decode(hex(&format!("{ONGOING}{tags}")));
        assert_eq!(read.unwrap(), rotated);
    }

    #[test]
    fn an_id_without_a_transaction_has_no_list_of_partitions() {
        let empty = TransactionValue {
            producer_epoch: 0,
            status: 0,
            partitions: Vec::new(),
            updated_ms: 1_700_000_000_000,
            started_ms: -1,
            ..ongoing()
        };
        let old = "00000000000000000fa000000000ea6000ffffffff0000018bcfe56800ffffffffffffffff";
        let new = "00010000000000000fa000000000ea6000000000018bcfe56800ffffffffffffffff00";
        assert_eq!(empty.encode(), hex(new));
        for bytes in [old, new] {
            assert_eq!(TransactionValue::decode(hex(bytes)).unwrap(), empty);
        }
    }

    #[test]
    fn a_value_from_the_future_is_told_from_a_broken_one() {
        let future = TransactionValue::decode(hex("0002"));
        let version = 2;
        let what = "transaction";
        assert_eq!(
            future,
            Err(TransactionsRecordError::UnknownVersion { what, version })
        );
        let broken = TransactionValue::decode(hex("000100"));
        assert!(matches!(
            broken,
            Err(TransactionsRecordError::Malformed { .. })
        ));
    }
}
