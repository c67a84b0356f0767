//! Client quotas: their limits, and how long a client that exceeds one has to wait.
//!
//! Promise: limits are chosen, and throttles computed, as Kafka does. Each broker counts for itself, as there.
//! Invariant: [`Quotas`] is a format, as [`super::Acl`] is one.

use super::principal::Principal;
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::num::ParseFloatError;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A quota's key, as Kafka calls it.
pub const PRODUCED: &str = "producer_byte_rate";
pub const CONSUMED: &str = "consumer_byte_rate";
pub const REQUEST_PERCENTAGE: &str = "request_percentage";
pub const MUTATION_RATE: &str = "controller_mutation_rate";
pub const CONNECTION_RATE: &str = "connection_creation_rate";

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

    /// The one spelling under which an address has its quota.
    pub fn address(ip: IpAddr) -> Self {
        Self::Named(ip.to_canonical().to_string())
    }
}

/// Whose quota it is: a user's, a client id's, that of a user with a client id, or an address's.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Entity {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<Who>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client: Option<Who>,
    /// Written by [`Who::address`]. Excludes the other two.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ip: Option<Who>,
}

/// A change of one quota.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "StoredChange", into = "StoredChange")]
pub struct QuotaChange {
    pub entity: Entity,
    pub key: String,
    /// Positive and finite, and whole for a byte rate. `None` removes the quota.
    pub limit: Option<f64>,
}

/// A limit is never NaN.
impl Eq for QuotaChange {}

impl QuotaChange {
    pub fn is_byte_rate(&self) -> bool {
        [PRODUCED, CONSUMED].contains(&self.key.as_str())
    }
}

/// The form of a [`QuotaChange`] in the metadata log and in snapshots.
#[derive(Serialize, Deserialize)]
struct StoredChange {
    entity: Entity,
    key: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    bytes_per_second: Option<u64>,
    /// The limit of any other quota. It is text because the JSON parser may round a fraction.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    limit: Option<String>,
}

impl From<QuotaChange> for StoredChange {
    fn from(change: QuotaChange) -> Self {
        let (bytes_per_second, limit) = match change.is_byte_rate() {
            true => (change.limit.map(|limit| limit as u64), None),
            false => (None, change.limit.map(|limit| limit.to_string())),
        };
        Self {
            entity: change.entity,
            key: change.key,
            bytes_per_second,
            limit,
        }
    }
}

impl TryFrom<StoredChange> for QuotaChange {
    type Error = ParseFloatError;

    fn try_from(stored: StoredChange) -> Result<Self, ParseFloatError> {
        let limit = stored.limit.map(|text| text.parse()).transpose()?;
        Ok(Self {
            entity: stored.entity,
            key: stored.key,
            limit: limit.or(stored.bytes_per_second.map(|bytes| bytes as f64)),
        })
    }
}

/// Who shares a limit: the names that a quota distinguishes. The default is nobody's.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Sharers {
    user: Option<String>,
    client: Option<String>,
    ip: Option<IpAddr>,
}

/// All quotas. A clone shares its tables with the original.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(from = "Vec<QuotaChange>", into = "Vec<QuotaChange>")]
pub struct Quotas {
    limits: OrdMap<Arc<Entity>, Arc<BTreeMap<String, f64>>>,
    /// The entities that have a client id, which `limits` sorts by their users first.
    by_client: OrdSet<(Who, Arc<Entity>)>,
    /// How many entities have each key, so that a kind of quota that nobody has needs no search.
    in_use: BTreeMap<String, usize>,
}

/// A limit is never NaN.
impl Eq for Quotas {}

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
        let each = quotas.iter().flat_map(|(entity, values)| {
            values.iter().map(move |(key, value)| QuotaChange {
                entity: entity.clone(),
                key: key.clone(),
                limit: Some(*value),
            })
        });
        each.collect()
    }
}

impl Quotas {
    pub fn len(&self) -> usize {
        self.limits.len()
    }

    pub fn is_empty(&self) -> bool {
        self.limits.is_empty()
    }

    pub fn has(&self, entity: &Entity) -> bool {
        self.limits.contains_key(entity)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&Entity, &BTreeMap<String, f64>)> {
        let limits = self.limits.iter();
        limits.map(|(entity, values)| (&**entity, &**values))
    }

    /// The entities that have all the parts that `parts` has, in order. It reads no others.
    pub fn with_parts(&self, parts: &Entity) -> Vec<(&Entity, &BTreeMap<String, f64>)> {
        if let (None, Some(client)) = (&parts.user, &parts.client) {
            let first = (client.clone(), Arc::new(Entity::default()));
            let entries = self.by_client.range::<_, (Who, Arc<Entity>)>(first..);
            return entries
                .take_while(|entry| entry.0 == *client)
                .filter_map(|(_, entity)| Some((&**entity, &**self.limits.get(entity)?)))
                .collect();
        }
        let fits = |part: &Option<Who>, own: &Option<Who>| part.is_none() || part == own;
        let entries = self.limits.range::<_, Entity>(parts..);
        entries
            .map(|(entity, values)| (&**entity, &**values))
            .take_while(|(entity, _)| {
                fits(&parts.user, &entity.user)
                    && fits(&parts.client, &entity.client)
                    && fits(&parts.ip, &entity.ip)
            })
            .collect()
    }

    pub fn change(&mut self, QuotaChange { entity, key, limit }: QuotaChange) {
        let entity = Arc::new(entity);
        let values = Arc::make_mut(self.limits.entry(entity.clone()).or_default());
        let old = match limit {
            Some(limit) => values.insert(key.clone(), limit),
            None => values.remove(&key),
        };
        let is_unused = values.is_empty();
        if is_unused {
            self.limits.remove(&entity);
        }
        if let Some(client) = entity.client.clone() {
            let entry = (client, entity);
            if is_unused {
                self.by_client.remove(&entry);
            } else {
                self.by_client.insert(entry);
            }
        }
        let others = self.in_use.remove(&key).unwrap_or(0) - usize::from(old.is_some());
        let count = others + usize::from(limit.is_some());
        if count > 0 {
            self.in_use.insert(key, count);
        }
    }

    /// The connections per second that an address may open. The default quota is one for each address.
    pub fn connection_rate(&self, ip: IpAddr) -> Option<(f64, Sharers)> {
        if !self.in_use.contains_key(CONNECTION_RATE) {
            return None;
        }
        let limit = [Who::address(ip), Who::Any].into_iter().find_map(|who| {
            let entity = Entity {
                ip: Some(who),
                ..Entity::default()
            };
            self.limits.get(&entity)?.get(CONNECTION_RATE)
        })?;
        let sharers = Sharers {
            ip: Some(ip.to_canonical()),
            ..Sharers::default()
        };
        Some((*limit, sharers))
    }

    /// The most specific quota that somebody has, and whom they share it with.
    pub fn limit(&self, user: &Principal, client: &str, key: &str) -> Option<(f64, Sharers)> {
        if !self.in_use.contains_key(key) {
            return None;
        }
        let (user, client) = (Who::named(user.name()), Who::named(client));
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
        levels.into_iter().find_map(|level| {
            let entity = Entity {
                user: level.0.cloned(),
                client: level.1.cloned(),
                ip: None,
            };
            let limit = *self.limits.get(&entity)?.get(key)?;
            // A quota for any user is one for each of them.
            let own = |level: Option<&Who>, who: &Who| match (level, who) {
                (Some(_), Who::Named(name)) => Some(name.clone()),
                _ => None,
            };
            let sharers = Sharers {
                user: own(level.0, &user),
                client: own(level.1, &client),
                ip: None,
            };
            Some((limit, sharers))
        })
    }
}

/// How much of a limit may be used ahead of time, in seconds at the limit.
#[derive(Debug, Clone, Copy, Default)]
pub struct Allowance {
    /// What an idle client may use at once without waiting.
    burst_seconds: f64,
    /// The longest wait. Use beyond it is forgotten.
    wait_seconds_max: f64,
}

impl Allowance {
    /// For bytes, request time and connections. Kafka averages these over ten seconds and forgets what is older. Some
    /// clients do not wait by themselves, and would time out behind a longer wait.
    pub const RATE: Self = Self {
        burst_seconds: 10.0,
        wait_seconds_max: 30.0,
    };

    /// For partition mutations: Kafka's token bucket, which it forgets after an idle hour.
    pub const MUTATIONS: Self = Self {
        burst_seconds: 11.0,
        wait_seconds_max: 3_600.0,
    };

    fn remembered(self, used: f64) -> f64 {
        used.min(self.burst_seconds + self.wait_seconds_max)
    }
}

/// What somebody has used of a quota, in seconds: so long it takes at the limit.
#[derive(Debug, Default)]
pub struct Meter {
    used: f64,
    since: Option<Instant>,
    /// The limit at which it was used, per second.
    limit: f64,
    allowance: Allowance,
}

impl Meter {
    /// Whether nothing is remembered.
    pub fn is_idle(&self, now: Instant) -> bool {
        self.used_now(now) <= 0.0
    }

    fn used_now(&self, now: Instant) -> f64 {
        let elapsed = self.since.map(|s| now.saturating_duration_since(s));
        self.allowance.remembered(self.used) - elapsed.unwrap_or_default().as_secs_f64()
    }

    /// Counts an amount against a positive limit per second; returns how long to wait.
    pub fn add(&mut self, amount: f64, limit: f64, now: Instant) -> Duration {
        self.add_within(Allowance::RATE, amount, limit, now)
    }

    /// As [`Meter::add`], with another allowance than [`Allowance::RATE`].
    pub fn add_within(
        &mut self,
        allowance: Allowance,
        amount: f64,
        limit: f64,
        now: Instant,
    ) -> Duration {
        // The same amount at another limit.
        let before = self.used_now(now).max(0.0) * self.limit / limit;
        *self = Self {
            used: allowance.remembered(before) + amount / limit,
            since: Some(now),
            limit,
            allowance,
        };
        let wait = self.used - allowance.burst_seconds;
        Duration::from_secs_f64(wait.clamp(0.0, allowance.wait_seconds_max))
    }

    /// Takes back what was added and then not used after all.
    pub fn take_back(&mut self, amount: f64) {
        if self.since.is_some() {
            self.used -= amount / self.limit;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn quota(user: Option<&str>, client: Option<&str>, value: u32) -> QuotaChange {
        let who = |name: &str| match name {
            "*" => Who::Any,
            name => Who::named(name),
        };
        QuotaChange {
            entity: Entity {
                user: user.map(who),
                client: client.map(who),
                ip: None,
            },
            key: PRODUCED.into(),
            limit: Some(value.into()),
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
        assert_eq!([limit("ann", "shop"), limit("ann", "x")], [1.0, 2.0]);
        assert_eq!(
            [limit("bob", "x"), limit("eve", "shop"), limit("eve", "x")],
            [3.0, 4.0, 6.0]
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
    fn a_lookup_by_parts_finds_what_a_scan_finds() {
        let names = [None, Some("*"), Some("a"), Some("ab"), Some("b")];
        let mut all = Vec::new();
        for user in names {
            all.extend(names.map(|client| quota(user, client, 1)));
        }
        for ip in [Who::Any, Who::named("10.0.0.1")] {
            let mut change = quota(None, None, 1);
            change.entity.ip = Some(ip);
            all.push(change);
        }
        let mut quotas = Quotas::from(all[1..].to_vec());
        quotas.change(QuotaChange {
            limit: None,
            ..quota(Some("a"), Some("b"), 1)
        });
        let fits = |part: &Option<Who>, own: &Option<Who>| part.is_none() || part == own;
        for parts in all.iter().map(|change| &change.entity) {
            let scanned = quotas.iter().filter(|(entity, _)| {
                fits(&parts.user, &entity.user)
                    && fits(&parts.client, &entity.client)
                    && fits(&parts.ip, &entity.ip)
            });
            let scanned: Vec<_> = scanned.collect();
            assert_eq!(quotas.with_parts(parts), scanned, "{parts:?}");
        }
    }

    #[test]
    fn a_quota_that_is_taken_back_is_gone() {
        let mut quotas = Quotas::default();
        quotas.change(quota(None, Some("shop"), 1));
        quotas.change(QuotaChange {
            limit: None,
            ..quota(None, Some("shop"), 1)
        });
        assert_eq!(quotas, Quotas::default());
    }

    #[test]
    fn twenty_seconds_worth_at_once_are_waited_for_ten_seconds() {
        let (mut meter, now) = (Meter::default(), Instant::now());
        assert!(meter.is_idle(now));
        assert_eq!(meter.add(20_000.0, 1_000.0, now), Duration::from_secs(10));
        meter.take_back(10_000.0);
        assert_eq!(meter.add(0.0, 1_000.0, now), Duration::ZERO);
        assert!(!meter.is_idle(now + Duration::from_secs(9)));
        assert!(meter.is_idle(now + Duration::from_secs(10)));
    }

    #[test]
    fn however_much_was_sent_is_forgotten_soon() {
        let (mut meter, mut now) = (Meter::default(), Instant::now());
        for _ in 0..100 {
            let wait = meter.add(1_000_000.0, 10_000.0, now);
            assert_eq!(wait, Duration::from_secs(30));
            now += wait;
        }
        assert_eq!(meter.add(0.0, 10_000.0, now), Duration::ZERO);
        assert!(meter.is_idle(now + Duration::from_secs(10)));
    }

    #[test]
    fn what_was_sent_counts_for_less_at_a_higher_limit() {
        let (mut meter, now) = (Meter::default(), Instant::now());
        assert_eq!(meter.add(30_000.0, 1_000.0, now), Duration::from_secs(20));
        assert_eq!(meter.add(0.0, 2_000.0, now), Duration::from_secs(5));
        assert_eq!(meter.add(0.0, 1_000_000.0, now), Duration::ZERO);
        assert_eq!(meter.add(0.0, 1.0, now), Duration::from_secs(30));
    }

    #[test]
    fn who_keeps_to_the_limit_never_waits() {
        let (mut meter, begun) = (Meter::default(), Instant::now());
        for step in 0..600 {
            let now = begun + Duration::from_millis(step * 100);
            assert_eq!(
                meter.add(100_000.0, 1_000_000.0, now),
                Duration::ZERO,
                "{step}"
            );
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
                now += meter.add(f64::from(bytes), 1e7, now) + Duration::from_millis(3);
            }
            assert!(
                (590_000_000..=610_000_000).contains(&sent),
                "{sent} by {bytes}"
            );
        }
    }

    #[test]
    fn byte_rates_keep_their_stored_form_and_fractions_are_exact() {
        let fraction = QuotaChange {
            key: MUTATION_RATE.into(),
            limit: Some(0.1 + 0.2),
            ..quota(Some("ann"), None, 1)
        };
        let quotas = Quotas::from(vec![quota(Some("ann"), None, 7), fraction]);
        let text = serde_json::to_string(&quotas).unwrap();
        assert_eq!(
            text,
            r#"[{"entity":{"user":{"named":"ann"}},"key":"controller_mutation_rate","limit":"0.30000000000000004"},{"entity":{"user":{"named":"ann"}},"key":"producer_byte_rate","bytes_per_second":7}]"#
        );
        assert_eq!(serde_json::from_str::<Quotas>(&text).unwrap(), quotas);
    }

    #[test]
    fn a_debt_of_mutations_is_paid_off_in_full() {
        let (mut meter, now) = (Meter::default(), Instant::now());
        let mut add = |partitions, after| {
            let now = now + Duration::from_secs(after);
            let wait = meter.add_within(Allowance::MUTATIONS, partitions, 0.5, now);
            wait.as_secs()
        };
        assert_eq!([add(5.5, 0), add(100.0, 0)], [0, 200]);
        assert_eq!([add(0.0, 150), add(0.0, 200)], [50, 0]);
    }

    #[test]
    fn extreme_limits_give_bounded_waits() {
        let (mut meter, now) = (Meter::default(), Instant::now());
        for (limit, wait) in [(5e-324, 30), (9e15, 0), (5e-324, 30), (5e-324, 30)] {
            assert_eq!(meter.add(1.0, limit, now).as_secs(), wait);
        }
    }
}
