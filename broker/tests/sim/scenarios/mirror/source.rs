//! A generated source partition, with the shapes that Kafka's compaction and retention leave.

use crate::harness::rng::Rng;
use bytes::Bytes;
use logd_proto::record_batch::{
    BatchBuilder, BatchHeader, Marker, Records, emptied, patch, retain,
};
use std::collections::{BTreeMap, BTreeSet};

pub type Batch = (BatchHeader, Bytes);

/// Above every local leader epoch of a run, so a batch's epoch tells who wrote it.
pub const SOURCE_EPOCH: i32 = 100_000;

/// The offsets that one log entry can take.
const SPAN_MAX: i64 = u32::MAX as i64;

pub struct Source {
    /// Including those below the log start.
    batches: Vec<Batch>,
    by_key: BTreeMap<Bytes, Vec<(i64, BatchHeader)>>,
    pub log_start: i64,
    pub end: i64,
    open_transactions: BTreeSet<i64>,
    rng: Rng,
}

impl Source {
    pub fn new(mut rng: Rng) -> Self {
        let start = rng.pick(&[0, 17, SPAN_MAX, 5 * SPAN_MAX + 3]);
        let mut source = Self {
            batches: Vec::new(),
            by_key: BTreeMap::new(),
            log_start: start,
            end: start,
            open_transactions: BTreeSet::new(),
            rng,
        };
        if start > 0 {
            source.delete_unread();
        }
        source
    }

    /// From the batch that contains the offset, or else from the next one.
    pub fn batches_from(&self, offset: i64) -> &[Batch] {
        &self.batches[self
            .batches
            .partition_point(|(header, _)| header.next_offset() <= offset)..]
    }

    /// Whether the batch's transaction commits. `None` if it has no marker below `end`.
    pub fn commits(&self, batch: &BatchHeader, end: i64) -> Option<bool> {
        if !batch.attributes.is_transactional() {
            return Some(true);
        }
        let later = self
            .batches_from(batch.next_offset())
            .iter()
            .take_while(|(header, _)| header.base_offset < end);
        later
            .filter(|(header, _)| {
                header.producer_id == batch.producer_id && header.attributes.is_control()
            })
            .find_map(|(_, bytes)| Some(Marker::read(bytes)?.commits))
    }

    /// Whether a later record of the key is committed below `end`.
    pub fn is_superseded(&self, key: &Bytes, offset: i64, end: i64) -> bool {
        self.by_key[key].iter().any(|(at, batch)| {
            (offset + 1..end).contains(at) && self.commits(batch, end) == Some(true)
        })
    }

    pub fn append(&mut self) {
        let gap = match self.rng.range(0..40) {
            0 => SPAN_MAX - self.rng.range(0..6) as i64,
            1 => self.rng.range(1 << 32..1 << 34) as i64,
            2..12 => self.rng.range(1..50) as i64,
            _ => 0,
        };
        let producer = self.rng.range(1..4) as i64;
        let sequence = self.batches.len() as i32 * 7;
        let batch = match self.rng.range(0..10) {
            0..2 => self.marker(producer),
            2..6 => {
                self.open_transactions.insert(producer);
                self.records(
                    BatchBuilder::new()
                        .producer(producer, 0, sequence)
                        .transactional(),
                )
            }
            6..8 => self.records(BatchBuilder::new().producer(producer + 10, 0, sequence)),
            _ => self.records(BatchBuilder::new()),
        };
        let mut bytes = batch.to_vec();
        patch(
            &mut bytes,
            self.end + gap,
            SOURCE_EPOCH + self.batches.len() as i32 / 50,
        );
        let header = BatchHeader::parse(&bytes).expect("a header");
        self.end = header.next_offset();
        let batch = (header, bytes.into());
        for (offset, (key, _)) in records(&batch) {
            self.by_key.entry(key).or_default().push((offset, header));
        }
        self.batches.push(batch);
    }

    fn marker(&mut self, producer: i64) -> Bytes {
        let marker = Marker {
            commits: self.rng.chance(600),
            coordinator_epoch: 5,
        };
        let batch = marker.batch((producer, 0), 0).expect("a marker");
        if self.open_transactions.remove(&producer) {
            return batch;
        }
        // Kafka keeps the header of a producer's last marker after the transaction's records are gone.
        emptied(&BatchHeader::parse(&batch).expect("a header")).expect("an empty batch")
    }

    fn records(&mut self, mut builder: BatchBuilder) -> Bytes {
        for _ in 0..self.rng.range(1..6) {
            let key = self.rng.range(0..200).to_string();
            let value = vec![self.rng.next() as u8; self.rng.range(10..600) as usize];
            builder
                .push(0, Some(key.as_bytes()), Some(&value), &[])
                .expect("a record");
        }
        let kept_per_mille = self.rng.pick(&[1_000, 1_000, 1_000, 500, 0]);
        let batch = builder.build().expect("a batch");
        retain(&batch, 1 << 20, 0, &mut |_| self.rng.chance(kept_per_mille))
            .expect("a batch")
            .batch
    }

    /// Moves the log start to the last offset of a batch, if so many follow it.
    pub fn keep_last(&mut self, batches: usize) {
        if let Some((header, _)) = self.batches.iter().nth_back(batches) {
            self.log_start = self.log_start.max(header.last_offset());
        }
    }

    /// Retention overtakes the mirror.
    pub fn delete_unread(&mut self) {
        (0..8).for_each(|_| self.append());
        self.keep_last(1);
    }
}

/// Offset, key and value.
pub fn records((header, bytes): &Batch) -> Vec<(i64, (Bytes, Bytes))> {
    if header.attributes.is_control() {
        return Vec::new();
    }
    let records = Records::open(bytes, 1 << 20).expect("records");
    let share = |field: Option<&[u8]>| records.share(field.expect("not null"));
    let decoded = records.iter().map(|record| record.expect("a record"));
    decoded
        .map(|record| (record.offset, (share(record.key), share(record.value))))
        .collect()
}
