//! JSON with a JSON Schema.

use logd_schemas::{Encoder, Format, Schema};

use crate::support::{Codec, assert_fails, rejection, schema};

const CITY: &str = r#"{"type":"string","minLength":2}"#;

fn order(reference: &str) -> String {
    format!(
        r#"{{"required":["id"],"properties":{{"id":{{"type":"integer"}},"city":{{"$ref":"{reference}"}}}}}}"#
    )
}

#[test]
fn json_is_validated_and_keeps_its_order_and_digits() {
    for name in ["city.json", "https://shop.example/city.json"] {
        let codec = Codec::new(
            &schema(Format::JsonSchema, &order(name), &[(name, CITY)]),
            None,
        );
        let json = "{ \"id\": 12345678901234567890123,\n \"city\": \"a \\\" b\" }";
        assert_eq!(
            codec.round_trip(json),
            r#"{"id":12345678901234567890123,"city":"a \" b"}"#
        );
        assert_fails(codec.encode(r#"{"id":1,"city":"x"}"#), "at '/city'");
        assert_fails(codec.encode("{}"), "missing properties 'id'");
        assert_fails(codec.encode(r#"{"id":"x","id":1}"#), "appears twice");
        assert_fails(codec.decode(b"{\"id\":"), "it is not JSON");
    }
}

#[test]
fn only_a_file_refers_to_files() {
    let directory = tempfile::tempdir().unwrap();
    let (city, root) = (
        directory.path().join("city.json"),
        directory.path().join("order.json"),
    );
    std::fs::write(&city, CITY).unwrap();
    std::fs::write(&root, order("city.json")).unwrap();
    let encoder = Encoder::new(&Schema::read(&root).unwrap(), None).unwrap();
    assert_fails(encoder.encode(br#"{"id":1,"city":"x"}"#), "at '/city'");

    let text = order(&format!("file://{}", city.display()));
    let reason = rejection(&schema(Format::JsonSchema, &text, &[]));
    assert!(
        reason.contains("not among the schema's references"),
        "{reason}"
    );
}
