//! Holds clients to their quotas.
//!
//! Promise: a client is answered at once and told how long to wait, and for that time nothing is read from its connection
//! (KIP-219). What it sent is stored; what it asked for comes with a later answer.
//! Invariant: the number of meters is bounded. Each broker counts for itself, as in Kafka.

use super::{Context, Services};
use crate::access::{CONSUMED, Meter, PRODUCED, Principal, Quotas, Sharers};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// Beyond it, those that were quiet for a while make room.
const METERS_MAX: usize = 100_000;

/// Looking for quiet ones takes a while, so it is not done more often.
const SWEEP_EVERY: Duration = Duration::from_secs(1);

/// How many seconds' worth one fetch may bring, unless its first batch is larger.
const SECONDS_AT_ONCE: u64 = 10;

#[derive(Debug, Default)]
pub struct Throttles(Mutex<Meters>);

#[derive(Debug, Default)]
struct Meters {
    all: HashMap<(&'static str, Sharers), Meter>,
    swept: Option<Instant>,
}

impl Meters {
    /// A client can call itself something else each time. If there are too many names, the new ones share a meter.
    fn of(&mut self, whose: (&'static str, Sharers), now: Instant) -> &mut Meter {
        if self.all.len() < METERS_MAX || self.all.contains_key(&whose) {
            return self.all.entry(whose).or_default();
        }
        let is_due = |swept: Instant| now.saturating_duration_since(swept) >= SWEEP_EVERY;
        if self.swept.is_none_or(is_due) {
            self.swept = Some(now);
            self.all.retain(|_, meter| !meter.is_idle(now));
        }
        let whose = match self.all.len() < METERS_MAX {
            true => whose,
            false => (whose.0, Sharers::default()),
        };
        self.all.entry(whose).or_default()
    }
}

impl Throttles {
    /// Counts bytes against one of a client's quotas. Returns how long the client has to wait.
    pub(crate) fn charge(
        &self,
        quotas: &Quotas,
        (user, client): (&Principal, &str),
        quota: &'static str,
        bytes: usize,
    ) -> Duration {
        let Some((limit, sharers)) = quotas.limit(user, client, quota) else {
            return Duration::ZERO;
        };
        let now = Instant::now();
        self.0
            .lock()
            .of((quota, sharers), now)
            .add(bytes, limit, now)
    }
}

fn names(context: &Context) -> (&Principal, &str) {
    let client = context.client_id.as_deref().unwrap_or_default();
    (&context.principal, client)
}

impl Services {
    pub(super) fn has_produce_quota(&self, context: &Context) -> bool {
        let (user, client) = names(context);
        self.cluster
            .view()
            .quotas
            .limit(user, client, PRODUCED)
            .is_some()
    }

    /// Counts what a client has produced. Returns how long it has to wait.
    pub(super) fn produced(&self, context: &Context) -> Duration {
        let quotas = &self.cluster.view().quotas;
        self.throttles
            .charge(quotas, names(context), PRODUCED, context.request_bytes)
    }

    /// How much a fetch of this client may bring.
    pub(super) fn fetch_bytes_max(&self, context: &Context) -> usize {
        let view = self.cluster.view();
        let (user, client) = names(context);
        let limit = view.quotas.limit(user, client, CONSUMED);
        limit.map_or(usize::MAX, |(limit, _)| at_once(limit))
    }

    /// Counts what a client is about to be sent. If that would be too much, it is not counted, and the client has to wait.
    pub(super) fn fetched(&self, context: &Context, bytes: usize) -> Duration {
        let view = self.cluster.view();
        let (user, client) = names(context);
        let Some((limit, sharers)) = view.quotas.limit(user, client, CONSUMED) else {
            return Duration::ZERO;
        };
        let now = Instant::now();
        let mut meters = self.throttles.0.lock();
        send(meters.of((CONSUMED, sharers), now), bytes, limit, now)
    }
}

/// The most bytes that one fetch may bring.
fn at_once(limit: u64) -> usize {
    usize::try_from(limit.saturating_mul(SECONDS_AT_ONCE)).unwrap_or(usize::MAX)
}

/// Counts bytes unless it is too early for them; then says how long to wait.
fn send(meter: &mut Meter, bytes: usize, limit: u64, now: Instant) -> Duration {
    if bytes > at_once(limit) {
        // A single batch, for which it would always be too early: it is sent as soon as no wait is left, and waited for
        // afterwards.
        let wait = meter.add(0, limit, now);
        if wait.is_zero() {
            meter.add(bytes, limit, now);
        }
        return wait;
    }
    let wait = meter.add(bytes, limit, now);
    if !wait.is_zero() {
        meter.take_back(bytes, limit);
    }
    wait
}

/// A wait as answers have it.
pub(super) fn told(wait: Duration) -> i32 {
    i32::try_from(wait.as_millis()).unwrap_or(i32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::{Entity, QuotaChange, Who};

    #[test]
    fn a_batch_of_more_than_ever_goes_at_once_is_slow_and_not_stuck() {
        const LIMIT: u64 = 1_000;
        let (mut meter, begun) = (Meter::default(), Instant::now());
        let (mut now, mut sent) = (begun, 0);
        while sent < 10 {
            match send(&mut meter, 15_000, LIMIT, now) {
                Duration::ZERO => sent += 1,
                wait => now += wait,
            }
            assert!(now - begun < Duration::from_secs(1_000), "stuck at {sent}");
        }
        assert_eq!(now - begun, Duration::from_secs(9 * 15 - 10));
        assert_eq!(send(&mut meter, 1_000, LIMIT, now), Duration::from_secs(16));
    }

    #[test]
    fn whoever_changes_names_all_the_time_gets_no_more_meters() {
        let each_client = QuotaChange {
            entity: Entity {
                user: None,
                client: Some(Who::Any),
            },
            key: PRODUCED.into(),
            bytes_per_second: Some(1),
        };
        let quotas = Quotas::from(vec![each_client]);
        let (mut meters, begun) = (Meters::default(), Instant::now());
        let mut count = |name: usize, now| {
            let (_, sharers) = quotas
                .limit(&Principal::user("ann"), &name.to_string(), PRODUCED)
                .unwrap();
            meters.of((PRODUCED, sharers), now).add(1, 100, now);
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
