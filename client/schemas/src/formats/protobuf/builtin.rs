//! Imports that serializers do not register, because registries have them built in. The library has `google/protobuf/`.

/// The source of a file, reduced to what determines its encoding.
pub(super) fn source(import: &str) -> Option<String> {
    let (package, declarations) = match import.strip_suffix(".proto")?.rsplit_once('/')? {
        ("confluent", "meta") => (
            "confluent",
            message(
                "Meta",
                &[
                    "string doc",
                    "map<string, string> params",
                    "repeated string tags",
                    "repeated Rule rules",
                ],
            ) + &message(
                "Rule",
                &["string name", "string doc", "string expr", "string sql"],
            ),
        ),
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
        "expr" => (
            "Expr",
            &[
                "string expression",
                "string title",
                "string description",
                "string location",
            ],
        ),
        "fraction" => ("Fraction", &["int64 numerator", "int64 denominator"]),
        "localized_text" => ("LocalizedText", &["string text", "string language_code"]),
        "postal_address" => (
            "PostalAddress",
            &[
                "int32 revision",
                "string region_code",
                "string language_code",
                "string postal_code",
                "string sorting_code",
                "string administrative_area",
                "string locality",
                "string sublocality",
                "repeated string address_lines",
                "repeated string recipients",
                "string organization",
            ],
        ),
        "quaternion" => (
            "Quaternion",
            &["double x", "double y", "double z", "double w"],
        ),
        _ => return other_google_type(file),
    };
    Some(message(name, fields))
}

/// Enums, and messages with imports or a `oneof`.
fn other_google_type(file: &str) -> Option<String> {
    Some(match file {
        "calendar_period" => enumeration("CalendarPeriod", "CALENDAR_PERIOD_UNSPECIFIED DAY WEEK FORTNIGHT MONTH QUARTER HALF YEAR"),
        "dayofweek" => enumeration("DayOfWeek", "DAY_OF_WEEK_UNSPECIFIED MONDAY TUESDAY WEDNESDAY THURSDAY FRIDAY SATURDAY SUNDAY"),
        "month" => enumeration("Month", "MONTH_UNSPECIFIED JANUARY FEBRUARY MARCH APRIL MAY JUNE JULY AUGUST SEPTEMBER OCTOBER NOVEMBER DECEMBER"),
        "color" => "import 'google/protobuf/wrappers.proto';
            message Color { float red = 1; float green = 2; float blue = 3; google.protobuf.FloatValue alpha = 4; }"
            .to_owned(),
        "datetime" => "import 'google/protobuf/duration.proto';
            message DateTime {
              int32 year = 1; int32 month = 2; int32 day = 3;
              int32 hours = 4; int32 minutes = 5; int32 seconds = 6; int32 nanos = 7;
              oneof time_offset { google.protobuf.Duration utc_offset = 8; TimeZone time_zone = 9; }
            }
            message TimeZone { string id = 1; string version = 2; }"
            .to_owned(),
        "interval" => "import 'google/protobuf/timestamp.proto';
            message Interval { google.protobuf.Timestamp start_time = 1; google.protobuf.Timestamp end_time = 2; }"
            .to_owned(),
        "phone_number" => "message PhoneNumber {
              message ShortCode { string region_code = 1; string number = 2; }
              oneof kind { string e164_number = 1; ShortCode short_code = 2; }
              string extension = 3;
            }"
        .to_owned(),
        _ => return None,
    })
}

/// Numbers the values from 0.
fn enumeration(name: &str, values: &str) -> String {
    let numbered = values.split(' ').enumerate();
    let values = numbered.map(|(number, value)| format!("{value} = {number};"));
    format!("enum {name} {{ {} }}", String::from_iter(values))
}

/// Numbers the fields from 1.
fn message(name: &str, fields: &[&str]) -> String {
    let numbered = (1..).zip(fields);
    let fields = numbered.map(|(number, field)| format!("{field} = {number};"));
    format!("message {name} {{ {} }}", String::from_iter(fields))
}
