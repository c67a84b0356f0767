//! AlterReplicaLogDirs is answered as by a Kafka broker with one log directory.

use crate::common::requests::ask;
use crate::common::{Broker, until_seen};
use logd_proto::api::served::ApiKey;
use logd_proto::messages::alter_replica_log_dirs_request::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic,
};
use logd_proto::messages::{AlterReplicaLogDirsRequest, DescribeLogDirsRequest};
use logd_proto::{ErrorCode, message};
use tokio::net::TcpStream;

/// Asks to move partitions 0 to 3 of a topic to a directory. Returns their error codes.
pub async fn alter(socket: &mut TcpStream, path: &str, topic: &str, version: i16) -> Vec<i16> {
    let topic = message!(AlterReplicaLogDirTopic {
        name: topic.into(),
        partitions: vec![0, 1, 2, 3]
    });
    let dir = message!(AlterReplicaLogDir {
        path: path.into(),
        topics: vec![topic]
    });
    let request = message!(AlterReplicaLogDirsRequest { dirs: vec![dir] });
    let response = ask(socket, &request, version).await;
    response.results[0]
        .partitions
        .iter()
        .map(|p| p.error_code)
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_local_replica_and_the_brokers_own_directory_are_accepted() {
    let members = Broker::cluster(3).start().await;
    members[0]
        .create("orders", &[&[1, 2], &[2, 1], &[2, 3]])
        .await;
    let socket = &mut members[0].connect().await;
    let describe = message!(DescribeLogDirsRequest { topics: None });
    let own = ask(socket, &describe, 4).await.results.remove(0).log_dir;
    let unknown = ErrorCode::UnknownTopicOrPartition.code();
    let expected = [0, 0, ErrorCode::ReplicaNotAvailable.code(), unknown];
    for version in ApiKey::AlterReplicaLogDirs.versions() {
        let codes = async || alter(&mut members[0].connect().await, &own, "orders", version).await;
        until_seen("both local replicas are open", codes, |codes| {
            *codes == expected
        })
        .await;
        assert_eq!(alter(socket, &own, "missing", version).await, [unknown; 4]);
        let not_found = ErrorCode::LogDirNotFound.code();
        assert_eq!(
            alter(socket, "/elsewhere", "orders", version).await,
            [not_found; 4]
        );
    }
}
