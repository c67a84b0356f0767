//! Checks of what callers ask the index to store.

use crate::store::{DIGEST_MAX, Digest, StoreError, StoreResult};

pub fn check_length(what: &str, length: usize, limit: usize) -> StoreResult<()> {
    if length > limit {
        let why = format!("the {what} has length {length}, and the limit is {limit}");
        return Err(StoreError::InvalidArgument(why));
    }
    Ok(())
}

pub fn check_digest(digest: &Digest) -> StoreResult<()> {
    check_length("ETag", digest.etag.len(), DIGEST_MAX)?;
    check_length("checksum", digest.checksum.len(), DIGEST_MAX)
}
