//! Schemas that would take a registry unbounded stack, memory or time. Test threads have a broker's 2 MiB of stack.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use logd_schemas::limits::{REFERENCES_MAX, SCHEMA_BYTES_MAX, SCHEMA_ELEMENTS_MAX};
use logd_schemas::{Format, ParsedSchema};

use crate::support::{field, invalidity, parsed, schema};

fn within_memory_limit(work: impl FnOnce()) {
    let peak = allocation_counter::measure(work).bytes_max;
    assert!(peak < 128 << 20, "{peak}");
}

/// Repeats a template, with `@` as its number from 1 and `+` as the next number.
fn numbered(count: usize, template: &str, separator: &str) -> String {
    let item = |number: usize| {
        template
            .replace('@', &number.to_string())
            .replace('+', &(number + 1).to_string())
    };
    Vec::from_iter((1..=count).map(item)).join(separator)
}

fn nested(levels: usize, start: &str, middle: &str, end: &str) -> String {
    start.repeat(levels) + middle + &end.repeat(levels)
}

/// Compares the schemas that result from replacing `?` with each of the two texts.
fn reasons(format: Format, template: &str, reader_and_writer: [&str; 2]) -> String {
    let [reader, writer] = reader_and_writer.map(|part| {
        ParsedSchema::parse(&schema(format, &template.replace('?', part), &[])).unwrap()
    });
    reader.incompatibilities(&writer).concat()
}

#[test]
fn the_deepest_schemas_fit_on_the_stack() {
    parsed(&schema(
        Format::Avro,
        &nested(127, r#"{"type":"array","items":"#, r#""int""#, "}"),
        &[],
    ));
    parsed(&schema(
        Format::JsonSchema,
        &nested(127, r#"{"not":"#, "true", "}"),
        &[],
    ));
    let definitions = "import 'google/protobuf/descriptor.proto'; message N { optional N n = 1; }
        extend google.protobuf.MessageOptions { optional N n = 5000; }";
    for (messages, levels) in [(31, 30), (1, 60)] {
        let option = format!("option (n) = {{ {} }};", nested(levels, "n {", "", "}"));
        parsed(&schema(
            Format::Protobuf,
            &(nested(messages, "message M {", &option, "}") + definitions),
            &[],
        ));
    }
}

#[test]
fn long_chains_are_compared_to_their_end() {
    let links = numbered(3_000, r##""@":{"items":{"$ref":"#/+"}}"##, ",");
    let json = format!(r##"{{"$ref":"#/1",{links},"3001":{{"type":"?"}}}}"##);
    assert_eq!(
        reasons(Format::JsonSchema, &json, ["number", "integer"]),
        ""
    );
    assert!(
        reasons(Format::JsonSchema, &json, ["integer", "number"])
            .contains("/*/*: the writer allows the type number")
    );
    let protobuf = numbered(1_000, "message M@ { optional M+ m = 1; }", "")
        + "message M1001 { optional ? x = 1; }";
    assert!(reasons(Format::Protobuf, &protobuf, ["float", "bool"]).starts_with("at /M1001/x"));
    let links = numbered(
        3_000,
        r#"{"name":"f@","type":{"type":"record","name":"R+","fields":[{"name":"n","type":["null","R@"]}]}}"#,
        ",",
    );
    let avro =
        format!(r#"{{"type":"record","name":"R1","fields":[{links},{{"name":"x","type":"?"}}]}}"#);
    assert!(reasons(Format::Avro, &avro, ["int", "long"]).starts_with("at /x"));
}

#[test]
fn a_union_of_many_events_can_change() {
    let properties = numbered(20, r#""p@":{"type":"?"}"#, ",");
    let events = numbered(
        200,
        &format!(r#""@":{{"type":"object","properties":{{"kind":{{"const":@}},{properties}}}}}"#),
        ",",
    );
    let json = format!(
        r#"{{"oneOf":[{}],{events}}}"#,
        numbered(200, r##"{"$ref":"#/@"}"##, ",")
    );
    assert_eq!(
        reasons(Format::JsonSchema, &json, ["number", "integer"]),
        ""
    );
}

#[test]
fn an_exponential_comparison_ends_at_the_budget() {
    let choices = numbered(
        40,
        r#"{"anyOf":[{"required":["a@"]},{"required":["b@"]}]}"#,
        ",",
    );
    let json = format!(r#"{{"allOf":[{choices}],"maximum":?}}"#);
    assert_eq!(reasons(Format::JsonSchema, &json, ["2", "1"]), "");
    within_memory_limit(|| {
        assert!(reasons(Format::JsonSchema, &json, ["1", "2"]).contains("too complex"))
    });
}

#[test]
fn densely_linked_public_imports_compile() {
    let files = (1..=REFERENCES_MAX).rev().map(|number| {
        (
            number.to_string(),
            numbered(number - 1, "import public '@';", ""),
        )
    });
    let files = Vec::from_iter(files);
    let references = Vec::from_iter(
        files
            .iter()
            .map(|(name, text)| (name.as_str(), text.as_str())),
    );
    assert!(ParsedSchema::parse(&schema(Format::Protobuf, "import '100';", &references)).is_ok());
}

#[test]
fn schemas_that_would_be_amplified_are_refused() {
    let long = "n".repeat(100_000);
    let avro_fields = numbered(3_000, r#"{"name":"f@","type":["R"]}"#, ",");
    let fields = numbered(3_000, "optional bool f@ = @;", "");
    let deep_descriptor = (0..90).fold(Vec::new(), |inner, _| field(3, &inner));
    let cases = [
(Format::Protobuf, format!("package {long:.900}; message M {{ {fields} }} message N {{ {fields} }}"), "names are too long"),
        (Format::Avro, " ".repeat(SCHEMA_BYTES_MAX + 1), "larger than 2 MiB"),
        (Format::Avro, nested(10_000, "[", "", "]"), "levels deep"),
        (Format::Avro, format!(r#"{{"type":"record","name":"{long}.R","fields":[{avro_fields}]}}"#), "names are too long"),
        (Format::JsonSchema, format!("[{}0]", "0,".repeat(SCHEMA_ELEMENTS_MAX)), "150000 values"),
        (Format::JsonSchema, format!(r#"{{"$id":"{long}/","allOf":[{}]}}"#, numbered(3_000, r#"{"$id":"@"}"#, ",")), "URLs are too long"),
        (Format::Protobuf, ";".repeat(SCHEMA_ELEMENTS_MAX + 1), "150000 tokens"),
        (Format::Protobuf, format!("package {long}; message M {{ {fields} }}"), "longer than 1024"),
        (Format::Protobuf, format!("extend {}M {{ {fields} }}", "a . ".repeat(30_000)), "longer than 1024"),
        (Format::Protobuf, format!("message M {{ extensions {} [(a) = '{long}']; }}", numbered(3_000, "@", ",")), "share their options"),
        (Format::Protobuf, format!("message M {{ {} {fields} }}", "reserved 1 to max;".repeat(1_000)), "overlapping"),
        (Format::Protobuf, "package google.protobuf; message MessageOptions { repeated bool a = 7 [packed = true]; map<bool, bool> b = 1; }".to_owned(), "differs from the standard"),
        (Format::Protobuf, STANDARD.encode(field(4, &deep_descriptor)), "levels deep"),
        (Format::Protobuf, STANDARD.encode(field(4, b"").repeat(100_001)), "100000 values"),
    ];
    for (format, text, expected) in cases {
        within_memory_limit(|| {
            let reason = invalidity(&schema(format, &text, &[]));
            assert!(reason.contains(expected), "{text:.80}: {reason}");
        });
    }
}
