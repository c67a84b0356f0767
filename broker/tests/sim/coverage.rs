//! Chooses how many seeds a scenario runs: as few as it takes to see every event that it is meant to test.

use crate::{each_seed, number, seeds};
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};

const SEEDS_MAX: u64 = 30;

/// How often each event happened in one run, including those that did not.
pub type EventCounts = Vec<(&'static str, u64)>;

/// Runs the first `seeds_min` seeds, or those that the environment names, and then further ones until every event has
/// happened. The replay of one seed needs no event.
pub fn run_until_covered(
    seeds_min: u64,
    run: &(dyn Fn(u64) -> Result<EventCounts, String> + Sync),
) {
    let run = |seed| {
        catch_unwind(AssertUnwindSafe(|| run(seed))).unwrap_or_else(|_| Err("it panicked".into()))
    };
    let (mut next, mut total) = (seeds(seeds_min), BTreeMap::<&str, u64>::new());
    loop {
        let mut failures = Vec::new();
        for (seed, result) in each_seed(next.clone(), run) {
            match result {
                Ok(counts) => {
                    for (event, count) in counts {
                        *total.entry(event).or_default() += count;
                    }
                }
                Err(why) => failures.push(format!("LOGD_SIM_SEED={seed}: {why}")),
            }
        }
        assert!(failures.is_empty(), "{}", failures.join("\n"));
        println!("after seed {}: {total:?}", next.end - 1);
        if number("LOGD_SIM_SEED").is_some() || total.values().all(|count| *count > 0) {
            return;
        }
        assert!(
            next.end <= SEEDS_MAX,
            "some events never happened: {total:?}"
        );
        next = next.end..next.end + 1;
    }
}
