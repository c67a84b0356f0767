//! Avro's types as JSON.

use logd_schemas::{AvroJson, Decoder, Encoder, Format, Schema};

use crate::support::{Codec, PREFIX, assert_fails, avro, rejection, schema};

fn logical(base: &str, name: &str) -> String {
    format!(r#"{{"type":"{base}","logicalType":"{name}"}}"#)
}

const PRICE: &str = r#"{"type":"bytes","logicalType":"decimal","precision":40,"scale":2}"#;

const VARIABLE_SCALE: &str = r#"{"type":"record","name":"VariableScaleDecimal","namespace":"io.debezium.data",
    "fields":[{"name":"scale","type":"int"},{"name":"value","type":"bytes"}]}"#;

#[test]
fn each_type_has_one_json_form_and_one_encoding() {
    let max = b"\xfe\xff\xff\xff\xff\xff\xff\xff\xff\x01";
    let fixed_decimal =
        r#"{"type":"fixed","name":"F","size":3,"logicalType":"decimal","precision":5}"#;
    let cases: &[(&str, &str, &[u8])] = &[
        (r#""null""#, "null", b""),
        (r#""boolean""#, "true", b"\x01"),
        (r#""int""#, "-65", b"\x81\x01"),
        (r#""long""#, "9223372036854775807", max),
        (r#""float""#, "0.1", &0.1_f32.to_le_bytes()),
        (
            r#""double""#,
            "2.2250738585072011e-308",
            &2.225_073_858_507_201e-308_f64.to_le_bytes(),
        ),
        (
            r#""double""#,
            r#""-Infinity""#,
            &f64::NEG_INFINITY.to_le_bytes(),
        ),
        (r#""string""#, r#""ö\n""#, b"\x06\xc3\xb6\n"),
        // After a prefix, bytes have no length at the top level.
        (r#""bytes""#, r#""/wA=""#, b"\xff\0"),
        (r#"{"type":"bytes"}"#, r#""""#, b""),
        (r#"["bytes"]"#, r#""/wA=""#, b"\0\x04\xff\0"),
        (
            r#"{"type":"fixed","name":"F","size":2}"#,
            r#""/wA=""#,
            b"\xff\0",
        ),
        (
            r#"{"type":"enum","name":"E","symbols":["A","B"]}"#,
            r#""B""#,
            b"\x02",
        ),
        (
            r#"{"type":"array","items":"int"}"#,
            "[1,2]",
            b"\x04\x02\x04\0",
        ),
        (r#"{"type":"array","items":"int"}"#, "[]", b"\0"),
        (
            r#"{"type":"map","values":"int"}"#,
            r#"{"b":1,"a":2}"#,
            b"\x04\x02b\x02\x02a\x04\0",
        ),
        (r#"["null","int"]"#, "1", b"\x02\x02"),
        (r#"["int","long","null"]"#, r#"{"long":1}"#, b"\x02\x02"),
        (r#"["int","long","null"]"#, "null", b"\x04"),
        (
            r#"["string",{"type":"fixed","name":"String","size":1}]"#,
            r#"{"String":"AA=="}"#,
            b"\x02\0",
        ),
        (PRICE, r#""-0.05""#, b"\xfb"),
        (fixed_decimal, r#""-2""#, b"\xff\xff\xfe"),
        (VARIABLE_SCALE, r#""1.280""#, b"\x06\x04\x05\0"),
        (VARIABLE_SCALE, r#""5E+3""#, b"\x05\x02\x05"),
        (&logical("int", "date"), r#""1969-12-31""#, b"\x01"),
        (&logical("int", "time-millis"), r#""00:00:00.001""#, b"\x02"),
        (&logical("int", "time-millis"), "-1", b"\x01"),
        (
            &logical("long", "timestamp-micros"),
            r#""1969-12-31T23:59:59.999999Z""#,
            b"\x01",
        ),
        (
            &logical("long", "timestamp-millis"),
            "9223372036854775807",
            max,
        ),
        (
            &logical("long", "local-timestamp-millis"),
            r#""1970-01-01T00:00:00.001""#,
            b"\x02",
        ),
        (&logical("long", "unheard-of"), "1", b"\x02"),
        (&logical("bytes", "decimal"), r#""AQ==""#, b"\x01"),
    ];
    for (text, json, data) in cases {
        let codec = avro(text);
        assert_eq!(codec.encode(json).as_deref(), Ok(*data), "{text} {json}");
        // The shortest digits of that double are fewer.
        let json = json.replace("2011e", "201e");
        assert_eq!(codec.decode(data), Ok(json), "{text}");
    }
}

#[test]
fn input_may_use_other_forms() {
    let instant = logical("long", "timestamp-millis");
    let long_number = "12345678901234567890123456789012345678.91";
    for (text, json, canonical) in [
        (PRICE, long_number, &*format!("\"{long_number}\"")),
        (PRICE, "1.5e1", r#""15.00""#),
        (PRICE, r#""2.500""#, r#""2.50""#),
        (
            &instant,
            r#""2026-01-01T02:00:00+02:00""#,
            r#""2026-01-01T00:00:00Z""#,
        ),
        (
            &instant,
            r#""9999-12-31T23:59:59Z""#,
            r#""9999-12-31T23:59:59Z""#,
        ),
        (&instant, "1000", r#""1970-01-01T00:00:01Z""#),
        (r#"["null","string"]"#, r#"{"string":"a"}"#, r#""a""#),
        (r#""long""#, "7.0", "7"),
        (r#"["null","int"]"#, "-1.2e3", "-1200"),
        (r#"["string","long"]"#, "7.0", r#"{"long":7}"#),
        (r#"["long","double"]"#, "7.0", r#"{"double":7.0}"#),
        (r#"["long","double"]"#, r#"{"long":7}"#, r#"{"long":7}"#),
        (r#"["long","double"]"#, r#"{"long":7.0}"#, r#"{"long":7}"#),
        (r#"["int","long"]"#, "4294967296", r#"{"long":4294967296}"#),
    ] {
        assert_eq!(avro(text).round_trip(json), canonical);
    }
}

const AMOUNT: &str = r#"["null",{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}]"#;

#[test]
fn the_standard_encoding_is_read_on_request_and_refused_otherwise() {
    let nested_maps = r#"["null",{"type":"map","values":{"type":"map","values":"int"}}]"#;
    for (text, json, shown) in [
        (AMOUNT, r#"{"bytes":"\u0004\u00d2"}"#, r#""12.34""#),
        (AMOUNT, r#"{"bytes":"09"}"#, r#""123.45""#),
        (AMOUNT, r#"{"bytes":"1.50"}"#, r#""8251118.56""#),
        (PRICE, r#""22""#, r#""128.50""#),
        (r#""bytes""#, r#""test""#, r#""dGVzdA==""#),
        (r#""bytes""#, r#""YQ==""#, r#""WVE9PQ==""#),
        (
            r#"{"type":"fixed","name":"F","size":4}"#,
            r#""test""#,
            r#""dGVzdA==""#,
        ),
        (
            VARIABLE_SCALE,
            r#"{"scale":1,"value":"AAAA"}"#,
            r#""109479558.5""#,
        ),
        (nested_maps, r#"{"map":{}}"#, "{}"),
    ] {
        let codec = avro(text);
        let data = codec.encode_as(json, Some(AvroJson::Standard)).unwrap();
        assert_eq!(codec.decode(&data).unwrap(), shown, "{text} {json}");
        let rejection = codec.encode_as(json, None).unwrap_err();
        assert!(rejection.may_be_standard_avro, "{json}: {rejection:?}");
        assert!(!rejection.reason.contains("an object"), "{rejection:?}");
        let in_console =
            logd_schemas::encode_bounded(&schema(Format::Avro, text, &[]), None, json.as_bytes());
        assert_eq!(in_console, Err(rejection.reason));
    }
    for (json, reason) in [
        (r#""12.34""#, "a type of the union"),
        (r#"{"bytes":"12.34"}"#, "up to 9 digits"),
        (r#"{"bytes":""}"#, "found 0 bytes"),
        (r#"{"bytes":"€"}"#, "up to U+00FF"),
    ] {
        let encoded = avro(AMOUNT).encode_as(json, Some(AvroJson::Standard));
        assert_fails(encoded.map_err(|rejection| rejection.reason), reason);
    }
}

#[test]
fn json_with_one_plausible_meaning_needs_no_form() {
    let bytes_or_map = r#"["bytes",{"type":"map","values":"string"}]"#;
    for (text, json, shown) in [
        (AMOUNT, r#""9""#, r#""9.00""#),
        (AMOUNT, r#"{"bytes":9}"#, r#""9.00""#),
        (AMOUNT, r#"{"bytes":"12.34"}"#, r#""12.34""#),
        (PRICE, r#""1.50""#, r#""1.50""#),
        (r#""bytes""#, r#""""#, r#""""#),
        (r#""bytes""#, r#"{"base64":"test"}"#, r#""test""#),
        (r#"["null","bytes"]"#, r#""test""#, r#""test""#),
        (r#"["null","string"]"#, r#"{"string":"a"}"#, r#""a""#),
        (
            bytes_or_map,
            r#"{"base64":"test"}"#,
            r#"{"map":{"base64":"test"}}"#,
        ),
    ] {
        let codec = avro(text);
        let data = codec.encode_as(json, None).unwrap();
        assert_eq!(codec.decode(&data).unwrap(), shown, "{text} {json}");
    }
}

#[test]
fn no_amount_in_the_standard_encoding_becomes_another() {
    let codec = avro(PRICE);
    for cents in i16::MIN..=i16::MAX {
        let bytes = cents.to_be_bytes();
        let json = serde_json::json!(String::from_iter(bytes.map(char::from))).to_string();
        assert!(codec.encode_as(&json, None).is_err(), "{json}");
        assert_eq!(
            codec.encode_as(&json, Some(AvroJson::Standard)).unwrap(),
            bytes
        );
    }
}

const ORDER: &str = r#"{"type":"record","name":"Order","namespace":"shop","fields":[
    {"name":"id","type":"long"},
    {"name":"note","type":["null","string"],"default":null},
    {"name":"tip","type":{"type":"bytes","logicalType":"decimal","precision":4,"scale":2},"default":"\u00ff"},
    {"name":"sizes","type":{"type":{"type":"array","name":"ignored","items":"int"}},"default":[]}]}"#;

#[test]
fn missing_fields_get_their_defaults() {
    let expected = r#"{"id":9007199254740993,"note":null,"tip":"-0.01","sizes":[]}"#;
    assert_eq!(
        avro(ORDER).round_trip(r#"{"id": 9007199254740993}"#),
        expected
    );
}

#[test]
fn json_that_does_not_fit_is_refused_with_its_path() {
    let order = avro(ORDER);
    for (json, reason) in [
        ("{}", r#"the field "id" is missing"#),
        (r#"{"id":1,"Id":1}"#, r#"the schema has no field "Id""#),
        (r#"{"id":1,"id":2}"#, "appears twice"),
        (
            r#"{"id":9223372036854775808}"#,
            "at .id: expected a 64-bit integer",
        ),
        (r#"{"id":1.5}"#, "found 1.5"),
        (r#"{"id":9007199254740992.0}"#, "expected a 64-bit integer"),
        (r#"{"id":1,"note":5}"#, "at .note: expected string, found 5"),
        (r#"{"id":1,"tip":"0.001"}"#, "2 of them after the point"),
        (r#"{"id":1,"tip":"100"}"#, "up to 4 digits"),
        (r#"{"id":1,"tip":1e999999999}"#, "up to 4 digits"),
        (
            r#"{"id":1,"sizes":[1,2147483648]}"#,
            "at .sizes[1]: expected a 32-bit",
        ),
        ("{\"id\":1,\"\\u001b[2J\":1}", r#"\u{1b}[2J"#),
        ("id", "it is not JSON"),
    ] {
        assert_fails(order.encode(json), reason);
    }
    let too_precise =
        avro(&logical("long", "timestamp-millis")).encode(r#""2026-01-01T00:00:00.0001Z""#);
    assert_fails(too_precise, "text like \"1970-01-01T12:34:56.789Z\"");
    assert_fails(avro(r#""float""#).encode("1e39"), "a 32-bit float");
}

#[test]
fn data_must_be_exactly_one_value() {
    let string = avro(r#""string""#);
    assert_fails(
        string.decode(b"\x02ab"),
        "with schema 7: 1 of its bytes are left over",
    );
    assert!(string.decode(b"\x04a").is_err());
    assert_fails(string.decode(b"\x02\xff"), "utf-8");
    // A block with a negative count also has its size in bytes.
    let array = avro(r#"{"type":"array","items":"int"}"#);
    assert_eq!(array.decode(b"\x01\x02\x02\x02\x04\0").unwrap(), "[1,2]");
}

#[test]
fn references_may_share_a_definition() {
    let money =
        r#"{"type":"record","name":"shop.Money","fields":[{"name":"cents","type":"long"}]}"#;
    let event = |name| {
        format!(
            r#"{{"type":"record","name":"shop.{name}","fields":[{{"name":"sum","type":{money}}}]}}"#
        )
    };
    let (paid, refunded) = (event("Paid"), event("Refunded"));
    let references = [("shop.Paid", &*paid), ("shop.Refunded", &*refunded)];
    let union = r#"["shop.Paid","shop.Refunded"]"#;
    let json = r#"{"shop.Refunded":{"sum":{"cents":5}}}"#;
    let codec = Codec::new(&schema(Format::Avro, union, &references), None);
    assert_eq!(codec.round_trip(json), json);
    let incomplete = rejection(&schema(Format::Avro, union, &references[..1]));
    assert!(incomplete.contains("shop.Refunded"), "{incomplete}");
    let only_a_name = rejection(&schema(Format::Avro, r#""shop.Refunded""#, &references));
    assert!(only_a_name.contains("only the name"), "{only_a_name}");
}

#[test]
fn a_file_reads_records_with_and_without_a_prefix() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("counts.avsc");
    let fields =
        ["a", "b", "c", "d", "e"].map(|name| format!(r#"{{"name":"{name}","type":"int"}}"#));
    let text = format!(
        "\u{feff}{{\"type\":\"record\",\"name\":\"R\",\"fields\":[{}]}}",
        fields.join(",")
    );
    std::fs::write(&path, text).unwrap();
    let schema = Schema::read(&path).unwrap();
    let json = br#"{"a":0,"b":0,"c":0,"d":0,"e":-4}"#;
    let bare = Encoder::new(&schema, None).unwrap().encode(json).unwrap();
    assert_eq!(bare, PREFIX, "the data looks like a prefix");
    let decoder = Decoder::new(&schema, None).unwrap();
    for (bytes, id) in [(bare.clone(), None), ([PREFIX, &bare].concat(), Some(7))] {
        let decoded = decoder.decode(&bytes).unwrap();
        assert_eq!((&decoded.json[..], decoded.schema_id), (&json[..], id));
    }
    let error = Decoder::new(&schema, Some("R")).err().unwrap();
    assert!(error.to_string().contains("only Protobuf"), "{error}");
    let error = Schema::read(&path.with_extension("txt")).unwrap_err();
    assert!(error.to_string().contains("must end in .avsc"), "{error}");
}

#[test]
fn a_union_takes_double_if_float_would_lose_digits() {
    let codec = avro(r#"["float","double"]"#);
    for (json, expected) in [
        ("0.1", r#"{"float":0.1}"#),
        ("0.123456789012", r#"{"double":0.123456789012}"#),
        (r#"{"float":0.50000000001}"#, r#"{"float":0.5}"#),
    ] {
        assert_eq!(codec.round_trip(json), expected);
    }
}

#[test]
fn a_decimal_of_kafka_connect_may_have_a_negative_scale() {
    let codec = avro(
        r#"{"type":"bytes","logicalType":"decimal","precision":10,"scale":-2,
        "connect.name":"org.apache.kafka.connect.data.Decimal"}"#,
    );
    assert_eq!(codec.encode(r#""1200""#).unwrap(), b"\x0c");
    assert_eq!(codec.round_trip(r#""12E+2""#), r#""12E+2""#);
    assert_fails(codec.encode("1250"), "10 digits times 1E+2");
}

#[test]
fn bytes_without_a_prefix_have_their_length() {
    let file = Schema {
        id: None,
        ..schema(Format::Avro, r#""bytes""#, &[])
    };
    let (json, decoder) = (br#""YWI=""#, Decoder::new(&file, None).unwrap());
    assert_eq!(
        Encoder::new(&file, None)
            .unwrap()
            .encode_as(json, Some(AvroJson::Logctl))
            .unwrap(),
        b"\x04ab"
    );
    for bytes in [&b"\x04ab"[..], b"\0\0\0\0\x07ab"] {
        assert_eq!(decoder.decode(bytes).unwrap().json, json);
    }
}

#[test]
fn a_schema_may_have_what_java_accepts() {
    let record =
        |fields: &str| format!(r#"{{"type":"record","name":"shop.R","fields":[{fields}]}}"#);
    for field_type in [
        r#"{"type":"int","size":"255","scale":-1.5,"precision":null,"items":7,"name":[],"fields":1}"#,
        r#"{"type":"int","logicalType":7,"namespace":7,"symbols":"A"}"#,
        r#"{"type":"int","logicalType":"decimal","precision":4}"#,
        "/* \"a\n ö */ \"int\" // */ \"\n",
        r#"{"type":"int","doc":"\"/* http://shop.example \\"} /**/"#,
    ] {
        let codec = avro(&record(&format!(r#"{{"name":"a","type":{field_type}}}"#)));
        assert_eq!(codec.decode(b"\x02").unwrap(), r#"{"a":1}"#, "{field_type}");
    }
    let failure = r#"{"type":"error","name":"Failure","namespace":"","fields":[{"name":"code","type":"int"}]}"#;
    let twice = record(&format!(
        r#"{{"name":"a","type":{failure}}},{{"name":"b","type":"Failure"}}"#
    ));
    assert_eq!(
        avro(&twice).decode(b"\x02\x04").unwrap(),
        r#"{"a":{"code":1},"b":{"code":2}}"#
    );

    // The enclosing namespace takes precedence.
    let (root, own) = (
        record(r#"{"name":"a","type":"Failure"}"#),
        r#"{"type":"enum","name":"shop.Failure","symbols":["A"]}"#,
    );
    let references = [("Failure", failure), ("shop.Failure", own)];
    for (count, json) in [(1, r#"{"a":{"code":0}}"#), (2, r#"{"a":"A"}"#)] {
        let codec = Codec::new(&schema(Format::Avro, &root, &references[..count]), None);
        assert_eq!(codec.decode(b"\0").unwrap(), json);
    }
    let unclosed = rejection(&schema(Format::Avro, "/* a\n*/ \"int\" /*/", &[]));
    assert!(unclosed.contains("line 2 column 10"), "{unclosed}");
}
