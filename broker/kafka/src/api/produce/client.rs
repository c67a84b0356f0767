//! Recognizes the clients that cannot recover from a sequence error. They do not name their software (KIP-511), so their
//! request versions must do. Any other client that is taken for one of them gets Kafka's responses, or stricter ones.

use crate::api::Context;
use logd_replication::partition::RetryBehavior;

/// The newest Produce of kafkajs and aiokafka.
const PRODUCE_VERSION: i16 = 7;

pub(super) fn retry_behavior(context: &Context) -> RetryBehavior {
    let client_id = || context.client_id.as_deref().unwrap_or_default();
    match (context.version, context.handshake_version) {
        // librdkafka before 1.4 sends the same versions, and needs the standard rule.
        (PRODUCE_VERSION, Some(0)) if client_id().starts_with("aiokafka") => {
            RetryBehavior::KeepsEpoch
        }
        // kafkajs asks only its first broker for the versions.
        (PRODUCE_VERSION, Some(2) | None) => RetryBehavior::Renumbers,
        _ => RetryBehavior::Standard,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use logd_base::access::Principal;
    use logd_proto::api::served::ApiKey;

    #[test]
    fn no_release_of_librdkafka_is_taken_for_another_client() {
        for (client_id, handshake_version, version, expected) in [
            ("aiokafka-producer-1", Some(0), 7, RetryBehavior::KeepsEpoch),
            ("shop", Some(2), 7, RetryBehavior::Renumbers),
            ("shop", None, 7, RetryBehavior::Renumbers),
            ("shop", Some(0), 7, RetryBehavior::Standard),
            ("shop", Some(3), 7, RetryBehavior::Standard),
            ("shop", None, 9, RetryBehavior::Standard),
        ] {
            let context = Context {
                client_id: Some(client_id.into()),
                principal: Principal::anonymous(),
                peer: ([127, 0, 0, 1], 1).into(),
                connection: 0,
                listener: "default".into(),
                api: ApiKey::Produce,
                version,
                request_bytes: 0,
                handshake_version,
                software: crate::api::ClientSoftware::Other,
            };
            assert_eq!(retry_behavior(&context), expected, "{handshake_version:?}");
        }
    }
}
