//! The commands that change the state of mirror topics.

use std::time::Duration;

use clap::Args;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::{Printable, Table, escaped};
use logctl_common::{args, confirm};
use logd_proto::completeness::mirror::{ObstacleKind, link_obstacles};
use logd_proto::rpc::mirror::{self as api, Action};
use serde::{Serialize, Serializer};
use serde_json::Value;
use tokio::time::MissedTickBehavior;

use super::model::{self, MirrorLag};
use super::request::{SOURCE_TIMEOUT, Selection, fetch_status};
use super::status;
use crate::operator::{OPTIONAL_STATUS_TIMEOUT, OperatorClient, RpcError, retry_unavailable};
use crate::watch::{PollStatus, poll_until_done};

const PROMOTE_INTERVAL: Duration = Duration::from_secs(1);

/// Keeps the deadline within the clock's range.
const WAIT_MAX: Duration = Duration::from_secs(365 * 24 * 60 * 60);

#[derive(Debug, Args)]
pub struct PromoteOptions {
    #[command(flatten)]
    selection: Selection,
    /// Do not promote yet, but give producers a retriable error, so that they can move here and wait
    #[arg(long, conflicts_with_all = ["quiet_period", "wait"])]
    prepare: bool,
    /// How long the source must have had no writes
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = milliseconds)]
    quiet_period: i64,
    /// Give up after this long, with exit code 5
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = args::duration)]
    wait: Duration,
    /// Proceed despite the losses that `status` shows
    #[arg(long)]
    accept_data_loss: bool,
}

fn milliseconds(text: &str) -> Result<i64, String> {
    match text {
        "0" | "0s" | "0ms" => Ok(0),
        _ => Ok(i64::try_from(args::duration(text)?.as_millis()).unwrap_or(i64::MAX)),
    }
}

#[derive(Debug, Args)]
pub struct DestructiveChangeArgs {
    #[command(flatten)]
    selection: Selection,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

impl DestructiveChangeArgs {
    pub fn failover(self) -> Result<api::ChangeRequest, Failure> {
        let question = "Stop mirroring for good, without the records that were not copied?";
        self.confirm(Action::Failover, "all topics", question)
    }

    /// `default_scope` says what is affected if no topic is named.
    fn confirm(
        self,
        action: Action,
        default_scope: &str,
        question: &str,
    ) -> Result<api::ChangeRequest, Failure> {
        confirm::require_terminal_or_yes(self.yes, &command(action))?;
        let request = self.selection.request(action);
        let scope = match request.topics.is_empty() {
            true => default_scope.to_owned(),
            false => request.topics.join(", "),
        };
        let subject = escaped(&format!("link {}: {scope}", request.link)) + "\n";
        match self.yes || confirm::prompt(&subject, question)? {
            true => Ok(request),
            false => Err(Failure::new(Exit::Failed, "nothing was changed")),
        }
    }
}

#[derive(Debug, Args)]
pub struct ResyncOptions {
    #[command(flatten)]
    confirmed: DestructiveChangeArgs,
    /// Also delete offsets that groups have committed in this cluster
    #[arg(long)]
    accept_data_loss: bool,
}

#[derive(Debug, Args)]
pub struct DeleteOptions {
    #[command(flatten)]
    confirmed: DestructiveChangeArgs,
    /// Delete the link together with its topics that are not promoted
    #[arg(long, conflicts_with = "topics")]
    with_topics: bool,
}

impl DeleteOptions {
    pub fn delete(self) -> Result<api::ChangeRequest, Failure> {
        let scope = match self.with_topics {
            true => "the link, and all its topics that are not promoted",
            false => "the link, but not its promoted topics",
        };
        let mut request = self
            .confirmed
            .confirm(Action::Delete, scope, confirm::DELETE)?;
        request.delete_topics = self.with_topics;
        Ok(request)
    }
}

fn command(action: Action) -> String {
    match action {
        Action::Prepare => "mirror promote --prepare".to_owned(),
        _ => format!("mirror {}", action.as_str_name().to_lowercase()),
    }
}

struct MirrorChangeReport<'a> {
    request: &'a api::ChangeRequest,
    /// The topics' status before the change.
    topics: Vec<api::TopicStatus>,
}

impl MirrorChangeReport<'_> {
    fn new_state(&self, topic: &api::TopicStatus) -> &'static str {
        match self.request.action() {
            _ if model::is_promoted(topic) => "promoted",
            Action::Unspecified => "unknown",
            Action::Pause => "paused",
            Action::Resume => "mirroring",
            Action::Prepare => "prepared",
            Action::Promote | Action::Failover => "promoted",
            Action::Resync => "resyncing",
            Action::Delete => "deleted",
        }
    }

    fn show(&self, context: &Context) -> Result<Exit, Failure> {
        context.out.show(self)?;
        if self.topics.iter().any(|topic| topic.name == "_schemas") {
            const ADVICE: &str =
                "logd's schema registry serves _schemas after `logctl schema adopt`";
            match self.request.action() {
                Action::Promote => context.out.note(ADVICE),
                Action::Failover => context.out.warn(&format!(
                    "the newest schemas may be lost; {ADVICE}, and skips their IDs"
                )),
                _ => {}
            }
        }
        let link = &self.request.link;
        context.out.note(&match self.request.action() {
            Action::Delete if self.request.topics.is_empty() => format!("deleted link {link}"),
            _ if self.topics.is_empty() => format!("no topic was changed; `logctl mirror status {link}` shows their states"),
            Action::Prepare => "move the producers that retry, stop the others, then repeat this without --prepare before their delivery.timeout.ms ends".to_owned(),
            Action::Failover => "the lag is the last known one; the source may have had more records".to_owned(),
            _ => return Ok(Exit::Done),
        });
        Ok(Exit::Done)
    }
}

impl Serialize for MirrorChangeReport<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let topics = self.topics.iter().map(|topic| {
            let mut json = model::topic_json(topic);
            json["previous_state"] = topic.state_name().into();
            json["state"] = self.new_state(topic).into();
            json
        });
        let topics: Value = topics.collect();
        serde_json::json!({ "link": self.request.link, "topics": topics }).serialize(serializer)
    }
}

impl Printable for MirrorChangeReport<'_> {
    fn table(&self) -> String {
        let mut table = Table::new(&["TOPIC", "WAS", "STATE", ">LAG", ">TIME-LAG"]);
        for topic in &self.topics {
            let (old, new) = (topic.state_name(), self.new_state(topic).to_owned());
            let [records, time] = MirrorLag::of_topic(topic).cells();
            table.row([topic.name.clone(), old, new, records, time]);
        }
        status::render([table])
    }
}

async fn send(
    context: &Context,
    operator: &mut OperatorClient,
    request: &api::ChangeRequest,
    accept_data_loss: bool,
) -> Result<api::ChangeResponse, RpcError> {
    let (what, timeout) = (
        command(request.action()),
        context.timeout_or(SOURCE_TIMEOUT),
    );
    let response = operator.call_mirror(&what, Some(timeout), |mut client| async move {
        let request = api::ChangeRequest {
            accept_data_loss,
            ..request.clone()
        };
        client.change(request).await
    });
    response.await
}

pub async fn run(
    context: &Context,
    operator: &mut OperatorClient,
    request: &api::ChangeRequest,
    accept_data_loss: bool,
) -> Result<Exit, Failure> {
    let topics = send(context, operator, request, accept_data_loss)
        .await?
        .topics;
    MirrorChangeReport { request, topics }.show(context)
}

pub async fn resync(
    context: &Context,
    operator: &mut OperatorClient,
    options: ResyncOptions,
) -> Result<Exit, Failure> {
    let question = "Delete the mirrored records, and copy what the source has now?";
    let request = options
        .confirmed
        .confirm(Action::Resync, "all failed topics", question)?;
    run(context, operator, &request, options.accept_data_loss).await
}

pub async fn promote(
    context: &Context,
    operator: &mut OperatorClient,
    options: PromoteOptions,
) -> Result<Exit, Failure> {
    if options.prepare {
        return run(
            context,
            operator,
            &options.selection.request(Action::Prepare),
            options.accept_data_loss,
        )
        .await;
    }
    let request = &api::ChangeRequest {
        quiet_ms: options.quiet_period,
        ..options.selection.request(Action::Promote)
    };
    // Fails at once on a wrong address, which the loop would retry.
    operator.cluster().await?;
    let mut ticks = tokio::time::interval(PROMOTE_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let limit = options.wait.min(WAIT_MAX);
    let promoted = poll_until_done(context.out, "mirror promote", limit, async || {
        ticks.tick().await;
        let response = send(context, operator, request, options.accept_data_loss)
            .await
            .map_err(retry_unavailable)?;
        Ok(match &response.waiting[..] {
            [] => PollStatus::Done(response.topics),
            [only] => PollStatus::Pending(format!("waiting: {}", escaped(only))),
            [first, more @ ..] => PollStatus::Pending(format!(
                "waiting: {} (and {} more)",
                escaped(first),
                more.len()
            )),
        })
    });
    let topics = promoted.await.map_err(|failure| match failure.exit() {
        Exit::Unreachable => failure.hint(
            "see `logctl mirror status`; stop the source's producers or increase --wait, and repeat the command",
        ),
        _ => failure,
    })?;
    warn_of_refused_writes(context, operator, request).await;
    MirrorChangeReport { request, topics }.show(context)
}

/// The promotion has already succeeded, so failing to fetch the status is only a warning.
async fn warn_of_refused_writes(
    context: &Context,
    operator: &mut OperatorClient,
    request: &api::ChangeRequest,
) {
    let links = Box::pin(fetch_status(operator, Some(request.link.as_str())));
    let Ok(Ok(links)) = tokio::time::timeout(OPTIONAL_STATUS_TIMEOUT, links).await else {
        context
            .out
            .warn("refused writes could not be checked; see `logctl mirror status`");
        return;
    };
    for obstacle in links.iter().flat_map(link_obstacles) {
        if obstacle.kind == ObstacleKind::Refused {
            context.out.warn(&escaped(&format!(
                "{obstacle}; send those records again, then run `logctl mirror acknowledge`"
            )));
        }
    }
}
