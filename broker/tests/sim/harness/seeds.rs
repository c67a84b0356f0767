//! Chooses how many seeds a scenario runs: as few as it takes to see every event that it is meant to test.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};

const SEEDS_MAX: u64 = 80;

/// How often each event happened in one run, including those that did not.
pub type EventCounts = Vec<(&'static str, u64)>;

/// Runs the first `seeds_min` seeds, or those that the environment names, and then further ones until every event has
/// happened. The replay of one seed needs no event.
pub fn run_until_covered(
    seeds_min: u64,
    run: &(dyn Fn(u64) -> Result<EventCounts, String> + Sync),
) {
    let run = |seed| {
        catch_unwind(AssertUnwindSafe(|| run(seed)))
            .unwrap_or_else(|_| Err("it panicked".into()))
            .inspect_err(|why| {
                // A long run shows its failures as they occur.
                eprintln!(
                    "seed {seed} fails: {}",
                    why.lines().next().unwrap_or_default()
                );
            })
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

fn number(name: &str) -> Option<u64> {
    let value = std::env::var(name).ok()?;
    Some(value.parse().expect("a number"))
}

/// The seeds that the environment asks for, or the first `default`.
pub fn seeds(default: u64) -> std::ops::Range<u64> {
    let first = number("LOGD_SIM_SEED");
    let count = number("LOGD_SIM_SEEDS").unwrap_or(if first.is_some() { 1 } else { default });
    first.unwrap_or(1)..first.unwrap_or(1) + count
}

/// Runs seeds on a few threads; what came of them, in order.
pub fn each_seed<T: Send>(
    seeds: std::ops::Range<u64>,
    run: impl Fn(u64) -> T + Sync,
) -> Vec<(u64, T)> {
    let next = AtomicU64::new(seeds.start);
    let threads = std::thread::available_parallelism().map_or(1, |n| n.get());
    let mut all: Vec<(u64, T)> = std::thread::scope(|scope| {
        let work = || {
            let mut mine = Vec::new();
            loop {
                let seed = next.fetch_add(1, Ordering::Relaxed);
                if seed >= seeds.end {
                    return mine;
                }
                mine.push((seed, run(seed)));
                if seed.is_multiple_of(50) {
                    eprintln!("at seed {seed}");
                }
            }
        };
        let workers: Vec<_> = (0..threads).map(|_| scope.spawn(work)).collect();
        workers
            .into_iter()
            .flat_map(|w| w.join().expect("a worker"))
            .collect()
    });
    all.sort_by_key(|(seed, _)| *seed);
    all
}

/// `trace_of` runs a seed, and returns its detailed trace.
pub fn assert_reproducible(seed: u64, trace_of: &dyn Fn(u64) -> String) {
    let (once, again) = (trace_of(seed), trace_of(seed));
    let difference = once.lines().zip(again.lines()).find(|(a, b)| a != b);
    assert!(once == again, "seed {seed} diverges at {difference:?}");
}
