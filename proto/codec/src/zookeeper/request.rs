//! Requests. A version of -1 matches any version.

use super::jute::{Jute, put, put_frame, put_multi_end, put_multi_header, read, read_multi_header};
use super::opcode;
use super::types::{Acl, AddWatchMode, CreateMode, WatcherType};
use crate::wire::{ReadError, Reader};
use bytes::{Bytes, BytesMut};

/// The four opcodes that create a node. All but `Plain` also return its `Stat`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CreateVariant {
    Plain,
    WithStat,
    Container,
    Ttl { ttl_ms: i64 },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Create {
    pub path: String,
    pub data: Option<Bytes>,
    pub acl: Vec<Acl>,
    pub mode: CreateMode,
    pub variant: CreateVariant,
}

/// The paths that a client watched before it reconnected.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WatchLists {
    /// The last transaction that the client saw.
    pub relative_zxid: i64,
    pub data: Vec<String>,
    /// Data watches on nodes that did not exist.
    pub exists: Vec<String>,
    pub children: Vec<String>,
    pub persistent: Vec<String>,
    pub persistent_recursive: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Request {
    Create(Create),
    Delete {
        path: String,
        version: i32,
    },
    SetData {
        path: String,
        data: Option<Bytes>,
        version: i32,
    },
    SetAcl {
        path: String,
        acl: Vec<Acl>,
        version: i32,
    },
    /// Only inside `Multi`.
    Check {
        path: String,
        version: i32,
    },
    /// `Create`, `Delete`, `SetData` and `Check`, all or nothing.
    Multi(Vec<Request>),
    /// `GetData`, and `GetChildren` without a `Stat`, each with its own outcome.
    MultiRead(Vec<Request>),
    Exists {
        path: String,
        watch: bool,
    },
    GetData {
        path: String,
        watch: bool,
    },
    GetChildren {
        path: String,
        watch: bool,
        with_stat: bool,
    },
    GetAcl {
        path: String,
    },
    GetAllChildrenNumber {
        path: String,
    },
    GetEphemerals {
        prefix: String,
    },
    Sync {
        path: String,
    },
    AddWatch {
        path: String,
        mode: AddWatchMode,
    },
    CheckWatches {
        path: String,
        watcher_type: WatcherType,
    },
    RemoveWatches {
        path: String,
        watcher_type: WatcherType,
    },
    SetWatches(WatchLists),
    /// `credentials` may hold a password: never log this request.
    Auth {
        scheme: String,
        credentials: Bytes,
    },
    WhoAmI,
    Ping,
    CloseSession,
    /// Any other operation, such as `reconfig` or SASL. Its fields are not read.
    Unsupported {
        opcode: i32,
    },
}

impl Request {
    pub fn opcode(&self) -> i32 {
        match self {
            Self::Create(create) => match create.variant {
                CreateVariant::Plain => opcode::CREATE,
                CreateVariant::WithStat => opcode::CREATE2,
                CreateVariant::Container => opcode::CREATE_CONTAINER,
                CreateVariant::Ttl { .. } => opcode::CREATE_TTL,
            },
            Self::Delete { .. } => opcode::DELETE,
            Self::SetData { .. } => opcode::SET_DATA,
            Self::SetAcl { .. } => opcode::SET_ACL,
            Self::Check { .. } => opcode::CHECK,
            Self::Multi(_) => opcode::MULTI,
            Self::MultiRead(_) => opcode::MULTI_READ,
            Self::Exists { .. } => opcode::EXISTS,
            Self::GetData { .. } => opcode::GET_DATA,
            Self::GetChildren {
                with_stat: false, ..
            } => opcode::GET_CHILDREN,
            Self::GetChildren { .. } => opcode::GET_CHILDREN2,
            Self::GetAcl { .. } => opcode::GET_ACL,
            Self::GetAllChildrenNumber { .. } => opcode::GET_ALL_CHILDREN_NUMBER,
            Self::GetEphemerals { .. } => opcode::GET_EPHEMERALS,
            Self::Sync { .. } => opcode::SYNC,
            Self::AddWatch { .. } => opcode::ADD_WATCH,
            Self::CheckWatches { .. } => opcode::CHECK_WATCHES,
            Self::RemoveWatches { .. } => opcode::REMOVE_WATCHES,
            Self::SetWatches(lists) if lists.has_persistent() => opcode::SET_WATCHES2,
            Self::SetWatches(_) => opcode::SET_WATCHES,
            Self::Auth { .. } => opcode::AUTH,
            Self::WhoAmI => opcode::WHO_AM_I,
            Self::Ping => opcode::PING,
            Self::CloseSession => opcode::CLOSE_SESSION,
            Self::Unsupported { opcode } => *opcode,
        }
    }

    pub fn encode(&self, xid: i32, out: &mut BytesMut) {
        put_frame(out, |out| {
            put!(out, xid, self.opcode());
            self.put_fields(out);
        });
    }

    /// The xid and opcode that a request frame starts with.
    pub fn peek_header(frame: &[u8]) -> Option<(i32, i32)> {
        let (xid, rest) = frame.split_first_chunk()?;
        let opcode = rest.first_chunk()?;
        Some((i32::from_be_bytes(*xid), i32::from_be_bytes(*opcode)))
    }

    /// The xid and the request. Data shares the frame's memory.
    ///
    /// # Errors
    /// If the frame is truncated or has a negative length.
    pub fn decode(frame: Bytes) -> Result<(i32, Self), ReadError> {
        let from = &mut Reader::new(frame);
        let (xid, opcode) = (read(from)?, read(from)?);
        let request = match opcode {
            opcode::MULTI => Self::Multi(Self::read_operations(from)?),
            opcode::MULTI_READ => Self::MultiRead(Self::read_operations(from)?),
            _ => Self::read_fields(opcode, from)?,
        };
        Ok((xid, request))
    }

    /// Ends at an unsupported operation, whose length is unknown. A nested `multi` is unsupported.
    fn read_operations(from: &mut Reader) -> Result<Vec<Self>, ReadError> {
        let mut operations = Vec::new();
        while !matches!(operations.last(), Some(Self::Unsupported { .. }))
            && let Some(opcode) = read_multi_header(from)?
        {
            operations.push(Self::read_fields(opcode, from)?);
        }
        Ok(operations)
    }

    fn put_fields(&self, out: &mut BytesMut) {
        match self {
            Self::Create(create) => {
                put!(out, create.path, create.data, create.acl, create.mode);
                if let CreateVariant::Ttl { ttl_ms } = create.variant {
                    ttl_ms.put(out);
                }
            }
            Self::Delete { path, version } | Self::Check { path, version } => {
                put!(out, path, version)
            }
            Self::SetData {
                path,
                data,
                version,
            } => put!(out, path, data, version),
            Self::SetAcl { path, acl, version } => put!(out, path, acl, version),
            Self::Multi(operations) | Self::MultiRead(operations) => {
                for operation in operations {
                    put_multi_header(out, operation.opcode(), -1);
                    operation.put_fields(out);
                }
                put_multi_end(out);
            }
            Self::Exists { path, watch }
            | Self::GetData { path, watch }
            | Self::GetChildren { path, watch, .. } => put!(out, path, watch),
            Self::GetAcl { path }
            | Self::GetAllChildrenNumber { path }
            | Self::GetEphemerals { prefix: path }
            | Self::Sync { path } => path.put(out),
            Self::AddWatch { path, mode } => put!(out, path, mode),
            Self::CheckWatches { path, watcher_type }
            | Self::RemoveWatches { path, watcher_type } => put!(out, path, watcher_type),
            Self::SetWatches(lists) => {
                put!(
                    out,
                    lists.relative_zxid,
                    lists.data,
                    lists.exists,
                    lists.children
                );
                if lists.has_persistent() {
                    put!(out, lists.persistent, lists.persistent_recursive);
                }
            }
            Self::Auth {
                scheme,
                credentials,
            } => put!(out, 0_i32, scheme, credentials),
            Self::WhoAmI | Self::Ping | Self::CloseSession | Self::Unsupported { .. } => {}
        }
    }

    fn read_fields(opcode: i32, from: &mut Reader) -> Result<Self, ReadError> {
        Ok(match opcode {
            opcode::CREATE | opcode::CREATE2 | opcode::CREATE_CONTAINER | opcode::CREATE_TTL => {
                Self::Create(Create::read(opcode, from)?)
            }
            opcode::DELETE => Self::Delete {
                path: read(from)?,
                version: read(from)?,
            },
            opcode::SET_DATA => Self::SetData {
                path: read(from)?,
                data: read(from)?,
                version: read(from)?,
            },
            opcode::SET_ACL => Self::SetAcl {
                path: read(from)?,
                acl: read(from)?,
                version: read(from)?,
            },
            opcode::CHECK => Self::Check {
                path: read(from)?,
                version: read(from)?,
            },
            opcode::EXISTS => Self::Exists {
                path: read(from)?,
                watch: read(from)?,
            },
            opcode::GET_DATA => Self::GetData {
                path: read(from)?,
                watch: read(from)?,
            },
            opcode::GET_CHILDREN | opcode::GET_CHILDREN2 => Self::GetChildren {
                path: read(from)?,
                watch: read(from)?,
                with_stat: opcode == opcode::GET_CHILDREN2,
            },
            opcode::GET_ACL => Self::GetAcl { path: read(from)? },
            opcode::GET_ALL_CHILDREN_NUMBER => Self::GetAllChildrenNumber { path: read(from)? },
            opcode::GET_EPHEMERALS => Self::GetEphemerals {
                prefix: read(from)?,
            },
            opcode::SYNC => Self::Sync { path: read(from)? },
            opcode::ADD_WATCH => Self::AddWatch {
                path: read(from)?,
                mode: read(from)?,
            },
            opcode::CHECK_WATCHES => Self::CheckWatches {
                path: read(from)?,
                watcher_type: read(from)?,
            },
            opcode::REMOVE_WATCHES => Self::RemoveWatches {
                path: read(from)?,
                watcher_type: read(from)?,
            },
            opcode::SET_WATCHES | opcode::SET_WATCHES2 => {
                Self::SetWatches(WatchLists::read(opcode, from)?)
            }
            opcode::AUTH => {
                let _auth_type = from.i32()?;
                Self::Auth {
                    scheme: read(from)?,
                    credentials: read(from)?,
                }
            }
            opcode::WHO_AM_I => Self::WhoAmI,
            opcode::PING => Self::Ping,
            opcode::CLOSE_SESSION => Self::CloseSession,
            opcode => Self::Unsupported { opcode },
        })
    }
}

impl Create {
    fn read(opcode: i32, from: &mut Reader) -> Result<Self, ReadError> {
        Ok(Self {
            path: read(from)?,
            data: read(from)?,
            acl: read(from)?,
            mode: read(from)?,
            variant: match opcode {
                opcode::CREATE2 => CreateVariant::WithStat,
                opcode::CREATE_CONTAINER => CreateVariant::Container,
                opcode::CREATE_TTL => CreateVariant::Ttl {
                    ttl_ms: read(from)?,
                },
                _ => CreateVariant::Plain,
            },
        })
    }
}

impl WatchLists {
    /// Servers before ZooKeeper 3.6 know only the form without persistent watches.
    fn has_persistent(&self) -> bool {
        !self.persistent.is_empty() || !self.persistent_recursive.is_empty()
    }

    fn read(opcode: i32, from: &mut Reader) -> Result<Self, ReadError> {
        let mut lists = Self {
            relative_zxid: read(from)?,
            data: read(from)?,
            exists: read(from)?,
            children: read(from)?,
            ..Self::default()
        };
        if opcode == opcode::SET_WATCHES2 {
            lists.persistent = read(from)?;
            lists.persistent_recursive = read(from)?;
        }
        Ok(lists)
    }
}
