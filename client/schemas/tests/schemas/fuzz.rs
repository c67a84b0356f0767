//! Damaged records and schemas. Nothing panics, and what is decoded is JSON within the limits that can be encoded again.

use std::sync::LazyLock;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use logd_schemas::limits::JSON_BYTES_MAX;
use logd_schemas::{Decoder, Encoder, Format, ParsedSchema};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use serde::de::IgnoredAny;

use crate::identity;
use crate::support::{Codec, PREFIX, parsed, schema, varint};

const AVRO: &str = r#"{"type":"record","name":"Tree","fields":[
    {"name":"id","type":"long","default":0},
    {"name":"at","type":{"type":"long","logicalType":"timestamp-micros"}},
    {"name":"value","type":["null","string","double",{"type":"enum","name":"E","symbols":["A"]},"Tree"]},
    {"name":"sum","type":{"type":"record","name":"io.debezium.data.VariableScaleDecimal",
        "fields":[{"name":"scale","type":"int"},{"name":"value","type":"bytes"}]}},
    {"name":"children","type":{"type":"map","values":{"type":"array","items":"Tree"}}}]}"#;

const AVRO_JSON: &str = r#"{"at":1,"value":{"string":"ö"},"sum":"1.5",
    "children":{"a":[{"at":2,"value":2.5,"sum":0,"children":{}},{"at":3,"value":"A","sum":1,"children":{}}]}}"#;

const PROTOBUF: &str = "syntax = 'proto3'; import 'confluent/type/decimal.proto';
    import 'google/protobuf/any.proto'; import 'google/protobuf/timestamp.proto';
    message Tree {
      repeated sint64 ids = 1; map<int32, Tree> children = 2; google.protobuf.Timestamp at = 3;
      oneof value { string text = 4; confluent.type.Decimal sum = 5; } google.protobuf.Any any = 6;
    }";

const PROTOBUF_JSON: &str = r#"{"ids":[1,-2],"children":{"1":{"text":"ö"},"2":{"sum":"1.5"}},
    "at":"2026-01-01T00:00:00Z","any":{"@type":"type.googleapis.com/Tree","ids":[3]}}"#;

struct Sample {
    format: Format,
    text: &'static str,
    json: &'static str,
    codec: Codec,
    data: Vec<u8>,
}

static SAMPLES: LazyLock<[Sample; 3]> = LazyLock::new(|| {
    let samples = [
        (Format::Avro, AVRO, AVRO_JSON),
        (Format::Protobuf, PROTOBUF, PROTOBUF_JSON),
        (Format::JsonSchema, r#"{"minItems":0}"#, AVRO_JSON),
    ];
    samples.map(|(format, text, json)| {
        let codec = Codec::new(&schema(format, text, &[]), None);
        let data = codec.encode(json).unwrap();
        Sample {
            format,
            text,
            json,
            codec,
            data,
        }
    })
});

/// Each replaces a few bytes at some position.
type Edits = Vec<(Index, usize, Vec<u8>)>;

fn edits() -> impl Strategy<Value = Edits> {
    let replacement = prop_oneof![
        vec(any::<u8>(), 0..3),
        vec(select(&b"019-e\"{}[],\\"[..]), 0..3),
        (0..64_u32).prop_map(|bits| varint(1 << bits)),
        (0..64_u32).prop_map(|bits| varint(u64::MAX >> bits)),
        (0..16_u8, 0..300_usize).prop_map(|(byte, times)| vec![byte; times]),
    ];
    vec((any::<Index>(), 0..3_usize, replacement), 1..4)
}

fn damaged(bytes: &[u8], edits: &Edits) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    for (position, removed, inserted) in edits {
        let start = position.index(bytes.len() + 1);
        let end = bytes.len().min(start + removed);
        bytes.splice(start..end, inserted.iter().copied());
    }
    bytes
}

fn is_one_line(text: &str) -> bool {
    !text.contains(|c| c < ' ')
}

const REGISTERED: [(Format, &str); 4] = [
    (Format::Avro, identity::AVRO),
    (Format::JsonSchema, identity::JSON_SCHEMA),
    (Format::Protobuf, identity::PROTO3),
    (Format::Protobuf, identity::PROTO2),
];

/// Replaces a word with another of the same text, which often leaves a schema valid.
fn reworded(text: &str, [target, source]: [Index; 2]) -> String {
    let runs = text
        .as_bytes()
        .chunk_by(|left, right| left.is_ascii_alphanumeric() == right.is_ascii_alphanumeric());
    let mut runs = Vec::from_iter(runs);
    let words =
        Vec::from_iter((0..runs.len()).filter(|index| runs[*index][0].is_ascii_alphanumeric()));
    runs[*target.get(&words)] = runs[*source.get(&words)];
    String::from_utf8(runs.concat()).unwrap()
}

/// A damaged schema is refused, or else it has a stable identity and can be compared.
fn register(format: Format, text: &str, original: &ParsedSchema) {
    let (schema, mut outcome) = (schema(format, text, &[]), None);
    let allocated = allocation_counter::measure(|| {
        outcome =
            Some(ParsedSchema::parse(&schema).map(|damaged| original.incompatibilities(&damaged)));
    });
    assert!(allocated.bytes_max < 8 << 20, "{allocated:?}");
    let reasons = match outcome.unwrap() {
        Ok(reasons) => [reasons, parsed(&schema).incompatibilities(original)].concat(),
        Err(error) => vec![error.to_string()],
    };
    assert!(
        reasons.iter().all(|reason| is_one_line(reason)),
        "{reasons:?}"
    );
}

proptest! {
    #[test]
    fn damaged_registrations((format, text) in select(&REGISTERED[..]), edits in edits(), words: [Index; 2], bit in 0..8) {
        let original = ParsedSchema::parse(&schema(format, text, &[])).unwrap();
        register(format, &String::from_utf8_lossy(&damaged(text.as_bytes(), &edits)), &original);
        register(format, &reworded(text, words), &original);
        if let Some(serialized) = original.serialized() {
            let mut bytes = STANDARD.decode(serialized).unwrap();
            register(format, &STANDARD.encode(damaged(&bytes, &edits)), &original);
            *words[0].get_mut(&mut bytes) ^= 1_u8 << bit;
            register(format, &STANDARD.encode(bytes), &original);
        }
    }

    #[test]
    fn damaged_records(all_edits in vec(edits(), 20)) {
        for (sample, edits) in all_edits.iter().flat_map(|edits| SAMPLES.iter().map(move |sample| (sample, edits))) {
            let (data, mut decoded) = (damaged(&sample.data, edits), Ok(String::new()));
            let allocated = allocation_counter::measure(|| decoded = sample.codec.decode(&data));
            prop_assert!(allocated.bytes_max < 1 << 20, "{allocated:?}");
            match decoded {
                Ok(json) => {
                    prop_assert!(is_one_line(&json) && json.len() <= JSON_BYTES_MAX);
                    prop_assert!(serde_json::from_str::<IgnoredAny>(&json).is_ok(), "{json}");
                    if sample.format == Format::Avro {
                        prop_assert_eq!(sample.codec.round_trip(&json), json);
                    }
                }
                Err(reason) => prop_assert!(is_one_line(&reason), "{reason:?}"),
            }
        }
    }

    #[test]
    fn damaged_json(edits in edits()) {
        for sample in &*SAMPLES {
            let json = damaged(sample.json.as_bytes(), &edits);
            match sample.codec.encode(&String::from_utf8_lossy(&json)) {
                Ok(data) => prop_assert!(sample.codec.decode(&data).is_ok(), "{data:?}"),
                Err(reason) => prop_assert!(is_one_line(&reason), "{reason:?}"),
            }
        }
    }

    #[test]
    fn damaged_schemas(edits in edits()) {
        for sample in &SAMPLES[..2] {
            let text = damaged(sample.text.as_bytes(), &edits);
            let schema = schema(sample.format, &String::from_utf8_lossy(&text), &[]);
            let outcome = Decoder::new(&schema, None).map_err(|error| error.to_string()).and_then(|decoder| {
                decoder.decode(&[PREFIX, &sample.data].concat())?;
                Encoder::new(&schema, None).unwrap().encode(sample.json.as_bytes())
            });
            prop_assert!(outcome.as_ref().err().is_none_or(|reason| is_one_line(reason)), "{outcome:?}");
        }
    }
}
