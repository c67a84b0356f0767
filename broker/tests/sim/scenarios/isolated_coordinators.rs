//! A coordinator that is cut off from its peers, while clients still reach it.

use crate::harness::BROKERS;
use crate::harness::requests::{Request, Response};
use crate::harness::services::{Catalog, ServiceCall, Services};
use crate::harness::world::World;
use logd::consumer_groups::{
    ClassicJoinRequest, CommitRequest, Event, GroupError, JoinReply, OFFSETS_TOPIC,
    OffsetSelection, OffsetToCommit, Protocol,
};
use logd::transactions::{
    AddPartitions, EndTransaction, InitProducer, TRANSACTIONS_TOPIC, TxnError,
};
use std::marker::PhantomData;
use std::sync::Arc;

/// How long after the cut a request may still wait.
const RELEASE_MS: u64 = 5_000;

struct Cluster(World);

struct Pending<T>(u64, PhantomData<T>);

impl Cluster {
    fn start() -> Self {
        let catalog = Catalog::default()
            .with_topic("t", [8; 16], 1)
            .with_topic(OFFSETS_TOPIC, [9; 16], 1)
            .with_topic(TRANSACTIONS_TOPIC, [10; 16], 1);
        let (catalog, mut world) = (Arc::new(catalog), World::new(1));
        world.use_services(&catalog);
        (world.is_fault_free, world.is_unobserved) = (true, true);
        world.begin().expect("three brokers");
        let mut cluster = Self(world);
        cluster.advance(2_500);
        cluster
    }

    fn advance(&mut self, ms: u64) {
        for _ in 0..ms {
            self.0.step().expect("every disk opens");
        }
    }

    fn isolate(&mut self, broker: usize) {
        for other in (0..BROKERS).filter(|other| *other != broker) {
            (self.0.net.cut[broker][other], self.0.net.cut[other][broker]) = (true, true);
        }
    }

    fn send<F: Future<Output: Send + Sync> + Send + 'static>(
        &mut self,
        broker: usize,
        request: impl FnOnce(Arc<Services>) -> F + Clone + Send + Sync + 'static,
    ) -> Pending<F::Output> {
        let ask = Request::Service(ServiceCall::new("a request", request));
        Pending(self.0.send(0, broker, ask), PhantomData)
    }

    /// `None` while the request waits.
    fn response<T: Clone + 'static>(&self, pending: &Pending<T>) -> Option<T> {
        self.0.responses.iter().find_map(|(op, reply)| match reply {
            Some(Response::Service(response)) if *op == pending.0 => {
                response.downcast_ref().cloned()
            }
            _ => None,
        })
    }

    fn call<F: Future<Output: Clone + Send + Sync> + Send + 'static>(
        &mut self,
        broker: usize,
        request: impl FnOnce(Arc<Services>) -> F + Clone + Send + Sync + 'static,
    ) -> F::Output {
        let pending = self.send(broker, request);
        let response = (0..RELEASE_MS).find_map(|_| {
            self.advance(1);
            self.response(&pending)
        });
        response.expect("a response")
    }

    /// The leader of the topic's only partition, by the highest term.
    fn coordinator(&mut self, topic: &'static str) -> usize {
        let term = move |broker: Arc<Services>| async move {
            let leadership = broker.partition(topic, 0)?.leadership();
            leadership.serving.then_some(leadership.term)
        };
        let leaders = (0..BROKERS).filter_map(|broker| Some((self.call(broker, term)?, broker)));
        leaders.max().expect("a leader").1
    }
}

async fn commit(broker: Arc<Services>, offset: i64) -> Result<(), GroupError> {
    let commit = CommitRequest {
        member_id: "".into(),
        generation: -1,
        instance_id: None,
        retention: None,
        supports_member_epoch: true,
        offsets: vec![OffsetToCommit {
            topic: "t".into(),
            topic_id: [8; 16],
            partition: 0,
            offset,
            leader_epoch: -1,
            metadata: "".into(),
        }],
    };
    let event = |ticket| Event::Commit(ticket, commit);
    broker.groups.submit("g", event).await?.wait().await??[0]
}

async fn committed(broker: Arc<Services>) -> Result<Option<i64>, GroupError> {
    let event = |ticket| Event::FetchOffsets(ticket, OffsetSelection::All, None);
    let mut fetched = broker.groups.submit("g", event).await?.wait().await??;
    Ok(fetched.offsets.pop().and_then(|row| Some(row.2?.offset)))
}

/// Whether the new member got a seat.
async fn join(broker: Arc<Services>) -> Result<bool, GroupError> {
    let join = ClassicJoinRequest {
        member_id: "".into(),
        fresh_member_id: broker.groups.fresh_member_id("member"),
        instance_id: None,
        client_id: "client".into(),
        client_host: "/127.0.0.1".into(),
        session_timeout: 45_000,
        rebalance_timeout: 300_000,
        protocol_type: "consumer".into(),
        protocols: vec![Protocol {
            name: "range".into(),
            metadata: bytes::Bytes::new(),
        }],
        supports_member_id_required: false,
        supports_skip_assignment: false,
        reason: None,
    };
    let event = |ticket| Event::Join(ticket, join);
    let reply = broker.groups.submit("members", event).await?.wait().await?;
    Ok(matches!(reply, JoinReply::Joined(_)))
}

#[test]
fn a_group_coordinator_releases_its_requests_and_their_commits_overtake_no_later_one() {
    let mut cluster = Cluster::start();
    let old = cluster.coordinator(OFFSETS_TOPIC);
    assert_eq!(cluster.call(old, |broker| commit(broker, 1)), Ok(()));
    assert_eq!(cluster.call(old, join), Ok(true));
    // The second member waits for the first to rejoin.
    let joining = cluster.send(old, join);
    cluster.advance(100);
    assert_eq!(cluster.response(&joining), None);

    cluster.isolate(old);
    let in_flight = cluster.send(old, |broker| commit(broker, 2));
    cluster.advance(100);
    let queued = cluster.send(old, |broker| commit(broker, 3));
    cluster.advance(RELEASE_MS - 100);
    let redirected = GroupError::NotCoordinator;
    assert_eq!(cluster.response(&joining), Some(Err(redirected)));
    assert_eq!(cluster.response(&in_flight), Some(Err(redirected)));
    assert_eq!(cluster.response(&queued), Some(Err(redirected)));
    assert_eq!(cluster.call(old, committed), Err(redirected));

    let new = cluster.coordinator(OFFSETS_TOPIC);
    assert_eq!(cluster.call(new, |broker| commit(broker, 4)), Ok(()));
    cluster.0.net.heal();
    cluster.advance(3_000);
    assert_eq!(cluster.call(new, committed), Ok(Some(4)));
    let target = cluster.0.brokers[old].disk_id;
    let transfer = move |broker: Arc<Services>| async move {
        let partition = broker.partition(OFFSETS_TOPIC, 0).expect("a replica");
        partition.transfer_leadership(target).await
    };
    assert_eq!(cluster.call(new, transfer), Ok(()));
    cluster.advance(1_000);
    assert_eq!(cluster.call(old, committed), Ok(Some(4)));
}

#[test]
fn a_transaction_coordinator_releases_its_requests() {
    let init = |broker: Arc<Services>, id: &'static str| async move {
        let request = InitProducer {
            timeout: 60_000,
            expected: None,
            fresh_id: None,
        };
        broker.transactions.init(id, request).await
    };
    let mut cluster = Cluster::start();
    let old = cluster.coordinator(TRANSACTIONS_TOPIC);
    let producer = cluster.call(old, move |broker| init(broker, "a")).unwrap();
    let add = move |broker: Arc<Services>| async move {
        let partitions = [("t".into(), [0].into())].into();
        let request = AddPartitions {
            producer,
            partitions,
        };
        broker.transactions.add("a", request).await
    };
    cluster.call(old, add).unwrap();

    cluster.isolate(old);
    let end = move |broker: Arc<Services>| async move {
        let request = EndTransaction {
            producer,
            commits: true,
            new_epochs: false,
            fresh_id: None,
        };
        broker.transactions.end("a", request).await
    };
    let ending = cluster.send(old, end);
    let beginning = cluster.send(old, move |broker| init(broker, "b"));
    cluster.advance(RELEASE_MS);
    for pending in [ending, beginning] {
        let response = cluster.response(&pending);
        assert_eq!(response, Some(Err(TxnError::NotCoordinator)));
    }
    let new = cluster.coordinator(TRANSACTIONS_TOPIC);
    assert_eq!(cluster.call(new, end), Ok(producer));
}
