//! The counter of schema IDs.
//!
//! It has a record of its own, because compaction removes the highest ID with its schema. That record names the log to which it
//! was written. Any other log that contains it is a copy, which may lack the newest IDs.

use crate::definition::{integer, items, object};
use crate::limits::SKIPPED_IDS;
use ring::digest::{SHA256, digest};
use serde_json::Value;

const SKIPPED_RANGES_MAX: usize = 32;

/// Far above the IDs of a registry that has counted from 1.
const ARBITRARY_BASE_MIN: i32 = 100_000_000;

/// Generations jump after a forced recovery of the metadata.
const SKIPPED_GENERATIONS_MAX: u64 = 100;

/// The log from which a shard was loaded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogOrigin {
    /// The IDs of the cluster and of the topic.
    pub name: String,
    /// Rises with each restore and forced recovery.
    pub generation: u64,
    /// Whether the cluster has copied records, whose schema IDs may be missing even from an empty log.
    pub has_copied_records: bool,
}

impl LogOrigin {
    /// Where IDs begin if nothing is known of the lost ones. A fixed number would not do, because the lost log may have
    /// begun there itself.
    fn arbitrary_base(&self) -> i32 {
        let hash = digest(
            &SHA256,
            format!("{}/{}", self.name, self.generation).as_bytes(),
        );
        let slot = u16::from_be_bytes([hash.as_ref()[0], hash.as_ref()[1]]);
        ARBITRARY_BASE_MIN + i32::from(slot) * SKIPPED_IDS
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IdCounter {
    /// No ID up to this one is issued again.
    pub highest: i32,
    origin: String,
    generation: u64,
    /// The newest ranges that were left out, as `first` and `last`.
    pub skipped: Vec<Value>,
}

impl IdCounter {
    /// The counter that is safe in `origin`. `highest_seen` is `None` if no record of a schema was replayed.
    pub fn resume(stored: Option<&Self>, highest_seen: Option<i32>, origin: &LogOrigin) -> Self {
        // Each recovery may also have lost the record of the skip before it.
        let possible_losses = match stored {
            Some(stored) if stored.origin == origin.name => {
                origin.generation.abs_diff(stored.generation)
            }
            None if highest_seen.is_none() && !origin.has_copied_records => origin.generation,
            _ => origin.generation.max(1),
        };
        let mut counter = stored.cloned().unwrap_or_default();
        counter.highest = counter.highest.max(highest_seen.unwrap_or(0));
        (counter.origin, counter.generation) = (origin.name.clone(), origin.generation);
        if possible_losses > 0 && stored.is_none() && highest_seen.is_none() {
            counter.skip(origin.arbitrary_base());
        } else if possible_losses > 0 {
            counter.skip(SKIPPED_IDS * possible_losses.min(SKIPPED_GENERATIONS_MAX) as i32);
        }
        counter
    }

    fn skip(&mut self, count: i32) {
        let first = self.highest.saturating_add(1);
        self.highest = self.highest.saturating_add(count);
        if self.skipped.len() >= SKIPPED_RANGES_MAX {
            self.skipped.remove(0);
        }
        self.skipped.push(object(vec![
            ("first", first.into()),
            ("last", self.highest.into()),
        ]));
    }

    pub fn has_skipped(&self, id: i32) -> bool {
        let contains = |range: &Value| {
            (integer(&range["first"])..=integer(&range["last"])).contains(&Some(id))
        };
        self.skipped.iter().any(contains)
    }

    pub fn from_json(json: &Value) -> Option<Self> {
        Some(Self {
            highest: integer(&json["highestId"])?,
            origin: json["origin"].as_str()?.to_owned(),
            generation: json["generation"].as_u64()?,
            skipped: items(&json["skipped"]).to_vec(),
        })
    }

    pub fn to_json(&self) -> Value {
        object(vec![
            ("highestId", self.highest.into()),
            ("origin", self.origin.as_str().into()),
            ("generation", self.generation.into()),
            ("skipped", Value::Array(self.skipped.clone())),
        ])
    }
}
