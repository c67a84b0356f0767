//! Serves clients from this broker's tree, whether they are connected here or relayed.

use super::access::Access;
use super::commands::{Query, render};
use super::credentials::Credentials;
use crate::tree::{Client, ConnectionClosed, RequestSender, ResponseReceiver, TreeService};
use bytes::Bytes;
use logd_coordinator::CoordinatorError;
use logd_proto::zookeeper::ConnectRequest;
use std::sync::Arc;
use tokio::task::JoinSet;

/// What a client's broker passes on to the tree after the handshake.
pub(super) enum ClientInput {
    /// Frames without their lengths.
    Requests(Vec<Bytes>),
    /// In place of the auth packet with this xid.
    LoggedIn(i32, Credentials),
    LoginFailed(i32),
}

/// This broker's tree, behind the broker's ACLs. It serves only while this broker leads the tree.
#[derive(Debug, Clone)]
pub struct LocalTree {
    pub tree: Arc<TreeService>,
    pub access: Access,
}

impl LocalTree {
    /// `broker` holds the client's socket.
    pub(super) async fn connect(
        &self,
        request: ConnectRequest,
        credentials: &Credentials,
        broker: i32,
    ) -> Result<(LocalSender, ResponseReceiver), CoordinatorError> {
        let access = self.access.for_client(credentials);
        let client = Client {
            address: credentials.peer(),
            broker,
            login: access.login(credentials),
        };
        let (sender, receiver) = self.tree.connect(request, client).await?;
        let sender = LocalSender {
            sender: Arc::new(sender),
            access,
            user_watch: JoinSet::new(),
        };
        Ok((sender, receiver))
    }

    pub(super) async fn answer(&self, query: &Query) -> Result<String, CoordinatorError> {
        let command = query.command().ok_or(CoordinatorError::Unsupported)?;
        // Also for commands without a list: the report proves that this broker holds the lease.
        let report = self.tree.report(command.report_kind()).await?;
        Ok(render(command, query, &self.tree.stats(), &report))
    }
}

/// Dropping it disconnects the client.
pub(super) struct LocalSender {
    sender: Arc<RequestSender>,
    access: Access,
    /// After a password login, ends the session when its user is deleted.
    user_watch: JoinSet<()>,
}

impl LocalSender {
    pub async fn send(&mut self, input: ClientInput) -> Result<(), ConnectionClosed> {
        match input {
            ClientInput::Requests(frames) => self.sender.send(frames).await,
            ClientInput::LoginFailed(xid) => self.sender.log_in(xid, None).await,
            ClientInput::LoggedIn(xid, credentials) => {
                self.sender
                    .log_in(xid, Some(self.access.identity(&credentials)))
                    .await?;
                if self.user_watch.is_empty() {
                    let (deleted, sender) =
                        (self.access.user_deleted(&credentials), self.sender.clone());
                    self.user_watch.spawn(async move {
                        deleted.await;
                        // A session without a connection expires, since its user cannot resume it.
                        let _ = sender.end_session().await;
                    });
                }
                Ok(())
            }
        }
    }
}
