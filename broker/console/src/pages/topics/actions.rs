//! Creating a topic, adding partitions to it, and deleting it.

use std::str::FromStr;

use axum::Form;
use axum::extract::Path;
use axum::response::Response;
use logd_client_core::NewTopic;
use logd_client_tools::display::config_value;
use serde::{Deserialize, Serialize};

use super::path;
use crate::Viewer;
use crate::format::Command;
use crate::pages::forms::{FormError, form_page};
use crate::pages::records::describe_topic;
use crate::render::{self, values};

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

fn positive<T: FromStr + Default + PartialOrd>(label: &str, text: &str) -> Result<T, FormError> {
    let number = text.parse().ok().filter(|number| *number > T::default());
    number.ok_or_else(|| {
        FormError::invalid(format!(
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
            topic = topic.partitions(positive("The number of partitions", partitions)?);
            command = command.option("--partitions", partitions);
        }
        if !replicas.is_empty() {
            topic = topic.replicas(positive("The replication factor", replicas)?);
            command = command.option("--replicas", replicas);
        }
        let lines = self.configs.lines().map(str::trim).zip(1..);
        for (line, number) in lines.filter(|(line, _)| !line.is_empty()) {
            let Some((name, value)) = line.split_once('=') else {
                return Err(FormError::invalid(format!(
                    "Line {number} of the configs is {line:?}. Write name=value, such as retention.ms=7d."
                )));
            };
            let (name, value) = (name.trim(), value.trim());
            topic = topic.config(name, config_value(name, value));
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
        let (topic, _) = form.parse()?;
        Ok(viewer.client().admin().create_topic(&topic).await?)
    };
    match created.await {
        Ok(topic) => render::redirect(&viewer, &(path(&topic.name) + "?done=created")),
        Err(error) => create_page(&viewer, &form, Some(error)),
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct PartitionsForm {
    /// Not the number to add, so that submitting twice does not add twice.
    total: String,
}

fn add_partitions_page(
    viewer: &Viewer,
    name: &str,
    current: Option<usize>,
    total: &str,
    error: Option<FormError>,
) -> Response {
    let command = Command::new("topic add-partitions")
        .arg(name)
        .option("--to", total);
    let context = values! { name, current, total, command };
    form_page(viewer, "topic_add_partitions.html", error, context)
}

pub(super) async fn add_partitions_form(viewer: Viewer, Path(name): Path<String>) -> Response {
    let current = match describe_topic(&viewer, &name).await {
        Ok(topic) => topic.partitions.len(),
        Err(response) => return *response,
    };
    let total = (current + 1).to_string();
    add_partitions_page(&viewer, &name, Some(current), &total, None)
}

pub(super) async fn add_partitions(
    viewer: Viewer,
    Path(name): Path<String>,
    Form(form): Form<PartitionsForm>,
) -> Response {
    let (admin, total) = (viewer.client().admin(), form.total.trim());
    let error = match total.parse() {
        Ok(total) => match admin.add_partitions(&name, total, false).await {
            Ok(()) => return render::redirect(&viewer, &(path(&name) + "?done=added")),
            Err(error) => error.into(),
        },
        Err(_) => FormError::invalid(format!("{total:?} is not a number of partitions.")),
    };
    add_partitions_page(&viewer, &name, None, total, Some(error))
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
    delete_page(&viewer, &name, "", None)
}

pub(super) async fn delete(
    viewer: Viewer,
    Path(name): Path<String>,
    Form(form): Form<DeleteForm>,
) -> Response {
    let error = if form.confirmation.trim() == name {
        match viewer.client().admin().delete_topic(&name).await {
            Ok(()) => return render::redirect(&viewer, "/topics?done=deleted"),
            Err(error) => error.into(),
        }
    } else {
        FormError::invalid(format!("Nothing was deleted. Type {name} to confirm."))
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
