//! A bounded map that evicts what was least recently used.

use std::hash::Hash;

const ENTRIES_MAX: usize = 1_000;

/// Counts the text of schemas. A compiled schema takes several times as much.
const BYTES_MAX: usize = 16 << 20;

pub(super) struct LruCache<K, V> {
    /// Each value with its size.
    entries: lru::LruCache<K, (V, usize)>,
}

impl<K: Hash + Eq, V> Default for LruCache<K, V> {
    fn default() -> Self {
        LruCache {
            entries: lru::LruCache::unbounded(),
        }
    }
}

impl<K: Hash + Eq, V: Clone> LruCache<K, V> {
    pub fn get(&mut self, key: &K) -> Option<V> {
        self.entries.get(key).map(|(value, _)| value.clone())
    }

    pub fn insert(&mut self, key: K, value: V, bytes: usize) {
        self.entries.put(key, (value, bytes));
        while self.is_overfull() {
            self.entries.pop_lru();
        }
    }

    fn is_overfull(&self) -> bool {
        let bytes: usize = self.entries.iter().map(|(_, (_, bytes))| bytes).sum();
        self.entries.len() > ENTRIES_MAX || bytes > BYTES_MAX
    }
}
