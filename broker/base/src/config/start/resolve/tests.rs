use super::*;
use crate::config::fixtures::with;
use crate::config::sections::listener::RawListener;

#[test]
fn the_defaults_are_a_working_broker_on_loopback() {
    let config = with(|_| {}).unwrap();
    assert_eq!(
        config.kafka.listeners[0].addr,
        "127.0.0.1:9092".parse().unwrap()
    );
    assert!(config.warnings.is_empty());
}

#[test]
fn listening_beyond_this_machine_needs_a_word() {
    assert!(matches!(
        with(|r| r.kafka.addr = "0.0.0.0:9092".into()),
        Err(ConfigError::Exposed { .. })
    ));
    let config = with(|r| {
        r.kafka.addr = "0.0.0.0:9092".into();
        r.node.insecure = true;
    })
    .unwrap();
    assert!(
        config.warnings[0].contains("--advertise"),
        "{:?}",
        config.warnings
    );
}

#[test]
fn an_advertised_address_that_cannot_work_is_said() {
    let warned = |advertise: &str| {
        let config = with(|r| {
            r.kafka.addr = "0.0.0.0:9092".into();
            r.kafka.advertise = advertise.into();
            r.node.insecure = true;
        })
        .unwrap();
        !config.warnings.is_empty()
    };
    assert!(warned("0.0.0.0:9092") && warned("localhost:9092") && warned("127.0.0.1:9092"));
    assert!(!warned("logd.example.org:9092"));
}

#[test]
fn seeds_are_addresses_and_need_one_to_come_back_to() {
    let seeds = || vec!["a:9645".to_owned(), "b:9645".to_owned()];
    assert_eq!(
        with(|r| r.node.seeds = seeds()).unwrap().node.seeds,
        seeds()
    );
    assert!(matches!(
        with(|r| r.node.seeds = vec!["a".into()]),
        Err(ConfigError::Address { .. })
    ));
    let everywhere = |advertise: &str| {
        with(|r| {
            r.node.seeds = seeds();
            r.node.insecure = true;
            r.rpc.addr = "0.0.0.0:9645".into();
            r.rpc.advertise = advertise.into();
        })
    };
    assert!(matches!(
        everywhere(""),
        Err(ConfigError::NoRpcAdvertise(_))
    ));
    let advertised = everywhere("a:9645").unwrap().rpc.advertise;
    assert_eq!(advertised, Some(("a".into(), 9645)));
}

#[test]
fn values_that_cannot_work_are_refused_with_the_range() {
    let error = with(|r| r.topics.default_partitions = 0)
        .unwrap_err()
        .to_string();
    assert_eq!(
        error,
        "`topics.default_partitions` is 0, must be from 1 to 10000"
    );
    assert!(with(|r| r.limits.in_flight_bytes = 1024).is_err());
    assert!(with(|r| r.topics.max_message_bytes = 1 << 31).is_err());
    assert!(with(|r| r.topics.retention_ms = -2).is_err());
    assert!(with(|r| r.limits.max_connections = usize::MAX).is_err());
    assert!(with(|r| r.limits.idle_timeout_ms = u64::MAX).is_err());
    assert!(with(|r| r.log.format = "xml".into()).is_err());
    assert!(with(|r| r.kafka.replica_selector = "any".into()).is_err());
    assert!(matches!(
        with(|r| r.admin.addr = "nowhere".into()),
        Err(ConfigError::Address { .. })
    ));
}

#[test]
fn offsets_that_are_to_be_kept_for_ever_are() {
    let config = with(|r| r.group.offsets_retention_minutes = i64::MAX).unwrap();
    assert_eq!(config.group.offsets_retention_ms, i64::MAX);
    assert!(with(|r| r.group.offsets_retention_minutes = 0).is_err());
}

#[test]
fn a_dynamic_change_keeps_the_adjustments_of_startup() {
    let mut config = with(|raw| raw.tls.cert_file = "broker.p12".into()).unwrap();
    config.tls.as_mut().unwrap().key = "other".into();
    config.first_users.file = Some("users".into());
    (config.rpc.by_flag, config.rpc.tls) = (true, TlsMode::Optional);
    config.admin.probes_only = true;
    config.limits.requests_in_flight_is_set = true;
    (config.storage.open_segments_max, config.connections_room) = (7, 20_000);
    let changed = config.changed(&config.written).unwrap();
    assert_eq!(format!("{changed:?}"), format!("{config:?}"));
}

#[test]
fn two_listeners_may_not_share_a_name() {
    let l = |addr: &str| RawListener {
        name: "x".into(),
        addr: addr.into(),
        ..RawListener::default()
    };
    assert_eq!(
        with(|r| r.kafka.listeners = vec![l("127.0.0.1:1"), l("127.0.0.1:2")]).unwrap_err(),
        ConfigError::ListenerTwice("x".into())
    );
}

#[test]
fn the_zookeeper_listener_is_off_by_default_and_exposed_only_if_secured() {
    assert!(with(|_| {}).unwrap().zookeeper.listener.is_none());
    let exposed = |change: fn(&mut RawConfig)| {
        with(|raw| {
            raw.zookeeper.listen = "0.0.0.0:2181".into();
            change(raw);
        })
    };
    assert_eq!(exposed(|_| {}).unwrap_err().key(), "zookeeper.listen");
    assert!(exposed(|raw| raw.node.insecure = true).is_ok());
    let secured = exposed(|raw| {
        raw.tls.cert_file = "broker.crt".into();
        raw.tls.key_file = "broker.key".into();
        raw.tls.ca_file = "ca.crt".into();
    })
    .unwrap();
    let mut weakened = secured.written.clone();
    weakened.auth.required = false;
    assert_eq!(
        secured.changed(&weakened).unwrap_err().key(),
        "zookeeper.listen"
    );
}

#[test]
fn the_s3_listener_is_off_by_default_and_needs_a_key_file_and_security() {
    assert!(with(|_| {}).unwrap().s3.listener.is_none());
    let with_s3 = |listen: &str, key_file: &str, insecure| {
        with(|raw| {
            (raw.s3.listen, raw.s3.key_file) = (listen.into(), key_file.into());
            raw.node.insecure = insecure;
        })
    };
    let no_key_file = with_s3("127.0.0.1:9000", "", false).unwrap_err();
    assert!(no_key_file.to_string().contains("s3.key_file"));
    assert!(with_s3("127.0.0.1:9000", "s3.key", false).is_ok());
    let exposed = with_s3("0.0.0.0:9000", "s3.key", false).unwrap_err();
    assert_eq!(exposed.key(), "s3.listen");
    assert!(with_s3("0.0.0.0:9000", "s3.key", true).is_ok());
}
