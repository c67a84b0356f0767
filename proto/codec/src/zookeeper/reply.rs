//! Replies and watch notifications. A reply's form follows from its request's opcode.

use super::jute::{
    Jute, put, put_buffer, put_frame, put_multi_end, put_multi_header, read, read_multi_header,
};
use super::types::{Acl, ErrorCode, EventType, Id, Stat};
use super::{opcode, xid};
use crate::wire::{ReadError, Reader};
use bytes::{Bytes, BytesMut};

/// The state that a server reports with every event.
const SYNC_CONNECTED: i32 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplyHeader {
    pub xid: i32,
    /// The server's last transaction; in a notification, the one that caused it, or -1.
    pub zxid: i64,
    /// A reply has fields only if this is `OK`.
    pub error: ErrorCode,
}

/// The fields of a successful reply.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Reply {
    Empty,
    /// For a plain create, and `sync`.
    Path(String),
    Created {
        path: String,
        stat: Stat,
    },
    /// For `exists`, `setData` and `setACL`.
    Stat(Stat),
    Data {
        data: Option<Bytes>,
        stat: Stat,
    },
    Acl {
        acl: Vec<Acl>,
        stat: Stat,
    },
    /// The names of children, or the paths of `getEphemerals`.
    Names(Vec<String>),
    Children {
        names: Vec<String>,
        stat: Stat,
    },
    /// For `getAllChildrenNumber`. `addWatch` replies with 0.
    Number(i32),
    Identities(Vec<Id>),
    Multi(Vec<OperationResult>),
}

/// The result of one operation of a `multi`: the opcode that gives its reply's form, and the reply.
/// If a write fails, the operations before it have the error `OK`.
pub type OperationResult = Result<(i32, Reply), ErrorCode>;

impl ReplyHeader {
    /// Appends a frame with this header and `reply`, which must be `Empty` beside an error.
    pub fn encode(&self, reply: &Reply, out: &mut BytesMut) {
        put_frame(out, |out| {
            put!(out, self.xid, self.zxid, self.error);
            reply.put_fields(out);
        });
    }

    /// The header, and the fields for [`Reply::decode`] or [`WatchEvent::decode`].
    ///
    /// # Errors
    /// If the frame is truncated.
    pub fn decode(frame: Bytes) -> Result<(Self, Bytes), ReadError> {
        let mut from = Reader::new(frame);
        let header = Self {
            xid: read(&mut from)?,
            zxid: read(&mut from)?,
            error: read(&mut from)?,
        };
        Ok((header, from.rest()))
    }
}

impl Reply {
    /// Decodes the fields of a successful reply to a request with `opcode`.
    ///
    /// # Errors
    /// If they are truncated or have a negative length.
    pub fn decode(opcode: i32, fields: Bytes) -> Result<Self, ReadError> {
        let from = &mut Reader::new(fields);
        if !matches!(opcode, opcode::MULTI | opcode::MULTI_READ) {
            return Self::read_fields(opcode, from);
        }
        let mut results = Vec::new();
        while let Some(opcode) = read_multi_header(from)? {
            results.push(match opcode {
                opcode::ERROR => Err(read(from)?),
                _ => Ok((opcode, Self::read_fields(opcode, from)?)),
            });
        }
        Ok(Self::Multi(results))
    }

    fn read_fields(opcode: i32, from: &mut Reader) -> Result<Self, ReadError> {
        Ok(match opcode {
            opcode::CREATE | opcode::SYNC => Self::Path(read(from)?),
            opcode::CREATE2 | opcode::CREATE_CONTAINER | opcode::CREATE_TTL => Self::Created {
                path: read(from)?,
                stat: read(from)?,
            },
            opcode::EXISTS | opcode::SET_DATA | opcode::SET_ACL => Self::Stat(read(from)?),
            opcode::GET_DATA => Self::Data {
                data: read(from)?,
                stat: read(from)?,
            },
            opcode::GET_ACL => Self::Acl {
                acl: read(from)?,
                stat: read(from)?,
            },
            opcode::GET_CHILDREN | opcode::GET_EPHEMERALS => Self::Names(read(from)?),
            opcode::GET_CHILDREN2 => Self::Children {
                names: read(from)?,
                stat: read(from)?,
            },
            opcode::GET_ALL_CHILDREN_NUMBER | opcode::ADD_WATCH => Self::Number(read(from)?),
            opcode::WHO_AM_I => Self::Identities(read(from)?),
            _ => Self::Empty,
        })
    }

    fn put_fields(&self, out: &mut BytesMut) {
        match self {
            Self::Empty => {}
            Self::Path(path) => path.put(out),
            Self::Created { path, stat } => put!(out, path, stat),
            Self::Stat(stat) => stat.put(out),
            Self::Data { data, stat } => put!(out, data, stat),
            Self::Acl { acl, stat } => put!(out, acl, stat),
            Self::Names(names) => names.put(out),
            Self::Children { names, stat } => put!(out, names, stat),
            Self::Number(number) => number.put(out),
            Self::Identities(ids) => ids.put(out),
            Self::Multi(results) => {
                for result in results {
                    match result {
                        Ok((opcode, reply)) => {
                            put_multi_header(out, *opcode, 0);
                            reply.put_fields(out);
                        }
                        Err(error) => {
                            put_multi_header(out, opcode::ERROR, error.0);
                            error.put(out);
                        }
                    }
                }
                put_multi_end(out);
            }
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchEvent {
    pub event_type: EventType,
    pub path: String,
}

impl WatchEvent {
    /// Appends the notification of a change that the transaction `zxid` made.
    pub fn encode(&self, zxid: i64, out: &mut BytesMut) {
        put_frame(out, |out| {
            put!(out, xid::NOTIFICATION, zxid, ErrorCode::OK);
            put!(out, self.event_type, SYNC_CONNECTED);
            put_buffer(out, self.path.as_bytes());
        });
    }

    /// Decodes the fields behind a header whose xid is [`xid::NOTIFICATION`].
    ///
    /// # Errors
    /// If they are truncated or have a negative length.
    pub fn decode(fields: Bytes) -> Result<Self, ReadError> {
        let from = &mut Reader::new(fields);
        let (event_type, _state): (_, i32) = (read(from)?, read(from)?);
        Ok(Self {
            event_type,
            path: read(from)?,
        })
    }
}
