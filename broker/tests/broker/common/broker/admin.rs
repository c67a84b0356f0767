//! Administrative requests to a broker, over the Kafka protocol and gRPC.

use super::Broker;
use crate::common::requests::ask;
use crate::common::{grpc, until_seen};
use logd_proto::message;
use logd_proto::messages::*;
use logd_proto::rpc::admin::admin_client::AdminClient;
use logd_proto::rpc::admin::{HealthRequest, HealthResponse, TransferLeaderRequest};
use std::net::SocketAddr;
use tonic::Code;
use tonic::transport::Channel;

/// A partition as clients are told of it.
#[derive(Debug)]
pub struct PartitionView {
    /// -1 while nobody leads.
    pub leader: i32,
    /// The preferred leader first.
    pub replicas: Vec<i32>,
    /// Sorted.
    pub in_sync: Vec<i32>,
}

impl PartitionView {
    /// It has a leader, and every replica keeps up.
    pub fn is_whole(&self) -> bool {
        self.leader > 0 && self.replicas.len() == self.in_sync.len()
    }
}

impl Broker {
    /// What an operator's tool speaks to.
    pub async fn operator(&self) -> AdminClient<Channel> {
        AdminClient::connect(grpc::endpoint(self.rpc))
            .await
            .expect("it accepts")
    }

    pub async fn health(&self) -> HealthResponse {
        let asked = self.operator().await.health(HealthRequest {}).await;
        asked.expect("an answer").into_inner()
    }

    /// Registered brokers may not be connected yet, and the first may be the only metadata voter.
    pub async fn until_formed(&self) {
        let is_formed =
            |h: &HealthResponse| h.dead_brokers.is_empty() && h.metadata_voters_missing == 0;
        until_seen("the cluster has formed", || self.health(), is_formed).await;
    }

    /// Transfers the leadership of a topic's first partition, which `to` must not have yet.
    pub async fn transfer_leader(&self, topic: &str, to: i32) {
        let mut is_retry = false;
        let attempt = async || {
            let request = TransferLeaderRequest {
                topic: topic.into(),
                partition: 0,
                to: Some(to),
            };
            let was_retry = std::mem::replace(&mut is_retry, true);
            match self.operator().await.transfer_leader(request).await {
                Ok(_) => Ok(()),
                // A slow target is refused, and an election that is reported as late can still succeed.
                Err(why) if why.code() == Code::Unavailable => Err(why),
                Err(why) if why.code() == Code::AlreadyExists && was_retry => Ok(()),
                Err(why) => panic!("the transfer to {to} failed: {why}"),
            }
        };
        let done = until_seen("the transfer", attempt, Result::is_ok).await;
        done.expect("it succeeded");
    }

    pub async fn create(&self, topic: &str, replicas: &[&[i32]]) {
        self.create_with(topic, replicas, &[]).await;
    }

    pub async fn create_with(&self, topic: &str, replicas: &[&[i32]], configs: &[(&str, &str)]) {
        let configs = configs.iter().map(|(name, value)| {
            message!(create_topics_request::CreatableTopicConfig {
                name: (*name).into(),
                value: Some((*value).into())
            })
        });
        let assignments = replicas.iter().zip(0..).map(|(replicas, index)| {
            message!(create_topics_request::CreatableReplicaAssignment {
                partition_index: index,
                broker_ids: replicas.to_vec()
            })
        });
        let wanted = message!(create_topics_request::CreatableTopic {
            name: topic.into(),
            num_partitions: -1,
            replication_factor: -1,
            assignments: assignments.collect(),
            configs: configs.collect()
        });
        let request = message!(CreateTopicsRequest {
            topics: vec![wanted],
            timeout_ms: 30_000
        });
        let created = ask(&mut self.connect().await, &request, 5).await;
        let created = &created.topics[0];
        assert_eq!(created.error_code, 0, "{:?}", created.error_message);
    }

    /// A topic's id in hexadecimal digits.
    pub async fn topic_id(&self, topic: &str) -> String {
        let wanted = message!(metadata_request::MetadataRequestTopic {
            name: Some(topic.into())
        });
        let request = message!(MetadataRequest {
            topics: Some(vec![wanted])
        });
        let answer = ask(&mut self.connect().await, &request, 12).await;
        let bytes = answer.topics[0].topic_id.to_bytes();
        bytes.iter().map(|b| format!("{b:02x}")).collect()
    }

    /// The topic's partitions, in order.
    pub async fn describe(&self, topic: &str) -> Vec<PartitionView> {
        let wanted = message!(metadata_request::MetadataRequestTopic {
            name: Some(topic.into())
        });
        let request = message!(MetadataRequest {
            topics: Some(vec![wanted])
        });
        let mut answer = ask(&mut self.connect().await, &request, 7).await;
        let mut partitions = answer.topics.remove(0).partitions;
        partitions.sort_by_key(|p| p.partition_index);
        let shown = partitions.into_iter().map(|p| {
            let mut in_sync = p.isr_nodes;
            in_sync.sort_unstable();
            PartitionView {
                leader: p.leader_id,
                replicas: p.replica_nodes,
                in_sync,
            }
        });
        shown.collect()
    }

    /// Asks for a partition's replicas, or to go back; the error code.
    pub async fn reassign(&self, topic: &str, index: i32, replicas: Option<&[i32]>) -> i16 {
        let partition = message!(
            alter_partition_reassignments_request::ReassignablePartition {
                partition_index: index,
                replicas: replicas.map(<[i32]>::to_vec)
            }
        );
        let topic = message!(alter_partition_reassignments_request::ReassignableTopic {
            name: topic.into(),
            partitions: vec![partition]
        });
        let request = message!(AlterPartitionReassignmentsRequest {
            timeout_ms: 30_000,
            allow_replication_factor_change: true,
            topics: vec![topic]
        });
        let answer = ask(&mut self.connect().await, &request, 1).await;
        answer.responses[0].partitions[0].error_code
    }

    /// Moves under way: topic, partition, adding, removing.
    pub async fn reassignments(&self) -> Vec<(String, i32, Vec<i32>, Vec<i32>)> {
        let request = message!(ListPartitionReassignmentsRequest {
            timeout_ms: 30_000,
            topics: None
        });
        let answer = ask(&mut self.connect().await, &request, 0).await;
        let topics = answer.topics.into_iter();
        let rows = topics.flat_map(|t| {
            let name = t.name.to_string();
            t.partitions.into_iter().map(move |p| {
                (
                    name.clone(),
                    p.partition_index,
                    p.adding_replicas,
                    p.removing_replicas,
                )
            })
        });
        rows.collect()
    }

    /// Asks for preferred leaders: of everything, or of one partition. The codes.
    pub async fn elect(&self, of: Option<(&str, i32)>) -> Vec<i16> {
        let one = of.map(|(topic, index)| {
            vec![message!(elect_leaders_request::TopicPartitions {
                topic: topic.into(),
                partitions: vec![index]
            })]
        });
        let request = message!(ElectLeadersRequest {
            election_type: 0,
            topic_partitions: one,
            timeout_ms: 30_000
        });
        let answer = ask(&mut self.connect().await, &request, 2).await;
        let results = answer.replica_election_results.into_iter();
        results
            .flat_map(|r| r.partition_result)
            .map(|p| p.error_code)
            .collect()
    }

    /// Voters and observers of the metadata group.
    pub async fn quorum(&self) -> (Vec<i32>, Vec<i32>) {
        let partition = message!(describe_quorum_request::PartitionData { partition_index: 0 });
        let topic = message!(describe_quorum_request::TopicData {
            topic_name: "__cluster_metadata".into(),
            partitions: vec![partition]
        });
        let request = message!(DescribeQuorumRequest {
            topics: vec![topic]
        });
        let answer = ask(&mut self.connect().await, &request, 2).await;
        let partition = &answer.topics[0].partitions[0];
        let nodes = |of: &[describe_quorum_response::ReplicaState]| {
            let mut nodes: Vec<_> = of.iter().map(|r| r.replica_id).collect();
            nodes.sort_unstable();
            nodes
        };
        (
            nodes(&partition.current_voters),
            nodes(&partition.observers),
        )
    }

    /// Ids of the brokers that are there.
    pub async fn brokers(&self) -> Vec<i32> {
        let all = self.addresses().await;
        all.into_iter().map(|(id, _)| id).collect()
    }

    pub(super) async fn addresses(&self) -> Vec<(i32, SocketAddr)> {
        let request = message!(DescribeClusterRequest { endpoint_type: 1 });
        let answer = ask(&mut self.connect().await, &request, 2).await;
        let brokers = answer.brokers.iter().map(|b| {
            let host = b.host.parse().expect("an address");
            (b.broker_id, SocketAddr::new(host, b.port as u16))
        });
        brokers.collect()
    }
}
