//! Settings with units: taken as people write them, shown as plain numbers.

use crate::broker::Broker;
use serde_json::Value;

#[test]
fn times_and_sizes_have_units_and_a_wrong_one_is_refused_with_examples() {
    let broker = Broker::start();
    let set = |setting| broker.run(&["cluster", "config", "set", setting]);
    set("topics.retention_ms=7d").code(0).says("changed");
    set("message.max.bytes=2MiB").code(0);
    let shown = broker.run(&["cluster", "config", "describe", "-o", "json"]);
    let shown = shown.code(0).json();
    let of = |name: &str| {
        let all = shown.as_array().expect("settings").iter();
        let mut named = all.filter(|one| one["name"] == name);
        named.next().map(|one| one["value"].clone())
    };
    assert_eq!(of("log.retention.ms"), Some(Value::from("604800000")));
    assert_eq!(of("message.max.bytes"), Some(Value::from("2097152")));
    let refused = set("log.retention.ms=soon");
    assert_ne!(refused.code, Some(0));
    refused
        .says("log.retention.ms")
        .says("7d, 12h, 90s or 500ms");
    set("message.max.bytes=1GB").says("GiB");
}

#[test]
fn topic_sizes_may_be_large_and_an_ambiguous_unit_gets_a_hint() {
    let broker = Broker::start();
    for verb in ["create", "alter"] {
        let set = |config| broker.run(&["topic", verb, "t", "-c", config]);
        set("retention.bytes=1G").code(1).says("such as 1GiB");
        set("retention.bytes=50GiB").code(0);
    }
}
