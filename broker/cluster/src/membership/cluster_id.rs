//! Cluster ids, which record whether a cluster was created at feature level 10 or later.
//!
//! Defaults that an upgrade must not switch on depend on that. The id is the one stored fact that every broker of every
//! release keeps unchanged, so the mark is the version of its UUID: 8 (custom) instead of 4 (random).

/// The ninth base64 digit holds the version's four bits and two random ones. These four digits start with 0b1000.
const DIGITS_OF_VERSION_8: [u8; 4] = *b"ghij";

pub(super) fn generate(at_level_10: bool) -> String {
    let mut bytes = uuid::Builder::from_random_bytes(logd_replication::raft::random_id())
        .into_uuid()
        .into_bytes();
    if at_level_10 {
        bytes[6] = 0x80 | (bytes[6] & 0x0f);
    }
    base64_url(&bytes)
}

pub fn was_created_at_level_10(cluster_id: &str) -> bool {
    let digits = cluster_id.as_bytes();
    digits.len() == 22 && DIGITS_OF_VERSION_8.contains(&digits[8])
}

/// Kafka prints ids as base64 with the URL alphabet, unpadded.
fn base64_url(bytes: &[u8; 16]) -> String {
    use base64::Engine;
    base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::machine::METADATA_TOPIC;

    #[test]
    fn only_version_8_counts_as_created_at_level_10() {
        for byte in 0..=u8::MAX {
            let id = base64_url(&[byte; 16]);
            assert_eq!(was_created_at_level_10(&id), byte >> 4 == 8, "{id}");
        }
        assert!(was_created_at_level_10(&generate(true)));
        assert!(!was_created_at_level_10(&generate(false)));
    }

    #[test]
    fn ids_print_as_kafka_prints_them() {
        assert_eq!(base64_url(&METADATA_TOPIC), "AAAAAAAAAAAAAAAAAAAAAQ");
        assert_eq!(base64_url(&[255; 16]), "_____________________w");
    }
}
