//! The object store.

use super::table::{
    OBJECT_STORE_BYTES, OBJECT_STORE_GARBAGE_BYTES, OBJECT_STORE_INDEX_BYTES, OBJECT_STORE_OBJECTS,
    OBJECT_STORE_RECLAIMED_BYTES, OBJECT_STORE_UPLOAD_BYTES,
};
use super::{CORE, counter, set};

/// This broker's share of the object store at a scrape.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ObjectStoreUsage {
    pub objects: u64,
    pub bytes: u64,
    pub upload_bytes: u64,
    pub index_bytes: u64,
    pub garbage_bytes: u64,
}

pub fn set_object_store_usage(now: ObjectStoreUsage) {
    for (metric, value) in [
        (OBJECT_STORE_OBJECTS, now.objects),
        (OBJECT_STORE_BYTES, now.bytes),
        (OBJECT_STORE_UPLOAD_BYTES, now.upload_bytes),
        (OBJECT_STORE_INDEX_BYTES, now.index_bytes),
        (OBJECT_STORE_GARBAGE_BYTES, now.garbage_bytes),
    ] {
        set(&metric, &[], value as f64);
    }
    // `increase()` misses the event that creates a series.
    object_bytes_reclaimed(0);
}

pub fn object_bytes_reclaimed(bytes: u64) {
    counter(&CORE.recorder, &OBJECT_STORE_RECLAIMED_BYTES, &[]).increment(bytes);
}
