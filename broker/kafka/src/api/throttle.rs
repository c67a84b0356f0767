//! Enforces the quotas on bytes, partition mutations and connections.
//!
//! A throttled client gets an immediate response with the throttle time, and its connection is
//! muted for that time (KIP-219). Produced records are stored anyway, while fetched records are
//! withheld until a later response. [`super::request_time`] has the quota on request time.

use super::{RequestContext, Services};
use logd_base::access::{
    Allowance, CONNECTION_RATE, CONSUMED, MUTATION_RATE, Meter, PRODUCED, Principal, Sharers,
};
use logd_network::QuotaMeters;
use logd_proto::api::served::ApiKey;
use parking_lot::Mutex;
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// One fetch may return this many seconds of the client's quota, unless its first batch is larger.
const BURST_SECONDS: f64 = 10.0;

/// Whether this version of a request is refused with THROTTLING_QUOTA_EXCEEDED when its client has used up its
/// `controller_mutation_rate` (KIP-599). Older versions are served, and their connection is muted afterwards.
pub(super) fn refuses_mutations(api: ApiKey, version: i16) -> bool {
    match api {
        ApiKey::CreateTopics => version >= 6,
        ApiKey::DeleteTopics => version >= 5,
        ApiKey::CreatePartitions => version >= 3,
        // The client is told that the topic has no leader yet, and asks again.
        ApiKey::Metadata => true,
        _ => false,
    }
}

/// One request's use of its client's `controller_mutation_rate`.
pub(super) struct MutationQuota<'a> {
    throttles: &'a QuotaMeters,
    limit: Option<(f64, Sharers)>,
    refuses: bool,
    throttled_until: Mutex<Option<Instant>>,
}

impl MutationQuota<'_> {
    /// Charges partitions that are about to be created or deleted; false if they must not be. A client that is not in
    /// debt is admitted with any number, so that a large topic is slow and not impossible.
    pub fn admit(&self, partitions: i32) -> bool {
        let Some((limit, sharers)) = self.limit.clone() else {
            return true;
        };
        let wait = self.throttles.meter(MUTATION_RATE, sharers, |meter, now| {
            let mut add = |amount| meter.add_within(Allowance::MUTATIONS, amount, limit, now);
            if !self.refuses {
                return add(partitions.into());
            }
            let debt = add(0.0);
            if debt.is_zero() {
                add(partitions.into());
            }
            debt
        });
        if !wait.is_zero() {
            *self.throttled_until.lock() = Some(Instant::now() + wait);
        }
        wait.is_zero() || !self.refuses
    }

    /// What is left of the wait when the response is ready.
    pub fn throttle_time_ms(&self) -> i32 {
        let until = *self.throttled_until.lock();
        until.map_or(0, |at| {
            to_throttle_ms(at.saturating_duration_since(Instant::now()))
        })
    }
}

pub(super) fn quota_identity(context: &RequestContext) -> (&Principal, &str) {
    let client = context.client_id.as_deref().unwrap_or_default();
    (&context.principal, client)
}

impl Services {
    pub(super) fn has_produce_quota(&self, context: &RequestContext) -> bool {
        let (user, client) = quota_identity(context);
        self.cluster
            .view()
            .quotas
            .limit(user, client, PRODUCED)
            .is_some()
    }

    /// Charges a Produce request to the client's quota, and returns the throttle time.
    pub(super) fn charge_produce(&self, context: &RequestContext) -> Duration {
        let quotas = &self.cluster.view().quotas;
        self.throttles.charge(
            quotas,
            quota_identity(context),
            PRODUCED,
            context.request_bytes,
        )
    }

    /// The most bytes that one fetch of this client may return.
    pub(super) fn fetch_bytes_max(&self, context: &RequestContext) -> usize {
        let view = self.cluster.view();
        let (user, client) = quota_identity(context);
        let limit = view.quotas.limit(user, client, CONSUMED);
        limit.map_or(usize::MAX, |(limit, _)| burst_bytes(limit))
    }

    /// Charges a Fetch response to the client's quota. If it exceeds the quota, charges nothing and
    /// returns the throttle time.
    pub(super) fn charge_fetch(&self, context: &RequestContext, bytes: usize) -> Duration {
        let view = self.cluster.view();
        let (user, client) = quota_identity(context);
        let Some((limit, sharers)) = view.quotas.limit(user, client, CONSUMED) else {
            return Duration::ZERO;
        };
        self.throttles.meter(CONSUMED, sharers, |meter, now| {
            try_charge_bytes(meter, bytes, limit, now)
        })
    }

    pub(super) fn mutation_quota(&self, context: &RequestContext) -> MutationQuota<'_> {
        let (user, client) = quota_identity(context);
        MutationQuota {
            throttles: &self.throttles,
            limit: self
                .cluster
                .view()
                .quotas
                .limit(user, client, MUTATION_RATE),
            refuses: refuses_mutations(context.api, context.version),
            throttled_until: Mutex::default(),
        }
    }

    /// Charges a connection to its address's quota. If it exceeds the quota, charges nothing and
    /// returns the wait.
    pub(super) fn charge_connection(&self, ip: IpAddr) -> Duration {
        let Some((limit, sharers)) = self.cluster.view().quotas.connection_rate(ip) else {
            return Duration::ZERO;
        };
        self.throttles
            .meter(CONNECTION_RATE, sharers, |meter, now| {
                add_if_free(meter, 1.0, limit, now)
            })
    }
}

/// The most bytes that one fetch may return.
fn burst_bytes(limit: f64) -> usize {
    (limit * BURST_SECONDS) as usize
}

/// Charges the bytes if the quota permits them now. Otherwise returns the wait.
fn try_charge_bytes(meter: &mut Meter, bytes: usize, limit: f64, now: Instant) -> Duration {
    if bytes > burst_bytes(limit) {
        // A single batch of this size would never fit the quota. Send it once the client has no
        // debt, and throttle afterwards.
        let wait = meter.add(0.0, limit, now);
        if wait.is_zero() {
            meter.add(bytes as f64, limit, now);
        }
        return wait;
    }
    add_if_free(meter, bytes as f64, limit, now)
}

/// Counts an amount only if it needs no wait; returns the wait.
fn add_if_free(meter: &mut Meter, amount: f64, limit: f64, now: Instant) -> Duration {
    let wait = meter.add(amount, limit, now);
    if !wait.is_zero() {
        meter.take_back(amount);
    }
    wait
}

/// Converts a wait to a response's `throttle_time_ms`.
pub(super) fn to_throttle_ms(wait: Duration) -> i32 {
    i32::try_from(wait.as_millis()).unwrap_or(i32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_larger_than_the_burst_is_delayed_but_not_stuck() {
        const LIMIT: f64 = 1_000.0;
        let (mut meter, started) = (Meter::default(), Instant::now());
        let (mut now, mut sent) = (started, 0);
        while sent < 10 {
            match try_charge_bytes(&mut meter, 15_000, LIMIT, now) {
                Duration::ZERO => sent += 1,
                wait => now += wait,
            }
            assert!(
                now - started < Duration::from_secs(1_000),
                "stuck at {sent}"
            );
        }
        assert_eq!(now - started, Duration::from_secs(9 * 15 - 10));
        assert_eq!(
            try_charge_bytes(&mut meter, 1_000, LIMIT, now),
            Duration::from_secs(16)
        );
    }
}
