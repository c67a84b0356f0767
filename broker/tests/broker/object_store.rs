//! The object store on in-process clusters, without the S3 protocol.

use crate::common::requests::ask;
use crate::common::{PATIENCE, until_seen};
use crate::key_value_service::broker_configs;
use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::{StreamExt, TryStreamExt};
use logd::config::start::Config;
use logd::node::Node;
use logd::objects::{DATA_TOPIC, INDEX_TOPIC};
use logd_proto::message;
use logd_proto::messages::{CreateTopicsRequest, MetadataRequest, create_topics_request};
use logd_s3::store::*;
use logd_storage::vfs::{RealFs, Vfs};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

const MIB: usize = 1 << 20;

async fn start(configs: &[Config]) -> Vec<Node> {
    let started = join_all(configs.iter().cloned().map(Node::start)).await;
    started
        .into_iter()
        .map(|node| node.expect("it starts"))
        .collect()
}

/// Starts the brokers, runs `test`, and stops those that it leaves. They get a runtime of their
/// own, so that none of their tasks runs beside the next start.
fn with_brokers(configs: &[Config], test: impl AsyncFnOnce(&mut Vec<Node>)) {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(Box::pin(async {
        let mut nodes = start(configs).await;
        test(&mut nodes).await;
        join_all(nodes.into_iter().map(|node| node.stop(PATIENCE))).await;
    }));
    drop(runtime);
    // The directories are closed, but their locks are released only when the process exits.
    for config in configs {
        let lock = config.node.data_dir.join("LOCK");
        std::fs::remove_file(&lock).expect("a lock file");
        std::fs::write(&lock, "").expect("a new lock file");
    }
}

/// Repeats a call while the store is unavailable, as S3 clients do.
async fn retried<T: std::fmt::Debug>(call: impl AsyncFnMut() -> StoreResult<T>) -> StoreResult<T> {
    let is_answered = |outcome: &_| !matches!(outcome, Err(StoreError::Unavailable(_)));
    until_seen("an answer", call, is_answered).await
}

async fn create_bucket(node: &Node, name: &str, size_limit: Option<u64>) {
    let created = retried(async || node.object_store().create_bucket(name, size_limit).await).await;
    assert!(matches!(created, Ok(()) | Err(StoreError::BucketExists)));
}

/// A broker without an S3 listener finds no bucket until it knows of the store's topics.
async fn until_all_see_the_bucket(nodes: &[Node]) {
    for node in nodes {
        let bucket = async || node.object_store().bucket("b").await;
        until_seen("the bucket", bucket, Result::is_ok).await.ok();
    }
}

/// No two chunks of it are alike.
fn content(seed: u8, size: usize) -> Bytes {
    let period: Vec<u8> = (0..251).map(|n| n ^ seed).collect();
    Bytes::from(period.repeat(size / 251 + 1)).slice(..size)
}

fn object() -> WriteTarget {
    WriteTarget::Object {
        metadata: Bytes::new(),
        condition: Condition::default(),
    }
}

async fn write(node: &Node, key: &str, data: &Bytes, target: WriteTarget) -> StoreResult<i64> {
    let store = node.object_store();
    let mut writer = store
        .begin_write("b", key, data.len() as u64, target)
        .await?;
    for piece in data.chunks(300_000) {
        writer.write(data.slice_ref(piece)).await?;
    }
    writer.commit(Digest::default()).await
}

async fn put(node: &Node, key: &str, data: &Bytes) {
    let written = retried(async || write(node, key, data, object()).await).await;
    written.expect("it is stored");
}

async fn head(node: &Node, key: &str) -> StoreResult<ObjectInfo> {
    retried(async || node.object_store().head("b", key).await).await
}

async fn read(node: &Node, info: &ObjectInfo, range: Range<u64>) -> StoreResult<Vec<u8>> {
    let pieces: Vec<Bytes> = node.object_store().read(info, range).try_collect().await?;
    Ok(pieces.concat())
}

async fn assert_holds(node: &Node, key: &str, data: &Bytes) {
    let info = head(node, key).await.expect("it exists");
    let found = read(node, &info, 0..info.size)
        .await
        .expect("it is readable");
    assert!(found == *data, "{key} has other bytes");
}

async fn delete(node: &Node, key: &str) {
    let keys = || vec![(key.to_owned(), Condition::default())];
    let deleted = retried(async || node.object_store().delete("b", keys()).await).await;
    assert_eq!(deleted, Ok(vec![Ok(())]));
}

/// The size of all files of the data topic under a directory.
fn data_bytes(path: &Path, topic_id: &str) -> u64 {
    let size = |entry: std::fs::DirEntry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => data_bytes(&entry.path(), topic_id),
        Ok(metadata) if entry.path().to_string_lossy().contains(topic_id) => metadata.len(),
        _ => 0,
    };
    let entries = std::fs::read_dir(path).into_iter().flatten().flatten();
    entries.map(size).sum()
}

async fn until_garbage_is_gone(node: &Node, data: &Path) {
    let topic = node
        .coordinators()
        .host()
        .topic(DATA_TOPIC)
        .expect("it exists");
    let id = format!("{:032x}", u128::from_be_bytes(topic.id.to_bytes()));
    let is_small = |bytes: &u64| (1..MIB as u64).contains(bytes);
    until_seen(
        "less than a chunk",
        async || data_bytes(data, &id),
        is_small,
    )
    .await;
}

#[test]
fn any_broker_serves_any_object_while_another_stops_and_after_a_restart() {
    let data = tempfile::tempdir().unwrap();
    let configs = broker_configs(4, data.path(), &[]);
    let large = content(9, 8 * MIB);
    with_brokers(&configs, async |nodes| {
        for name in ["b", "c", "d", "e"] {
            create_bucket(&nodes[0], name, None).await;
        }
        until_all_see_the_bucket(nodes).await;
        let sizes = [0, 1, MIB, 2 * MIB + 17];
        for (n, size) in sizes.into_iter().enumerate() {
            put(&nodes[n], &size.to_string(), &content(n as u8, size)).await;
        }
        for node in nodes.iter() {
            for (n, size) in sizes.into_iter().enumerate() {
                assert_holds(node, &size.to_string(), &content(n as u8, size)).await;
            }
        }

        // The leader of the bucket's index partition stops during an upload and a download.
        let host = nodes[0].coordinators().host().clone();
        let index = host.topic(INDEX_TOPIC).unwrap();
        let partition = logd_proto::offsets_topic::partition_of("b", index.partitions);
        let leader = async || host.leader(index.id, partition);
        let leader = until_seen("a leader", leader, Option::is_some)
            .await
            .unwrap();
        let leads = |node: &Node| node.coordinators().host().disk() == leader.disk;
        let leader = nodes.iter().position(leads).unwrap();
        let leader = nodes.remove(leader);
        put(&leader, "old", &large).await;
        let (store, size) = (nodes[0].object_store().clone(), large.len() as u64);
        let mut writer = store.begin_write("b", "new", size, object()).await.unwrap();
        writer.write(large.slice(..3 * MIB)).await.unwrap();
        let mut download = store.read(&head(&nodes[0], "old").await.unwrap(), 0..size);
        let mut pieces = vec![download.next().await.unwrap().unwrap()];
        delete(&nodes[1], "old").await;
        assert_eq!(head(&nodes[1], "new").await, Err(StoreError::NoSuchKey));
        leader.stop(PATIENCE).await;
        writer.write(large.slice(3 * MIB..)).await.unwrap();
        writer.commit(Digest::default()).await.unwrap();
        pieces.extend(download.try_collect::<Vec<_>>().await.unwrap());
        assert!(pieces.concat() == large);
    });

    with_brokers(&configs, async |nodes| {
        assert_holds(&nodes[3], "new", &large).await;
        let info = head(&nodes[2], "new").await.unwrap();
        let range = read(&nodes[2], &info, MIB as u64 - 1..MIB as u64 + 2).await;
        assert_eq!(range.unwrap(), large[MIB - 1..MIB + 2]);
        let buckets = retried(async || nodes[1].object_store().list_buckets().await).await;
        let counts = buckets.unwrap().into_iter().map(|b| (b.name, b.objects));
        let expected = [("b", 5), ("c", 0), ("d", 0), ("e", 0)].map(|(b, n)| (b.to_owned(), n));
        assert_eq!(counts.collect::<Vec<_>>(), expected);
    });
}

/// The stopped broker's process lives on, as it does while a real one closes its disk.
#[test]
fn a_leader_that_stops_without_handing_over_is_replaced() {
    let data = tempfile::tempdir().unwrap();
    with_brokers(&broker_configs(3, data.path(), &[]), async |nodes| {
        create_bucket(&nodes[0], "b", None).await;
        until_all_see_the_bucket(nodes).await;
        let index = nodes[0].coordinators().host().topic(INDEX_TOPIC).unwrap();
        let partition = logd_proto::offsets_topic::partition_of("b", index.partitions);
        let leads = |node: &Node| {
            let host = node.coordinators().host();
            let leader = host.leader(index.id, partition);
            leader.is_some_and(|leader| leader.disk == host.disk())
        };
        let leader = async || nodes.iter().position(leads);
        let leader = until_seen("a leader", leader, Option::is_some).await;
        nodes.remove(leader.unwrap()).stop(Duration::ZERO).await;

        let address = nodes[0].bound().kafka[0].address;
        let mut socket = tokio::net::TcpStream::connect(address).await.unwrap();
        let request = message!(MetadataRequest {
            topics: Some(Vec::new())
        });
        let brokers = async || ask(&mut socket, &request, 7).await.brokers.len();
        until_seen("two brokers", brokers, |count| *count == 2).await;
        put(&nodes[0], "k", &content(1, 100)).await;
    });
}

#[test]
fn space_returns_on_every_replica_without_further_writes() {
    let data = tempfile::tempdir().unwrap();
    let settings = [("s3.garbage_delay_ms", "100".to_owned())];
    let configs = broker_configs(3, data.path(), &settings);
    let (kept, large) = (content(1, 1_000), content(2, 2 * MIB));
    with_brokers(&configs, async |nodes| {
        create_bucket(&nodes[0], "b", None).await;
        until_all_see_the_bucket(nodes).await;
        for n in 0..4 {
            put(&nodes[0], &format!("kept{n}"), &kept).await;
        }
        for key in ["deleted", "replaced"] {
            put(&nodes[0], key, &large).await;
        }
        let deleted = head(&nodes[0], "deleted").await.unwrap();
        delete(&nodes[1], "deleted").await;
        put(&nodes[1], "replaced", &kept).await;
        let store = nodes[2].object_store().clone();
        let upload = store
            .create_upload("b", "aborted", Bytes::new())
            .await
            .unwrap();
        let part = WriteTarget::Part { upload, number: 1 };
        let written = retried(async || write(&nodes[2], "aborted", &large, part.clone()).await);
        written.await.unwrap();
        store.abort_upload("b", "aborted", upload).await.unwrap();
        let mut abandoned = store
            .begin_write("b", "cut", 1 << 30, object())
            .await
            .unwrap();
        abandoned.write(large.clone()).await.unwrap();
        drop((abandoned, store));

        // The files are also small while chunks are only in the write-ahead log, so wait for the collection first.
        let read_deleted = async || read(&nodes[1], &deleted, 0..1).await;
        let is_gone = |read: &StoreResult<_>| matches!(read, Err(StoreError::DataMissing(_)));
        let _ = until_seen("a collected chunk", read_deleted, is_gone).await;
        until_garbage_is_gone(&nodes[0], data.path()).await;
        let gone = read_deleted().await;
        assert!(is_gone(&gone), "{gone:?}");
    });

    // Replicas whose every segment was rewritten restart and continue their logs. One is away
    // while the others collect again, so it needs a snapshot of rewritten segments.
    with_brokers(&configs, async |nodes| {
        nodes.remove(2).stop(PATIENCE).await;
        for node in nodes.iter() {
            put(node, "later", &large).await;
        }
        put(&nodes[1], "later", &kept).await;
        for config in &configs[..2] {
            until_garbage_is_gone(&nodes[0], &config.node.data_dir).await;
        }
    });

    with_brokers(&configs, async |nodes| {
        assert_holds(&nodes[2], "later", &kept).await;
        nodes.remove(0).stop(PATIENCE).await;
        for node in nodes.iter() {
            put(node, "last", &large).await;
            assert_holds(&nodes[1], "last", &large).await;
            for key in ["kept0", "kept1", "kept2", "kept3", "replaced"] {
                assert_holds(node, key, &kept).await;
            }
        }
        delete(&nodes[1], "last").await;
        until_garbage_is_gone(&nodes[1], &configs[2].node.data_dir).await;
    });
}

/// The segment of a broker that holds `text`, and the position in it.
fn find_in_segments(config: &Config, text: &[u8]) -> Option<(PathBuf, u64)> {
    let list = |folder: PathBuf| {
        folder
            .read_dir()
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| entry.path())
    };
    let files = list(config.node.data_dir.join("logs")).flat_map(list);
    let mut segments = files.filter(|path| path.extension().is_some_and(|e| e == "log"));
    segments.find_map(|path| {
        let bytes = std::fs::read(&path).ok()?;
        let position = bytes
            .windows(text.len())
            .position(|window| window == text)?;
        Some((path, position as u64))
    })
}

#[test]
fn a_damaged_chunk_is_read_from_another_replica_and_repaired() {
    let data = tempfile::tempdir().unwrap();
    let settings = [("storage.scrub_bytes_per_second", "0".to_owned())];
    let configs = broker_configs(3, data.path(), &settings);
    with_brokers(&configs, async |nodes| {
        create_bucket(&nodes[0], "b", None).await;
        until_all_see_the_bucket(nodes).await;
        let text = Bytes::from("balance=1000");
        put(&nodes[0], "k", &text).await;
        let find = async || find_in_segments(&configs[0], &text);
        let found = until_seen("the chunk in a segment", find, Option::is_some).await;
        let (path, position) = found.unwrap();
        let segment = std::fs::File::options().write(true).open(path).unwrap();
        segment.write_all_at(b"9", position + 8).unwrap();
        // Only a read finds the damage, and only once the chunk has left the broker's memory.
        let read_and_find = async || {
            assert_holds(&nodes[0], "k", &text).await;
            find().await
        };
        until_seen("the repaired chunk", read_and_find, Option::is_some).await;
    });
}

#[test]
fn uploads_stop_when_any_replica_is_short_of_space() {
    let data = tempfile::tempdir().unwrap();
    let mut configs = broker_configs(3, data.path(), &[]);
    let (free_bytes, _) = RealFs.free_space(data.path()).unwrap();
    // Topics fit on the third broker, and objects do not.
    configs[2].storage.reserve_bytes = free_bytes / 10 * 7;
    with_brokers(&configs, async |nodes| {
        create_bucket(&nodes[0], "b", None).await;
        let upload = async || write(&nodes[0], "k", &content(1, 10), object()).await;
        let is_refused = |outcome: &_| *outcome == Err(StoreError::DiskFull);
        until_seen("a refusal", upload, is_refused).await.ok();
        nodes.remove(2).stop(PATIENCE).await;
        let upload = async || write(&nodes[0], "k", &content(1, 10), object()).await;
        until_seen("an upload to the others", upload, Result::is_ok)
            .await
            .ok();
    });
}

#[test]
fn a_broker_without_a_majority_sends_its_clients_elsewhere() {
    let data = tempfile::tempdir().unwrap();
    with_brokers(&broker_configs(3, data.path(), &[]), async |nodes| {
        create_bucket(&nodes[0], "b", None).await;
        join_all(nodes.drain(1..).map(|node| node.stop(Duration::ZERO))).await;
        // A small write begins with its chunk, a lookup with the index.
        let (store, small) = (nodes[0].object_store(), content(1, 100));
        let lookup = async {
            let is_refused = |found: &_| !matches!(found, Err(StoreError::NoSuchKey));
            until_seen("a refusal", async || store.head("b", "k").await, is_refused).await
        };
        let (written, found) = tokio::join!(write(&nodes[0], "k", &small, object()), lookup);
        for error in [written.unwrap_err(), found.unwrap_err()] {
            let is_redirect = |why: &str| why.contains("cannot reach a majority");
            assert!(
                matches!(&error, StoreError::Unavailable(why) if is_redirect(why)),
                "{error}"
            );
        }
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn one_conditional_writer_wins_and_parts_become_one_object() {
    let data = tempfile::tempdir().unwrap();
    let node = start(&broker_configs(1, data.path(), &[])).await.remove(0);
    let store = node.object_store();
    assert_eq!(store.list_buckets().await, Ok(Vec::new()));
    assert_eq!(node.coordinators().host().topic(DATA_TOPIC), None);
    create_bucket(&node, "b", Some(6 * MIB as u64)).await;
    let if_absent = WriteTarget::Object {
        metadata: Bytes::new(),
        condition: Condition {
            if_none_match: Some("*".into()),
            ..Condition::default()
        },
    };
    let contents: Vec<_> = (0..8).map(|n| content(n, 100)).collect();
    let racers = contents
        .iter()
        .map(|data| write(&node, "lock", data, if_absent.clone()));
    let outcomes = join_all(racers).await;
    let losers = outcomes
        .iter()
        .filter(|o| **o == Err(StoreError::PreconditionFailed));
    assert_eq!(losers.count(), 7);
    let winner = outcomes.iter().position(Result::is_ok).unwrap();
    assert_holds(&node, "lock", &contents[winner]).await;

    let whole = content(7, 5 * MIB + 10);
    let upload = store.create_upload("b", "k", "meta".into()).await.unwrap();
    for (number, range) in [(4, 5 * MIB + 3..whole.len()), (1, 0..5 * MIB + 3)] {
        let part = WriteTarget::Part { upload, number };
        write(&node, "k", &whole.slice(range), part).await.unwrap();
    }
    let refused = store.begin_write("b", "more", MIB as u64, object()).await;
    assert_eq!(refused.err(), Some(StoreError::BucketFull(6 * MIB as u64)));
    let completion = Completion {
        parts: vec![(1, String::new()), (4, String::new())],
        ..Completion::default()
    };
    let complete = async || {
        store
            .complete_upload("b", "k", upload, completion.clone())
            .await
    };
    let info = complete().await.unwrap();
    assert_eq!(
        info.parts.iter().map(|p| p.number).collect::<Vec<_>>(),
        [1, 4]
    );
    assert_eq!(complete().await, Ok(info));
    assert_holds(&node, "k", &whole).await;
    delete(&node, "k").await;
    assert_eq!(complete().await, Err(StoreError::NoSuchUpload));

    let short = store.begin_write("b", "k", 5, object()).await.unwrap();
    let refused = short.commit(Digest::default()).await;
    assert!(matches!(refused, Err(StoreError::InvalidArgument(_))));
    node.stop(PATIENCE).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_users_topic_is_not_taken_over() {
    for (name, other) in [(INDEX_TOPIC, DATA_TOPIC), (DATA_TOPIC, INDEX_TOPIC)] {
        let data = tempfile::tempdir().unwrap();
        let node = start(&broker_configs(1, data.path(), &[])).await.remove(0);
        let address = node.bound().kafka[0].address;
        let mut socket = tokio::net::TcpStream::connect(address).await.unwrap();
        let topic = message!(create_topics_request::CreatableTopic {
            name: name.into(),
            num_partitions: 1,
            replication_factor: 1
        });
        let create = message!(CreateTopicsRequest {
            topics: vec![topic],
            timeout_ms: 30_000
        });
        assert_eq!(ask(&mut socket, &create, 5).await.topics[0].error_code, 0);
        let refusal = async || {
            node.object_store()
                .list_buckets()
                .await
                .unwrap_err()
                .to_string()
        };
        until_seen("a refusal", refusal, |why| why.contains("ordinary topic")).await;
        assert_eq!(node.coordinators().host().topic(other), None);
        node.stop(PATIENCE).await;
    }
}
