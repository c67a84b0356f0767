//! Handles partitions without a leader. A read that has an end skips them, reads all others, and
//! reports them afterwards.

use logctl_common::failure::{Exit, Failure};
use logctl_common::lookup;
use logctl_common::output::count;
use logd_client_core::{Admin, Client};

use super::source::{self, TopicPartition};

/// The maximum number of partitions named in an error.
const NAMED_MAX: usize = 5;

/// Removes and returns the partitions without a leader, after the client has waited for leaders up
/// to its usual timeout.
///
/// # Errors
/// If nothing is left that could be read.
pub async fn take_leaderless(
    client: &Client,
    partitions: &mut Vec<TopicPartition>,
) -> Result<Vec<TopicPartition>, Failure> {
    let Err(error) = source::bounds(client, partitions).await else {
        return Ok(Vec::new());
    };
    let leaderless = leaderless(&client.admin(), partitions).await?;
    partitions.retain(|key| !leaderless.contains(key));
    match partitions.is_empty() {
        true => Err(error.into()),
        false => Ok(leaderless),
    }
}

async fn leaderless(
    admin: &Admin,
    partitions: &[TopicPartition],
) -> Result<Vec<TopicPartition>, Failure> {
    let mut names: Vec<&str> = partitions.iter().map(|(topic, _)| topic.as_str()).collect();
    names.dedup();
    let mut found = Vec::new();
    for name in names {
        let topic = lookup::topic(admin, name).await?;
        let topic_partitions = topic.partitions.into_iter();
        let without = topic_partitions.filter(|partition| partition.leader.is_none());
        found.extend(without.map(|partition| (name.to_owned(), partition.index)));
    }
    found.retain(|key| partitions.contains(key));
    Ok(found)
}

/// The command's final result: a failure if any partitions were skipped.
pub fn fail_if_skipped(leaderless: &[TopicPartition]) -> Result<(), Failure> {
    if leaderless.is_empty() {
        return Ok(());
    }
    let all = count(leaderless.len() as u64, "partition");
    let message = format!(
        "{all} without a leader not read: {}",
        abridged_names(leaderless)
    );
    Err(Failure::new(Exit::Failed, message).hint("run `logctl cluster health` to find the cause"))
}

/// Formats the first few partitions, and the number of the others.
pub fn abridged_names(partitions: &[TopicPartition]) -> String {
    let named = partitions.iter().take(NAMED_MAX);
    let named: Vec<String> = named.map(|(topic, p)| format!("{topic}/{p}")).collect();
    match partitions.len().saturating_sub(NAMED_MAX) {
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    }
}
