//! `logctl backup verify`. A broker reads the objects, so `logctl` needs no access to the bucket.
//!
//! It first uploads what is waiting, so that success covers every record that was acknowledged at its start.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use indicatif::HumanBytes;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::{Printable, Table, escaped};
use logctl_common::signals::Signals;
use logd_proto::completeness::backup::{Problem, ProblemKind, UploadState};
use logd_proto::rpc::backup as api;
use logd_proto::topic_names::is_internal_topic;
use serde::Serialize;
use tonic::Code;

use super::now::upload;
use super::{BUCKET_TIMEOUT, abridged, fetch_status, not_uploaded};
use crate::interrupt::is_interruption;
use crate::operator::{OperatorClient, RpcError};
use crate::retry::{STALL_TIMEOUT, StepRetry};

const STATUS_POLL_INTERVAL: Duration = Duration::from_millis(500);

const SCHEMAS_TOPIC: &str = "_schemas";

#[derive(Debug, Default, Serialize)]
struct VerifiedTopic {
    topic: String,
    objects: u64,
    bytes: u64,
    damaged: Vec<String>,
    /// False if an error ended the command before all objects were read, or the topic is being restored.
    complete: bool,
}

#[derive(Debug, Default, Serialize)]
struct Verification {
    topics: Vec<VerifiedTopic>,
    /// Why the backup is incomplete, apart from damaged objects.
    problems: Vec<String>,
}

impl Printable for Verification {
    fn table(&self) -> String {
        let mut table = Table::new(&["TOPIC", ">OBJECTS", ">SIZE", "STATUS"]);
        let mut damage = Table::new(&["TOPIC", "DETAIL"]);
        for topic in &self.topics {
            let status = match topic.damaged.len() {
                0 if !topic.complete => "incomplete".to_owned(),
                0 if topic.objects == 0 => "nothing uploaded".to_owned(),
                0 => "ok".to_owned(),
                damaged => format!("{damaged} damaged"),
            };
            let size = HumanBytes(topic.bytes).to_string();
            table.row([topic.topic.clone(), topic.objects.to_string(), size, status]);
            for line in &topic.damaged {
                damage.row([topic.topic.clone(), line.clone()]);
            }
        }
        match damage.is_empty() {
            true => table.render(),
            false => format!("{}\n{}", table.render(), damage.render()),
        }
    }
}

async fn verify_topic(
    context: &Context,
    operator: &mut OperatorClient,
    retry: StepRetry,
    partitions: &[api::PartitionStatus],
    result: &mut VerifiedTopic,
) -> Result<(), Failure> {
    let timeout = Some(context.timeout_or(BUCKET_TIMEOUT));
    for p in partitions {
        let what = format!("verifying {}/{}", escaped(&p.topic), p.partition);
        if context.out.shows_progress() && p.remote_bytes > 0 {
            context
                .out
                .note(&format!("{what} ({})", HumanBytes(p.remote_bytes)));
        }
        let mut next = Some(0);
        while let Some(from_offset) = next {
            let request = || api::VerifyRequest {
                topic: p.topic.clone(),
                partition: p.partition,
                from_offset,
            };
            let response = retry.run(async || {
                operator
                    .call_backup(&what, timeout, |mut client| async move {
                        client.verify(request()).await
                    })
                    .await
            });
            let response = response.await?;
            result.objects += u64::from(response.objects);
            result.bytes = result.bytes.saturating_add(response.bytes);
            let damaged = response.damaged.iter();
            result
                .damaged
                .extend(damaged.map(|line| format!("partition {}: {line}", p.partition)));
            next = response.next_offset;
            if next.is_some_and(|next| next <= from_offset) {
                let message =
                    format!("{what}: the broker does not advance past offset {from_offset}");
                return Err(Failure::new(Exit::Failed, message));
            }
        }
    }
    result.complete = true;
    Ok(())
}

/// Returns the damage found in the metadata. The verification of any topic includes this check.
async fn verify_metadata(
    context: &Context,
    operator: &mut OperatorClient,
) -> Result<Vec<String>, Failure> {
    let timeout = Some(context.timeout_or(BUCKET_TIMEOUT));
    let response =
        operator.call_backup("verifying the metadata", timeout, |mut client| async move {
            client.verify(api::VerifyRequest::default()).await
        });
    Ok(response.await?.damaged)
}

/// A topic's records may be unreadable without their schemas. Returns the problems of their backup, if they have one.
async fn verify_schemas(
    context: &Context,
    operator: &mut OperatorClient,
    retry: StepRetry,
) -> Result<Vec<String>, Failure> {
    let topic = Some(SCHEMAS_TOPIC);
    let status = match retry
        .run(async || fetch_status(operator, topic).await)
        .await
    {
        Err(refused) if refused.code == Some(Code::NotFound) => return Ok(Vec::new()),
        status => status?,
    };
    if status
        .partitions
        .iter()
        .all(|p| p.mode() == api::UploadMode::Stopped)
    {
        warn_of_omissions(context, &status);
        let mut found = status.problems();
        found.retain(|problem| problem.kind == ProblemKind::NotBackedUp);
        return Ok(found.into_iter().map(|problem| problem.message).collect());
    }
    let mut found = bring_up_to_date(context, operator, topic, &status).await?;
    let mut result = VerifiedTopic::default();
    verify_topic(context, operator, retry, &status.partitions, &mut result).await?;
    found.extend(
        result
            .damaged
            .iter()
            .map(|line| format!("{SCHEMAS_TOPIC}, {line}")),
    );
    if found.is_empty() {
        found = remaining_problems(
            operator,
            retry,
            topic,
            &status,
            context.timeout_or(STALL_TIMEOUT),
        )
        .await?;
    }
    Ok(found)
}

pub(super) async fn run(
    context: &Context,
    operator: &mut OperatorClient,
    topic: Option<&str>,
) -> Result<Exit, Failure> {
    // Waiting for the uploads permanently replaces the default signal handlers, so signals must be
    // handled here.
    let mut signals = Signals::listen();
    tokio::select! {
        result = Box::pin(verify(context, operator, topic)) => result,
        exit = signals.next() => Err(Failure::new(exit, "backup verify: interrupted")),
    }
}

/// Uploads pending records. Returns the problems that prevented the upload, if any.
async fn bring_up_to_date(
    context: &Context,
    operator: &mut OperatorClient,
    topic: Option<&str>,
    status: &api::StatusResponse,
) -> Result<Vec<String>, Failure> {
    if !status.restores.is_empty() {
        return Ok(problems(status));
    }
    let is_stopped = |p: &api::PartitionStatus| p.mode() == api::UploadMode::Stopped;
    if topic.is_some() && status.partitions.iter().all(is_stopped) {
        return Ok(stopped_and_behind(status)
            .map(api::PartitionStatus::summary)
            .collect());
    }
    if status.is_complete() {
        return Ok(Vec::new());
    }
    match upload(context, operator, topic).await {
        Ok(_) => Ok(Vec::new()),
        Err(failure) => match &failure {
            Failure::Reported { message, .. } if !is_interruption(&failure) => {
                Ok(vec![message.clone()])
            }
            _ => Err(failure),
        },
    }
}

fn problems(status: &api::StatusResponse) -> Vec<String> {
    let problems = status
        .problems()
        .into_iter()
        .filter(|problem| problem.affects_backup());
    problems.map(|problem| problem.message).collect()
}

fn stopped_and_behind(status: &api::StatusResponse) -> impl Iterator<Item = &api::PartitionStatus> {
    status
        .partitions
        .iter()
        .filter(|p| p.state() == UploadState::Stopped && p.remote_end < p.high_watermark)
}

/// Names what the operator has excluded from the backup.
fn warn_of_omissions(context: &Context, status: &api::StatusResponse) {
    let stopped = stopped_and_behind(status).map(|p| format!("{}/{}", p.topic, p.partition));
    let excluded = status
        .excluded_topics
        .iter()
        .filter(|name| !is_internal_topic(name));
    for (what, names) in [
        ("not backed up", excluded.cloned().collect()),
        (
            "backed up only until uploads were disabled",
            stopped.collect::<Vec<_>>(),
        ),
    ] {
        if !names.is_empty() {
            context
                .out
                .warn(&format!("{what}: {}", escaped(&abridged(&names))));
        }
    }
}

/// Returns the current problems of the `verified` partitions. The verification has cleared the
/// losses of objects that were put back. Uploads of later records may fail briefly, so this waits
/// up to `wait` for problems to clear, unless one of them is a loss, a restore or an omitted topic.
async fn remaining_problems(
    operator: &mut OperatorClient,
    retry: StepRetry,
    topic: Option<&str>,
    verified: &api::StatusResponse,
    wait: Duration,
) -> Result<Vec<String>, RpcError> {
    let name = |p: &api::PartitionStatus| (p.topic.clone(), p.partition);
    let verified: HashSet<_> = verified.partitions.iter().map(name).collect();
    let started = Instant::now();
    loop {
        let mut now = retry
            .run(async || fetch_status(operator, topic).await)
            .await?;
        // A partition that was created meanwhile may have no leader yet.
        now.partitions.retain(|p| verified.contains(&name(p)));
        let is_lasting = |problem: &Problem| {
            matches!(
                problem.kind,
                ProblemKind::Loss | ProblemKind::Restoring | ProblemKind::NotBackedUp
            )
        };
        let found = problems(&now);
        if found.is_empty() || now.problems().iter().any(is_lasting) || started.elapsed() >= wait {
            return Ok(found);
        }
        tokio::time::sleep(STATUS_POLL_INTERVAL).await;
    }
}

async fn verify(
    context: &Context,
    operator: &mut OperatorClient,
    topic: Option<&str>,
) -> Result<Exit, Failure> {
    let status = fetch_status(operator, topic).await?;
    if let Some(topic) =
        topic.filter(|_| status.partitions.is_empty() && status.restores.is_empty())
    {
        return Err(not_uploaded(topic));
    }
    let mut verification = Verification {
        topics: Vec::new(),
        problems: bring_up_to_date(context, operator, topic, &status).await?,
    };
    let retry = StepRetry::new(
        context,
        &[Code::Unavailable],
        verification.problems.is_empty(),
    );
    let mut outcome = Ok(());
    for partitions in status.partitions.chunk_by(|a, b| a.topic == b.topic) {
        let mut result = VerifiedTopic {
            topic: partitions[0].topic.clone(),
            ..VerifiedTopic::default()
        };
        if outcome.is_ok() {
            outcome = verify_topic(context, operator, retry, partitions, &mut result).await;
            if topic.is_none()
                && outcome
                    .as_ref()
                    .is_err_and(|failure| failure.exit() == Exit::NotFound)
            {
                context.out.warn(&format!(
                    "topic {:?} was deleted during the verification",
                    result.topic
                ));
                outcome = Ok(());
                continue;
            }
        }
        result.complete &= status
            .restores
            .iter()
            .all(|restore| restore.topic != result.topic);
        verification.topics.push(result);
    }
    if verification.topics.is_empty() && verification.problems.is_empty() {
        verification.problems = verify_metadata(context, operator).await?;
    }
    let is_intact = verification.topics.iter().all(|t| t.damaged.is_empty());
    let omits_schemas = topic.is_some_and(|topic| topic != SCHEMAS_TOPIC);
    if outcome.is_ok() && verification.problems.is_empty() && is_intact && omits_schemas {
        match Box::pin(verify_schemas(context, operator, retry)).await {
            Ok(problems) => verification.problems = problems,
            Err(failure) => outcome = Err(failure),
        }
    }
    if outcome.is_ok() && verification.problems.is_empty() {
        let wait = if is_intact {
            context.timeout_or(STALL_TIMEOUT)
        } else {
            Duration::ZERO
        };
        match remaining_problems(operator, retry, topic, &status, wait).await {
            Ok(problems) => verification.problems = problems,
            Err(refused) => outcome = Err(refused.into()),
        }
    }
    context.out.show(&verification)?;
    outcome?;
    if let Some(problem) = verification.problems.first() {
        let message = format!("the backup is incomplete: {}", escaped(problem));
        return Err(Failure::new(Exit::CheckFailed, message)
            .hint("`logctl backup status` shows all problems"));
    }
    warn_of_omissions(context, &status);
    match is_intact {
        true => Ok(Exit::Done),
        false => Ok(Exit::CheckFailed),
    }
}
