//! The records of `__tree`. A key is one byte for the kind and then a path or id; a value is protobuf.
//!
//! Stored format. Field numbers never change. A record that older builds
//! must understand needs a new feature level: they refuse to load an unknown kind.

use super::acl::NodeAcl;
use super::node::{ChildCounters, Node, NodeKind, Session, Zxid};
use super::store::{Change, Store};
use bytes::Bytes;
use logd_coordinator::Encoded;
use prost::Message;
use std::collections::HashSet;
use std::sync::Arc;

const NODE: u8 = b'n';
const COUNTERS: u8 = b'c';
const SESSION: u8 = b's';
const GENERATION: u8 = b'g';
const HEAD: u8 = b'h';

/// The most that a record takes besides its path, data, ACL or principal, and without them a tombstone.
pub(super) const RECORD_OVERHEAD: usize = 128;
pub(super) const TOMBSTONE_OVERHEAD: usize = 16;

#[derive(Clone, PartialEq, Message)]
struct NodeValue {
    #[prost(bytes = "bytes", optional, tag = "1")]
    data: Option<Bytes>,
    #[prost(bytes = "bytes", tag = "2")]
    acl: Bytes,
    #[prost(int64, tag = "3")]
    czxid: i64,
    #[prost(int64, tag = "4")]
    mzxid: i64,
    #[prost(int64, tag = "5")]
    ctime: i64,
    #[prost(int64, tag = "6")]
    mtime: i64,
    #[prost(int32, tag = "7")]
    version: i32,
    #[prost(int32, tag = "8")]
    aversion: i32,
    /// Absent for a persistent node.
    #[prost(oneof = "KindValue", tags = "9, 10, 11")]
    kind: Option<KindValue>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
enum KindValue {
    #[prost(sfixed64, tag = "9")]
    Owner(i64),
    #[prost(bool, tag = "10")]
    Container(bool),
    #[prost(int64, tag = "11")]
    TtlMs(i64),
}

#[derive(Clone, PartialEq, Message)]
struct CountersValue {
    #[prost(int32, tag = "1")]
    created: i32,
    #[prost(int32, tag = "2")]
    present: i32,
    #[prost(int64, tag = "3")]
    pzxid: i64,
}

#[derive(Clone, PartialEq, Message)]
struct SessionValue {
    #[prost(int32, tag = "1")]
    timeout_ms: i32,
    #[prost(string, tag = "2")]
    principal: String,
    #[prost(bytes = "vec", tag = "3")]
    password_hash: Vec<u8>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Record {
    Change(Change),
    /// The last zxid. Every batch has it, since a deleted node takes its zxids with it.
    Head(Zxid),
}

/// An upper bound of a change's size in a batch.
pub(super) fn size_bound(change: &Change) -> usize {
    match change {
        Change::Node(path, Some(node)) => {
            RECORD_OVERHEAD + path.len() + node.data_len() + node.acl.encoded.len()
        }
        Change::Node(path, None) => TOMBSTONE_OVERHEAD + path.len(),
        Change::Counters(path, _) => RECORD_OVERHEAD + path.len(),
        Change::Session(_, session) => {
            RECORD_OVERHEAD + session.as_ref().map_or(0, |s| s.principal.len())
        }
        Change::Generation(_) => RECORD_OVERHEAD,
    }
}

/// The records of one batch: the last change of each key, and the head.
pub(super) fn encode_batch<'a>(
    changes: impl DoubleEndedIterator<Item = &'a Change>,
    zxid: Zxid,
) -> Vec<Encoded> {
    let mut keys = HashSet::new();
    let mut records = vec![(key(HEAD, &[]), Some(zxid.encode_to_vec().into()))];
    for change in changes.rev() {
        let key = key_of(change);
        if keys.insert(key.clone()) {
            records.push((key, value_of(change).map(Bytes::from)));
        }
    }
    records.reverse();
    records
}

fn key(kind: u8, name: &[u8]) -> Bytes {
    [&[kind], name].concat().into()
}

fn key_of(change: &Change) -> Bytes {
    match change {
        Change::Node(path, _) => key(NODE, path.as_bytes()),
        Change::Counters(path, _) => key(COUNTERS, path.as_bytes()),
        Change::Session(id, _) => key(SESSION, &id.to_be_bytes()),
        Change::Generation(_) => key(GENERATION, &[]),
    }
}

fn value_of(change: &Change) -> Option<Vec<u8>> {
    Some(match change {
        Change::Node(_, node) => node_value(node.as_ref()?).encode_to_vec(),
        Change::Counters(_, counters) => {
            let ChildCounters {
                created,
                present,
                pzxid,
            } = (*counters)?;
            CountersValue {
                created,
                present,
                pzxid,
            }
            .encode_to_vec()
        }
        Change::Session(_, session) => {
            let Session {
                timeout_ms,
                principal,
                password_hash,
            } = session.clone()?;
            SessionValue {
                timeout_ms,
                principal,
                password_hash,
            }
            .encode_to_vec()
        }
        Change::Generation(generation) => generation.encode_to_vec(),
    })
}

fn node_value(node: &Node) -> NodeValue {
    NodeValue {
        data: node.data(),
        acl: node.acl.encoded.clone(),
        czxid: node.czxid,
        mzxid: node.mzxid,
        ctime: node.ctime,
        mtime: node.mtime,
        version: node.version,
        aversion: node.aversion,
        kind: match node.kind {
            NodeKind::Persistent => None,
            NodeKind::Ephemeral(owner) => Some(KindValue::Owner(owner)),
            NodeKind::Container => Some(KindValue::Container(true)),
            NodeKind::Ttl(ttl_ms) => Some(KindValue::TtlMs(ttl_ms)),
        },
    }
}

/// `store` supplies the ACLs that are decoded already.
pub(super) fn decode(key: &[u8], value: Option<Bytes>, store: &Store) -> Result<Record, String> {
    let (&kind, name) = key.split_first().ok_or("its key is empty")?;
    let path = || match std::str::from_utf8(name) {
        Ok(path) if path.starts_with('/') => Ok(Arc::<str>::from(path)),
        _ => Err("its key is not a path"),
    };
    let change = match kind {
        NODE => {
            let node = parse::<NodeValue>(value)?.map(|value| node(value, store));
            Change::Node(path()?, node.transpose()?)
        }
        COUNTERS => {
            let counters = |CountersValue {
                                created,
                                present,
                                pzxid,
                            }| ChildCounters {
                created,
                present,
                pzxid,
            };
            Change::Counters(path()?, parse(value)?.map(counters))
        }
        SESSION => {
            let id = name.try_into().map_err(|_| "its key is not a session id")?;
            let session = |SessionValue {
                               timeout_ms,
                               principal,
                               password_hash,
                           }| Session {
                timeout_ms,
                principal,
                password_hash,
            };
            Change::Session(i64::from_be_bytes(id), parse(value)?.map(session))
        }
        GENERATION => Change::Generation(parse(value)?.ok_or("it has no generation")?),
        HEAD => return Ok(Record::Head(parse(value)?.ok_or("it has no zxid")?)),
        _ => return Err(format!("its kind {kind} is unknown")),
    };
    Ok(Record::Change(change))
}

fn parse<T: Message + Default>(value: Option<Bytes>) -> Result<Option<T>, String> {
    value
        .map(T::decode)
        .transpose()
        .map_err(|why| why.to_string())
}

fn node(value: NodeValue, store: &Store) -> Result<Box<Node>, String> {
    let acl = match store.shared_acl(&value.acl) {
        Some(shared) => shared,
        None => Arc::new(NodeAcl::decode(&value.acl).map_err(|why| why.to_string())?),
    };
    Ok(Box::new(Node {
        data: value.data.as_deref().map(Arc::from),
        acl,
        kind: match value.kind {
            None => NodeKind::Persistent,
            Some(KindValue::Owner(owner)) => NodeKind::Ephemeral(owner),
            Some(KindValue::Container(_)) => NodeKind::Container,
            Some(KindValue::TtlMs(ttl_ms)) => NodeKind::Ttl(ttl_ms),
        },
        czxid: value.czxid,
        mzxid: value.mzxid,
        ctime: value.ctime,
        mtime: value.mtime,
        version: value.version,
        aversion: value.aversion,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use logd_proto::zookeeper::Acl;

    /// These bytes are on users' disks.
    #[test]
    fn the_stored_format_does_not_change() {
        let node = Node {
            data: Some(Arc::default()),
            acl: Arc::new(NodeAcl::new(Acl::open())),
            kind: NodeKind::Ephemeral(9),
            czxid: 1,
            mzxid: 2,
            ctime: 3,
            mtime: 4,
            version: 5,
            aversion: 6,
        };
        let bare = |kind| {
            Some(Box::new(Node {
                data: None,
                kind,
                czxid: 0,
                mzxid: 0,
                ctime: 0,
                mtime: 0,
                version: 0,
                aversion: 0,
                ..node.clone()
            }))
        };
        let session = Session {
            timeout_ms: 7,
            principal: "U".into(),
            password_hash: vec![8],
        };
        let changes = [
            Change::Node("/a".into(), Some(Box::new(node.clone()))),
            Change::Node("/b".into(), bare(NodeKind::Container)),
            Change::Node("/c".into(), bare(NodeKind::Ttl(7))),
            Change::Node("/d".into(), None),
            Change::Counters(
                "/".into(),
                Some(ChildCounters {
                    created: 1,
                    present: 2,
                    pzxid: 3,
                }),
            ),
            Change::Session(9, Some(session)),
            Change::Generation(4),
        ];
        let acl = "\x12\x13\n\x11\x08\x1f\x12\x05world\x1a\x06anyone";
        let stored = [
            (
                "n/a",
                Some(format!(
                    "\n\0{acl}\x18\x01\x20\x02\x28\x03\x30\x04\x38\x05\x40\x06\x49\x09\0\0\0\0\0\0\0"
                )),
            ),
            ("n/b", Some(format!("{acl}\x50\x01"))),
            ("n/c", Some(format!("{acl}\x58\x07"))),
            ("n/d", None),
            ("c/", Some("\x08\x01\x10\x02\x18\x03".into())),
            (
                "s\0\0\0\0\0\0\0\x09",
                Some("\x08\x07\x12\x01U\x1a\x01\x08".into()),
            ),
            ("g", Some("\x08\x04".into())),
            ("h", Some("\x08\x0b".into())),
        ];
        let stored = stored.map(|(key, value)| (Bytes::from(key), value.map(Bytes::from)));
        assert_eq!(encode_batch(changes.iter(), 11), stored);

        let decoded = stored.map(|(key, value)| decode(&key, value, &Store::new()).unwrap());
        let expected = changes
            .into_iter()
            .map(Record::Change)
            .chain([Record::Head(11)]);
        assert_eq!(Vec::from(decoded), expected.collect::<Vec<_>>());
    }

    #[test]
    fn unknown_and_damaged_records_are_errors() {
        for (key, value) in [
            ("", ""),
            ("z", ""),
            ("nrelative", ""),
            ("s123", ""),
            ("n/a", "\n\x05"),
        ] {
            assert!(
                decode(key.as_bytes(), Some(value.into()), &Store::new()).is_err(),
                "{key}"
            );
        }
    }
}
