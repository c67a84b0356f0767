//! Creating and deleting a topic. A rejected form is shown again with its input and the broker's reason.

use std::str::FromStr;

use axum::Form;
use axum::extract::Path;
use axum::response::Response;
use http::StatusCode;
use logd_client::NewTopic;
use logd_client::display::config_value;
use logd_client::error::AdminError;
use serde::{Deserialize, Serialize};

use super::path;
use crate::Viewer;
use crate::format::Command;
use crate::render::{self, SourceError, values};

#[derive(Debug)]
pub(super) struct FormError {
    pub status: StatusCode,
    pub message: String,
}

impl FormError {
    fn invalid(message: String) -> FormError {
        let status = StatusCode::BAD_REQUEST;
        FormError { status, message }
    }
}

impl From<AdminError> for FormError {
    fn from(error: AdminError) -> FormError {
        let (status, message) = if error.is_denied() {
            let message = format!("You do not have permission to do this: {error}");
            (StatusCode::FORBIDDEN, message)
        } else if error.is_retriable() && !super::is_unknown_topic(&error) {
            let message =
                format!("The change was not confirmed, but may still take effect: {error}");
            (StatusCode::SERVICE_UNAVAILABLE, message)
        } else {
            let message = format!("The broker rejected this: {error}");
            (StatusCode::BAD_REQUEST, message)
        };
        FormError { status, message }
    }
}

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

fn form_page(
    viewer: &Viewer,
    template: &str,
    error: Option<FormError>,
    context: minijinja::Value,
) -> Response {
    let status = error.as_ref().map_or(StatusCode::OK, |error| error.status);
    let context = minijinja::context! { error => error.map(|error| error.message), ..context };
    render::page_with_status(viewer, status, template, context)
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
