//! The records of `__consumer_offsets` for groups of the consumer protocol (KIP-848), in Kafka's format.
//!
//! A key is the record type, the group id and, for a member's records, the member id. Values are
//! flexible and of version 0. Decoded records own their memory.

use crate::Uuid;
use crate::offsets_topic::OffsetsRecordError;
use crate::wire::{Gather, ReadError, Reader};
use bytes::{BufMut, Bytes};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const GROUP_EPOCH: i16 = 3;
const MEMBER: i16 = 5;
const TARGET_EPOCH: i16 = 6;
const TARGET: i16 = 7;
const CURRENT: i16 = 8;

/// A topic id and a partition index.
pub type PartitionId = (Uuid, i32);

pub type Partitions = BTreeSet<PartitionId>;

/// Partitions, each with the member epoch in which it was assigned (KIP-1251).
pub type PartitionEpochs = BTreeMap<PartitionId, i32>;

/// One record of a group. `None` is a tombstone; the strings are member ids.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ConsumerRecord {
    GroupEpoch(Option<i32>),
    Member(Arc<str>, Option<Arc<MemberMetadata>>),
    /// The epoch of the target assignment, and when it was computed.
    TargetEpoch(Option<(i32, i64)>),
    Target(Arc<str>, Option<Arc<Partitions>>),
    Current(Arc<str>, Option<Arc<CurrentAssignment>>),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberMetadata {
    pub instance_id: Option<Arc<str>>,
    pub rack_id: Option<Arc<str>>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    pub topics: Arc<BTreeSet<Arc<str>>>,
    pub regex: Option<Arc<str>>,
    pub rebalance_timeout_ms: i32,
    pub assignor: Option<Arc<str>>,
    /// Set if the member uses the classic protocol.
    pub classic: Option<ClassicMetadata>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClassicMetadata {
    pub session_timeout_ms: i32,
    /// The names of the member's assignors with its subscription for each, in order of preference.
    pub protocols: Vec<(Arc<str>, Bytes)>,
}

/// How far a member has converged to its target assignment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CurrentAssignment {
    pub epoch: i32,
    pub previous_epoch: i32,
    pub assigned: PartitionEpochs,
    /// What the member must give up before its epoch can advance.
    pub revoking: PartitionEpochs,
    /// Part of the target is still held by other members.
    pub awaits_release: bool,
}

/// Kafka's member states.
const STABLE: i8 = 0;
const UNREVOKED_PARTITIONS: i8 = 1;
const UNRELEASED_PARTITIONS: i8 = 2;

/// Groups partitions, which must be sorted, by topic.
pub fn by_topic<'a>(
    partitions: impl IntoIterator<Item = &'a PartitionId>,
) -> Vec<(Uuid, Vec<i32>)> {
    let mut topics: Vec<(Uuid, Vec<i32>)> = Vec::new();
    for (topic, index) in partitions {
        match topics.last_mut() {
            Some((last, indexes)) if last == topic => indexes.push(*index),
            _ => topics.push((*topic, vec![*index])),
        }
    }
    topics
}

impl ConsumerRecord {
    /// The key and the value.
    pub fn encode(&self, group: &str) -> (Bytes, Option<Bytes>) {
        let (kind, member, value) = match self {
            Self::GroupEpoch(v) => (GROUP_EPOCH, None, encode_value(*v, put_group_epoch)),
            Self::Member(id, v) => (MEMBER, Some(id), encode_value(v.as_deref(), put_member)),
            Self::TargetEpoch(v) => (TARGET_EPOCH, None, encode_value(*v, put_target_epoch)),
            Self::Target(id, v) => (TARGET, Some(id), encode_value(v.as_deref(), put_target)),
            Self::Current(id, v) => (CURRENT, Some(id), encode_value(v.as_deref(), put_current)),
        };
        let mut key = Gather::message();
        key.i16(kind);
        key.string(false, group);
        if let Some(member) = member {
            key.string(false, member);
        }
        (key.into_bytes(), value)
    }

    /// The group id and the record; `None` for other record types.
    ///
    /// # Errors
    /// If the record is malformed or of an unknown version.
    pub fn decode(
        key: Bytes,
        value: Option<Bytes>,
    ) -> Result<Option<(Arc<str>, Self)>, OffsetsRecordError> {
        let mut key = Reader::new(key);
        let kind = key.i16().map_err(malformed)?;
        if !matches!(kind, GROUP_EPOCH | MEMBER..=CURRENT) {
            return Ok(None);
        }
        let mut id = || {
            key.string(false)
                .map(|id| Arc::from(id.as_str()))
                .map_err(malformed)
        };
        let group = id()?;
        let record = match kind {
            GROUP_EPOCH => Self::GroupEpoch(decode_value(value, Reader::i32)?),
            MEMBER => Self::Member(id()?, decode_value(value, read_member)?.map(Arc::new)),
            TARGET_EPOCH => Self::TargetEpoch(decode_value(value, read_target_epoch)?),
            TARGET => Self::Target(id()?, decode_value(value, read_target)?.map(Arc::new)),
            _ => Self::Current(id()?, decode_value(value, read_current)?.map(Arc::new)),
        };
        Ok(Some((group, record)))
    }
}

const WHAT: &str = "consumer group record";

fn malformed(source: ReadError) -> OffsetsRecordError {
    OffsetsRecordError::Malformed { what: WHAT, source }
}

fn encode_value<T>(value: Option<T>, put: fn(&mut Gather, T)) -> Option<Bytes> {
    let mut out = Gather::message();
    out.i16(0);
    put(&mut out, value?);
    Some(out.into_bytes())
}

fn decode_value<T>(
    value: Option<Bytes>,
    read: fn(&mut Reader) -> Result<T, ReadError>,
) -> Result<Option<T>, OffsetsRecordError> {
    let Some(mut reader) = value.map(Reader::new) else {
        return Ok(None);
    };
    match reader.i16().map_err(malformed)? {
        0 => read(&mut reader).map(Some).map_err(malformed),
        version => Err(OffsetsRecordError::UnknownVersion {
            what: WHAT,
            version,
        }),
    }
}

fn put_array<I: ExactSizeIterator>(out: &mut Gather, items: I, put: impl Fn(&mut Gather, I::Item)) {
    out.array_length(true, Some(items.len()));
    items.for_each(|item| put(out, item));
}

/// Ends a structure whose only tagged field has tag 0.
fn put_tag_0(out: &mut Gather, put: impl FnOnce(&mut Gather)) {
    out.unsigned_varint(1);
    out.tag(0, put);
}

fn read_tag_0<T: Default>(
    reader: &mut Reader,
    read: fn(&mut Reader) -> Result<T, ReadError>,
) -> Result<T, ReadError> {
    let mut value = T::default();
    reader.tags(true, |tag, field| {
        if tag == 0 {
            value = read(field)?;
        }
        Ok(())
    })?;
    Ok(value)
}

fn read_string(reader: &mut Reader) -> Result<Arc<str>, ReadError> {
    Ok(reader.string(true)?.as_str().into())
}

fn read_nullable(reader: &mut Reader) -> Result<Option<Arc<str>>, ReadError> {
    Ok(reader.nullable_string(true)?.as_deref().map(Arc::from))
}

fn put_group_epoch(out: &mut Gather, epoch: i32) {
    out.i32(epoch);
    out.no_tags(true);
}

fn put_target_epoch(out: &mut Gather, (epoch, timestamp): (i32, i64)) {
    out.i32(epoch);
    put_tag_0(out, |out| out.i64(timestamp));
}

fn read_target_epoch(reader: &mut Reader) -> Result<(i32, i64), ReadError> {
    Ok((reader.i32()?, read_tag_0(reader, Reader::i64)?))
}

fn put_member(out: &mut Gather, member: &MemberMetadata) {
    out.nullable_string(true, member.instance_id.as_deref());
    out.nullable_string(true, member.rack_id.as_deref());
    out.string(true, &member.client_id);
    out.string(true, &member.client_host);
    put_array(out, member.topics.iter(), |out, topic| {
        out.string(true, topic)
    });
    out.nullable_string(true, member.regex.as_deref());
    out.i32(member.rebalance_timeout_ms);
    out.nullable_string(true, member.assignor.as_deref());
    // Kafka reads a missing tag as a classic member, so null is written explicitly.
    put_tag_0(out, |out| {
        out.unsigned_varint(member.classic.is_some().into());
        if let Some(classic) = &member.classic {
            out.i32(classic.session_timeout_ms);
            put_array(out, classic.protocols.iter(), |out, (name, metadata)| {
                out.string(true, name);
                out.bytes_length(true, Some(metadata.len()));
                out.own().put_slice(metadata);
                out.no_tags(true);
            });
            out.no_tags(true);
        }
    });
}

fn read_member(reader: &mut Reader) -> Result<MemberMetadata, ReadError> {
    Ok(MemberMetadata {
        instance_id: read_nullable(reader)?,
        rack_id: read_nullable(reader)?,
        client_id: read_string(reader)?,
        client_host: read_string(reader)?,
        topics: Arc::new(reader.array_of(true, 1, read_string)?.into_iter().collect()),
        regex: read_nullable(reader)?,
        rebalance_timeout_ms: reader.i32()?,
        assignor: read_nullable(reader)?,
        classic: read_tag_0(reader, read_classic)?,
    })
}

fn read_classic(reader: &mut Reader) -> Result<Option<ClassicMetadata>, ReadError> {
    if reader.unsigned_varint()? == 0 {
        return Ok(None);
    }
    Ok(Some(ClassicMetadata {
        session_timeout_ms: reader.i32()?,
        protocols: reader.array_of(true, 3, |reader| {
            let name = read_string(reader)?;
            let metadata = reader.nullable_bytes(true)?.unwrap_or_default();
            reader.skip_tags(true)?;
            Ok((name, Bytes::copy_from_slice(&metadata)))
        })?,
    }))
}

fn put_target(out: &mut Gather, target: &Partitions) {
    put_array(
        out,
        by_topic(target).into_iter(),
        |out, (topic, indexes)| {
            out.uuid(topic);
            put_array(out, indexes.into_iter(), Gather::i32);
            out.no_tags(true);
        },
    );
    out.no_tags(true);
}

fn read_target(reader: &mut Reader) -> Result<Partitions, ReadError> {
    Ok(read_partitions(reader, 0)?.into_keys().collect())
}

fn put_current(out: &mut Gather, current: &CurrentAssignment) {
    out.i32(current.epoch);
    out.i32(current.previous_epoch);
    out.own().put_i8(
        match (current.revoking.is_empty(), current.awaits_release) {
            (false, _) => UNREVOKED_PARTITIONS,
            (true, true) => UNRELEASED_PARTITIONS,
            (true, false) => STABLE,
        },
    );
    for partitions in [&current.assigned, &current.revoking] {
        put_array(
            out,
            by_topic(partitions.keys()).into_iter(),
            |out, (topic, indexes)| {
                out.uuid(topic);
                put_array(out, indexes.iter().copied(), Gather::i32);
                let epoch = |index| partitions.get(&(topic, index)).copied().unwrap_or_default();
                put_tag_0(out, |out| {
                    put_array(out, indexes.into_iter().map(epoch), Gather::i32)
                });
            },
        );
    }
    out.no_tags(true);
}

fn read_current(reader: &mut Reader) -> Result<CurrentAssignment, ReadError> {
    let epoch = reader.i32()?;
    Ok(CurrentAssignment {
        epoch,
        previous_epoch: reader.i32()?,
        awaits_release: reader.i8()? == UNRELEASED_PARTITIONS,
        assigned: read_partitions(reader, epoch)?,
        revoking: read_partitions(reader, epoch)?,
    })
}

fn read_partitions(reader: &mut Reader, default_epoch: i32) -> Result<PartitionEpochs, ReadError> {
    let topics = reader.array_of(true, 18, |reader| {
        let (topic, indexes) = (reader.uuid()?, reader.array_of(true, 4, Reader::i32)?);
        let epochs = read_tag_0(reader, |field| {
            field.nullable_array_of(true, 4, Reader::i32)
        })?;
        let epochs = epochs
            .into_iter()
            .flatten()
            .chain(std::iter::repeat(default_epoch));
        Ok(indexes
            .into_iter()
            .map(move |index| (topic, index))
            .zip(epochs))
    })?;
    Ok(topics.into_iter().flatten().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hex(bytes: &[u8]) -> String {
        hex::encode(bytes)
    }

    /// The expected values come from the serializers of Kafka 4.3.1; `T` stands for the topic id.
    #[test]
    fn records_have_kafkas_encoding() {
        use ConsumerRecord::*;
        let (topic, id) = (Uuid::from_bytes([1; 16]), || Arc::from("m"));
        let member = |classic| {
            Some(Arc::new(MemberMetadata {
                instance_id: Some("i".into()),
                rack_id: None,
                client_id: "c".into(),
                client_host: "h".into(),
                topics: Arc::new(["t".into()].into()),
                regex: Some("r".into()),
                rebalance_timeout_ms: 5,
                assignor: Some("range".into()),
                classic,
            }))
        };
        let classic = ClassicMetadata {
            session_timeout_ms: 6,
            protocols: vec![("p".into(), vec![8].into())],
        };
        let current = CurrentAssignment {
            epoch: 7,
            previous_epoch: 6,
            assigned: [((topic, 2), 4)].into(),
            revoking: [((topic, 3), 5)].into(),
            awaits_release: false,
        };
        let target = Arc::new([(topic, 2), (topic, 3)].into());
        let cases = [
            (GroupEpoch(Some(7)), "0003000167", "00000000000700"),
            (
                Member(id(), member(None)),
                "000500016700016d",
                "0000026900026302680202740272000000050672616e676501000100",
            ),
            (
                Member(id(), member(Some(classic))),
                "000500016700016d",
                "0000026900026302680202740272000000050672616e676501000c010000000602027002080000",
            ),
            (
                TargetEpoch(Some((7, 9))),
                "0006000167",
                "0000000000070100080000000000000009",
            ),
            (
                Target(id(), Some(target)),
                "000700016700016d",
                "000002T0300000002000000030000",
            ),
            (
                Current(id(), Some(Arc::new(current))),
                "000800016700016d",
                "000000000007000000060102T0200000002010005020000000402T0200000003010005020000000500",
            ),
        ];
        for (record, expected_key, expected_value) in cases {
            let (key, value) = record.encode("g");
            let value = value.unwrap();
            assert_eq!(hex(&key), expected_key);
            assert_eq!(hex(&value), expected_value.replace('T', &"01".repeat(16)));
            let decode = |value| ConsumerRecord::decode(key.clone(), value);
            assert_eq!(decode(Some(value.clone())), Ok(Some(("g".into(), record))));
            assert!(
                (0..value.len() - 1).all(|length| decode(Some(value.slice(..length))).is_err())
            );
            assert_eq!(decode(None).unwrap().unwrap().1.encode("g"), (key, None));
        }
    }
}
