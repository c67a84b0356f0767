//! ZooKeeper's client protocol, in both directions.
//!
//! A frame is a big-endian 32-bit length and that many bytes in the jute encoding. A connection
//! starts with a [`ConnectRequest`] and its [`ConnectResponse`]; [`Request`]s and their replies follow,
//! in order, with [`WatchEvent`]s in between. `encode` methods append a whole frame, and `decode`
//! functions take a frame without its length, as [`split_frame`] returns it.
//!
//! As in ZooKeeper, a null string or list reads as empty, invalid UTF-8 is replaced, and bytes after
//! the last field are ignored. Null data differs from empty data.

mod handshake;
mod jute;
mod path;
mod reply;
mod request;
mod types;

#[cfg(test)]
mod tests;

pub use handshake::{ConnectRequest, ConnectResponse, PASSWORD_BYTES};
pub use jute::{FrameLengthError, REQUEST_BYTES_MAX, split_frame};
pub use path::{InvalidPath, split_path, validate_path};
pub use reply::{OperationResult, Reply, ReplyHeader, WatchEvent};
pub use request::{Create, CreateVariant, Request, WatchLists};
pub use types::{
    Acl, AddWatchMode, CreateMode, ErrorCode, EventType, Id, Permissions, Stat, WatcherType,
};

/// The transaction ids that are not chosen by the client.
pub mod xid {
    pub const NOTIFICATION: i32 = -1;
    pub const PING: i32 = -2;
    pub const AUTH: i32 = -4;
    pub const SET_WATCHES: i32 = -8;
}

/// The numbers of the operations.
pub mod opcode {
    pub const CLOSE_SESSION: i32 = -11;
    pub const ERROR: i32 = -1;
    pub const CREATE: i32 = 1;
    pub const DELETE: i32 = 2;
    pub const EXISTS: i32 = 3;
    pub const GET_DATA: i32 = 4;
    pub const SET_DATA: i32 = 5;
    pub const GET_ACL: i32 = 6;
    pub const SET_ACL: i32 = 7;
    pub const GET_CHILDREN: i32 = 8;
    pub const SYNC: i32 = 9;
    pub const PING: i32 = 11;
    pub const GET_CHILDREN2: i32 = 12;
    pub const CHECK: i32 = 13;
    pub const MULTI: i32 = 14;
    pub const CREATE2: i32 = 15;
    pub const RECONFIG: i32 = 16;
    pub const CHECK_WATCHES: i32 = 17;
    pub const REMOVE_WATCHES: i32 = 18;
    pub const CREATE_CONTAINER: i32 = 19;
    pub const CREATE_TTL: i32 = 21;
    pub const MULTI_READ: i32 = 22;
    pub const AUTH: i32 = 100;
    pub const SET_WATCHES: i32 = 101;
    pub const SASL: i32 = 102;
    pub const GET_EPHEMERALS: i32 = 103;
    pub const GET_ALL_CHILDREN_NUMBER: i32 = 104;
    pub const SET_WATCHES2: i32 = 105;
    pub const ADD_WATCH: i32 = 106;
    pub const WHO_AM_I: i32 = 107;
}
