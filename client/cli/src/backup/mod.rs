//! `logctl backup`, the two restore commands, and what other commands show of tiered storage.

mod losses;
mod now;
pub mod partition;
mod points;
pub mod restore;
mod status;
mod verify;

use std::time::Duration;

use clap::{Args, Subcommand, builder::NonEmptyStringValueParser};
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logd_client_tools::inspect::times;
use logd_proto::rpc::backup as api;

use crate::operator::{
    OPTIONAL_STATUS_TIMEOUT, OperatorClient, RpcError, RpcOptions, retry_unavailable,
};

/// Uploads and restores may copy terabytes.
const COPY_TIMEOUT: Duration = Duration::from_secs(24 * 60 * 60);

/// The timeout of one request that reads the bucket.
const BUCKET_TIMEOUT: Duration = Duration::from_secs(10 * 60);

const NAMES_SHOWN_MAX: usize = 10;

#[derive(Debug, Subcommand)]
pub enum Action {
    /// Show what is in the bucket, the upload lag, and what is not backed up
    Status(Scope),
    /// Upload the waiting records and the metadata, and wait for that up to --timeout [default: 24h]
    Now(Scope),
    /// Upload what is waiting, then compare all checksums on a broker; exits with 6 if the backup is damaged or incomplete
    Verify(Scope),
    /// List the times to which a topic or the whole cluster can be restored
    Points(points::Options),
    /// Let running restores omit missing and damaged records, instead of waiting for them
    SkipDamaged {
        #[command(flatten)]
        scope: Scope,
        /// Confirm that those records are lost
        #[arg(long, required = true)]
        accept_data_loss: bool,
    },
    /// Stop reporting the data loss that `backup status` shows
    Acknowledge(Scope),
}

#[derive(Debug, Args)]
pub struct Scope {
    /// Only this topic
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    topic: Option<String>,
}

pub async fn run(context: &Context, rpc: RpcOptions, action: Action) -> Result<Exit, Failure> {
    let operator = &mut OperatorClient::new(context, rpc);
    match action {
        Action::Status(scope) => status::run(context, operator, scope.topic.as_deref()).await,
        Action::Now(scope) => now::run(context, operator, scope.topic.as_deref()).await,
        Action::Points(options) => points::run(context, operator, options).await,
        Action::SkipDamaged { scope, .. } => losses::skip_damaged(context, operator, scope).await,
        Action::Acknowledge(scope) => losses::acknowledge(context, operator, scope).await,
        Action::Verify(scope) => verify::run(context, operator, scope.topic.as_deref()).await,
    }
}

fn status_request(topic: Option<&str>) -> api::StatusRequest {
    api::StatusRequest {
        topic: topic.unwrap_or_default().to_owned(),
        local: false,
    }
}

async fn fetch_status(
    operator: &mut OperatorClient,
    topic: Option<&str>,
) -> Result<api::StatusResponse, RpcError> {
    let response = operator.call_backup("backup status", None, |mut client| async move {
        client.status(status_request(topic)).await
    });
    response.await
}

/// `None` if the broker has no bucket, denies the request or does not respond.
pub async fn optional_status(
    operator: &mut OperatorClient,
    topic: Option<&str>,
) -> Option<api::StatusResponse> {
    let response = tokio::time::timeout(OPTIONAL_STATUS_TIMEOUT, fetch_status(operator, topic));
    response.await.ok()?.ok()
}

fn not_uploaded(topic: &str) -> Failure {
    Failure::new(Exit::Failed, format!("topic {topic:?} is not uploaded"))
        .hint("it needs logd.backup.enable=true or remote.storage.enable=true, without remote.log.copy.disable")
}

fn upload_time(milliseconds: i64) -> String {
    match milliseconds {
        0 => "never".to_owned(),
        _ => times::format_local_seconds(milliseconds),
    }
}

fn abridged(names: &[String]) -> String {
    match names.len().checked_sub(NAMES_SHOWN_MAX) {
        Some(more @ 1..) => format!("{} and {more} more", names[..NAMES_SHOWN_MAX].join(", ")),
        _ => names.join(", "),
    }
}

fn total(bytes: impl IntoIterator<Item = u64>) -> u64 {
    bytes.into_iter().fold(0, u64::saturating_add)
}
