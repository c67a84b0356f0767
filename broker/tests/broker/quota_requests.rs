//! Quota requests that name quotas which logd does not support.

use crate::common::Broker;
use crate::common::requests::ask;
use logd_proto::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use logd_proto::messages::describe_client_quotas_request::ComponentData;
use logd_proto::messages::{AlterClientQuotasRequest, DescribeClientQuotasRequest};
use logd_proto::{ErrorCode, message};
use tokio::net::TcpStream;

/// Sets or removes default quotas of an entity type. Returns the error code.
async fn alter(socket: &mut TcpStream, entity_type: &str, ops: &[(&str, Option<f64>)]) -> i16 {
    let ops = ops.iter().map(|&(key, value)| {
        message!(OpData {
            key: key.into(),
            value: value.unwrap_or(0.0),
            remove: value.is_none()
        })
    });
    let entity = message!(EntityData {
        entity_type: entity_type.into(),
        entity_name: None
    });
    let entry = message!(EntryData {
        entity: vec![entity],
        ops: ops.collect()
    });
    let request = message!(AlterClientQuotasRequest {
        entries: vec![entry]
    });
    ask(socket, &request, 1).await.entries[0].error_code
}

/// The quotas of all entities of these types, or the error code.
async fn describe(socket: &mut TcpStream, types: &[&str]) -> Result<Vec<(String, f64)>, i16> {
    const ANY: i8 = 2;
    let components = types.iter().map(|&entity_type| {
        message!(ComponentData {
            entity_type: entity_type.into(),
            match_type: ANY,
            match_: None
        })
    });
    let request = message!(DescribeClientQuotasRequest {
        components: components.collect()
    });
    let response = ask(socket, &request, 1).await;
    let entries = response.entries.ok_or(response.error_code)?;
    let values = entries.iter().flat_map(|entry| &entry.values);
    Ok(values.map(|v| (v.key.to_string(), v.value)).collect())
}

#[tokio::test]
async fn unsupported_quotas_can_be_removed_and_listed_but_not_set() {
    let broker = Broker::start();
    let socket = &mut broker.connect().await;
    let invalid = ErrorCode::InvalidRequest.code();
    let as_strimzi_does = [
        ("producer_byte_rate", Some(1e6)),
        ("consumer_byte_rate", None),
        ("request_percentage", None),
        ("controller_mutation_rate", None),
    ];
    assert_eq!(alter(socket, "user", &as_strimzi_does).await, 0);
    let unsupported = [
        ("producer_byte_rate", None),
        ("request_percentage", Some(50.0)),
    ];
    assert_eq!(alter(socket, "user", &unsupported).await, invalid);
    let stored = vec![("producer_byte_rate".to_owned(), 1e6)];
    assert_eq!(describe(socket, &["user"]).await, Ok(stored));

    let rate = "connection_creation_rate";
    assert_eq!(alter(socket, "ip", &[(rate, None)]).await, 0);
    assert_eq!(alter(socket, "ip", &[(rate, Some(5.0))]).await, invalid);
    assert_eq!(describe(socket, &["ip"]).await, Ok(Vec::new()));
    assert_eq!(describe(socket, &["ip", "user"]).await, Err(invalid));
}
