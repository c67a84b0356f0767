//! Small records and schemas that would take unbounded stack, memory or time. Test threads have the 2 MiB of stack that
//! the console's threads have.

use logd_schemas::Format;
use logd_schemas::limits::{DEPTH_MAX, JSON_BYTES_MAX, PROTOBUF_VALUES_MAX};

use crate::support::{Codec, assert_fails, avro, field, protobuf, rejection, schema, varint};

const TOO_DEEP: &str = "nested more than 64 levels";
const TOO_LARGE: &str = "larger than 16 MiB";

fn peak_bytes(work: impl FnOnce()) -> usize {
    allocation_counter::measure(work).bytes_max as usize
}

#[test]
fn a_recursive_avro_record_ends_at_the_depth_limit() {
    let list = avro(
        r#"{"type":"record","name":"Node","fields":[{"name":"next","type":["null","Node"]}]}"#,
    );
    let data = |depth: usize| [vec![2; depth - 1], vec![0]].concat();
    let deepest = list.decode(&data(DEPTH_MAX)).unwrap();
    assert_eq!(list.encode(&deepest), Ok(data(DEPTH_MAX)));
    assert_fails(list.decode(&data(DEPTH_MAX + 1)), TOO_DEEP);
    assert_fails(list.decode(&data(1_000_000)), TOO_DEEP);
    assert_fails(list.encode(&format!(r#"{{"next":{deepest}}}"#)), TOO_DEEP);
    let endless_default =
        r#"{"type":"record","name":"N","fields":[{"name":"n","type":["N","null"],"default":{}}]}"#;
    assert_fails(avro(endless_default).encode("{}"), TOO_DEEP);
}

#[test]
fn a_declared_length_allocates_nothing() {
    let huge = varint(1 << 40);
    let proto_field = [b"\0\x0a", &huge[..]].concat();
    for (codec, data) in [
        (avro(r#""string""#), &huge),
        (avro(r#"["bytes"]"#), &[&[0], &huge[..]].concat()),
        (
            avro(r#"{"type":"array","items":"long"}"#),
            &varint(30_000_000),
        ),
        (
            avro(r#"{"type":"map","values":"null"}"#),
            &varint(30_000_000),
        ),
        (
            avro(r#"{"type":"fixed","name":"F","size":1099511627776}"#),
            &huge,
        ),
        (protobuf("message M { bytes b = 1; }"), &proto_field),
    ] {
        let peak = peak_bytes(|| assert!(codec.decode(data).is_err()));
        assert!(peak < 16 << 10, "{peak}");
    }
}

#[test]
fn avro_items_without_bytes_end_at_the_size_limit() {
    let name = "n".repeat(1_000);
    let empty =
        format!(r#"{{"type":"record","name":"R","fields":[{{"name":"{name}","type":"null"}}]}}"#);
    let array = avro(&format!(r#"{{"type":"array","items":{empty}}}"#));
    let data = [varint(2 * 10_000_000), vec![0]].concat();
    let peak = peak_bytes(|| assert_fails(array.decode(&data), TOO_LARGE));
    assert!(peak < 4 * JSON_BYTES_MAX, "{peak}");
}

#[test]
fn a_decimal_has_a_bounded_size() {
    let decimal =
        avro(r#"{"type":"bytes","logicalType":"decimal","precision":9,"scale":2000000000}"#);
    assert_eq!(decimal.decode(b"\x05").unwrap(), r#""5E-2000000000""#);
    assert_fails(decimal.decode(&[1; 1_000]), "more than 500 bytes");
}

#[test]
fn avro_schemas_that_expand_without_bound_are_refused() {
    let record = |n: usize, fields: &str| {
        format!(r#"{{"type":"record","name":"R{n}","fields":[{fields}]}}"#)
    };
    let twice = |n| {
        record(
            n,
            &format!(
                r#"{{"name":"a","type":"R{0}"}},{{"name":"b","type":"R{0}"}}"#,
                n + 1
            ),
        )
    };
    let optional = |n| {
        record(
            n,
            &format!(r#"{{"name":"a","type":["null","R{}"]}}"#, n + 1),
        )
    };
    let chain = |link: &dyn Fn(usize) -> String, length| {
        let records = (0..length).map(link).chain([record(length, "")]);
        format!("[{}]", Vec::from_iter(records).join(","))
    };
    for (text, expected) in [
        (chain(&twice, 60), "too many other records"),
        (chain(&optional, 5_000), TOO_DEEP),
        (
            record(0, r#"{"name":"a","type":"R0"}"#),
            "always contains itself",
        ),
        ("[".repeat(100_000), "recursion limit"),
        (r#"["int",["long"]]"#.to_owned(), "contains another union"),
    ] {
        let reason = rejection(&schema(Format::Avro, &text, &[]));
        assert!(reason.contains(expected), "{reason}");
    }
}

fn nested(levels: usize, innermost: Vec<u8>, wrap: impl Fn(&[u8]) -> Vec<u8>) -> Vec<u8> {
    (0..levels).fold(innermost, |inner, _| wrap(&inner))
}

/// With the index of the first message.
fn decode(codec: &Codec, message: &[u8]) -> Result<String, String> {
    codec.decode(&[&[0], message].concat())
}

#[test]
fn a_recursive_protobuf_message_ends_at_the_depth_limit() {
    let list = protobuf(
        "import 'google/protobuf/any.proto'; message Node { Node next = 1; google.protobuf.Any any = 2; }",
    );
    let data = |depth| nested(depth - 1, Vec::new(), |inner| field(1, inner));
    let deepest = decode(&list, &data(DEPTH_MAX)).unwrap();
    assert_eq!(list.encode(&deepest).unwrap()[1..], data(DEPTH_MAX));
    assert_fails(decode(&list, &data(DEPTH_MAX + 1)), TOO_DEEP);
    let unknown_groups = [3 << 3 | 3; 50_000];
    assert_fails(decode(&list, &unknown_groups), TOO_DEEP);

    // The library's own limit of 100 levels starts again in each `Any`.
    let any = |inner: &[u8]| {
        field(
            2,
            &[field(1, b"type.googleapis.com/Node"), field(2, inner)].concat(),
        )
    };
    assert_fails(decode(&list, &nested(2_000, Vec::new(), any)), TOO_DEEP);
    assert_fails(
        decode(&list, &nested(DEPTH_MAX - 2, data(100), any)),
        TOO_DEEP,
    );
}

#[test]
fn protobuf_values_are_counted_before_they_are_built() {
    let codec = protobuf("message M { repeated M children = 1; repeated int32 packed = 2; }");
    let too_many = PROTOBUF_VALUES_MAX + 1;
    for data in [field(1, b"").repeat(too_many), field(2, &vec![1; too_many])] {
        let peak = peak_bytes(|| assert_fails(decode(&codec, &data), "more than 100000 values"));
        assert!(peak < 1 << 20, "{peak}");
    }
    let wide = protobuf(&format!(
        "message M {{ repeated M m = 1; int32 {} = 2; }}",
        "n".repeat(1_000)
    ));
    assert_fails(decode(&wide, &field(1, b"").repeat(20_000)), TOO_LARGE);
}

#[test]
fn hostile_protobuf_schemas_are_refused() {
    let option = format!(
        "import 'google/protobuf/descriptor.proto'; message N {{ N n = 1; }} \
         extend google.protobuf.FileOptions {{ N n = 5000; }} option (n) = {{ {} {} }};",
        "n < /* > */ ".repeat(20_000),
        ">".repeat(20_000),
    );
    let entry = "message M { repeated E e = 1; message E { option map_entry = true; } }";
    for (text, expected) in [(&*option, TOO_DEEP), (entry, "map")] {
        let reason = rejection(&schema(
            Format::Protobuf,
            &format!("syntax = 'proto3'; {text}"),
            &[],
        ));
        assert!(reason.contains(expected), "{reason}");
    }
    let long_comment = protobuf(&format!("// {}\nmessage M {{}}", "é{".repeat(100_000)));
    assert_eq!(long_comment.round_trip("{}"), "{}");
}

#[test]
fn json_ends_at_the_depth_limit() {
    let anything = Codec::new(
        &schema(
            Format::JsonSchema,
            r##"{"items":{"anyOf":[{"allOf":[{"$ref":"#"}]}]}}"##,
            &[],
        ),
        None,
    );
    let arrays = |depth| "[".repeat(depth) + &"]".repeat(depth);
    assert_eq!(anything.round_trip(&arrays(DEPTH_MAX)), arrays(DEPTH_MAX));
    assert_fails(anything.decode(arrays(DEPTH_MAX + 1).as_bytes()), TOO_DEEP);
    assert_fails(anything.encode(&arrays(100_000)), TOO_DEEP);
}
