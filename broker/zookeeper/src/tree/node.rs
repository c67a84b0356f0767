//! The values that the tree stores.

use super::acl::NodeAcl;
use bytes::Bytes;
use logd_coordinator::Millis;
use logd_proto::zookeeper::Stat;
use std::sync::Arc;

pub(super) type Zxid = i64;
pub(super) type SessionId = i64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NodeKind {
    Persistent,
    Ephemeral(SessionId),
    /// Deleted some time after its last child.
    Container,
    /// Deleted once it has no children and has not been set for this long.
    Ttl(Millis),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Node {
    pub data: Option<Arc<[u8]>>,
    pub acl: Arc<NodeAcl>,
    pub kind: NodeKind,
    pub czxid: Zxid,
    pub mzxid: Zxid,
    pub ctime: Millis,
    pub mtime: Millis,
    pub version: i32,
    pub aversion: i32,
}

/// Stored apart from the node, so that creating a child does not rewrite its parent's data. A node
/// that never had a child has none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ChildCounters {
    /// The children ever created, which is also the next sequence number.
    pub created: i32,
    pub present: i32,
    pub pzxid: Zxid,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Session {
    pub timeout_ms: i32,
    pub principal: String,
    /// SHA-256, so that a reader of the topic cannot resume the session.
    pub password_hash: Vec<u8>,
}

impl Node {
    pub(super) fn data(&self) -> Option<Bytes> {
        self.data.clone().map(Bytes::from_owner)
    }

    pub(super) fn data_len(&self) -> usize {
        self.data.as_ref().map_or(0, |data| data.len())
    }

    pub(super) fn stat(&self, children: Option<ChildCounters>) -> Stat {
        let ChildCounters {
            created,
            present,
            pzxid,
        } = children.unwrap_or(ChildCounters {
            pzxid: self.czxid,
            ..ChildCounters::default()
        });
        Stat {
            czxid: self.czxid,
            mzxid: self.mzxid,
            ctime: self.ctime,
            mtime: self.mtime,
            version: self.version,
            // Every child was created, and those that are not present were also deleted.
            cversion: created.wrapping_mul(2).wrapping_sub(present),
            aversion: self.aversion,
            ephemeral_owner: match self.kind {
                NodeKind::Ephemeral(owner) => owner,
                _ => 0,
            },
            data_length: i32::try_from(self.data_len()).unwrap_or(i32::MAX),
            num_children: present,
            pzxid,
        }
    }
}
