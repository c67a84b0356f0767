//! `logctl user key`: access keys for the S3 endpoint.
//!
//! A secret is printed once, on stdout, when its key is created.

use clap::Subcommand;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, ExitSummary, Failure};
use logctl_common::output::{Printable, Table};
use logd_client_tools::inspect::times;
use logd_proto::rpc::s3 as api;
use serde::Serialize;
use tonic::Code;

use crate::operator::{OperatorClient, RpcError, RpcOptions};

#[derive(Debug, Subcommand)]
pub enum Action {
    /// Create an access key and print its secret, which is not shown again
    Create {
        /// User name; requests signed with the key have the principal User:NAME. The user needs no password
        #[arg(value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
        user: String,
    },
    /// List access keys, without their secrets
    #[command(visible_alias = "ls")]
    List {
        /// Only the keys of this user
        #[arg(value_name = "NAME")]
        user: Option<String>,
    },
    /// Delete access keys; this also invalidates their presigned URLs
    #[command(visible_alias = "rm")]
    Delete {
        /// Access key ids
        #[arg(required = true, value_name = "ID")]
        ids: Vec<String>,
    },
}

#[derive(Debug, Serialize)]
struct AccessKey {
    access_key_id: String,
    user: String,
    /// Milliseconds since 1970.
    created_at: i64,
}

impl From<api::AccessKey> for AccessKey {
    fn from(key: api::AccessKey) -> Self {
        Self {
            access_key_id: key.access_key_id,
            user: key.user,
            created_at: key.created_ms,
        }
    }
}

#[derive(Serialize)]
struct NewAccessKey {
    #[serde(flatten)]
    key: AccessKey,
    secret_access_key: String,
}

impl Printable for NewAccessKey {
    /// The format of an environment file.
    fn table(&self) -> String {
        format!(
            "AWS_ACCESS_KEY_ID={}\nAWS_SECRET_ACCESS_KEY={}\n",
            self.key.access_key_id, self.secret_access_key
        )
    }
}

#[derive(Debug, Serialize)]
#[serde(transparent)]
struct AccessKeys(Vec<AccessKey>);

impl Printable for AccessKeys {
    fn table(&self) -> String {
        let mut table = Table::new(&["ACCESS-KEY-ID", "USER", "CREATED"]);
        for key in &self.0 {
            let created = times::format_local_seconds(key.created_at);
            table.row([key.access_key_id.clone(), key.user.clone(), created]);
        }
        table.render()
    }
}

/// Returns the new key and its secret.
pub async fn create(
    operator: &mut OperatorClient,
    user: &str,
) -> Result<(api::AccessKey, String), RpcError> {
    let what = format!("access key for {user:?}");
    let user = user.to_owned();
    let created = operator.call_s3(&what, |mut client| async move {
        let request = api::CreateAccessKeyRequest { user };
        client.create_access_key(request).await
    });
    let created = created.await?;
    Ok((created.key.unwrap_or_default(), created.secret_access_key))
}

/// Lists the keys of one user, or of all.
pub async fn list(
    operator: &mut OperatorClient,
    user: Option<&str>,
) -> Result<Vec<api::AccessKey>, RpcError> {
    let user = user.unwrap_or_default().to_owned();
    let listed = operator.call_s3("access keys", |mut client| async move {
        let request = api::ListAccessKeysRequest { user };
        client.list_access_keys(request).await
    });
    Ok(listed.await?.keys)
}

async fn delete(operator: &mut OperatorClient, id: &str) -> Result<AccessKey, Failure> {
    let access_key_id = id.to_owned();
    let what = format!("access key {id:?}");
    let deleted = operator.call_s3(&what, |mut client| async move {
        let request = api::DeleteAccessKeyRequest { access_key_id };
        client.delete_access_key(request).await
    });
    match deleted.await {
        Ok(key) => Ok(key.into()),
        Err(refused) if refused.code == Some(Code::NotFound) => {
            Err(Failure::from(refused).hint("`logctl user key list` shows the ids"))
        }
        Err(refused) => Err(refused.into()),
    }
}

pub async fn run(context: &Context, rpc: RpcOptions, action: Action) -> Result<Exit, Failure> {
    let mut operator = OperatorClient::new(context, rpc);
    match action {
        Action::Create { user } => {
            let (key, secret_access_key) = create(&mut operator, &user).await?;
            context.out.show(&NewAccessKey {
                key: key.into(),
                secret_access_key,
            })?;
            context.out.note(&format!(
                "the secret is not shown again; grant permissions with `logctl acl allow User:{} --bucket BUCKET`",
                user.escape_debug()
            ));
            Ok(Exit::Done)
        }
        Action::List { user } => {
            let keys = list(&mut operator, user.as_deref()).await?;
            let keys = keys.into_iter().map(AccessKey::from);
            context.out.show(&AccessKeys(keys.collect()))?;
            Ok(Exit::Done)
        }
        Action::Delete { ids } => {
            let (mut deleted, mut tally) = (Vec::new(), ExitSummary::default());
            for id in &ids {
                match delete(&mut operator, id).await {
                    Ok(key) => {
                        let note = format!("deleted {id} of {}", key.user.escape_debug());
                        context.out.note(&note);
                        deleted.push(key);
                        tally.record_success();
                    }
                    Err(failure) => tally.record_failure(context.out.fail(&failure)),
                }
            }
            context.out.show_json(&deleted)?;
            Ok(tally.exit())
        }
    }
}
