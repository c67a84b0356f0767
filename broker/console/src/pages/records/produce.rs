//! The form that produces one record.

use std::time::Duration;

use axum::Form;
use axum::extract::Path;
use axum::response::Response;
use http::StatusCode;
use logd_client_core::{ErrorCode, Operation, Record, RecordMetadata, ResourceKind, RetryPolicy};
use logd_client_tools::inspect::partitioners::{PARTITIONERS, Partitioner};
use serde::{Deserialize, Serialize};

use super::encoding::TopicSchemas;
use super::placement::{self, label};
use super::{key_versions, topic};
use crate::Viewer;
use crate::format::Command;
use crate::listing::ListQuery;
use crate::pages::forms::{FormError, form_page};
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
    /// Empty for the default, which is checked against the topic's keys.
    partitioner: String,
    tombstone: bool,
    /// Whether the text is stored although the topic has a subject for it.
    raw_key: bool,
    raw_value: bool,
    /// The Protobuf message of the value. Empty for the schema's first.
    message: String,
}

/// The subjects that the form encodes with, as far as they are known.
#[derive(Default, Serialize)]
struct FormSubjects {
    key: Option<String>,
    value: Option<String>,
    /// The registry has not said whether they exist.
    is_unknown: bool,
}

impl RecordForm {
    fn headers(&self) -> impl Iterator<Item = &str> {
        self.headers.lines().filter(|line| !line.trim().is_empty())
    }

    async fn record(&self, schemas: Option<&TopicSchemas<'_>>) -> Result<Record, FormError> {
        if self.tombstone && (self.key.is_empty() || !self.value.is_empty()) {
            let field = if self.key.is_empty() { "key" } else { "value" };
            return Err(FormError::invalid(
                field,
                "A tombstone needs a key and an empty value.",
            ));
        }
        let encode = async |part: &'static str, text: String, is_raw: bool, message| match schemas
            .filter(|_| !is_raw)
        {
            Some(schemas) => schemas.encode(part, text, message).await,
            None => Ok(text.into_bytes()),
        };
        let mut record = Record::default();
        if !self.tombstone {
            // Browsers send every line break as CRLF.
            let text = self.value.replace("\r\n", "\n");
            record = Record::value(
                encode(
                    "value",
                    text,
                    self.raw_value,
                    self.message().map(str::to_owned),
                )
                .await?,
            );
        }
        if !self.key.is_empty() {
            record = record.key(encode("key", self.key.clone(), self.raw_key, None).await?);
        }
        self.addressed(record)
    }

    fn message(&self) -> Option<&str> {
        Some(self.message.trim()).filter(|name| !name.is_empty())
    }

    /// Adds the headers and the partition.
    fn addressed(&self, mut record: Record) -> Result<Record, FormError> {
        for line in self.headers() {
            let header = line.split_once('=');
            let (name, value) = header.ok_or_else(|| {
                FormError::invalid(
                    "headers",
                    format!("Write the header “{line}” as NAME=VALUE."),
                )
            })?;
            record = record.header(name, value.to_owned());
        }
        match self.partition.trim() {
            "" => Ok(record),
            text => match text.parse() {
                Ok(partition @ 0..) => Ok(record.partition(partition)),
                _ => Err(FormError::invalid(
                    "partition",
                    format!("“{text}” is not a partition number."),
                )),
            },
        }
    }

    /// `None` if the user has chosen none, or a partition.
    fn partitioner(&self) -> Option<&str> {
        Some(self.partitioner.as_str())
            .filter(|name| !name.is_empty() && self.partition.trim().is_empty())
    }

    fn command(&self, topic: &str, registry: &str, subjects: &FormSubjects) -> Command {
        let mut command = Command::new("produce").arg(topic);
        let key_subject = subjects
            .key
            .as_ref()
            .filter(|_| !self.raw_key && !self.key.is_empty());
        let encodes_value = subjects.value.is_some() && !self.raw_value && !self.tombstone;
        if key_subject.is_some() || encodes_value {
            command = command.option("--schema-registry", registry);
        }
        if self.raw_key && subjects.key.is_some() && !self.key.is_empty() {
            command = command.flag("--raw-key");
        }
        if self.raw_value && subjects.value.is_some() && !self.tombstone {
            command = command.flag("--raw-value");
        }
        if let Some(subject) = key_subject {
            command = command.option("--key-subject", subject);
        }
        if let Some(message) = self.message().filter(|_| encodes_value) {
            command = command.option("--value-message", message);
        }
        for (option, value) in [
            ("--key", self.key.as_str()),
            ("--partition", self.partition.trim()),
            ("--partitioner", self.partitioner().unwrap_or_default()),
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

fn topic_schemas<'a>(viewer: &'a Viewer, topic: &'a str) -> Option<TopicSchemas<'a>> {
    TopicSchemas::new(viewer, topic)
        .filter(|_| viewer.permits(Operation::Write, ResourceKind::Topic, topic))
}

async fn form_subjects(schemas: &TopicSchemas<'_>) -> FormSubjects {
    let (key, value) = tokio::join!(schemas.subject("key"), schemas.subject("value"));
    FormSubjects {
        is_unknown: key.is_err() || value.is_err(),
        key: key.ok().flatten(),
        value: value.ok().flatten(),
    }
}

async fn show(
    viewer: &Viewer,
    name: &str,
    form: &RecordForm,
    notices: Notices,
    failure: Option<FormError>,
) -> Response {
    if failure.is_none() && !viewer.permits(Operation::Write, ResourceKind::Topic, name) {
        notices.denied("You do not have permission to produce to this topic.");
    }
    let named = PARTITIONERS.iter().map(|it| (it.name, label(it)));
    let partitioners = Vec::from_iter(
        [("", "Default (murmur2)".to_owned())]
            .into_iter()
            .chain(named),
    );
    let schemas = topic_schemas(viewer, name);
    let (registry, subjects) = match &schemas {
        Some(schemas) => (schemas.option(), form_subjects(schemas).await),
        None => Default::default(),
    };
    let command = form.command(name, registry, &subjects);
    let context = values! { name, form, notices, partitioners, subjects, command };
    form_page(viewer, "produce.html", failure, context)
}

pub(super) async fn form(viewer: Viewer, Path(name): Path<String>, query: ListQuery) -> Response {
    let notices = Notices::default();
    if let Some(Ok(partition)) = query.get("produced").map(str::parse::<u32>) {
        notices.success(format!("The record was produced to partition {partition}."));
    }
    match topic::describe(&viewer, &name).await {
        Ok(_) => show(&viewer, &name, &RecordForm::default(), notices, None).await,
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
        Ok(RecordMetadata { partition, .. }) => render::redirect(
            &viewer,
            &format!("/topics/{name}/produce?produced={partition}"),
        ),
        Err(failure) => show(&viewer, &name, &form, Notices::default(), Some(failure)).await,
    }
}

fn denied() -> FormError {
    let text = "You do not have permission to produce to this topic.";
    FormError::new(StatusCode::FORBIDDEN, text)
}

async fn produce(
    viewer: &Viewer,
    topic: &str,
    form: &RecordForm,
) -> Result<RecordMetadata, FormError> {
    let schemas = TopicSchemas::new(viewer, topic);
    if schemas.is_some() && !viewer.permits(Operation::Write, ResourceKind::Topic, topic) {
        return Err(denied());
    }
    let record = form.record(schemas.as_ref()).await?;
    let partitioner = form.partitioner().map(Partitioner::parse).transpose();
    let partitioner = partitioner.map_err(|error| {
        FormError::invalid("partitioner", format!("Unknown partitioner: {error}."))
    })?;
    let failure = |code: Option<ErrorCode>, is_retriable: bool, error: String| match code {
        Some(ErrorCode::TopicAuthorizationFailed | ErrorCode::ClusterAuthorizationFailed) => {
            denied()
        }
        _ if is_retriable => {
            let text =
                format!("The record was not acknowledged, but may have been stored: {error}.");
            FormError::new(StatusCode::SERVICE_UNAVAILABLE, text)
        }
        _ => FormError::new(
            StatusCode::BAD_REQUEST,
            format!("The record was not produced: {error}."),
        ),
    };
    // Refreshes the partition count and the leaders, which the client caches.
    let described = viewer.client().admin().describe_topic(topic).await;
    let described = described.map_err(|e| failure(e.kafka_code(), false, e.to_string()))?;
    let count = described.partitions.len();
    if form
        .partition
        .trim()
        .parse()
        .is_ok_and(|index: usize| index >= count)
    {
        let why = format!("The topic's last partition is {}.", count.saturating_sub(1));
        return Err(FormError::invalid("partition", why));
    }
    let is_placed = !form.partitioner.is_empty() || !form.partition.trim().is_empty();
    // Without the permission, the broker's refusal is the better explanation.
    if viewer.permits(Operation::Write, ResourceKind::Topic, topic) {
        key_versions::check(viewer, &described, &record).await?;
        if !is_placed {
            placement::check(viewer, &described, &record).await?;
        }
    }
    let producer = viewer.client().producer().linger(Duration::ZERO);
    let producer = producer.key_hash(partitioner.map(|it| it.hash).unwrap_or_default());
    let producer = producer.max_record_bytes(RECORD_BYTES_MAX);
    let producer = producer.retry(RetryPolicy::until(DELIVERY_TIMEOUT)).build();
    let delivery = producer.send(topic, record).await;
    let delivery = delivery.map_err(|e| failure(e.kafka_code(), false, e.to_string()))?;
    let stored = delivery.await;
    stored.map_err(|e| failure(e.kafka_code(), e.is_retriable(), e.to_string()))
}
