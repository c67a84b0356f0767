//! The form that produces one record.

use std::time::Duration;

use axum::Form;
use axum::extract::Path;
use axum::response::Response;
use http::StatusCode;
use logd_client_core::{ErrorCode, Operation, Record, RecordMetadata, ResourceKind, RetryPolicy};
use serde::{Deserialize, Serialize};

use super::topic;
use crate::Viewer;
use crate::format::Command;
use crate::render::{self, Notices, values};

const DELIVERY_TIMEOUT: Duration = Duration::from_secs(5);

/// More than a form can hold, so that the topic's limit decides.
const RECORD_BYTES_MAX: usize = 4 << 20;

#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct RecordForm {
    key: String,
    value: String,
    headers: String,
    partition: String,
    tombstone: bool,
}

impl RecordForm {
    fn headers(&self) -> impl Iterator<Item = &str> {
        self.headers.lines().filter(|line| !line.trim().is_empty())
    }

    fn record(&self) -> Result<Record, String> {
        let mut record = match (self.tombstone, self.key.is_empty(), self.value.is_empty()) {
            (true, false, true) => Record::default(),
            (true, ..) => return Err("A tombstone needs a key and an empty value.".to_owned()),
            // Browsers send every line break as CRLF.
            (false, ..) => Record::value(self.value.replace("\r\n", "\n")),
        };
        if !self.key.is_empty() {
            record = record.key(self.key.clone());
        }
        for line in self.headers() {
            let header = line.split_once('=');
            let (name, value) =
                header.ok_or_else(|| format!("Write the header “{line}” as NAME=VALUE."))?;
            record = record.header(name, value.to_owned());
        }
        match self.partition.trim() {
            "" => Ok(record),
            text => match text.parse() {
                Ok(partition @ 0..) => Ok(record.partition(partition)),
                _ => Err(format!("“{text}” is not a partition number.")),
            },
        }
    }

    fn command(&self, topic: &str) -> Command {
        let mut command = Command::new("produce").arg(topic);
        for (option, value) in [
            ("--key", self.key.as_str()),
            ("--partition", self.partition.trim()),
        ] {
            if !value.is_empty() {
                command = command.option(option, value);
            }
        }
        for header in self.headers() {
            command = command.option("--header", header);
        }
        match self.tombstone {
            true => command.flag("--tombstone"),
            false => command,
        }
    }
}

fn show(
    viewer: &Viewer,
    name: &str,
    form: &RecordForm,
    failure: Option<(StatusCode, String)>,
) -> Response {
    let notices = Notices::default();
    if failure.is_none() && !viewer.permits(Operation::Write, ResourceKind::Topic, name) {
        notices.denied("You do not have permission to produce to this topic.");
    }
    let (status, error) = failure.unzip();
    let context = values! { name, form, error, notices, command => form.command(name) };
    render::page_with_status(
        viewer,
        status.unwrap_or(StatusCode::OK),
        "produce.html",
        context,
    )
}

pub(super) async fn form(viewer: Viewer, Path(name): Path<String>) -> Response {
    match topic::describe(&viewer, &name).await {
        Ok(_) => show(&viewer, &name, &RecordForm::default(), None),
        Err(response) => *response,
    }
}

pub(super) async fn submit(
    viewer: Viewer,
    Path(name): Path<String>,
    Form(form): Form<RecordForm>,
) -> Response {
    match produce(&viewer, &name, &form).await {
        Ok(RecordMetadata {
            partition,
            offset: Some(offset),
            ..
        }) if viewer.permits(Operation::Read, ResourceKind::Topic, &name) => render::redirect(
            &viewer,
            &format!("/topics/{name}/records/{partition}/{offset}?produced"),
        ),
        Ok(stored) => {
            let detail = format!(
                "The record is in partition {} of topic “{name}”.",
                stored.partition
            );
            render::message(&viewer, StatusCode::OK, "Record produced", &detail)
        }
        Err(failure) => show(&viewer, &name, &form, Some(failure)),
    }
}

async fn produce(
    viewer: &Viewer,
    topic: &str,
    form: &RecordForm,
) -> Result<RecordMetadata, (StatusCode, String)> {
    let record = form
        .record()
        .map_err(|error| (StatusCode::BAD_REQUEST, error))?;
    let failure = |code: Option<ErrorCode>, is_retriable: bool, error: String| match code {
        Some(ErrorCode::TopicAuthorizationFailed | ErrorCode::ClusterAuthorizationFailed) => {
            let text = "You do not have permission to produce to this topic.";
            (StatusCode::FORBIDDEN, text.to_owned())
        }
        _ if is_retriable => {
            let text =
                format!("The record was not acknowledged, but may have been stored: {error}.");
            (StatusCode::SERVICE_UNAVAILABLE, text)
        }
        _ => (
            StatusCode::BAD_REQUEST,
            format!("The record was not produced: {error}."),
        ),
    };
    // Refreshes the partition count and the leaders, which the client caches.
    let described = viewer.client().admin().describe_topic(topic).await;
    described.map_err(|e| failure(e.kafka_code(), false, e.to_string()))?;
    let producer = viewer.client().producer().linger(Duration::ZERO);
    let producer = producer.max_record_bytes(RECORD_BYTES_MAX);
    let producer = producer.retry(RetryPolicy::until(DELIVERY_TIMEOUT)).build();
    let delivery = producer.send(topic, record).await;
    let delivery = delivery.map_err(|e| failure(e.kafka_code(), false, e.to_string()))?;
    let stored = delivery.await;
    stored.map_err(|e| failure(e.kafka_code(), e.is_retriable(), e.to_string()))
}
