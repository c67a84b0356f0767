//! Decodes gossip messages within limits. Pure.
//!
//! chitchat decompresses any number of blocks, so that one message could expand to 200 MB. The blocks
//! are therefore counted first.

use anyhow::{Context, ensure};
use chitchat::{ChitchatId, ChitchatMessage, Deserializable};

/// chitchat sizes its messages for a UDP datagram.
pub(super) const MESSAGE_BYTES_MAX: usize = 64 << 10;

/// A block expands to less than 64 KiB. The samples of 1,000 brokers fill about 25.
const BLOCKS_MAX: usize = 64;

const SYN_ACK: u8 = 1;
const ACK: u8 = 2;
const END_OF_BLOCKS: u8 = 0;

/// # Errors
/// If the message is malformed or has too many blocks.
pub(super) fn decode(mut message: &[u8]) -> anyhow::Result<ChitchatMessage> {
    check_blocks(message)?;
    ChitchatMessage::deserialize(&mut message)
}

fn check_blocks(mut message: &[u8]) -> anyhow::Result<()> {
    let rest = &mut message;
    // The magic number and the protocol version are left to chitchat.
    let [_, _, _, kind] = <[u8; 4]>::deserialize(rest)?;
    match kind {
        SYN_ACK => skip_digest(rest)?,
        ACK => {}
        _ => return Ok(()),
    }
    let mut blocks = 0;
    while u8::deserialize(rest)? != END_OF_BLOCKS {
        blocks += 1;
        ensure!(blocks <= BLOCKS_MAX, "more than {BLOCKS_MAX} blocks");
        let length = usize::from(u16::deserialize(rest)?);
        *rest = rest.get(length..).context("truncated block")?;
    }
    Ok(())
}

fn skip_digest(rest: &mut &[u8]) -> anyhow::Result<()> {
    for _ in 0..u16::deserialize(rest)? {
        ChitchatId::deserialize(rest)?;
        // A heartbeat and two versions.
        <[u8; 24]>::deserialize(rest)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// A message of empty blocks. That of a SYN-ACK has a digest of one node before them.
    fn with_blocks(kind: u8, blocks: usize) -> Vec<u8> {
        let mut message = vec![0x53, 0xb0, 0, kind];
        if kind == SYN_ACK {
            message.extend([&[1, 0][..], &[0; 10], &[4], &[0; 30]].concat());
        }
        message.extend([2, 0, 0].repeat(blocks));
        message.push(END_OF_BLOCKS);
        message
    }

    #[test]
    fn the_number_of_blocks_is_limited() {
        for kind in [SYN_ACK, ACK] {
            decode(&with_blocks(kind, BLOCKS_MAX)).unwrap();
            let error = decode(&with_blocks(kind, BLOCKS_MAX + 1)).unwrap_err();
            assert_eq!(error.to_string(), "more than 64 blocks");
        }
    }

    #[test]
    fn a_truncated_message_is_an_error() {
        let message = with_blocks(SYN_ACK, 2);
        for length in 0..message.len() {
            assert!(decode(&message[..length]).is_err(), "{length}");
        }
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_do_not_panic(kind in 0..4_u8, body in prop::collection::vec(0..7_u8, 0..100)) {
            drop(decode(&[&[0x53, 0xb0, 0, kind], &body[..]].concat()));
        }
    }
}
