//! Adding and deleting an ACL. A GET shows the ACL for confirmation, and a POST of the same fields applies it.
//!
//! No change may take the viewer's own administration of the cluster away, so one administrator always remains.

use axum::Form;
use axum::extract::Query;
use axum::response::Response;
use http::StatusCode;
use logd_base::access::Host;
use logd_client_core::{Acl, Operation, ResourceKind};
use serde::{Deserialize, Serialize};

use crate::Viewer;
use crate::format::Command;
use crate::pages::forms::{FormError, form_page};
use crate::render::{self, values};

/// The kinds that the form offers, with the option of `logctl acl allow` and that of `acl delete`.
const KINDS: [(ResourceKind, &str, &str); 4] = [
    (ResourceKind::Topic, "--topic", "--topic"),
    (ResourceKind::Group, "--on-group", "--group"),
    (
        ResourceKind::TransactionalId,
        "--on-transactional-id",
        "--transactional-id",
    ),
    (ResourceKind::Cluster, "--on-cluster", "--on-cluster"),
];

/// The form's kind for a subject of the schema registry, whose ACLs are topic ACLs with a prefix.
const SUBJECT: &str = "subject";
const SUBJECT_PREFIX: &str = "subject:";

#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct AclForm {
    principal: String,
    permission: String,
    operation: String,
    kind: String,
    name: String,
    host: String,
    /// `literal` or `prefixed` for an existing ACL, whose name may end in a star. Otherwise a trailing star means a prefix.
    pattern: String,
}

impl From<&Acl> for AclForm {
    fn from(acl: &Acl) -> Self {
        Self {
            principal: acl.principal.clone(),
            permission: if acl.allowed { "allow" } else { "deny" }.to_owned(),
            operation: acl.operation.name().to_owned(),
            kind: acl.kind.name().to_owned(),
            name: acl.name.clone(),
            host: acl.host.clone(),
            pattern: if acl.is_prefix { "prefixed" } else { "literal" }.to_owned(),
        }
    }
}

impl AclForm {
    fn parse(&self, action: Action) -> Result<Acl, FormError> {
        let unknown = |field, what: &str, text: &str| {
            FormError::invalid(field, format!("{text:?} is not {what}."))
        };
        let operation = Operation::ALL
            .iter()
            .find(|known| known.name() == self.operation);
        let operation =
            *operation.ok_or_else(|| unknown("operation", "an operation", &self.operation))?;
        let (kind, prefix) = match ResourceKind::ALL
            .iter()
            .find(|known| known.name() == self.kind)
        {
            Some(kind) => (*kind, ""),
            None if self.kind == SUBJECT => (ResourceKind::Topic, SUBJECT_PREFIX),
            None => return Err(unknown("kind", "a kind of resource", &self.kind)),
        };
        let named = |name: &str| format!("{}{name}", if name.is_empty() { "" } else { prefix });
        let mut acl = Acl::allow(
            self.principal.trim(),
            operation,
            kind,
            &named(self.name.trim()),
        )
        .from_host(self.host.trim());
        if !self.pattern.is_empty() {
            (acl.principal, acl.name, acl.is_prefix) = (
                self.principal.clone(),
                named(&self.name),
                self.pattern == "prefixed",
            );
        }
        // An existing ACL can be deleted, however useless it is.
        if action == Action::Add {
            check_principal(&acl.principal)?;
            check_name(&acl)?;
            Host::parse(&acl.host).map_err(|why| FormError::invalid("host", format!("{why}.")))?;
        }
        if acl.name.is_empty() {
            return Err(FormError::invalid(
                "name",
                "Enter the resource's name, or * for all.",
            ));
        }
        match self.permission.as_str() {
            "allow" => Ok(acl),
            "deny" => Ok(acl.denied()),
            other => Err(unknown("permission", "allow or deny", other)),
        }
    }
}

/// The broker compares principals exactly, so a near miss would allow nothing and deny nothing.
fn check_principal(principal: &str) -> Result<(), FormError> {
    let why = match principal.strip_prefix("User:") {
        Some(name) if name.trim().is_empty() => {
            "has no name. Write User:NAME, or User:* for everybody".to_owned()
        }
        Some(name) if name != name.trim() => {
            format!(
                "has a space that would count as part of the name. Write User:{}",
                name.trim()
            )
        }
        // The subject of a wildcard certificate has a star, but not at its end.
        Some(name) if name != "*" && name.ends_with('*') => {
            "matches no other names, because only User:* is a pattern. Add an ACL for each user"
                .to_owned()
        }
        Some(_) => return Ok(()),
        None => "is not a principal. Write User:NAME, or User:* for everybody".to_owned(),
    };
    Err(FormError::invalid(
        "principal",
        format!("{principal:?} {why}."),
    ))
}

/// Refuses a name that no topic can have. One with a colon stands for a subject, a bucket or a node of the tree.
fn check_name(acl: &Acl) -> Result<(), FormError> {
    let is_topic = acl.kind == ResourceKind::Topic && acl.name != "*" && !acl.name.contains(':');
    let is_legal = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    match acl.name.chars().find(|c| is_topic && !is_legal(*c)) {
        None => Ok(()),
        Some(c) => Err(FormError::invalid(
            "name",
            format!("No topic has {c:?} in its name. Enter one name, or one prefix followed by *."),
        )),
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Action {
    Add,
    Delete,
}

fn command(action: Action, acl: &Acl) -> Command {
    let Some(&(_, when_added, when_deleted)) = KINDS.iter().find(|(kind, ..)| *kind == acl.kind)
    else {
        return Command::new("acl list").option("--principal", &acl.principal);
    };
    let (command, resource) = match (action, acl.allowed) {
        (Action::Add, true) => (Command::new("acl allow").arg(&acl.principal), when_added),
        (Action::Add, false) => (Command::new("acl deny").arg(&acl.principal), when_added),
        (Action::Delete, allowed) => {
            let command = Command::new("acl delete")
                .option("--principal", &acl.principal)
                .flag("--exact");
            (
                command.option("--permission", if allowed { "allow" } else { "deny" }),
                when_deleted,
            )
        }
    };
    let command = command
        .option("--operation", acl.operation.name())
        .option("--host", &acl.host);
    match (acl.kind, acl.pattern().strip_prefix(SUBJECT_PREFIX)) {
        (ResourceKind::Cluster, _) => command.flag(resource),
        (ResourceKind::Topic, Some(subject)) if !subject.is_empty() => {
            command.option("--subject", subject)
        }
        _ => command.option(resource, acl.pattern()),
    }
}

fn check_lockout(viewer: &Viewer, action: Action, acl: &Acl) -> Result<(), FormError> {
    match viewer.would_lose_administration(acl, action == Action::Add) {
        true => Err(FormError::lockout(
            "You could no longer manage users and ACLs after this change.",
        )),
        false => Ok(()),
    }
}

fn edit_page(viewer: &Viewer, form: &AclForm, error: Option<FormError>) -> Response {
    let operations: Vec<_> = Operation::ALL
        .iter()
        .map(|operation| [operation.name(); 2])
        .collect();
    let mut kinds = Vec::from(KINDS.map(|(kind, ..)| [kind.name(); 2]));
    kinds.extend(viewer.local_registry().map(|_| [SUBJECT; 2]));
    let command = Command::new("acl allow").flag("--help");
    form_page(
        viewer,
        "acl_form.html",
        error,
        values! { form, operations, kinds, command },
    )
}

/// `error` is that of an attempt to apply the change.
fn confirmation_page(
    viewer: &Viewer,
    action: Action,
    form: &AclForm,
    error: Option<FormError>,
) -> Response {
    let acl = match form.parse(action) {
        Ok(acl) => acl,
        Err(error) => return edit_page(viewer, form, Some(error)),
    };
    let lockout = check_lockout(viewer, action, &acl).err();
    let context = values! { action, form => AclForm::from(&acl), is_refused => lockout.is_some(), command => command(action, &acl) };
    form_page(viewer, "acl_confirm.html", error.or(lockout), context)
}

async fn submit(viewer: &Viewer, action: Action, form: &AclForm) -> Response {
    let applied = async {
        let (acl, admin) = (form.parse(action)?, viewer.client().admin());
        check_lockout(viewer, action, &acl)?;
        match action {
            Action::Add => admin.create_acls(&[acl]).await?,
            Action::Delete if admin.describe_acls().await?.contains(&acl) => {
                admin.delete_acls(&[acl]).await?
            }
            Action::Delete => {
                return Err(FormError::new(
                    StatusCode::BAD_REQUEST,
                    "There is no such ACL.",
                ));
            }
        }
        Ok(())
    };
    match (applied.await, action) {
        (Ok(()), Action::Add) => render::redirect(viewer, "/security/acls?done=acl-added"),
        (Ok(()), Action::Delete) => render::redirect(viewer, "/security/acls?done=acl-deleted"),
        (Err(error), _) => confirmation_page(viewer, action, form, Some(error)),
    }
}

pub(super) async fn new_form(viewer: Viewer, Query(form): Query<AclForm>) -> Response {
    edit_page(&viewer, &form, None)
}

pub(super) async fn confirm_add(viewer: Viewer, Query(form): Query<AclForm>) -> Response {
    confirmation_page(&viewer, Action::Add, &form, None)
}

pub(super) async fn confirm_delete(viewer: Viewer, Query(form): Query<AclForm>) -> Response {
    confirmation_page(&viewer, Action::Delete, &form, None)
}

pub(super) async fn add(viewer: Viewer, Form(form): Form<AclForm>) -> Response {
    submit(&viewer, Action::Add, &form).await
}

pub(super) async fn delete(viewer: Viewer, Form(form): Form<AclForm>) -> Response {
    submit(&viewer, Action::Delete, &form).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_existing_acl_returns_from_its_form_unchanged() {
        let prefixed = Acl::allow("User:ann ", Operation::Read, ResourceKind::Group, "a*").denied();
        let mut literal = prefixed.clone();
        (literal.name, literal.is_prefix) = ("a*".into(), false);
        for acl in [prefixed, literal] {
            assert_eq!(AclForm::from(&acl).parse(Action::Delete).unwrap(), acl);
        }
    }

    #[test]
    fn an_acl_that_could_never_apply_is_refused_at_its_field() {
        for (principal, topic, host, field) in [
            ("User:ann", "orders*", "10.0.0.0/24", None),
            ("User:*", "*", "*", None),
            ("User:CN=*.example.org,O=A B", "bucket:photos", "*", None),
            ("User: ann", "orders", "*", Some("principal")),
            ("User :ann", "orders", "*", Some("principal")),
            ("user:ann", "orders", "*", Some("principal")),
            ("User:", "orders", "*", Some("principal")),
            ("User:app-*", "orders", "*", Some("principal")),
            ("User:ann", "orders, payments", "*", Some("name")),
            ("User:ann", "*-events", "*", Some("name")),
            ("User:ann", "", "*", Some("name")),
            ("User:ann", "orders", "localhost", Some("host")),
        ] {
            let acl = Acl::allow(principal, Operation::Read, ResourceKind::Topic, topic);
            let refusal = AclForm::from(&acl.from_host(host)).parse(Action::Add).err();
            assert_eq!(
                refusal.map(|error| error.field),
                field.map(Some),
                "{principal} {topic} {host}"
            );
        }
    }
}
