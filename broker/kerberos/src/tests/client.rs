//! A KDC and a client that can get anything wrong.

use crate::asn1::{
    application, encode, encode_fields, encode_integer, encode_message, encode_time,
};
use crate::crypto::{EncryptionType, Key, Usage};
use crate::messages::MECHANISM;
use der::Tag;

pub const NOW: u64 = 1_800_000_000;

pub fn key(byte: u8) -> Key {
    Key::from_random(EncryptionType::Aes256Sha1, [byte; 32])
}

/// Each entry has the host of `kafka/HOST@R`, the key's version, its type, and the byte that it consists of.
pub fn keytab_file(entries: &[(&str, u32, u8, u8)]) -> Vec<u8> {
    let counted = |bytes: &[u8]| [&[0, bytes.len() as u8], bytes].concat();
    // It begins with a hole.
    let mut file = vec![5, 2, 255, 255, 255, 254, 0, 0];
    for &(host, version, kind, byte) in entries {
        let name = [
            vec![0, 2],
            counted(b"R"),
            counted(b"kafka"),
            counted(host.as_bytes()),
        ]
        .concat();
        let entry = [
            name,
            vec![0; 8],
            vec![version as u8, 0, kind],
            counted(&[byte; 32]),
            version.to_be_bytes().to_vec(),
        ]
        .concat();
        file.extend((entry.len() as u32).to_be_bytes().into_iter().chain(entry));
    }
    file
}

pub struct Login {
    pub service: &'static str,
    pub service_key: u8,
    pub key_version: i64,
    pub ticket_type: i64,
    pub session_type: i64,
    pub subkey_type: i64,
    pub flags: [u8; 4],
    pub start: u64,
    pub end: u64,
    pub client: &'static str,
    pub claimed_client: &'static str,
    pub authenticator_key: u8,
    pub checksum_type: i64,
    pub is_mutual: bool,
    pub time: u64,
    pub confounder: u8,
}

pub const SUBKEY: u8 = 8;

pub const VALID: Login = Login {
    service: "kafka/host",
    service_key: 1,
    key_version: 300,
    ticket_type: 18,
    session_type: 18,
    subkey_type: 18,
    flags: [0; 4],
    start: NOW,
    end: NOW + 3_600,
    client: "app",
    claimed_client: "app",
    authenticator_key: 7,
    checksum_type: 0x8003,
    is_mutual: false,
    time: NOW,
    confounder: 0,
};

/// Numbers the fields from 0, and omits empty ones.
fn numbered(values: &[Vec<u8>]) -> Vec<(u32, Vec<u8>)> {
    (0..)
        .zip(values.to_vec())
        .filter(|(_, value)| !value.is_empty())
        .collect()
}

impl Login {
    pub fn token(&self) -> Vec<u8> {
        self.token_with(&mut |plaintext| plaintext)
    }

    /// `alter` gets the ticket and the authenticator before they are encrypted.
    pub fn token_with(&self, alter: &mut dyn FnMut(Vec<u8>) -> Vec<u8>) -> Vec<u8> {
        let value = |tag, bytes: &[u8]| encode(tag, bytes).unwrap();
        let (int, time) = (
            |n| encode_integer(n).unwrap(),
            |at| encode_time(at).unwrap(),
        );
        let fields = |values: &[Vec<u8>]| encode_fields(&numbered(values)).unwrap();
        let message =
            |number, values: &[Vec<u8>]| encode_message(number, &numbered(values)).unwrap();
        let text = |text: &str| value(Tag::GeneralString, text.as_bytes());
        let name = |name: &str| {
            fields(&[
                int(1),
                value(
                    Tag::Sequence,
                    &Vec::from_iter(name.split('/').flat_map(text)),
                ),
            ])
        };
        let typed = |kind, bytes: &[u8]| fields(&[int(kind), value(Tag::OctetString, bytes)]);
        let flags = |bits: [u8; 4]| value(Tag::BitString, &[&[0][..], &bits].concat());
        let mut encrypted = |byte, usage, plaintext| {
            let ciphertext = key(byte).encrypt(usage, &[self.confounder; 16], &alter(plaintext));
            value(Tag::OctetString, &ciphertext.unwrap_or_default())
        };

        let ticket = [
            flags(self.flags),
            typed(self.session_type, &[7; 32]),
            text("R"),
            name(self.client),
            typed(1, &[]),
            time(NOW),
            time(self.start),
            time(self.end),
        ];
        let ticket = encrypted(self.service_key, Usage::Ticket, message(3, &ticket));
        let ticket = fields(&[int(self.ticket_type), int(self.key_version), ticket]);
        let ticket = message(1, &[int(5), text("R"), name(self.service), ticket]);

        let mut checksum = [0; 24];
        (checksum[0], checksum[20]) = (16, 2 * u8::from(self.is_mutual));
        let authenticator = [
            int(5),
            text("R"),
            name(self.claimed_client),
            typed(self.checksum_type, &checksum),
            int(0),
            time(self.time),
            typed(self.subkey_type, &[SUBKEY; 32]),
            int(-5),
        ];
        let authenticator = encrypted(
            self.authenticator_key,
            Usage::Authenticator,
            message(2, &authenticator),
        );
        let request = [
            int(5),
            int(14),
            flags([0; 4]),
            ticket,
            fields(&[int(18), vec![], authenticator]),
        ];
        value(
            application(0),
            &[MECHANISM, &[1, 0], &message(14, &request)].concat(),
        )
    }
}

/// The client's last message.
pub fn choice(key_byte: u8, layer: u8, rotation: u8) -> Vec<u8> {
    let (mut header, mut body) = (
        [[5, 4, 0, 0xFF, 0, 0, 0, 0], [0; 8]].concat(),
        vec![layer, 0, 0, 0],
    );
    body.extend(key(key_byte).checksum(Usage::InitiatorWrap, &[&body, &header]));
    body.rotate_right(usize::from(rotation) % 16);
    (header[5], header[7]) = (12, rotation);
    [header, body].concat()
}
