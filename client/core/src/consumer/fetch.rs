//! Sends one Fetch request to one broker, and decodes the records of its response.
//!
//! Each batch's checksum is verified before its records are returned. Records before the fetch
//! offset, transaction markers and aborted records are skipped.
//!
//! A batch may be a thousand times larger when decompressed. If it does not fit into memory beside
//! the rest of the response, it is left for the next fetch. If it does not even fit alone, it is
//! read in portions: the first portion that reaches the fetch offset is returned, and the next
//! fetch continues after it.

use std::collections::{HashMap, HashSet};
use std::hash::{DefaultHasher, Hasher};
use std::iter::Peekable;
use std::sync::Arc;
use std::vec::IntoIter;

use bytes::Bytes;
use logd_proto::messages::fetch_request::{FetchPartition, FetchTopic};
use logd_proto::messages::fetch_response::AbortedTransaction;
use logd_proto::messages::{FetchRequest, FetchResponse};
use logd_proto::record_batch::{
    BatchHeader, Compression, CompressionError, Portions, Records, RecordsError, batches,
    verify_checksum,
};
use logd_proto::{ErrorCode, Uuid, message};
use tokio::task::JoinError;

use super::memory::Reservation;
use super::options::{FetchOptions, PartitionKey};
use crate::buffer_pool::BufferPool;
use crate::cluster::{DedicatedConnections, cap};
use crate::error::RequestError;
use crate::record::{ConsumedRecord, RecordHeader};

/// The memory limit for the decompressed records of one response. A single record above it is an
/// error.
const HELD_BYTES_MAX: usize = 256 << 20;

/// An uncompressed response within both limits is unpacked in about 200 µs.
const INLINE_BYTES_MAX: usize = 2 << 20;
const INLINE_RECORDS_MAX: i64 = 2_000;
/// LZ4 is as quick up to this compressed size. Unlike gzip and zstd, it expands 255 times at most.
const INLINE_LZ4_BYTES_MAX: usize = 64 << 10;

/// The encoded size of an empty record.
const RECORD_BYTES_MIN: usize = 7;

/// One partition of a Fetch request.
#[derive(Clone, Debug)]
pub(super) struct Want {
    pub key: PartitionKey,
    /// Keeps a recreated topic from being read at its predecessor's offset.
    pub topic_id: Option<Uuid>,
    pub offset: i64,
    /// From the metadata, or -1. A leader in another epoch refuses the request.
    pub leader_epoch: i32,
    /// The partition's seek epoch, which identifies responses to requests from before a seek.
    pub epoch: u64,
}

/// The result for one partition.
#[derive(Debug)]
pub(super) struct Got {
    pub want: Want,
    pub result: Result<Taken, Trouble>,
}

/// The decoded records of a partition, and the next fetch offset.
#[derive(Debug, Default)]
pub(super) struct Taken {
    pub records: Vec<ConsumedRecord>,
    pub next_offset: i64,
    pub high_watermark: i64,
    /// A replica in the client's rack, from which to fetch instead.
    pub preferred_replica: Option<i32>,
    /// The leader epochs of the batches, each after the offset from which it applies.
    pub epochs: Vec<(i64, i32)>,
    pub memory: Option<Arc<Reservation>>,
}

#[derive(Debug)]
pub(super) enum Trouble {
    Refused(ErrorCode),
    Corrupt(RecordsError),
}

/// The result of one Fetch request, with the partitions that it requested.
#[derive(Debug)]
pub(super) struct Fetched {
    pub wants: Vec<Want>,
    pub result: Result<Vec<Got>, RequestError>,
}

/// Fetches several partitions from one broker. The timeout includes the broker's maximum wait.
pub(super) async fn fetch(
    connections: Arc<DedicatedConnections>,
    leader: i32,
    mut wants: Vec<Want>,
    mut options: FetchOptions,
    memory: Reservation,
) -> Fetched {
    options.bytes_max = options.bytes_max.min(memory.response_bytes());
    options.min_bytes = options.min_bytes.min(memory.response_bytes());
    let first = whose_turn(&wants);
    wants.rotate_left(first);
    let (result, wants) = match ask(&connections, leader, &wants, &options).await {
        Ok(response) => unpacked(response, wants, memory).await,
        Err(error) => (Err(error), wants),
    };
    Fetched { wants, result }
}

async fn ask(
    connections: &DedicatedConnections,
    leader: i32,
    wants: &[Want],
    options: &FetchOptions,
) -> Result<FetchResponse, RequestError> {
    let mut topics: Vec<FetchTopic> = Vec::new();
    for want in wants {
        let partition = message!(FetchPartition {
            partition: want.key.1,
            current_leader_epoch: want.leader_epoch,
            fetch_offset: want.offset,
            last_fetched_epoch: -1,
            log_start_offset: -1,
            partition_max_bytes: options.partition_bytes_max,
        });
        // A topic's partitions are adjacent, except that the topic in which the rotation starts is
        // listed twice.
        match topics.last_mut().filter(|last| *last.topic == *want.key.0) {
            Some(last) => last.partitions.push(partition),
            None => topics.push(message!(FetchTopic {
                topic: (&*want.key.0).into(),
                topic_id: want.topic_id.unwrap_or_default(),
                partitions: vec![partition],
            })),
        }
    }
    let request = message!(FetchRequest {
        replica_id: -1,
        max_wait_ms: i32::try_from(options.max_wait.as_millis()).unwrap_or(i32::MAX),
        min_bytes: options.min_bytes,
        max_bytes: options.bytes_max,
        isolation_level: i8::from(options.committed_only),
        session_epoch: -1,
        rack_id: options.rack.as_deref().unwrap_or_default().into(),
        topics: topics,
    });
    let cluster = &connections.cluster;
    let connection = cluster.connection(leader, connections.purpose).await?;
    let cap = match wants.iter().all(|want| want.topic_id.is_some()) {
        true => cap::FETCH_BY_ID,
        false => cap::FETCH,
    };
    let timeout = cluster.settings.request_timeout + options.max_wait;
    let response = connection.call(&request, cap, timeout).await?;
    match ErrorCode::from_code(response.error_code) {
        ErrorCode::None => Ok(response),
        code => Err(connection.refused("Fetch", code)),
    }
}

/// Whether unpacking is too short to hold up other tasks, and to be worth two thread switches.
fn is_quick_to_unpack(response: &FetchResponse) -> bool {
    let partitions = response
        .responses
        .iter()
        .flat_map(|topic| &topic.partitions);
    let (mut bytes, mut records) = (0_usize, 0_i64);
    partitions.filter_map(|p| p.records.clone()).all(|data| {
        bytes += data.len();
        bytes <= INLINE_BYTES_MAX
            && batches(data).all(|batch| {
                batch.is_ok_and(|(header, _)| {
                    records += i64::from(header.record_count.max(1));
                    let is_cheap = match header.attributes.compression() {
                        Some(Compression::None) => true,
                        Some(Compression::Lz4) => bytes <= INLINE_LZ4_BYTES_MAX,
                        _ => false,
                    };
                    is_cheap && records <= INLINE_RECORDS_MAX
                })
            })
    })
}

/// Responses that take longer are unpacked on a blocking thread.
async fn unpacked(
    response: FetchResponse,
    wants: Vec<Want>,
    memory: Reservation,
) -> (Result<Vec<Got>, RequestError>, Vec<Want>) {
    if is_quick_to_unpack(&response) {
        return (Ok(unpack(response, &wants, HELD_BYTES_MAX, memory)), wants);
    }
    let unpacking = tokio::task::spawn_blocking(move || {
        let got = unpack(response, &wants, HELD_BYTES_MAX, memory);
        (Ok(got), wants)
    });
    match unpacking.await.map_err(JoinError::try_into_panic) {
        Ok(unpacked) => unpacked,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime is shutting down, and will drop this task.
        Err(Err(_)) => std::future::pending().await,
    }
}

fn unpack(
    response: FetchResponse,
    wants: &[Want],
    held_bytes_max: usize,
    memory: Reservation,
) -> Vec<Got> {
    let mut answered = Vec::with_capacity(wants.len());
    let names: HashMap<Uuid, &str> = wants
        .iter()
        .filter_map(|want| Some((want.topic_id?, &*want.key.0)))
        .collect();
    let by_partition: HashMap<(&str, i32), &Want> = wants
        .iter()
        .map(|want| ((&*want.key.0, want.key.1), want))
        .collect();
    for topic in response.responses {
        let name = names.get(&topic.topic_id).copied().unwrap_or(&topic.topic);
        for partition in topic.partitions {
            if let Some(want) = by_partition.get(&(name, partition.partition_index)) {
                answered.push((*want, partition));
            }
        }
    }
    let mut room = Room::new(held_bytes_max);
    (room.reserved, room.buffers) = (memory.bytes(), memory.buffers());
    let mut received = 0;
    let got = answered.into_iter().map(|(want, partition)| {
        let result = match ErrorCode::from_code(partition.error_code) {
            ErrorCode::None => {
                let bytes = partition.records.unwrap_or_default();
                received += bytes.len();
                let aborted = Aborted::new(partition.aborted_transactions);
                let read = read_records(bytes, want, aborted, &mut room);
                read.map_err(Trouble::Corrupt).map(|records| Taken {
                    high_watermark: partition.high_watermark,
                    preferred_replica: Some(partition.preferred_read_replica).filter(|id| *id >= 0),
                    ..records
                })
            }
            code => Err(Trouble::Refused(code)),
        };
        Got {
            want: want.clone(),
            result,
        }
    });
    let mut got: Vec<Got> = got.collect();
    let memory = Arc::new(memory.settle(received, room.read, room.decoded));
    for taken in got.iter_mut().filter_map(|got| got.result.as_mut().ok()) {
        taken.memory = Some(Arc::clone(&memory));
    }
    got
}

/// The index of the partition to request first. Only the first partition with records may exceed
/// the response's size limits and use the whole memory budget. The choice changes whenever an
/// offset advances, so no partition starves.
fn whose_turn(wants: &[Want]) -> usize {
    let mut hasher = DefaultHasher::new();
    wants.iter().for_each(|want| hasher.write_i64(want.offset));
    let turn = hasher.finish() % wants.len().max(1) as u64;
    usize::try_from(turn).unwrap_or_default()
}

/// The memory that is still available for decoding one response.
#[derive(Debug)]
struct Room {
    all: usize,
    left: usize,
    /// No further batch is read once `read` and `decoded` exceed this.
    reserved: usize,
    /// The size of the batches that were read, as received.
    read: usize,
    /// What was allocated for their records.
    decoded: usize,
    buffers: Arc<BufferPool>,
}

impl Room {
    fn new(all: usize) -> Room {
        Room {
            all,
            left: all,
            reserved: usize::MAX,
            read: 0,
            decoded: 0,
            buffers: BufferPool::new(0),
        }
    }

    fn take(&mut self, bytes: usize) {
        self.left = self.left.saturating_sub(bytes);
    }

    fn open(&self, batch: &Bytes) -> Result<Records, RecordsError> {
        Records::open_with(batch, |codec, compressed| {
            let (mut buffer, lease) = self.buffers.take();
            codec.decompress_into(compressed, self.left, &mut buffer)?;
            Ok(lease.freeze(buffer))
        })
    }

    /// How many records to allocate for. The headers' counts are capped by the batch sizes and by
    /// the reservation.
    fn expected_records(&self, bytes: &Bytes) -> usize {
        let headers = batches(bytes.clone()).map_while(Result::ok);
        let counts = headers.map(|(header, batch)| {
            (header.record_count as usize).min(batch.len() / RECORD_BYTES_MIN)
        });
        let free = self.reserved.saturating_sub(self.read + self.decoded);
        counts
            .sum::<usize>()
            .min(free / size_of::<ConsumedRecord>())
    }

    fn is_untouched(&self) -> bool {
        self.left == self.all
    }
}

/// Filters out the aborted transactions that a response lists, as its batches are read in order.
#[derive(Debug)]
pub(crate) struct Aborted {
    /// The transactions that have not begun yet, sorted by first offset.
    coming: Peekable<IntoIter<AbortedTransaction>>,
    /// The IDs of the producers that are inside an aborted transaction.
    begun: HashSet<i64>,
}

impl Aborted {
    pub fn new(named: Option<Vec<AbortedTransaction>>) -> Aborted {
        let mut named = named.unwrap_or_default();
        named.sort_by_key(|aborted| aborted.first_offset);
        Aborted {
            coming: named.into_iter().peekable(),
            begun: HashSet::new(),
        }
    }

    /// Advances to the next batch, and returns whether the application may see its records.
    pub fn shows(&mut self, next: &BatchHeader) -> bool {
        let begins = |aborted: &AbortedTransaction| aborted.first_offset <= next.last_offset();
        while let Some(aborted) = self.coming.next_if(begins) {
            self.begun.insert(aborted.producer_id);
        }
        if next.attributes.is_control() {
            self.begun.remove(&next.producer_id);
            return false;
        }
        !(next.attributes.is_transactional() && self.begun.contains(&next.producer_id))
    }
}

fn read_records(
    bytes: Bytes,
    want: &Want,
    mut aborted: Aborted,
    room: &mut Room,
) -> Result<Taken, RecordsError> {
    let mut out = Taken {
        records: Vec::with_capacity(room.expected_records(&bytes)),
        next_offset: want.offset,
        ..Taken::default()
    };
    for batch in batches(bytes) {
        if room.read + room.decoded > room.reserved {
            break;
        }
        let (header, bytes) = batch?;
        verify_checksum(&bytes, &header)?;
        let mut end = header.next_offset();
        if aborted.shows(&header) {
            match room.open(&bytes) {
                Err(RecordsError::Compression(CompressionError::TooLarge { .. })) => {
                    if !room.is_untouched() {
                        break;
                    }
                    end = read_portion(&bytes, want, room, &mut out.records)?.unwrap_or(end);
                }
                records => take_records(&records?, want, room, &mut out.records)?,
            }
        }
        if end > out.next_offset {
            room.read += bytes.len();
            // Offsets that compaction has removed count towards the later epoch, whose end they cannot exceed.
            let epoch = header.partition_leader_epoch;
            if out.epochs.last().is_none_or(|(_, last)| *last != epoch) {
                out.epochs.push((out.next_offset, epoch));
            }
            out.next_offset = end;
        }
        if end < header.next_offset() {
            break;
        }
    }
    out.records.shrink_to_fit();
    Ok(out)
}

/// Spends the whole budget on the first portion of a batch that has records at or after the fetch
/// offset. Returns the offset after them.
fn read_portion(
    batch: &Bytes,
    want: &Want,
    room: &mut Room,
    out: &mut Vec<ConsumedRecord>,
) -> Result<Option<i64>, RecordsError> {
    let mut portions = Portions::open(batch, want.offset, room.left, &|_| true)?;
    room.take(room.left);
    if let Some(portion) = portions.next().transpose()? {
        take_records(&portion, want, room, out)?;
    }
    Ok(out.last().map(|last| last.offset + 1))
}

fn take_records(
    records: &Records,
    want: &Want,
    room: &mut Room,
    out: &mut Vec<ConsumedRecord>,
) -> Result<(), RecordsError> {
    room.take(records.bytes());
    let before = out.len();
    for record in records {
        let record = record?;
        if record.offset < want.offset {
            continue;
        }
        room.decoded +=
            size_of::<ConsumedRecord>() + record.headers.len() * size_of::<RecordHeader>();
        out.push(ConsumedRecord::of(
            &record,
            records,
            &want.key.0,
            want.key.1,
        ));
    }
    if out.len() > before && records.header().attributes.compression() != Some(Compression::None) {
        room.decoded += records.bytes();
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consumer::memory::FetchMemory;
    use logd_proto::messages::fetch_response::{FetchableTopicResponse, PartitionData};
    use logd_proto::record_batch::BatchBuilder;

    fn batch(base: i64, values: &[&str], control: bool) -> Vec<u8> {
        let mut builder = BatchBuilder::new()
            .base_offset(base)
            .compression(Compression::Lz4);
        if control {
            builder = builder.control();
        }
        for value in values {
            builder
                .push(base, None, Some(value.as_bytes()), &[("h", None)])
                .unwrap();
        }
        builder.build().unwrap().to_vec()
    }

    fn want(offset: i64) -> Want {
        Want {
            key: ("t".into(), 0),
            topic_id: None,
            offset,
            leader_epoch: -1,
            epoch: 0,
        }
    }

    fn read_all(bytes: Bytes, want: &Want) -> Result<Taken, RecordsError> {
        read_records(
            bytes,
            want,
            Aborted::new(None),
            &mut Room::new(HELD_BYTES_MAX),
        )
    }

    #[test]
    fn records_before_the_offset_and_markers_are_left_out() {
        let bytes = [
            batch(10, &["a", "b", "c"], false),
            batch(13, &["commit"], true),
        ]
        .concat();
        let read = read_all(bytes.into(), &want(11)).unwrap();
        let offsets: Vec<i64> = read.records.iter().map(|record| record.offset).collect();
        assert_eq!((offsets, read.next_offset), (vec![11, 12], 14));
        assert_eq!(read.records[0].headers, [("h".to_owned(), None)]);
    }

    #[test]
    fn aborted_transactions_are_left_out_up_to_their_ends() {
        let of = |base: i64, producer_id: i64, ends: bool| {
            let mut builder = BatchBuilder::new().base_offset(base).transactional();
            builder = builder.producer(producer_id, 0, 0);
            if ends {
                builder = builder.control();
            }
            builder.push(base, None, Some(b"x"), &[]).unwrap();
            builder.build().unwrap().to_vec()
        };
        let plan = [(0, 7), (1, 8), (2, 7), (4, 7), (5, 8)];
        let mut bytes: Vec<u8> = plan
            .into_iter()
            .flat_map(|(at, id)| of(at, id, false))
            .collect();
        bytes.splice(0..0, batch(-1, &["plain"], false));
        let marker = of(3, 7, true);
        let third = batch(-1, &["plain"], false).len() + 3 * of(0, 7, false).len();
        bytes.splice(third..third, marker);
        let aborted = |first_offset, producer_id| {
            message!(AbortedTransaction {
                producer_id,
                first_offset
            })
        };
        // The list is unordered, and one transaction's marker is not in the response.
        let aborted = Aborted::new(Some(vec![aborted(5, 8), aborted(0, 7)]));
        let read = read_records(bytes.into(), &want(-1), aborted, &mut Room::new(1 << 20));
        let read = read.unwrap();
        let offsets: Vec<i64> = read.records.iter().map(|record| record.offset).collect();
        assert_eq!((offsets, read.next_offset), (vec![-1, 1, 4], 6));
    }

    #[test]
    fn only_small_plain_or_lz4_responses_are_unpacked_on_the_runtime() {
        // Two partitions with such a batch each.
        let is_quick = |codec, records: i64, value_bytes: usize| {
            let mut builder = BatchBuilder::new().compression(codec);
            let value = vec![0; value_bytes];
            (0..records).for_each(|_| builder.push(0, None, Some(&value), &[]).unwrap());
            let partition = message!(PartitionData {
                records: builder.build().ok()
            });
            let topic = message!(FetchableTopicResponse {
                partitions: vec![partition; 2]
            });
            is_quick_to_unpack(&message!(FetchResponse {
                responses: vec![topic]
            }))
        };
        assert!(is_quick(Compression::None, 0, 0));
        assert!(is_quick(Compression::None, INLINE_RECORDS_MAX / 2, 100));
        assert!(!is_quick(Compression::None, INLINE_RECORDS_MAX / 2 + 1, 0));
        assert!(!is_quick(Compression::None, 1, INLINE_BYTES_MAX / 2));
        assert!(is_quick(Compression::Lz4, 1, 1));
        assert!(!is_quick(Compression::Lz4, 1, 128 * INLINE_LZ4_BYTES_MAX));
        assert!(!is_quick(Compression::Zstd, 1, 1));
    }

    #[test]
    fn a_batch_cut_short_is_for_the_next_fetch() {
        let mut bytes = [batch(0, &["a"], false), batch(1, &["b"], false)].concat();
        bytes.truncate(bytes.len() - 1);
        let read = read_all(bytes.into(), &want(0)).unwrap();
        assert_eq!((read.records.len(), read.next_offset), (1, 1));
    }

    #[test]
    fn a_changed_byte_is_an_error_not_a_record() {
        let mut bytes = batch(0, &["abc"], false);
        *bytes.last_mut().unwrap() ^= 1;
        assert!(read_all(bytes.into(), &want(0)).is_err());
    }

    #[test]
    fn a_batch_that_is_too_much_for_memory_is_read_in_portions() {
        let bytes = Bytes::from(batch(10, &["a", "b", "c", "d", "e"], false));
        let read = |from, room| {
            let aborted = Aborted::new(None);
            read_records(bytes.clone(), &want(from), aborted, &mut Room::new(room))
        };
        let mut offsets = Vec::new();
        let mut next = 11;
        while next < 15 {
            let taken = read(next, 30).unwrap();
            assert_eq!(taken.records.len(), 2);
            offsets.extend(taken.records.iter().map(|record| record.offset));
            assert!(taken.next_offset > next);
            next = taken.next_offset;
        }
        assert_eq!(offsets, [11, 12, 13, 14]);
        let refused = read(10, 5).unwrap_err();
        assert!(
            refused.to_string().contains("more than 5 bytes"),
            "{refused}"
        );
        let behind = read(15, 5).unwrap();
        assert_eq!((behind.records.len(), behind.next_offset), (0, 15));
    }

    #[test]
    fn an_answer_that_is_too_much_for_memory_is_read_by_turns() {
        // Three partitions have two batches each, and only one batch fits into memory at a time.
        let topic = |wants: &[Want]| {
            let partition = |want: &Want| {
                let both = [
                    batch(0, &["a", "b", "c"], false),
                    batch(3, &["d", "e", "f"], false),
                ];
                let behind = both.into_iter().skip(want.offset as usize / 3).flatten();
                message!(PartitionData {
                    partition_index: want.key.1,
                    high_watermark: 6,
                    records: Some(behind.collect::<Vec<u8>>().into()),
                })
            };
            message!(FetchableTopicResponse {
                topic: "t".into(),
                partitions: wants.iter().map(partition).collect(),
            })
        };
        let (mut offsets, mut answers) = ([0; 3], 0);
        while offsets != [6; 3] {
            let mut wants: Vec<Want> = (0..)
                .zip(offsets)
                .map(|(partition, offset)| Want {
                    key: ("t".into(), partition),
                    ..want(offset)
                })
                .collect();
            let first = whose_turn(&wants);
            wants.rotate_left(first);
            let response = message!(FetchResponse {
                responses: vec![topic(&wants)],
            });
            let got = unpack(
                response,
                &wants,
                50,
                FetchMemory::new(1 << 20).reserve(1).unwrap(),
            );
            let mut records = 0;
            for got in got {
                let taken = got.result.unwrap();
                records += taken.records.len();
                offsets[got.want.key.1 as usize] = taken.next_offset;
            }
            assert_eq!(records, 3);
            answers += 1;
        }
        assert_eq!(answers, 6);
    }

    #[test]
    fn decompression_stops_at_the_batch_that_exceeds_the_reservation() {
        let value = "x".repeat(10_000);
        let bytes: Bytes = (0..10).flat_map(|at| batch(at, &[&value], false)).collect();
        for (reserved, records) in [(0, 1), (25_000, 3), (200_000, 10)] {
            let mut room = Room {
                reserved,
                ..Room::new(HELD_BYTES_MAX)
            };
            let taken =
                read_records(bytes.clone(), &want(0), Aborted::new(None), &mut room).unwrap();
            assert_eq!(
                (taken.records.len(), taken.next_offset),
                (records, records as i64)
            );
        }
    }
}
