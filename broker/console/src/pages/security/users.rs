//! Creating a user, changing its password, and deleting it.

use axum::Form;
use axum::extract::Query;
use axum::response::Response;
use serde::Deserialize;

use crate::Viewer;
use crate::format::Command;
use crate::pages::forms::{FormError, form_page};
use crate::render::{self, values};

/// Has no `Debug`, and is never given to a template, because it holds a password.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct UserForm {
    name: String,
    password: String,
    repeated: String,
    confirmation: String,
}

#[derive(Clone, Copy, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "lowercase")]
enum Action {
    Create,
    Password,
    Delete,
}

fn page(viewer: &Viewer, action: Action, name: &str, error: Option<FormError>) -> Response {
    let subcommand = if action == Action::Delete {
        "user delete"
    } else {
        "user set"
    };
    let command = Command::new(subcommand).arg(if name.is_empty() { "NAME" } else { name });
    form_page(
        viewer,
        "user_form.html",
        error,
        values! { action, name, command },
    )
}

impl UserForm {
    fn password(&self) -> Result<&[u8], FormError> {
        match self.password.as_str() {
            "" => Err(FormError::invalid("password", "Enter a password.")),
            password if password == self.repeated => Ok(password.as_bytes()),
            _ => Err(FormError::invalid("repeated", "The two passwords differ.")),
        }
    }

    fn confirm(&self) -> Result<(), FormError> {
        match self.confirmation.trim() == self.name.trim() {
            true => Ok(()),
            false => Err(FormError::invalid(
                "confirmation",
                format!("Nothing was changed. Type {} to confirm.", self.name),
            )),
        }
    }

    async fn apply(&self, viewer: &Viewer, action: Action) -> Result<&'static str, FormError> {
        let admin = viewer.client().admin();
        let name = if action == Action::Create {
            self.name.trim()
        } else {
            &self.name
        };
        if name.is_empty() {
            return Err(FormError::invalid("name", "Enter the user's name."));
        }
        let exists = admin
            .list_users()
            .await?
            .iter()
            .any(|user| user.name == name);
        match (action, exists) {
            (Action::Create, false) => admin
                .upsert_user(name, self.password()?)
                .await
                .map(|()| "user-created"),
            (Action::Create, true) => {
                return Err(FormError::invalid(
                    "name",
                    format!("The user {name} exists already."),
                ));
            }
            (_, false) => {
                return Err(FormError::invalid(
                    "name",
                    format!("There is no user {name}."),
                ));
            }
            (Action::Password, true) => {
                self.confirm()?;
                admin
                    .upsert_user(name, self.password()?)
                    .await
                    .map(|()| "password-changed")
            }
            (Action::Delete, true) if viewer.principal().strip_prefix("User:") == Some(name) => {
                return Err(FormError::lockout(
                    "You cannot delete the user that you are signed in as.",
                ));
            }
            (Action::Delete, true) => {
                self.confirm()?;
                admin.delete_user(name).await.map(|()| "user-deleted")
            }
        }
        .map_err(FormError::from)
    }

    async fn submit(&self, viewer: &Viewer, action: Action) -> Response {
        match self.apply(viewer, action).await {
            Ok(done) => render::redirect(viewer, &format!("/security?done={done}")),
            Err(error) => page(viewer, action, &self.name, Some(error)),
        }
    }
}

pub(super) async fn create_form(viewer: Viewer) -> Response {
    page(&viewer, Action::Create, "", None)
}

pub(super) async fn password_form(viewer: Viewer, Query(form): Query<UserForm>) -> Response {
    page(&viewer, Action::Password, &form.name, None)
}

pub(super) async fn delete_form(viewer: Viewer, Query(form): Query<UserForm>) -> Response {
    page(&viewer, Action::Delete, &form.name, None)
}

pub(super) async fn create(viewer: Viewer, Form(form): Form<UserForm>) -> Response {
    form.submit(&viewer, Action::Create).await
}

pub(super) async fn change_password(viewer: Viewer, Form(form): Form<UserForm>) -> Response {
    form.submit(&viewer, Action::Password).await
}

pub(super) async fn delete(viewer: Viewer, Form(form): Form<UserForm>) -> Response {
    form.submit(&viewer, Action::Delete).await
}
