//! `logctl group delete-offsets`. A group that consumes these partitions again starts as if it were
//! new.
//!
//! Like `group delete`, it asks for confirmation. The deleted offsets are shown, so that `group
//! seek` can restore them.

use clap::Args;
use logctl_common::confirm;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::{Shown, Table};
use logctl_common::signals::Signals;
use logd_client_core::error::{AdminError, RefusedOffset};
use logd_client_core::{Admin, CommittedOffset, ErrorCode};
use serde::Serialize;

use super::narrow::Narrow;
use super::{changing, describe};

#[derive(Debug, Args)]
pub struct Options {
    /// Consumer group id
    group: String,
    #[command(flatten)]
    narrow: Narrow,
    /// Skip the confirmation prompt
    #[arg(short, long)]
    yes: bool,
}

#[derive(Debug, Serialize)]
struct Deleted {
    topic: String,
    partition: i32,
    /// The offset that was committed before the deletion.
    committed_offset: i64,
    /// `committed` before the deletion, then `deleted`, `failed`, or `kept` if the user declined.
    status: &'static str,
}

#[derive(Debug, Serialize)]
#[serde(transparent)]
struct AllDeleted(Vec<Deleted>);

impl AllDeleted {
    fn new(
        committed: &[CommittedOffset],
        status: impl Fn(&CommittedOffset) -> &'static str,
    ) -> Self {
        let rows = committed.iter().map(|at| Deleted {
            topic: at.topic.clone(),
            partition: at.partition,
            committed_offset: at.offset,
            status: status(at),
        });
        AllDeleted(rows.collect())
    }
}

impl Shown for AllDeleted {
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
    let (id, narrow) = (&options.group, &options.narrow);
    if narrow.is_everything() {
        let failure = Failure::usage("select offsets with --topic or --partition");
        return Err(
            failure.hint("use `logctl group delete` to delete a group with all its offsets")
        );
    }
    confirm::must_be_able_to_ask(options.yes, "deleting")?;
    let admin = context.connect().await?.admin();
    let committed = committed(&admin, id, narrow).await?;
    let stock = AllDeleted::new(&committed, |_| "committed").table();
    if !options.yes && !confirm::agreed(&stock, confirm::DELETE)? {
        context.out.show(&AllDeleted::new(&committed, |_| "kept"))?;
        context.out.note("nothing was deleted");
        return Ok(Exit::Failed);
    }
    let refused = delete(&admin, id, &committed).await?;
    let is_refused = |at: &CommittedOffset| {
        let mut refused = refused.iter();
        refused.any(|other| other.topic == at.topic && other.partition == at.partition)
    };
    let status = |at: &CommittedOffset| if is_refused(at) { "failed" } else { "deleted" };
    context.out.show(&AllDeleted::new(&committed, status))?;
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
async fn committed(
    admin: &Admin,
    id: &str,
    narrow: &Narrow,
) -> Result<Vec<CommittedOffset>, Failure> {
    let all = admin.group_offsets(id).await?;
    if all.is_empty() && admin.describe_group(id).await?.state == "Dead" {
        return Err(describe::unknown(admin, id).await);
    }
    let keys: Vec<(String, i32)> = all
        .iter()
        .map(|at| (at.topic.clone(), at.partition))
        .collect();
    if let Some(missing) = narrow.missing(keys.iter()) {
        let message = format!("group {id:?} has no committed offsets for {missing}");
        return Err(Failure::not_found(message).hint("`logctl group describe` shows its offsets"));
    }
    let meant = all.into_iter();
    Ok(meant
        .filter(|at| narrow.has(&at.topic, at.partition))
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
    match changing(Signals::listen().next(), id, change).await? {
        Ok(()) => Ok(Vec::new()),
        Err(AdminError::Offsets { refused, .. }) => Ok(refused),
        // An earlier attempt, whose response was lost, deleted the group's last offsets and thereby
        // the group.
        Err(error) if error.kafka_code() == Some(ErrorCode::GroupIdNotFound) => Ok(Vec::new()),
        Err(error) => Err(error.into()),
    }
}
