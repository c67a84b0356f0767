//! `logctl group delete`.
//!
//! Nothing is deleted until the user has seen the groups and confirmed, or has passed `--yes`. If
//! one of the groups does not exist or has members, nothing is deleted.

use std::collections::BTreeSet;

use clap::Args;
use futures_util::StreamExt;
use logctl_common::confirm;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, ExitSummary, Failure};
use logctl_common::output::{Printable, Table};
use logctl_common::signals::Signals;
use logd_client_core::{Admin, ErrorCode};
use serde::Serialize;

use super::{await_change, explain_rejection, in_use_failure, query};
use crate::topic::ErrorDetails;

#[derive(Debug, Args)]
pub struct Options {
    /// Consumer group ids
    #[arg(required = true, value_name = "GROUP")]
    groups: Vec<String>,
    /// Skip the confirmation prompt
    #[arg(short, long)]
    yes: bool,
}

#[derive(Debug, Serialize)]
struct GroupDeletion {
    group: String,
    /// `deleted`, `failed`, or `kept` if the user declined.
    status: &'static str,
    error: Option<ErrorDetails>,
}

#[derive(Debug, Serialize)]
#[serde(transparent)]
struct GroupDeletions(Vec<GroupDeletion>);

impl Printable for GroupDeletions {
    fn table(&self) -> String {
        let mut table = Table::new(&["GROUP", "STATUS"]);
        for deleted in &self.0 {
            table.row([deleted.group.clone(), deleted.status.to_owned()]);
        }
        table.render()
    }
}

pub(super) async fn run(context: &Context, options: Options) -> Result<Exit, Failure> {
    confirm::require_terminal_or_yes(options.yes, "deleting")?;
    let admin = context.connect().await?.admin();
    let preview = preview_table(&admin, &options.groups).await?;
    if !options.yes && !confirm::prompt(&preview, confirm::DELETE)? {
        let kept = options.groups.into_iter().map(|group| GroupDeletion {
            group,
            status: "kept",
            error: None,
        });
        context.out.show(&GroupDeletions(kept.collect()))?;
        context.out.note("nothing was deleted");
        return Ok(Exit::Failed);
    }
    let mut tally = ExitSummary::default();
    let mut all = Vec::new();
    let mut interrupted = None;
    let mut signals = Signals::listen();
    for group in options.groups {
        let failure = delete(&admin, &mut signals, &group).await;
        match &failure {
            None => tally.record_success(),
            Some(failure) => tally.record_failure(context.out.fail(failure)),
        }
        let status = failure.as_ref().map_or("deleted", |_| "failed");
        let error = failure.as_ref().and_then(ErrorDetails::from_failure);
        all.push(GroupDeletion {
            group,
            status,
            error,
        });
        let exit = failure.map(|failure| failure.exit());
        interrupted = exit.filter(|exit| matches!(exit, Exit::Interrupted | Exit::Terminated));
        if interrupted.is_some() {
            break;
        }
    }
    context.out.show(&GroupDeletions(all))?;
    Ok(interrupted.unwrap_or_else(|| tally.exit()))
}

/// Renders the table for the confirmation prompt, with the topics in which the groups have
/// committed offsets.
async fn preview_table(admin: &Admin, groups: &[String]) -> Result<String, Failure> {
    let mut table = Table::new(&["GROUP", ">PARTITIONS", "TOPICS"]);
    let descriptions = admin.describe_groups(groups);
    let mut responses = descriptions.zip(admin.list_offsets_of_groups(groups));
    while let Some((group, committed)) = responses.next().await {
        let (group, committed) = (group?, committed?);
        if group.state == "Dead" && committed.is_empty() {
            return Err(query::unknown_group(admin, &group.id).await);
        }
        if let Some(failure) = in_use_failure(&group) {
            return Err(failure);
        }
        let partitions = committed.len().to_string();
        let topics: BTreeSet<String> = committed.into_iter().map(|at| at.topic).collect();
        let topics = topics.into_iter().collect::<Vec<_>>().join(",");
        table.row([group.id, partitions, topics]);
    }
    Ok(table.render())
}

/// Deletes one group. Returns the failure, if any.
async fn delete(admin: &Admin, signals: &mut Signals, id: &str) -> Option<Failure> {
    match await_change(signals.next(), id, admin.delete_group(id)).await {
        Ok(Ok(())) => None,
        // The group existed a moment ago. Either another client deleted it, or this one did and the
        // response was lost.
        Ok(Err(error)) if error.kafka_code() == Some(ErrorCode::GroupIdNotFound) => None,
        Ok(Err(error)) => Some(explain_rejection(admin, id, error).await),
        Err(failure) => Some(failure),
    }
}
