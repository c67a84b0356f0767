//! Settings as people write them: with units, under Kafka's names, in the wrong place.

use super::{LoadError, LoadedConfig, RawConfig, load, load_with_errors, mistakes};

fn all(file: &str, env: &[(&str, &str)]) -> (LoadedConfig, Vec<LoadError>) {
    let at = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(at.path(), file).unwrap();
    let env = env.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned()));
    load_with_errors(Some(at.path()), env, vec![])
}

/// What is wrong, each without the name of the file.
fn wrong(file: &str, env: &[(&str, &str)]) -> Vec<String> {
    let said = all(file, env).1.into_iter().map(|e| e.to_string());
    said.map(|said| match said.strip_prefix("file ") {
        Some(rest) => rest.split_once(':').unwrap().1.to_owned(),
        None => said,
    })
    .collect()
}

#[test]
fn times_and_sizes_may_have_units_everywhere() {
    let file = "[topics]\nretention_ms = \"7d\"\nsegment_bytes = \"64MiB\"\n[group]\n\
                offsets_retention_minutes = \"14d\"\n[[kafka.listeners]]\nname = \"a\"\naddr = \"127.0.0.1:1\"\n\
                max_frame_bytes = \"1MiB\"\n";
    let env = [("LOGD_STORAGE__WAL_BUDGET_BYTES", "1.5GiB")];
    let (loaded, said) = all(file, &env);
    assert!(said.is_empty(), "{said:?}");
    let raw = loaded.raw;
    assert_eq!(raw.topics.retention_ms, 604_800_000);
    assert_eq!(raw.topics.segment_bytes, 64 << 20);
    assert_eq!(raw.group.offsets_retention_minutes, 20_160);
    assert_eq!(raw.storage.wal_budget_bytes, 3 << 29);
    assert_eq!(raw.kafka.listeners[0].max_frame_bytes, 1 << 20);
    let flags = vec![("node.shutdown_timeout_ms", "--x", "90s".to_owned())];
    let flag = load(None, std::iter::empty(), flags).unwrap();
    assert_eq!(flag.raw.node.shutdown_timeout_ms, 90_000);
}

#[test]
fn a_bad_value_names_the_setting_its_place_and_examples() {
    let file = "[topics]\nretention_ms = \"soon\"\nsegment_bytes = \"1GB\"\nauto_create = 3\n[kafka]\n\
                listeners = [{ name = \"a\", addr = \"b\", max_frame_bytes = \"1x\" }]\n";
    let said = wrong(file, &[("LOGD_LIMITS__IDLE_TIMEOUT_MS", "-3h")]);
    let said: Vec<&str> = said.iter().map(String::as_str).collect();
    let [listener, auto, retention, segment, idle] = said[..] else {
        panic!("{said:#?}");
    };
    assert!(listener.starts_with(
        "6: `kafka.listeners` is `1x` (max_frame_bytes), expected a size such as 64MiB"
    ));
    assert!(
        auto.starts_with("4: `topics.auto_create` is 3 (integer), expected boolean"),
        "{auto}"
    );
    assert!(
        retention
            .starts_with("2: `topics.retention_ms` is `soon`, expected a time such as 7d, 12h"),
        "{retention}"
    );
    assert!(
        segment.starts_with("3: `topics.segment_bytes` is `1GB`, expected GiB: GB means"),
        "{segment}"
    );
    let place = "environment LOGD_LIMITS__IDLE_TIMEOUT_MS: `limits.idle_timeout_ms` is `-3h`";
    assert!(idle.starts_with(place), "{idle}");
}

#[test]
fn a_value_out_of_its_range_has_its_place_too() {
    let file = "\n[topics]\ndefault_partitions = 0\n[kafka]\nadvertise = \"x\"\n[limits]\nmax_frame_bytes = \"1GiB\"\n";
    let (loaded, said) = all(file, &[("LOGD_LOG__FORMAT", "xml")]);
    assert!(said.is_empty(), "{said:?}");
    let found = mistakes(&loaded.raw);
    let mut said: Vec<String> = found.iter().map(|m| loaded.placed(m)).collect();
    said.sort();
    let said: Vec<&str> = said.iter().map(String::as_str).collect();
    let [in_flight, format, advertise, partitions] = said[..] else {
        panic!("{said:#?}");
    };
    assert!(in_flight.starts_with(
        "default: `limits.in_flight_bytes` is 134217728, must be at least 1073741824 (1GiB)"
    ));
    assert!(format.starts_with("environment LOGD_LOG__FORMAT: `log.format`"));
    assert!(
        advertise.contains(":5: `kafka.advertise`") || partitions.contains(":5: `kafka.advertise`")
    );
    assert!(
        advertise.contains(":3: `topics.default") || partitions.contains(":3: `topics.default")
    );
}

#[test]
fn kafkas_names_are_understood_with_and_without_quotes() {
    let file = "[kafka_names]\nlog.retention.hours = 168\n\"num.partitions\" = 3\nauto.create.topics.enable = false\n\
                log.segment.bytes = \"1GiB\"\nlog.cleanup.policy = \"compact\"\nnum.io.threads = 8\n";
    let (loaded, said) = all(file, &[("LOGD_KAFKA_NAMES__MAX_CONNECTIONS", "77")]);
    assert!(said.is_empty(), "{said:?}");
    let topics = &loaded.raw.topics;
    assert_eq!(
        (topics.retention_ms, topics.default_partitions),
        (604_800_000, 3)
    );
    assert_eq!((topics.auto_create, topics.segment_bytes), (false, 1 << 30));
    assert_eq!(loaded.raw.limits.max_connections, 77);
    assert_eq!(loaded.raw.kafka_names["log.cleanup.policy"], "compact");
    assert!(
        loaded.origins["topics.retention_ms"]
            .to_string()
            .ends_with(":2")
    );
    let [threads] = &loaded.without_effect[..] else {
        panic!("{:?}", loaded.without_effect);
    };
    assert!(
        threads.contains(":7: `num.io.threads` has no effect: There is no pool"),
        "{threads}"
    );
}

#[test]
fn one_setting_under_two_names_is_an_error_that_names_both_places() {
    let file = "[topics]\nretention_ms = 5\n[kafka_names]\nlog.retention.hours = 1\nlog.roll.ms = 7\nlog.roll.hours = 1\n";
    let said = wrong(file, &[]);
    let [retention, roll] = &said[..] else {
        panic!("{said:#?}");
    };
    let place = "4: `log.retention.hours` means `topics.retention_ms`, which file ";
    assert!(retention.starts_with(place), "{retention}");
    assert!(
        retention.ends_with(":2 sets too: keep one of them"),
        "{retention}"
    );
    assert!(
        roll.contains("`kafka_names.log.roll.ms`, which file"),
        "{roll}"
    );
    // What beats the file does so under either name.
    let (loaded, said) = all(file.split("log.roll").next().unwrap(), &[]);
    assert_eq!((loaded.raw.topics.retention_ms, said.len()), (5, 1));
    let env = [("LOGD_TOPICS__RETENTION_MS", "9")];
    let (loaded, said) = all("[kafka_names]\nlog.retention.hours = 1\n", &env);
    assert_eq!((loaded.raw.topics.retention_ms, said.len()), (9, 0));
}

#[test]
fn kafkas_names_in_the_wrong_place_are_known() {
    let said = wrong(
        "num.partitions = 3\nlog.retention.hours = 168\n\"log.dirs\" = \"x\"\n",
        &[("LOGD_NUM_PARTITIONS", "3")],
    );
    let expected = |line: usize, name: &str| {
        format!("{line}: `{name}` is a Kafka property: move it to the section [kafka_names]")
    };
    assert!(said.contains(&expected(1, "num.partitions")), "{said:#?}");
    assert!(
        said.contains(&expected(2, "log.retention.hours")),
        "{said:#?}"
    );
    assert!(said.contains(&expected(3, "log.dirs")), "{said:#?}");
    assert!(
        said[3].ends_with("did you mean `LOGD_KAFKA_NAMES__NUM_PARTITIONS`?"),
        "{said:#?}"
    );
    let said = wrong(
        "[kafka_names]\nnum.partition = 3\nlisteners = \"PLAINTEXT://:9092\"\n",
        &[],
    );
    assert!(
        said.iter()
            .any(|s| s.ends_with("did you mean `num.partitions`?")),
        "{said:#?}"
    );
    assert!(
        said.iter().any(|s| s.contains("set kafka.addr")),
        "{said:#?}"
    );
}

#[test]
fn a_file_that_cannot_be_parsed_does_not_hide_other_mistakes() {
    let (loaded, said) = all("[topics\n", &[("LOGD_DATA_DIR", "/x")]);
    assert!(!loaded.is_whole && loaded.raw == RawConfig::default());
    let said: Vec<String> = said.iter().map(ToString::to_string).collect();
    assert_eq!(said.len(), 2, "{said:#?}");
    assert!(
        said[0].contains("TOML parse error at line 1") && said[1].contains("LOGD_NODE__DATA_DIR")
    );
}
