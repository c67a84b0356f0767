//! The lists of users, ACLs, denied requests, quotas and S3 access keys.

mod acls;
mod certificates;
mod users;

use axum::Router;
use axum::response::Response;
use axum::routing::get;
use logd_client_core::error::AdminError;
use logd_client_core::{Acl, ErrorCode, Operation, ResourceKind};
use serde::Serialize;

use crate::Viewer;
use crate::format::Command;
use crate::listing::{Column, ListQuery, Listing};
use crate::render::{self, Notices, values};

pub(super) fn routes() -> Router {
    Router::new()
        .route("/security", get(users))
        .route("/security/acls", get(acls))
        .route(
            "/security/users/create",
            get(users::create_form).post(users::create),
        )
        .route(
            "/security/users/password",
            get(users::password_form).post(users::change_password),
        )
        .route(
            "/security/users/delete",
            get(users::delete_form).post(users::delete),
        )
        .route("/security/acls/new", get(acls::new_form))
        .route("/security/acls/add", get(acls::confirm_add).post(acls::add))
        .route(
            "/security/acls/delete",
            get(acls::confirm_delete).post(acls::delete),
        )
        .route("/security/certificates", get(certificates::list))
        .route("/security/denials", get(denials))
        .route("/security/quotas", get(quotas))
        .route("/security/keys", get(access_keys))
}

/// `list` is `None` if it could not be loaded.
fn show<T: Serialize>(
    viewer: &Viewer,
    view: &str,
    command: &'static str,
    notices: &Notices,
    list: Option<Listing<T>>,
) -> Response {
    let context = values! {
        view, notices, list,
        command => Command::new(command),
        has_access_keys => viewer.features().buckets,
        may_alter => viewer.permits(Operation::Alter, ResourceKind::Cluster, "kafka-cluster"),
    };
    render::page(viewer, "security.html", context)
}

/// Confirms the change from which a form has redirected.
fn notices_after(query: &ListQuery) -> Notices {
    let notices = Notices::default();
    match query.get("done") {
        Some("user-created") => {
            notices.success("The user was created. Add ACLs to let it do something.")
        }
        Some("password-changed") => notices.success("The password was changed."),
        Some("user-deleted") => notices.success("The user was deleted. Its ACLs remain."),
        Some("acl-added") => notices.success("The ACL was added."),
        Some("acl-deleted") => notices.success("The ACL was deleted."),
        _ => {}
    }
    notices
}

#[derive(Debug, Serialize)]
struct UserRow {
    name: String,
    mechanisms: Vec<&'static str>,
}

async fn users(viewer: Viewer, query: ListQuery) -> Response {
    const COLUMNS: &[Column<UserRow>] = &[("name", |row| row.name.as_str().into())];
    let (admin, notices) = (viewer.client().admin(), notices_after(&query));
    let list = notices
        .load("the users", admin.list_users())
        .await
        .map(|users| {
            let rows = users.into_iter().map(|user| UserRow {
                name: user.name,
                mechanisms: user.mechanisms.iter().map(|m| m.name()).collect(),
            });
            query.list(rows.collect(), |row| row.name.clone(), COLUMNS)
        });
    show(&viewer, "Users", "user list", &notices, list)
}

#[derive(Debug, Serialize)]
struct AclRow {
    principal: String,
    permission: &'static str,
    operation: &'static str,
    kind: &'static str,
    pattern: String,
    host: String,
    form: acls::AclForm,
}

impl AclRow {
    fn new(acl: Acl) -> AclRow {
        let (pattern, form) = (acl.pattern(), (&acl).into());
        // The ACLs of the tree, buckets and subjects are stored as those of topics such as `bucket:photos`.
        let (kind, pattern) = match (acl.kind, pattern.split_once(':')) {
            (ResourceKind::Topic, Some(("tree", path))) => ("tree", path),
            (ResourceKind::Topic, Some(("bucket", name))) => ("bucket", name),
            (ResourceKind::Topic, Some(("subject", name))) => ("subject", name),
            (kind, _) => (kind.name(), pattern.as_str()),
        };
        AclRow {
            principal: acl.principal,
            permission: if acl.allowed { "allow" } else { "deny" },
            operation: acl.operation.name(),
            kind,
            pattern: pattern.to_owned(),
            host: acl.host,
            form,
        }
    }
}

async fn acls(viewer: Viewer, query: ListQuery) -> Response {
    const COLUMNS: &[Column<AclRow>] = &[
        ("principal", |row| row.principal.as_str().into()),
        ("permission", |row| row.permission.into()),
        ("operation", |row| row.operation.into()),
        ("kind", |row| row.kind.into()),
        ("pattern", |row| row.pattern.as_str().into()),
        ("host", |row| row.host.as_str().into()),
    ];
    let (admin, notices) = (viewer.client().admin(), notices_after(&query));
    let load = async {
        match admin.describe_acls().await {
            Err(error) if error.kafka_code() == Some(ErrorCode::SecurityDisabled) => {
                notices.warn("Authorization is off, so every client may do everything.");
                Ok::<_, AdminError>(Vec::new())
            }
            acls => acls,
        }
    };
    let searched = |row: &AclRow| {
        [
            &row.principal,
            row.permission,
            row.operation,
            row.kind,
            &row.pattern,
            &row.host,
        ]
        .join(" ")
    };
    let acls = notices.load("the ACLs", load).await;
    let list = acls.map(|acls| {
        query.list(
            acls.into_iter().map(AclRow::new).collect(),
            searched,
            COLUMNS,
        )
    });
    show(&viewer, "ACLs", "acl list", &notices, list)
}

#[derive(Debug, Serialize)]
struct DenialRow {
    principal: String,
    operation: Option<&'static str>,
    kind: Option<&'static str>,
    resource: String,
    address: String,
    broker: i32,
    times: u64,
    age_ms: u64,
}

async fn denials(viewer: Viewer, query: ListQuery) -> Response {
    const COLUMNS: &[Column<DenialRow>] = &[
        ("age", |row| row.age_ms.into()),
        ("principal", |row| row.principal.as_str().into()),
        ("resource", |row| row.resource.as_str().into()),
        ("times", |row| row.times.into()),
    ];
    let notices = Notices::default();
    let security = notices.fetch("the denials", viewer.security()).await;
    let list = security.map(|security| {
        for id in &security.silent {
            notices.warn(format!(
                "The denials of broker {id} are missing: it did not answer."
            ));
        }
        let mut rows = Vec::new();
        for broker in &security.brokers {
            if broker.acls == "log" {
                notices.warn("With auth.acls = \"log\", these requests were still served.");
            }
            rows.extend(broker.denials.iter().map(|denial| {
                let operation = Operation::ALL
                    .iter()
                    .find(|known| **known as i32 == denial.operation);
                let kind = ResourceKind::ALL
                    .iter()
                    .find(|known| **known as i32 == denial.resource_kind);
                DenialRow {
                    principal: denial.principal.clone(),
                    operation: operation.map(|operation| operation.name()),
                    kind: kind.map(|kind| kind.name()),
                    resource: denial.resource.clone(),
                    address: denial.address.clone(),
                    broker: broker.node_id,
                    times: denial.times,
                    age_ms: denial.seconds_ago.saturating_mul(1000),
                }
            }));
        }
        let searched =
            |row: &DenialRow| format!("{} {} {}", row.principal, row.resource, row.address);
        query.list(rows, searched, COLUMNS)
    });
    show(&viewer, "Denials", "security denied", &notices, list)
}

#[derive(Debug, Serialize)]
struct QuotaRow {
    user: Option<String>,
    client_id: Option<String>,
    ip: Option<String>,
    produce: Option<u64>,
    consume: Option<u64>,
    request_percentage: Option<String>,
    mutation_rate: Option<String>,
    connection_rate: Option<u32>,
}

async fn quotas(viewer: Viewer, query: ListQuery) -> Response {
    const COLUMNS: &[Column<QuotaRow>] = &[
        ("user", |row| row.user.as_deref().into()),
        ("client", |row| row.client_id.as_deref().into()),
        ("ip", |row| row.ip.as_deref().into()),
        ("produce", |row| row.produce.into()),
        ("consume", |row| row.consume.into()),
    ];
    let (admin, notices) = (viewer.client().admin(), Notices::default());
    let list = notices
        .load("the quotas", admin.describe_quotas())
        .await
        .map(|quotas| {
            let rows = quotas.into_iter().map(|quota| QuotaRow {
                user: quota.user,
                client_id: quota.client_id,
                produce: quota.produce,
                consume: quota.consume,
                ip: quota.ip,
                request_percentage: quota.request_percentage.map(|rate| rate.to_string()),
                mutation_rate: quota.mutation_rate.map(|rate| rate.to_string()),
                connection_rate: quota.connection_rate,
            });
            let searched = |row: &QuotaRow| {
                [&row.user, &row.client_id, &row.ip]
                    .map(|name| name.as_deref().unwrap_or_default())
                    .join(" ")
            };
            query.list(rows.collect(), searched, COLUMNS)
        });
    show(&viewer, "Quotas", "quota list", &notices, list)
}

#[derive(Debug, Serialize)]
struct AccessKeyRow {
    id: String,
    user: String,
    created: i64,
}

async fn access_keys(viewer: Viewer, query: ListQuery) -> Response {
    const COLUMNS: &[Column<AccessKeyRow>] = &[
        ("user", |row| row.user.as_str().into()),
        ("id", |row| row.id.as_str().into()),
        ("created", |row| row.created.into()),
    ];
    let notices = Notices::default();
    let list = notices
        .fetch("the access keys", viewer.access_keys())
        .await
        .map(|keys| {
            let rows = keys.iter().map(|key| AccessKeyRow {
                id: key.access_key_id.clone(),
                user: key.user.clone(),
                created: key.created_ms,
            });
            query.list(
                rows.collect(),
                |row| format!("{} {}", row.user, row.id),
                COLUMNS,
            )
        });
    show(&viewer, "Access keys", "user key list", &notices, list)
}
