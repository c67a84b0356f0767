//! Imports that serializers do not register, because registries have them built in. The library has `google/protobuf/`.

/// The source of a file, reduced to what determines its encoding.
pub(super) fn source(import: &str) -> Option<String> {
    let (package, declarations) = match import.strip_suffix(".proto")?.rsplit_once('/')? {
        ("confluent", "meta") => ("confluent", confluent_options()),
        ("confluent/type", "decimal") => (
            "confluent.type",
            message(
                "Decimal",
                &["bytes value", "uint32 precision", "int32 scale"],
            ),
        ),
        ("confluent/type", "variant") => (
            "confluent.type",
            message("Variant", &["bytes metadata", "bytes value"]),
        ),
        ("confluent/types", "decimal") => (
            "confluent.type",
            "import public 'confluent/type/decimal.proto';".to_owned(),
        ),
        ("google/type", name) => ("google.type", google_type(name)?),
        _ => return None,
    };
    Some(format!(
        "syntax = 'proto3'; package {package}; {declarations}"
    ))
}

fn google_type(file: &str) -> Option<String> {
    let (name, fields): (_, &[&str]) = match file {
        "date" => ("Date", &["int32 year", "int32 month", "int32 day"]),
        "decimal" => ("Decimal", &["string value"]),
        "latlng" => ("LatLng", &["double latitude", "double longitude"]),
        "money" => (
            "Money",
            &["string currency_code", "int64 units", "int32 nanos"],
        ),
        "timeofday" => (
            "TimeOfDay",
            &[
                "int32 hours",
                "int32 minutes",
                "int32 seconds",
                "int32 nanos",
            ],
        ),
        _ => return None,
    };
    Some(message(name, fields))
}

/// The options with which Kafka Connect's converter annotates declarations.
fn confluent_options() -> String {
    let mut source = "import 'google/protobuf/descriptor.proto';".to_owned();
    let meta = [
        "string doc",
        "map<string, string> params",
        "repeated string tags",
        "repeated Rule rules",
    ];
    source += &message("Meta", &meta);
    source += &message(
        "Rule",
        &["string name", "string doc", "string expr", "string sql"],
    );
    for (target, option) in [
        ("File", "file"),
        ("Message", "message"),
        ("Field", "field"),
        ("Enum", "enum"),
        ("EnumValue", "enum_value"),
    ] {
        source +=
            &format!("extend google.protobuf.{target}Options {{ Meta {option}_meta = 1088; }}");
    }
    source
}

/// Numbers the fields from 1.
fn message(name: &str, fields: &[&str]) -> String {
    let numbered = (1..).zip(fields);
    let fields = numbered.map(|(number, field)| format!("{field} = {number};"));
    format!("message {name} {{ {} }}", String::from_iter(fields))
}
