//! The prefix that Confluent's serializers put before a key or value: a zero byte and the schema's 32-bit ID.

/// The ID in the prefix of a key or value, if it has one.
pub fn schema_id(bytes: &[u8]) -> Option<u32> {
    split(bytes).map(|(id, _)| id)
}

/// Whether a key may be a plain 64-bit integer. Those from 2^24 to 2^55 start like a prefix.
pub fn may_be_long(key: &[u8]) -> bool {
    key.len() == size_of::<i64>()
}

/// The schema's ID, and the data after it. IDs are positive.
pub(crate) fn split(bytes: &[u8]) -> Option<(u32, &[u8])> {
    let (id, data) = bytes.strip_prefix(&[0])?.split_first_chunk()?;
    let id = i32::from_be_bytes(*id);
    (id > 0).then_some((id.unsigned_abs(), data))
}

pub(crate) fn write(id: u32, out: &mut Vec<u8>) {
    out.push(0);
    out.extend(id.to_be_bytes());
}
