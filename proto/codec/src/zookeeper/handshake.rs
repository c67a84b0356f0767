//! The first frame in each direction, which starts or resumes a session.

use super::jute::{Jute, put, put_buffer, put_frame, read};
use crate::wire::{ReadError, Reader};
use bytes::{Bytes, BytesMut};
use std::fmt;

/// The length of a session's password.
pub const PASSWORD_BYTES: usize = 16;

const PROTOCOL_VERSION: i32 = 0;

#[derive(Clone, Default, PartialEq, Eq)]
pub struct ConnectRequest {
    pub last_zxid_seen: i64,
    pub timeout_ms: i32,
    /// 0 asks for a new session.
    pub session_id: i64,
    pub password: Bytes,
    /// Whether the client accepts a read-only server. Clients before ZooKeeper 3.4 omit it.
    pub read_only: Option<bool>,
}

#[derive(Clone, Default, PartialEq, Eq)]
pub struct ConnectResponse {
    /// The granted session timeout. 0 means that the session has expired.
    pub timeout_ms: i32,
    pub session_id: i64,
    pub password: Bytes,
    pub read_only: Option<bool>,
}

impl ConnectRequest {
    pub fn encode(&self, out: &mut BytesMut) {
        put_frame(out, |out| {
            put!(out, PROTOCOL_VERSION, self.last_zxid_seen, self.timeout_ms);
            put_session(out, self.session_id, &self.password, self.read_only);
        });
    }

    /// # Errors
    /// If the frame is truncated or has a negative length.
    pub fn decode(frame: Bytes) -> Result<Self, ReadError> {
        let from = &mut Reader::new(frame);
        let _protocol_version = from.i32()?;
        Ok(Self {
            last_zxid_seen: read(from)?,
            timeout_ms: read(from)?,
            session_id: read(from)?,
            password: read(from)?,
            read_only: read(from).ok(),
        })
    }
}

impl ConnectResponse {
    pub fn encode(&self, out: &mut BytesMut) {
        put_frame(out, |out| {
            put!(out, PROTOCOL_VERSION, self.timeout_ms);
            put_session(out, self.session_id, &self.password, self.read_only);
        });
    }

    /// # Errors
    /// If the frame is truncated or has a negative length.
    pub fn decode(frame: Bytes) -> Result<Self, ReadError> {
        let from = &mut Reader::new(frame);
        let _protocol_version = from.i32()?;
        Ok(Self {
            timeout_ms: read(from)?,
            session_id: read(from)?,
            password: read(from)?,
            read_only: read(from).ok(),
        })
    }
}

fn put_session(out: &mut BytesMut, id: i64, password: &[u8], read_only: Option<bool>) {
    id.put(out);
    put_buffer(out, password);
    if let Some(read_only) = read_only {
        read_only.put(out);
    }
}

/// Omits the password.
impl fmt::Debug for ConnectRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConnectRequest")
            .field("last_zxid_seen", &self.last_zxid_seen)
            .field("timeout_ms", &self.timeout_ms)
            .field("session_id", &self.session_id)
            .finish_non_exhaustive()
    }
}

/// Omits the password.
impl fmt::Debug for ConnectResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConnectResponse")
            .field("timeout_ms", &self.timeout_ms)
            .field("session_id", &self.session_id)
            .finish_non_exhaustive()
    }
}
