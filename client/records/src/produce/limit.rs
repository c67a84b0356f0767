//! The maximum record size, from the topic's configuration or from `--max-record-size`.

use logd_client_core::TopicConfigEntry;

/// Kafka's default for a topic's `max.message.bytes`, used if the broker does not report it.
const MESSAGE_BYTES_DEFAULT: usize = 1_048_588;

/// The header of a batch.
const HEADER_BYTES: usize = 61;

/// The maximum overhead of a single record in its batch: its lengths and deltas.
const RECORD_OVERHEAD_BYTES: usize = 16;

/// The safety margin that the client library adds to a record's own size.
const RESERVED_BYTES: usize = 40;

/// The upper limit for the batch size. The topic's limit lowers it, because a larger batch would be
/// rejected as a whole.
const BATCH_BYTES: usize = 128 << 10;

#[derive(Debug)]
pub(super) struct RecordSizeLimit {
    topic: String,
    /// The topic's `max.message.bytes`, which applies to a whole batch.
    message_bytes: usize,
    user_limit: Option<usize>,
}

impl RecordSizeLimit {
    pub(super) fn new(
        topic: &str,
        settings: &[TopicConfigEntry],
        user_limit: Option<usize>,
    ) -> RecordSizeLimit {
        let own = settings
            .iter()
            .find(|setting| setting.name == "max.message.bytes");
        let message_bytes = own.and_then(|setting| setting.value.as_ref()?.parse().ok());
        RecordSizeLimit {
            topic: topic.to_owned(),
            message_bytes: message_bytes.unwrap_or(MESSAGE_BYTES_DEFAULT),
            user_limit,
        }
    }

    /// The limit for a record's key, value and headers together.
    pub(super) fn record_bytes(&self) -> usize {
        let own = self
            .message_bytes
            .saturating_sub(HEADER_BYTES + RECORD_OVERHEAD_BYTES);
        self.user_limit.unwrap_or(own)
    }

    /// The limit as the client library counts it, which includes its safety margin.
    pub(super) fn reserved_bytes(&self) -> usize {
        self.record_bytes().saturating_add(RESERVED_BYTES)
    }

    pub(super) fn batch_bytes(&self) -> usize {
        self.message_bytes.min(BATCH_BYTES)
    }

    /// The error message for a record of `bytes` bytes that exceeds the limit.
    pub(super) fn too_large_message(&self, bytes: usize) -> String {
        let (topic, limit) = (&self.topic, self.message_bytes);
        match self.user_limit {
            Some(user_limit) => {
                format!("record of {bytes} bytes, --max-record-size is {user_limit}")
            }
            None => format!(
                "record of {bytes} bytes, but topic {topic} takes batches up to {limit} \
                 (its max.message.bytes, which `logctl topic alter` changes)"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_says_whose_limit_it_was() {
        let topic = "orders".to_owned();
        let mut limit = RecordSizeLimit {
            topic,
            message_bytes: 1000,
            user_limit: None,
        };
        assert_eq!(limit.record_bytes(), 923);
        assert!(limit.too_large_message(1001).contains("max.message.bytes"));
        limit.user_limit = Some(5);
        assert_eq!(limit.record_bytes(), 5);
        assert!(
            limit
                .too_large_message(6)
                .contains("--max-record-size is 5")
        );
    }
}
