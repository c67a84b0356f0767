//! What the manual of 0.1.5 shows of the Rust client. It must keep compiling, so only additions may change this file.

#![allow(unused, reason = "the programs are not run")]

use std::time::Duration;

use futures_util::TryStreamExt;
use logd_client::{
    AckConsumer, Client, Consumer, GroupConsumer, GroupProtocol, Login, OffsetAt, PartitionStreams,
    Processor, Record, ShareConsumer,
};

type Outcome = Result<(), Box<dyn std::error::Error>>;

async fn produce() -> Outcome {
    let client = Client::builder(["localhost:9092"]).connect().await?;
    let producer = client.producer().build();
    let record = Record::value("world").key("hello");
    let delivery = producer.send("greetings", record).await?;
    println!("stored at offset {:?}", delivery.await?.offset);
    Ok(())
}

async fn consume() -> Outcome {
    let client = Client::builder(["localhost:9092"]).connect().await?;
    let builder = client.group_consumer("readers").subscribe(["greetings"]);
    let mut consumer = builder.start_at(OffsetAt::Start).build().await?;
    loop {
        for record in consumer.next_batch().await? {
            println!("{:?}: {:?}", record.key, record.value);
        }
        consumer.commit().await?;
    }
}

async fn handle_concurrently(client: Client) -> Outcome {
    async fn handle<T>(order: &T) -> Result<(), ()> {
        Ok(())
    }
    let orders = client
        .group_consumer("billing")
        .subscribe(["orders"])
        .protocol(GroupProtocol::Consumer);
    let mut orders = orders.acknowledged().build().await?;
    while let Some(order) = orders.try_next().await? {
        let _ = order.attempt();
        tokio::spawn(async move {
            if handle(&order).await.is_ok() {
                order.ack();
            }
        });
    }
    Ok(())
}

#[cfg(feature = "properties")]
async fn switch_from_rdkafka() -> Outcome {
    use logd_client::config::KafkaConfig;

    let config = KafkaConfig::from_librdkafka([
        ("bootstrap.servers", "kafka-1:9092,kafka-2:9092"),
        ("compression.type", "lz4"),
    ])?;
    let client = config.client().connect().await?;
    let producer = config.producer(&client)?.build();
    let record = Record::value("world").key("hello");
    producer.send("greetings", record).await?.await?;
    KafkaConfig::from_java([("bootstrap.servers", "kafka-1:9092")])?;
    Ok(())
}

async fn embed_a_broker() -> Outcome {
    let broker = logd::embedded::Broker::start()?;
    let client = Client::builder([broker.addr().to_string()])
        .connect()
        .await?;
    logd::embedded::Broker::with_settings(&[("topics.auto_create", "false")])?;
    Ok(())
}

async fn hold_a_lock() -> Outcome {
    use logd_client::coordination::{Operation, Session};

    async fn export<T>(token: T) {}
    let session = Session::builder(["logd-1:2181", "logd-2:2181"])
        .connect()
        .await?;
    let lock = session.lock("/locks/nightly", "worker-7").await?;
    tokio::select! {
        () = export(lock.token()) => {}
        reason = lock.lost() => return Err(format!("lock lost: {reason}").into()),
    }
    session
        .multi(vec![
            lock.check(),
            Operation::set("/exports/last", "done", None),
        ])
        .await?;
    lock.release().await?;
    let _ = session.election("/elections/exporter");
    session.cache("/config", 1 << 20).await?;
    Ok(())
}

/// The names in the manual's tables and sentences.
async fn choose_a_consumer(client: Client) -> Outcome {
    let (second, group) = (Duration::from_secs(1), || client.group_consumer("g"));
    let acknowledged = || group().acknowledged().max_pending(1).drain_timeout(second);
    let _: AckConsumer = acknowledged().build().await?;
    let _: PartitionStreams = acknowledged().build_partitioned().await?;
    let member = group()
        .session_timeout(second)
        .rebalance_timeout(second)
        .max_poll_interval(second);
    let member = member
        .max_poll_records(1)
        .auto_commit(second)
        .max_buffered_bytes(1)
        .max_bytes(1);
    let member = member
        .protocol(GroupProtocol::Eager)
        .protocol(GroupProtocol::CooperativeSticky);
    let mut member: GroupConsumer = member.start_at(OffsetAt::End).build().await?;
    member.next_event().await?;
    member.close().await?;
    let mut queue: ShareConsumer = client.share_consumer("q").max_records(1).limit(1).build()?;
    queue.next().await?;
    let mut consumer: Consumer = client.consumer().build();
    let _: Option<Processor> = None;
    client
        .producer()
        .batch_bytes(1)
        .key_hash(logd_client::KeyHash::default());
    for login in [
        Login::new("u", "p"),
        Login::plain("u", "p"),
        Login::token("t"),
    ] {
        Client::builder(["b"]).login(login.cleartext_without_tls(true));
    }
    Ok(())
}
