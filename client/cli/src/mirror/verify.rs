//! `logctl mirror verify`. A broker reads both sides, at least up to where the source ended when the command started.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use clap::Args;
use logctl_common::args;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::{Printable, Table, escaped, or_dash};
use logd_proto::completeness::mirror::{Obstacle, ObstacleKind, link_obstacles};
use logd_proto::rpc::mirror as api;
use serde::{Serialize, Serializer};
use tonic::Code;

use super::model::{self, MirrorLag};
use super::request::{SOURCE_TIMEOUT, Selection, fetch_status};
use super::status;
use crate::operator::OperatorClient;
use crate::retry::{STALL_TIMEOUT, StepRetry};

/// One call reads a whole partition on both sides.
const KEYS_TIMEOUT: Duration = Duration::from_secs(24 * 60 * 60);

/// A broker reports every failure of the source cluster as `FailedPrecondition`.
const TRANSIENT: &[Code] = &[Code::Unavailable, Code::FailedPrecondition];

const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub struct Options {
    #[command(flatten)]
    selection: Selection,
    /// Succeed despite the losses that `status` shows
    #[arg(long)]
    accept_data_loss: bool,
    /// How long to wait for the source's open transactions
    #[arg(long, value_name = "TIME", default_value = "15m", value_parser = args::duration)]
    wait: Duration,
}

#[derive(Debug, Default, Serialize)]
struct VerifiedTopic {
    name: String,
    equal_records: u64,
    compacted_records: u64,
    /// Not compared: the offsets before the mirror's log start, and the source's after the mirror's end.
    offsets_before: i64,
    offsets_after: Option<i64>,
    /// Why the topic has failed, and the first difference of each partition.
    differences: Vec<String>,
    /// False if an error ended the command before all partitions were compared, or if the topic lacks something.
    complete: bool,
}

impl VerifiedTopic {
    fn new(topic: &api::TopicStatus) -> Self {
        let starts = topic.partitions.iter().map(|p| p.start_offset);
        let lag = MirrorLag::of_topic(topic).records;
        let has_failed = topic.state() == api::TopicState::Failed;
        Self {
            name: topic.name.clone(),
            offsets_before: starts.fold(0, i64::saturating_add),
            offsets_after: lag.map(|lag| lag.saturating_add(topic.stranded_records)),
            differences: Vec::from_iter(has_failed.then(|| format!("failed: {}", topic.error))),
            ..Self::default()
        }
    }
}

#[derive(Debug, Default, Serialize)]
struct Verification {
    topics: Vec<VerifiedTopic>,
    #[serde(serialize_with = "serialize_obstacles")]
    obstacles: Vec<Obstacle>,
}

fn serialize_obstacles<S: Serializer>(
    obstacles: &[Obstacle],
    serializer: S,
) -> Result<S::Ok, S::Error> {
    model::obstacles_json(obstacles).serialize(serializer)
}

impl Printable for Verification {
    fn table(&self) -> String {
        let mut table = Table::new(&[
            "TOPIC",
            ">EQUAL",
            ">COMPACTED",
            ">BEFORE",
            ">AFTER",
            "STATUS",
        ]);
        let mut differences = Table::new(&["TOPIC", "DETAIL"]);
        for topic in &self.topics {
            let status = match (topic.differences.is_empty(), topic.complete) {
                (false, _) => "different",
                (true, false) => "incomplete",
                (true, true) => "ok",
            };
            let [equal, compacted] =
                [topic.equal_records, topic.compacted_records].map(|n| n.to_string());
            let [before, after] = [Some(topic.offsets_before), topic.offsets_after].map(or_dash);
            table.row([
                topic.name.clone(),
                equal,
                compacted,
                before,
                after,
                status.to_owned(),
            ]);
            for difference in &topic.differences {
                differences.row([topic.name.clone(), difference.clone()]);
            }
        }
        let mut obstacles = Table::new(&["SUBJECT", "KIND", "DETAIL"]);
        for obstacle in &self.obstacles {
            obstacles.row([
                obstacle.subject.clone(),
                obstacle.kind.name().to_owned(),
                obstacle.detail(),
            ]);
        }
        status::render([table, differences, obstacles])
    }
}

async fn verify_topic(
    context: &Context,
    operator: &mut OperatorClient,
    retry: StepRetry,
    link: &str,
    topic: &api::TopicStatus,
    result: &mut VerifiedTopic,
) -> Result<(), Failure> {
    let timeout = Some(context.timeout_or(SOURCE_TIMEOUT));
    for p in &topic.partitions {
        let what = format!("verifying {}/{}", escaped(&topic.name), p.partition);
        let failed = |why: &str| Failure::new(Exit::Failed, format!("{what}: {why}"));
        let end_offset = p
            .end_offset
            .ok_or_else(|| failed("its leader did not respond"))?;
        if context.out.shows_progress() {
            context.out.note(&what);
        }
        let request = |from_offset| api::VerifyRequest {
            link: link.to_owned(),
            topic: topic.name.clone(),
            partition: p.partition,
            from_offset,
            end_offset,
        };
        let (mut from_offset, mut is_compacted, mut difference) = (0, false, String::new());
        while from_offset < end_offset {
            let response = retry.run(async || {
                operator
                    .call_mirror(&what, timeout, |mut client| async move {
                        client.verify(request(from_offset)).await
                    })
                    .await
            });
            let response = response.await?;
            result.equal_records += response.equal_records;
            result.compacted_records += response.compacted_records;
            is_compacted |= response.compacted_records > 0;
            difference = response.difference;
            if response.next_offset <= from_offset {
                return Err(failed(&format!("no progress at offset {from_offset}")));
            }
            from_offset = response.next_offset;
        }
        // A lagging partition is incomplete anyway, and the comparison would wait for the rest of its copy.
        if is_compacted && difference.is_empty() && p.source_end_offset <= p.end_offset {
            let timeout = Some(context.timeout_or(KEYS_TIMEOUT));
            let response = retry.run(async || {
                operator
                    .call_mirror(&what, timeout, |mut client| async move {
                        client.compare_keys(request(0)).await
                    })
                    .await
            });
            difference = response.await?.difference;
        }
        if !difference.is_empty() {
            result
                .differences
                .push(format!("partition {}: {difference}", p.partition));
        }
    }
    result.complete = true;
    Ok(())
}

/// Refreshes the link's status. If the source is unreachable, returns the last known status
/// together with that error.
async fn refreshed_status(
    context: &Context,
    operator: &mut OperatorClient,
    selection: &api::TopicSelection,
) -> Result<(api::LinkStatus, Result<(), Failure>), Failure> {
    let timeout = Some(context.timeout_or(SOURCE_TIMEOUT));
    let response = operator.call_mirror("mirror verify", timeout, |mut client| async move {
        client.refresh(selection.clone()).await
    });
    let outcome = match response.await {
        Ok(status) => return Ok((status, Ok(()))),
        Err(refused) if refused.code == Some(Code::FailedPrecondition) => Err(refused.into()),
        Err(refused) => return Err(refused.into()),
    };
    let mut status = fetch_status(operator, Some(&selection.link))
        .await?
        .pop()
        .unwrap_or_default();
    let names = &selection.topics;
    status
        .topics
        .retain(|topic| names.is_empty() || names.contains(&topic.name));
    Ok((status, outcome))
}

/// Whether the topic was removed from the link. False if the whole link is gone.
async fn was_deleted(operator: &mut OperatorClient, link: &str, topic: &api::TopicStatus) -> bool {
    let links = fetch_status(operator, Some(link)).await.unwrap_or_default();
    links
        .iter()
        .any(|link| link.topics.iter().all(|t| t.name != topic.name))
}

fn fails_verification(obstacle: &Obstacle, accepts_data_loss: bool) -> bool {
    match obstacle.kind {
        // Unlike a promotion, this command keeps no producer waiting.
        ObstacleKind::Refused => !accepts_data_loss,
        kind => kind.blocks_preparation(accepts_data_loss),
    }
}

fn is_new_topic(finding: &api::Finding) -> bool {
    (finding.kind(), finding.cause()) == (api::FindingKind::Waiting, api::FindingCause::Other)
        && !finding.topic.is_empty()
        && finding.partition.is_none()
}

/// The temporary findings that every refresh so far has reported: partitions with an idle open
/// transaction, and topics that are not mirrored yet.
#[derive(Default)]
struct AwaitedFindings(Option<HashSet<(String, Option<i32>)>>);

impl AwaitedFindings {
    /// Drops such findings if they began after the first refresh, because a busy source may never be without one.
    /// Returns whether the remaining ones are all that fails the verification.
    fn update(&mut self, status: &mut api::LinkStatus, accepts_data_loss: bool) -> bool {
        let mut awaited = HashSet::new();
        status.findings.retain(|finding| {
            let name = (finding.topic.clone(), finding.partition);
            let is_temporary =
                finding.cause() == api::FindingCause::OpenTransaction || is_new_topic(finding);
            !is_temporary
                || (self.0.as_ref().is_none_or(|before| {
                    before.contains(&name) || before.contains(&(finding.topic.clone(), None))
                }) && awaited.insert(name))
        });
        let mut failing = link_obstacles(status);
        failing.retain(|obstacle| fails_verification(obstacle, accepts_data_loss));
        self.0.insert(awaited).len() == failing.len() && !failing.is_empty()
    }
}

pub async fn run(
    context: &Context,
    operator: &mut OperatorClient,
    options: Options,
) -> Result<Exit, Failure> {
    let selection = api::TopicSelection::from(options.selection);
    let (link, names) = (&selection.link, &selection.topics);
    let (started, mut awaited) = (Instant::now(), AwaitedFindings::default());
    let (status, mut outcome) = loop {
        let (mut status, outcome) = refreshed_status(context, operator, &selection).await?;
        let may_pass = awaited.update(&mut status, options.accept_data_loss);
        // A link adds a topic within its sync interval, unless it cannot.
        let (what, wait) = match status.findings.iter().any(is_new_topic) {
            true => ("new topics to be mirrored", options.wait.min(STALL_TIMEOUT)),
            false => (
                "open transactions on the source, up to --wait",
                options.wait,
            ),
        };
        if !may_pass || started.elapsed() >= wait {
            break (status, outcome);
        }
        context.out.note(&format!("waiting for {what}"));
        tokio::time::sleep(REFRESH_INTERVAL).await;
    };
    let topics = &status.topics;
    if let Some(name) = names
        .iter()
        .find(|name| topics.iter().all(|t| t.name != **name))
    {
        return Err(Failure::not_found(format!(
            "link {link} has no topic {name:?}"
        )));
    }
    if topics.is_empty() {
        return Err(Failure::not_found(format!("link {link} has no topics")));
    }
    let mut verification = Verification {
        topics: Vec::new(),
        obstacles: link_obstacles(&status),
    };
    let mut missing = verification.obstacles.clone();
    missing.retain(|obstacle| fails_verification(obstacle, options.accept_data_loss));
    let retry = StepRetry::new(context, TRANSIENT, missing.is_empty());
    for note in status
        .findings
        .iter()
        .filter(|finding| Obstacle::of_finding(finding).is_none())
    {
        context
            .out
            .warn(&escaped(&format!("{}: {}", note.subject, note.message)));
    }
    for topic in topics {
        let mut result = VerifiedTopic::new(topic);
        if outcome.is_ok() {
            outcome = verify_topic(context, operator, retry, link, topic, &mut result).await;
            if names.is_empty()
                && outcome
                    .as_ref()
                    .is_err_and(|failure| failure.exit() == Exit::NotFound)
                && was_deleted(operator, link, topic).await
            {
                context.out.warn(&format!(
                    "topic {:?} was deleted during the verification",
                    topic.name
                ));
                outcome = Ok(());
                continue;
            }
        }
        result.complete &= missing
            .iter()
            .all(|obstacle| obstacle.topic() != Some(topic.name.as_str()));
        verification.topics.push(result);
    }
    context.out.show(&verification)?;
    outcome?;
    if verification
        .topics
        .iter()
        .any(|t| !t.differences.is_empty())
    {
        return Err(Failure::new(
            Exit::Failed,
            "the mirror differs from the source",
        ));
    }
    match missing.first() {
        None => Ok(Exit::Done),
        Some(first) => Err(Failure::new(
            Exit::Failed,
            escaped(&format!("the mirror is incomplete: {first}")),
        )
        .hint("see `logctl mirror status`, and keep the source running")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlapping_transactions_are_awaited_once_and_only_if_nothing_else_fails() {
        let open_in = |partitions: &[i32]| {
            let open = |index: &i32| {
                ObstacleKind::Waiting.finding("topic t", "open").with_cause(
                    api::FindingCause::OpenTransaction,
                    "t",
                    Some(*index),
                )
            };
            api::LinkStatus {
                findings: partitions.iter().map(open).collect(),
                offsets_age_ms: Some(0),
                ..Default::default()
            }
        };
        let mut idle = AwaitedFindings::default();
        assert!(idle.update(&mut open_in(&[0, 1]), false));
        assert!(idle.update(&mut open_in(&[1, 2]), false));
        let mut last = open_in(&[0, 2]);
        assert!(!idle.update(&mut last, false) && last.findings.is_empty());

        let mut failing = open_in(&[0]);
        failing.errors.push("denied".into());
        assert!(!AwaitedFindings::default().update(&mut failing, false));
    }

    #[test]
    fn only_the_new_topics_of_the_first_refresh_are_awaited() {
        let lacking = |topics: &[&str]| {
            let absent = |topic: &&str| {
                ObstacleKind::Waiting
                    .finding(format!("topic {topic}"), "absent")
                    .with_cause(api::FindingCause::Other, topic, None)
            };
            api::LinkStatus {
                findings: topics.iter().map(absent).collect(),
                offsets_age_ms: Some(0),
                ..Default::default()
            }
        };
        let mut awaited = AwaitedFindings::default();
        assert!(awaited.update(&mut lacking(&["a"]), false));
        assert!(awaited.update(&mut lacking(&["a", "b"]), false));
        let mut open = lacking(&[]);
        let finding = ObstacleKind::Waiting.finding("topic a", "open");
        open.findings
            .push(finding.with_cause(api::FindingCause::OpenTransaction, "a", Some(0)));
        assert!(
            awaited.update(&mut open, false),
            "its transaction is awaited too"
        );
        let mut last = lacking(&["b", "c"]);
        assert!(!awaited.update(&mut last, false) && last.findings.is_empty());
    }
}
