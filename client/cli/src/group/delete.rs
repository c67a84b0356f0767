//! `logctl group delete`.
//!
//! Nothing is deleted until the user has seen the groups and confirmed, or has passed `--yes`. If
//! one of the groups does not exist or has members, nothing is deleted.

use std::collections::BTreeSet;

use clap::Args;
use logctl_common::confirm;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure, Tally};
use logctl_common::output::{Shown, Table};
use logctl_common::signals::Signals;
use logd_client_core::{Admin, ErrorCode};
use serde::Serialize;

use super::{changing, describe, in_use, refused};
use crate::topic::Problem;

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
struct Deleted {
    group: String,
    /// `deleted`, `failed`, or `kept` if the user declined.
    status: &'static str,
    error: Option<Problem>,
}

#[derive(Debug, Serialize)]
#[serde(transparent)]
struct AllDeleted(Vec<Deleted>);

impl Shown for AllDeleted {
    fn table(&self) -> String {
        let mut table = Table::new(&["GROUP", "STATUS"]);
        for deleted in &self.0 {
            table.row([deleted.group.clone(), deleted.status.to_owned()]);
        }
        table.render()
    }
}

pub(super) async fn run(context: &Context, options: Options) -> Result<Exit, Failure> {
    confirm::must_be_able_to_ask(options.yes, "deleting")?;
    let admin = context.connect().await?.admin();
    let stock = stock(&admin, &options.groups).await?;
    if !options.yes && !confirm::agreed(&stock, confirm::DELETE)? {
        let kept = options.groups.into_iter().map(|group| Deleted {
            group,
            status: "kept",
            error: None,
        });
        context.out.show(&AllDeleted(kept.collect()))?;
        context.out.note("nothing was deleted");
        return Ok(Exit::Failed);
    }
    let mut tally = Tally::default();
    let mut all = Vec::new();
    let mut interrupted = None;
    let mut signals = Signals::listen();
    for group in options.groups {
        let failure = delete(&admin, &mut signals, &group).await;
        match &failure {
            None => tally.done(),
            Some(failure) => tally.failed(context.out.fail(failure)),
        }
        let status = failure.as_ref().map_or("deleted", |_| "failed");
        let error = failure.as_ref().and_then(Problem::of);
        all.push(Deleted {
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
    context.out.show(&AllDeleted(all))?;
    Ok(interrupted.unwrap_or_else(|| tally.exit()))
}

/// Renders the table for the confirmation prompt, with the topics in which the groups have
/// committed offsets.
async fn stock(admin: &Admin, groups: &[String]) -> Result<String, Failure> {
    let mut table = Table::new(&["GROUP", ">PARTITIONS", "TOPICS"]);
    for id in groups {
        let group = admin.describe_group(id).await?;
        let committed = admin.group_offsets(id).await?;
        if group.state == "Dead" && committed.is_empty() {
            return Err(describe::unknown(admin, id).await);
        }
        if let Some(failure) = in_use(&group) {
            return Err(failure);
        }
        let partitions = committed.len().to_string();
        let topics: BTreeSet<String> = committed.into_iter().map(|at| at.topic).collect();
        let topics = topics.into_iter().collect::<Vec<_>>().join(",");
        table.row([id.clone(), partitions, topics]);
    }
    Ok(table.render())
}

/// Deletes one group. Returns the failure, if any.
async fn delete(admin: &Admin, signals: &mut Signals, id: &str) -> Option<Failure> {
    match changing(signals.next(), id, admin.delete_group(id)).await {
        Ok(Ok(())) => None,
        // The group existed a moment ago. Either another client deleted it, or this one did and the
        // response was lost.
        Ok(Err(error)) if error.kafka_code() == Some(ErrorCode::GroupIdNotFound) => None,
        Ok(Err(error)) => Some(refused(admin, id, error).await),
        Err(failure) => Some(failure),
    }
}
