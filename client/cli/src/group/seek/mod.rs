//! `logctl group seek`: resets a group's committed offsets.
//!
//! Without `--execute` nothing changes. With it, all partitions are committed together, and the
//! output names any that failed. A group with members is never changed.

mod inputs;
mod offsets_file;
mod plan;
mod rows;

use clap::Args;
use inputs::SeekTarget;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::lookup;
use logctl_common::output::count;
use logctl_common::signals::Signals;
use logd_client_core::error::{AdminError, RefusedOffset};
use logd_client_core::{Admin, CommittedOffset, GroupDescription};
use logd_client_tools::inspect::destination::Destination;
use logd_client_tools::inspect::reset::PartitionReset;
use logd_client_tools::inspect::times;
use offsets_file::ExportedOffsets;
use plan::SeekPlan;

use super::partition_filter::PartitionFilter;
use super::{await_change, in_use_failure};

#[derive(Debug, Args)]
pub struct Options {
    /// Consumer group id
    group: String,
    /// New position: start, end, an offset, +N or -N to shift the committed offset, or a time such as -1h,
    /// 2026-12-17, '2026-12-17 10:00' or @UNIX_TIME
    #[arg(long, value_name = "WHERE", allow_hyphen_values = true)]
    #[arg(required_unless_present_any = ["to_group", "to_file", "export", "to_earliest", "to_latest"])]
    #[arg(conflicts_with_all = ["to_group", "to_file"])]
    to: Option<Destination>,
    /// Same as --to start
    #[arg(long, conflicts_with_all = ["to", "to_group", "to_file", "to_latest"])]
    to_earliest: bool,
    /// Same as --to end
    #[arg(long, conflicts_with_all = ["to", "to_group", "to_file"])]
    to_latest: bool,
    /// Copy the committed offsets of this group
    #[arg(long, value_name = "GROUP", conflicts_with = "to_file")]
    to_group: Option<String>,
    /// Read offsets from this file (- for stdin): the output of --export or `group describe -o json`, or
    /// `topic,partition,offset` or `group,topic,partition,offset` rows separated by commas, semicolons or tabs
    #[arg(long, visible_alias = "from-file", value_name = "FILE")]
    to_file: Option<String>,
    /// Skip the rows of --to-file whose partitions do not exist
    #[arg(long, requires = "to_file")]
    skip_unknown: bool,
    /// Change nothing and exit with 3 if there is such a row, which is the default
    #[arg(long, requires = "to_file", conflicts_with = "skip_unknown")]
    strict: bool,
    #[command(flatten)]
    narrow: PartitionFilter,
    /// Commit the new offsets instead of only printing the plan
    #[arg(long)]
    execute: bool,
    /// Only print offsets as `topic,partition,offset`: the new offsets, or the committed ones if no target is given
    #[arg(long, conflicts_with = "execute")]
    export: bool,
}

impl Options {
    fn has_target(&self) -> bool {
        self.to.is_some() || self.to_group.is_some() || self.to_file.is_some()
    }
}

pub(super) async fn run(context: &Context, mut options: Options) -> Result<Exit, Failure> {
    if options.to_earliest {
        options.to = Some(Destination::Start);
    } else if options.to_latest {
        options.to = Some(Destination::End);
    }
    let (id, filter) = (&options.group, &options.narrow);
    // Read the file before connecting, so that an invalid file fails without any request.
    let file_offsets = options.to_file.as_ref();
    let file_offsets = file_offsets
        .map(|path| offsets_file::read(path, id))
        .transpose()?;
    let admin = context.connect().await?.admin();
    if options.export && !options.has_target() {
        // This contacts no partition leader, so offsets can be exported during an outage.
        let committed = inputs::require_committed(&admin, id).await?;
        let offsets = inputs::filter_offsets(committed, filter)?;
        context.out.show(&ExportedOffsets::new(id, offsets))?;
        return Ok(Exit::Done);
    }
    let group = admin.describe_group(id).await?;
    if let Some(failure) = in_use_failure(&group).filter(|_| options.execute) {
        return Err(failure);
    }
    let committed = inputs::committed(&admin, id).await?;
    let target = match (options.to, &options.to_group) {
        (Some(destination), _) => SeekTarget::Uniform(destination),
        (None, Some(other)) => {
            SeekTarget::PerPartition(inputs::require_committed(&admin, other).await?)
        }
        (None, None) => SeekTarget::PerPartition(file_offsets.unwrap_or_default()),
    };
    if let Some(Destination::Time(at)) = options.to {
        let since = times::format_local(at);
        let note = format!("to the first records from {since} on");
        context.out.note(&note);
    }
    let selected = inputs::partitions(&admin, id, filter, &committed, &target).await?;
    let plan = SeekPlan {
        group: id.clone(),
        partitions: inputs::rows(&admin, selected, &committed, &target).await?,
    };
    if options.to_file.is_some() {
        let strict = options.strict || !options.skip_unknown;
        check_file_rows(context, &admin, &plan, strict).await?;
    }
    if options.export {
        for row in plan
            .partitions
            .iter()
            .filter(|row| row.new_offset.is_none())
        {
            let why = row.note.as_deref().unwrap_or_default();
            context
                .out
                .warn(&format!("{}/{} {why}", row.topic, row.partition));
        }
        context
            .out
            .show(&ExportedOffsets::new(id, plan.offsets()))?;
        return Ok(Exit::Done);
    }
    if group.state == "Dead" && committed.is_empty() {
        context.out.note(&new_group_note(&admin, id).await);
    }
    match options.execute && !plan.is_empty() {
        true => execute(context, &admin, plan).await,
        false => show(context, &group, &plan),
    }
}

/// Warns about rows of an offsets file whose partitions do not exist, or fails if `strict`.
async fn check_file_rows(
    context: &Context,
    admin: &Admin,
    plan: &SeekPlan,
    strict: bool,
) -> Result<(), Failure> {
    let mut missing = plan
        .partitions
        .iter()
        .filter(|row| row.new_offset.is_none());
    let Some(PartitionReset {
        topic, partition, ..
    }) = missing.next()
    else {
        return Ok(());
    };
    let unknown = count(1 + missing.count() as u64, "unknown partition");
    let message = format!("the file lists {unknown}, starting with {topic}/{partition}");
    let hint = match admin.describe_topic(topic).await {
        Ok(found) => format!(
            "{topic:?} has {}",
            count(found.partitions.len() as u64, "partition")
        ),
        Err(_) => lookup::topic_hint(admin, topic).await,
    };
    if strict {
        let message = format!("{message}; correct such rows, or pass --skip-unknown");
        return Err(Failure::not_found(message).hint(hint));
    }
    context
        .out
        .warn(&format!("{message}; such rows are skipped\n  hint: {hint}"));
    Ok(())
}

/// Returns a note that the group does not exist yet, which may be intended or a typo.
async fn new_group_note(admin: &Admin, id: &str) -> String {
    let groups = admin.list_groups().await.unwrap_or_default();
    let new = format!("group {id:?} does not exist yet");
    match lookup::likely_intended(id, groups.iter().map(|group| group.id.as_str())) {
        Some(suggestion) => format!("{new}; did you mean {suggestion:?}?"),
        None => new,
    }
}

fn show(context: &Context, group: &GroupDescription, plan: &SeekPlan) -> Result<Exit, Failure> {
    context.out.show(plan)?;
    if plan.is_empty() {
        let message = format!("no partition of group {:?} can be moved", plan.group);
        return Err(Failure::new(Exit::Failed, message));
    }
    let note = match in_use_failure(group) {
        Some(Failure::Reported { message, .. }) => {
            format!("nothing was changed, and --execute needs an empty group: {message}")
        }
        _ => "nothing was changed; pass --execute to commit these offsets".to_owned(),
    };
    context.out.note(&note);
    Ok(Exit::Done)
}

async fn execute(context: &Context, admin: &Admin, mut plan: SeekPlan) -> Result<Exit, Failure> {
    let moves: Vec<CommittedOffset> = plan
        .partitions
        .iter()
        .filter_map(PartitionReset::commit)
        .collect();
    let change = admin.alter_group_offsets(&plan.group, &moves);
    let refused: Vec<RefusedOffset> =
        match await_change(Signals::listen().next(), &plan.group, change).await? {
            Ok(()) => Vec::new(),
            Err(AdminError::Offsets { refused, .. }) => refused,
            Err(error) => return Err(super::explain_rejection(admin, &plan.group, error).await),
        };
    plan.record_results(&refused);
    context.out.show(&plan)?;
    let moved = count((moves.len() - refused.len()) as u64, "partition");
    let note = format!("moved group {:?} in {moved}", plan.group);
    context.out.note(&note);
    match refused.is_empty() {
        true => Ok(Exit::Done),
        false => {
            let group = plan.group;
            let error = AdminError::Offsets { group, refused };
            Err(Failure::new(Exit::Failed, error.to_string()))
        }
    }
}
