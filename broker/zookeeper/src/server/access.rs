//! Authorizes ZooKeeper clients: applies the broker's `tree:` ACLs for the tree, and guards the four-letter commands.

use super::credentials::{Credentials, Proof};
use super::login::LISTENER;
use crate::tree::{Identity, Login, PathAuthorizer, PathOperation};
use logd_base::access::{Namespace, Operation, Principal, Resource};
use logd_network::authorizer::{Authorizer, Requester};
use logd_network::log_rejected;
use logd_proto::zookeeper::Id;
use std::fmt;
use std::future::{Future, pending};
use std::net::SocketAddr;
use std::sync::Arc;

/// The `api` of this port's requests in the audit log and the metrics.
const API: &str = "ZooKeeper";

/// The `listener` of the console's requests.
const CONSOLE: &str = "logd:console";

#[derive(Debug, Clone)]
pub struct Access {
    pub(super) authorizer: Arc<Authorizer>,
}

impl Access {
    pub fn new(authorizer: Arc<Authorizer>) -> Self {
        Self { authorizer }
    }

    /// The rules for one connection. Which broker leads the tree must not decide whether ACLs apply to it.
    pub(super) fn for_client(&self, credentials: &Credentials) -> Self {
        match credentials.is_subject_to_acls {
            true => Self::new(Arc::new(self.authorizer.enforcing_auto())),
            false => self.clone(),
        }
    }

    /// How far the client has authenticated at its handshake.
    pub fn login(&self, credentials: &Credentials) -> Login {
        match credentials.proof {
            Proof::PasswordRequired | Proof::Impossible => Login::Required,
            Proof::PasswordOptional => Login::Optional(self.identity(credentials)),
            Proof::Anonymous | Proof::Certificate { .. } | Proof::Password(_) => {
                Login::Done(self.identity(credentials))
            }
        }
    }

    pub fn identity(&self, credentials: &Credentials) -> Identity {
        let principal = &credentials.principal;
        let (ids, login_digest) = match &credentials.proof {
            Proof::Certificate { subject } => (vec![Id::new("x509", subject)], None),
            Proof::Password(login) => (
                vec![Id::new("sasl", principal.name())],
                Some(Id::new("digest", &login.digest)),
            ),
            _ => (Vec::new(), None),
        };
        Identity {
            principal: principal.to_string(),
            ids,
            login_digest,
            authorizer: Arc::new(ClientAuthorizer {
                authorizer: self.authorizer.clone(),
                principal: principal.clone(),
                peer: credentials.peer,
                listener: if credentials.from_console {
                    CONSOLE
                } else {
                    LISTENER
                },
            }),
        }
    }

    /// Resolves when the password that the client logged in with has been deleted. Its session must then end.
    pub fn user_deleted(
        &self,
        credentials: &Credentials,
    ) -> impl Future<Output = ()> + Send + 'static + use<> {
        let (mut metadata, credentials) = (self.authorizer.metadata(), credentials.clone());
        async move {
            let Proof::Password(login) = &credentials.proof else {
                return pending().await;
            };
            let user = credentials.principal.name();
            let deleted = metadata.wait_for(|state| {
                state.applied >= login.metadata_index
                    && state.users.keys(user, login.mechanism).is_none()
            });
            if deleted.await.is_err() {
                // The broker is stopping, which ends no session.
                return pending().await;
            }
            let reason = format!("the user {user:?} was deleted, which ends its session");
            log_rejected(credentials.peer, LISTENER, &reason);
        }
    }

    /// Whether the client may use the four-letter commands that reveal clients, paths or settings. They take the place of
    /// the handshake, so only a certificate can authenticate them.
    pub fn may_inspect(&self, credentials: &Credentials) -> bool {
        if matches!(
            credentials.proof,
            Proof::PasswordRequired | Proof::Impossible
        ) {
            log_rejected(
                credentials.peer,
                LISTENER,
                "this four-letter command needs a client certificate",
            );
            return false;
        }
        let requester = requester(&credentials.principal, credentials.peer);
        self.authorizer
            .authorize_any(requester, &[(Operation::Describe, Resource::CLUSTER)])
    }
}

fn requester(principal: &Principal, peer: SocketAddr) -> Requester<'_> {
    Requester {
        principal,
        peer,
        listener: LISTENER,
        client_id: LISTENER,
        api: API,
    }
}

/// Caches no decision, so a changed ACL applies to the client's next request.
struct ClientAuthorizer {
    authorizer: Arc<Authorizer>,
    principal: Principal,
    peer: SocketAddr,
    listener: &'static str,
}

impl fmt::Debug for ClientAuthorizer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", self.principal, self.peer)
    }
}

impl ClientAuthorizer {
    fn requester(&self) -> Requester<'_> {
        Requester {
            listener: self.listener,
            ..requester(&self.principal, self.peer)
        }
    }
}

impl PathAuthorizer for ClientAuthorizer {
    fn allows(&self, operation: PathOperation, path: &str) -> bool {
        self.authorizer.authorize_path(
            self.requester(),
            acl_operation(operation),
            Namespace::TREE,
            path,
        )
    }

    fn permits(&self, operation: PathOperation, path: &str) -> bool {
        self.authorizer.permits_path(
            self.requester().asker(),
            acl_operation(operation),
            Namespace::TREE,
            path,
        )
    }

    fn can_see(&self, path: &str) -> bool {
        self.authorizer
            .is_path_visible(self.requester().asker(), Namespace::TREE, path)
    }

    fn is_super_user(&self) -> bool {
        self.authorizer.is_super_user(&self.principal)
    }
}

fn acl_operation(operation: PathOperation) -> Operation {
    match operation {
        PathOperation::Read => Operation::Read,
        PathOperation::Write => Operation::Write,
        PathOperation::Create => Operation::Create,
        PathOperation::Delete => Operation::Delete,
        PathOperation::Alter => Operation::Alter,
    }
}
