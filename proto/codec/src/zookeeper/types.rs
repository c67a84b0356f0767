//! The values that requests and replies share.

use super::jute::{Jute, put, read};
use crate::wire::{ReadError, Reader};
use bytes::BytesMut;
use std::fmt;

/// Declares a number of the protocol with its known values. A peer may send others.
macro_rules! numbers {
    ($(#[$doc:meta])* $name:ident { $($(#[$meaning:meta])* $constant:ident = $value:expr,)+ }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
        pub struct $name(pub i32);

        impl $name {
            $($(#[$meaning])* pub const $constant: Self = Self($value);)+

            /// The name of the constant, if the value is known.
            pub fn name(self) -> Option<&'static str> {
                match self {
                    $(Self::$constant => Some(stringify!($constant)),)+
                    _ => None,
                }
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                match self.name() {
                    Some(name) => f.write_str(name),
                    None => write!(f, "{}({})", stringify!($name), self.0),
                }
            }
        }

        impl Jute for $name {
            fn put(&self, out: &mut BytesMut) {
                self.0.put(out);
            }

            fn read(from: &mut Reader) -> Result<Self, ReadError> {
                from.i32().map(Self)
            }
        }
    };
}

numbers! {
    /// The outcome of a request.
    ErrorCode {
        OK = 0,
        SYSTEM_ERROR = -1,
        /// In a `multi`: an earlier operation failed, so this one was not tried.
        RUNTIME_INCONSISTENCY = -2,
        CONNECTION_LOSS = -4,
        MARSHALLING_ERROR = -5,
        UNIMPLEMENTED = -6,
        OPERATION_TIMEOUT = -7,
        BAD_ARGUMENTS = -8,
        NO_NODE = -101,
        NO_AUTH = -102,
        BAD_VERSION = -103,
        NO_CHILDREN_FOR_EPHEMERALS = -108,
        NODE_EXISTS = -110,
        NOT_EMPTY = -111,
        SESSION_EXPIRED = -112,
        INVALID_ACL = -114,
        AUTH_FAILED = -115,
        SESSION_MOVED = -118,
        NOT_READ_ONLY = -119,
        NO_WATCHER = -121,
        RECONFIG_DISABLED = -123,
        SESSION_CLOSED_REQUIRE_AUTH = -124,
        QUOTA_EXCEEDED = -125,
        THROTTLED = -127,
    }
}

numbers! {
    /// The kind of a new node.
    CreateMode {
        PERSISTENT = 0,
        EPHEMERAL = 1,
        PERSISTENT_SEQUENTIAL = 2,
        EPHEMERAL_SEQUENTIAL = 3,
        CONTAINER = 4,
        PERSISTENT_WITH_TTL = 5,
        PERSISTENT_SEQUENTIAL_WITH_TTL = 6,
    }
}

impl CreateMode {
    pub fn is_ephemeral(self) -> bool {
        matches!(self, Self::EPHEMERAL | Self::EPHEMERAL_SEQUENTIAL)
    }

    pub fn is_sequential(self) -> bool {
        matches!(
            self,
            Self::PERSISTENT_SEQUENTIAL
                | Self::EPHEMERAL_SEQUENTIAL
                | Self::PERSISTENT_SEQUENTIAL_WITH_TTL
        )
    }

    pub fn has_ttl(self) -> bool {
        matches!(
            self,
            Self::PERSISTENT_WITH_TTL | Self::PERSISTENT_SEQUENTIAL_WITH_TTL
        )
    }
}

numbers! {
    /// What a watch reports.
    EventType {
        NODE_CREATED = 1,
        NODE_DELETED = 2,
        NODE_DATA_CHANGED = 3,
        NODE_CHILDREN_CHANGED = 4,
    }
}

numbers! {
    /// The watches that `checkWatches` and `removeWatches` refer to.
    WatcherType {
        CHILDREN = 1,
        DATA = 2,
        ANY = 3,
        PERSISTENT = 4,
        PERSISTENT_RECURSIVE = 5,
    }
}

numbers! {
    /// The watch that `addWatch` sets.
    AddWatchMode {
        PERSISTENT = 0,
        PERSISTENT_RECURSIVE = 1,
    }
}

numbers! {
    /// A set of permissions, one bit each.
    Permissions {
        READ = 1,
        WRITE = 2,
        CREATE = 4,
        DELETE = 8,
        ADMIN = 16,
        ALL = 31,
    }
}

impl Permissions {
    pub fn intersects(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }
}

impl std::ops::BitOr for Permissions {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

/// An identity under an authentication scheme, such as `ip` and `10.0.0.0/8`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Id {
    pub scheme: String,
    pub id: String,
}

impl Id {
    pub fn new(scheme: impl Into<String>, id: impl Into<String>) -> Self {
        let (scheme, id) = (scheme.into(), id.into());
        Self { scheme, id }
    }

    /// `world:anyone`, which every client has.
    pub fn anyone() -> Self {
        Self::new("world", "anyone")
    }
}

/// One entry of a node's access control list.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Acl {
    pub permissions: Permissions,
    pub id: Id,
}

impl Acl {
    /// The list that allows everything to everyone.
    pub fn open() -> Vec<Self> {
        vec![Self {
            permissions: Permissions::ALL,
            id: Id::anyone(),
        }]
    }
}

/// A node's metadata. Times are milliseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stat {
    /// The transaction that created the node.
    pub czxid: i64,
    /// The transaction that last set the data.
    pub mzxid: i64,
    pub ctime: i64,
    pub mtime: i64,
    /// The number of changes to the data.
    pub version: i32,
    /// The number of children created and deleted.
    pub cversion: i32,
    /// The number of changes to the ACL.
    pub aversion: i32,
    /// The session that owns an ephemeral node, otherwise 0.
    pub ephemeral_owner: i64,
    pub data_length: i32,
    pub num_children: i32,
    /// The transaction that last created or deleted a child.
    pub pzxid: i64,
}

impl Jute for Id {
    const BYTES_MIN: usize = 8;

    fn put(&self, out: &mut BytesMut) {
        put!(out, self.scheme, self.id);
    }

    fn read(from: &mut Reader) -> Result<Self, ReadError> {
        Ok(Self {
            scheme: read(from)?,
            id: read(from)?,
        })
    }
}

impl Jute for Acl {
    const BYTES_MIN: usize = 12;

    fn put(&self, out: &mut BytesMut) {
        put!(out, self.permissions, self.id);
    }

    fn read(from: &mut Reader) -> Result<Self, ReadError> {
        Ok(Self {
            permissions: read(from)?,
            id: read(from)?,
        })
    }
}

impl Jute for Stat {
    fn put(&self, out: &mut BytesMut) {
        put!(out, self.czxid, self.mzxid, self.ctime, self.mtime);
        put!(out, self.version, self.cversion, self.aversion);
        put!(out, self.ephemeral_owner, self.data_length);
        put!(out, self.num_children, self.pzxid);
    }

    fn read(from: &mut Reader) -> Result<Self, ReadError> {
        Ok(Self {
            czxid: read(from)?,
            mzxid: read(from)?,
            ctime: read(from)?,
            mtime: read(from)?,
            version: read(from)?,
            cversion: read(from)?,
            aversion: read(from)?,
            ephemeral_owner: read(from)?,
            data_length: read(from)?,
            num_children: read(from)?,
            pzxid: read(from)?,
        })
    }
}
