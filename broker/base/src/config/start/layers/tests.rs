use super::*;

fn env(pairs: &[(&str, &str)]) -> std::vec::IntoIter<(String, String)> {
    pairs
        .iter()
        .map(|(k, v)| ((*k).to_owned(), (*v).to_owned()))
        .collect::<Vec<_>>()
        .into_iter()
}

fn file(text: &str) -> tempfile::NamedTempFile {
    let f = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(f.path(), text).unwrap();
    f
}

#[test]
fn flags_beat_the_environment_beats_the_file_beats_the_default() {
    let f = file(
        "[kafka]\naddr = \"1.1.1.1:1\"\nfetch_max_bytes = 3000\n[admin]\naddr = \"1.1.1.1:2\"\n",
    );
    let flags = vec![("kafka.addr", "--kafka-addr", "3.3.3.3:3".to_owned())];
    let loaded = load(
        Some(f.path()),
        env(&[
            ("LOGD_KAFKA__ADDR", "2.2.2.2:2"),
            ("LOGD_ADMIN__ADDR", "2.2.2.2:9"),
        ]),
        flags,
    )
    .unwrap();
    assert_eq!(loaded.raw.kafka.addr, "3.3.3.3:3");
    assert_eq!(loaded.raw.admin.addr, "2.2.2.2:9");
    assert_eq!(loaded.raw.kafka.fetch_max_bytes, 3000);
    assert_eq!(
        loaded.origins["kafka.addr"],
        Origin::Flag("--kafka-addr".into())
    );
    assert_eq!(
        loaded.origins["admin.addr"],
        Origin::Env("LOGD_ADMIN__ADDR".into())
    );
    assert_eq!(loaded.origins["rpc.addr"], Origin::Default);
}

#[test]
fn an_unknown_key_is_an_error_with_a_suggestion() {
    let f = file("[kafka]\nadress = \"x\"\n");
    let error = load(Some(f.path()), env(&[]), vec![])
        .unwrap_err()
        .to_string();
    assert!(
        error.ends_with("unknown key `kafka.adress`; did you mean `kafka.addr`?"),
        "{error}"
    );
    let error = load(None, env(&[("LOGD_STORAGE__RESERVE_BYTE", "1")]), vec![])
        .unwrap_err()
        .to_string();
    assert!(
        error.contains("did you mean `LOGD_STORAGE__RESERVE_BYTES`?"),
        "{error}"
    );
    let f = file("[storag]\nreserve_bytes = 1\n");
    let error = load(Some(f.path()), env(&[]), vec![])
        .unwrap_err()
        .to_string();
    assert!(error.contains("did you mean `storage`?"), "{error}");
}

#[test]
fn a_variable_without_its_section_is_an_error_that_names_the_right_one() {
    let said = |name| {
        load(None, env(&[(name, "/x")]), vec![])
            .unwrap_err()
            .to_string()
    };
    let expected =
        "environment LOGD_DATA_DIR: unknown key `data_dir`; did you mean `LOGD_NODE__DATA_DIR`?";
    assert_eq!(said("LOGD_DATA_DIR"), expected);
    assert!(said("LOGD_NODE_DATA_DIR").ends_with("did you mean `LOGD_NODE__DATA_DIR`?"));
    let several = said("LOGD_ADVERTISE");
    assert!(
        several.ends_with(
            "`LOGD_KAFKA__ADVERTISE` or `LOGD_RPC__ADVERTISE` or `LOGD_SCHEMA_REGISTRY__ADVERTISE`?"
        ),
        "{several}"
    );
}

#[test]
fn what_kubernetes_says_of_services_is_no_setting() {
    let vars = [
        ("LOGD_SERVICE_HOST", "10.0.0.1"),
        ("LOGD_PORT", "tcp://10.0.0.1:9092"),
    ];
    let loaded = load(None, env(&vars), vec![]).unwrap();
    assert_eq!(loaded.raw, RawConfig::default());
    assert_eq!(loaded.services, ["LOGD_SERVICE_HOST", "LOGD_PORT"]);
    assert!(load(None, env(&[("LOGD_PORT", "9092")]), vec![]).is_err());
}

#[test]
fn all_that_is_wrong_is_said_and_the_rest_is_taken() {
    let f = file("[kafka]\nadress = \"x\"\nfetch_max_bytes = -5\n[storag]\nx = 1\n");
    let vars = [
        ("LOGD_LIMITS__MAX_CONNECTIONS", "many"),
        ("LOGD_ADMIN__ADDR", "1.1.1.1:1"),
    ];
    let (loaded, wrong) = load_with_errors(Some(f.path()), env(&vars), vec![]);
    assert_eq!(loaded.raw.admin.addr, "1.1.1.1:1");
    let said: Vec<String> = wrong.iter().map(ToString::to_string).collect();
    let said = said.join("\n");
    assert_eq!(wrong.len(), 4, "{said}");
    assert!(
        said.contains("is -5 (integer), expected a non-negative number"),
        "{said}"
    );
}

#[test]
fn a_number_that_does_not_fit_is_named_with_what_would() {
    let raw = RawConfig::default();
    let refused = overlay(&raw, [("limits.max_connections", "-1")]).unwrap_err();
    let expected = "`limits.max_connections` is `-1`, expected a non-negative number";
    assert_eq!(refused.to_string(), expected);
    let large = overlay(&raw, [("node.feature_level_max", "5000000000")]).unwrap_err();
    assert!(
        large.to_string().ends_with("expected a smaller number"),
        "{large}"
    );
}

#[test]
fn a_value_of_the_wrong_type_says_what_was_expected() {
    let error = load(
        None,
        env(&[("LOGD_TOPICS__DEFAULT_PARTITIONS", "many")]),
        vec![],
    )
    .unwrap_err()
    .to_string();
    assert_eq!(
        error,
        "environment LOGD_TOPICS__DEFAULT_PARTITIONS: `topics.default_partitions` is `many`, expected an integer"
    );
}

#[test]
fn every_value_has_a_text_that_is_taken_back() {
    let raw = RawConfig::default();
    let all = texts(&raw);
    assert_eq!(all["kafka.fetch_max_bytes"], "57671680");
    assert_eq!(all["topics.auto_create"], "true");
    let pairs = all.iter().map(|(k, v)| (k.as_str(), v.as_str()));
    assert_eq!(overlay(&raw, pairs).unwrap(), raw);
    let text = "in=127.0.0.1:1,out=127.0.0.1:2/example.org:9";
    let listeners = overlay(&raw, [("kafka.listeners", text)]).unwrap();
    assert_eq!(texts(&listeners)["kafka.listeners"], text);
}

#[test]
fn what_is_laid_over_must_be_a_key_and_of_its_type() {
    let refused = |key, text| overlay(&RawConfig::default(), [(key, text)]).unwrap_err();
    assert!(matches!(refused("no.key", "1"), OverlayError::Unknown(_)));
    for (key, text) in [
        ("limits.max_connections", "many"),
        ("limits.max_connections", "-1"),
        ("topics.default_replication_factor", "70000"),
        ("topics.auto_create", "yes"),
    ] {
        let error = refused(key, text);
        assert!(matches!(error, OverlayError::Type { .. }), "{error}");
        assert!(error.to_string().contains(key), "{error}");
    }
}

#[test]
fn several_listeners_have_names() {
    let f = file(
        "[[kafka.listeners]]\nname = \"in\"\naddr = \"127.0.0.1:1\"\n[[kafka.listeners]]\nname = \"out\"\naddr = \"127.0.0.1:2\"\nadvertise = \"example.org:9\"\n",
    );
    let loaded = load(Some(f.path()), env(&[]), vec![]).unwrap();
    assert_eq!(loaded.raw.kafka.listeners.len(), 2);
    // The same by environment, which containers are configured with.
    let text = "in=127.0.0.1:1, out=127.0.0.1:2/example.org:9";
    let by_env = load(None, env(&[("LOGD_KAFKA__LISTENERS", text)]), vec![]).unwrap();
    assert_eq!(by_env.raw.kafka, loaded.raw.kafka);
    for wrong in ["127.0.0.1:1", "=127.0.0.1:1", "in=", "in=/x:1"] {
        let error = load(None, env(&[("LOGD_KAFKA__LISTENERS", wrong)]), vec![]);
        let error = error.unwrap_err().to_string();
        assert!(error.contains("each NAME=HOST:PORT"), "{wrong}: {error}");
    }
}
