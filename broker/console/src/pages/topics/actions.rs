//! Creating a topic, adding partitions to it, and deleting it.

use std::str::FromStr;

use axum::Form;
use axum::extract::Path;
use axum::response::Response;
use http::StatusCode;
use logd_client_core::{ErrorCode, NewTopic, Operation};
use serde::{Deserialize, Serialize};

use super::{
    check_not_internal, is_compacted, may_change, parse_config_value, path, refuse_internal,
};
use crate::Viewer;
use crate::format::Command;
use crate::pages::forms::{FormError, form_page};
use crate::pages::records::describe_topic;
use crate::render::{self, values};

const CREATE_FIELDS: &[(ErrorCode, &str)] = &[
    (ErrorCode::InvalidTopic, "name"),
    (ErrorCode::TopicAlreadyExists, "name"),
    (ErrorCode::InvalidPartitions, "partitions"),
    (ErrorCode::InvalidReplicationFactor, "replicas"),
    (ErrorCode::InvalidConfig, "configs"),
];

/// Empty fields mean the broker's defaults.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct CreateForm {
    name: String,
    partitions: String,
    replicas: String,
    /// Lines of `name=value`.
    configs: String,
}

fn positive<T: FromStr + Default + PartialOrd>(
    field: &'static str,
    label: &str,
    text: &str,
) -> Result<T, FormError> {
    let number = text.parse().ok().filter(|number| *number > T::default());
    number.ok_or_else(|| {
        FormError::invalid(field, format!(
            "{label} cannot be {text:?}. Enter a positive whole number, or leave the field empty."
        ))
    })
}

impl CreateForm {
    fn parse(&self) -> Result<(NewTopic, Command), FormError> {
        let mut topic = NewTopic::new(self.name.trim());
        let mut command = Command::new("topic create").arg(self.name.trim());
        let (partitions, replicas) = (self.partitions.trim(), self.replicas.trim());
        if !partitions.is_empty() {
            topic = topic.partitions(positive(
                "partitions",
                "The number of partitions",
                partitions,
            )?);
            command = command.option("--partitions", partitions);
        }
        if !replicas.is_empty() {
            topic = topic.replicas(positive("replicas", "The replication factor", replicas)?);
            command = command.option("--replicas", replicas);
        }
        let lines = self.configs.lines().map(str::trim).zip(1..);
        for (line, number) in lines.filter(|(line, _)| !line.is_empty()) {
            let Some((name, value)) = line.split_once('=') else {
                return Err(FormError::invalid(
                    "configs",
                    format!(
                        "Line {number} of the configs is {line:?}. Write name=value, such as retention.ms=7d."
                    ),
                ));
            };
            let (name, value) = (name.trim(), value.trim());
            let parsed = parse_config_value(name, value);
            topic = topic.config(
                name,
                parsed.map_err(|why| FormError::invalid("configs", why))?,
            );
            command = command.option("--config", format!("{name}={value}"));
        }
        Ok((topic, command))
    }
}

fn create_page(viewer: &Viewer, form: &CreateForm, error: Option<FormError>) -> Response {
    let command = match form.parse() {
        Ok((_, command)) if !form.name.is_empty() => command,
        _ => Command::new("topic create").arg("NAME"),
    };
    form_page(
        viewer,
        "topic_create.html",
        error,
        values! { form, command },
    )
}

pub(super) async fn create_form(viewer: Viewer) -> Response {
    create_page(&viewer, &CreateForm::default(), None)
}

pub(super) async fn create(viewer: Viewer, Form(form): Form<CreateForm>) -> Response {
    let created = async {
        // A dot collides with an underscore, so such a name would keep the internal topic from being created.
        let name = form.name.trim().replace('.', "_");
        check_not_internal(&viewer, &name).map_err(|error| error.at("name"))?;
        let (topic, _) = form.parse()?;
        let created = viewer.client().admin().create_topic(&topic).await;
        created.map_err(|error| FormError::from_broker(error, CREATE_FIELDS))
    };
    match created.await {
        Ok(topic) => render::redirect(&viewer, &(path(&topic.name) + "?done=created")),
        Err(error) => create_page(&viewer, &form, Some(error)),
    }
}

#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct PartitionsForm {
    /// Not the number to add, so that submitting twice does not add twice.
    total: String,
    /// Whether the user accepts that the keys of a compacted topic move.
    remap_keys: bool,
}

/// Why more partitions need a confirmation. A key that moves leaves its old value behind, where nothing replaces it.
async fn remapping_risk(viewer: &Viewer, name: &str) -> Option<&'static str> {
    // Without the permission, the broker's refusal is the better explanation.
    if !may_change(viewer, Operation::Alter, name) {
        return None;
    }
    match is_compacted(viewer, name).await {
        Ok(Some(false)) => None,
        Ok(Some(true)) => Some("The topic is compacted"),
        Ok(None) | Err(_) => {
            Some("The topic's configuration could not be read, so it may be compacted")
        }
    }
}

async fn add_partitions_page(
    viewer: &Viewer,
    name: &str,
    current: Option<usize>,
    form: &PartitionsForm,
    error: Option<FormError>,
) -> Response {
    let command = Command::new("topic add-partitions")
        .arg(name)
        .option("--to", form.total.trim());
    let risk = remapping_risk(viewer, name).await;
    let context = values! { name, current, form, risk, command };
    form_page(viewer, "topic_add_partitions.html", error, context)
}

pub(super) async fn add_partitions_form(viewer: Viewer, Path(name): Path<String>) -> Response {
    if let Some(refusal) = refuse_internal(&viewer, &name) {
        return refusal;
    }
    let current = match describe_topic(&viewer, &name).await {
        Ok(topic) => topic.partitions.len(),
        Err(response) => return *response,
    };
    let form = PartitionsForm {
        total: (current + 1).to_string(),
        remap_keys: false,
    };
    add_partitions_page(&viewer, &name, Some(current), &form, None).await
}

pub(super) async fn add_partitions(
    viewer: Viewer,
    Path(name): Path<String>,
    Form(form): Form<PartitionsForm>,
) -> Response {
    if let Some(refusal) = refuse_internal(&viewer, &name) {
        return refusal;
    }
    let added = async {
        let text = form.total.trim();
        let invalid =
            |_| FormError::invalid("total", format!("{text:?} is not a number of partitions."));
        let total = text.parse().map_err(invalid)?;
        let is_allowed = form.remap_keys || remapping_risk(&viewer, &name).await.is_none();
        // Even without the confirmation, the broker says first whether the topic and the number are valid.
        let admin = viewer.client().admin();
        let added = admin.create_partitions(&name, total, !is_allowed).await;
        added.map_err(|e| FormError::from_broker(e, &[(ErrorCode::InvalidPartitions, "total")]))?;
        let why = "No partitions were added. Confirm below that keys may keep their old values.";
        is_allowed
            .then_some(())
            .ok_or_else(|| FormError::new(StatusCode::CONFLICT, why))
    };
    match added.await {
        Ok(()) => render::redirect(&viewer, &(path(&name) + "?done=added")),
        Err(error) => add_partitions_page(&viewer, &name, None, &form, Some(error)).await,
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct DeleteForm {
    confirmation: String,
}

fn delete_page(viewer: &Viewer, name: &str, typed: &str, error: Option<FormError>) -> Response {
    let command = Command::new("topic delete").arg(name);
    let context = values! { name, typed, command };
    form_page(viewer, "topic_delete.html", error, context)
}

pub(super) async fn delete_form(viewer: Viewer, Path(name): Path<String>) -> Response {
    refuse_internal(&viewer, &name).unwrap_or_else(|| delete_page(&viewer, &name, "", None))
}

pub(super) async fn delete(
    viewer: Viewer,
    Path(name): Path<String>,
    Form(form): Form<DeleteForm>,
) -> Response {
    if let Some(refusal) = refuse_internal(&viewer, &name) {
        return refusal;
    }
    let error = if form.confirmation.trim() == name {
        match viewer.client().admin().delete_topic(&name).await {
            Ok(()) => return render::redirect(&viewer, "/topics?done=deleted"),
            Err(error) => error.into(),
        }
    } else {
        FormError::invalid(
            "confirmation",
            format!("Nothing was deleted. Type {name} to confirm."),
        )
    };
    delete_page(&viewer, &name, &form.confirmation, Some(error))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(partitions: &str, configs: &str) -> Result<(NewTopic, Command), FormError> {
        let form = CreateForm {
            name: " orders ".into(),
            partitions: partitions.into(),
            configs: configs.into(),
            ..CreateForm::default()
        };
        form.parse()
    }

    #[test]
    fn the_form_takes_the_same_units_as_logctl() {
        let (topic, command) = parse("3", "\r\nretention.ms = 1h\r\n").unwrap();
        assert!(format!("{topic:?}").contains(r#""retention.ms": "3600000""#));
        let expected = "logctl topic create orders --partitions 3 --config retention.ms=1h";
        assert_eq!(command.to_string(), expected);
    }

    #[test]
    fn invalid_input_is_named() {
        for partitions in ["0", "-1", "1.5", "99999999999"] {
            let error = parse(partitions, "").unwrap_err();
            assert!(error.message.contains(partitions), "{error:?}");
        }
        let error = parse("", "a=1\n\nb").unwrap_err();
        assert!(error.message.starts_with("Line 3 "), "{error:?}");
    }
}
