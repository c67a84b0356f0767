//! What the tree knows about the client of a connection.

use logd_proto::zookeeper::Id;
use std::net::SocketAddr;
use std::sync::Arc;

#[derive(Clone, Debug)]
pub struct Client {
    /// The client's own address, also behind a relay.
    pub address: SocketAddr,
    /// The broker that the client is connected to.
    pub broker: i32,
    pub login: Login,
}

/// How far a client has authenticated at its handshake. A password can only follow the handshake.
#[derive(Clone, Debug)]
pub enum Login {
    /// The client may only ping until it logs in.
    Required,
    /// The client may act as this anonymous identity, and may log in later.
    Optional(Identity),
    Done(Identity),
}

#[derive(Clone)]
pub struct Identity {
    /// Such as `User:alice`. Only the same principal can resume a session.
    pub principal: String,
    /// The `x509` and `sasl` identities that node ACLs can name.
    pub ids: Vec<Id>,
    /// After a password login, its `digest` identity. Node ACLs match it, but the scheme `auth` does
    /// not store it: it is a weak hash of the user's password.
    pub login_digest: Option<Id>,
    pub authorizer: Arc<dyn PathAuthorizer>,
}

/// Omits the password hash.
impl std::fmt::Debug for Identity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Identity").field(&self.principal).finish()
    }
}

/// What a request does to the node at a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PathOperation {
    Read,
    Write,
    Create,
    Delete,
    /// Changes the node's ACL.
    Alter,
}

/// The broker's ACLs for one client. A request must pass them and the node's own ACL.
pub trait PathAuthorizer: std::fmt::Debug + Send + Sync + 'static {
    /// Decides on a request, and audits the decision.
    fn allows(&self, operation: PathOperation, path: &str) -> bool;

    /// The same decision without auditing, for filtering notifications and lists.
    fn permits(&self, operation: PathOperation, path: &str) -> bool;

    /// Whether `exists` may see `path` without a right to read it, as for the ancestors of a grant.
    fn can_see(&self, path: &str) -> bool;

    /// A super user passes node ACLs too.
    fn is_super_user(&self) -> bool;
}

/// The authorizer of a cluster without ACLs. Node ACLs still apply.
#[derive(Clone, Copy, Debug)]
pub struct Unrestricted;

impl PathAuthorizer for Unrestricted {
    fn allows(&self, _: PathOperation, _: &str) -> bool {
        true
    }

    fn permits(&self, _: PathOperation, _: &str) -> bool {
        true
    }

    fn can_see(&self, _: &str) -> bool {
        true
    }

    fn is_super_user(&self) -> bool {
        false
    }
}

/// The authorizer of a client that has not logged in yet.
#[derive(Debug)]
struct DenyAll;

impl PathAuthorizer for DenyAll {
    fn allows(&self, _: PathOperation, _: &str) -> bool {
        false
    }

    fn permits(&self, _: PathOperation, _: &str) -> bool {
        false
    }

    fn can_see(&self, _: &str) -> bool {
        false
    }

    fn is_super_user(&self) -> bool {
        false
    }
}

impl Identity {
    pub(super) fn unauthenticated() -> Self {
        Self {
            authorizer: Arc::new(DenyAll),
            ..Self::unrestricted()
        }
    }

    /// A client of an unsecured cluster.
    pub fn unrestricted() -> Self {
        Self {
            principal: "User:ANONYMOUS".into(),
            ids: Vec::new(),
            login_digest: None,
            authorizer: Arc::new(Unrestricted),
        }
    }
}
