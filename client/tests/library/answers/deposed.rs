//! A broker that is cut off from its controller keeps responding from its old state.

use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use logd_client::{Client, OffsetAt, Record};
use logd_proto::api::served::Request;
use logd_proto::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use logd_proto::messages::{DeleteTopicsResponse, ListOffsetsResponse};
use logd_proto::{Uuid, message};

use crate::answers::stub::{Stub, StubAction, metadata};
use crate::answers::with_timeout;

/// A broker's view of the cluster, and of the only partition of the topic `t`.
#[derive(Clone, Copy)]
struct BrokerView {
    brokers: &'static [i32],
    topic_id: u8,
    leader: i32,
    epoch: i32,
}

const BEFORE: BrokerView = BrokerView {
    brokers: &[1, 2],
    topic_id: 1,
    leader: 1,
    epoch: 4,
};

const AFTER: BrokerView = BrokerView {
    brokers: &[2],
    leader: 2,
    epoch: 5,
    ..BEFORE
};

/// Brokers 1 and 2. Only the second completes a write. Each gives its id as the partition's end.
struct BrokerPair {
    addresses: OnceLock<[String; 2]>,
    /// `None` for a broker that is down.
    views: Mutex<[Option<BrokerView>; 2]>,
}

impl BrokerPair {
    fn start(views: [BrokerView; 2]) -> Arc<BrokerPair> {
        let pair = Arc::new(BrokerPair {
            addresses: OnceLock::new(),
            views: Mutex::new(views.map(Some)),
        });
        let addresses = [1, 2].map(|node| {
            let pair = Arc::clone(&pair);
            Stub::start(move |request, _| pair.handle(node, request)).address
        });
        pair.addresses.get_or_init(|| addresses);
        pair
    }

    fn views(&self) -> MutexGuard<'_, [Option<BrokerView>; 2]> {
        self.views.lock().expect("no panic")
    }

    fn addresses(&self) -> [&str; 2] {
        let addresses = self.addresses.get().expect("they listen");
        addresses.each_ref().map(String::as_str)
    }

    /// A client that bootstraps from the first broker.
    fn client(&self) -> logd_client::ClientBuilder {
        Client::builder([self.addresses()[0]])
    }

    fn handle(&self, node: i32, request: &Request) -> StubAction {
        let Some(view) = self.views()[node as usize - 1] else {
            return StubAction::Disconnect;
        };
        match request {
            Request::Metadata(_) => {
                let mut response = metadata(&self.addresses(), Some("t"), &[view.leader]);
                let brokers = &mut response.brokers;
                brokers.retain(|broker| view.brokers.contains(&broker.node_id));
                response.topics[0].topic_id = Uuid::from_bytes([view.topic_id; 16]);
                response.topics[0].partitions[0].leader_epoch = view.epoch;
                StubAction::Respond(response.into())
            }
            Request::ListOffsets(_) => {
                let end = message!(ListOffsetsPartitionResponse {
                    offset: node.into()
                });
                let topics = vec![message!(ListOffsetsTopicResponse {
                    name: "t".into(),
                    partitions: vec![end]
                })];
                StubAction::Respond(message!(ListOffsetsResponse { topics }).into())
            }
            Request::Produce(_) | Request::DeleteTopics(_) | Request::InitProducerId(_)
                if node == 1 && self.views()[1].is_some_and(|now| now.leader == 2) =>
            {
                StubAction::Hang
            }
            Request::DeleteTopics(_) => {
                let responses = vec![Default::default()];
                StubAction::Respond(message!(DeleteTopicsResponse { responses }).into())
            }
            _ => StubAction::Default,
        }
    }
}

async fn leader(client: &Client) -> (Option<i32>, i32) {
    let topic = client.admin().describe_topic("t").await.expect("a topic");
    (topic.partitions[0].leader, topic.partitions[0].leader_epoch)
}

#[tokio::test]
async fn a_producer_moves_to_the_successor() {
    let pair = BrokerPair::start([BEFORE; 2]);
    let client = pair.client().request_timeout(Duration::from_secs(1));
    let producer = client.build().producer().build();
    for view in [BEFORE, AFTER] {
        pair.views()[1] = Some(view);
        let sent = producer.send("t", Record::value("1")).await;
        let stored = with_timeout(sent.expect("it is taken")).await;
        stored.expect("it is stored");
    }
}

#[tokio::test]
async fn admin_requests_and_coordinator_lookups_avoid_a_broker_that_the_others_omit() {
    let pair = BrokerPair::start([BEFORE, AFTER]);
    let client = || pair.client().request_timeout(Duration::MAX).build();
    let deleted = with_timeout(client().admin().delete_topic("t")).await;
    deleted.expect("it is deleted");
    let transactional = with_timeout(client().producer().transactional("id").build()).await;
    transactional.expect("the coordinator responds");
}

#[tokio::test]
async fn an_idle_deposed_leader_does_not_give_the_end_offset() {
    let pair = BrokerPair::start([BEFORE; 2]);
    let client = pair.client().metadata_max_age(Duration::ZERO).build();
    let partitions = [("t".to_owned(), 0)];
    for (view, end) in [(BEFORE, 1), (AFTER, 2)] {
        pair.views()[1] = Some(view);
        let found = client
            .admin()
            .list_offsets(&partitions, OffsetAt::End)
            .await;
        assert_eq!(found.expect("an offset")[0].offset, Some(end));
    }
}

#[tokio::test]
async fn a_lower_epoch_is_ignored_unless_the_topic_or_the_cluster_began_again() {
    let pair = BrokerPair::start([BEFORE, AFTER]);
    let client = pair.client().build();
    assert_eq!(leader(&client).await, (Some(2), 5));
    pair.views()[1] = None;
    assert_eq!(leader(&client).await, (Some(2), 5), "only broker 1 is left");
    *pair.views() = [Some(BEFORE); 2];
    assert_eq!(leader(&client).await, (Some(1), 4), "both were restored");
    let recreated = BrokerView {
        topic_id: 2,
        epoch: 0,
        ..BEFORE
    };
    *pair.views() = [None, Some(recreated)];
    assert_eq!(leader(&client).await, (Some(1), 0));
}
