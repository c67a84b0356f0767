//! `logctl topic add-partitions`.
//!
//! A topic that already has the requested number of partitions is not a failure, and partitions are
//! never removed. The command warns that keys will map to other partitions, and asks for
//! confirmation if the topic is compacted.

use clap::Args;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::{Printable, Table, count};
use logctl_common::{confirm, lookup};
use logd_client_core::Admin;
use logd_client_tools::topics::{REMAPPING, remaps_compacted_keys};
use serde::Serialize;

use crate::interrupt::Interruptible;

#[derive(Debug, Args)]
pub struct Options {
    /// Topic name
    #[arg(value_name = "NAME")]
    name: String,
    /// New total number of partitions
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
    #[arg(required_unless_present = "add", conflicts_with = "add")]
    to: Option<i32>,
    /// Number of partitions to add
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
    add: Option<i32>,
    /// Validate the request without applying it
    #[arg(long)]
    dry_run: bool,
    /// Skip the confirmation prompt for a compacted topic that has records
    #[arg(short, long)]
    yes: bool,
}

#[derive(Debug, Serialize)]
struct PartitionsAdded {
    topic: String,
    partitions_before: i32,
    partitions: i32,
    /// `added`, `unchanged`, or `valid` after a dry run.
    status: &'static str,
}

impl Printable for PartitionsAdded {
    fn table(&self) -> String {
        let mut table = Table::new(&["TOPIC", ">BEFORE", ">PARTITIONS", "STATUS"]);
        let status = match self.status {
            "valid" => "would be added",
            status => status,
        };
        table.row([
            self.topic.clone(),
            self.partitions_before.to_string(),
            self.partitions.to_string(),
            status.to_owned(),
        ]);
        table.render()
    }
}

pub(super) async fn run(context: &Context, options: Options) -> Result<Exit, Failure> {
    let admin = context.connect().await?.admin();
    let info = lookup::topic(&admin, &options.name).await?;
    let now = i32::try_from(info.partitions.len()).unwrap_or(i32::MAX);
    let total = total(&info.name, now, options.to, options.add)?;
    // An internal topic needs no prompt, because the broker refuses the change anyway.
    let may_prompt = total > now && !(options.yes || options.dry_run || info.internal);
    if may_prompt && remaps_compacted_keys(&admin, &info.name, now, false).await {
        confirm::require_terminal_or_yes(false, REMAPPING)?;
        let danger = "Most keys will belong to other partitions, where updates and tombstones never replace their old values.\n";
        if !confirm::prompt(danger, "Add partitions to this compacted topic?")? {
            context.out.note("nothing was changed");
            return Ok(Exit::Failed);
        }
    }
    let what = format!("partitions of topic {:?}", options.name);
    let describe_command = format!("logctl topic describe {}", options.name);
    let grown = grow(context, &admin, &options, now, total);
    let grown = Interruptible::new()
        .run(&what, &describe_command, grown)
        .await?;
    context.out.show(&grown)?;
    let keys = "most keys belong to other partitions";
    match grown.status {
        "added" => context.out.note(&format!(
            "{keys} from now on; the records that are there stay where they are"
        )),
        "valid" => context.out.note(&format!("{keys} afterwards")),
        _ => {}
    }
    Ok(Exit::Done)
}

async fn grow(
    context: &Context,
    admin: &Admin,
    options: &Options,
    now: i32,
    total: i32,
) -> Result<PartitionsAdded, Failure> {
    if total > now {
        let added = admin.create_partitions(&options.name, total, options.dry_run);
        added.await?;
        if !options.dry_run {
            super::leaderless::warn(context, admin, &options.name, now).await;
        }
    }
    Ok(PartitionsAdded {
        topic: options.name.clone(),
        partitions_before: now,
        partitions: total,
        status: match (total > now, options.dry_run) {
            (false, _) => "unchanged",
            (true, true) => "valid",
            (true, false) => "added",
        },
    })
}

/// The new number of partitions. Fails if it is below the current number.
fn total(name: &str, now: i32, to: Option<i32>, add: Option<i32>) -> Result<i32, Failure> {
    match to {
        Some(fewer) if fewer < now => {
            let has = count(now.unsigned_abs().into(), "partition");
            let message = format!("topic {name:?} has {has}, which cannot be reduced to {fewer}");
            Err(Failure::new(Exit::Failed, message).hint(
                "the partition count cannot be reduced; create a new topic with fewer partitions",
            ))
        }
        Some(total) => Ok(total),
        None => Ok(now.saturating_add(add.unwrap_or(0))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_only_grows() {
        let total = |to, add| total("t", 3, to, add);
        assert_eq!(total(Some(6), None).unwrap(), 6);
        assert_eq!(total(Some(3), None).unwrap(), 3);
        assert_eq!(total(None, Some(2)).unwrap(), 5);
        assert_eq!(total(None, Some(i32::MAX)).unwrap(), i32::MAX);
        assert_eq!(total(Some(2), None).unwrap_err().exit(), Exit::Failed);
    }
}
