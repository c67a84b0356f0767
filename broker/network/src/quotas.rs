//! The meters behind client quotas. Their number is bounded, and each broker counts for itself, as in Kafka.

use logd_base::access::{Meter, Principal, Quotas, Sharers};
use logd_base::metrics;
use logd_cluster::View;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::hash::BuildHasher;
use std::time::{Duration, Instant};

/// At this limit, idle meters are evicted.
const METERS_MAX: usize = 100_000;

/// The minimum time between scans for idle meters, which are slow.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub struct QuotaMeters(Mutex<Meters>);

#[derive(Debug, Default)]
struct Meters {
    /// By the hash of quota and sharers, because a client id may have 32 KiB.
    all: HashMap<u64, Meter>,
    swept: Option<Instant>,
}

impl Meters {
    /// A client can use a new id for each request. When the table is full, new ids share one meter.
    fn get_or_create(&mut self, owner: (&'static str, Sharers), now: Instant) -> &mut Meter {
        let own = self.all.hasher().hash_one(&owner);
        if self.all.len() < METERS_MAX || self.all.contains_key(&own) {
            return self.all.entry(own).or_default();
        }
        let is_due = |swept: Instant| now.saturating_duration_since(swept) >= SWEEP_INTERVAL;
        if self.swept.is_none_or(is_due) {
            self.swept = Some(now);
            self.all.retain(|_, meter| !meter.is_idle(now));
        }
        let key = match self.all.len() < METERS_MAX {
            true => own,
            false => self.all.hasher().hash_one((owner.0, Sharers::default())),
        };
        self.all.entry(key).or_default()
    }
}

impl QuotaMeters {
    /// Counts bytes against one of a client's quotas. Returns how long the client has to wait.
    pub fn charge(
        &self,
        quotas: &Quotas,
        (user, client): (&Principal, &str),
        quota: &'static str,
        bytes: usize,
    ) -> Duration {
        let Some((limit, sharers)) = quotas.limit(user, client, quota) else {
            return Duration::ZERO;
        };
        self.meter(quota, sharers, |meter, now| {
            meter.add(bytes as f64, limit, now)
        })
    }

    /// Lets `count` use a meter, and passes on the wait that it returns.
    pub fn meter(
        &self,
        quota: &'static str,
        sharers: Sharers,
        count: impl FnOnce(&mut Meter, Instant) -> Duration,
    ) -> Duration {
        let now = Instant::now();
        let wait = count(self.0.lock().get_or_create((quota, sharers), now), now);
        if !wait.is_zero() {
            metrics::quota_exceeded(quota);
        }
        wait
    }
}

/// The byte quotas of a protocol without client IDs.
///
/// Each protocol has meters of its own. Otherwise a job's S3 checkpoint would throttle its producers, and a throttled
/// producer would delay the ZooKeeper pings that keep its locks.
pub struct ProtocolQuotas {
    client_id: &'static str,
    metadata: View,
    throttles: QuotaMeters,
}

impl ProtocolQuotas {
    /// Quotas treat all clients of the protocol as having this `client_id`.
    pub fn new(client_id: &'static str, metadata: View) -> Self {
        Self {
            client_id,
            metadata,
            throttles: QuotaMeters::default(),
        }
    }

    /// Counts a user's bytes against the named quota. Returns how long the client has to wait.
    pub fn charge(&self, user: &Principal, quota: &'static str, bytes: usize) -> Duration {
        // A clone, because a borrow would block metadata updates.
        let metadata = self.metadata.borrow().clone();
        self.throttles
            .charge(&metadata.quotas, (user, self.client_id), quota, bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use logd_base::access::{Entity, PRODUCED, QuotaChange, Who};

    #[test]
    fn changing_client_ids_do_not_exceed_the_meter_limit() {
        let each_client = QuotaChange {
            entity: Entity {
                client: Some(Who::Any),
                ..Entity::default()
            },
            key: PRODUCED.into(),
            limit: Some(1.0),
        };
        let quotas = Quotas::from(vec![each_client]);
        let (mut meters, begun) = (Meters::default(), Instant::now());
        let mut count = |name: usize, now| {
            let (_, sharers) = quotas
                .limit(&Principal::user("ann"), &name.to_string(), PRODUCED)
                .unwrap();
            meters
                .get_or_create((PRODUCED, sharers), now)
                .add(1.0, 100.0, now);
            meters.all.len()
        };
        for name in 0..METERS_MAX + 100 {
            count(name, begun);
        }
        assert_eq!(count(0, begun), METERS_MAX + 1, "the new ones share one");
        assert_eq!(count(7, begun + Duration::from_secs(60)), METERS_MAX + 1);
        assert_eq!(count(METERS_MAX, begun + Duration::from_secs(60)), 2);
    }
}
