//! Reuses the buffers of batches. Allocators return large blocks to the kernel, and faulting their pages in again costs
//! more than filling them.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use bytes::Bytes;

/// A client without records frees its spare buffers after this time.
pub(crate) const TRIM_AFTER: Duration = Duration::from_secs(1);

/// Applies however much the application lets a client buffer.
const POOLED_BYTES_MAX: usize = 64 << 20;

/// Allocators reuse smaller blocks themselves.
const BUFFER_BYTES_MIN: usize = 4 << 10;

/// Contents below this fraction of their buffer are copied, which frees the buffer at once.
const SPARSE_DIVISOR: usize = 4;

pub(crate) struct BufferPool {
    limit: usize,
    state: Mutex<PoolState>,
}

#[derive(Default)]
struct PoolState {
    free: Vec<Vec<u8>>,
    /// The capacity of free and lent buffers. The latter count because they may be larger than their contents need.
    pooled_bytes: usize,
}

impl BufferPool {
    pub fn new(limit: usize) -> Arc<BufferPool> {
        Arc::new(BufferPool {
            limit: limit.min(POOLED_BYTES_MAX),
            state: Mutex::default(),
        })
    }

    /// Returns a buffer that still has its earlier contents, or an empty one.
    pub fn take(self: &Arc<Self>) -> (Vec<u8>, BufferLease) {
        let buffer = self.lock().free.pop().unwrap_or_default();
        let lease = BufferLease {
            pool: Arc::downgrade(self),
            pooled_bytes: buffer.capacity(),
            buffer: Vec::new(),
        };
        (buffer, lease)
    }

    /// Frees the buffers that are not in use.
    pub fn trim(&self) {
        let mut state = self.lock();
        let free = std::mem::take(&mut state.free);
        state.pooled_bytes -= free.iter().map(Vec::capacity).sum::<usize>();
    }

    fn lock(&self) -> MutexGuard<'_, PoolState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for BufferPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BufferPool").finish_non_exhaustive()
    }
}

/// Counts a buffer against its pool's limit until it is dropped.
#[derive(Debug)]
pub(crate) struct BufferLease {
    pool: Weak<BufferPool>,
    pooled_bytes: usize,
    buffer: Vec<u8>,
}

impl BufferLease {
    /// Shares the filled buffer, which returns to the pool with its last reference. Beyond the limit, it is shrunk instead.
    pub fn freeze(mut self, buffer: Vec<u8>) -> Bytes {
        self.buffer = buffer;
        if self.buffer.len() < self.buffer.capacity() / SPARSE_DIVISOR {
            return Bytes::copy_from_slice(&self.buffer);
        }
        match self
            .pool
            .upgrade()
            .is_some_and(|pool| self.recount(&mut pool.lock(), pool.limit))
        {
            true => Bytes::from_owner(self),
            false => std::mem::take(&mut self.buffer).into_boxed_slice().into(),
        }
    }

    /// Counts the buffer's present capacity, and returns whether the pool keeps it.
    fn recount(&mut self, state: &mut PoolState, limit: usize) -> bool {
        let (others, capacity) = (
            state.pooled_bytes - self.pooled_bytes,
            self.buffer.capacity(),
        );
        let is_kept = capacity >= BUFFER_BYTES_MIN && others + capacity <= limit;
        self.pooled_bytes = if is_kept { capacity } else { 0 };
        state.pooled_bytes = others + self.pooled_bytes;
        is_kept
    }
}

impl AsRef<[u8]> for BufferLease {
    fn as_ref(&self) -> &[u8] {
        &self.buffer
    }
}

impl Drop for BufferLease {
    fn drop(&mut self) {
        let Some(pool) = self.pool.upgrade() else {
            return;
        };
        let mut state = pool.lock();
        if self.recount(&mut state, pool.limit) {
            state.free.push(std::mem::take(&mut self.buffer));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SIZE: usize = BUFFER_BYTES_MIN;

    #[test]
    fn a_buffer_is_reused_after_its_last_reference() {
        let pool = BufferPool::new(SIZE);
        let part = pool.take().1.freeze(vec![1; SIZE]).slice(..1);
        assert_eq!(pool.take().0.capacity(), 0);
        drop(part);
        let (mut buffer, lease) = pool.take();
        buffer.truncate(2);
        let sparse = lease.freeze(buffer);
        assert_eq!((&sparse[..], pool.take().0.capacity()), (&[1, 1][..], SIZE));
    }

    #[test]
    fn the_limit_covers_free_and_lent_buffers() {
        let pool = BufferPool::new(2 * SIZE);
        let [first, rest @ ..] = [(); 4].map(|()| pool.take().1.freeze(vec![0; SIZE]));
        drop(first);
        let abandoned = pool.take();
        drop(rest);
        assert_eq!(pool.lock().free.len(), 1);
        drop(abandoned);
        pool.trim();
        assert_eq!(pool.lock().pooled_bytes, 0);
    }
}
