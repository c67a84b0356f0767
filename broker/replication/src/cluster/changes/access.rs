//! ACLs, users, access keys and quotas, which the metadata keeps.
//!
//! Promise: a change is made as a whole or not at all. When it is answered it counts on this broker, and on the others that
//! it hears, unless one of them is slow.
//! Not here: what ACLs mean (`access`).

use crate::access::{AccessKeyChange, AccessKeyError, Acl, QuotaChange, UserChange};
use crate::cluster::handle::Cluster;
use crate::cluster::metadata::command::{Answer, Command, Refusal};
use crate::cluster::metadata::level::AboveLevel;
use crate::cluster::metadata::state::ClusterState;
use crate::raft::{DiskId, ProposeError};
use logd_proto::rpc::peer::envelope::Body;
use logd_proto::rpc::v1 as rpc;
use std::sync::Arc;
use std::time::Duration;

/// How many ACLs there may be, how many users, and how many that have quotas. Each snapshot of the metadata contains all of them. The numbers are
/// part of the format: brokers with different limits would come to different states.
pub const ACLS_MAX: usize = 50_000;
pub const USERS_MAX: usize = 50_000;
pub const QUOTAS_MAX: usize = 50_000;

/// How long a change waits for other brokers, and how often they are asked.
const OTHERS_PATIENCE: Duration = Duration::from_secs(1);
const ASK_AGAIN: Duration = Duration::from_millis(5);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AlterAccessError {
    #[error(
        "the limit of {ACLS_MAX} ACLs would be exceeded; one prefixed ACL can replace many literal ones"
    )]
    TooManyAcls,
    #[error("there would be more than {USERS_MAX} users")]
    TooManyUsers,
    #[error(
        "more than {QUOTAS_MAX} users, clients and addresses would have quotas; use a default quota instead"
    )]
    TooManyQuotas,
    #[error(transparent)]
    AccessKey(#[from] AccessKeyError),
    #[error(transparent)]
    AboveLevel(#[from] AboveLevel),
    #[error("{0}")]
    Unavailable(String),
}

impl ClusterState {
    pub(in crate::cluster) fn alter_acls(&mut self, add: Vec<Acl>, remove: &[Acl]) -> Answer {
        let new = add.iter().filter(|acl| !self.acls.contains(acl)).count();
        if new > 0 && self.acls.len() + new > ACLS_MAX {
            return Answer::Refused(Refusal::TooManyAcls);
        }
        let acls = Arc::make_mut(&mut self.acls);
        for acl in remove {
            acls.remove(acl);
        }
        for acl in add {
            acls.insert(acl);
        }
        Answer::Done
    }

    pub(in crate::cluster) fn alter_users(
        &mut self,
        changes: Vec<UserChange>,
        secret: &str,
    ) -> Answer {
        let new = changes.iter().filter(|c| !self.users.has(&c.user)).count();
        if new > 0 && self.users.len() + new > USERS_MAX {
            return Answer::Refused(Refusal::TooManyUsers);
        }
        let users = Arc::make_mut(&mut self.users);
        let mut lost_password = Vec::new();
        for change in changes {
            if change.keys.is_none() && users.has(&change.user) {
                lost_password.push(change.user.clone());
            }
            users.change(change, secret);
        }
        // A user is deleted by removing the last password.
        for user in lost_password.iter().filter(|user| !users.has(user)) {
            Arc::make_mut(&mut self.access_keys).delete_keys_of(user);
        }
        Answer::Done
    }

    /// Whether the cluster is new: it has never had a user, and has no topics but internal ones.
    pub fn takes_first_users(&self) -> bool {
        self.users.is_untouched() && self.topics.values().all(|topic| topic.internal)
    }

    pub(in crate::cluster) fn create_first_users(
        &mut self,
        changes: Vec<UserChange>,
        secret: &str,
    ) -> Answer {
        match self.takes_first_users() {
            true => self.alter_users(changes, secret),
            false => Answer::Refused(Refusal::Founded(self.cluster.clone().unwrap_or_default())),
        }
    }

    pub(in crate::cluster) fn alter_access_keys(&mut self, change: AccessKeyChange) -> Answer {
        match Arc::make_mut(&mut self.access_keys).apply(change) {
            Ok(()) => Answer::Done,
            Err(error) => Answer::Refused(Refusal::AccessKey(error)),
        }
    }

    pub(in crate::cluster) fn alter_quotas(&mut self, changes: Vec<QuotaChange>) -> Answer {
        let new = changes.iter().filter(|c| !self.quotas.has(&c.entity));
        let new = new.filter(|c| c.limit.is_some()).count();
        if new > 0 && self.quotas.len() + new > QUOTAS_MAX {
            return Answer::Refused(Refusal::TooManyQuotas);
        }
        let quotas = Arc::make_mut(&mut self.quotas);
        for change in changes {
            quotas.change(change);
        }
        Answer::Done
    }
}

impl Cluster {
    /// Adds ACLs and removes others. What is there already, or is not there, is no error.
    ///
    /// # Errors
    /// If there would be too many, or the metadata group does not accept the command.
    pub async fn alter_acls(
        &self,
        add: Vec<Acl>,
        remove: Vec<Acl>,
    ) -> Result<(), AlterAccessError> {
        self.alter_access(Command::AlterAcls { add, remove }).await
    }

    /// Gives users keys, or takes them away.
    ///
    /// # Errors
    /// As [`Cluster::alter_acls`].
    pub async fn alter_users(&self, changes: Vec<UserChange>) -> Result<(), AlterAccessError> {
        let secret = format!("{:032x}", rand::random::<u128>());
        self.alter_access(Command::AlterUsers { changes, secret })
            .await
    }

    /// Creates users if the cluster is new. Returns whether it was.
    ///
    /// # Errors
    /// As [`Cluster::alter_acls`].
    pub async fn create_first_users(
        &self,
        changes: Vec<UserChange>,
    ) -> Result<bool, AlterAccessError> {
        let secret = format!("{:032x}", rand::random::<u128>());
        match self
            .propose(Command::CreateFirstUsers { changes, secret })
            .await
        {
            Ok(Answer::Refused(Refusal::Founded(_))) => Ok(false),
            answer => self.access_altered(answer).await.map(|()| true),
        }
    }

    /// Creates or deletes an access key of the S3 endpoint.
    ///
    /// # Errors
    /// As [`Cluster::alter_acls`], and if a new key derives from another master secret than the existing ones.
    pub async fn alter_access_keys(&self, change: AccessKeyChange) -> Result<(), AlterAccessError> {
        self.alter_access(Command::AlterAccessKeys(change)).await
    }

    /// Sets quotas, or takes them back.
    ///
    /// # Errors
    /// As [`Cluster::alter_acls`].
    pub async fn alter_quotas(&self, changes: Vec<QuotaChange>) -> Result<(), AlterAccessError> {
        self.alter_access(Command::AlterQuotas { changes }).await
    }

    /// Waits until the other brokers have applied what this one has: whoever was just allowed something may ask any of
    /// them next.
    async fn others_know(&self) {
        let index = self.view().applied;
        let alive: Vec<DiskId> = {
            let standings = self.peers.standings();
            let standings = standings.borrow();
            let alive = standings.iter().filter(|(_, s)| s.is_alive());
            alive.map(|(disk, _)| *disk).collect()
        };
        let each = alive.into_iter().map(|disk| async move {
            let question = || Body::AskQuorum(rpc::AskQuorum { disk: self.disk() });
            while let Ok(Body::Quorum(quorum)) =
                self.peers.ask(disk, question(), OTHERS_PATIENCE).await
                && quorum.committed < index
            {
                tokio::time::sleep(ASK_AGAIN).await;
            }
        });
        let all = futures_util::future::join_all(each);
        // The change is made already, so nobody waits for a busy broker.
        drop(tokio::time::timeout(OTHERS_PATIENCE, all).await);
    }

    async fn alter_access(&self, command: Command) -> Result<(), AlterAccessError> {
        self.access_altered(self.propose(command).await).await
    }

    async fn access_altered(
        &self,
        answer: Result<Answer, ProposeError>,
    ) -> Result<(), AlterAccessError> {
        match answer {
            Ok(Answer::Done) => {
                self.others_know().await;
                Ok(())
            }
            Ok(Answer::Refused(Refusal::TooManyAcls)) => Err(AlterAccessError::TooManyAcls),
            Ok(Answer::Refused(Refusal::TooManyUsers)) => Err(AlterAccessError::TooManyUsers),
            Ok(Answer::Refused(Refusal::TooManyQuotas)) => Err(AlterAccessError::TooManyQuotas),
            Ok(Answer::Refused(Refusal::AccessKey(error))) => Err(error.into()),
            Ok(Answer::Refused(Refusal::AboveLevel(why))) => Err(why.into()),
            Ok(other) => Err(AlterAccessError::Unavailable(format!(
                "unexpected answer {other:?}"
            ))),
            Err(error) => Err(AlterAccessError::Unavailable(error.to_string())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::{AccessKey, Kind, Operation, Pattern, Permission};

    fn acl(name: &str) -> Acl {
        Acl {
            kind: Kind::Topic,
            name: name.into(),
            pattern: Pattern::Literal,
            principal: "User:ann".into(),
            host: "*".into(),
            operation: Operation::Read,
            permission: Permission::Allow,
        }
    }

    fn alter(s: &mut ClusterState, add: &[&str], remove: &[&str]) -> Answer {
        let [add, remove] = [add, remove].map(|names| names.iter().map(|n| acl(n)).collect());
        s.apply(Command::AlterAcls { add, remove })
    }

    #[test]
    fn acls_come_and_go_and_a_snapshot_has_them_all() {
        let mut s = ClusterState::default();
        assert_eq!(alter(&mut s, &["a", "b"], &[]), Answer::Done);
        assert_eq!(alter(&mut s, &["a", "c"], &["b", "x"]), Answer::Done);
        let names: Vec<&str> = s.acls.iter().map(|acl| acl.name.as_str()).collect();
        assert_eq!(names, ["a", "c"]);
        assert_eq!(ClusterState::decode(&s.encode().unwrap()).unwrap(), s);
    }

    #[test]
    fn their_number_is_limited_and_what_is_there_can_always_be_said_again() {
        let mut s = ClusterState::default();
        let all = (0..ACLS_MAX).map(|n| acl(&n.to_string()));
        s.acls = Arc::new(all.collect());
        let full = Answer::Refused(Refusal::TooManyAcls);
        assert_eq!(alter(&mut s, &["a"], &["0"]), full);
        assert_eq!(alter(&mut s, &["1"], &["0"]), Answer::Done);
        assert_eq!(alter(&mut s, &["a"], &[]), Answer::Done);
    }

    #[test]
    fn access_keys_are_in_snapshots_and_go_with_the_last_password_of_their_user() {
        let mut s = ClusterState::default();
        let keys = r#"{"salt":"","iterations":1,"stored":"","server":""}"#;
        let password = |user: &str, mechanism: &str, set: bool| Command::AlterUsers {
            changes: vec![UserChange {
                user: user.into(),
                mechanism: mechanism.into(),
                keys: set.then(|| serde_json::from_str(keys).unwrap()),
            }],
            secret: "s".into(),
        };
        for user in ["ann", "CN=bob"] {
            s.apply(Command::AlterAccessKeys(AccessKeyChange::Create {
                id: user.to_uppercase(),
                key: AccessKey {
                    user: user.into(),
                    created_ms: 1,
                },
                fingerprint: "f".into(),
            }));
        }
        assert_eq!(ClusterState::decode(&s.encode().unwrap()).unwrap(), s);
        s.apply(password("ann", "SCRAM-SHA-256", true));
        s.apply(password("ann", "SCRAM-SHA-512", true));
        s.apply(password("ann", "SCRAM-SHA-256", false));
        s.apply(password("CN=bob", "SCRAM-SHA-256", false));
        assert_eq!(s.access_keys.iter().count(), 2);
        s.apply(password("ann", "SCRAM-SHA-512", false));
        let ids: Vec<_> = s.access_keys.iter().map(|(id, _)| id).collect();
        assert_eq!(ids, ["CN=BOB"]);
    }

    #[test]
    fn first_users_are_created_once_and_never_again_after_their_deletion() {
        let keys = r#"{"salt":"","iterations":1,"stored":"","server":""}"#;
        let changes = |user: &str, set: bool| {
            vec![UserChange {
                user: user.into(),
                mechanism: "SCRAM-SHA-256".into(),
                keys: set.then(|| serde_json::from_str(keys).unwrap()),
            }]
        };
        let first = |user: &str| Command::CreateFirstUsers {
            changes: changes(user, true),
            secret: "s".into(),
        };
        let mut s = ClusterState::default();
        assert_eq!(s.apply(first("ann")), Answer::Done);
        assert!(matches!(s.apply(first("bob")), Answer::Refused(_)));
        assert!(s.users.has("ann") && !s.users.has("bob"));
        s.apply(Command::AlterUsers {
            changes: changes("ann", false),
            secret: "t".into(),
        });
        let mut s = ClusterState::decode(&s.encode().unwrap()).unwrap();
        assert!(matches!(s.apply(first("ann")), Answer::Refused(_)));
        assert!(s.users.is_empty());
    }

    #[test]
    fn acls_keep_their_written_form() {
        let (add, remove) = (vec![acl("a")], vec![]);
        let text = serde_json::to_string(&Command::AlterAcls { add, remove }).unwrap();
        assert_eq!(
            text,
            r#"{"alter_acls":{"add":[{"kind":"topic","name":"a","pattern":"literal","principal":"User:ann","host":"*","operation":"read","permission":"allow"}],"remove":[]}}"#
        );
    }
}
