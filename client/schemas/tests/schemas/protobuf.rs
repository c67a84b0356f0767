//! Protobuf messages as JSON.

use logd_schemas::{Decoder, Encoder, Format, Schema};

use crate::support::{Codec, assert_fails, protobuf, rejection, schema};

const NESTED: &str = "syntax = 'proto3'; package shop;
    message First { int32 first = 1; }
    message Second { map<string, int32> counts = 1; message Inner { int32 inner = 1; } }";

#[test]
fn message_indexes_select_the_message() {
    let nested = schema(Format::Protobuf, NESTED, &[]);
    for (message, json, data) in [
        (None, r#"{"first":1}"#, &b"\0\x08\x01"[..]),
        (Some("Second"), r#"{"counts":{}}"#, b"\x02\x02"),
        (
            Some("shop.Second.Inner"),
            r#"{"inner":1}"#,
            b"\x04\x02\0\x08\x01",
        ),
    ] {
        let codec = Codec::new(&nested, message);
        assert_eq!(codec.encode(json).as_deref(), Ok(data));
        assert_eq!(codec.decode(data).as_deref(), Ok(json));
    }
    let codec = Codec::new(&nested, None);
    assert_fails(codec.decode(b"\x02\x04"), "no message with the indexes [2]");
    for malformed in [&b""[..], b"\x01", b"\x04\0", b"\xfe\xff\xff\xff\x0f"] {
        assert_fails(codec.decode(malformed), "indexes are malformed");
    }
    let error = Encoder::new(&nested, Some("Third")).err().unwrap();
    assert!(
        error
            .to_string()
            .contains("choose from shop.First, shop.Second"),
        "{error}"
    );
}

#[test]
fn numbers_are_not_rounded() {
    let codec = protobuf(
        "message M { int64 signed_id = 1; uint64 u = 2; double d = 3; map<string, sint64> m = 4; }",
    );
    let json = r#"{"signedId":-9007199254740993,"u":18446744073709551615,"d":0.30000000000000004,"m":{"c":3,"a":"1","b":2}}"#;
    let expected = r#"{"signed_id":"-9007199254740993","u":"18446744073709551615","d":0.30000000000000004,"m":{"a":"1","b":"2","c":"3"}}"#;
    assert_eq!(codec.round_trip(json), expected);
    assert_eq!(codec.round_trip(expected), expected);
    assert_eq!(codec.encode(r#"{"u":7.0}"#).unwrap(), b"\0\x10\x07");
    for wrong in [
        r#"{"u":18446744073709551616}"#,
        r#"{"u":9007199254740993.0}"#,
        r#"{"unknown":1}"#,
    ] {
        assert_fails(codec.encode(wrong), "does not fit schema 7");
    }
}

#[test]
fn what_registries_have_built_in_needs_no_reference() {
    let codec = protobuf(
        r#"import "confluent/meta.proto"; import "confluent/type/decimal.proto";
        import "google/protobuf/timestamp.proto"; import "google/type/date.proto";
        message Row {
          repeated confluent.type.Decimal prices = 1 [(confluent.field_meta) = {params: [{key: "scale", value: "2"}]}];
          google.protobuf.Timestamp at = 2;
          google.type.Date day = 3;
          repeated TagsEntry tags = 4;
          message TagsEntry { option map_entry = true; string key = 1; string value = 2; }
        }"#,
    );
    let json = r#"{"prices":["-12.50","0"],"at":"2026-01-02T03:04:05Z","day":{"year":2026,"month":1,"day":2},"tags":{"a":"b"}}"#;
    assert_eq!(codec.round_trip(json), json);
    assert_eq!(
        codec.encode(r#"{"prices":[1.27]}"#).unwrap(),
        b"\0\x0a\x07\x0a\x01\x7f\x10\x03\x18\x02"
    );
}

#[test]
fn only_a_file_imports_files() {
    let directory = tempfile::tempdir().unwrap();
    let shop = directory.path().join("shop");
    let money = "syntax = 'proto3'; message Money { int32 cents = 1; }";
    let order = |import: &str| {
        format!("syntax = 'proto3'; import '{import}'; message Order {{ Money sum = 1; }}")
    };
    std::fs::create_dir(&shop).unwrap();
    std::fs::write(shop.join("money.proto"), money).unwrap();
    std::fs::write(shop.join("order.proto"), order("shop/money.proto")).unwrap();
    let json = r#"{"sum":{"cents":5}}"#;

    let file = Schema::read(&shop.join("order.proto")).unwrap();
    let bare = Encoder::new(&file, None).unwrap().encode(json.as_bytes());
    assert_eq!(bare.as_deref(), Ok(&b"\x0a\x02\x08\x05"[..]));
    let decoded = Decoder::new(&file, None).unwrap().decode(&bare.unwrap());
    assert_eq!(decoded.unwrap().json, json.as_bytes());

    let registered = schema(
        Format::Protobuf,
        &order("money.proto"),
        &[("money.proto", money)],
    );
    assert_eq!(Codec::new(&registered, None).round_trip(json), json);
    // Tests run in the crate's directory, so this file would be found, and fail to parse.
    let reason = rejection(&schema(Format::Protobuf, &order("Cargo.toml"), &[]));
    assert!(reason.contains("import 'Cargo.toml' not found"), "{reason}");
}

#[test]
fn an_error_has_its_position() {
    let unknown_type = schema(
        Format::Protobuf,
        "syntax = 'proto3';\nmessage M { N n = 1; }",
        &[],
    );
    assert!(rejection(&unknown_type).contains("(schema):2:13: "));
    let reason = rejection(&schema(
        Format::Protobuf,
        "syntax = 'proto3';\nmessage {",
        &[],
    ));
    assert!(
        reason.starts_with("cannot use schema 7: (schema):2:9: "),
        "{reason}"
    );
}

#[test]
fn message_indexes_count_only_declared_map_entries() {
    let declared = "repeated TagsEntry tags = 1;
        message TagsEntry { option map_entry = true; string key = 1; string value = 2; }";
    for package in ["", "package shop.eu;"] {
        for (tags, first) in [("map<string, string> tags = 1;", 0), (declared, 1)] {
            let text = format!(
                "syntax = 'proto3'; {package}
                message Outer {{ {tags} message A {{ int32 a = 1; }} message B {{ int32 b = 1; }} }}"
            );
            let outer = schema(Format::Protobuf, &text, &[]);
            for (message, json, index) in [
                ("Outer.A", r#"{"a":1}"#, first),
                ("Outer.B", r#"{"b":1}"#, first + 1),
            ] {
                let (codec, data) = (Codec::new(&outer, Some(message)), [4, 0, 2 * index, 8, 1]);
                assert_eq!(codec.encode(json).unwrap(), data);
                assert_eq!(codec.decode(&data).unwrap(), json);
            }
        }
    }
}

#[test]
fn wrong_input_is_refused_with_its_field() {
    let text = "syntax = 'proto2'; message M { required uint64 id = 1; repeated M parts = 2; }";
    let codec = Codec::new(&schema(Format::Protobuf, text, &[]), None);
    assert_eq!(codec.encode(r#"{"id":0}"#).unwrap(), b"\0\x08\0");
    for incomplete in ["{}", r#"{"id":1,"parts":[{}]}"#] {
        assert_fails(codec.encode(incomplete), "required field M.id is missing");
    }
    assert_fails(
        codec.encode(r#"{"id":1,"parts":[{"id":-1}]}"#),
        "at .parts.id: expected an unsigned 64-bit integer, found -1",
    );
}

#[test]
fn googles_common_types_are_built_in() {
    for (file, name, json) in [
        ("calendar_period", "CalendarPeriod", r#""YEAR""#),
        ("color", "Color", r#"{"alpha":0.5}"#),
        ("datetime", "DateTime", r#"{"time_zone":{"id":"UTC"}}"#),
        ("dayofweek", "DayOfWeek", r#""SUNDAY""#),
        ("expr", "Expr", r#"{"location":"a"}"#),
        ("fraction", "Fraction", r#"{"denominator":3}"#),
        (
            "interval",
            "Interval",
            r#"{"end_time":"2026-01-02T03:04:05Z"}"#,
        ),
        ("localized_text", "LocalizedText", r#"{"text":"a"}"#),
        ("month", "Month", r#""DECEMBER""#),
        ("phone_number", "PhoneNumber", r#"{"e164_number":"+1"}"#),
        ("postal_address", "PostalAddress", r#"{"recipients":["a"]}"#),
        ("quaternion", "Quaternion", r#"{"w":1}"#),
    ] {
        let codec = protobuf(&format!(
            "import 'google/type/{file}.proto'; message M {{ google.type.{name} f = 1; }}"
        ));
        let encoded = codec.encode(&format!(r#"{{"f":{json}}}"#));
        assert!(encoded.is_ok(), "{file}: {encoded:?}");
    }
}

#[test]
fn options_need_no_definition() {
    let codec = protobuf(
        r#"option (file) = 1; option newer_than_the_library = true;
        message Value {
          option (confluent.message_meta) = { doc: "a row" };
          int32 quantity = 1 [(confluent.field_meta) = { params: [ { key: "connect.type", value: "int16" } ] }];
          repeated int32 sizes = 2 [(a.b).c = 1, packed = false];
          oneof choice { option (required) = true; State state = 3; }
          enum State { option (e) = 1; option allow_alias = true; OPEN = 0 [(v) = "x"]; NEW = 0; PAID = 1; }
        }
        service Shop { rpc Get(Value) returns (Value) { option (google.api.http) = { get: "/" }; } }"#,
    );
    let (json, data) = (
        r#"{"quantity":7,"sizes":[1,2],"state":"PAID"}"#,
        b"\0\x08\x07\x10\x01\x10\x02\x18\x01",
    );
    assert_eq!(codec.encode(json).unwrap(), data);
    assert_eq!(codec.decode(data).unwrap(), json);
}

#[test]
fn field_names_may_differ_only_in_case_and_underscores() {
    let codec = protobuf(
        "import 'google/protobuf/any.proto';
        message Row { optional int64 id = 1; string _id = 2; bool deleted = 3; repeated Row __deleted = 4; google.protobuf.Any any = 5; }",
    );
    let inner = r#""_id":"b","deleted":false,"__deleted":[]"#;
    let json = format!(
        r#"{{"id":"1","_id":"a","deleted":true,"__deleted":[{{{inner}}}],"any":{{"@type":"type.googleapis.com/Row",{inner}}}}}"#
    );
    assert_eq!(codec.round_trip(&json), json);
    assert_eq!(
        codec.encode(r#"{"Id":"a","id":1}"#).unwrap(),
        b"\0\x08\x01\x12\x01a"
    );
    assert_fails(codec.encode(r#"{"id":"a"}"#), "at .id: expected a signed");

    let text = "syntax = 'proto2'; message M { optional int32 a_b = 1; required int32 aB = 2; }";
    let codec = Codec::new(&schema(Format::Protobuf, text, &[]), None);
    assert_eq!(
        codec.encode(r#"{"a_b":1,"aB":2}"#).unwrap(),
        b"\0\x08\x01\x10\x02"
    );
    assert_fails(codec.encode("{}"), "required field M.aB is missing");
    let twice = text.replace("a_b", "aB");
    assert!(rejection(&schema(Format::Protobuf, &twice, &[])).contains("twice"));
}
