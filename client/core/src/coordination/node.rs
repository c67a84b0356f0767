//! Nodes and the writes that change them.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use logd_proto::zookeeper::{self as wire, CreateVariant, Request};

use super::error::{Error, ErrorKind};

/// A node's metadata, with ZooKeeper's field names. A zxid numbers a transaction; later ones are higher.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stat {
    /// The transaction that created the node.
    pub czxid: i64,
    /// The transaction that last set the data.
    pub mzxid: i64,
    /// The transaction that last created or deleted a child.
    pub pzxid: i64,
    /// When the node was created, in milliseconds since 1970.
    pub ctime: i64,
    /// When the data was last set, in milliseconds since 1970.
    pub mtime: i64,
    /// The number of changes to the data.
    pub version: i32,
    /// The number of children created and deleted.
    pub cversion: i32,
    /// The number of changes to the ACL.
    pub aversion: i32,
    /// The session that owns an ephemeral node, otherwise 0.
    pub ephemeral_owner: i64,
    /// The size of the data in bytes.
    pub data_length: i32,
    /// The number of children.
    pub num_children: i32,
}

impl Stat {
    pub(super) fn from_wire(stat: wire::Stat) -> Stat {
        Stat {
            czxid: stat.czxid,
            mzxid: stat.mzxid,
            pzxid: stat.pzxid,
            ctime: stat.ctime,
            mtime: stat.mtime,
            version: stat.version,
            cversion: stat.cversion,
            aversion: stat.aversion,
            ephemeral_owner: stat.ephemeral_owner,
            data_length: stat.data_length,
            num_children: stat.num_children,
        }
    }
}

/// A node's data and metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Node {
    /// `None` is null data, which ZooKeeper distinguishes from empty data.
    pub data: Option<Bytes>,
    /// The metadata at the time of the read.
    pub stat: Stat,
}

/// A node that was just created.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Created {
    /// The node's path, including the sequence number of a sequential node.
    pub path: String,
    /// The node's metadata.
    pub stat: Stat,
}

/// One entry of a node's access control list. It is displayed as in ZooKeeper's shell: `world:anyone:cdrwa`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeAcl {
    /// `world`, `digest`, `ip`, `x509` or `sasl`. In a write, `auth` stands for the session's own identities.
    pub scheme: String,
    /// The identity under that scheme, such as `anyone` or `10.0.0.0/8`.
    pub id: String,
    /// The bitwise or of [`READ`](NodeAcl::READ) and the other constants.
    pub permissions: i32,
}

impl NodeAcl {
    /// Read the data and list the children.
    pub const READ: i32 = wire::Permissions::READ.0;
    /// Set the data.
    pub const WRITE: i32 = wire::Permissions::WRITE.0;
    /// Create children.
    pub const CREATE: i32 = wire::Permissions::CREATE.0;
    /// Delete children.
    pub const DELETE: i32 = wire::Permissions::DELETE.0;
    /// Set the ACL.
    pub const ADMIN: i32 = wire::Permissions::ADMIN.0;
    /// All permissions.
    pub const ALL: i32 = wire::Permissions::ALL.0;

    /// Grants permissions to one identity.
    pub fn new(scheme: impl Into<String>, id: impl Into<String>, permissions: i32) -> NodeAcl {
        NodeAcl {
            scheme: scheme.into(),
            id: id.into(),
            permissions,
        }
    }

    /// Grants all permissions to everyone. The cluster's `tree:` ACLs still apply.
    pub fn open() -> NodeAcl {
        NodeAcl::new("world", "anyone", NodeAcl::ALL)
    }

    pub(super) fn from_wire(acl: wire::Acl) -> NodeAcl {
        NodeAcl::new(acl.id.scheme, acl.id.id, acl.permissions.0)
    }

    pub(super) fn into_wire(self) -> wire::Acl {
        wire::Acl {
            permissions: wire::Permissions(self.permissions),
            id: wire::Id::new(self.scheme, self.id),
        }
    }
}

impl fmt::Display for NodeAcl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bits = [
            Self::CREATE,
            Self::DELETE,
            Self::READ,
            Self::WRITE,
            Self::ADMIN,
        ];
        let granted = "cdrwa"
            .chars()
            .zip(bits)
            .filter(|(_, bit)| self.permissions & bit != 0);
        let letters: String = granted.map(|(letter, _)| letter).collect();
        write!(f, "{}:{}:{letters}", self.scheme, self.id)
    }
}

/// How long a new node lives. The sequential modes append a ten-digit number to its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CreateMode {
    /// Until it is deleted.
    Persistent,
    /// Until it is deleted.
    PersistentSequential,
    /// Until the session ends. It cannot have children.
    Ephemeral,
    /// Until the session ends. It cannot have children.
    EphemeralSequential,
    /// Until some time after its last child is deleted.
    Container,
    /// Until it has no children and was not modified for this long.
    Ttl(Duration),
    /// Until it has no children and was not modified for this long.
    TtlSequential(Duration),
}

/// Describes a node to create. By default it is persistent, has empty data, and its ACL is [`NodeAcl::open`].
#[derive(Clone, Debug)]
#[must_use]
pub struct NewNode(wire::Create);

impl NewNode {
    /// Starts with the node's absolute path. Its parent has to exist.
    pub fn new(path: impl Into<String>) -> NewNode {
        NewNode(wire::Create {
            path: path.into(),
            data: Some(Bytes::new()),
            acl: wire::Acl::open(),
            mode: wire::CreateMode::PERSISTENT,
            variant: CreateVariant::WithStat,
        })
    }

    /// Sets the data. The whole request must fit [`max_request_bytes`](super::SessionBuilder::max_request_bytes), 1 MiB by default.
    pub fn data(mut self, data: impl Into<Bytes>) -> NewNode {
        self.0.data = Some(data.into());
        self
    }

    /// Makes the data null.
    pub fn null_data(mut self) -> NewNode {
        self.0.data = None;
        self
    }

    /// Sets the access control list. Children do not inherit it.
    pub fn acl(mut self, acl: Vec<NodeAcl>) -> NewNode {
        self.0.acl = acl.into_iter().map(NodeAcl::into_wire).collect();
        self
    }

    /// Sets how long the node lives and whether it is sequential.
    pub fn mode(mut self, mode: CreateMode) -> NewNode {
        use wire::CreateMode as Wire;
        let plain = CreateVariant::WithStat;
        let with_ttl = |ttl: Duration| CreateVariant::Ttl {
            ttl_ms: i64::try_from(ttl.as_millis()).unwrap_or(i64::MAX),
        };
        (self.0.mode, self.0.variant) = match mode {
            CreateMode::Persistent => (Wire::PERSISTENT, plain),
            CreateMode::PersistentSequential => (Wire::PERSISTENT_SEQUENTIAL, plain),
            CreateMode::Ephemeral => (Wire::EPHEMERAL, plain),
            CreateMode::EphemeralSequential => (Wire::EPHEMERAL_SEQUENTIAL, plain),
            CreateMode::Container => (Wire::CONTAINER, CreateVariant::Container),
            CreateMode::Ttl(ttl) => (Wire::PERSISTENT_WITH_TTL, with_ttl(ttl)),
            CreateMode::TtlSequential(ttl) => (Wire::PERSISTENT_SEQUENTIAL_WITH_TTL, with_ttl(ttl)),
        };
        self
    }
}

/// One step of a [`multi`](super::Session::multi). With a `version`, it fails unless the node has that version.
#[derive(Clone, Debug)]
#[must_use]
pub struct Operation {
    pub(super) path: String,
    pub(super) request: Request,
}

/// The protocol's version that matches any other.
pub(super) const ANY_VERSION: i32 = -1;

impl Operation {
    /// Creates a node.
    pub fn create(node: NewNode) -> Operation {
        Operation {
            path: node.0.path.clone(),
            request: Request::Create(node.0),
        }
    }

    /// Replaces a node's data.
    pub fn set(path: &str, data: impl Into<Bytes>, version: Option<i32>) -> Operation {
        Operation::set_data(path, Some(data.into()), version)
    }

    pub(super) fn set_data(path: &str, data: Option<Bytes>, version: Option<i32>) -> Operation {
        Operation::new(path, version, |path, version| Request::SetData {
            path,
            data,
            version,
        })
    }

    /// Deletes a node that has no children.
    pub fn delete(path: &str, version: Option<i32>) -> Operation {
        Operation::new(path, version, |path, version| Request::Delete {
            path,
            version,
        })
    }

    /// Changes nothing, and fails if the node does not exist.
    pub fn check(path: &str, version: Option<i32>) -> Operation {
        Operation::new(path, version, |path, version| Request::Check {
            path,
            version,
        })
    }

    fn new(
        path: &str,
        version: Option<i32>,
        request: impl FnOnce(String, i32) -> Request,
    ) -> Operation {
        Operation {
            path: path.to_owned(),
            request: request(path.to_owned(), version.unwrap_or(ANY_VERSION)),
        }
    }

    pub(super) fn validate(&self) -> Result<(), Error> {
        match &self.request {
            // The sequence number completes the name, so the path may end with a slash.
            Request::Create(create) if create.mode.is_sequential() => {
                validate_path(&format!("{}0", self.path))
            }
            _ => validate_path(&self.path),
        }
    }
}

/// What an [`Operation`] returned.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum OperationResult {
    /// A node was created.
    #[non_exhaustive]
    Created {
        /// The node's path, including the sequence number of a sequential node.
        path: String,
        /// The node's metadata, if the server returned it.
        stat: Option<Stat>,
    },
    /// The metadata after a set.
    Set(Stat),
    /// A delete or a check succeeded.
    Done,
}

pub(super) fn validate_path(path: &str) -> Result<(), Error> {
    wire::validate_path(path)
        .map_err(|error| Error::new(ErrorKind::InvalidRequest, format!("{path:?}: {error}")))
}

pub(super) fn child_path(parent: &str, name: &str) -> String {
    format!("{}/{name}", parent.trim_end_matches('/'))
}

pub(super) fn parent_path(path: &str) -> Option<&str> {
    wire::split_path(path).map(|(parent, _)| parent)
}
