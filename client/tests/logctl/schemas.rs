//! Records with schemas in `consume`, `tail`, `produce` and the console.

use serde_json::{Value, json};

use crate::broker::Broker;
use crate::console;
use crate::stub_registry::StubRegistry;

const ORDER: &str = r#"{"type":"record","name":"Order","fields":[{"name":"id","type":"long"},{"name":"city","type":"string"}]}"#;
const LYON: &str = r#"{"id":9007199254740993,"city":"Lyon"}"#;
const OSLO: &str = r#"{"id":2,"city":"Oslo"}"#;

/// `OSLO` with schema 7.
const OSLO_ENCODED: &str = "\0\0\0\0\x07\x04\x08Oslo";

fn registry() -> StubRegistry {
    let registry = StubRegistry::start();
    registry.register(7, "orders-value", json!({"schema": ORDER}));
    registry.register(8, "orders-key", json!({"schema": r#"["null","string"]"#}));
    registry
}

fn with_orders(settings: &[(&'static str, &str)]) -> Broker {
    let broker = Broker::with(settings);
    broker
        .run(&["topic", "create", "orders", "-p", "1"])
        .code(0);
    broker
}

fn line<'a>(words: &'a str, last: &'a str) -> Vec<&'a str> {
    words.split(' ').chain([last]).collect()
}

#[test]
fn json_is_encoded_and_decoded_with_a_registry() {
    let (registry, broker) = (registry(), with_orders(&[]));
    let url = &registry.url();
    let produce = line("produce orders -K | --raw-key --schema-registry", url);
    let input = format!("a|{LYON}\nb|{{\"id\":1}}\nc|{OSLO}\n");
    let produced = broker.run_with(&produce, &input);
    produced.code(1).says("line 2");
    produced.says(r#"the value does not fit schema 7: the field "city" is missing"#);
    let stored = broker.run(&line("tail orders -e -n", "1"));
    stored.code(0).out(&format!("{OSLO_ENCODED}\n"));

    let before = registry.paths().len();
    let consumed = broker.run(&line(
        "consume orders -e -f %k=%v\\n --schema-registry",
        url,
    ));
    consumed.code(0).out(&format!("a={LYON}\nc={OSLO}\n"));
    consumed.err("read 2 records\n");
    assert_eq!(registry.paths()[before..], ["/schemas/ids/7"]);
    let last = broker.run(&line("tail orders -e -n 1 --schema-registry", url));
    last.code(0).out(&format!("{OSLO}\n"));

    let tombstone = "produce orders --tombstone -k \"a\"";
    let plain_key = format!("{tombstone} --schema-registry");
    broker
        .run(&line(&plain_key, url))
        .code(2)
        .says("--key-subject");
    let encoded_key = format!("{tombstone} --key-subject orders-key --schema-registry");
    broker.run(&line(&encoded_key, url)).code(0);
    let last = broker.run(&line("tail orders -e -n 1 -f", "%k %S"));
    last.code(0).out("\0\0\0\0\x08\x02\x02a -1");

    let unknown = line(
        "produce orders --value-subject other --schema-registry",
        url,
    );
    broker.run(&unknown).code(3).says(r#"no subject "other""#);
}

#[test]
fn a_decoded_dump_is_restored_only_with_schemas() {
    let (registry, broker) = (registry(), with_orders(&[]));
    let url = &registry.url();
    let both = "--key-subject orders-key --value-subject orders-value --schema-registry";
    let produce = format!("produce orders -K | {both}");
    let input = format!("\"a\"|{LYON}\nnull|{OSLO}\n");
    broker.run_with(&line(&produce, url), &input).code(0);
    let dump = broker.run(&line("consume orders -e -o json --schema-registry", url));
    let expected = format!(
        r#""key":"a","value":{LYON},"headers":[],"key_encoding":"avro","value_encoding":"avro","key_schema_id":8,"value_schema_id":7}}"#
    );
    assert!(dump.code(0).out.contains(&expected), "{}", dump.out);

    let as_text = broker.run_with(&line("produce orders --input-format", "json"), &dump.out);
    as_text.code(1).says("the key was decoded from avro");
    let restore = format!("produce orders --input-format json {both}");
    broker.run_with(&line(&restore, url), &dump.out).code(0);
    let stored = broker.run(&line("consume orders -e -o", "json"));
    let content = |text: &str| {
        let record: Value = serde_json::from_str(text).expect("JSON");
        ["key", "value", "timestamp_ms"].map(|field| record[field].clone())
    };
    let stored = Vec::from_iter(stored.out.lines().map(content));
    assert_eq!(stored[..2], stored[2..]);
}

#[test]
fn what_cannot_be_decoded_is_shown_as_bytes_with_the_reason() {
    let (registry, broker) = (registry(), with_orders(&[]));
    let url = &registry.url();
    let undecodable = format!("{OSLO_ENCODED}!\n\0\0\0\0\x09?\n{}", "plain\n".repeat(20));
    let input = format!("{undecodable}{OSLO_ENCODED}\n");
    broker.run_with(&["produce", "orders"], &input).code(0);
    let consumed = broker.run(&line("consume orders -e --schema-registry", url));
    consumed.code(0).out(&format!("{undecodable}{OSLO}\n"));
    consumed.says(
        "the value at offset 0 of orders/0 is shown as bytes: cannot decode it with schema 7",
    );
    consumed.says("offset 1 of orders/0 is shown as bytes: the registry has no schema 9");
    assert_eq!(consumed.err.matches("warning").count(), 11);
    let record = broker.run(&line(
        "consume orders --offset 21 -n 1 -o json --schema-registry",
        url,
    ));
    let record = record.code(0).json();
    assert_eq!(record["value"], "plain");
    assert_eq!(
        record["value_error"],
        "it does not start with a schema registry's prefix"
    );
}

#[test]
fn a_group_does_not_commit_records_that_a_failing_registry_kept_it_from_printing() {
    let (registry, broker) = (registry(), with_orders(&[]));
    let url = &registry.url();
    broker
        .run_with(&["produce", "orders"], OSLO_ENCODED)
        .code(0);
    let in_group = line("consume orders -g readers -e --schema-registry", url);
    registry.respond("/schemas/ids/7", "401 Unauthorized", "");
    broker
        .run(&in_group)
        .code(1)
        .out("")
        .says("check the user name and password");

    registry.respond("/schemas/ids/7", "503 Service Unavailable", "");
    let impatient = line("consume orders -e --timeout 1s --schema-registry", url);
    // On a busy machine, the broker too can miss that timeout.
    let mut attempts = (0..100).map(|_| broker.run(&impatient));
    let unreachable = attempts.find(|ended| ended.err.contains("schema registry"));
    let unreachable = unreachable.expect("an error about the registry");
    unreachable
        .code(5)
        .says(&format!("cannot reach the schema registry at {url}"));

    registry.register(7, "orders-value", json!({"schema": ORDER}));
    broker.run(&in_group).code(0).out(&format!("{OSLO}\n"));
}

#[test]
fn the_records_that_were_printed_before_a_registry_failed_are_counted() {
    let (registry, broker) = (registry(), with_orders(&[]));
    let url = &registry.url();
    let input = format!("{OSLO_ENCODED}\n\0\0\0\0\x09?\n");
    broker.run_with(&["produce", "orders"], &input).code(0);
    registry.respond("/schemas/ids/9", "401 Unauthorized", "");
    for command in ["consume", "tail"] {
        let ended = broker.run(&[command, "orders", "-e", "--schema-registry", url]);
        ended
            .code(1)
            .out(&format!("{OSLO}\n"))
            .says("read 1 record");
    }
}

#[test]
fn a_schema_file_replaces_the_registry() {
    let (broker, directory) = (with_orders(&[]), tempfile::tempdir().expect("a directory"));
    let file = directory.path().join("order.proto");
    let source =
        "syntax = 'proto3'; message Key {} message Order { int32 id = 1; string city = 2; }";
    std::fs::write(&file, source).expect("it is written");
    let file = file.to_str().expect("UTF-8");
    let produce = line("produce orders --value-message Order --value-schema", file);
    broker.run_with(&produce, OSLO).code(0);
    let stored = broker.run(&["consume", "orders", "-e"]);
    stored.code(0).out("\x08\x02\x12\x04Oslo\n");
    let consumed = broker.run(&line(
        "consume orders -e --value-message Order --value-schema",
        file,
    ));
    consumed.code(0).out(&format!("{OSLO}\n"));
    let missing = broker.run(&line("consume orders --value-schema", "missing.avsc"));
    missing.code(3).says("schema file missing.avsc");
    let no_file = broker.run(&line("consume orders --value-message", "Order"));
    no_file.code(2).says("requires --value-schema");
}

#[test]
fn the_console_searches_decoded_records_and_says_when_it_cannot() {
    let registry = registry();
    let broker = with_orders(&[("console.schema_registry_url", &registry.url())]);
    let input = format!("{OSLO_ENCODED}\n\0\0\0\0\x07\x06\x08Rome\n{OSLO_ENCODED}\n");
    broker.run_with(&["produce", "orders"], &input).code(0);
    let search = |text, format| {
        let text = console::encoded(text);
        let page = console::get(
            &broker,
            &format!("/topics/orders/records?format={format}&q={text}"),
        );
        page.values("id=\"r-0-")
    };
    registry.respond("/schemas/ids/7", "401 Unauthorized", "");
    console::wait_for(
        &broker,
        "/topics/orders/records",
        "check the user name and password",
    );

    registry.register(7, "orders-value", json!({"schema": ORDER}));
    assert_eq!(search(r#""id": 3"#, "auto"), ["1"]);
    assert_eq!(search(r#""city":"oslo""#, "json"), ["2", "0"]);
    let requests = registry.paths().len();
    assert!(search("city", "hex").is_empty());
    assert_eq!(search("00 07 06", "hex"), ["1"]);
    assert_eq!(search("Rome", "auto"), ["1"]);
    assert_eq!(registry.paths().len(), requests);
}

#[test]
fn a_forbidden_schema_concerns_only_its_records() {
    let registry = registry();
    let url = &registry.url();
    let broker = with_orders(&[("console.schema_registry_url", url)]);
    let forbidden = "\0\0\0\0\x09?";
    let input = format!("{forbidden}\n{OSLO_ENCODED}\n{forbidden}\n");
    broker.run_with(&["produce", "orders"], &input).code(0);
    registry.respond("/schemas/ids/9", "403 Forbidden", "");
    let consumed = broker.run(&line("consume orders -e --schema-registry", url));
    consumed
        .code(0)
        .out(&format!("{forbidden}\n{OSLO}\n{forbidden}\n"));
    consumed.says("is shown as bytes: this user may not read schema 9");
    assert_eq!(
        registry.paths(),
        ["/schemas/ids/9", "/schemas/ids/9", "/schemas/ids/7"]
    );
    console::wait_for(&broker, "/topics/orders/records?q=city", "id=\"r-0-1\"");

    registry.respond("/schemas/ids/9", "401 Unauthorized", "");
    let ended = broker.run(&line("consume orders -e --offset 1 --schema-registry", url));
    ended.code(1).out(&format!("{OSLO}\n"));
}

#[test]
fn a_key_of_eight_bytes_is_decoded_only_if_keys_have_a_subject() {
    let registry = registry();
    let url = &registry.url();
    let broker = with_orders(&[("console.schema_registry_url", url)]);
    broker.run(&["topic", "create", "longs", "-p", "1"]).code(0);
    let key = "\0\0\0\0\x08\x02\x02a";
    let input = format!("{key}|{OSLO_ENCODED}\n").repeat(2);
    for topic in ["orders", "longs"] {
        broker
            .run_with(&["produce", topic, "-K", "|"], &input)
            .code(0);
    }
    let keys = |topic: &str| {
        let consume = format!("consume {topic} -e -f %k, --schema-registry");
        broker.run(&line(&consume, url))
    };
    keys("longs").code(0).out(&format!("{key},{key},"));
    let expected = ["/subjects/longs-key/versions/latest", "/schemas/ids/7"];
    assert_eq!(registry.paths(), expected);
    console::wait_for(&broker, "/topics/longs/records?q=city", "id=\"r-0-1\"");
    assert!(!registry.paths().contains(&"/schemas/ids/8".to_owned()));

    console::wait_for(&broker, "/topics/orders/records?q=%22a%22", "id=\"r-0-1\"");
    keys("orders").code(0).out(r#""a","a","#);
}

#[test]
fn values_have_their_default_subject_also_beside_a_key_subject() {
    let (registry, broker) = (registry(), with_orders(&[]));
    let url = &registry.url();
    broker.run(&["topic", "create", "plain"]).code(0);
    for (topic, stored) in [("orders", OSLO_ENCODED), ("plain", OSLO)] {
        let produce =
            format!("produce {topic} -k \"a\" --key-subject orders-key --schema-registry");
        let produced = broker.run_with(&line(&produce, url), OSLO);
        let warns = produced
            .code(0)
            .err
            .contains("values are stored as they are");
        assert_eq!(warns, topic == "plain", "{}", produced.err);
        broker
            .run(&["consume", topic, "-e"])
            .out(&format!("{stored}\n"));
    }
}

#[test]
fn a_tombstone_needs_the_schema_version_of_its_key() {
    let (registry, broker) = (registry(), with_orders(&[]));
    let url = &registry.url();
    let produce = |options: &str, input: &str| {
        let words = format!("produce orders --key-subject orders-key {options} --schema-registry");
        broker.run_with(&line(&words, url), input)
    };
    produce("-K |", &format!("\"a\"|{OSLO}\n\"b\"|{OSLO}\n")).code(0);
    let latest = json!({"id": 9, "schema": r#"["null","string"]"#}).to_string();
    registry.respond("/subjects/orders-key/versions/latest", "200 OK", &latest);
    for (options, input) in [
        ("--tombstone -k \"a\"", ""),
        ("--tombstone -k \"a\" -p 0", ""),
        ("-Z -K |", "\"a\"|\n"),
    ] {
        let refused = produce(options, input);
        refused.code(1).says("the key is stored with schema 8");
        refused
            .says("--key-subject-version")
            .says("stored 0 records");
    }
    produce("--tombstone -k \"a\" --key-subject-version 1", "").code(0);
    produce("--tombstone -k \"a\"", "").code(0);

    // With both versions stored, each needs its own tombstone.
    produce("-k \"b\"", OSLO).code(0);
    produce("--tombstone -k \"b\"", "").code(1);
    let older = produce("--tombstone -k \"b\" --key-subject-version 1", "");
    older.code(0).says("with other schema IDs");
    produce("--tombstone -k \"b\"", "").code(0);

    // In a compacted topic, an update is meant to replace its key too.
    let compact = line("topic alter orders -c", "cleanup.policy=compact");
    broker.run(&compact).code(0);
    produce("-k \"c\" --key-subject-version 1", OSLO).code(0);
    produce("-k \"c\"", OSLO)
        .code(1)
        .says("the key is stored with schema 8");
}

#[test]
fn a_subject_with_rules_is_refused() {
    let (registry, broker) = (registry(), with_orders(&[]));
    let url = &registry.url();
    let rules = json!({"domainRules": [{"type": "ENCRYPT", "mode": "WRITEREAD"}]});
    registry.register(
        7,
        "orders-value",
        json!({"schema": ORDER, "ruleSet": rules}),
    );
    let refused = broker.run_with(&line("produce orders --schema-registry", url), OSLO);
    refused.code(1).says("has rules");
    let ignoring = line(
        "produce orders --ignore-schema-rules --schema-registry",
        url,
    );
    broker.run_with(&ignoring, OSLO).code(0);
}

#[test]
fn a_file_in_avros_standard_encoding_is_read_rightly_or_not_at_all() {
    let (broker, directory) = (with_orders(&[]), tempfile::tempdir().expect("a directory"));
    let write = |name: &str, text: &str| {
        let path = directory.path().join(name);
        std::fs::write(&path, text).expect("it is written");
        path.to_str().expect("UTF-8").to_owned()
    };
    let schema = write(
        "amount.avsc",
        r#"["null",{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}]"#,
    );
    let amounts = write(
        "amounts",
        "null\n{\"bytes\":\"09\"}\n{\"bytes\":\"\\u0004\\u00d2\"}\n",
    );
    let produce = [
        "produce",
        "orders",
        "--value-schema",
        &schema,
        "-f",
        &amounts,
    ];
    let refused = broker.run(&produce);
    refused
        .code(1)
        .says("stored 0 records")
        .says("--avro-json standard");
    broker
        .run(&[&produce[..], &["--avro-json", "standard"]].concat())
        .code(0);
    let consumed = broker.run(&line("consume orders -e --value-schema", &schema));
    consumed.code(0).out("null\n\"123.45\"\n\"12.34\"\n");

    // A dump says which form it has.
    let bytes = write("bytes.avsc", r#""bytes""#);
    let restore = line("produce orders --input-format json --value-schema", &bytes);
    broker
        .run_with(&restore, r#"{"value":"test","value_encoding":"avro"}"#)
        .code(0);
    broker
        .run_with(&restore, r#"{"value":"\"test\""}"#)
        .code(1)
        .says("ambiguous");
}

#[test]
fn plain_keys_are_refused_if_keys_have_a_subject() {
    let (registry, broker) = (registry(), with_orders(&[]));
    let url = &registry.url();
    let delete = line("produce orders -Z -K | --schema-registry", url);
    let refused = broker.run_with(&delete, "a|\n");
    refused.code(1).says("--key-subject orders-key");
    let produce = line("produce orders -k a --schema-registry", url);
    broker.run_with(&produce, OSLO).code(1).says("--raw-key");
    broker.run(&["consume", "orders", "-e"]).code(0).out("");
    let missing = r#"{"error_code":40401}"#;
    registry.respond(
        "/subjects/orders-key/versions/latest",
        "404 Not Found",
        missing,
    );
    broker.run_with(&delete, "a|\n").code(0);
}

#[test]
fn a_schema_file_does_not_restore_a_record_that_had_a_prefix() {
    let (broker, directory) = (with_orders(&[]), tempfile::tempdir().expect("a directory"));
    let file = directory.path().join("order.avsc");
    std::fs::write(&file, ORDER).expect("it is written");
    let file = file.to_str().expect("UTF-8");
    let input = format!("{OSLO_ENCODED}\n\x04\x08Oslo\n");
    broker.run_with(&["produce", "orders"], &input).code(0);
    let dump = broker.run(&line("consume orders -e -o json --value-schema", file));
    let restore = line("produce orders --input-format json --value-schema", file);
    let restored = broker.run_with(&restore, &dump.code(0).out);
    restored
        .code(1)
        .says("line 1")
        .says("the value has a schema ID");
    restored.says("stored 1 record");
}

#[test]
fn validation_has_a_deadline_and_can_be_skipped() {
    let (registry, broker) = (registry(), with_orders(&[]));
    let url = &registry.url();
    let branch = json!({"items": {"$ref": "#"}});
    let nested = format!("{}{}", "[".repeat(60), "]".repeat(60));
    for (schema, input, reason) in [
        (json!({"multipleOf": 0.01}), "19.99", "does not fit"),
        (json!({"pattern": "^(?=a)"}), "\"a\"", "cannot use schema 9"),
        (
            json!({"oneOf": [branch, branch]}),
            &*nested,
            "line 1 takes more than 10 seconds",
        ),
    ] {
        let document = json!({"schemaType": "JSON", "schema": schema.to_string()});
        registry.register(9, "orders-value", document);
        let refused = broker.run_with(&line("produce orders --schema-registry", url), input);
        refused.code(1).says(reason).says("--no-schema-validation");
        let unchecked = line(
            "produce orders --no-schema-validation --schema-registry",
            url,
        );
        broker.run_with(&unchecked, input).code(0);
        let stored = broker.run(&line("tail orders -e -n", "1"));
        stored.out(&format!("\0\0\0\0\x09{input}\n"));
    }
}

#[test]
fn blank_lines_are_skipped_unless_they_are_null_values() {
    let (registry, broker) = (registry(), with_orders(&[]));
    let url = &registry.url();
    for (options, input, stored) in [
        ("", format!("{OSLO}\n \t\n{LYON}\n\n"), "stored 2 records"),
        (
            " -Z -K | --key-subject orders-key",
            "\"a\"|\r\n\r\n".to_owned(),
            "stored 1 record",
        ),
        (" -Z", format!("{OSLO}\n\n \n"), "stored 2 records"),
    ] {
        let produce = format!("produce orders{options} --schema-registry");
        let produced = broker.run_with(&line(&produce, url), &input);
        produced.code(0).says("is blank").says(stored);
    }
}

#[test]
fn keys_and_values_are_decoded_in_the_context_of_their_subjects() {
    let registry = registry();
    let url = &registry.url();
    for (part, field) in [("key", "depot"), ("value", "town")] {
        let document = json!({"schema": ORDER.replace("city", field)}).to_string();
        registry.respond(
            &format!("/schemas/ids/7?subject=orders-{part}"),
            "200 OK",
            &document,
        );
    }
    let broker = with_orders(&[("console.schema_registry_url", url)]);
    let input = format!("{OSLO_ENCODED}|{OSLO_ENCODED}\n");
    broker
        .run_with(&["produce", "orders", "-K", "|"], &input)
        .code(0);
    let consumed = broker.run(&line("consume orders -e -f %k%v --schema-registry", url));
    consumed
        .code(0)
        .out(r#"{"id":2,"depot":"Oslo"}{"id":2,"town":"Oslo"}"#);
    for field in ["depot", "town"] {
        console::wait_for(
            &broker,
            &format!("/topics/orders/records?q={field}"),
            "id=\"r-0-0\"",
        );
    }
}

#[test]
fn logctl_and_the_console_send_a_bearer_token() {
    let (registry, file) = (registry(), tempfile::NamedTempFile::new().expect("a file"));
    std::fs::write(&file, "hunter2\n").expect("it is written");
    let (url, file) = (&registry.url(), file.path().to_str().expect("UTF-8"));
    let broker = with_orders(&[
        ("console.schema_registry_url", url),
        ("console.schema_registry_token_file", file),
    ]);
    let produce = format!("produce orders --schema-registry {url} --schema-registry-token-file");
    broker.run_with(&line(&produce, file), OSLO).code(0);
    console::wait_for(&broker, "/topics/orders/records?q=city", "id=\"r-0-0\"");
    assert_eq!(
        registry.paths(),
        ["/subjects/orders-value/versions/latest", "/schemas/ids/7"]
    );
    for head in registry.requests() {
        assert!(head.contains("authorization: Bearer hunter2"), "{head}");
    }
}
