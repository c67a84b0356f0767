//! The message indexes after a registry's prefix: the position of the record's message in its file, and in the
//! messages around it. They are zigzag varints after their count; a count of 0 stands for the first message.

use prost::encoding::{decode_varint, encode_varint};
use prost_reflect::{FileDescriptor, MessageDescriptor};

use crate::limits::DEPTH_MAX;

pub(super) fn read(data: &mut &[u8]) -> Result<Vec<usize>, String> {
    let mut next = || {
        let zigzag = decode_varint(data).ok().filter(|zigzag| zigzag % 2 == 0)?;
        usize::try_from(zigzag / 2).ok()
    };
    let indexes = match next() {
        Some(0) => Some(vec![0]),
        Some(count @ ..=DEPTH_MAX) => (0..count).map(|_| next()).collect(),
        _ => None,
    };
    indexes.ok_or_else(|| "its message indexes are malformed".to_owned())
}

pub(super) fn resolve(
    file: &FileDescriptor,
    indexes: &[usize],
) -> Result<MessageDescriptor, String> {
    let find = || {
        let (first, nested) = indexes.split_first()?;
        let mut message = file.messages().nth(*first)?;
        for index in nested {
            let child = message.child_messages().nth(*index)?;
            message = child;
        }
        Some(message)
    };
    find().ok_or_else(|| format!("the schema has no message with the indexes {indexes:?}"))
}

pub(super) fn write(message: &MessageDescriptor, out: &mut Vec<u8>) {
    // A descriptor's path alternates between the number of a field and an index into it.
    let indexes = Vec::from_iter(message.path().iter().skip(1).step_by(2).copied());
    if indexes == [0] {
        return out.push(0);
    }
    encode_varint(2 * indexes.len() as u64, out);
    for index in indexes {
        encode_varint(2 * u64::from(index.unsigned_abs()), out);
    }
}
