//! Fetching from a follower in the consumer's rack (KIP-392).

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::{Stream, StreamExt};
use logd::config::start::{Config, load};
use logd::node::Node;
use logd_client::error::ConsumeError;
use logd_client::{Client, ConsumedRecord, GroupProtocol, NewTopic, OffsetAt, Record, StartAt};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinHandle, JoinSet};

use crate::groups::{until, within_deadline};

/// No response other than a fetched record contains this.
const VALUE: &[u8] = &[b'#'; 1000];

/// A broker that clients reach through a proxy, which counts the records that the broker serves.
struct ProxiedBroker {
    node: Node,
    rack: &'static str,
    served: Arc<AtomicUsize>,
    proxy: JoinHandle<()>,
    _data: tempfile::TempDir,
}

impl ProxiedBroker {
    async fn start(rack: &'static str, seed: Option<&ProxiedBroker>) -> ProxiedBroker {
        let data = tempfile::tempdir().unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let advertised = listener.local_addr().unwrap().to_string();
        let seed = seed.map(|seed| seed.node.bound().rpc.to_string());
        let settings = [
            ("node.data_dir", data.path().to_str().unwrap()),
            ("node.rack", rack),
            ("kafka.addr", "127.0.0.1:0"),
            ("kafka.advertise", &advertised),
            ("admin.addr", "127.0.0.1:0"),
            ("rpc.addr", "127.0.0.1:0"),
            ("topics.offsets_partitions", "1"),
            ("storage.wal_file_bytes", "2097152"),
        ];
        let settings = settings
            .into_iter()
            .chain(seed.as_deref().map(|seed| ("node.seeds", seed)))
            .map(|(key, value)| (key, "test", value.to_owned()));
        let loaded = load(None, std::iter::empty(), settings.collect()).unwrap();
        let start = Node::start(Config::try_from(loaded.raw).unwrap());
        let node = within_deadline(start).await.unwrap();
        let (target, served) = (node.bound().kafka[0].address, Arc::default());
        ProxiedBroker {
            proxy: tokio::spawn(proxy(listener, target, Arc::clone(&served))),
            node,
            rack,
            served,
            _data: data,
        }
    }

    fn records_served(&self) -> usize {
        self.served.load(Ordering::SeqCst)
    }
}

/// Aborting it closes its connections.
async fn proxy(listener: TcpListener, target: SocketAddr, served: Arc<AtomicUsize>) {
    let mut connections = JoinSet::<std::io::Result<_>>::new();
    while let Ok((mut client, _)) = listener.accept().await {
        let served = Arc::clone(&served);
        connections.spawn(async move {
            let (mut from_client, mut to_client) = client.split();
            let (mut from_broker, mut to_broker) = TcpStream::connect(target).await?.into_split();
            let responses = async {
                loop {
                    let size = from_broker.read_u32().await?;
                    let mut body = vec![0; size as usize];
                    from_broker.read_exact(&mut body).await?;
                    let runs = body.split(|byte| *byte != VALUE[0]).map(<[u8]>::len);
                    let values = runs.filter(|run| *run >= VALUE.len()).count();
                    served.fetch_add(values, Ordering::SeqCst);
                    let frame = [&size.to_be_bytes()[..], &body].concat();
                    to_client.write_all(&frame).await?;
                }
            };
            tokio::select! {
                ended = tokio::io::copy(&mut from_client, &mut to_broker) => ended,
                ended = responses => ended,
            }
        });
    }
}

/// Produces a record, and checks that the consumer continues without a gap or a duplicate up to it.
async fn round_trip(
    client: &Client,
    records: &mut (impl Stream<Item = Result<ConsumedRecord, ConsumeError>> + Unpin),
    next_offset: &mut i64,
) {
    let sent = client
        .producer()
        .build()
        .send("t", Record::value(VALUE))
        .await;
    let last = sent.unwrap().await.unwrap().offset.unwrap_or(*next_offset);
    while *next_offset <= last {
        assert_eq!(records.next().await.unwrap().unwrap().offset, *next_offset);
        *next_offset += 1;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn consumers_read_from_the_follower_in_their_rack_until_it_is_unreachable() {
    let mut brokers = Vec::new();
    for rack in ["a", "b", "c"] {
        brokers.push(ProxiedBroker::start(rack, brokers.first()).await);
    }
    let address = |broker: &ProxiedBroker| broker.node.bound().kafka[0].address.to_string();
    let client = Client::builder(brokers.iter().map(address)).build();
    let (admin, topic) = (client.admin(), NewTopic::new("t").partitions(1).replicas(3));
    // The last broker may not have registered yet.
    until(async || admin.create_topic(&topic).await.is_ok()).await;
    let leader = async || admin.describe_topic("t").await.ok()?.partitions[0].leader;
    let max_wait = Duration::from_millis(50);
    let follower_of = |leader| brokers.iter().find(|b| Some(b.node.node_id()) != leader);

    // A follower that lags for a moment is passed over, and under load the leader can change, so each part repeats.
    within_deadline(async {
        for attempt in 0.. {
            let led_by = leader().await;
            let follower = follower_of(led_by).unwrap();
            let member = client.group_consumer(format!("g{attempt}"));
            let member = member.subscribe(["t"]).protocol(GroupProtocol::Consumer);
            let member = member.start_at(OffsetAt::Start).max_wait(max_wait);
            let mut member = member.rack(follower.rack).build().await.unwrap();
            let before = follower.records_served();
            round_trip(&client, &mut member.stream(), &mut 0).await;
            member.close().await.unwrap();
            if follower.records_served() > before && leader().await == led_by {
                break;
            }
        }
    })
    .await;

    within_deadline(async {
        loop {
            let led_by = leader().await;
            let follower = follower_of(led_by).unwrap();
            let consumer = client.consumer().rack(follower.rack).max_wait(max_wait);
            let mut consumer = consumer.build();
            consumer.assign("t", 0, StartAt::Start);
            let (mut records, mut next_offset) = (consumer.stream(), 0);
            let before = follower.records_served();
            round_trip(&client, &mut records, &mut next_offset).await;
            if follower.records_served() > before && leader().await == led_by {
                // The follower stays in sync, so the leader would go on recommending it.
                follower.proxy.abort();
                until(async || follower.proxy.is_finished()).await;
                round_trip(&client, &mut records, &mut next_offset).await;
                break;
            }
        }
    })
    .await;
    for broker in brokers {
        broker.node.stop(Duration::ZERO).await;
    }
}
