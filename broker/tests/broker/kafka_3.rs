//! What Kafka 3 accepts and Kafka 4 does not: old request versions, written by hand, and three topic settings.

use crate::common::requests::*;
use crate::common::{Broker, exchange, until_seen};
use logd_proto::messages::*;
use logd_proto::{ErrorCode, message};

/// The fields of a message, each in its encoding.
macro_rules! wire {
    ($($field:expr),* $(,)?) => { [$(Field::encode(&$field)),*].concat() };
}

trait Field {
    fn encode(&self) -> Vec<u8>;
}

macro_rules! number_fields {
    ($($type:ty),*) => { $(impl Field for $type {
        fn encode(&self) -> Vec<u8> {
            self.to_be_bytes().into()
        }
    })* };
}
number_fields!(i8, i16, i32, i64);

impl Field for &str {
    fn encode(&self) -> Vec<u8> {
        [&(self.len() as i16).to_be_bytes(), self.as_bytes()].concat()
    }
}

impl Field for Vec<u8> {
    fn encode(&self) -> Vec<u8> {
        self.clone()
    }
}

const OK: i16 = 0;
const NULL: i16 = -1;
const NO_THROTTLE: i32 = 0;
const TOPIC: i8 = 2;

async fn call(broker: &Broker, key: i16, version: i16, body: Vec<u8>) -> Vec<u8> {
    let request = wire![key, version, 7, "old", body];
    let frame = wire![request.len() as i32, request];
    let response = exchange(&mut broker.connect().await, &frame).await;
    response.expect("a response")[4..].to_vec()
}

#[tokio::test]
async fn offsets_are_listed_in_version_0_and_committed_in_version_1() {
    let broker = Broker::start();
    let (mut socket, now) = (broker.connect().await, now_ms());
    create(&mut socket, "t", 1, &[]).await;
    let mut ends = Vec::new();
    for time in [now - 10, now] {
        produced(&mut socket, &produce("t", -1, 30_000, vec![batch(time)])).await;
        ends.push(listed(&mut socket, "t", -1, 1).await.offset);
    }
    let partition = || wire![1, "t", 1, 0];
    for (time, offset) in [
        (-2, 0),
        (-1, ends[1]),
        (now, ends[0]),
        (now + 1_000, ends[1]),
    ] {
        let response = call(&broker, 2, 0, wire![-1, partition(), time, 10]).await;
        assert_eq!(response, wire![partition(), OK, 1, offset], "at {time}");
    }
    let unknown = call(&broker, 2, 0, wire![-1, 1, "t", 1, 9, -1_i64, 1]).await;
    assert_eq!(unknown, wire![1, "t", 1, 9, 3_i16, 0]);

    let commit = async || {
        call(&broker, 10, 0, wire!["g"]).await;
        call(
            &broker,
            8,
            1,
            wire!["g", -1, "", partition(), 2_i64, now, "note"],
        )
        .await
    };
    until_seen("the commit", commit, |seen| *seen == wire![partition(), OK]).await;
    let stored = call(&broker, 9, 1, wire!["g", partition()]).await;
    assert_eq!(stored, wire![partition(), 2_i64, "note", OK]);
}

#[tokio::test]
async fn topics_are_created_described_and_deleted_in_version_0() {
    let broker = Broker::start();
    let new = || wire![1, "t", 1, 1_i16, 0, 1, "segment.ms", "5000", 30_000];
    let validated = call(&broker, 19, 1, wire![new(), 1_i8]).await;
    assert!(validated.starts_with(&wire![1, "t", OK]), "{validated:?}");
    assert_eq!(call(&broker, 19, 0, new()).await, wire![1, "t", OK]);
    let again = call(&broker, 19, 1, wire![new(), 0_i8]).await;
    assert_eq!(again, wire![1, "t", 36_i16, "Topic 't' already exists."]);

    for (name, value, is_default) in [
        ("cleanup.policy", "delete", 1_i8),
        ("segment.ms", "5000", 0),
    ] {
        let response = call(&broker, 32, 0, wire![1, TOPIC, "t", 1, name]).await;
        let config = wire![name, value, 0_i8, is_default, 0_i8];
        assert_eq!(
            response,
            wire![NO_THROTTLE, 1, OK, NULL, TOPIC, "t", 1, config]
        );
    }
    for (key, body) in [(35, wire![0]), (34, wire![1, "/elsewhere", 1, "t", 1, 0])] {
        let current = call(&broker, key, 1, body.clone()).await;
        assert_eq!(call(&broker, key, 0, body).await, current);
    }
    for code in [OK, 3] {
        let response = call(&broker, 20, 0, wire![1, "t", 30_000]).await;
        assert_eq!(response, wire![1, "t", code]);
    }
}

#[tokio::test]
async fn acl_requests_of_version_0_neither_see_nor_delete_prefixed_acls() {
    const ANY: i8 = 1;
    const PREFIXED: i8 = 4;
    let broker = Broker::start_with(&[
        ("LOGD_AUTH__ACLS", "on"),
        ("LOGD_AUTH__SUPER_USERS", "User:ANONYMOUS"),
    ]);
    let may_read = || wire!["User:ann", "*", 3_i8, 3_i8];
    for (version, pattern) in [(0, vec![]), (1, wire![PREFIXED])] {
        let response = call(
            &broker,
            30,
            version,
            wire![1, TOPIC, "t", pattern, may_read()],
        )
        .await;
        assert!(
            response.starts_with(&wire![NO_THROTTLE, 1, OK]),
            "{response:?}"
        );
    }
    let all = || wire![ANY, NULL, NULL, NULL, ANY, ANY];
    assert_eq!(
        call(&broker, 29, 0, all()).await,
        wire![NO_THROTTLE, OK, NULL, 1, TOPIC, "t", 1, may_read()]
    );
    assert_eq!(
        call(&broker, 31, 0, wire![1, all()]).await,
        wire![
            NO_THROTTLE,
            1,
            OK,
            NULL,
            1,
            OK,
            NULL,
            TOPIC,
            "t",
            may_read()
        ]
    );
    assert_eq!(
        call(&broker, 29, 1, wire![ANY, NULL, ANY, NULL, NULL, ANY, ANY]).await,
        wire![
            NO_THROTTLE,
            OK,
            NULL,
            1,
            TOPIC,
            "t",
            PREFIXED,
            1,
            may_read()
        ]
    );
}

#[tokio::test]
async fn the_removed_topic_settings_apply() {
    const SETTINGS: [(&str, &str); 3] = [
        ("message.downconversion.enable", "false"),
        ("message.format.version", "2.8-IV1"),
        ("message.timestamp.difference.max.ms", "600000"),
    ];
    let broker = Broker::start();
    let request = message!(ApiVersionsRequest {
        client_software_name: "a".into(),
        client_software_version: "1".into()
    });
    let features = async || {
        ask(&mut broker.connect().await, &request, 3)
            .await
            .finalized_features
    };
    until_seen("metadata.version", features, |all| {
        all.iter()
            .any(|f| (&*f.name, f.max_version_level) == ("metadata.version", 30))
    })
    .await;
    let mut socket = broker.connect().await;
    create(&mut socket, "old", 1, &SETTINGS).await;
    let configs = described(&mut socket, TOPIC, "old").await.configs;
    for (name, value) in SETTINGS {
        let config = configs.iter().find(|config| &*config.name == name);
        assert_eq!(config.and_then(|c| c.value.as_deref()), Some(value));
    }
    for (offset_ms, expected) in [
        (-1_200_000, ErrorCode::InvalidTimestamp),
        (0, ErrorCode::None),
        (1_200_000, ErrorCode::InvalidTimestamp),
    ] {
        let request = produce("old", -1, 30_000, vec![batch(now_ms() + offset_ms)]);
        let code = produced(&mut socket, &request).await[0].error_code;
        assert_eq!(code, expected.code(), "{offset_ms}");
    }
}
