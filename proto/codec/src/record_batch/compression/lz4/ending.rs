//! How an LZ4 block must end. Java's clients decode with liblz4, which relies on that; `lz4_flex` does not check it.
//!
//! After a match, a block ends with five literals or more, and no match starts in the last twelve bytes of the
//! largest block that the frame allows. Source: "End of block conditions" in LZ4's block format.
//!
//! The last sequence can be found only by reading all others, which costs half as much as decoding them. So the last
//! bytes are compared with the content first, and nearly always rule out every bad ending.

const LAST_LITERALS_MIN: usize = 5;
/// The least distance from the start of a match to the end of the decoder's buffer.
const MATCH_DISTANCE_MIN: usize = 12;
const MATCH_BYTES_MIN: usize = 4;
/// Half a token with this value is continued in further bytes.
const CONTINUED: usize = 15;

/// `block` was decoded to `content`, in a frame whose blocks hold up to `block_bytes`.
pub(super) fn is_sound(block: &[u8], content: &[u8], block_bytes: usize) -> bool {
    let tail_min = MATCH_DISTANCE_MIN.saturating_sub(block_bytes.saturating_sub(content.len()));
    !may_be_unsound(block, content, tail_min) || walks_to_sound_ending(block, tail_min)
}

/// `tail_min`: how many bytes the last match and the last literals must have together.
fn walks_to_sound_ending(block: &[u8], tail_min: usize) -> bool {
    last_lengths(block).is_some_and(|(matched, literals)| {
        matched == 0
            || (literals >= LAST_LITERALS_MIN && matched.saturating_add(literals) >= tail_min)
    })
}

/// The lengths of the last match, 0 if there is none, and of the literals after it.
fn last_lengths(mut rest: &[u8]) -> Option<(usize, usize)> {
    let mut matched = 0;
    loop {
        let token = *rest.split_off_first()?;
        let literals = length(token >> 4, &mut rest)?;
        rest = rest.get(literals..)?;
        if rest.is_empty() {
            return Some((matched, literals));
        }
        rest = rest.get(size_of::<u16>()..)?;
        matched = length(token & 15, &mut rest)?.saturating_add(MATCH_BYTES_MIN);
    }
}

fn length(half_token: u8, rest: &mut &[u8]) -> Option<usize> {
    let mut length = usize::from(half_token);
    let mut is_continued = length == CONTINUED;
    while is_continued {
        let byte = *rest.split_off_first()?;
        length = length.saturating_add(usize::from(byte));
        is_continued = byte == u8::MAX;
    }
    Some(length)
}

/// Tries each number of last literals that can be too small.
fn may_be_unsound(block: &[u8], content: &[u8], tail_min: usize) -> bool {
    (0..MATCH_DISTANCE_MIN - MATCH_BYTES_MIN).any(|literals| {
        let (Some([sequences @ .., token]), Some(content)) = (
            without_last(block, literals),
            without_last(content, literals),
        ) else {
            return false;
        };
        let mut too_short = MATCH_BYTES_MIN..tail_min.saturating_sub(literals);
        usize::from(token >> 4) == literals
            && match literals < LAST_LITERALS_MIN {
                true => may_end_with_match(sequences, content),
                false => {
                    too_short.any(|matched| may_end_with_match_of(sequences, content, matched))
                }
            }
    })
}

/// A match's offset is followed by nothing, by one more byte of its length, or by several, of which all but the last are 255.
fn may_end_with_match(sequences: &[u8], content: &[u8]) -> bool {
    let repeats = |offset: [u8; 2]| {
        let offset = usize::from(u16::from_le_bytes(offset));
        let source = without_last(content, offset).and_then(<[u8]>::last_chunk::<MATCH_BYTES_MIN>);
        offset > 0 && source.is_some() && source == content.last_chunk()
    };
    matches!(*sequences, [.., a, b, c] if b == u8::MAX || repeats([b, c]) || repeats([a, b]))
}

/// Such a short match ends with its offset, which follows the sequence's token and its literals.
fn may_end_with_match_of(sequences: &[u8], content: &[u8], matched: usize) -> bool {
    let before_offset = without_last(sequences, size_of::<u16>()).unwrap_or_default();
    let mut earlier = without_last(content, matched)
        .unwrap_or_default()
        .iter()
        .rev();
    for (literals, byte) in before_offset.iter().rev().enumerate() {
        let token = literals << 4 | matched.saturating_sub(MATCH_BYTES_MIN);
        if literals == CONTINUED || usize::from(*byte) == token {
            return true;
        }
        if earlier.next() != Some(byte) {
            break;
        }
    }
    false
}

fn without_last(bytes: &[u8], count: usize) -> Option<&[u8]> {
    bytes.get(..bytes.len().checked_sub(count)?)
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    /// Appends a sequence. The last one of a block has no match.
    fn push(block: &mut Vec<u8>, literals: &[u8], matched: Option<(u16, usize)>) {
        let continuation = |length: usize| match length.checked_sub(CONTINUED) {
            Some(more) => [vec![255; more / 255], vec![(more % 255) as u8]].concat(),
            None => Vec::new(),
        };
        let length = matched.map_or(0, |(_, length)| length - MATCH_BYTES_MIN);
        block.push((literals.len().min(CONTINUED) << 4 | length.min(CONTINUED)) as u8);
        block.extend(continuation(literals.len()));
        block.extend(literals);
        if let Some((offset, _)) = matched {
            block.extend(offset.to_le_bytes());
            block.extend(continuation(length));
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(5_000))]

        #[test]
        fn the_shortcut_overlooks_no_bad_ending(
            (first, second) in (vec(any::<u8>(), 1..30), vec(any::<u8>(), 0..20)),
            (offset, matched) in (1..6u16, prop_oneof![4..9usize, 4..600usize]),
            (last, room) in (vec(any::<u8>(), 0..10), 0..6usize),
        ) {
            let mut block = Vec::new();
            push(&mut block, &first, Some((1, 4)));
            push(&mut block, &second, Some((offset, matched)));
            push(&mut block, &last, None);
            let mut content = vec![0; 1_000];
            let bytes = lz4_flex::block::decompress_into(&block, &mut content).unwrap();
            let expected = last.len() >= 5 && matched + last.len() + room >= 12;
            prop_assert_eq!(is_sound(&block, &content[..bytes], bytes + room), expected);
        }
    }

    #[test]
    fn usual_blocks_are_not_walked() {
        let walked = (0..100).filter(|count| {
            let events =
                (0..count + 50).map(|n| format!("{{\"id\":{},\"state\":\"open\"}}\0", n * 7919));
            let content = String::from_iter(events).into_bytes();
            let mut block = vec![0; 2 * content.len()];
            let bytes = lz4_flex::block::compress_into(&content, &mut block).unwrap();
            may_be_unsound(&block[..bytes], &content, MATCH_DISTANCE_MIN)
        });
        assert!(walked.count() < 5);
    }

    #[test]
    fn a_block_without_a_match_may_be_short() {
        assert!(is_sound(&[0x10, 7], &[7], 1));
    }
}
