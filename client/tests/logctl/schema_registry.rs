//! `logctl schema`, `--schema-registry cluster` and the console's pages, with the broker's own registry.

use std::fs;

use serde_json::{Value, json};

use crate::broker::Broker;
use crate::command_output::CommandOutput;
use crate::console;
use crate::stub_registry::StubRegistry;

fn start() -> Broker {
    Broker::with(&[("schema_registry.listen", "127.0.0.1:0")])
}

fn run(broker: &Broker, line: &str, stdin: &str) -> CommandOutput {
    broker.run_with(
        &Vec::from_iter(line.split(' ').chain(["--timeout", "2m"])),
        stdin,
    )
}

fn schema(broker: &Broker, line: &str) -> CommandOutput {
    run(broker, &format!("schema {line}"), "")
}

fn shown(broker: &Broker, line: &str) -> Value {
    schema(broker, &format!("{line} -o json")).code(0).json()
}

fn order(id_type: &str) -> String {
    json!({"type": "record", "name": "Order", "fields": [{"name": "id", "type": id_type}]})
        .to_string()
}

fn register(broker: &Broker, subject: &str, id_type: &str) -> CommandOutput {
    run(
        broker,
        &format!("schema register {subject} - -o json"),
        &order(id_type),
    )
}

#[test]
fn versions_are_registered_checked_shown_and_deleted() {
    let broker = &start();
    schema(broker, "adopt")
        .code(1)
        .says("topic describe _schemas");
    let check = |id_type| run(broker, "schema check a/b? -", &order(id_type));
    check("int").code(0).says("nothing to compare with");
    for (id_type, number) in [("int", 1), ("long", 2), ("long", 2)] {
        let expected = json!({"subject": "a/b?", "version": number, "id": number});
        assert_eq!(register(broker, "a/b?", id_type).code(0).json(), expected);
    }
    check("double").code(0).out("compatible\n").err("");
    assert!(check("string").code(6).out.starts_with("incompatible\n  "));
    register(broker, "a/b?", "string")
        .code(1)
        .says("logctl schema compatibility");
    register(broker, "a/b?", "Unknown")
        .code(1)
        .says("--reference");
    let id_type = |line| schema(broker, line).code(0).json()["fields"][0]["type"].clone();
    assert_eq!(
        ["show a/b?", "show a/b? --version 1", "show --id 1"].map(id_type),
        ["long", "int", "int"]
    );
    for missing in [
        "show c",
        "show a/b? --version 3",
        "show --id 3",
        "versions c",
        "delete c -y",
        "delete a/b? --version 3 -y",
    ] {
        schema(broker, missing).code(3).out("");
    }
    schema(broker, "list --prefix a/")
        .code(0)
        .out("SUBJECT  STATE\na/b?     active\n");
    assert_eq!(shown(broker, "list --prefix b"), json!([]));
    assert_eq!(shown(broker, "status")["versions"], 2);

    schema(broker, "delete a/b?").code(2).says("--yes");
    schema(broker, "delete a/b? --version 1 -y").code(0);
    schema(broker, "versions a/b? --deleted").code(0).out(
        "VERSION  ID  TYPE  STATE    REFERENCES\n      1   1  AVRO  deleted  -\n      2   2  AVRO  active   -\n",
    );
    assert_eq!(shown(broker, "delete a/b? -y")["versions"], json!([2]));
    assert_eq!(
        shown(broker, "list --deleted"),
        json!([{"subject": "a/b?", "deleted": true}])
    );
    assert_eq!(
        shown(broker, "delete a/b? --version 1 --permanent -y")["versions"],
        json!([1])
    );
    assert_eq!(
        shown(broker, "delete a/b? --permanent -y")["versions"],
        json!([2])
    );
    register(broker, "c", "int").code(0);
    schema(broker, "delete c --permanent -y").code(0);
    assert_eq!(shown(broker, "list --deleted"), json!([]));
}

#[test]
fn levels_and_modes_are_inherited_until_they_are_set() {
    let broker = &start();
    let level = |level, source| json!({"subject": "a", "compatibility": level, "source": source});
    schema(broker, "compatibility --set full")
        .code(0)
        .out("SUBJECT  COMPATIBILITY  SOURCE\n-        FULL           global\n");
    assert_eq!(shown(broker, "compatibility a"), level("FULL", "global"));
    schema(broker, "compatibility a --set NONE").code(0);
    assert_eq!(shown(broker, "compatibility a"), level("NONE", "subject"));
    for _ in 0..2 {
        assert_eq!(
            shown(broker, "compatibility a --unset"),
            level("FULL", "global")
        );
    }
    broker
        .run(&["schema", "compatibility", "", "--set", "NONE"])
        .code(2);

    register(broker, "a", "int").code(0);
    schema(broker, "mode a --set readonly").code(0);
    schema(broker, "delete a -y")
        .code(1)
        .says("logctl schema mode");
    assert_eq!(shown(broker, "mode a --unset")["mode"], "READWRITE");
    schema(broker, "mode --set import").code(1);
    schema(broker, "mode --set import --force").code(0);
    let imported = register(broker, "b --id 70 --version 5", "long")
        .code(0)
        .json();
    assert_eq!(imported, json!({"subject": "b", "version": 5, "id": 70}));
}

#[test]
fn files_are_read_as_people_save_them() {
    let (broker, folder) = (&start(), tempfile::tempdir().expect("a folder"));
    let register = |name: &str, bytes: &[u8], options: &str| {
        let file = folder.path().join(name);
        fs::write(&file, bytes).expect("a file");
        schema(
            broker,
            &format!("register {name} {}{options}", file.display()),
        )
    };
    let with_mark = format!("\u{feff}{}\r\n", order("int"));
    let utf16 = Vec::from_iter(with_mark.encode_utf16().flat_map(u16::to_le_bytes));
    for (name, bytes, expected) in [
        ("MARK.AVSC", with_mark.as_bytes(), "AVRO"),
        ("utf16.json", &utf16, "AVRO"),
        ("comment.avsc", b"// A license.\n\"string\"", "AVRO"),
        ("object.json", br#"{"type": "object"}"#, "JSON"),
        (
            "a.proto",
            b"syntax = \"proto3\";\r\nmessage A {}\r\n",
            "PROTOBUF",
        ),
    ] {
        register(name, bytes, "").code(0);
        assert_eq!(shown(broker, &format!("show {name}"))["type"], expected);
    }
    // Only Java's parser accepts comments.
    assert_eq!(schema(broker, "show comment.avsc").code(0).json(), "string");
    let importing = br#"syntax = "proto3"; import "x/a.proto"; message B { A a = 1; }"#;
    register("b.proto", importing, "")
        .code(1)
        .says("--reference");
    register("b.proto", importing, " --reference x/a.proto").code(2);
    register("b.proto", importing, " --reference x/a.proto=a.proto:1").code(0);
    schema(broker, "show b.proto")
        .code(0)
        .says("references x/a.proto=a.proto:1");
    schema(broker, "delete a.proto -y")
        .code(1)
        .says("refer to it");
    register("c.txt", b"{}", "").code(2).says("--type");
    register("c.txt", b"{}", " --type json --normalize").code(0);
    register("d.json", br#"{"schema": "{}"}"#, "")
        .code(1)
        .says("jq -r");
    register("d.json", b"\n", "").code(1).says("empty");
    register("d.json", b"\"\xe4\"", "").code(1).says("UTF-8");
    schema(broker, "register d absent.avsc").code(3);
}

#[test]
fn records_and_pages_use_the_clusters_registry() {
    let broker = &start();
    run(broker, "topic create orders -p 1", "").code(0);
    register(broker, "orders-value", "int").code(0);
    run(
        broker,
        "produce orders --schema-registry cluster",
        r#"{"id": 7}"#,
    )
    .code(0);
    register(broker, "orders-value", "long").code(0);
    schema(broker, "delete orders-value --version 1 -y").code(0);
    for command in ["consume", "tail"] {
        let line = format!("{command} orders -e -f %v");
        run(broker, &line, "").code(0).out("\0\0\0\0\x01\x0e");
        run(broker, &(line + " --schema-registry cluster"), "")
            .code(0)
            .out(r#"{"id":7}"#);
    }
    for (path, status, text) in [
        ("/topics/orders/records", 200, "Avro, schema id 1"),
        (
            "/topics/orders/records/0/0",
            200,
            "--schema-registry cluster",
        ),
        ("/schemas", 200, "?subject=orders-value"),
        (
            "/schemas?subject=orders-value",
            200,
            "&quot;long&quot;</ins>",
        ),
        (
            "/schemas?subject=orders-value&version=1",
            200,
            "schema ID 1, deleted",
        ),
        (
            "/schemas?subject=orders-value&version=1&compare=2",
            200,
            "&quot;long&quot;</del>",
        ),
        (
            "/schemas?subject=orders-value&compare=2",
            200,
            "are the same",
        ),
        (
            "/schemas?subject=orders-value&version=x",
            404,
            "has no version",
        ),
        ("/schemas?subject=..%2Fconfig", 404, "does not exist"),
    ] {
        let page = console::get(broker, path);
        assert!(
            page.status == status && page.body.contains(text),
            "{path}: {page:?}"
        );
    }
}

#[test]
fn without_the_port_the_tools_name_its_setting() {
    let broker = &Broker::start();
    run(broker, "topic create orders -p 1", "").code(0);
    run(broker, "produce orders", "\0\0\0\0\x01\x0e").code(0);
    for line in ["schema list", "consume orders -e --schema-registry cluster"] {
        run(broker, line, "")
            .code(1)
            .out("")
            .says("schema_registry.listen");
    }
    assert!(
        console::get(broker, "/schemas")
            .body
            .contains("schema_registry.listen")
    );
    let record = console::get(broker, "/topics/orders/records/0/0").body;
    assert!(record.contains("console.schema_registry_url") && !record.contains("Schemas</a>"));

    let stub = StubRegistry::start();
    let status = json!({
        "subjects": 1, "versions": 1, "bytes": 9, "versions_max": 9, "bytes_max": 99, "highest_id": 10_001,
        "mode": "READWRITE", "compatibility": "NONE", "skipped_ids": [{"first": 2, "last": 10_001}],
    });
    stub.respond("/logd/status", "200 OK", &status.to_string());
    stub.respond("/subjects", "200 OK", "<html>");
    let outside = |line| schema(broker, &format!("--schema-registry {} {line}", stub.url()));
    outside("status")
        .code(0)
        .says("IDs 2 to 10001")
        .says("may be lost");
    outside("list").code(1).says("unexpected response");
}

#[test]
fn plain_values_for_a_topic_with_a_schema_need_a_choice() {
    let broker = &start();
    run(broker, "topic create orders order -p 1", "").code(0);
    register(broker, "orders-value", "int").code(0);
    register(broker, "orders-key", "int").code(0);
    let encoded = "\0\0\0\0\x01\x0e";
    for (line, value, hint) in [
        ("produce orders", "{}", "--schema-registry cluster"),
        ("produce orders -k plain", encoded, "--raw-key"),
        ("produce orders -k plain --tombstone", "", "--raw-key"),
    ] {
        run(broker, line, value)
            .code(1)
            .says("stored 0 records")
            .says(hint);
    }
    run(broker, "produce orders -k k --raw-key --raw-value", "{}").code(0);
    run(broker, "produce orders", encoded).code(0);
    run(broker, "produce order -k k", "{}").code(0);

    let (path, id) = ("/topics/orders/produce", console::encoded(r#"{"id": 8}"#));
    for (fields, status) in [
        ("value=text".to_owned(), 400),
        (format!("key=text&value={id}"), 400),
        (format!("key={id}&value={id}"), 303),
        ("key=k&value=v&raw_key=true&raw_value=true".to_owned(), 303),
    ] {
        let page = console::submit(broker, path, &fields);
        assert_eq!(page.status, status, "{fields}: {page:?}");
    }
    run(broker, "consume orders --offset 2 -e -f %k%v", "")
        .code(0)
        .out("\0\0\0\0\x01\x10\0\0\0\0\x01\x10kv");
}

#[test]
fn declared_subjects_are_planned_applied_and_exported() {
    let (broker, copy, directory) = (&start(), &start(), tempfile::tempdir().unwrap());
    let path = |name: &str| directory.path().join(name).display().to_string();
    let write = |name: &str, text: &str| fs::write(path(name), text).unwrap();
    let apply =
        |broker, flags: &str| run(broker, &format!("apply {}{flags}", path("all.toml")), "");
    let declare = |level: &str| {
        let text = format!(
            "[[topics]]\nname = 'orders'\n[[subjects]]\nname = 'shop/order'\nfile = 'order.avsc'\n{level}\n\
             [[subjects]]\nname = 'orders-value'\nfile = 'value.avsc'\nreferences = [{{ name = 'Order', subject = 'shop/order' }}]\n"
        );
        write("all.toml", &text);
    };
    declare("compatibility = 'full'");
    apply(broker, "").code(2).says("line 3").says("order.avsc");
    write("order.avsc", &order("int"));
    write("value.avsc", r#"["null", "Order"]"#);
    assert!(
        apply(broker, " --diff")
            .code(6)
            .out
            .contains("first version from value.avsc")
    );
    assert_eq!(shown(broker, "list"), json!([]));
    apply(broker, "").code(0);
    apply(broker, " --diff").code(0).says("matches");

    // The declared level decides, and a reference that is not registered yet is checked too.
    write("order.avsc", &order("long"));
    apply(broker, "")
        .code(1)
        .says("incompatible under the level FULL")
        .says("nothing was changed");
    declare("compatibility = 'NONE'");
    write("order.avsc", &order("string"));
    apply(broker, "")
        .code(1)
        .says("\"orders-value\": the schema is incompatible");
    write("order.avsc", &order("long"));
    apply(broker, "").code(0);
    write("order.avsc", &order("int"));
    declare("");
    apply(broker, " --prune --yes")
        .code(0)
        .says("version 2 stays the latest");
    assert_eq!(
        shown(broker, "versions orders-value")
            .as_array()
            .unwrap()
            .len(),
        2
    );

    register(broker, "shop/order", "double").code(0);
    assert!(!run(broker, "export", "").code(0).out.contains("subjects"));
    write(
        "all.toml",
        &run(
            broker,
            &format!("export --overrides-only --subjects {}", path("schemas")),
            "",
        )
        .code(0)
        .out,
    );
    apply(broker, " --diff").code(0);
    apply(copy, "").code(0);
    apply(copy, " --diff").code(0);
    let versions = shown(copy, "versions orders-value");
    assert_eq!(versions[0]["references"][0]["version"], 1, "{versions}");
    assert_eq!(
        schema(copy, "show shop/order --version 1").out,
        schema(broker, "show shop/order --version 2").out
    );
}
