//! Kafka's throttle for replicas that are being filled, which its tools set with a move and take back when that is over.
//!
//! Promise: a broker sends such replicas no more than its own rate, and no more than the lowest
//! rate at which any other broker may be sent data.
//! Not here: the broker's own setting for the same (`rpc.learner_bytes_per_second`), which holds
//! too, and the code that enforces the rate (`raft::Throttle`).

use super::overrides::ConfigOverrides;

/// What a broker sends.
const SENT: &str = "leader.replication.throttled.rate";
/// What a broker is sent.
const TAKEN: &str = "follower.replication.throttled.rate";

/// The settings, with what they mean.
pub const THROTTLES: [(&str, &str); 2] = [
    (
        TAKEN,
        "The most bytes per second that each of the other brokers sends to replicas that are being filled.",
    ),
    (
        SENT,
        "The most bytes per second that the broker sends to replicas that are being filled, as logd.rpc.learner_bytes_per_second.",
    ),
];

/// The value if nobody sets one.
pub const UNLIMITED: &str = "9223372036854775807";

pub fn is_throttle(name: &str) -> bool {
    THROTTLES.iter().any(|(known, _)| *known == name)
}

/// A rate in the form in which it is kept.
///
/// # Errors
/// If it is not valid: what it must be.
pub fn checked(rate: &str) -> Result<String, String> {
    let rate = rate.trim().parse::<i64>().ok().filter(|rate| *rate >= 0);
    let rate = rate.ok_or_else(|| format!("it must be a whole number from 0 to {UNLIMITED}"))?;
    Ok(rate.to_string())
}

/// How much a broker may send whose own setting is `own`. 0 means no limit, in the setting and in
/// the result.
pub fn limit(own: u64, overrides: &ConfigOverrides, node: Option<i32>) -> u64 {
    let rate = |rate: &String| rate.parse::<u64>().ok();
    let me = node.and_then(|me| overrides.each.get(&me));
    let sent = me.and_then(|set| set.get(SENT));
    let sent = sent.or_else(|| overrides.all.get(SENT)).and_then(rate);
    let others = overrides.each.iter().filter(|(id, _)| Some(**id) != node);
    let others = others.filter_map(|(_, set)| set.get(TAKEN));
    let taken = others.chain(overrides.all.get(TAKEN)).filter_map(rate);
    // A rate of 0 would mean no limit.
    let least = taken.chain(sent).min().map(|rate| rate.max(1));
    match least {
        Some(rate) if own == 0 || rate < own => rate,
        _ => own,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    fn overrides(each: &[(i32, &str, &str)], all: &[(&str, &str)]) -> ConfigOverrides {
        let mut overrides = ConfigOverrides::default();
        for (node, name, rate) in each {
            let mut set = overrides.of(Some(*node));
            set.insert((*name).to_owned(), (*rate).to_owned());
            overrides.set(Some(*node), set);
        }
        let all = all.iter();
        let all: BTreeMap<_, _> = all
            .map(|(k, v)| ((*k).to_owned(), (*v).to_owned()))
            .collect();
        overrides.set(None, all);
        overrides
    }

    #[test]
    fn a_broker_keeps_to_its_rate_and_to_what_others_are_to_be_sent() {
        let nobody = overrides(&[], &[]);
        assert_eq!(limit(0, &nobody, Some(1)), 0);
        assert_eq!(limit(70, &nobody, Some(1)), 70);
        let one = overrides(&[(1, SENT, "50"), (2, TAKEN, "60"), (1, TAKEN, "5")], &[]);
        assert_eq!(limit(0, &one, Some(1)), 50);
        assert_eq!(limit(20, &one, Some(1)), 20, "its own setting holds too");
        assert_eq!(limit(0, &one, Some(3)), 5, "what the first is to be sent");
        let all = overrides(&[(1, SENT, "50")], &[(SENT, "7")]);
        assert_eq!((limit(0, &all, Some(1)), limit(0, &all, Some(2))), (50, 7));
    }

    #[test]
    fn a_rate_of_nothing_is_not_taken_for_no_limit() {
        assert_eq!(limit(0, &overrides(&[], &[(SENT, "0")]), Some(1)), 1);
    }

    #[test]
    fn rates_are_those_that_kafka_takes() {
        assert_eq!(checked(" +0500 "), Ok("500".to_owned()));
        assert!(checked(UNLIMITED).is_ok() && checked("-1").is_err() && checked("").is_err());
    }
}
