//! The wrap tokens of RFC 4121, signed but not encrypted, as SASL uses them to negotiate a security layer.

use crate::crypto::{Key, Usage};

const SENT_BY_ACCEPTOR: u8 = 1;
const SEALED: u8 = 2;
const ACCEPTOR_SUBKEY: u8 = 4;

/// The bytes of the header that the checksum takes as zero: its own length, and the rotation.
const UNSIGNED: std::ops::Range<usize> = 4..8;

pub(crate) fn sign(key: &Key, is_acceptor_subkey: bool, sequence: u32, payload: &[u8]) -> Vec<u8> {
    let flags = SENT_BY_ACCEPTOR
        | if is_acceptor_subkey {
            ACCEPTOR_SUBKEY
        } else {
            0
        };
    let mut header = [
        [5, 4, flags, 0xFF, 0, 0, 0, 0],
        u64::from(sequence).to_be_bytes(),
    ]
    .concat();
    let checksum = key.checksum(Usage::AcceptorWrap, &[payload, &header]);
    header[UNSIGNED].copy_from_slice(&[0, checksum.len() as u8, 0, 0]);
    [&header, payload, &checksum].concat()
}

/// The payload of a client's token. The sequence number is not checked: there is only one token, and Go's clients send 0.
pub(crate) fn verify(key: &Key, token: &[u8]) -> Option<Vec<u8>> {
    let (header, body) = token.split_first_chunk::<16>()?;
    let [5, 4, flags, 0xFF, 0, checksum_bytes, high, low, ..] = *header else {
        return None;
    };
    if flags & (SENT_BY_ACCEPTOR | SEALED) != 0 {
        return None;
    }
    let (mut header, mut payload) = (*header, body.to_vec());
    header[UNSIGNED].fill(0);
    payload.rotate_left(usize::from(u16::from_be_bytes([high, low])).checked_rem(body.len())?);
    let checksum = payload.split_off(body.len().checked_sub(checksum_bytes.into())?);
    key.verify(Usage::InitiatorWrap, &[&payload, &header], &checksum)
        .then_some(payload)
}
