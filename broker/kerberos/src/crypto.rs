//! Kerberos' AES encryption types: with SHA-1 (RFC 3961 and 3962) and with SHA-2 (RFC 8009).
//!
//! The cipher, its mode, the HMAC and the comparison come from libraries. This file derives their keys and combines them.

use aes::cipher::{BlockCipherEncrypt, KeyInit, KeyIvInit};
use aes::{Aes128, Aes256};
use cts::{CbcCs3, Decrypt, Encrypt};
use ring::hmac;
use subtle::ConstantTimeEq;

pub(crate) const BLOCK_BYTES: usize = 16;
const IV: [u8; BLOCK_BYTES] = [0; BLOCK_BYTES];

/// The name that MIT Kerberos has for an encryption type.
pub(crate) fn type_name(number: i64) -> String {
    let name = match number {
        1 => "des-cbc-crc",
        2 => "des-cbc-md4",
        3 => "des-cbc-md5",
        16 => "des3-cbc-sha1",
        17 => "aes128-cts-hmac-sha1-96",
        18 => "aes256-cts-hmac-sha1-96",
        19 => "aes128-cts-hmac-sha256-128",
        20 => "aes256-cts-hmac-sha384-192",
        23 => "rc4-hmac",
        24 => "rc4-hmac-exp",
        25 => "camellia128-cts-cmac",
        26 => "camellia256-cts-cmac",
        _ => return number.to_string(),
    };
    name.to_owned()
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EncryptionType {
    Aes128Sha1 = 17,
    Aes256Sha1 = 18,
    Aes128Sha256 = 19,
    Aes256Sha384 = 20,
}

impl EncryptionType {
    pub const ALL: [Self; 4] = [
        Self::Aes128Sha1,
        Self::Aes256Sha1,
        Self::Aes128Sha256,
        Self::Aes256Sha384,
    ];

    pub fn from_number(number: i64) -> Option<Self> {
        Self::ALL.into_iter().find(|known| *known as i64 == number)
    }

    pub fn key_bytes(self) -> usize {
        match self {
            Self::Aes128Sha1 | Self::Aes128Sha256 => 16,
            Self::Aes256Sha1 | Self::Aes256Sha384 => 32,
        }
    }

    pub fn checksum_bytes(self) -> usize {
        match self {
            Self::Aes128Sha1 | Self::Aes256Sha1 => 12,
            Self::Aes128Sha256 => 16,
            Self::Aes256Sha384 => 24,
        }
    }

    fn hmac(self) -> hmac::Algorithm {
        match self {
            Self::Aes128Sha1 | Self::Aes256Sha1 => hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY,
            Self::Aes128Sha256 => hmac::HMAC_SHA256,
            Self::Aes256Sha384 => hmac::HMAC_SHA384,
        }
    }

    fn uses_sha1(self) -> bool {
        matches!(self, Self::Aes128Sha1 | Self::Aes256Sha1)
    }
}

/// Each kind of message has keys of its own.
#[derive(Clone, Copy)]
pub(crate) enum Usage {
    Ticket = 2,
    Authenticator = 11,
    ApReply = 12,
    AcceptorWrap = 22,
    InitiatorWrap = 24,
}

#[derive(Clone, Copy)]
enum Purpose {
    Checksum = 0x99,
    Encryption = 0xAA,
    Integrity = 0x55,
}

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Key {
    pub kind: EncryptionType,
    /// A 128-bit key is the first half.
    material: [u8; 32],
}

impl std::fmt::Debug for Key {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.kind.fmt(f)
    }
}

impl Key {
    /// Returns `None` if the length does not fit the type.
    pub fn new(kind: EncryptionType, bytes: &[u8]) -> Option<Self> {
        (bytes.len() == kind.key_bytes()).then(|| Self::from_random(kind, padded(bytes)))
    }

    pub fn from_random(kind: EncryptionType, material: [u8; 32]) -> Self {
        Self { kind, material }
    }

    pub fn bytes(&self) -> &[u8] {
        &self.material[..self.kind.key_bytes()]
    }

    /// Returns `None` for an empty message.
    pub fn encrypt(
        &self,
        usage: Usage,
        confounder: &[u8; BLOCK_BYTES],
        message: &[u8],
    ) -> Option<Vec<u8>> {
        message.first()?;
        let plaintext = [confounder, message].concat();
        let (key, mut output) = (self.derive(usage, Purpose::Encryption), plaintext.clone());
        match key.len() {
            16 => CbcCs3::<Aes128>::new_from_slices(&key, &IV)
                .ok()?
                .encrypt(&mut output)
                .ok()?,
            _ => CbcCs3::<Aes256>::new_from_slices(&key, &IV)
                .ok()?
                .encrypt(&mut output)
                .ok()?,
        }
        output.extend(self.integrity_tag(usage, &plaintext, &output));
        Some(output)
    }

    /// Returns `None` unless the message was encrypted with this key and is unaltered.
    pub fn decrypt(&self, usage: Usage, message: &[u8]) -> Option<Vec<u8>> {
        let length = message.len().checked_sub(self.kind.checksum_bytes());
        let (ciphertext, tag) = message.split_at(length.filter(|length| *length > BLOCK_BYTES)?);
        let (key, mut plaintext) = (self.derive(usage, Purpose::Encryption), ciphertext.to_vec());
        match key.len() {
            16 => CbcCs3::<Aes128>::new_from_slices(&key, &IV)
                .ok()?
                .decrypt(&mut plaintext)
                .ok()?,
            _ => CbcCs3::<Aes256>::new_from_slices(&key, &IV)
                .ok()?
                .decrypt(&mut plaintext)
                .ok()?,
        }
        let is_intact = self.integrity_tag(usage, &plaintext, ciphertext).ct_eq(tag);
        plaintext.drain(..BLOCK_BYTES);
        bool::from(is_intact).then_some(plaintext)
    }

    pub fn checksum(&self, usage: Usage, parts: &[&[u8]]) -> Vec<u8> {
        self.hmac(
            &self.derive(usage, Purpose::Checksum),
            parts,
            self.kind.checksum_bytes(),
        )
    }

    pub fn verify(&self, usage: Usage, parts: &[&[u8]], checksum: &[u8]) -> bool {
        self.checksum(usage, parts).ct_eq(checksum).into()
    }

    fn integrity_tag(&self, usage: Usage, plaintext: &[u8], ciphertext: &[u8]) -> Vec<u8> {
        let (key, length) = (
            self.derive(usage, Purpose::Integrity),
            self.kind.checksum_bytes(),
        );
        match self.kind.uses_sha1() {
            true => self.hmac(&key, &[plaintext], length),
            false => self.hmac(&key, &[&IV, ciphertext], length),
        }
    }

    fn hmac(&self, key: &[u8], parts: &[&[u8]], length: usize) -> Vec<u8> {
        let mut context = hmac::Context::with_key(&hmac::Key::new(self.kind.hmac(), key));
        parts.iter().for_each(|part| context.update(part));
        context.sign().as_ref()[..length].to_vec()
    }

    fn derive(&self, usage: Usage, purpose: Purpose) -> Vec<u8> {
        let label = [0, 0, 0, usage as u8, purpose as u8];
        let length = match (self.kind, purpose) {
            (EncryptionType::Aes128Sha1, _) => {
                let mut block = n_fold(label).into();
                Aes128::new(&padded::<16>(self.bytes()).into()).encrypt_block(&mut block);
                return block.to_vec();
            }
            (EncryptionType::Aes256Sha1, _) => {
                let (cipher, mut block) =
                    (Aes256::new(&self.material.into()), n_fold(label).into());
                cipher.encrypt_block(&mut block);
                let first = block;
                cipher.encrypt_block(&mut block);
                return [first.as_slice(), block.as_slice()].concat();
            }
            (_, Purpose::Encryption) => self.kind.key_bytes(),
            _ => self.kind.checksum_bytes(),
        };
        let bits = (8 * length as u32).to_be_bytes();
        self.hmac(
            self.bytes(),
            &[&1_u32.to_be_bytes(), &label, &[0], &bits],
            length,
        )
    }
}

fn padded<const N: usize>(bytes: &[u8]) -> [u8; N] {
    std::array::from_fn(|index| bytes.get(index).copied().unwrap_or(0))
}

/// Stretches a label to a block: 16 copies, each rotated by 13 more bits, are summed as blocks in ones' complement.
fn n_fold(label: [u8; 5]) -> [u8; BLOCK_BYTES] {
    let label = u64::from_be_bytes(padded(&label)) >> 24;
    let mut copies = [0; 5 * BLOCK_BYTES];
    for (index, copy) in copies.as_chunks_mut::<5>().0.iter_mut().enumerate() {
        let by = 13 * index % 40;
        copy.copy_from_slice(&((label >> by) | (label << (40 - by))).to_be_bytes()[3..]);
    }
    let sum = copies.as_chunks().0.iter().fold(0_u128, |sum, block| {
        let (sum, carry) = sum.overflowing_add(u128::from_be_bytes(*block));
        sum + u128::from(carry)
    });
    sum.to_be_bytes()
}
