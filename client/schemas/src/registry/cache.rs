//! A bounded map that evicts what was least recently used.

use std::collections::BTreeMap;

const ENTRIES_MAX: usize = 1_000;

/// Counts the text of schemas. A compiled schema takes several times as much.
const BYTES_MAX: usize = 16 << 20;

pub(super) struct Cache<K, V> {
    entries: BTreeMap<K, Entry<V>>,
    clock: u64,
}

struct Entry<V> {
    value: V,
    bytes: usize,
    last_use: u64,
}

impl<K, V> Default for Cache<K, V> {
    fn default() -> Self {
        Cache {
            entries: BTreeMap::new(),
            clock: 0,
        }
    }
}

impl<K: Clone + Ord, V: Clone> Cache<K, V> {
    pub fn get(&mut self, key: &K) -> Option<V> {
        let entry = self.entries.get_mut(key)?;
        self.clock += 1;
        entry.last_use = self.clock;
        Some(entry.value.clone())
    }

    pub fn insert(&mut self, key: K, value: V, bytes: usize) {
        self.clock += 1;
        let entry = Entry {
            value,
            bytes,
            last_use: self.clock,
        };
        self.entries.insert(key, entry);
        while self.is_overfull()
            && let Some((oldest, _)) = self.entries.iter().min_by_key(|(_, entry)| entry.last_use)
        {
            self.entries.remove(&oldest.clone());
        }
    }

    fn is_overfull(&self) -> bool {
        let bytes: usize = self.entries.values().map(|entry| entry.bytes).sum();
        self.entries.len() > ENTRIES_MAX || bytes > BYTES_MAX
    }
}
