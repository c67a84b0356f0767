//! `logctl backup status`.

use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::{Printable, Table, json_fields};
use logd_proto::completeness::backup::{DATA_LOSS, Problem, ProblemKind};
use logd_proto::rpc::backup as api;
use serde::{Serialize, Serializer};

use super::partition::{RemotePartition, table_by_partition, table_by_topic};
use super::{abridged, fetch_status, restore, upload_time};
use crate::operator::OperatorClient;

const NEVER_BACKED_UP: [&str; 3] = [
    "transactions in progress",
    "the ZooKeeper tree",
    "S3 objects",
];

pub(super) struct BackupStatus {
    /// The response, with its partitions moved to `partitions`.
    pub response: api::StatusResponse,
    pub partitions: Vec<RemotePartition>,
    is_of_one_topic: bool,
    is_complete: bool,
    problems: Vec<Problem>,
}

impl BackupStatus {
    pub fn new(mut response: api::StatusResponse, topic: Option<&str>) -> Self {
        Self {
            is_complete: response.is_complete(),
            problems: response.problems(),
            partitions: RemotePartition::all(std::mem::take(&mut response.partitions)),
            response,
            is_of_one_topic: topic.is_some(),
        }
    }

    fn metadata(&self) -> String {
        let Some(metadata) = &self.response.metadata else {
            return "unknown: the controller did not respond".to_owned();
        };
        let state = match metadata.uploaded_index >= metadata.index {
            true => "current",
            false => "changes are waiting",
        };
        format!(
            "{state}; last upload: {}",
            upload_time(metadata.uploaded_ms)
        )
    }
}

impl Serialize for BackupStatus {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let response = &self.response;
        let metadata = response
            .metadata
            .map(|m| json_fields!(m; index, uploaded_index, uploaded_ms));
        let restores = response.restores.iter().map(|restore| {
            json_fields!(restore;
                topic, partitions, copied_partitions, replicated_partitions, bytes, copied_bytes, errors
            )
        });
        let mut json = json_fields!(response; url, excluded_topics, errors, unknown_prefixes, upload_interval_ms);
        json["partitions"] = serde_json::json!(self.partitions);
        json["complete"] = self.is_complete.into();
        json["problems"] = self.problems.iter().map(|p| p.message.as_str()).collect();
        json["metadata"] = metadata.into();
        json["restores"] = restores.collect();
        json["never_backed_up"] = NEVER_BACKED_UP.as_slice().into();
        json.serialize(serializer)
    }
}

impl Printable for BackupStatus {
    fn table(&self) -> String {
        let response = &self.response;
        let mut table = Table::new(&["BACKUP", "DETAIL"]);
        let mut row = |name: &str, detail: String| {
            if !detail.is_empty() {
                table.row([name.to_owned(), detail]);
            }
        };
        let interval = jiff::SignedDuration::from_millis(response.upload_interval_ms);
        row("url", response.url.clone());
        row("upload interval", format!("{interval:#}"));
        row("metadata", self.metadata());
        row("topics not backed up", abridged(&response.excluded_topics));
        row("never backed up", NEVER_BACKED_UP.join(", "));
        row("unknown prefixes", abridged(&response.unknown_prefixes));
        for topic in &response.restores {
            let progress = restore::progress(std::slice::from_ref(topic));
            row("restoring", format!("{}: {progress}", topic.topic));
        }
        for error in response.error_details.clone() {
            match error.problem_kind() {
                ProblemKind::Loss => row(
                    "data loss",
                    error.message.trim_start_matches(DATA_LOSS).to_owned(),
                ),
                // The `complete` row shows this problem.
                ProblemKind::NotBackedUp => {}
                _ => row("error", error.message),
            }
        }
        let complete = match self.problems.iter().find(|p| p.affects_backup()) {
            Some(problem) if problem.kind == ProblemKind::Loss => {
                "no, until `logctl backup acknowledge`".to_owned()
            }
            Some(problem) => format!("no: {}", problem.message),
            None if self.is_complete => "yes".to_owned(),
            None => "up to the last upload".to_owned(),
        };
        row("complete", complete);
        let partitions = match self.is_of_one_topic {
            true => table_by_partition(&self.partitions),
            false => table_by_topic(&self.partitions),
        };
        let tables: Vec<String> = partitions.into_iter().chain([table.render()]).collect();
        tables.join("\n")
    }
}

pub(super) async fn run(
    context: &Context,
    operator: &mut OperatorClient,
    topic: Option<&str>,
) -> Result<Exit, Failure> {
    let response = fetch_status(operator, topic).await?;
    context.out.show(&BackupStatus::new(response, topic))?;
    Ok(Exit::Done)
}
