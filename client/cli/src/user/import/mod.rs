//! `logctl user import`: copies the SCRAM credentials that Kafka stores, so that its users keep their passwords.
//!
//! The keys allow passwords to be guessed offline. No message quotes the input, except for users' names.

mod credentials;
mod files;
mod metadata_dump;
#[cfg(test)]
mod tests;
mod zookeeper_nodes;

use std::path::PathBuf;

use clap::Args;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::{Printable, Table, count};
use logd_proto::rpc::admin::{self as api, UserImportAction as Action};
use serde::Serialize;

use crate::operator::{OperatorClient, RpcOptions};

const USERS_PER_REQUEST: usize = 500;

#[derive(Debug, Args)]
pub struct ImportOptions {
    /// The output of `kafka-dump-log.sh --cluster-metadata-decoder` for the newest snapshot and the log after it, or of
    /// `kafka-configs.sh --zookeeper HOST --describe --entity-type users`; - reads stdin
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Replace all credentials of users that exist already, instead of skipping them
    #[arg(long)]
    overwrite: bool,
    /// Accept names with `?`, which Kafka's tools print for characters that their locale lacks
    #[arg(long)]
    verbatim_names: bool,
    /// Import the users instead of only printing the plan
    #[arg(long)]
    execute: bool,
    #[command(flatten)]
    rpc: RpcOptions,
}

#[derive(Debug, Serialize)]
struct ImportPlan {
    executed: bool,
    users: Vec<PlannedUser>,
}

#[derive(Debug, Serialize)]
struct PlannedUser {
    user: String,
    mechanisms: Vec<String>,
    action: &'static str,
    detail: String,
}

impl PlannedUser {
    fn new(user: &api::ImportedUser, result: &api::UserImportResult) -> Self {
        let (action, detail) = match result.action() {
            Action::Create => ("create", ""),
            Action::Overwrite => ("overwrite", ""),
            Action::None if user.credentials.is_empty() => ("none", "deleted on the source"),
            Action::None => ("none", "already the same"),
            Action::Skip => ("skip", result.reason.as_str()),
            Action::Refuse => ("refuse", result.reason.as_str()),
        };
        Self {
            user: user.name.clone(),
            mechanisms: user
                .credentials
                .iter()
                .map(|credential| credential.mechanism.clone())
                .collect(),
            action,
            detail: detail.to_owned(),
        }
    }
}

impl Printable for ImportPlan {
    fn table(&self) -> String {
        let mut table = Table::new(&["USER", "MECHANISMS", "ACTION", "DETAIL"]);
        for user in &self.users {
            table.row([
                user.user.clone(),
                user.mechanisms.join(","),
                user.action.to_owned(),
                user.detail.clone(),
            ]);
        }
        table.render()
    }
}

/// The input may have no trace of a user that Kafka has deleted since an earlier import. `source` is sorted by name.
async fn local_users_warning(
    context: &Context,
    operator: &mut OperatorClient,
    source: &[api::ImportedUser],
) -> Option<String> {
    const ADVICE: &str = "delete those that Kafka has deleted";
    const NAMED_MAX: usize = 20;
    let listed = async { operator.kafka(context).await.ok()?.list_users().await.ok() };
    let Some(mut local) = listed.await else {
        return Some(format!(
            "the users that exist only here could not be listed: see `logctl user list`, and {ADVICE}"
        ));
    };
    local.retain(|user| {
        source
            .binary_search_by(|known| known.name.cmp(&user.name))
            .is_err()
    });
    let names = Vec::from_iter(local.iter().take(NAMED_MAX).map(|user| &user.name));
    let users = count(local.len() as u64, "user");
    (!local.is_empty())
        .then(|| format!("the input lacks {users} of this cluster, including {names:?}: {ADVICE}"))
}

pub async fn run(context: &Context, import: ImportOptions) -> Result<Exit, Failure> {
    let ImportOptions {
        files,
        overwrite,
        verbatim_names,
        execute,
        rpc,
    } = import;
    let (source, out) = (files::read(&files)?, context.out);
    if let Some(extent) = &source.recency_note {
        out.note(extent);
    }
    let users = source.into_users();
    let is_garbled =
        |user: &&api::ImportedUser| user.name.contains(['?', char::REPLACEMENT_CHARACTER]);
    if let Some(user) = users.iter().find(is_garbled).filter(|_| !verbatim_names) {
        let message = format!(
            "the name {:?} may have lost characters outside ASCII; nothing was changed",
            user.name
        );
        return Err(Failure::new(Exit::Failed, message).hint(
            "run Kafka's tool with LC_ALL=C.UTF-8, or pass --verbatim-names if the name is right",
        ));
    }
    let (mut operator, mut results) = (OperatorClient::new(context, rpc), Vec::new());
    for chunk in users.chunks(USERS_PER_REQUEST) {
        let what = format!(
            "users {} to {} of {}",
            results.len() + 1,
            results.len() + chunk.len(),
            users.len()
        );
        let request = api::ImportUsersRequest {
            users: chunk.to_vec(),
            overwrite,
            execute,
        };
        let response = operator
            .call_admin(&what, |mut client| async move {
                client.import_users(request).await
            })
            .await?;
        if response.results.len() != chunk.len() {
            return Err(Failure::new(
                Exit::Failed,
                format!("{what}: the broker's response is incomplete"),
            ));
        }
        results.extend(response.results);
    }
    let planned = users
        .iter()
        .zip(&results)
        .map(|(user, result)| PlannedUser::new(user, result));
    out.show(&ImportPlan {
        executed: execute,
        users: planned.collect(),
    })?;

    if let Some(warning) = local_users_warning(context, &mut operator, &users).await {
        out.warn(&warning);
    }
    let count_of = |action| {
        results
            .iter()
            .filter(|result| result.action() == action)
            .count() as u64
    };
    if count_of(Action::Skip) > 0 {
        out.warn(&format!(
            "skipping {} whose credentials differ from the source's",
            count(count_of(Action::Skip), "user")
        ));
    }
    out.note(&match (
        count_of(Action::Create) + count_of(Action::Overwrite),
        execute,
    ) {
        (0, _) => "there is nothing to import".to_owned(),
        (changed, true) => format!("imported {}", count(changed, "user")),
        (changed, false) => format!(
            "nothing was changed; --execute imports {}",
            count(changed, "user")
        ),
    });
    match count_of(Action::Refuse) {
        0 => Ok(Exit::Done),
        refused => Err(Failure::new(
            Exit::Failed,
            format!("{} cannot be imported", count(refused, "user")),
        )),
    }
}
