//! Java's parser allows comments in a schema, and files often begin with a license header.

/// Replaces comments with spaces, so that an error keeps its line and column.
pub(super) fn without_comments(text: &str) -> Vec<u8> {
    let (mut bytes, mut position, mut is_in_string) = (text.as_bytes().to_vec(), 0, false);
    while let Some(rest) = bytes.get_mut(position..).filter(|rest| !rest.is_empty()) {
        let comment_length = match (&*rest, is_in_string) {
            ([b'/', b'/', ..], false) => {
                let end = rest.iter().position(|byte| b"\r\n".contains(byte));
                end.unwrap_or(rest.len())
            }
            ([b'/', b'*', inside @ ..], false) => {
                match inside.windows(2).position(|pair| pair == b"*/") {
                    Some(length) => length + 4,
                    // The JSON parser reports its start.
                    None => break,
                }
            }
            _ => 0,
        };
        for byte in rest[..comment_length]
            .iter_mut()
            .filter(|byte| **byte != b'\n')
        {
            *byte = b' ';
        }
        is_in_string ^= rest[0] == b'"';
        let is_escape = is_in_string && rest[0] == b'\\';
        position += comment_length.max(1 + usize::from(is_escape));
    }
    bytes
}
