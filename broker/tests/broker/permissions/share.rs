//! The requests of share groups.

use super::NAME;
use crate::common::access::{DENY, acl, allow, closed_broker, connect_as, create_acls};
use crate::common::requests::{alter_or_try, ask};
use logd::access::{Kind, Operation};
use logd_proto::api::served::ApiKey;
use logd_proto::messages::*;
use logd_proto::{ErrorCode, StrBytes, Uuid, message};
use tokio::net::TcpStream;

/// Asked as the administrator, because a client without permissions would not learn it.
async fn topic_id(socket: &TcpStream) -> Uuid {
    let mut admin = TcpStream::connect(socket.peer_addr().expect("an address"))
        .await
        .expect("a connection");
    let topics = ask(&mut admin, &message!(MetadataRequest { topics: None }), 12)
        .await
        .topics;
    topics
        .iter()
        .find(|t| t.name.as_deref() == Some(NAME))
        .expect("the topic")
        .topic_id
}

/// The response's error code, or else that of its partition.
pub(super) async fn first_error(api: ApiKey, socket: &mut TcpStream) -> i16 {
    let (name, member_id) = (StrBytes::from(NAME), Some(StrBytes::from("member")));
    let (whole, part) = match api {
        ApiKey::ShareGroupHeartbeat => {
            let request = message!(ShareGroupHeartbeatRequest {
                group_id: name.clone(),
                subscribed_topic_names: Some(vec![name])
            });
            (ask(socket, &request, 1).await.error_code, None)
        }
        ApiKey::ShareGroupDescribe => {
            let request = message!(ShareGroupDescribeRequest {
                group_ids: vec![name]
            });
            (ask(socket, &request, 1).await.groups[0].error_code, None)
        }
        ApiKey::ShareFetch => {
            let topic = message!(share_fetch_request::FetchTopic {
                topic_id: topic_id(socket).await,
                partitions: vec![Default::default()]
            });
            let request = message!(ShareFetchRequest {
                group_id: Some(name),
                member_id,
                topics: vec![topic]
            });
            let response = ask(socket, &request, 2).await;
            (
                response.error_code,
                response
                    .responses
                    .first()
                    .map(|t| t.partitions[0].error_code),
            )
        }
        ApiKey::ShareAcknowledge => {
            use share_acknowledge_request::*;
            let open = message!(ShareFetchRequest {
                group_id: Some(name.clone()),
                member_id: member_id.clone()
            });
            ask(socket, &open, 2).await;
            let batch = message!(AcknowledgementBatch {
                acknowledge_types: vec![1]
            });
            let partition = message!(AcknowledgePartition {
                acknowledgement_batches: vec![batch]
            });
            let topic = message!(AcknowledgeTopic {
                topic_id: topic_id(socket).await,
                partitions: vec![partition]
            });
            let request = message!(ShareAcknowledgeRequest {
                group_id: Some(name),
                member_id,
                share_session_epoch: -1,
                topics: vec![topic]
            });
            let response = ask(socket, &request, 2).await;
            (
                response.error_code,
                response
                    .responses
                    .first()
                    .map(|t| t.partitions[0].error_code),
            )
        }
        ApiKey::DescribeShareGroupOffsets => {
            use describe_share_group_offsets_request::*;
            let topic = message!(DescribeShareGroupOffsetsRequestTopic {
                topic_name: name.clone(),
                partitions: vec![0]
            });
            let group = message!(DescribeShareGroupOffsetsRequestGroup {
                group_id: name,
                topics: Some(vec![topic])
            });
            let request = message!(DescribeShareGroupOffsetsRequest {
                groups: vec![group]
            });
            let group = ask(socket, &request, 1).await.groups.remove(0);
            (
                group.error_code,
                group.topics.first().map(|t| t.partitions[0].error_code),
            )
        }
        ApiKey::AlterShareGroupOffsets => {
            use alter_share_group_offsets_request::*;
            let topic = message!(AlterShareGroupOffsetsRequestTopic {
                topic_name: name.clone(),
                partitions: vec![Default::default()]
            });
            let request = message!(AlterShareGroupOffsetsRequest {
                group_id: name,
                topics: vec![topic]
            });
            let response = ask(socket, &request, 0).await;
            (
                response.error_code,
                response
                    .responses
                    .first()
                    .map(|t| t.partitions[0].error_code),
            )
        }
        _ => {
            let request = message!(DeleteShareGroupOffsetsRequest { group_id: name });
            (ask(socket, &request, 0).await.error_code, None)
        }
    };
    part.filter(|_| whole == 0).unwrap_or(whole)
}

#[tokio::test]
async fn directing_dead_letters_to_a_topic_needs_write_on_it() {
    const USER: u8 = 7;
    const TOPIC: &str = "errors.deadletterqueue.topic.name";
    const COPY: &str = "errors.deadletterqueue.copy.record.enable";
    let (broker, mut admin) = closed_broker().await;
    let acls = vec![
        allow(USER, Operation::AlterConfigs, Kind::Group, "g"),
        allow(USER, Operation::Write, Kind::Topic, "*"),
        acl(USER, DENY, Operation::Write, Kind::Topic, "dlq.denied"),
    ];
    create_acls(&mut admin, acls).await;
    let mut user = connect_as(&broker, USER).await;
    let denied = ErrorCode::TopicAuthorizationFailed.code();
    for (existing, topic, copy, expected) in [
        ("", "dlq.denied", "false", denied),
        ("dlq.own", " dlq.denied ", "false", denied),
        ("dlq.denied", "dlq.denied", "TRUE", denied),
        ("dlq.denied", "dlq.denied", "false", 0),
        ("dlq.denied", "dlq.own", "true", 0),
        ("dlq.denied", "", "true", 0),
    ] {
        let before = [(TOPIC, 0, Some(existing)), (COPY, 1, None)];
        assert_eq!(
            alter_or_try(&mut admin, (32, "g"), &before, false).await.0,
            0
        );
        let changes = [(TOPIC, 0, Some(topic)), (COPY, 0, Some(copy))];
        let changed = &changes[usize::from(topic == existing)..];
        let (incremental, _) = alter_or_try(&mut user, (32, "g"), changed, true).await;
        let configs = changes.map(|(name, _, value)| {
            message!(alter_configs_request::AlterableConfig {
                name: name.into(),
                value: value.map(StrBytes::from)
            })
        });
        let resources = vec![message!(alter_configs_request::AlterConfigsResource {
            resource_type: 32,
            resource_name: "g".into(),
            configs: configs.into()
        })];
        let replaced = ask(&mut user, &message!(AlterConfigsRequest { resources }), 2).await;
        let codes = [incremental, replaced.responses[0].error_code];
        assert_eq!(codes, [expected; 2], "{existing:?} to {changes:?}");
    }
}
