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

use crate::answers::in_time;
use crate::answers::stub::{Said, Stub, metadata};

/// A broker's view of the cluster, and of the only partition of the topic `t`.
#[derive(Clone, Copy)]
struct Belief {
    brokers: &'static [i32],
    topic_id: u8,
    leader: i32,
    epoch: i32,
}

const BEFORE: Belief = Belief {
    brokers: &[1, 2],
    topic_id: 1,
    leader: 1,
    epoch: 4,
};

const AFTER: Belief = Belief {
    brokers: &[2],
    leader: 2,
    epoch: 5,
    ..BEFORE
};

/// Brokers 1 and 2. Only the second completes a write. Each gives its id as the partition's end.
struct Pair {
    addresses: OnceLock<[String; 2]>,
    /// `None` for a broker that is down.
    beliefs: Mutex<[Option<Belief>; 2]>,
}

impl Pair {
    fn start(beliefs: [Belief; 2]) -> Arc<Pair> {
        let pair = Arc::new(Pair {
            addresses: OnceLock::new(),
            beliefs: Mutex::new(beliefs.map(Some)),
        });
        let addresses = [1, 2].map(|node| {
            let pair = Arc::clone(&pair);
            Stub::start(move |request, _| pair.answer(node, request)).address
        });
        pair.addresses.get_or_init(|| addresses);
        pair
    }

    fn beliefs(&self) -> MutexGuard<'_, [Option<Belief>; 2]> {
        self.beliefs.lock().expect("no panic")
    }

    fn addresses(&self) -> [&str; 2] {
        let addresses = self.addresses.get().expect("they listen");
        addresses.each_ref().map(String::as_str)
    }

    /// A client that bootstraps from the first broker.
    fn client(&self) -> logd_client::ClientBuilder {
        Client::builder([self.addresses()[0]])
    }

    fn answer(&self, node: i32, request: &Request) -> Said {
        let Some(belief) = self.beliefs()[node as usize - 1] else {
            return Said::HungUp;
        };
        match request {
            Request::Metadata(_) => {
                let mut response = metadata(&self.addresses(), Some("t"), &[belief.leader]);
                let brokers = &mut response.brokers;
                brokers.retain(|broker| belief.brokers.contains(&broker.node_id));
                response.topics[0].topic_id = Uuid::from_bytes([belief.topic_id; 16]);
                response.topics[0].partitions[0].leader_epoch = belief.epoch;
                Said::This(response.into())
            }
            Request::ListOffsets(_) => {
                let end = message!(ListOffsetsPartitionResponse {
                    offset: node.into()
                });
                let topics = vec![message!(ListOffsetsTopicResponse {
                    name: "t".into(),
                    partitions: vec![end]
                })];
                Said::This(message!(ListOffsetsResponse { topics }).into())
            }
            Request::Produce(_) | Request::DeleteTopics(_) | Request::InitProducerId(_)
                if node == 1 && self.beliefs()[1].is_some_and(|now| now.leader == 2) =>
            {
                Said::Nothing
            }
            Request::DeleteTopics(_) => {
                let responses = vec![Default::default()];
                Said::This(message!(DeleteTopicsResponse { responses }).into())
            }
            _ => Said::Usual,
        }
    }
}

async fn leader(client: &Client) -> (Option<i32>, i32) {
    let topic = client.admin().describe_topic("t").await.expect("a topic");
    (topic.partitions[0].leader, topic.partitions[0].leader_epoch)
}

#[tokio::test]
async fn a_producer_moves_to_the_successor() {
    let pair = Pair::start([BEFORE; 2]);
    let client = pair.client().request_timeout(Duration::from_secs(1));
    let producer = client.build().producer().build();
    for belief in [BEFORE, AFTER] {
        pair.beliefs()[1] = Some(belief);
        let sent = producer.send("t", Record::value("1")).await;
        let stored = in_time(sent.expect("it is taken")).await;
        stored.expect("it is stored");
    }
}

#[tokio::test]
async fn admin_requests_and_coordinator_lookups_avoid_a_broker_that_the_others_omit() {
    let pair = Pair::start([BEFORE, AFTER]);
    let client = || pair.client().request_timeout(Duration::MAX).build();
    let deleted = in_time(client().admin().delete_topic("t")).await;
    deleted.expect("it is deleted");
    let transactional = in_time(client().producer().transactional("id").build()).await;
    transactional.expect("the coordinator responds");
}

#[tokio::test]
async fn an_idle_deposed_leader_does_not_give_the_end_offset() {
    let pair = Pair::start([BEFORE; 2]);
    let client = pair.client().metadata_max_age(Duration::ZERO).build();
    let partitions = [("t".to_owned(), 0)];
    for (belief, end) in [(BEFORE, 1), (AFTER, 2)] {
        pair.beliefs()[1] = Some(belief);
        let found = client.admin().offsets(&partitions, OffsetAt::End).await;
        assert_eq!(found.expect("an offset")[0].offset, Some(end));
    }
}

#[tokio::test]
async fn a_lower_epoch_is_ignored_unless_the_topic_or_the_cluster_began_again() {
    let pair = Pair::start([BEFORE, AFTER]);
    let client = pair.client().build();
    assert_eq!(leader(&client).await, (Some(2), 5));
    pair.beliefs()[1] = None;
    assert_eq!(leader(&client).await, (Some(2), 5), "only broker 1 is left");
    *pair.beliefs() = [Some(BEFORE); 2];
    assert_eq!(leader(&client).await, (Some(1), 4), "both were restored");
    let recreated = Belief {
        topic_id: 2,
        epoch: 0,
        ..BEFORE
    };
    *pair.beliefs() = [None, Some(recreated)];
    assert_eq!(leader(&client).await, (Some(1), 0));
}
