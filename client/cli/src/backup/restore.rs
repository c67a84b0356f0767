//! `logctl topic restore` and `logctl cluster restore`. The brokers copy the data, and continue if `logctl` exits.

use std::collections::HashSet;

use clap::{Args, builder::NonEmptyStringValueParser};
use indicatif::HumanBytes;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::{Printable, Table, count, escaped, json_fields};
use logd_client_tools::inspect::times;
use logd_proto::rpc::backup as api;
use serde::{Serialize, Serializer};
use tonic::Code;

use super::{BUCKET_TIMEOUT, COPY_TIMEOUT, fetch_status, retry_unavailable, total, upload_time};
use crate::interrupt::Interruptible;
use crate::operator::{OperatorClient, RpcError, RpcOptions};
use crate::retry::StepRetry;
use crate::watch::{PollStatus, poll_until_done};

#[derive(Debug, Args)]
struct Options {
    /// The source cluster's remote.url, followed by its cluster ID if several share it [default: this cluster's
    /// remote.url]
    #[arg(long, value_name = "URL", value_parser = NonEmptyStringValueParser::new())]
    from: Option<String>,
    /// Replace a setting of each restored topic, such as retention.ms=-1; may be repeated
    #[arg(short, long, value_name = "NAME=VALUE", value_parser = logctl_common::args::topic_setting)]
    config: Vec<(String, String)>,
    /// Restore the backup as it was at this time, such as -1h or one that `backup points` lists
    #[arg(long, value_name = "TIME", value_parser = times::milliseconds, allow_hyphen_values = true)]
    at: Option<i64>,
    /// Omit missing and damaged records, and name their offsets
    #[arg(long)]
    accept_data_loss: bool,
    /// Restore even records that retention deletes at once
    #[arg(long)]
    accept_expired: bool,
    /// Restore from a backup with ACLs even if this cluster enforces none, or if they may name a certificate as logd 0.1.0 did
    #[arg(long)]
    accept_unenforced_acls: bool,
    /// Show what would be restored, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Return once the restore has started, instead of waiting up to --timeout [default: 24h]
    #[arg(long)]
    no_wait: bool,
}

#[derive(Debug, Args)]
pub struct TopicOptions {
    /// The topic's name or ID in the backup
    // An empty name would request a cluster restore.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    name: String,
    /// Restore it under this name
    #[arg(long = "as", value_name = "NEW", value_parser = NonEmptyStringValueParser::new())]
    new_name: Option<String>,
    /// Restore it even if the schema IDs in its records may mean other schemas in this cluster
    #[arg(long)]
    accept_other_schemas: bool,
    #[command(flatten)]
    options: Options,
    #[command(flatten)]
    rpc: RpcOptions,
}

#[derive(Debug, Args)]
pub struct ClusterOptions {
    #[command(flatten)]
    options: Options,
    /// With --at, also restore the users, ACLs and security settings of that time, instead of the newest
    #[arg(long, requires = "at")]
    revert_access: bool,
}

struct RestorePlan {
    response: api::RestoreResponse,
    is_cluster: bool,
    dry_run: bool,
}

impl Serialize for RestorePlan {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let topics = self.response.topics.iter().map(|topic| {
            json_fields!(topic; name, partitions, replication_factor, source_replication_factor, bytes, uploaded_ms)
        });
        let mut json =
            json_fields!(self.response; url, metadata_uploaded_ms, acls, users, quotas, warnings);
        json["topics"] = topics.collect();
        json["dry_run"] = self.dry_run.into();
        json.serialize(serializer)
    }
}

impl Printable for RestorePlan {
    fn table(&self) -> String {
        let plan = &self.response;
        let mut topics = Table::new(&["TOPIC", ">PARTITIONS", ">REPLICAS", ">SIZE", "LAST-UPLOAD"]);
        for topic in &plan.topics {
            topics.row([
                topic.name.clone(),
                topic.partitions.to_string(),
                match (topic.replication_factor, topic.source_replication_factor) {
                    (now, before) if now < before => format!("{now} (was {before})"),
                    (now, _) => now.to_string(),
                },
                HumanBytes(topic.bytes).to_string(),
                match topic.uploaded_ms {
                    0 => "never: restored empty".to_owned(),
                    time => upload_time(time),
                },
            ]);
        }
        let mut source = Table::new(&["BACKUP", "DETAIL"]);
        source.row(["url".to_owned(), plan.url.clone()]);
        if self.is_cluster {
            let counts = [
                (plan.acls, "ACL"),
                (plan.users, "user"),
                (plan.quotas, "quota"),
            ];
            let counts = counts.map(|(n, noun)| count(n.into(), noun)).join(", ");
            let time = upload_time(plan.metadata_uploaded_ms);
            source.row([
                "metadata".to_owned(),
                format!("{counts}; last upload: {time}"),
            ]);
        }
        format!("{}\n{}", topics.render(), source.render())
    }
}

pub async fn topic(context: &Context, topic: TopicOptions) -> Result<Exit, Failure> {
    let operator = &mut OperatorClient::new(context, topic.rpc);
    let request = api::RestoreRequest {
        accept_other_schemas: topic.accept_other_schemas,
        ..topic.options.request(topic.name, topic.new_name)
    };
    run(context, operator, request, topic.options.no_wait).await
}

pub async fn cluster(
    context: &Context,
    operator: &mut OperatorClient,
    cluster: ClusterOptions,
) -> Result<Exit, Failure> {
    let request = api::RestoreRequest {
        revert_access: cluster.revert_access,
        ..cluster.options.request(String::new(), None)
    };
    run(context, operator, request, cluster.options.no_wait).await
}

impl Options {
    /// An empty `topic` stands for the whole cluster.
    fn request(&self, topic: String, new_name: Option<String>) -> api::RestoreRequest {
        api::RestoreRequest {
            selection: Some(api::RestoreSelection {
                from: self.from.clone().unwrap_or_default(),
                topic,
                new_name: new_name.unwrap_or_default(),
                topic_settings: self.config.iter().cloned().collect(),
                dry_run: self.dry_run,
            }),
            at_ms: self.at,
            accept_data_loss: self.accept_data_loss,
            accept_expired: self.accept_expired,
            accept_unenforced_acls: self.accept_unenforced_acls,
            ..Default::default()
        }
    }
}

async fn run(
    context: &Context,
    operator: &mut OperatorClient,
    request: api::RestoreRequest,
    no_wait: bool,
) -> Result<Exit, Failure> {
    let selection = request.selection.clone().unwrap_or_default();
    let (is_cluster, dry_run) = (selection.topic.is_empty(), selection.dry_run);
    let timeout = Some(context.timeout_or(BUCKET_TIMEOUT));
    // The broker only reads the bucket until its one metadata command, which it refuses if the topics exist.
    let retry = StepRetry::new(context, &[Code::Unavailable], true).only_after_response();
    let start = async {
        let mut attempts = 0;
        let response = retry.run(async || {
            attempts += 1;
            let request = request.clone();
            operator
                .call_backup("restore", timeout, |mut client| async move {
                    client.restore_with_options(request).await
                })
                .await
        });
        let response = response.await;
        response.map_err(|refused| explain(refused, is_cluster, attempts > 1))
    };
    let response = Interruptible::new()
        .run("restore", "logctl backup status", Box::pin(start))
        .await?;
    let plan = RestorePlan {
        response,
        is_cluster,
        dry_run,
    };
    context.out.show(&plan)?;
    for warning in &plan.response.warnings {
        context.out.warn(&escaped(warning));
    }
    if dry_run {
        context.out.note("dry run: nothing was changed");
    } else if no_wait {
        context
            .out
            .note("the restore has started; follow it with `logctl backup status`");
    } else {
        let topics = &plan.response.topics;
        for warning in wait(context, operator, topics).await? {
            context.out.warn(&escaped(&warning));
        }
        context
            .out
            .note(&format!("restored {}", count(topics.len() as u64, "topic")));
    }
    Ok(Exit::Done)
}

fn explain(refused: RpcError, is_cluster: bool, was_repeated: bool) -> Failure {
    let hint = match refused.code {
        Some(Code::NotFound) => {
            "--from takes the url that `logctl backup status` shows on the source cluster"
        }
        Some(Code::AlreadyExists) if was_repeated => {
            "an earlier attempt may have started the restore; `logctl backup status` shows it"
        }
        Some(Code::AlreadyExists) if is_cluster => {
            "`logctl topic restore` adds single topics to a cluster that is in use"
        }
        Some(Code::AlreadyExists) => "choose another name with --as",
        Some(Code::DataLoss) => "--accept-data-loss restores what is intact",
        _ => return refused.into(),
    };
    Failure::from(refused).hint(hint)
}

/// Waits for the restore to finish. Returns warnings about lost records and missing replicas.
async fn wait(
    context: &Context,
    operator: &mut OperatorClient,
    topics: &[api::RestoredTopic],
) -> Result<Vec<String>, Failure> {
    operator.use_poll_timeout();
    let names: HashSet<&String> = topics.iter().map(|topic| &topic.name).collect();
    let mut has_started = false;
    let poll = async || {
        let mut status = fetch_status(operator, None)
            .await
            .map_err(retry_unavailable)?;
        status
            .restores
            .retain(|restore| names.contains(&restore.topic));
        let is_available =
            |r: &api::TopicRestore| r.under_replicated() || r.replicated_partitions == r.partitions;
        let only_lacks_brokers = status.restores.iter().all(is_available)
            && status
                .restores
                .iter()
                .any(api::TopicRestore::under_replicated);
        if !status.restores.is_empty() && !only_lacks_brokers {
            has_started = true;
            return Ok(PollStatus::Pending(escaped(&progress(&status.restores))));
        }
        // A restore is also absent if its topic was deleted, or if the broker's metadata is behind.
        let uploaded = status.partitions.iter().map(|p| &p.topic);
        let existing = uploaded.chain(&status.excluded_topics).collect();
        match names.difference(&existing).min() {
            None => {
                let is_own_loss = |error: &api::StatusError| {
                    error.kind() == api::ErrorKind::Loss && names.contains(&error.topic)
                };
                let losses = status
                    .error_details
                    .iter()
                    .filter(|error| is_own_loss(error))
                    .map(|loss| loss.message.clone());
                Ok(PollStatus::Done(
                    losses.chain(errors(&status.restores)).collect(),
                ))
            }
            Some(name) if has_started => Err(Failure::new(
                Exit::Failed,
                format!("topic {name:?} was deleted during the restore"),
            )),
            Some(name) => Ok(PollStatus::Pending(format!("waiting for topic {name:?}"))),
        }
    };
    poll_until_done(
        context.out,
        "restore",
        context.timeout_or(COPY_TIMEOUT),
        poll,
    )
    .await
}

fn errors(restores: &[api::TopicRestore]) -> impl Iterator<Item = String> {
    restores.iter().flat_map(|restore| {
        let errors = restore.errors.iter();
        errors.map(|error| format!("the restore of {} continues: {error}", restore.topic))
    })
}

pub(super) fn progress(restores: &[api::TopicRestore]) -> String {
    let sum = |field: fn(&api::TopicRestore) -> u64| total(restores.iter().map(field));
    let progress = format!(
        "copied {} of {}; {}: {} copied, {} replicated",
        HumanBytes(sum(|r| r.copied_bytes)),
        HumanBytes(sum(|r| r.bytes)),
        count(sum(|r| r.partitions.into()), "partition"),
        sum(|r| r.copied_partitions.into()),
        sum(|r| r.replicated_partitions.into()),
    );
    match errors(restores).next() {
        Some(error) => format!("{progress}; {error}"),
        None => progress,
    }
}
