//! The behaviours of client libraries that need a response of their own. No other code recognizes a client.
//!
//! `docs/clients.md` lists them. A client that is taken for another gets Kafka's responses, or stricter ones.

use logd_replication::partition::RetryBehavior;

/// The newest Produce of kafkajs and aiokafka.
const OLD_PRODUCE_VERSION: i16 = 7;

/// What a connection's last ApiVersions request reveals. The default is a connection without one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct ClientQuirks {
    /// After most errors the client retries only with new metadata, which it fetches at most every 5 s.
    pub retries_only_with_new_metadata: bool,
    /// A fetch follows a leader hint only if the error is NOT_LEADER_OR_FOLLOWER.
    pub ignores_hint_with_fenced_epoch: bool,
    /// After a Metadata response that names a dead leader, the client asks again only a second later.
    pub backs_off_after_stale_leader: bool,
    /// If a response names a successor and omits the old leader, the client detaches the partition from both.
    pub detaches_from_unlisted_leader: bool,
    /// The producer ignores leader hints, and fails a batch after three retries that are 100 ms apart.
    pub has_few_retries: bool,
    api_versions_version: Option<i16>,
}

impl ClientQuirks {
    /// The software's name and version are empty before version 3 of the request (KIP-511).
    pub fn of(api_versions_version: i16, software_name: &str, software_version: &str) -> Self {
        let is_franz_go = software_name == "kgo";
        // Bindings of librdkafka use their own name, and mostly add librdkafka's to the version.
        let is_librdkafka = !is_franz_go
            && (software_name.starts_with("confluent-kafka")
                || software_name.contains("rdkafka")
                || software_version.contains("rdkafka"));
        Self {
            retries_only_with_new_metadata: is_franz_go,
            ignores_hint_with_fenced_epoch: is_franz_go,
            backs_off_after_stale_leader: is_librdkafka,
            detaches_from_unlisted_leader: is_librdkafka,
            has_few_retries: software_name == "sarama",
            api_versions_version: Some(api_versions_version),
        }
    }

    /// How the producer reacts to a sequence error. The clients that cannot recover do not name their software.
    pub fn retry_behavior(self, produce_version: i16, client_id: Option<&str>) -> RetryBehavior {
        let is_aiokafka = || client_id.is_some_and(|id| id.starts_with("aiokafka"));
        match (produce_version, self.api_versions_version) {
            // librdkafka before 1.4 sends the same versions, and needs the standard rule.
            (OLD_PRODUCE_VERSION, Some(0)) if is_aiokafka() => RetryBehavior::KeepsEpoch,
            // kafkajs asks only its first broker for the versions.
            (OLD_PRODUCE_VERSION, Some(2) | None) => RetryBehavior::Renumbers,
            _ => RetryBehavior::Standard,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn librdkafka_is_recognized_behind_its_bindings() {
        for (name, version, expected) in [
            ("librdkafka", "2.12.1", (true, false)),
            ("confluent-kafka-go", "2.12.0", (true, false)),
            ("a-binding", "1.0-librdkafka-v2.8.0", (true, false)),
            ("kgo", "v1.20.0", (false, true)),
            ("sarama", "v1.46.0", (false, false)),
            ("", "", (false, false)),
        ] {
            let quirks = ClientQuirks::of(3, name, version);
            let found = (
                quirks.backs_off_after_stale_leader,
                quirks.retries_only_with_new_metadata,
            );
            assert_eq!(found, expected, "{name}");
            assert_eq!(quirks.has_few_retries, name == "sarama");
        }
    }

    #[test]
    fn no_release_of_librdkafka_is_taken_for_another_client() {
        for (client_id, handshake, version, expected) in [
            ("aiokafka-producer-1", Some(0), 7, RetryBehavior::KeepsEpoch),
            ("shop", Some(2), 7, RetryBehavior::Renumbers),
            ("shop", None, 7, RetryBehavior::Renumbers),
            ("shop", Some(0), 7, RetryBehavior::Standard),
            ("shop", Some(3), 7, RetryBehavior::Standard),
            ("shop", None, 9, RetryBehavior::Standard),
        ] {
            let quirks =
                handshake.map_or_else(ClientQuirks::default, |v| ClientQuirks::of(v, "", ""));
            let found = quirks.retry_behavior(version, Some(client_id));
            assert_eq!(found, expected, "{handshake:?}");
        }
    }
}
