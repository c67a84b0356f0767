//! Recognizes the clients that cannot recover from a sequence error, by their request versions. They do not name their
//! software (KIP-511). Any other client that is taken for one of them gets Kafka's responses, or stricter ones.

use logd_replication::partition::RetryBehavior;

/// The newest Produce of kafkajs and aiokafka.
const PRODUCE_VERSION: i16 = 7;

pub(super) fn retry_behavior(version: i16, handshake_version: Option<i16>) -> RetryBehavior {
    match (version, handshake_version) {
        // aiokafka.
        (PRODUCE_VERSION, Some(0)) => RetryBehavior::KeepsEpoch,
        // kafkajs asks only its first broker for the versions.
        (PRODUCE_VERSION, Some(2) | None) => RetryBehavior::Renumbers,
        _ => RetryBehavior::Standard,
    }
}
