//! Finds the records that are their key's last in a mirror, and that its source lacks. Pure.

use crate::error::{MirrorError, Result};
use crate::reader::{Batches, DECOMPRESSED_BYTES_MAX};
use bytes::Bytes;
use logd_proto::collect::CollectBTree;
use logd_proto::record_batch::{Marker, Records};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

/// A key's hash, and the record's offset.
type KeyedOffset = (u64, i64);

/// The keys whose hashes have a given remainder.
#[derive(Debug, Clone, Copy)]
pub struct KeyShard {
    remainder: u64,
    modulus: u64,
}

impl KeyShard {
    pub const ALL: Self = Self {
        remainder: 0,
        modulus: 1,
    };

    /// `None` if it is too small to split.
    pub fn halves(self) -> Option<[Self; 2]> {
        let modulus = Some(self.modulus * 2).filter(|modulus| *modulus <= 1 << 10)?;
        Some(
            [self.remainder, self.remainder + self.modulus]
                .map(|remainder| Self { remainder, modulus }),
        )
    }
}

#[derive(Debug)]
pub struct StaleRecords {
    shard: KeyShard,
    /// Values that only the mirror has, and that no committed record has replaced so far.
    candidates: BTreeSet<KeyedOffset>,
    /// By producer: the records of its open transaction whose keys have candidates.
    uncommitted: BTreeMap<i64, Vec<KeyedOffset>>,
}

impl StaleRecords {
    pub fn new(shard: KeyShard) -> Self {
        Self {
            shard,
            candidates: BTreeSet::new(),
            uncommitted: BTreeMap::new(),
        }
    }

    pub fn entries(&self) -> usize {
        self.candidates.len() + self.uncommitted.values().map(Vec::len).sum::<usize>()
    }

    /// Takes the mirror's next batches, below `end`. Without the source's, they only replace earlier records.
    pub fn scan(&mut self, mirror: &Batches, source: Option<&Batches>, end: i64) -> Result<()> {
        for (base, (header, bytes)) in mirror.range(..end) {
            if header.attributes.is_control() {
                if let Some(marker) = Marker::read(bytes) {
                    self.end_transaction(header.producer_id, marker.commits);
                }
                continue;
            }
            let on_source = match source.map(|source| source.get(base)) {
                Some(Some((_, theirs))) if theirs != bytes => Some(record_offsets(theirs)?),
                Some(None) => Some(BTreeSet::new()),
                _ if self.candidates.is_empty() => continue,
                _ => None,
            };
            let records =
                Records::open(bytes, DECOMPRESSED_BYTES_MAX).map_err(MirrorError::retriable)?;
            let transaction = header
                .attributes
                .is_transactional()
                .then_some(header.producer_id);
            for record in records.iter() {
                let record = record.map_err(MirrorError::retriable)?;
                let Some(key) = record.key else { continue };
                let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(key);
                let is_removed = on_source
                    .as_ref()
                    .is_some_and(|kept| !kept.contains(&record.offset));
                if hash % self.shard.modulus == self.shard.remainder {
                    self.on_record(
                        (hash, record.offset),
                        is_removed && record.value.is_some(),
                        transaction,
                    );
                }
            }
        }
        Ok(())
    }

    /// Ascending. Consumers do not see the records of open transactions, so those do not count.
    pub fn into_offsets(mut self) -> BTreeSet<i64> {
        for record in self.uncommitted.values().flatten() {
            self.candidates.remove(record);
        }
        self.candidates
            .into_iter()
            .map(|(_, offset)| offset)
            .collect_btree()
    }

    fn on_record(&mut self, record: KeyedOffset, is_candidate: bool, transaction: Option<i64>) {
        if is_candidate {
            self.candidates.insert(record);
        }
        match transaction {
            None => self.replace_earlier(record),
            Some(_)
                if self
                    .candidates
                    .range((record.0, i64::MIN)..=record)
                    .next()
                    .is_none() => {}
            Some(producer) => self.uncommitted.entry(producer).or_default().push(record),
        }
    }

    fn end_transaction(&mut self, producer: i64, commits: bool) {
        for record in self.uncommitted.remove(&producer).unwrap_or_default() {
            match commits {
                true => self.replace_earlier(record),
                false => _ = self.candidates.remove(&record),
            }
        }
    }

    fn replace_earlier(&mut self, record: KeyedOffset) {
        while let Some(&earlier) = self.candidates.range((record.0, i64::MIN)..record).next() {
            self.candidates.remove(&earlier);
        }
    }
}

pub fn record_offsets(batch: &Bytes) -> Result<BTreeSet<i64>> {
    let records = Records::open(batch, DECOMPRESSED_BYTES_MAX).map_err(MirrorError::retriable)?;
    records
        .iter()
        .map(|record| Ok(record.map_err(MirrorError::retriable)?.offset))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use logd_proto::record_batch::{BatchBuilder, BatchHeader, patch};

    /// A word for each offset: a key, `-key` for a tombstone, `*key` in a transaction, a marker, or `.` for a gap.
    fn log(words: &str) -> Batches {
        let batches = (0..)
            .zip(words.split(' '))
            .filter(|(_, word)| *word != ".")
            .map(|(offset, word)| {
                let mut builder = BatchBuilder::new();
                if word.starts_with('*') {
                    builder = builder.producer(1, 0, 0).transactional();
                }
                let (key, value) = (
                    word.trim_start_matches(['*', '-']),
                    (!word.starts_with('-')).then_some(&b"v"[..]),
                );
                builder.push(1, Some(key.as_bytes()), value, &[]).unwrap();
                let mut bytes = match word {
                    "commit" | "abort" => Marker {
                        commits: word == "commit",
                        coordinator_epoch: 0,
                    }
                    .batch((1, 0), 1)
                    .unwrap()
                    .to_vec(),
                    _ => builder.build().unwrap().to_vec(),
                };
                patch(&mut bytes, offset, 0);
                (offset, (BatchHeader::parse(&bytes).unwrap(), bytes.into()))
            });
        batches.collect()
    }

    #[test]
    fn a_record_that_the_source_lacks_is_stale_unless_consumers_would_not_keep_it() {
        for (source, mirror, expected) in [
            (". . a", "a . a", None),
            (". . b", "a -a b", None),
            (". . b", "a . b", Some(0)),
            (". . b", "*a abort b", None),
            (". . *b commit", "*a . *b commit", Some(0)),
            (". . *a abort", "a . *a abort", Some(0)),
            (". . *a commit", "a . *a commit", None),
            (". a commit", "*a a commit", None),
            (". b", "*a b", None),
        ] {
            for shards in [&[KeyShard::ALL][..], &KeyShard::ALL.halves().unwrap()] {
                let found = shards.iter().flat_map(|shard| {
                    let mut stale = StaleRecords::new(*shard);
                    stale.scan(&log(mirror), Some(&log(source)), 9).unwrap();
                    stale.into_offsets()
                });
                assert_eq!(Vec::from_iter(found), Vec::from_iter(expected), "{mirror}");
            }
        }
    }
}
