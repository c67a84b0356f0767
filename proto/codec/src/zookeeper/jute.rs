//! Frames, and the primitives of the jute encoding.

use crate::wire::{ReadError, Reader};
use bytes::{Buf, BufMut, Bytes, BytesMut};

/// The largest request frame: the default of ZooKeeper's `jute.maxbuffer`.
pub const REQUEST_BYTES_MAX: usize = 0xf_ffff;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a frame announces {length} bytes; the limit is {limit}")]
#[non_exhaustive]
pub struct FrameLengthError {
    pub length: i32,
    pub limit: usize,
}

/// Takes the first frame off `buffer`, without its length. `None` until all of it has arrived.
///
/// # Errors
/// If the announced length is negative or above `limit`.
pub fn split_frame(buffer: &mut BytesMut, limit: usize) -> Result<Option<Bytes>, FrameLengthError> {
    let Some((prefix, rest)) = buffer.split_first_chunk::<4>() else {
        return Ok(None);
    };
    let length = i32::from_be_bytes(*prefix);
    let size = usize::try_from(length).ok().filter(|size| *size <= limit);
    let size = size.ok_or(FrameLengthError { length, limit })?;
    if rest.len() < size {
        return Ok(None);
    }
    buffer.advance(4);
    Ok(Some(buffer.split_to(size).freeze()))
}

/// Appends a frame whose content `write` produces.
pub(super) fn put_frame(out: &mut BytesMut, write: impl FnOnce(&mut BytesMut)) {
    let start = out.len();
    out.put_i32(0);
    let content = out.len();
    write(out);
    let length = length(out.len().saturating_sub(content));
    if let Some(prefix) = out.get_mut(start..content) {
        prefix.copy_from_slice(&length.to_be_bytes());
    }
}

/// A length that does not fit makes a frame that every peer refuses.
fn length(length: usize) -> i32 {
    i32::try_from(length).unwrap_or(i32::MAX)
}

pub(super) trait Jute: Sized {
    /// The size of the shortest encoding, which bounds the length of a list.
    const BYTES_MIN: usize = 4;

    fn put(&self, out: &mut BytesMut);
    fn read(from: &mut Reader) -> Result<Self, ReadError>;
}

/// Appends the fields in order.
macro_rules! put {
    ($out:expr, $($field:expr),+) => {{ $($field.put($out);)+ }};
}
pub(super) use put;

pub(super) fn read<T: Jute>(from: &mut Reader) -> Result<T, ReadError> {
    T::read(from)
}

impl Jute for bool {
    const BYTES_MIN: usize = 1;

    fn put(&self, out: &mut BytesMut) {
        out.put_u8(u8::from(*self));
    }

    fn read(from: &mut Reader) -> Result<Self, ReadError> {
        Ok(from.u8()? != 0)
    }
}

impl Jute for i32 {
    fn put(&self, out: &mut BytesMut) {
        out.put_i32(*self);
    }

    fn read(from: &mut Reader) -> Result<Self, ReadError> {
        from.i32()
    }
}

impl Jute for i64 {
    fn put(&self, out: &mut BytesMut) {
        out.put_i64(*self);
    }

    fn read(from: &mut Reader) -> Result<Self, ReadError> {
        from.i64()
    }
}

pub(super) fn put_buffer(out: &mut BytesMut, bytes: &[u8]) {
    out.put_i32(length(bytes.len()));
    out.put_slice(bytes);
}

impl Jute for Option<Bytes> {
    fn put(&self, out: &mut BytesMut) {
        match self {
            Some(bytes) => put_buffer(out, bytes),
            None => out.put_i32(-1),
        }
    }

    fn read(from: &mut Reader) -> Result<Self, ReadError> {
        from.nullable_bytes(false)
    }
}

impl Jute for Bytes {
    fn put(&self, out: &mut BytesMut) {
        put_buffer(out, self);
    }

    fn read(from: &mut Reader) -> Result<Self, ReadError> {
        Ok(from.nullable_bytes(false)?.unwrap_or_default())
    }
}

impl Jute for String {
    fn put(&self, out: &mut BytesMut) {
        put_buffer(out, self.as_bytes());
    }

    fn read(from: &mut Reader) -> Result<Self, ReadError> {
        Ok(String::from_utf8_lossy(&Bytes::read(from)?).into_owned())
    }
}

impl<T: Jute> Jute for Vec<T> {
    fn put(&self, out: &mut BytesMut) {
        out.put_i32(length(self.len()));
        self.iter().for_each(|element| element.put(out));
    }

    /// Only the frame limits the count: a node can have millions of children.
    fn read(from: &mut Reader) -> Result<Self, ReadError> {
        let count = usize::try_from(from.i32()?).unwrap_or(0);
        from.require(count.saturating_mul(T::BYTES_MIN))?;
        let mut elements = Vec::with_capacity(count);
        for _ in 0..count {
            elements.push(T::read(from)?);
        }
        Ok(elements)
    }
}

/// Starts one operation or result of a `multi`.
pub(super) fn put_multi_header(out: &mut BytesMut, opcode: i32, error: i32) {
    put!(out, opcode, false, error);
}

pub(super) fn put_multi_end(out: &mut BytesMut) {
    put!(out, -1_i32, true, -1_i32);
}

/// The opcode of the next operation or result of a `multi`; `None` after the last.
pub(super) fn read_multi_header(from: &mut Reader) -> Result<Option<i32>, ReadError> {
    let (opcode, done, _error): (i32, bool, i32) = (read(from)?, read(from)?, read(from)?);
    Ok((!done).then_some(opcode))
}
