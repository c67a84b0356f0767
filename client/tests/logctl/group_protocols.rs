//! `logctl group` and the admin client with groups of the consumer protocol (KIP-848), and with brokers that lack it.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::{Duration, Instant};

use logd_client::{Client, GroupDescription};
use logd_proto::api::served::{self, Request, Response};
use logd_proto::api::{decode_response, encode_request};

use logd_proto::messages::{
    ApiVersionsResponse, ConsumerGroupDescribeResponse, ConsumerGroupHeartbeatRequest,
    DescribeGroupsResponse, FindCoordinatorResponse, MetadataResponse,
    consumer_group_describe_response, describe_groups_response,
};
use logd_proto::{ErrorCode, message};
use serde_json::{Value, json};

use crate::broker::Broker;
use crate::command_output::DEADLINE;

const CONSUMER_GROUP_DESCRIBE: i16 = 69;

fn read_frame(socket: &mut TcpStream) -> Option<bytes::Bytes> {
    let mut size = [0; 4];
    socket.read_exact(&mut size).ok()?;
    let mut frame = vec![0; u32::from_be_bytes(size) as usize];
    socket.read_exact(&mut frame).ok()?;
    Some(frame.into())
}

/// Joins (epoch 0) or leaves (epoch -1) group `g` as a static member. Retries while the coordinator loads.
fn heartbeat(broker: &Broker, member: &str, member_epoch: i32) {
    type Heartbeat = ConsumerGroupHeartbeatRequest;
    let request = message!(ConsumerGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: member.into(),
        member_epoch,
        instance_id: Some(format!("host-{member}").into()),
        rebalance_timeout_ms: 600_000,
        subscribed_topic_names: Some(vec!["t".into()]),
        topic_partitions: Some(vec![]),
    });
    let frame = encode_request(&request, 1, 7, Some("app")).expect("it encodes");
    let mut socket = TcpStream::connect(&broker.addr).expect("a connection");
    socket.set_read_timeout(Some(DEADLINE)).expect("a timeout");
    let begun = Instant::now();
    loop {
        socket.write_all(&frame.to_bytes()).expect("sent");
        let body = read_frame(&mut socket).expect("a response");
        let (_, response) = decode_response::<Heartbeat>(body, 1).expect("it decodes");
        if response.error_code == 0 {
            return;
        }
        let is_retriable = ErrorCode::from_code(response.error_code).is_retriable();
        assert!(is_retriable && begun.elapsed() < DEADLINE, "{response:?}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

fn describe_with_library(address: &str) -> GroupDescription {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let describe = async {
        let admin = Client::builder([address]).build().admin();
        admin.describe_group("g").await
    };
    runtime.block_on(describe).expect("a description")
}

#[test]
fn every_group_command_works_with_the_consumer_protocol() {
    let broker = Broker::start();
    let run = |line: &str| broker.run(&Vec::from_iter(line.split(' ')));
    let json = |line: &str| run(&format!("{line} -o json")).code(0).json();
    run("topic create t -p 2").code(0);
    broker.run_with(&["produce", "t", "-p0"], "1\n2\n").code(0);
    run("group seek old --topic t --to start --execute").code(0);
    run("group seek g --topic t --to start --execute").code(0);
    heartbeat(&broker, "a", 0);

    let group = describe_with_library(&broker.addr);
    assert_eq!((&*group.state, &*group.assignor), ("Stable", "uniform"));
    assert_eq!(
        group.members[0].assigned,
        [("t".into(), 0), ("t".into(), 1)]
    );
    assert!(!run("group describe g").code(0).out.contains("TARGET"));

    // Member a never revokes the partition that b is to get.
    heartbeat(&broker, "b", 0);
    let begun = Instant::now();
    let group = loop {
        let group = json("group describe g")[0].take();
        if group["state"] == "Reconciling" {
            break group;
        }
        assert!(begun.elapsed() < DEADLINE, "{group}");
        heartbeat(&broker, "b", 0);
    };
    assert_eq!(group["group_type"], "consumer");
    assert_eq!(group["group_epoch"], group["assignment_epoch"]);
    let members = group["members"].as_array().expect("members");
    let a = members.iter().find(|m| m["member"] == "a").expect("a");
    assert_eq!(a["instance_id"], "host-a");
    assert!(a["member_epoch"].as_i64() < group["group_epoch"].as_i64());
    let count = |partitions: &Value| partitions.as_array().map(Vec::len);
    assert_eq!(count(&a["assigned"]), Some(2));
    assert_eq!(count(&a["target_assignment"]), Some(1));
    assert_eq!(group["partitions"][0]["member"], "a");
    let table = run("group describe g -o wide");
    for text in ["ASSIGNMENT-EPOCH", "uniform", "host-b", "TARGET"] {
        assert!(table.out.contains(text), "{text} in {table:?}");
    }
    for (filter, id, group_type) in [
        ("--type Consumer", "g", "consumer"),
        ("--state reconciling", "g", "consumer"),
        ("--type classic", "old", "classic"),
    ] {
        let listed = json(&format!("group list {filter}"));
        assert_eq!(count(&listed), Some(1), "{filter}");
        assert_eq!(listed[0]["group"], id);
        assert_eq!(listed[0]["group_type"], group_type);
    }
    let lag = &json("group lag g")[0];
    assert_eq!((&lag["members"], &lag["lag"]), (&json!(2), &json!(2)));

    let (seek, delete) = ("group seek g --to end --execute", "group delete g -y");
    let delete_offsets = "group delete-offsets g --partition t/1 -y";
    run(seek).code(1).says("is in use, 2 members");
    run(delete).code(1).says("is in use, 2 members");
    run(delete_offsets).code(1).says("subscribed to the topic");
    heartbeat(&broker, "a", -1);
    heartbeat(&broker, "b", -1);
    run(seek).code(0);
    assert_eq!(json("group lag g")[0]["lag_seconds"], 0);
    run(delete_offsets).code(0);
    run(delete).code(0);
    run("group describe g").code(3);
}

/// Answers like a broker that has only classic groups, until the client disconnects.
fn serve_classic_groups(mut socket: TcpStream, advertises_api: bool) -> Option<()> {
    let port = socket.local_addr().ok()?.port().into();
    loop {
        let (header, body) = served::split_request(read_frame(&mut socket)?).expect("a header");
        let request = Request::decode(header.api, header.version, body).expect("a request");
        let response: Response = match request {
            Request::ApiVersions(_) => {
                let mut api_keys = served::advertised_versions();
                api_keys.retain(|api| advertises_api || api.api_key != CONSUMER_GROUP_DESCRIBE);
                message!(ApiVersionsResponse { api_keys }).into()
            }
            Request::Metadata(_) => MetadataResponse::default().into(),
            Request::FindCoordinator(_) => message!(FindCoordinatorResponse {
                host: "127.0.0.1".into(),
                port,
            })
            .into(),
            Request::ConsumerGroupDescribe(_) if advertises_api => {
                let groups = vec![message!(consumer_group_describe_response::DescribedGroup {
                    error_code: ErrorCode::UnsupportedVersion.code(),
                })];
                message!(ConsumerGroupDescribeResponse { groups }).into()
            }
            Request::DescribeGroups(_) => {
                let groups = vec![message!(describe_groups_response::DescribedGroup {
                    group_state: "Empty".into(),
                })];
                message!(DescribeGroupsResponse { groups }).into()
            }
            other => panic!("unexpected {other:?}"),
        };
        let frame = response.encode(header.version, header.correlation_id);
        socket.write_all(&frame.expect("a frame").to_bytes()).ok()?;
    }
}

#[test]
fn brokers_without_the_consumer_protocol_still_describe_classic_groups() {
    // A broker may lack the API, or advertise it and reject it while the protocol is disabled.
    for advertises_api in [false, true] {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("an address").to_string();
        std::thread::spawn(move || {
            for socket in listener.incoming().flatten() {
                std::thread::spawn(move || serve_classic_groups(socket, advertises_api));
            }
        });
        assert_eq!(describe_with_library(&address).state, "Empty");
    }
}
