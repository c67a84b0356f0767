//! The exhaustive enums of release 7423c59 do not grow: programs match them without a wildcard.

use logd_proto::api::{self, served};
use logd_proto::rpc::{peer, v1};
use prost::Message;

#[test]
fn later_apis_are_only_in_the_served_table() {
    assert_eq!(api::ApiKey::ALL.len(), 52);
    assert_eq!(api::ApiKey::from_code(34), None);
    assert_eq!(
        served::ApiKey::from_code(34),
        Some(served::ApiKey::AlterReplicaLogDirs)
    );
    assert!(served::advertised_versions().is_sorted_by_key(|api| api.api_key));
}

#[test]
fn later_versions_are_only_in_the_served_table() {
    assert_eq!(api::negotiate(api::ApiKey::TxnOffsetCommit, 0..=6), Some(5));
    assert_eq!(served::ApiKey::TxnOffsetCommit.versions(), 0..=6);
}

#[test]
fn only_the_broker_has_the_eleven_versions_that_kafka_4_removed() {
    let added = |api: &served::ApiKey| api.versions().start() - api.accepted().start();
    assert_eq!(served::ApiKey::ALL.iter().map(added).sum::<i16>(), 11);
    assert_eq!(served::ApiKey::ListOffsets.advertised(), 0..=11);
    assert_eq!(served::ApiKey::ListOffsets.versions(), 1..=11);
    assert_eq!(api::ApiKey::ListOffsets.advertised(), 1..=11);
}

#[test]
fn later_peer_messages_are_unknown_to_the_released_envelope() {
    let as_released = |body| {
        let bytes = peer::Envelope {
            id: 7,
            body: Some(body),
        }
        .encode_to_vec();
        v1::Envelope::decode(&bytes[..]).unwrap().body
    };
    assert_eq!(
        as_released(peer::envelope::Body::Done(v1::Done {})),
        Some(v1::envelope::Body::Done(v1::Done {}))
    );
    assert_eq!(
        as_released(peer::envelope::Body::ServiceRequest(Default::default())),
        None
    );
}
