//! Keeps the cluster's users in step with those in Kafka's settings: a JAAS entry, or Bitnami's variables.
//!
//! Promise: before it serves clients, a broker applies what has changed in its entry since its previous start. So a restart
//! with an unchanged entry undoes neither `logctl user` nor another broker's newer entry, and needs no metadata quorum.
//! A broker that has no record of its previous entry cannot tell which side is newer, and refuses one that differs.

use super::stored_config::stored_users;
use crate::access::{UserChange, Users};
use crate::cluster::{AlterAccessError, Cluster};
use crate::config::start::{Config, FirstUsers};
use crate::login::{FirstUserList, FirstUsersError, scram_credentials};
use logd_proto::scram::Mechanism;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::{JoinError, spawn_blocking};
use tokio::time::Instant;
use tracing::{info, warn};

/// In the data directory: the entry that this broker applied last, as SCRAM keys.
const APPLIED: &str = "jaas-users.json";

/// When all brokers restart with a changed entry, the first one waits for the others.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(120);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
pub enum JaasUsersError {
    #[error(
        "the users {0:?} in Kafka's settings are missing from the cluster, or have another password there, and this \
         broker cannot tell which is newer: write their current passwords or take them out of the settings, and run \
         `logctl user set` or `logctl user delete` for what must change in the cluster"
    )]
    Differ(Vec<String>),
    #[error("{path}, which records the users in Kafka's settings: {source}")]
    Record { path: PathBuf, source: io::Error },
    #[error("the changed users in Kafka's settings cannot be applied: {0}")]
    Refused(#[from] AlterAccessError),
    #[error(transparent)]
    Invalid(#[from] FirstUsersError),
    #[error("a start-up task failed: {0}")]
    Task(#[from] JoinError),
}

/// What a start changes in the cluster, by user name.
#[derive(Debug, Default, PartialEq, Eq)]
struct Plan {
    set: Vec<String>,
    delete: Vec<String>,
}

impl Plan {
    /// Takes milliseconds per user.
    fn new(
        entry: &FirstUsers,
        applied: Option<&Users>,
        cluster: &Users,
    ) -> Result<Self, JaasUsersError> {
        let known = applied.unwrap_or(cluster);
        let differing = entry
            .inline
            .iter()
            .filter(|(user, password)| !has_password(known, user, password.expose()));
        let set: Vec<String> = differing.map(|(user, _)| user.clone()).collect();
        if applied.is_none() && !set.is_empty() && !cluster.is_untouched() {
            return Err(JaasUsersError::Differ(set));
        }
        let delete = applied.map_or_else(Vec::new, |applied| unlisted(entry, applied));
        Ok(Self { set, delete })
    }

    fn is_empty(&self) -> bool {
        self.set.is_empty() && self.delete.is_empty()
    }

    fn changes(&self, entry: &FirstUsers) -> Result<Vec<UserChange>, FirstUsersError> {
        let mut changes = Vec::new();
        for (user, password) in &entry.inline {
            if self.set.contains(user) {
                changes.extend(scram_credentials(user, password.expose().as_bytes())?);
            }
        }
        for user in &self.delete {
            changes.extend(Mechanism::ALL.map(|mechanism| UserChange {
                user: user.clone(),
                mechanism: mechanism.name().to_owned(),
                keys: None,
            }));
        }
        Ok(changes)
    }
}

/// Whether the user exists, and no mechanism has another password.
fn has_password(users: &Users, user: &str, password: &str) -> bool {
    let mechanisms = Mechanism::ALL.into_iter();
    let mut stored = mechanisms.filter(|&mechanism| users.keys(user, mechanism).is_some());
    let matches = |mechanism| users.verify_password(user, password.as_bytes(), &[mechanism]);
    users.has(user) && stored.all(|mechanism| matches(mechanism).is_some())
}

fn unlisted(entry: &FirstUsers, users: &Users) -> Vec<String> {
    let names = users.iter().map(|(name, _)| name.to_owned());
    let unlisted = names.filter(|name| entry.inline.iter().all(|(user, _)| user != name));
    unlisted.collect()
}

pub(super) async fn apply(config: &Config, cluster: &Cluster) -> Result<(), JaasUsersError> {
    if !config.first_users.has_entry {
        return Ok(());
    }
    let entry = Arc::new(config.first_users.clone());
    let list = FirstUserList::read(&entry)?;
    let path = config.node.data_dir.join(APPLIED);
    let applied = Arc::new(read_applied(&path)?);
    let decide = || {
        let (entry, applied) = (entry.clone(), applied.clone());
        let users = cluster.view().users.clone();
        spawn_blocking(move || {
            let plan = Plan::new(&entry, Option::as_ref(&applied), &users)?;
            Ok::<_, JaasUsersError>((plan.changes(&entry)?, plan))
        })
    };
    let is_current = decide().await?.is_ok_and(|(_, plan)| plan.is_empty());
    if is_current && applied.is_some() {
        return Ok(());
    }
    if !is_current {
        await_quorum(cluster).await?;
        let (changes, plan) = decide().await??;
        if !plan.is_empty() {
            cluster.access.alter_users(changes).await?;
            info!(set = ?plan.set, deleted = ?plan.delete, "applied the changed users in Kafka's settings");
        }
    }
    spawn_blocking(move || {
        let mut users = Users::default();
        for change in list.credentials()? {
            users.change(change, "");
        }
        write_applied(&path, &users).map_err(|source| JaasUsersError::Record { path, source })
    })
    .await?
}

/// Returns once this broker has the newest metadata.
async fn await_quorum(cluster: &Cluster) -> Result<(), AlterAccessError> {
    let deadline = Instant::now() + QUORUM_TIMEOUT;
    while let Err(why) = cluster.metadata.read_barrier().await {
        if Instant::now() >= deadline {
            return Err(AlterAccessError::Unavailable(why));
        }
        warn!(%why, "waiting for the metadata quorum, to apply the users in Kafka's settings");
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    Ok(())
}

/// For `config check`: what the next start would do. Returns warnings.
pub(super) fn check(config: &Config) -> Result<Vec<String>, JaasUsersError> {
    let entry = &config.first_users;
    if !entry.has_entry {
        return Ok(Vec::new());
    }
    let cluster = match stored_users(config) {
        Ok(users) => users,
        Err(why) => {
            return Ok(vec![format!(
                "the users in Kafka's settings were not compared with the cluster's; run this as the broker's user: {why}"
            )]);
        }
    };
    let applied = read_applied(&config.node.data_dir.join(APPLIED))?;
    let Plan { set, delete } = Plan::new(entry, applied.as_ref(), &cluster)?;
    let mut warnings = Vec::new();
    if applied.is_none() && !cluster.is_empty() {
        warnings.push(
            "from the next start on, a user who is removed from Kafka's settings is deleted, and a changed password \
             there replaces the cluster's"
                .to_owned(),
        );
        let others = unlisted(entry, &cluster);
        if !others.is_empty() {
            warnings.push(format!(
                "the users {others:?} can log in, and are not in Kafka's settings: if they were removed from there, \
                 run `logctl user delete`"
            ));
        }
    }
    if applied.is_some() && !set.is_empty() {
        warnings.push(format!(
            "the next start sets the passwords of {set:?}, which are new in Kafka's settings"
        ));
    }
    if !delete.is_empty() {
        warnings.push(format!(
            "the next start deletes the users {delete:?}, who were removed from Kafka's settings"
        ));
    }
    Ok(warnings)
}

fn read_applied(path: &Path) -> Result<Option<Users>, JaasUsersError> {
    let read = fs::read(path).and_then(|bytes| {
        serde_json::from_slice::<Users>(&bytes).map_err(|_| {
            io::Error::other(
                "it is damaged: delete it, and compare `logctl user list` with those settings",
            )
        })
    });
    match read {
        Ok(users) => Ok(Some(users)),
        Err(source) if source.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => {
            let path = path.to_owned();
            Err(JaasUsersError::Record { path, source })
        }
    }
}

/// Atomic and durable. As a temporary file, it is readable only by its owner.
fn write_applied(path: &Path, users: &Users) -> io::Result<()> {
    let directory = path.parent().unwrap_or(Path::new("."));
    let mut file = tempfile::NamedTempFile::new_in(directory)?;
    file.write_all(&serde_json::to_vec(users)?)?;
    file.as_file().sync_data()?;
    file.persist(path)?;
    File::open(directory)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;
    use logd_crypto::Secret;

    fn entry(users: &[(&str, &str)]) -> FirstUsers {
        let inline = users.iter();
        let inline = inline.map(|(user, password)| ((*user).to_owned(), Secret::new(*password)));
        FirstUsers {
            file: None,
            inline: inline.collect(),
            has_entry: true,
        }
    }

    fn stored(users: &[(&str, &str)]) -> Users {
        let list = FirstUserList::read(&entry(users)).unwrap();
        let mut users = Users::default();
        for change in list.credentials().unwrap() {
            users.change(change, "secret");
        }
        users
    }

    #[test]
    fn only_what_has_changed_in_the_entry_is_applied() {
        let applied = stored(&[("kept", "a"), ("changed", "b"), ("removed", "c")]);
        let cluster = stored(&[("kept", "set by logctl"), ("other", "d")]);
        let entry = entry(&[("kept", "a"), ("changed", "new"), ("added", "e")]);
        let plan = Plan::new(&entry, Some(&applied), &cluster).unwrap();
        assert_eq!(plan.set, ["changed", "added"]);
        assert_eq!(plan.delete, ["removed"]);
    }

    #[test]
    fn without_a_record_the_entry_must_agree_with_a_cluster_that_has_had_users() {
        let cluster = stored(&[("ann", "a"), ("other", "b")]);
        let plan =
            |users: &[(&str, &str)], cluster: &Users| Plan::new(&entry(users), None, cluster);
        assert!(plan(&[("ann", "a")], &cluster).unwrap().is_empty());
        let error = plan(&[("ann", "leaked"), ("deleted", "c")], &cluster).unwrap_err();
        assert!(
            error.to_string().contains(r#"["ann", "deleted"]"#),
            "{error}"
        );
        assert_eq!(
            plan(&[("ann", "a")], &Users::default()).unwrap().set,
            ["ann"]
        );
    }

    #[test]
    fn the_record_keeps_its_format() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let keys = r#"{"salt":"AQ==","iterations":8192,"stored":"Ag==","server":"Aw=="}"#;
        let text = format!(r#"{{"users":{{"ann":{{"SCRAM-SHA-512":{keys}}}}}}}"#);
        fs::write(file.path(), &text).unwrap();
        let users = read_applied(file.path()).unwrap().unwrap();
        write_applied(file.path(), &users).unwrap();
        assert_eq!(fs::read_to_string(file.path()).unwrap(), text);
    }
}
