//! The limits that all connections share: their number, and the memory for requests and for unread
//! responses.

use crate::accept_rate::AcceptRate;
use crate::clients::ClientRegistry;
use crate::unread_responses::{ReadProgress, UnreadResponses};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The budget is counted in these units, because a semaphore acquires at most `u32::MAX` permits.
const UNIT_BYTES: usize = 1024;

/// Frames up to this size are not counted: a connection holds at most one such buffer for each of its requests
/// in flight, and one to read into.
pub const UNCOUNTED_FRAME_BYTES: usize = 16 * 1024;

#[derive(Debug)]
struct Shared {
    counts: Mutex<ConnectionCounts>,
    bytes: Arc<Semaphore>,
    bytes_max: AtomicUsize,
    /// Serializes changes of the budget.
    resizing: tokio::sync::Mutex<()>,
    /// One connection at a time may finish its frame beyond the budget.
    overdraft: Arc<Semaphore>,
    accept_rate: AcceptRate,
    unread: UnreadResponses,
    clients: ClientRegistry,
}

/// How many connections there are, and may be.
#[derive(Debug)]
struct ConnectionCounts {
    max: usize,
    per_address_max: usize,
    taken: usize,
    per_address: HashMap<IpAddr, usize>,
}

/// A frame's part of the memory budget, held until its request is answered.
#[derive(Debug, Default)]
pub struct MemoryPermit {
    permit: Option<OwnedSemaphorePermit>,
    bytes: usize,
    overdraft: Option<OwnedSemaphorePermit>,
}

impl MemoryPermit {
    fn add(&mut self, more: OwnedSemaphorePermit, bytes: usize) {
        self.bytes = bytes;
        match &mut self.permit {
            Some(permit) => permit.merge(more),
            None => self.permit = Some(more),
        }
    }
}

/// Cloned into every listener: the limits are the broker's, not one listener's.
#[derive(Debug, Clone)]
pub struct SharedLimits(Arc<Shared>);

/// A permit for one connection; given back when dropped.
#[derive(Debug)]
pub struct ConnectionPermit {
    limits: SharedLimits,
    /// Whether it counts towards the total.
    in_total: bool,
    /// The address that it counts towards.
    address: Option<IpAddr>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ConnectionLimitError {
    #[error("the broker's limit of connections is reached")]
    Total,
    #[error("the limit of connections from one address is reached")]
    PerAddress,
}

impl ConnectionLimitError {
    /// The value of the metric's label.
    pub fn label(self) -> &'static str {
        match self {
            ConnectionLimitError::Total => "total",
            ConnectionLimitError::PerAddress => "per_address",
        }
    }
}

impl SharedLimits {
    /// `bytes` is the memory budget for requests that are being received or handled.
    pub fn new(connections: usize, per_address: usize, bytes: usize) -> Self {
        let units = bytes.div_ceil(UNIT_BYTES).min(Semaphore::MAX_PERMITS);
        Self(Arc::new(Shared {
            counts: Mutex::new(ConnectionCounts {
                max: connections,
                per_address_max: per_address,
                taken: 0,
                per_address: HashMap::new(),
            }),
            bytes: Arc::new(Semaphore::new(units)),
            bytes_max: AtomicUsize::new(units * UNIT_BYTES),
            resizing: tokio::sync::Mutex::default(),
            overdraft: Arc::new(Semaphore::new(1)),
            accept_rate: AcceptRate::default(),
            unread: UnreadResponses::default(),
            clients: ClientRegistry::default(),
        }))
    }

    /// Takes a permit for a connection from `address`.
    ///
    /// # Errors
    /// Which limit is reached.
    pub fn admit(&self, address: IpAddr) -> Result<ConnectionPermit, ConnectionLimitError> {
        self.acquire(true, Some(address))
    }

    /// Takes a permit for a connection from a proxy, whose client is not known yet.
    pub fn admit_proxy(&self) -> Result<ConnectionPermit, ConnectionLimitError> {
        self.acquire(true, None)
    }

    /// Counts a connection that has a permit from [`SharedLimits::admit_proxy`] towards its client's address.
    pub fn admit_proxied(&self, client: IpAddr) -> Result<ConnectionPermit, ConnectionLimitError> {
        self.acquire(false, Some(client))
    }

    fn acquire(
        &self,
        in_total: bool,
        address: Option<IpAddr>,
    ) -> Result<ConnectionPermit, ConnectionLimitError> {
        let mut counts = self.0.counts.lock();
        if in_total && counts.taken >= counts.max {
            return Err(ConnectionLimitError::Total);
        }
        if let Some(address) = address {
            let here = counts.per_address.get(&address).copied().unwrap_or(0);
            if here >= counts.per_address_max {
                return Err(ConnectionLimitError::PerAddress);
            }
            counts.per_address.insert(address, here + 1);
        }
        counts.taken += usize::from(in_total);
        Ok(ConnectionPermit {
            limits: self.clone(),
            in_total,
            address,
        })
    }

    /// The connection rate of all Kafka listeners together.
    pub fn accept_rate(&self) -> &AcceptRate {
        &self.0.accept_rate
    }

    /// Sets other limits for new connections. Existing connections stay.
    pub fn set_max_connections(&self, connections: usize, per_address: usize) {
        let mut counts = self.0.counts.lock();
        (counts.max, counts.per_address_max) = (connections, per_address);
    }

    /// Changes the memory budget for requests. A reduction waits until requests in progress release
    /// their memory, and has priority over new requests.
    pub async fn set_request_bytes(&self, bytes: usize) {
        let _one = self.0.resizing.lock().await;
        let target = bytes.div_ceil(UNIT_BYTES).min(Semaphore::MAX_PERMITS);
        let mut units = self.bytes_max() / UNIT_BYTES;
        if target > units {
            self.0.bytes.add_permits(target - units);
            units = target;
            self.0
                .bytes_max
                .store(units * UNIT_BYTES, Ordering::Relaxed);
        }
        while target < units {
            let fewer = u32::try_from(units - target).unwrap_or(u32::MAX);
            // The semaphore is never closed.
            let Ok(permits) = self.0.bytes.acquire_many(fewer).await else {
                break;
            };
            permits.forget();
            units -= fewer as usize;
            self.0
                .bytes_max
                .store(units * UNIT_BYTES, Ordering::Relaxed);
        }
    }

    /// Sets the memory limit for unread responses. There is none before the first call.
    pub fn set_unread_bytes(&self, bytes: usize) {
        self.0.unread.set_bytes_max(bytes);
    }

    /// Starts tracking how fast a connection's client reads.
    pub fn track_reads(&self) -> ReadProgress {
        self.0.unread.track()
    }

    pub fn clients(&self) -> &ClientRegistry {
        &self.0.clients
    }

    /// Bytes that requests hold now.
    pub fn bytes_held(&self) -> usize {
        let free = self.0.bytes.available_permits() * UNIT_BYTES;
        // These two numbers do not change at the same moment.
        self.bytes_max().saturating_sub(free)
    }

    /// Bytes that requests may hold.
    pub fn bytes_max(&self) -> usize {
        self.0.bytes_max.load(Ordering::Relaxed)
    }

    /// Extends `held` to `bytes` if that needs no waiting.
    pub fn try_reserve(&self, held: &mut MemoryPermit, bytes: usize) -> bool {
        if bytes <= held.bytes || held.overdraft.is_some() {
            return true;
        }
        let Ok(units) = u32::try_from((bytes - held.bytes).div_ceil(UNIT_BYTES)) else {
            return false;
        };
        let Ok(more) = self.0.bytes.clone().try_acquire_many_owned(units) else {
            return false;
        };
        held.add(more, bytes);
        true
    }

    /// Waits until `held` can be extended to `bytes`. Partly received frames could hold the whole
    /// budget and deadlock, so one of them may exceed it in order to complete and release its
    /// memory.
    pub async fn reserve(&self, held: &mut MemoryPermit, bytes: usize) {
        if bytes <= held.bytes || held.overdraft.is_some() {
            return;
        }
        let Ok(units) = u32::try_from((bytes - held.bytes).div_ceil(UNIT_BYTES)) else {
            return;
        };
        let is_partly_received = held.permit.is_some();
        tokio::select! {
            biased;
            Ok(more) = self.0.bytes.clone().acquire_many_owned(units) => {
                held.add(more, bytes);
            }
            Ok(overdraft) = self.0.overdraft.clone().acquire_owned(), if is_partly_received => {
                held.overdraft = Some(overdraft);
            }
            // Neither semaphore is ever closed.
            else => {}
        }
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut counts = self.limits.0.counts.lock();
        counts.taken -= usize::from(self.in_total);
        if let Some(address) = &self.address
            && let Some(count) = counts.per_address.get_mut(address)
        {
            *count -= 1;
            if *count == 0 {
                counts.per_address.remove(address);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::Ipv4Addr;

    const HERE: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

    #[test]
    fn connections_are_limited_per_address_and_come_back() {
        let limits = SharedLimits::new(10, 2, 1024);
        let (a, _b) = (limits.admit(HERE).unwrap(), limits.admit(HERE).unwrap());
        assert_eq!(
            limits.admit(HERE).unwrap_err(),
            ConnectionLimitError::PerAddress
        );
        drop(a);
        assert!(limits.admit(HERE).is_ok());
    }

    #[test]
    fn connections_are_limited_in_total() {
        let limits = SharedLimits::new(1, 10, 1024);
        let _a = limits.admit(HERE).unwrap();
        assert_eq!(
            limits
                .admit(IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1)))
                .unwrap_err(),
            ConnectionLimitError::Total
        );
    }

    #[test]
    fn new_connection_limits_apply_to_new_connections() {
        let limits = SharedLimits::new(1, 1, 1024);
        let _a = limits.admit(HERE).unwrap();
        limits.set_max_connections(2, 2);
        let b = limits.admit(HERE).unwrap();
        limits.set_max_connections(1, 2);
        drop(b);
        assert_eq!(limits.admit(HERE).unwrap_err(), ConnectionLimitError::Total);
    }

    #[tokio::test]
    async fn the_budget_grows_at_once_and_shrinks_as_permits_are_released() {
        let limits = SharedLimits::new(1, 1, 4096);
        let mut held = MemoryPermit::default();
        assert!(limits.try_reserve(&mut held, 4096));
        limits.set_request_bytes(8192).await;
        assert_eq!((limits.bytes_max(), limits.bytes_held()), (8192, 4096));
        let fewer = tokio::spawn({
            let limits = limits.clone();
            async move { limits.set_request_bytes(2048).await }
        });
        tokio::task::yield_now().await;
        assert!(!fewer.is_finished(), "what is held is not taken away");
        drop(held);
        fewer.await.unwrap();
        assert_eq!((limits.bytes_max(), limits.bytes_held()), (2048, 0));
        assert!(limits.try_reserve(&mut MemoryPermit::default(), 2048));
        assert!(!limits.try_reserve(&mut MemoryPermit::default(), 4096));
    }

    #[tokio::test]
    async fn bytes_held_are_given_back() {
        let limits = SharedLimits::new(1, 1, 4096);
        let (mut held, mut waiting) = (MemoryPermit::default(), MemoryPermit::default());
        assert!(limits.try_reserve(&mut held, 4096));
        assert_eq!(limits.bytes_held(), 4096);
        assert!(!limits.try_reserve(&mut waiting, 1), "no room is left");
        let wait = limits.reserve(&mut waiting, 1);
        let waited = tokio::time::timeout(std::time::Duration::from_millis(20), wait).await;
        assert!(waited.is_err(), "no room is left");
        drop(held);
        assert_eq!(limits.bytes_held(), 0);
        limits.reserve(&mut waiting, 1).await;
        assert_eq!(waiting.bytes, 1);
    }
}
