//! How many bytes per second somebody may produce and consume, and how long they wait if it was more.
//!
//! Promise: limits are chosen, and throttles computed, as Kafka does. Each broker counts for itself, as there.
//! Invariant: [`Quotas`] is a format, as [`super::Acl`] is one.

use super::principal::Principal;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// A quota's key, as Kafka calls it.
pub const PRODUCED: &str = "producer_byte_rate";
pub const CONSUMED: &str = "consumer_byte_rate";

/// Everybody without a quota of their own, or one of a name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Who {
    Any,
    Named(String),
}

impl Who {
    fn named(name: &str) -> Self {
        Self::Named(name.to_owned())
    }
}

/// Whose quota it is: a user's, a client id's, or that of a user with a client id.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Entity {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<Who>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client: Option<Who>,
}

/// A change of one quota.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaChange {
    pub entity: Entity,
    pub key: String,
    /// Absent: there is no such quota any more.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes_per_second: Option<u64>,
}

/// Who shares a limit: the names that a quota distinguishes. The default is nobody's.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Sharers {
    user: Option<String>,
    client: Option<String>,
}

/// All quotas.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<QuotaChange>", into = "Vec<QuotaChange>")]
pub struct Quotas(BTreeMap<Entity, BTreeMap<String, u64>>);

impl From<Vec<QuotaChange>> for Quotas {
    fn from(all: Vec<QuotaChange>) -> Self {
        let mut quotas = Self::default();
        for one in all {
            quotas.change(one);
        }
        quotas
    }
}

impl From<Quotas> for Vec<QuotaChange> {
    fn from(quotas: Quotas) -> Self {
        let each = quotas.0.into_iter().flat_map(|(entity, values)| {
            values.into_iter().map(move |(key, value)| QuotaChange {
                entity: entity.clone(),
                key,
                bytes_per_second: Some(value),
            })
        });
        each.collect()
    }
}

impl Quotas {
    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn has(&self, entity: &Entity) -> bool {
        self.0.contains_key(entity)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&Entity, &BTreeMap<String, u64>)> {
        self.0.iter()
    }

    pub fn change(&mut self, change: QuotaChange) {
        let values = self.0.entry(change.entity.clone()).or_default();
        match change.bytes_per_second {
            Some(value) => drop(values.insert(change.key, value)),
            None => drop(values.remove(&change.key)),
        }
        if values.is_empty() {
            self.0.remove(&change.entity);
        }
    }

    /// The most specific quota that somebody has, and whom they share it with.
    pub fn limit(&self, user: &Principal, client: &str, key: &str) -> Option<(u64, Sharers)> {
        if self.0.is_empty() {
            return None;
        }
        let found = user
            .names()
            .filter_map(|name| self.ranked_limit(name, client, key));
        let (_, limit, sharers) = found.min_by_key(|(rank, ..)| *rank)?;
        Some((limit, sharers))
    }

    /// The quota for one spelling of a user's name, preceded by its rank; 0 is the most specific.
    fn ranked_limit(&self, user: &str, client: &str, key: &str) -> Option<(usize, u64, Sharers)> {
        let (user, client) = (Who::named(user), Who::named(client));
        let levels = [
            (Some(&user), Some(&client)),
            (Some(&user), Some(&Who::Any)),
            (Some(&user), None),
            (Some(&Who::Any), Some(&client)),
            (Some(&Who::Any), Some(&Who::Any)),
            (Some(&Who::Any), None),
            (None, Some(&client)),
            (None, Some(&Who::Any)),
        ];
        levels.into_iter().enumerate().find_map(|(rank, level)| {
            let entity = Entity {
                user: level.0.cloned(),
                client: level.1.cloned(),
            };
            let limit = *self.0.get(&entity)?.get(key)?;
            // A quota for any user is one for each of them.
            let own = |level: Option<&Who>, who: &Who| match (level, who) {
                (Some(_), Who::Named(name)) => Some(name.clone()),
                _ => None,
            };
            let sharers = Sharers {
                user: own(level.0, &user),
                client: own(level.1, &client),
            };
            Some((rank, limit, sharers))
        })
    }
}

/// Whoever was quiet may send so many seconds' worth at once, as in Kafka: a burst is no offence.
const FREE_SECONDS: f64 = 10.0;

/// The longest wait: some clients do not wait by themselves, and give their requests up after a while. What would take
/// longer is forgotten, as Kafka forgets what is older than its samples.
const WAIT_SECONDS_MAX: f64 = 30.0;

/// What somebody has used of a quota, in seconds: so long it takes at the limit.
#[derive(Debug, Default)]
pub struct Meter {
    used: f64,
    since: Option<Instant>,
    /// The limit at which it was used.
    bytes_per_second: u64,
}

impl Meter {
    /// Whether nothing is remembered.
    pub fn is_idle(&self, now: Instant) -> bool {
        self.used_now(now) <= 0.0
    }

    fn used_now(&self, now: Instant) -> f64 {
        let elapsed = self.since.map(|s| now.saturating_duration_since(s));
        remembered(self.used) - elapsed.unwrap_or_default().as_secs_f64()
    }

    /// Counts bytes; returns how long to wait.
    pub fn add(&mut self, bytes: usize, bytes_per_second: u64, now: Instant) -> Duration {
        // The same bytes at another limit.
        let limits = [self.bytes_per_second, bytes_per_second].map(|limit| limit.max(1) as f64);
        let before = self.used_now(now).max(0.0) * limits[0] / limits[1];
        self.used = remembered(before) + seconds(bytes, bytes_per_second);
        (self.since, self.bytes_per_second) = (Some(now), bytes_per_second);
        let wait = self.used - FREE_SECONDS;
        Duration::from_secs_f64(wait.clamp(0.0, WAIT_SECONDS_MAX))
    }

    /// Takes back what was not sent after all.
    pub fn take_back(&mut self, bytes: usize, bytes_per_second: u64) {
        self.used -= seconds(bytes, bytes_per_second);
    }
}

fn remembered(used: f64) -> f64 {
    used.min(FREE_SECONDS + WAIT_SECONDS_MAX)
}

fn seconds(bytes: usize, bytes_per_second: u64) -> f64 {
    bytes as f64 / bytes_per_second.max(1) as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    fn quota(user: Option<&str>, client: Option<&str>, value: u64) -> QuotaChange {
        let who = |name: &str| match name {
            "*" => Who::Any,
            name => Who::named(name),
        };
        QuotaChange {
            entity: Entity {
                user: user.map(who),
                client: client.map(who),
            },
            key: PRODUCED.into(),
            bytes_per_second: Some(value),
        }
    }

    #[test]
    fn the_most_specific_quota_counts_and_says_who_shares_it() {
        let all = [
            quota(Some("ann"), Some("shop"), 1),
            quota(Some("ann"), Some("*"), 2),
            quota(Some("bob"), None, 3),
            quota(Some("*"), Some("shop"), 4),
            quota(Some("*"), None, 6),
            quota(None, Some("*"), 8),
        ];
        let quotas = Quotas::from(all.to_vec());
        let limit = |user, client| {
            quotas
                .limit(&Principal::user(user), client, PRODUCED)
                .unwrap()
                .0
        };
        assert_eq!([limit("ann", "shop"), limit("ann", "x")], [1, 2]);
        assert_eq!(
            [limit("bob", "x"), limit("eve", "shop"), limit("eve", "x")],
            [3, 4, 6]
        );
        let sharers = |user, client| {
            quotas
                .limit(&Principal::user(user), client, PRODUCED)
                .unwrap()
                .1
        };
        assert_eq!(
            sharers("bob", "x"),
            sharers("bob", "y"),
            "one bucket for a user"
        );
        assert_ne!(
            sharers("eve", "x"),
            sharers("joe", "x"),
            "one each for any user"
        );
        assert_eq!(
            quotas.limit(&Principal::user("ann"), "shop", CONSUMED),
            None
        );
        let text = serde_json::to_string(&quotas).unwrap();
        assert_eq!(serde_json::from_str::<Quotas>(&text).unwrap(), quotas);
    }

    #[test]
    fn a_quota_that_is_taken_back_is_gone() {
        let mut quotas = Quotas::default();
        quotas.change(quota(None, Some("shop"), 1));
        quotas.change(QuotaChange {
            bytes_per_second: None,
            ..quota(None, Some("shop"), 1)
        });
        assert!(quotas.is_empty());
    }

    #[test]
    fn twenty_seconds_worth_at_once_are_waited_for_ten_seconds() {
        let (mut meter, now) = (Meter::default(), Instant::now());
        assert!(meter.is_idle(now));
        assert_eq!(meter.add(20_000, 1_000, now), Duration::from_secs(10));
        meter.take_back(10_000, 1_000);
        assert_eq!(meter.add(0, 1_000, now), Duration::ZERO);
        assert!(!meter.is_idle(now + Duration::from_secs(9)));
        assert!(meter.is_idle(now + Duration::from_secs(10)));
    }

    #[test]
    fn however_much_was_sent_is_forgotten_soon() {
        let (mut meter, mut now) = (Meter::default(), Instant::now());
        for _ in 0..100 {
            let wait = meter.add(1_000_000, 10_000, now);
            assert_eq!(wait, Duration::from_secs(30));
            now += wait;
        }
        assert_eq!(meter.add(0, 10_000, now), Duration::ZERO);
        assert!(meter.is_idle(now + Duration::from_secs(10)));
    }

    #[test]
    fn what_was_sent_counts_for_less_at_a_higher_limit() {
        let (mut meter, now) = (Meter::default(), Instant::now());
        assert_eq!(meter.add(30_000, 1_000, now), Duration::from_secs(20));
        assert_eq!(meter.add(0, 2_000, now), Duration::from_secs(5));
        assert_eq!(meter.add(0, 1_000_000, now), Duration::ZERO);
        assert_eq!(meter.add(0, 1, now), Duration::from_secs(30));
    }

    #[test]
    fn who_keeps_to_the_limit_never_waits() {
        let (mut meter, begun) = (Meter::default(), Instant::now());
        for step in 0..600 {
            let now = begun + Duration::from_millis(step * 100);
            assert_eq!(meter.add(100_000, 1_000_000, now), Duration::ZERO, "{step}");
        }
    }

    #[test]
    fn who_sends_all_the_time_is_held_to_the_limit_in_every_minute() {
        for bytes in [50_000, 1_000_000, 8_000_000] {
            let (mut meter, begun, mut sent) = (Meter::default(), Instant::now(), 0);
            let mut now = begun;
            while now < begun + Duration::from_secs(80) {
                if now >= begun + Duration::from_secs(20) {
                    sent += bytes;
                }
                now += meter.add(bytes, 10_000_000, now) + Duration::from_millis(3);
            }
            assert!(
                (590_000_000..=610_000_000).contains(&sent),
                "{sent} by {bytes}"
            );
        }
    }

    #[test]
    fn the_most_specific_quota_under_either_spelling_applies() {
        let (mut quotas, user) = (Quotas::default(), Principal::user("new").with_alias("old"));
        let ascending = [
            ("*", None),
            ("old", None),
            ("new", None),
            ("old", Some("shop")),
        ];
        for ((name, client), value) in ascending.into_iter().zip(1..) {
            quotas.change(quota(Some(name), client, value));
            assert_eq!(quotas.limit(&user, "shop", PRODUCED).unwrap().0, value);
        }
    }
}
