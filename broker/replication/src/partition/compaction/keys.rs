//! A fixed-size hash table from each key to its last offset, like Kafka's `OffsetMap`.
//!
//! The table never grows: a key that does not fit is rejected. Keys are identified by 128-bit
//! hashes with secret seeds, so a client cannot choose keys that collide.

use std::hash::{DefaultHasher, Hasher};

/// Kafka's own table takes 24 bytes a key, too.
const SLOT_BYTES: usize = size_of::<Slot>();

/// Linear probing gets slow when the table is more than three quarters full.
const FULL_QUARTERS: usize = 3;

/// A smaller table would save less than a page of memory.
const SLOTS_MIN: usize = 64;

#[derive(Debug, Clone, Copy, Default)]
struct Slot {
    hash: [u64; 2],
    /// The offset plus one: zero is an empty slot.
    offset_plus_one: i64,
}

/// The secret seeds prevent clients from choosing keys that collide.
#[derive(Debug, Clone, Copy)]
pub struct KeyHasher(pub [u64; 2]);

pub type KeyHash = [u64; 2];

impl KeyHasher {
    pub fn hash(&self, key: &[u8]) -> KeyHash {
        let mut hashing = self.begin();
        hashing.add(key);
        hashing.hash()
    }

    /// For a key that comes in pieces.
    pub fn begin(&self) -> StreamingKeyHash {
        StreamingKeyHash(self.0.map(|seed| {
            let mut hasher = DefaultHasher::new();
            hasher.write_u64(seed);
            hasher
        }))
    }
}

#[derive(Debug, Clone)]
pub struct StreamingKeyHash([DefaultHasher; 2]);

impl StreamingKeyHash {
    pub fn add(&mut self, piece: &[u8]) {
        self.0.iter_mut().for_each(|hasher| hasher.write(piece));
    }

    pub fn hash(&self) -> KeyHash {
        self.0.each_ref().map(Hasher::finish)
    }
}

/// The map has no space for another key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyMapFull;

#[derive(Debug)]
pub struct KeyMap {
    hasher: KeyHasher,
    slots: Vec<Slot>,
    used: usize,
}

impl KeyMap {
    /// The hasher for this map's keys.
    pub fn hasher(&self) -> KeyHasher {
        self.hasher
    }

    /// Sizes the table for `keys`, up to `bytes_max`.
    pub fn new(bytes_max: usize, keys: usize, hasher: KeyHasher) -> Self {
        let needed = keys.saturating_mul(4).div_ceil(FULL_QUARTERS);
        let slots = needed.clamp(SLOTS_MIN, (bytes_max / SLOT_BYTES).max(SLOTS_MIN));
        Self {
            hasher,
            slots: vec![Slot::default(); slots],
            used: 0,
        }
    }

    fn capacity(&self) -> usize {
        self.slots.len() / 4 * FULL_QUARTERS
    }

    /// The slot that holds the key, or the empty slot where it belongs.
    fn find_slot(&self, hash: KeyHash) -> usize {
        let slots = self.slots.len();
        let mut at = (hash[0] % slots as u64) as usize;
        // The loop terminates, because a quarter of the slots is empty.
        while let Some(slot) = self.slots.get(at)
            && slot.offset_plus_one != 0
            && slot.hash != hash
        {
            at = (at + 1) % slots;
        }
        at
    }

    /// Keeps the larger offset of a key.
    ///
    /// # Errors
    /// [`KeyMapFull`] if the key is new and does not fit.
    pub fn put(&mut self, hash: KeyHash, offset: i64) -> Result<(), KeyMapFull> {
        let (at, full) = (self.find_slot(hash), self.used >= self.capacity());
        let Some(slot) = self.slots.get_mut(at) else {
            return Err(KeyMapFull);
        };
        if slot.offset_plus_one == 0 {
            if full {
                return Err(KeyMapFull);
            }
            self.used += 1;
            slot.hash = hash;
        }
        slot.offset_plus_one = slot.offset_plus_one.max(offset.saturating_add(1));
        Ok(())
    }

    pub fn get(&self, hash: KeyHash) -> Option<i64> {
        let slot = self.slots.get(self.find_slot(hash))?;
        (slot.offset_plus_one != 0).then(|| slot.offset_plus_one - 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::HashMap;

    const HASHER: KeyHasher = KeyHasher([3, 4]);

    #[test]
    fn a_full_map_takes_later_offsets_of_what_it_knows_and_nothing_new() {
        let mut map = KeyMap::new(0, 1_000_000, HASHER);
        let mut taken = 0i64;
        while map.put(HASHER.hash(&taken.to_be_bytes()), taken).is_ok() {
            taken += 1;
        }
        assert_eq!(taken, 48, "three quarters of the least");
        let zero = HASHER.hash(&0i64.to_be_bytes());
        assert_eq!(map.put(zero, 1_000), Ok(()));
        assert_eq!(map.get(zero), Some(1_000));
        assert_eq!(map.get(HASHER.hash(&taken.to_be_bytes())), None);
    }

    #[test]
    fn memory_is_what_the_budget_says() {
        let map = KeyMap::new(24_000, usize::MAX, HASHER);
        assert_eq!(map.slots.len(), 1_000);
        assert_eq!(
            KeyMap::new(24_000, 30, HASHER).slots.len(),
            SLOTS_MIN,
            "and no more than needed"
        );
    }

    #[test]
    fn another_process_hashes_the_same_key_otherwise() {
        assert_ne!(HASHER.hash(b"key"), KeyHasher([5, 6]).hash(b"key"));
        let [a, b] = HASHER.hash(b"key");
        assert_ne!(a, b);
    }

    proptest! {
        #[test]
        fn a_key_in_pieces_is_the_same_key(key in prop::collection::vec(any::<u8>(), 0..100), cuts in prop::collection::vec(1usize..20, 0..8)) {
            let (mut hashing, mut rest) = (HASHER.begin(), &key[..]);
            for cut in cuts {
                let (piece, after) = rest.split_at(cut.min(rest.len()));
                hashing.add(piece);
                rest = after;
            }
            hashing.add(rest);
            prop_assert_eq!(hashing.hash(), HASHER.hash(&key));
        }

        #[test]
        fn it_behaves_like_a_hash_map(puts in prop::collection::vec((0u8..200, 0i64..1_000), 0..400)) {
            let (mut map, mut model) = (KeyMap::new(1 << 20, 400, HASHER), HashMap::new());
            for (key, offset) in puts {
                prop_assert_eq!(map.put(HASHER.hash(&[key]), offset), Ok(()));
                let held = model.entry(key).or_insert(offset);
                *held = offset.max(*held);
            }
            prop_assert_eq!(map.used, model.len());
            for key in 0u8..=255 {
                prop_assert_eq!(map.get(HASHER.hash(&[key])), model.get(&key).copied());
            }
        }
    }
}
