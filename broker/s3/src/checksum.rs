//! S3's checksum algorithms, and the checksums of objects that are made of parts. Pure.
//!
//! Invariant: [`Checksum::encode`] is a stored format.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use crc_fast::CrcAlgorithm;
use s3s::crypto::{Checksum as _, Sha1, Sha256};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Algorithm {
    Crc32 = 1,
    Crc32c = 2,
    Crc64Nvme = 3,
    Sha1 = 4,
    Sha256 = 5,
}

impl Algorithm {
    pub const ALL: [Self; 5] = [
        Self::Crc32,
        Self::Crc32c,
        Self::Crc64Nvme,
        Self::Sha1,
        Self::Sha256,
    ];

    /// Its name, its header, and the bytes of a value.
    fn properties(self) -> (&'static str, &'static str, usize) {
        match self {
            Self::Crc32 => ("CRC32", "x-amz-checksum-crc32", 4),
            Self::Crc32c => ("CRC32C", "x-amz-checksum-crc32c", 4),
            Self::Crc64Nvme => ("CRC64NVME", "x-amz-checksum-crc64nvme", 8),
            Self::Sha1 => ("SHA1", "x-amz-checksum-sha1", 20),
            Self::Sha256 => ("SHA256", "x-amz-checksum-sha256", 32),
        }
    }

    pub fn name(self) -> &'static str {
        self.properties().0
    }

    pub fn header(self) -> &'static str {
        self.properties().1
    }

    pub fn from_name(name: &str) -> Option<Self> {
        let mut all = Self::ALL.into_iter();
        all.find(|algorithm| algorithm.name().eq_ignore_ascii_case(name))
    }

    pub fn from_header(header: &str) -> Option<Self> {
        let mut all = Self::ALL.into_iter();
        all.find(|algorithm| algorithm.header().eq_ignore_ascii_case(header))
    }

    fn crc(self) -> Option<CrcAlgorithm> {
        match self {
            Self::Crc32 => Some(CrcAlgorithm::Crc32IsoHdlc),
            Self::Crc32c => Some(CrcAlgorithm::Crc32Iscsi),
            Self::Crc64Nvme => Some(CrcAlgorithm::Crc64Nvme),
            Self::Sha1 | Self::Sha256 => None,
        }
    }

    /// Whether a multipart upload may ask for this combination.
    pub fn supports(self, kind: ChecksumKind) -> bool {
        match kind {
            ChecksumKind::FullObject => self.crc().is_some(),
            ChecksumKind::Composite => self != Self::Crc64Nvme,
        }
    }

    fn crc_bytes(self, crc: u64) -> Vec<u8> {
        crc.to_be_bytes()[8 - self.properties().2..].to_vec()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ChecksumKind {
    /// Of the bytes.
    FullObject = 0,
    /// Of the parts' checksums.
    Composite = 1,
}

impl ChecksumKind {
    const ALL: [Self; 2] = [Self::FullObject, Self::Composite];

    pub fn name(self) -> &'static str {
        match self {
            Self::FullObject => "FULL_OBJECT",
            Self::Composite => "COMPOSITE",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Checksum {
    pub algorithm: Algorithm,
    pub kind: ChecksumKind,
    value: Vec<u8>,
}

impl Checksum {
    /// A full-object checksum as clients write it.
    pub fn parse(algorithm: Algorithm, base64: &str) -> Option<Self> {
        let value = BASE64.decode(base64).ok()?;
        (value.len() == algorithm.properties().2).then_some(Self {
            algorithm,
            kind: ChecksumKind::FullObject,
            value,
        })
    }

    /// As clients read it. A composite checksum ends in the number of parts.
    pub fn to_text(&self, parts: usize) -> String {
        match self.kind {
            ChecksumKind::FullObject => BASE64.encode(&self.value),
            ChecksumKind::Composite => format!("{}-{parts}", BASE64.encode(&self.value)),
        }
    }

    pub fn encode(&self) -> Bytes {
        let prefix = [self.algorithm as u8, self.kind as u8];
        [&prefix[..], &self.value].concat().into()
    }

    /// `None` if nothing was stored.
    pub fn decode(stored: &[u8]) -> Option<Self> {
        let ([algorithm, kind], value) = stored.split_first_chunk()?;
        Some(Self {
            algorithm: Algorithm::ALL
                .into_iter()
                .find(|a| *a as u8 == *algorithm)?,
            kind: ChecksumKind::ALL.into_iter().find(|k| *k as u8 == *kind)?,
            value: value.to_vec(),
        })
    }

    /// The checksum of an object, from the checksum and size of each part. `None` if a part has another algorithm, or if
    /// the algorithm cannot be combined in this way.
    pub fn of_parts(
        algorithm: Algorithm,
        kind: ChecksumKind,
        parts: &[(Checksum, u64)],
    ) -> Option<Self> {
        if parts.iter().any(|(part, _)| part.algorithm != algorithm) {
            return None;
        }
        let value = match kind {
            ChecksumKind::Composite => {
                let mut hasher = ChecksumHasher::new(algorithm);
                for (part, _) in parts {
                    hasher.update(&part.value);
                }
                hasher.finish().value
            }
            ChecksumKind::FullObject => {
                let crc = algorithm.crc()?;
                let number = |bytes: &[u8]| bytes.iter().fold(0, |n, b| n << 8 | u64::from(*b));
                // Each of these CRCs is 0 for no bytes.
                let combined = parts.iter().fold(0, |so_far, (part, size)| {
                    crc_fast::checksum_combine(crc, so_far, number(&part.value), *size)
                });
                algorithm.crc_bytes(combined)
            }
        };
        Some(Self {
            algorithm,
            kind,
            value,
        })
    }
}

enum HashState {
    Crc(Box<crc_fast::Digest>),
    Sha1(Sha1),
    Sha256(Sha256),
}

pub(crate) struct ChecksumHasher {
    algorithm: Algorithm,
    state: HashState,
}

impl ChecksumHasher {
    pub fn new(algorithm: Algorithm) -> Self {
        let state = match algorithm.crc() {
            Some(crc) => HashState::Crc(Box::new(crc_fast::Digest::new(crc))),
            None if algorithm == Algorithm::Sha1 => HashState::Sha1(Sha1::new()),
            None => HashState::Sha256(Sha256::new()),
        };
        Self { algorithm, state }
    }

    pub fn update(&mut self, data: &[u8]) {
        match &mut self.state {
            HashState::Crc(state) => state.update(data),
            HashState::Sha1(state) => state.update(data),
            HashState::Sha256(state) => state.update(data),
        }
    }

    pub fn finish(self) -> Checksum {
        let value = match self.state {
            HashState::Crc(state) => self.algorithm.crc_bytes(state.finalize()),
            HashState::Sha1(state) => state.finalize().to_vec(),
            HashState::Sha256(state) => state.finalize().to_vec(),
        };
        Checksum {
            algorithm: self.algorithm,
            kind: ChecksumKind::FullObject,
            value,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checksum(algorithm: Algorithm, data: &[u8]) -> Checksum {
        let mut hasher = ChecksumHasher::new(algorithm);
        hasher.update(data);
        hasher.finish()
    }

    #[test]
    fn the_algorithms_give_their_published_check_values() {
        let expected = [
            "y/Q5Jg==",
            "4waSgw==",
            "rosUhgp5mIg=",
            "98O8HYCOBHMq32eZZczDTKeuNEE=",
            "FeKw08M4keuw8e9gnsQZQgwg4yDOlMZfvIwzEkSOsiU=",
        ];
        for (algorithm, expected) in Algorithm::ALL.into_iter().zip(expected) {
            let computed = checksum(algorithm, b"123456789");
            assert_eq!(computed.to_text(0), expected);
            assert_eq!(Checksum::decode(&computed.encode()), Some(computed));
        }
        let stored = checksum(Algorithm::Crc32, b"123456789").encode();
        assert_eq!(stored[..], [1, 0, 0xcb, 0xf4, 0x39, 0x26]);
    }

    #[test]
    fn the_crcs_of_parts_combine_to_that_of_the_object() {
        for algorithm in [Algorithm::Crc32, Algorithm::Crc32c, Algorithm::Crc64Nvme] {
            let parts = [b"1234".as_slice(), b"56789", b""];
            let parts = parts.map(|data| (checksum(algorithm, data), data.len() as u64));
            let combined = Checksum::of_parts(algorithm, ChecksumKind::FullObject, &parts);
            assert_eq!(combined, Some(checksum(algorithm, b"123456789")));
        }
    }
}
