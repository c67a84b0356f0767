//! Self-describing record values.
//!
//! A value is one of the workload's payloads, with its first bytes replaced by a [`Stamp`] and a checksum of the stamp
//! and the key. A reader can therefore check every byte without a copy of the sent records.

use super::events;
use super::workload::Payload;
use anyhow::{Context, Result};
use bytes::{Buf, BufMut};
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use std::time::Duration;

const FIELD_BYTES: usize = 20;
pub const STAMP_BYTES: usize = FIELD_BYTES + size_of::<u32>();

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Stamp {
    pub producer: usize,
    /// Counts the producer's records from zero, across partitions.
    pub sequence: usize,
    /// The intended send time, relative to the start of the trial.
    pub intended: Duration,
}

pub struct PayloadPool(Vec<Vec<u8>>);

impl PayloadPool {
    pub fn new(payload: &Payload, size: usize) -> Result<Self> {
        Ok(Self(match payload {
            Payload::File(path) => vec![
                std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?,
            ],
            Payload::Events => events::pool(size),
            Payload::Random { ratio, pool_size } => {
                let mut rng = SmallRng::seed_from_u64(0);
                let mut pool = vec![vec![0; size]; *pool_size];
                for value in &mut pool {
                    rng.fill_bytes(&mut value[..(size as f64 * ratio) as usize]);
                }
                pool
            }
        }))
    }

    /// The payloads without a stamp.
    pub fn values(&self) -> &[Vec<u8>] {
        &self.0
    }

    /// Replaces the contents of `value`.
    pub fn encode(&self, stamp: Stamp, key: Option<&[u8]>, value: &mut Vec<u8>) {
        value.clear();
        value.put_u32(stamp.producer as u32);
        value.put_u64(stamp.sequence as u64);
        value.put_u64(stamp.intended.as_nanos() as u64);
        value.put_u32(checksum(value, key));
        value.put_slice(self.body(stamp));
    }

    /// Returns `None` if the key or the value differs from what was encoded.
    pub fn decode(&self, key: Option<&[u8]>, value: &[u8]) -> Option<Stamp> {
        let (mut head, body) = value.split_at_checked(STAMP_BYTES)?;
        let expected = checksum(&head[..FIELD_BYTES], key);
        let stamp = Stamp {
            producer: head.get_u32() as usize,
            sequence: head.get_u64() as usize,
            intended: Duration::from_nanos(head.get_u64()),
        };
        (head.get_u32() == expected && body == self.body(stamp)).then_some(stamp)
    }

    fn body(&self, stamp: Stamp) -> &[u8] {
        &self.0[stamp.sequence % self.0.len()][STAMP_BYTES..]
    }
}

fn checksum(fields: &[u8], key: Option<&[u8]>) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(fields);
    hasher.update(key.unwrap_or_default());
    hasher.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_change_to_a_record_is_detected() {
        let pool = PayloadPool::new(
            &Payload::Random {
                ratio: 0.5,
                pool_size: 3,
            },
            100,
        )
        .unwrap();
        let stamp = Stamp {
            producer: 1,
            sequence: 2,
            intended: Duration::from_nanos(3),
        };
        let (key, mut value) = (Some(&b"key"[..]), Vec::new());
        pool.encode(stamp, key, &mut value);
        assert_eq!(value.len(), 100);
        assert_eq!(pool.decode(key, &value), Some(stamp));
        assert_eq!(pool.decode(None, &value), None);
        for index in 0..value.len() {
            let mut changed = value.clone();
            changed[index] ^= 1;
            assert_eq!(pool.decode(key, &changed), None);
            assert_eq!(pool.decode(key, &value[..index]), None);
        }
    }
}
