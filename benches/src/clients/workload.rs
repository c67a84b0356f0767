//! Numbered records, and the checks of what a consumer receives.

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use logd_client::{Compression, Record};
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

const KEYS: usize = 10_000;
/// Values repeat after this many bytes, which is far beyond LZ4's window.
const VALUE_POOL_BYTES: usize = 1 << 20;

pub struct Workload {
    /// Half of each is random and half is zeros.
    values: Vec<Bytes>,
    /// Empty for one partition.
    keys: Vec<Bytes>,
    pub size: usize,
    pub partitions: u32,
    pub compression: Compression,
    pub batch_bytes: usize,
}

impl Workload {
    pub fn new(size: usize, partitions: u32, compression: Compression, batch_bytes: usize) -> Self {
        let keys = if partitions > 1 { KEYS } else { 0 };
        let mut rng = SmallRng::seed_from_u64(0);
        let values = (0..=VALUE_POOL_BYTES / size.max(64)).map(|_| {
            let mut value = vec![0; size];
            rng.fill_bytes(&mut value[..size / 2]);
            Bytes::from(value)
        });
        Self {
            values: values.collect(),
            keys: (0..keys).map(|n| format!("key-{n:04}").into()).collect(),
            size,
            partitions,
            compression,
            batch_bytes,
        }
    }

    pub fn key(&self, number: usize) -> Option<&Bytes> {
        self.keys.get(number % KEYS)
    }

    pub fn value(&self, number: usize) -> &Bytes {
        &self.values[number % self.values.len()]
    }

    pub fn record(&self, number: usize) -> Record {
        let record = Record::value(self.value(number).clone());
        match self.key(number) {
            Some(key) => record.key(key.clone()),
            None => record,
        }
    }
}

/// Checks that each partition's records arrive once, in order and with their full length.
pub struct Progress<'a> {
    workload: &'a Workload,
    pub next_offsets: Vec<i64>,
    pub remaining: usize,
    /// How often each key has arrived.
    arrivals: Vec<usize>,
    on_verified: Option<&'a mut (dyn FnMut(usize) + Send)>,
}

impl<'a> Progress<'a> {
    pub fn new(workload: &'a Workload, next_offsets: Vec<i64>, records: usize) -> Self {
        let arrivals = vec![0; workload.keys.len().max(1)];
        Self {
            workload,
            next_offsets,
            remaining: records,
            arrivals,
            on_verified: None,
        }
    }

    /// Also compares every byte, and reports each record's number.
    pub fn verifying(mut self, on_verified: &'a mut (dyn FnMut(usize) + Send)) -> Self {
        self.on_verified = Some(on_verified);
        self
    }

    pub fn check(
        &mut self,
        partition: i32,
        offset: i64,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
    ) -> Result<()> {
        let (next, value) = (
            &mut self.next_offsets[partition as usize],
            value.unwrap_or_default(),
        );
        ensure!(
            offset == *next && value.len() == self.workload.size,
            "partition {partition}: unexpected record at offset {offset}, where {next} was due"
        );
        if let Some(on_verified) = &mut self.on_verified {
            let keys = &self.workload.keys;
            let index = match key {
                Some(key) => keys.binary_search_by(|known| known[..].cmp(key)).ok(),
                None => keys.is_empty().then_some(0),
            };
            let index = index
                .with_context(|| format!("partition {partition}: wrong key at offset {offset}"))?;
            let number = self.arrivals[index] * self.arrivals.len() + index;
            let is_intact = self.workload.value(number)[..] == *value;
            ensure!(
                is_intact,
                "partition {partition}: wrong value at offset {offset}"
            );
            self.arrivals[index] += 1;
            on_verified(number);
        }
        *next += 1;
        self.remaining = self.remaining.saturating_sub(1);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_skipped_and_changed_records_are_errors() {
        let (workload, mut numbers) = (Workload::new(1000, 2, Compression::None, 0), Vec::new());
        let mut note = |number: usize| numbers.push(number);
        let mut progress = Progress::new(&workload, vec![0; 2], 3).verifying(&mut note);
        let key = workload.key(7).map(|key| &key[..]);
        let [first, second] = [7, KEYS + 7].map(|number| Some(&workload.value(number)[..]));
        progress.check(1, 0, key, first).unwrap();
        for (offset, key, value) in [
            (0, key, second),
            (2, key, second),
            (1, None, second),
            (1, key, first),
            (1, key, None),
        ] {
            assert!(progress.check(1, offset, key, value).is_err());
        }
        progress.check(1, 1, key, second).unwrap();
        assert_eq!(progress.remaining, 1);
        assert_eq!(numbers, [7, KEYS + 7]);
    }
}
