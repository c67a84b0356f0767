//! What consecutive batches of a produce request share: the time, the topic's configuration, disk space and peers' leases.
//!
//! Only readings that admit a batch are kept, so a refusal for disk space or leadership rests on a fresh one. Durability
//! depends on none of them: the commit proves the leadership, and a failed disk fails the append.

use crate::config::topic::TopicConfig;
use crate::raft::DiskId;
use logd_proto::Uuid;
use parking_lot::Mutex;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;

/// The leases of further peers are read for each batch.
const LEASES_MAX: usize = 8;

/// Each method that takes a `read` calls it only if the value is not cached.
#[derive(Default)]
pub struct AdmissionCache(Mutex<Readings>);

#[derive(Default)]
struct Readings {
    now_ms: Option<i64>,
    config: Option<(Uuid, Arc<TopicConfig>)>,
    has_space: bool,
    leases: [Option<DiskId>; LEASES_MAX],
}

impl AdmissionCache {
    pub fn clear(&self) {
        *self.0.lock() = Readings::default();
    }

    /// Runs `work`, and clears the cache whenever it waits.
    pub async fn clear_on_wait<T>(&self, mut work: impl Future<Output = T> + Unpin) -> T {
        poll_fn(|cx| {
            let poll = Pin::new(&mut work).poll(cx);
            if poll.is_pending() {
                self.clear();
            }
            poll
        })
        .await
    }

    pub fn now_ms(&self, read: impl FnOnce() -> i64) -> i64 {
        *self.0.lock().now_ms.get_or_insert_with(read)
    }

    pub fn config(&self, topic: Uuid, read: impl FnOnce() -> Arc<TopicConfig>) -> Arc<TopicConfig> {
        let mut readings = self.0.lock();
        readings.config.take_if(|(cached, _)| *cached != topic);
        readings
            .config
            .get_or_insert_with(|| (topic, read()))
            .1
            .clone()
    }

    pub(super) fn has_space(&self, read: impl FnOnce() -> bool) -> bool {
        let mut readings = self.0.lock();
        readings.has_space = readings.has_space || read();
        readings.has_space
    }

    pub(super) fn has_lease(&self, peer: DiskId, read: impl FnOnce() -> bool) -> bool {
        let mut readings = self.0.lock();
        if readings.leases.contains(&Some(peer)) {
            return true;
        }
        let is_granted = read();
        if is_granted && let Some(free) = readings.leases.iter_mut().find(|slot| slot.is_none()) {
            *free = Some(peer);
        }
        is_granted
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::pin;

    #[tokio::test]
    async fn readings_last_until_the_next_wait() {
        let cache = AdmissionCache::default();
        let read = |now: i64, is_up: bool| {
            (
                cache.now_ms(|| now),
                cache.has_space(|| is_up),
                cache.has_lease(2, || is_up),
            )
        };
        let request = pin!(async {
            assert_eq!(read(1, true), (1, true, true));
            assert_eq!(read(2, false), (1, true, true));
            assert!(!cache.has_lease(3, || false));
            tokio::task::yield_now().await;
            assert_eq!(read(3, false), (3, false, false));
            assert_eq!(read(4, true), (3, true, true), "refusals are not cached");
        });
        cache.clear_on_wait(request).await;
    }
}
