//! `logctl topic delete`.
//!
//! Nothing is deleted until the user has seen the topics and confirmed, or has passed `--yes`. If
//! one topic does not exist, or is internal without `--allow-internal`, nothing is deleted.

use clap::Args;
use futures_util::StreamExt;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, ExitSummary, Failure};
use logctl_common::output::{Printable, Table, or_dash};
use logctl_common::{confirm, lookup};
use logd_client_core::{Admin, OffsetAt, TopicInfo};
use serde::Serialize;

use super::create::ErrorDetails;

#[derive(Debug, Args)]
pub struct Options {
    /// Topic names
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    /// Skip the confirmation prompt
    #[arg(short, long)]
    yes: bool,
    /// Also delete an internal topic, and with it what the brokers keep there, such as the offsets of all groups
    #[arg(long)]
    allow_internal: bool,
}

#[derive(Debug, Serialize)]
struct TopicDeletion {
    topic: String,
    /// `deleted`, `failed`, or `kept` if the user declined.
    status: &'static str,
    error: Option<ErrorDetails>,
}

#[derive(Debug, Serialize)]
#[serde(transparent)]
struct TopicDeletions(Vec<TopicDeletion>);

impl Printable for TopicDeletions {
    fn table(&self) -> String {
        let mut table = Table::new(&["TOPIC", "STATUS"]);
        for deleted in &self.0 {
            table.row([deleted.topic.clone(), deleted.status.to_owned()]);
        }
        table.render()
    }
}

pub(super) async fn run(context: &Context, options: Options) -> Result<Exit, Failure> {
    confirm::require_terminal_or_yes(options.yes, "deleting topics")?;
    let admin = context.connect().await?.admin();
    let mut topics = Vec::new();
    for name in &options.names {
        topics.push(lookup::topic(&admin, name).await?);
    }
    if let Some(topic) = topics
        .iter()
        .find(|topic| topic.internal && !options.allow_internal)
    {
        let message = format!(
            "topic {:?} is internal: the brokers would lose the state that they keep there; nothing was deleted",
            topic.name
        );
        return Err(
            Failure::new(Exit::Failed, message).hint("pass --allow-internal to erase that state")
        );
    }
    if !options.yes && !confirm::prompt(&preview_table(&admin, &topics).await, confirm::DELETE)? {
        let kept = topics.into_iter().map(|topic| TopicDeletion {
            topic: topic.name,
            status: "kept",
            error: None,
        });
        context.out.show(&TopicDeletions(kept.collect()))?;
        context.out.note("nothing was deleted");
        return Ok(Exit::Failed);
    }
    let mut tally = ExitSummary::default();
    let mut all = Vec::new();
    for topic in topics {
        let failure = match admin.delete_topic(&topic.name).await {
            Ok(()) => None,
            Err(error) => Some(Failure::from(error)),
        };
        match &failure {
            None => tally.record_success(),
            Some(failure) => tally.record_failure(context.out.fail(failure)),
        }
        all.push(TopicDeletion {
            topic: topic.name,
            status: if failure.is_none() {
                "deleted"
            } else {
                "failed"
            },
            error: failure.as_ref().and_then(ErrorDetails::from_failure),
        });
    }
    context.out.show(&TopicDeletions(all))?;
    Ok(tally.exit())
}

/// Renders the table for the confirmation prompt: each topic's partitions, its number of offsets,
/// and the groups that have read it.
async fn preview_table(admin: &Admin, topics: &[TopicInfo]) -> String {
    let mut table = Table::new(&["TOPIC", ">PARTITIONS", ">RECORDS", "GROUPS"]);
    let readers = list_group_topics(admin).await;
    for topic in topics {
        table.row([
            topic.name.clone(),
            topic.partitions.len().to_string(),
            or_dash(records(admin, topic).await),
            groups_of(&topic.name, readers.as_deref()),
        ]);
    }
    table.render()
}

/// The groups that have read a topic, or "unknown". A failed request must not look like a topic
/// without consumers, or the user might confirm by mistake.
fn groups_of(topic: &str, readers: Option<&[GroupTopics]>) -> String {
    let Some(readers) = readers else {
        return "unknown".to_owned();
    };
    let readers = readers
        .iter()
        .filter(|(_, read)| read.iter().any(|t| t == topic));
    let groups: Vec<&str> = readers.map(|(group, _)| group.as_str()).collect();
    groups.join(",")
}

/// A group, and the topics in which it has committed offsets.
type GroupTopics = (String, Vec<String>);

/// Lists the topics of all groups. `None` if any request fails.
async fn list_group_topics(admin: &Admin) -> Option<Vec<GroupTopics>> {
    let groups = admin.list_groups().await.ok()?;
    let ids: Vec<String> = groups.into_iter().map(|group| group.id).collect();
    let mut responses = admin.list_offsets_of_groups(&ids);
    let mut readers = Vec::new();
    for id in &ids {
        let committed = responses.next().await?.ok()?;
        readers.push((
            id.clone(),
            committed.into_iter().map(|at| at.topic).collect(),
        ));
    }
    Some(readers)
}

async fn records(admin: &Admin, topic: &TopicInfo) -> Option<i64> {
    let all = topic.partitions.iter();
    let all: Vec<(String, i32)> = all.map(|p| (topic.name.clone(), p.index)).collect();
    let sum = async |at| {
        let found = admin.list_offsets(&all, at).await.ok()?;
        Some(found.iter().filter_map(|found| found.offset).sum::<i64>())
    };
    Some(sum(OffsetAt::End).await? - sum(OffsetAt::Start).await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_groups_are_not_shown_as_no_groups() {
        let readers = [
            ("a".to_owned(), vec!["t".to_owned(), "u".to_owned()]),
            ("b".to_owned(), vec!["t".to_owned()]),
        ];
        assert_eq!(groups_of("t", Some(&readers)), "a,b");
        assert_eq!(groups_of("v", Some(&readers)), "");
        assert_eq!(groups_of("t", None), "unknown");
    }
}
