//! Finds where the last N records of each partition begin.

use std::collections::BTreeMap;
use std::time::Duration;

use logctl_common::failure::Failure;
use logctl_common::lookup;
use logd_client_core::{Client, raw};
use logd_client_tools::inspect::last_records;

type Offsets = BTreeMap<(String, i32), i64>;

/// Which records are read, and how long to wait for them.
#[derive(Clone, Copy, Debug)]
pub struct ReadOptions {
    /// Only the records that a `read_committed` consumer would get now.
    pub committed: bool,
    /// How long to wait for a partition that cannot be read.
    pub timeout: Duration,
}

/// Counts back from `ends`, and no further than `starts`.
pub async fn starts_of_last(
    client: &Client,
    (starts, ends): (&Offsets, &Offsets),
    count: i64,
    read_options: ReadOptions,
) -> Result<Offsets, Failure> {
    let (admin, mut ends) = (client.admin(), ends.clone());
    if read_options.committed {
        let partitions = Vec::from_iter(ends.keys().cloned());
        for stable in raw::last_stable_offsets(&admin, &partitions).await? {
            let end = ends.entry((stable.topic, stable.partition));
            end.and_modify(|end| *end = stable.offset.unwrap_or(0).min(*end));
        }
    }
    let mut by_topic: BTreeMap<&str, BTreeMap<_, _>> = BTreeMap::new();
    for (key, end) in &ends {
        let start = starts.get(key).copied().unwrap_or(0);
        let logs = by_topic.entry(&key.0).or_default();
        logs.insert(key.1, start..start.max(*end));
    }
    let mut found = Offsets::new();
    for (name, logs) in by_topic {
        let (topic, ReadOptions { committed, timeout }) =
            (lookup::topic(&admin, name).await?, read_options);
        let starts = last_records::starts(&admin, &topic, logs, count, committed, timeout).await?;
        found.extend(
            starts
                .into_iter()
                .map(|(index, at)| ((name.to_owned(), index), at)),
        );
    }
    Ok(found)
}
