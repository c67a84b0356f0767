use super::messages::*;
use super::*;
use crate::store::PART_SIZE_MIN;
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};

const MIB: u64 = CHUNK_BYTES as u64;
const BUCKET: &str = "b";

/// An index with one bucket, its committed log, and one data partition.
struct Harness {
    index: Index,
    context: Context,
    log: Vec<Change>,
    uncommitted: Vec<Change>,
    next_id: u32,
    data_end: i64,
}

impl Harness {
    fn new(size_limit: Option<u64>) -> Self {
        let mut harness = Self {
            index: Index::default(),
            context: Context {
                now_ms: 1,
                has_space: true,
                grace_ms: 10,
                write_lease_ms: 20,
                upload_expiry_ms: Some(1_000),
            },
            log: Vec::new(),
            uncommitted: Vec::new(),
            next_id: 0,
            data_end: 0,
        };
        let create = Operation::CreateBucket(SizeLimit { bytes: size_limit });
        harness.call("", create).unwrap();
        harness.commit();
        harness
    }

    fn id(&mut self) -> Bytes {
        self.next_id += 1;
        Bytes::copy_from_slice(&self.next_id.to_be_bytes())
    }

    fn call_as(&mut self, id: &Bytes, key: &str, operation: Operation) -> StoreResult<Response> {
        let request = Request {
            id: id.clone(),
            bucket: BUCKET.into(),
            key: key.into(),
            operation: Some(operation),
        };
        let (response, changes) = self.index.handle(request, &self.context);
        assert!(response.failure.is_none() || changes.is_empty());
        self.uncommitted.extend(changes);
        response.into_result()
    }

    fn call(&mut self, key: &str, operation: Operation) -> StoreResult<Response> {
        let id = self.id();
        self.call_as(&id, key, operation)
    }

    fn commit(&mut self) {
        self.index.commit(self.uncommitted.len());
        self.log.append(&mut self.uncommitted);
    }

    /// Returns the keys of the uploads that expire.
    fn wait(&mut self, millis: i64) -> Vec<String> {
        self.context.now_ms += millis;
        let (uploads, changes) = self.index.expire(&self.context);
        self.uncommitted.extend(changes);
        uploads.into_iter().map(|upload| upload.key).collect()
    }

    /// Stores the chunks of a write. The gaps between them spread them over several bitmaps.
    fn store(&mut self, size: u64) -> Put {
        let chunk = |_| {
            self.data_end += 23;
            ChunkAddress {
                partition: 0,
                epoch: 1,
                offset: self.data_end - 1,
            }
        };
        Put {
            size,
            chunks: (0..size.div_ceil(MIB)).map(chunk).collect(),
            etag: format!("e{size}"),
            ..Put::default()
        }
    }

    fn part(&mut self, key: &str, upload: &Bytes, number: u32, size: u64) -> StoreResult<Put> {
        let put = Put {
            upload_id: upload.clone(),
            part_number: number,
            ..self.store(size)
        };
        self.call(key, Operation::Commit(put.clone())).map(|_| put)
    }

    fn garbage(&mut self) -> GarbageSet {
        let (mut garbage, mut next) = (GarbageSet::default(), Some(Position::default()));
        let end = Position {
            epoch: 1,
            offset: self.data_end,
        };
        while let Some(from) = next {
            let query = ReferenceQuery {
                partition: 0,
                end,
                from,
            };
            let page = self.call("", Operation::References(query));
            let page = page.unwrap().references.unwrap();
            garbage.add(&page);
            next = page.next;
        }
        garbage
    }

    /// Advances the horizon to the end of the data partition.
    fn settled_garbage(&mut self) -> GarbageSet {
        for _ in 0..2 {
            self.garbage();
            self.context.now_ms += self.context.grace_ms;
        }
        self.garbage()
    }

    /// The log, with only the last record of each key below `compacted_to`.
    fn replayed(&self, compacted_to: usize) -> Index {
        let compacted = self.log[..compacted_to].iter().enumerate();
        let last: BTreeMap<_, _> = compacted.map(|(at, (key, _))| (key, at)).collect();
        let mut index = Index::default();
        for (at, (key, value)) in self.log.iter().enumerate() {
            if at >= compacted_to || (last[key] == at && value.is_some()) {
                index.replay(key, value.as_deref()).unwrap();
            }
        }
        index
    }
}

fn complete(parts: &[(u32, u64)]) -> Operation {
    let part = |&(part_number, size): &(u32, u64)| Entry {
        part_number,
        etag: format!("e{size}"),
        ..Entry::default()
    };
    Operation::Complete(Complete {
        parts: parts.iter().map(part).collect(),
        etag: "whole".into(),
        ..Complete::default()
    })
}

fn delete(key: &str) -> Operation {
    let keys = vec![Deletion {
        key: key.into(),
        ..Deletion::default()
    }];
    Operation::Delete(Deletions { keys })
}

#[derive(Clone, Debug)]
enum Step {
    Put(String, u64, bool),
    /// Chunks that are committed only by a later step.
    Store(u64, bool),
    CommitStored(String),
    Multipart(String, bool),
    Delete(String),
    List(String, String, String, u32),
    Wait(i64),
    Collect,
    Commit,
    RollBack,
    Reload(prop::sample::Index),
}

fn step() -> impl Strategy<Value = Step> {
    let text = |lengths: std::ops::Range<usize>| {
        let letters = prop::sample::select(vec!['a', '/', '\0', '\u{10ffff}']);
        prop::collection::vec(letters, lengths).prop_map(String::from_iter)
    };
    let size = || prop::sample::select(vec![0, 1, MIB, 3 * MIB + 1]);
    prop_oneof![
        5 => (text(1..4), size(), any::<bool>()).prop_map(|(k, s, new)| Step::Put(k, s, new)),
        2 => (size(), any::<bool>()).prop_map(|(size, pin)| Step::Store(size, pin)),
        2 => text(1..3).prop_map(Step::CommitStored),
        2 => (text(1..4), any::<bool>()).prop_map(|(key, ends)| Step::Multipart(key, ends)),
        2 => text(1..3).prop_map(Step::Delete),
        3 => (text(0..2), text(0..3), text(0..3), 1..4_u32)
            .prop_map(|(prefix, delimiter, after, limit)| Step::List(prefix, delimiter, after, limit)),
        2 => (0..15_i64).prop_map(Step::Wait),
        3 => Just(Step::Collect),
        2 => Just(Step::Commit),
        1 => Just(Step::RollBack),
        1 => any::<prop::sample::Index>().prop_map(Step::Reload),
    ]
}

#[derive(Clone, Default)]
struct Model {
    objects: BTreeMap<String, Put>,
    uploads: BTreeSet<(String, Bytes)>,
}

/// The keys and common prefixes of a whole listing, with the upload ID if there is one.
fn expected_listing(
    all: impl Iterator<Item = (String, Bytes)>,
    query: &Listing,
) -> Vec<(String, Bytes)> {
    let rolled_up = all.filter_map(|(key, id)| {
        let rest = key.strip_prefix(&query.prefix)?;
        Some(match rest.split_once(&query.delimiter) {
            Some((head, _)) if !query.delimiter.is_empty() => (
                format!("{}{head}{}", query.prefix, query.delimiter),
                Bytes::new(),
            ),
            _ => (key, id),
        })
    });
    let distinct: BTreeSet<_> = rolled_up.filter(|(key, _)| *key > query.after).collect();
    distinct.into_iter().collect()
}

fn whole_listing(
    harness: &mut Harness,
    operation: fn(Listing) -> Operation,
    mut query: Listing,
) -> Vec<(String, Bytes)> {
    let mut all = Vec::new();
    loop {
        let page = harness.call("", operation(query.clone())).unwrap();
        let entries = page.entries.into_iter().map(|e| (e.key, e.upload_id));
        let prefixes = page.common_prefixes.into_iter().map(|p| (p, Bytes::new()));
        let mut found: Vec<_> = entries.chain(prefixes).collect();
        assert!(!page.truncated || found.len() == query.limit as usize);
        found.sort();
        all.extend(found);
        match all.last() {
            Some(last) if page.truncated => (query.after, query.after_upload_id) = last.clone(),
            _ => return all,
        }
    }
}

fn run(steps: Vec<Step>) {
    let mut h = Harness::new(None);
    h.context.upload_expiry_ms = None;
    let (mut model, mut durable) = (Model::default(), Model::default());
    let (mut stored, mut collected) = (Vec::new(), Vec::new());
    for step in steps {
        match step {
            Step::Put(key, size, must_be_new) => {
                let mut put = h.store(size);
                put.condition.if_none_match = must_be_new.then(|| "*".into());
                let outcome = h.call(&key, Operation::Commit(put.clone())).map(drop);
                if must_be_new && model.objects.contains_key(&key) {
                    assert_eq!(outcome, Err(StoreError::PreconditionFailed));
                } else {
                    assert_eq!(outcome, Ok(()));
                    model.objects.insert(key, put);
                }
            }
            Step::Store(size, pins) => {
                let (id, put) = (h.id(), h.store(size));
                if pins {
                    h.call_as(&id, "", Operation::Begin(put.clone())).unwrap();
                    let chunks = put.chunks.clone();
                    h.call_as(&id, "", Operation::Pin(Chunks { chunks }))
                        .unwrap();
                }
                stored.push((id, put));
            }
            Step::CommitStored(key) => {
                if let Some((id, put)) = stored.pop()
                    && h.call_as(&id, &key, Operation::Commit(put.clone())).is_ok()
                {
                    model.objects.insert(key, put);
                }
            }
            Step::Multipart(key, completes) => {
                let id = h.id();
                h.call_as(&id, &key, Operation::CreateUpload(Bytes::new()))
                    .unwrap();
                let mut whole = h.part(&key, &id, 1, PART_SIZE_MIN).unwrap();
                h.part(&key, &id, 2, 1).unwrap();
                whole.chunks.extend(h.part(&key, &id, 3, 1).unwrap().chunks);
                (whole.size, whole.etag) = (PART_SIZE_MIN + 1, "whole".into());
                if completes {
                    h.call_as(&id, &key, complete(&[(1, PART_SIZE_MIN), (3, 1)]))
                        .unwrap();
                    model.objects.insert(key, whole);
                } else {
                    model.uploads.insert((key, id));
                }
            }
            Step::Delete(key) => {
                h.call("", delete(&key)).unwrap();
                model.objects.remove(&key);
            }
            Step::List(prefix, delimiter, after, limit) => {
                let query = Listing {
                    prefix,
                    delimiter,
                    after,
                    limit,
                    ..Listing::default()
                };
                let keys = model.objects.keys().map(|key| (key.clone(), Bytes::new()));
                let expected = expected_listing(keys, &query);
                assert_eq!(
                    whole_listing(&mut h, Operation::List, query.clone()),
                    expected
                );
                let expected = expected_listing(model.uploads.iter().cloned(), &query);
                assert_eq!(
                    whole_listing(&mut h, Operation::ListUploads, query),
                    expected
                );
            }
            Step::Wait(millis) => drop(h.wait(millis)),
            Step::Collect | Step::Commit => {
                // The collector gets its answer only once everything before it is committed.
                collected.extend(matches!(step, Step::Collect).then(|| h.garbage()));
                h.commit();
                durable = model.clone();
            }
            Step::RollBack | Step::Reload(_) => {
                h.index.roll_back();
                h.uncommitted.clear();
                model = durable.clone();
                if let Step::Reload(compacted_to) = step {
                    let replayed = h.replayed(compacted_to.index(h.log.len() + 1));
                    assert_eq!(replayed.table, h.index.table);
                    h.index = replayed;
                }
            }
        }
        let usage = h.index.usage();
        assert_eq!(usage.objects, model.objects.len() as u64);
        assert_eq!(
            usage.bytes,
            model.objects.values().map(|put| put.size).sum::<u64>()
        );
        for (key, put) in &model.objects {
            let found = h.call(key, Operation::Head(())).unwrap().record.unwrap();
            assert!(found.etag == put.etag && found.chunks().eq(&put.chunks));
            for chunk in &put.chunks {
                assert!(!collected.iter().any(|set| set.contains(chunk.position())));
            }
        }
    }

    // In the end, exactly the chunks of the objects remain.
    h.context.upload_expiry_ms = Some(0);
    h.wait(1);
    h.wait(RECEIPT_RETENTION_MS + 1);
    let garbage = h.settled_garbage();
    let chunks = model.objects.values().flat_map(|put| &put.chunks);
    let live: BTreeSet<_> = chunks.map(|chunk| chunk.offset).collect();
    let kept = (0..h.data_end).filter(|&offset| !garbage.contains(Position { epoch: 1, offset }));
    assert_eq!(kept.collect::<BTreeSet<_>>(), live);
    assert_eq!(h.index.usage().upload_bytes, 0);
    assert!(h.index.table.receipts.is_empty());
}

proptest! {
    #[test]
    fn the_index_matches_a_model_across_rollback_and_compaction(
        steps in prop::collection::vec(step(), 0..50),
    ) {
        run(steps);
    }
}

#[test]
fn a_retry_changes_nothing_even_after_later_writes() {
    let mut h = Harness::new(None);
    let (put_id, delete_id, mut put) = (h.id(), h.id(), h.store(1));
    put.condition.if_none_match = Some("*".into());
    let retry_put = |h: &mut Harness| {
        let response = h.call_as(&put_id, "k", Operation::Commit(put.clone()));
        assert_eq!(response.unwrap().time_ms, 1);
    };
    retry_put(&mut h);
    h.wait(5);
    retry_put(&mut h);
    h.call_as(&delete_id, "", delete("k")).unwrap();
    let newer = h.store(2);
    h.call("k", Operation::Commit(newer)).unwrap();
    h.commit();
    h.index = h.replayed(h.log.len());
    retry_put(&mut h);
    h.call_as(&delete_id, "", delete("k")).unwrap();
    assert_eq!(h.uncommitted, []);
}

#[test]
fn late_requests_of_a_committed_write_do_not_free_its_chunks() {
    let mut h = Harness::new(None);
    let (id, put) = (h.id(), h.store(2 * MIB));
    let (begin, chunks) = (Operation::Begin(put.clone()), put.chunks.clone());
    h.call_as(&id, "k", Operation::Commit(put.clone())).unwrap();
    h.call_as(&id, "k", begin).unwrap();
    assert!(
        h.call_as(&id, "k", Operation::Pin(Chunks { chunks }))
            .is_err()
    );
    h.call_as(&id, "k", Operation::Release(())).unwrap();
    let garbage = h.settled_garbage();
    assert!(
        !put.chunks
            .iter()
            .any(|chunk| garbage.contains(chunk.position()))
    );
}

#[test]
fn only_pinned_chunks_can_be_committed_below_the_horizon() {
    let mut h = Harness::new(None);
    let (id, pinned, unpinned) = (h.id(), h.store(2 * MIB), h.store(1));
    h.call_as(&id, "k", Operation::Begin(pinned.clone()))
        .unwrap();
    let chunks = pinned.chunks.clone();
    h.call_as(&id, "k", Operation::Pin(Chunks { chunks }))
        .unwrap();
    assert!(h.settled_garbage().contains(unpinned.chunks[0].position()));
    let late = h.call("k", Operation::Commit(unpinned));
    assert!(matches!(late, Err(StoreError::Unavailable(_))));
    h.call_as(&id, "k", Operation::Commit(pinned)).unwrap();
}

#[test]
fn the_size_limit_counts_parts_and_writes_in_progress() {
    let mut h = Harness::new(Some(10));
    let (upload, write, five) = (h.id(), h.id(), h.store(5));
    h.call_as(&upload, "k", Operation::CreateUpload(Bytes::new()))
        .unwrap();
    h.part("k", &upload, 1, 5).unwrap();
    h.call_as(&write, "k", Operation::Begin(five.clone()))
        .unwrap();
    let one = Operation::Commit(h.store(1));
    assert_eq!(h.call("j", one.clone()), Err(StoreError::BucketFull(10)));
    h.call_as(&write, "k", Operation::Commit(five)).unwrap();
    h.wait(1_001);
    h.call("j", one).unwrap();
    let expired = h.call_as(&upload, "k", complete(&[(1, 5)]));
    assert_eq!(expired, Err(StoreError::NoSuchUpload));
}

#[test]
fn the_size_limit_bounds_what_a_bucket_adds_to_the_index() {
    let metadata = Bytes::from(vec![b'm'; 8_000]);
    let empty_object = Operation::Commit(Put {
        metadata: metadata.clone(),
        ..Put::default()
    });
    for operation in [empty_object, Operation::CreateUpload(metadata)] {
        let mut h = Harness::new(Some(MIB));
        let key = |number: u32| format!("{number:01000}");
        let refusal = (0..1_000).find_map(|n| h.call(&key(n), operation.clone()).err());
        assert_eq!(refusal, Some(StoreError::BucketFull(MIB)));
        let used = h.index.usage().index_bytes;
        assert!((MIB - 10_000..MIB + 100).contains(&used), "{used}");

        h.call("", delete(&key(0))).unwrap();
        h.wait(1_001);
        let data = h.store(MIB);
        h.call("data may still fill the limit", Operation::Commit(data))
            .unwrap();
    }
}

#[test]
fn an_upload_expires_only_after_its_last_part() {
    let mut h = Harness::new(None);
    let (active, idle, write) = (h.id(), h.id(), h.id());
    for (id, key) in [(&active, "active"), (&idle, "idle")] {
        h.call_as(id, key, Operation::CreateUpload(Bytes::new()))
            .unwrap();
    }
    let mut expired = Vec::new();
    for number in 1..=4 {
        h.part("active", &active, number, 1).unwrap();
        expired.extend(h.wait(600));
    }
    assert_eq!(expired, ["idle"]);

    // A new leader knows as much, and a part that is on its way counts too.
    let slow = Put {
        upload_id: active.clone(),
        part_number: 5,
        ..h.store(2 * MIB)
    };
    h.call_as(&write, "active", Operation::Begin(slow.clone()))
        .unwrap();
    h.commit();
    h.index = h.replayed(h.log.len());
    assert!(h.wait(5_000).is_empty());
    h.call_as(&write, "active", Operation::Commit(slow))
        .unwrap();
    assert!(h.wait(1_000).is_empty());

    h.context.upload_expiry_ms = None;
    assert!(h.wait(1 << 40).is_empty());
    h.context.upload_expiry_ms = Some(1_000);
    assert_eq!(h.wait(0), ["active"]);
    assert_eq!(h.index.usage().upload_bytes, 0);
}

#[test]
fn completion_validates_its_parts_and_can_be_repeated() {
    let mut h = Harness::new(None);
    let id = h.id();
    h.call_as(&id, "k", Operation::CreateUpload("meta".into()))
        .unwrap();
    for number in [1, 2] {
        h.part("k", &id, number, 7).unwrap();
    }
    for (parts, error) in [
        ([(2, 7), (1, 7)], StoreError::InvalidPartOrder),
        ([(1, 7), (3, 7)], StoreError::InvalidPart(3)),
        ([(1, 8), (2, 7)], StoreError::InvalidPart(1)),
        ([(1, 7), (2, 7)], StoreError::PartTooSmall(1)),
    ] {
        assert_eq!(h.call_as(&id, "k", complete(&parts)), Err(error));
    }
    let first = h.call_as(&id, "k", complete(&[(2, 7)])).unwrap();
    assert_eq!(first.record.as_ref().unwrap().metadata, "meta");
    assert_eq!(h.call_as(&id, "k", complete(&[(2, 7)])), Ok(first));
    assert_eq!(h.index.usage().upload_bytes, 0);
}

#[test]
fn a_full_disk_refuses_puts_and_allows_deletes() {
    let mut h = Harness::new(None);
    let (first, second) = (h.store(1), h.store(0));
    h.call("k", Operation::Commit(first.clone())).unwrap();
    h.call("k", Operation::CreateUpload(Bytes::new())).unwrap();
    h.context.has_space = false;
    assert_eq!(
        h.call("j", Operation::Commit(second)),
        Err(StoreError::DiskFull)
    );
    assert_eq!(
        h.call("", Operation::DeleteBucket(())),
        Err(StoreError::BucketNotEmpty)
    );
    h.call("", delete("k")).unwrap();
    h.call("", Operation::DeleteBucket(())).unwrap();
    assert!(h.index.table.uploads.is_empty());
    assert!(h.settled_garbage().contains(first.chunks[0].position()));
}

#[test]
fn the_stored_format_is_stable() {
    let mut h = Harness::new(Some(9));
    let (upload, write) = (Bytes::from("U"), Bytes::from("W"));
    h.call_as(&upload, "k", Operation::CreateUpload("m".into()))
        .unwrap();
    let put = Put {
        upload_id: upload.clone(),
        part_number: 2,
        checksum: "c".into(),
        ..h.store(3)
    };
    h.call_as(&write, "k", Operation::Begin(put.clone()))
        .unwrap();
    h.call_as(&write, "k", Operation::Commit(put)).unwrap();
    h.call_as(&upload, "k", complete(&[(2, 3)])).unwrap();
    h.settled_garbage();
    h.commit();
    let expected: [(&[u8], Option<&[u8]>); 11] = [
        (b"bb\0", Some(b"\x08\x01\x10\x09")),
        (b"r\0\0\0\0\x01", Some(b"\x08\x01")),
        (b"ub\0l\0U", Some(b"\x10\x01\x2a\x01m")),
        (b"wb\0W", Some(b"\x08\x03\x10\x01")),
        (b"wb\0W", None),
        (
            b"pb\0U\0\0\0\x02",
            Some(b"\x08\x03\x10\x01\x1a\x02e3\x22\x01c\x32\x0d\x0a\x01W\x10\x03\x1a\x04\x10\x01\x18\x16\x20\x02"),
        ),
        (b"r\0W", Some(b"\x08\x01")),
        (b"pb\0U\0\0\0\x02", None),
        (b"ub\0l\0U", None),
        (
            b"ob\0k",
            Some(b"\x08\x03\x10\x01\x1a\x05whole\x2a\x01m\x32\x10\x0a\x01W\x10\x03\x1a\x04\x10\x01\x18\x16\x20\x02\x2a\x01c\x3a\x01U"),
        ),
        (b"h\0\0\0\0\0", Some(b"\x08\x01\x10\x17")),
    ];
    let written = h
        .log
        .iter()
        .map(|(key, value)| (&key[..], value.as_deref()));
    assert_eq!(written.collect::<Vec<_>>(), expected);
}

#[test]
fn an_unreadable_record_fails_the_replay() {
    let mut index = Index::default();
    assert!(index.replay(b"?b\0", None).is_err());
    assert!(index.replay(b"ob\0k", Some(b"\x0a")).is_err());
}
