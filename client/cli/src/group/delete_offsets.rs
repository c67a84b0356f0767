//! `logctl group delete-offsets`. A group that consumes these partitions again starts as if it were
//! new.
//!
//! Like `group delete`, it asks for confirmation. The deleted offsets are shown, so that `group
//! seek` can restore them.

use clap::Args;
use logctl_common::confirm;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::{Printable, Table};
use logctl_common::signals::Signals;
use logd_client_core::error::{AdminError, RefusedOffset};
use logd_client_core::{Admin, CommittedOffset, ErrorCode};
use serde::Serialize;

use super::partition_filter::PartitionFilter;
use super::{await_change, query};

#[derive(Debug, Args)]
pub struct Options {
    /// Consumer group id
    group: String,
    #[command(flatten)]
    narrow: PartitionFilter,
    /// Skip the confirmation prompt
    #[arg(short, long)]
    yes: bool,
}

#[derive(Debug, Serialize)]
struct OffsetDeletion {
    topic: String,
    partition: i32,
    /// The offset that was committed before the deletion.
    committed_offset: i64,
    /// `committed` before the deletion, then `deleted`, `failed`, or `kept` if the user declined.
    status: &'static str,
}

#[derive(Debug, Serialize)]
#[serde(transparent)]
struct OffsetDeletions(Vec<OffsetDeletion>);

impl OffsetDeletions {
    fn new(
        committed: &[CommittedOffset],
        status: impl Fn(&CommittedOffset) -> &'static str,
    ) -> Self {
        let rows = committed.iter().map(|at| OffsetDeletion {
            topic: at.topic.clone(),
            partition: at.partition,
            committed_offset: at.offset,
            status: status(at),
        });
        OffsetDeletions(rows.collect())
    }
}

impl Printable for OffsetDeletions {
    fn table(&self) -> String {
        let mut table = Table::new(&["TOPIC", ">PARTITION", ">COMMITTED", "STATUS"]);
        for row in &self.0 {
            table.row([
                row.topic.clone(),
                row.partition.to_string(),
                row.committed_offset.to_string(),
                row.status.to_owned(),
            ]);
        }
        table.render()
    }
}

pub(super) async fn run(context: &Context, options: Options) -> Result<Exit, Failure> {
    let (id, filter) = (&options.group, &options.narrow);
    if filter.selects_all() {
        let failure = Failure::usage("select offsets with --topic or --partition");
        return Err(
            failure.hint("use `logctl group delete` to delete a group with all its offsets")
        );
    }
    confirm::require_terminal_or_yes(options.yes, "deleting")?;
    let admin = context.connect().await?.admin();
    let committed = selected_offsets(&admin, id, filter).await?;
    let preview = OffsetDeletions::new(&committed, |_| "committed").table();
    if !options.yes && !confirm::prompt(&preview, confirm::DELETE)? {
        context
            .out
            .show(&OffsetDeletions::new(&committed, |_| "kept"))?;
        context.out.note("nothing was deleted");
        return Ok(Exit::Failed);
    }
    let refused = delete(&admin, id, &committed).await?;
    let is_refused = |at: &CommittedOffset| {
        let mut refused = refused.iter();
        refused.any(|other| other.topic == at.topic && other.partition == at.partition)
    };
    let status = |at: &CommittedOffset| if is_refused(at) { "failed" } else { "deleted" };
    context
        .out
        .show(&OffsetDeletions::new(&committed, status))?;
    match refused.first().map(|first| first.code) {
        None => Ok(Exit::Done),
        Some(code) => {
            let group = id.clone();
            let error = AdminError::Offsets { group, refused };
            let failure = Failure::new(Exit::Failed, error.to_string());
            Err(match code {
                ErrorCode::GroupSubscribedToTopic => failure
                    .hint("members of the group are subscribed to the topic: stop them first"),
                _ => failure,
            })
        }
    }
}

/// Returns the group's committed offsets that the filter selects.
async fn selected_offsets(
    admin: &Admin,
    id: &str,
    filter: &PartitionFilter,
) -> Result<Vec<CommittedOffset>, Failure> {
    let all = admin.list_group_offsets(id).await?;
    if all.is_empty() && admin.describe_group(id).await?.state == "Dead" {
        return Err(query::unknown_group(admin, id).await);
    }
    let keys: Vec<(String, i32)> = all
        .iter()
        .map(|at| (at.topic.clone(), at.partition))
        .collect();
    if let Some(missing) = filter.first_missing(keys.iter()) {
        let message = format!("group {id:?} has no committed offsets for {missing}");
        return Err(Failure::not_found(message).hint("`logctl group describe` shows its offsets"));
    }
    let offsets = all.into_iter();
    Ok(offsets
        .filter(|at| filter.selects(&at.topic, at.partition))
        .collect())
}

/// Returns the offsets that the broker refused to delete.
async fn delete(
    admin: &Admin,
    id: &str,
    committed: &[CommittedOffset],
) -> Result<Vec<RefusedOffset>, Failure> {
    let partitions = committed.iter().map(|at| (at.topic.clone(), at.partition));
    let partitions: Vec<(String, i32)> = partitions.collect();
    let change = admin.delete_group_offsets(id, &partitions);
    match await_change(Signals::listen().next(), id, change).await? {
        Ok(()) => Ok(Vec::new()),
        Err(AdminError::Offsets { refused, .. }) => Ok(refused),
        // An earlier attempt, whose response was lost, deleted the group's last offsets and thereby
        // the group.
        Err(error) if error.kafka_code() == Some(ErrorCode::GroupIdNotFound) => Ok(Vec::new()),
        Err(error) => Err(error.into()),
    }
}
