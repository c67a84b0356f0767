//! The IDs of new clusters.

/// A random UUID of version 8.
pub(super) fn generate() -> String {
    let id = uuid::Builder::from_custom_bytes(logd_replication::raft::random_id()).into_uuid();
    base64_url(id.as_bytes())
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
    fn ids_print_as_kafka_prints_them() {
        assert_eq!(base64_url(&METADATA_TOPIC), "AAAAAAAAAAAAAAAAAAAAAQ");
        assert_eq!(base64_url(&[255; 16]), "_____________________w");
    }
}
