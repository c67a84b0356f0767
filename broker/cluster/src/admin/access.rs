//! Changes the ACLs, users, access keys and quotas in the metadata.
//!
//! A change is atomic. When its response is sent, it is in effect on this broker and on all live peers, unless one of
//! them is slow. `logd_base::access` defines what ACLs mean.

use crate::command_error::CommandError;
use crate::metadata::access::{ACLS_MAX, QUOTAS_MAX, USERS_MAX};
use crate::metadata::command::{Command, Refusal};
use crate::metadata::level::AboveLevel;
use crate::metadata_client::MetadataClient;
use futures_util::future::BoxFuture;
use logd_base::access::{AccessKeyChange, AccessKeyError, Acl, QuotaChange, UserChange};
use logd_replication::peers::FailureDetector;
use std::sync::Arc;
use std::time::Duration;

/// How long a change waits for other brokers, and how often it polls them.
const PEER_APPLY_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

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

/// Changes ACLs, users, access keys and quotas.
pub struct AccessAdmin {
    pub(crate) metadata: Arc<MetadataClient>,
    pub(crate) detector: FailureDetector,
}

impl AccessAdmin {
    /// Adds and removes ACLs. Adding an existing one, or removing a missing one, is no error.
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

    /// Sets or deletes users' credentials.
    ///
    /// # Errors
    /// As [`Self::alter_acls`].
    pub async fn alter_users(&self, changes: Vec<UserChange>) -> Result<(), AlterAccessError> {
        let secret = format!("{:032x}", rand::random::<u128>());
        self.alter_access(Command::AlterUsers { changes, secret })
            .await
    }

    /// Creates users if the cluster is new. Returns whether it was.
    ///
    /// # Errors
    /// As [`Self::alter_acls`].
    pub fn create_first_users(
        &self,
        changes: Vec<UserChange>,
    ) -> BoxFuture<'_, Result<bool, AlterAccessError>> {
        Box::pin(async move {
            let secret = format!("{:032x}", rand::random::<u128>());
            match self
                .metadata
                .propose(Command::CreateFirstUsers { changes, secret })
                .await
            {
                Err(CommandError::Refused(Refusal::AlreadyBootstrapped(_))) => Ok(false),
                result => self.access_altered(result).await.map(|()| true),
            }
        })
    }

    /// Creates or deletes an access key of the S3 endpoint.
    ///
    /// # Errors
    /// As [`Self::alter_acls`], and if a new key derives from another master secret than the existing ones.
    pub async fn alter_access_keys(&self, change: AccessKeyChange) -> Result<(), AlterAccessError> {
        self.alter_access(Command::AlterAccessKeys(change)).await
    }

    /// Sets or deletes quotas.
    ///
    /// # Errors
    /// As [`Self::alter_acls`].
    pub async fn alter_quotas(&self, changes: Vec<QuotaChange>) -> Result<(), AlterAccessError> {
        self.alter_access(Command::AlterQuotas { changes }).await
    }

    /// Waits until the other brokers have applied what this one has, because a client that was just granted a
    /// permission may use it on any of them next.
    async fn await_peers_applied(&self) {
        let index = self.metadata.view().applied;
        let each = self
            .detector
            .live_peers()
            .into_iter()
            .map(|disk| async move {
                while let Some(quorum) = self.metadata.quorum_at(disk, PEER_APPLY_TIMEOUT).await
                    && quorum.committed < index
                {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
            });
        let all = futures_util::future::join_all(each);
        // The change is committed already, so the client does not wait for a busy broker.
        drop(tokio::time::timeout(PEER_APPLY_TIMEOUT, all).await);
    }

    fn alter_access(&self, command: Command) -> BoxFuture<'_, Result<(), AlterAccessError>> {
        Box::pin(async move {
            self.access_altered(self.metadata.propose(command).await)
                .await
        })
    }

    async fn access_altered(
        &self,
        result: Result<(), CommandError>,
    ) -> Result<(), AlterAccessError> {
        match result {
            Ok(()) => {
                self.await_peers_applied().await;
                Ok(())
            }
            Err(CommandError::Refused(Refusal::TooManyAcls)) => Err(AlterAccessError::TooManyAcls),
            Err(CommandError::Refused(Refusal::TooManyUsers)) => {
                Err(AlterAccessError::TooManyUsers)
            }
            Err(CommandError::Refused(Refusal::TooManyQuotas)) => {
                Err(AlterAccessError::TooManyQuotas)
            }
            Err(CommandError::Refused(Refusal::AccessKey(error))) => Err(error.into()),
            Err(CommandError::Refused(Refusal::AboveLevel(why))) => Err(why.into()),
            Err(error) => Err(AlterAccessError::Unavailable(error.to_string())),
        }
    }
}
