//! Batches read as a stream against the same batches held in memory: the same records of whole ones, the same sort
//! of error of damaged ones, under every codec.

// Helpers of tests say what they expect by panicking, as tests do.
use bytes::Bytes;
use logd_proto::record_batch::{
    BatchBuilder, Compression, CompressionError, HEADER_BYTES, Part, Passed, Portions, Record,
    RecordStream, Records, RecordsError, Sieve, compress, retain, sift,
};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;

/// All of these batches fit.
const ROOM: usize = 16 << 20;

type Seen = (i64, i64, Option<Vec<u8>>, Option<Vec<u8>>, usize);

/// How an error is told to a client, and which one it is.
fn class(error: &RecordsError) -> String {
    let sort = match error {
        RecordsError::Batch(_) => "batch",
        RecordsError::Compression(CompressionError::TooLarge { .. }) => "too large",
        RecordsError::Compression(CompressionError::Malformed { .. }) => "damaged",
        RecordsError::Malformed { .. } => "malformed",
        RecordsError::Trailing { .. } => "trailing",
        _ => "refused",
    };
    format!("{sort} {:?}", error.code())
}

fn held(batch: &Bytes, room: usize) -> Result<Vec<Seen>, String> {
    let records = Records::open(batch, room).map_err(|e| class(&e))?;
    let seen = |r: Record<'_>| {
        let own = |bytes: Option<&[u8]>| bytes.map(<[u8]>::to_vec);
        (
            r.offset,
            r.timestamp,
            own(r.key),
            own(r.value),
            r.headers.len(),
        )
    };
    records
        .iter()
        .map(|r| r.map(seen).map_err(|e| class(&e)))
        .collect()
}

fn streamed(batch: &Bytes, room: usize) -> Result<Vec<Seen>, String> {
    let wanted = |bytes| bytes <= room;
    let mut stream = RecordStream::open(batch, &wanted).map_err(|e| class(&e))?;
    let mut all = Vec::new();
    loop {
        let (mut key, mut value) = (Vec::new(), Vec::new());
        let passed = stream.next(|part, piece| match part {
            Part::Key => key.extend_from_slice(piece),
            Part::Value => value.extend_from_slice(piece),
        });
        let Some(r) = passed else {
            assert!(stream.next(|_, _| {}).is_none(), "the end is the end");
            return Ok(all);
        };
        let r = r.map_err(|e| class(&e))?;
        let (key, value) = (r.has_key.then_some(key), r.has_value.then_some(value));
        all.push((r.offset, r.timestamp, key, value, r.headers));
    }
}

fn batches() -> impl Strategy<Value = Vec<Bytes>> {
    // Some are longer than a piece of the stream.
    let long = (any::<u8>(), 0usize..90_000).prop_map(|(byte, length)| vec![byte; length]);
    let bytes = || prop::option::of(prop_oneof![8 => vec(any::<u8>(), 0..300), 1 => long.clone()]);
    let header = (any::<bool>(), vec(any::<u8>(), 0..9));
    let record = (0i64..1 << 42, bytes(), bytes(), vec(header, 0..3));
    vec(record, 1..60).prop_map(|records| {
        let build = |codec| {
            let mut batch = BatchBuilder::new().compression(codec).base_offset(1_000);
            for (timestamp, key, value, headers) in &records {
                let headers = headers
                    .iter()
                    .map(|(some, v)| ("name", some.then_some(&v[..])));
                let headers: Vec<_> = headers.collect();
                batch
                    .push(*timestamp, key.as_deref(), value.as_deref(), &headers)
                    .unwrap();
            }
            batch.build().unwrap()
        };
        Compression::ALL.map(build).to_vec()
    })
}

/// Bytes that are changed, and where a batch is cut short.
type Damage = (Vec<(Index, u8)>, Option<Index>, i32);

fn damage() -> impl Strategy<Value = Damage> {
    let changes = vec((any::<Index>(), any::<u8>()), 0..4);
    (
        changes,
        prop::option::weighted(0.3, any::<Index>()),
        prop_oneof![8 => Just(0), 1 => -2i32..3],
    )
}

/// A batch with the same header and other bytes for its records.
fn with_body(batch: &Bytes, codec: Compression, body: &[u8]) -> Bytes {
    let mut head = batch[..HEADER_BYTES].to_vec();
    let length = i32::try_from(HEADER_BYTES - 12 + body.len()).unwrap();
    head[8..12].copy_from_slice(&length.to_be_bytes());
    head[22] = codec.id();
    [&head, body].concat().into()
}

/// The header stays in order: it says what there is, and perhaps a few records more or less.
fn damaged(batch: &Bytes, (changes, cut, more): &Damage) -> Bytes {
    let mut body = batch[HEADER_BYTES..].to_vec();
    for (at, byte) in changes {
        let at = at.index(body.len());
        body[at] = *byte;
    }
    if let Some(cut) = cut {
        body.truncate(cut.index(body.len()));
    }
    let codec = Compression::from_id(batch[22] & 7).unwrap();
    let mut batch = with_body(batch, codec, &body).to_vec();
    let count = i32::from_be_bytes(batch[57..61].try_into().unwrap()) + more;
    batch[57..61].copy_from_slice(&count.max(0).to_be_bytes());
    batch.into()
}

/// Keeps records by their offset, and says what keys went by.
struct Every {
    nth: i64,
    key: Vec<u8>,
    keys: Vec<(i64, Vec<u8>)>,
}

impl Sieve for Every {
    fn key(&mut self, piece: &[u8]) {
        self.key.extend_from_slice(piece);
    }

    fn keeps(&mut self, record: &Passed) -> bool {
        let key = std::mem::take(&mut self.key);
        self.keys.push((record.offset, key));
        record.offset % self.nth == 0
    }
}

/// Not compressed, of records that repeat themselves.
fn plain() -> Bytes {
    let mut batch = BatchBuilder::new();
    for n in 0..40 {
        batch.push(n, Some(b"key"), Some(b"value"), &[]).unwrap();
    }
    batch.build().unwrap()
}

fn raw_snappy(bytes: &[u8]) -> Vec<u8> {
    snap::raw::Encoder::new().compress_vec(bytes).unwrap()
}

/// Java's clients miss whatever is missing, be it a mark behind the last record.
#[test]
fn a_batch_that_is_cut_short_anywhere_is_refused() {
    let plain = plain();
    let records = &plain[HEADER_BYTES..];
    let bodies = Compression::ALL.map(|codec| (codec, compress(codec, records).unwrap()));
    let raw = (Compression::Snappy, raw_snappy(records));
    for (codec, body) in bodies.into_iter().chain([raw]) {
        let whole = with_body(&plain, codec, &body);
        assert_eq!(streamed(&whole, ROOM), held(&plain, ROOM), "{codec:?}");
        for cut in 0..body.len() {
            let batch = with_body(&plain, codec, &body[..cut]);
            assert!(streamed(&batch, ROOM).is_err(), "{codec:?} at {cut}");
            assert!(held(&batch, ROOM).is_err(), "{codec:?} at {cut}");
        }
    }
}

/// As Kafka and its Java clients read them.
#[test]
fn several_frames_are_one_batch_but_for_lz4() {
    let plain = plain();
    let (first, second) = plain[HEADER_BYTES..].split_at(100);
    for codec in [
        Compression::Gzip,
        Compression::Snappy,
        Compression::Lz4,
        Compression::Zstd,
    ] {
        let frames = [first, second].map(|part| compress(codec, part).unwrap());
        let batch = with_body(&plain, codec, &frames.concat());
        let expected = match codec {
            Compression::Lz4 => Err("malformed InvalidRecord".to_owned()),
            _ => held(&plain, ROOM),
        };
        assert_eq!(streamed(&batch, ROOM), expected, "{codec:?}");
        assert_eq!(held(&batch, ROOM), expected, "{codec:?}");
    }
    let blocks = [first, second].map(raw_snappy).concat();
    assert!(streamed(&with_body(&plain, Compression::Snappy, &blocks), ROOM).is_err());
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(96) })]

    #[test]
    fn a_stream_finds_what_memory_finds(batches in batches(), damage in damage(), room in 0..400_000usize) {
        for batch in batches {
            let whole = held(&batch, ROOM);
            prop_assert!(whole.is_ok());
            prop_assert_eq!(streamed(&batch, ROOM), whole);
            prop_assert_eq!(streamed(&batch, room), held(&batch, room));
            let codec = batch[22] & 7;
            let batch = damaged(&batch, &damage);
            prop_assert_eq!(streamed(&batch, ROOM), held(&batch, ROOM), "codec {}", codec);
        }
    }

    #[test]
    fn portions_together_are_the_whole(batches in batches(), from in 990i64..1_070, room in 1usize..200_000) {
        for batch in batches {
            let mut expected = held(&batch, ROOM).unwrap();
            expected.retain(|record| record.0 >= from);
            let mut found = Vec::new();
            for portion in Portions::open(&batch, from, room, &|_| true).unwrap() {
                match portion {
                    Ok(portion) => {
                        prop_assert!(portion.bytes() <= room + 5);
                        let offsets = portion.iter().map(|r| r.unwrap().offset);
                        found.extend(offsets);
                    }
                    Err(error) => {
                        prop_assert_eq!(class(&error), "too large MessageTooLarge");
                        let next = &expected[found.len()];
                        let bytes = next.2.as_ref().map_or(0, Vec::len) + next.3.as_ref().map_or(0, Vec::len);
                        prop_assert!(bytes + 100 > room);
                        expected.truncate(found.len());
                    }
                }
            }
            let expected: Vec<i64> = expected.iter().map(|record| record.0).collect();
            prop_assert_eq!(found, expected);
        }
    }

    #[test]
    fn what_a_sieve_keeps_is_what_memory_keeps(batches in batches(), nth in 1i64..5, horizon in 0i64..1 << 42) {
        for batch in batches {
            let mut keep = |r: &Record<'_>| r.offset % nth == 0;
            let expected = retain(&batch, ROOM, horizon, &mut keep).unwrap();
            let mut sieve = Every { nth, key: Vec::new(), keys: Vec::new() };
            let found = sift(&batch, horizon, &mut sieve, &|_| true).unwrap();
            let counts = |r: &logd_proto::record_batch::Retained| (r.kept, r.removed, r.max_timestamp);
            prop_assert_eq!(counts(&found), counts(&expected));
            prop_assert_eq!(held(&found.batch, ROOM), held(&expected.batch, ROOM));
            let header = |batch: &Bytes| {
                let mut header = batch[..HEADER_BYTES].to_vec();
                // Length and checksum are those of other bytes, if the codec was set up otherwise.
                header[8..12].fill(0);
                header[17..21].fill(0);
                header
            };
            prop_assert_eq!(header(&found.batch), header(&expected.batch));
            for (key, record) in sieve.keys.iter().zip(held(&batch, ROOM).unwrap()) {
                prop_assert_eq!((key.0, &key.1), (record.0, &record.2.unwrap_or_default()));
            }
        }
    }
}
