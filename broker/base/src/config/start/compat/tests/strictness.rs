//! A translated configuration is never less secure, durable or long-lived than it was in Kafka, and nothing else stops it.

use super::*;

const APACHE_FILE: &str = "/mnt/shared/config/server.properties";
const BITNAMI_FILES: [&str; 2] = [
    "/bitnami/kafka/config/server.properties",
    "/opt/bitnami/kafka/config/server.properties",
];

/// One broker without KRaft, in the image.
fn single(lines: &str) -> Result<Config, String> {
    let loaded = load(&[&dockerfile_variables(), SWITCH, lines], &[])?;
    Ok(loaded.resolve().unwrap())
}

#[test]
fn a_mounted_file_is_read_or_named() {
    for path in [APACHE_FILE, BITNAMI_FILES[0], BITNAMI_FILES[1]] {
        let file = [(path, "log.retention.ms=-1")];
        let loaded = load(&[SWITCH], &file).unwrap();
        assert_eq!(loaded.raw.topics.retention_ms, -1, "{path}");
        assert_eq!(loaded.warnings, [""; 0]);
        refused(load(&[&dockerfile_variables()], &file), path);
        let beside = [file[0], ("/p", "")];
        let other = load(&[SWITCH, "LOGD_COMPAT__SERVER_PROPERTIES=/p"], &beside).unwrap();
        assert!(other.warnings[0].contains(path));
    }
    let path = "/etc/kafka/server.properties";
    assert!(load(&[SWITCH], &[(path, "")]).unwrap().warnings[0].contains(path));
    refused(
        load(&[SWITCH], &BITNAMI_FILES.map(|p| (p, ""))),
        "remove one",
    );
}

#[test]
fn variables_of_two_images_must_agree() {
    let plain = "KAFKA_LOG_RETENTION_HOURS=-1";
    for (other, expected) in [
        ("KAFKA_CFG_LOG_RETENTION_HOURS=1", "sets another value"),
        ("KAFKA_CFG_LOG_RETENTION_HOURS=", "sets another value"),
        ("KAFKA_CFG_LOG_RETENTION_MS=1000", "sets the same"),
    ] {
        refused(load(&[SWITCH, plain, other], &[]), expected);
    }
    for same in [
        "KAFKA_CFG_LOG_RETENTION_HOURS=-1\nCLUSTER_ID=a\nKAFKA_CLUSTER_ID=b",
        "KAFKA_CFG_LOG_RETENTION_MS=-1",
    ] {
        let loaded = load(&[SWITCH, plain, same], &[]).unwrap();
        assert_eq!(loaded.raw.topics.retention_ms, -1);
    }
}

#[test]
fn a_variable_that_the_image_ignores_beside_its_file_has_no_effect() {
    let text = "log.retention.hours=-1\nnum.partitions=3";
    for path in BITNAMI_FILES {
        let with = |lines: &str| load(&[SWITCH, lines], &[(path, text)]);
        for line in [
            "KAFKA_CFG_LOG_RETENTION_HOURS=1",
            "KAFKA_LOG_RETENTION_HOURS=1",
            "KAFKA_CFG_LOG_RETENTION_BYTES=1000",
            "KAFKA_CFG_ALLOW_EVERYONE_IF_NO_ACL_FOUND=true",
        ] {
            refused(with(line), "ignores this variable");
        }
        let harmless = "KAFKA_CFG_NUM_PARTITIONS=3\nKAFKA_CFG_LOG_RETENTION_HOURS=
            KAFKA_CFG_NUM_IO_THREADS=4\nKAFKA_HEAP_OPTS=-Xmx1g\nKAFKA_ENABLE_KRAFT=yes";
        assert_eq!(with(harmless).unwrap().raw.topics.retention_ms, -1);
        let named = format!("LOGD_COMPAT__SERVER_PROPERTIES={path}\nKAFKA_CFG_NUM_PARTITIONS=4");
        assert_eq!(with(&named).unwrap().raw.topics.default_partitions, 4);
    }
    let with = |line| load(&[SWITCH, line], &[(APACHE_FILE, text)]);
    refused(with("KAFKA_CFG_NUM_PARTITIONS=4"), "ignores this variable");
    let topics = with("KAFKA_NUM_PARTITIONS=4").unwrap().raw.topics;
    assert_eq!(topics.default_partitions, 4);
}

#[test]
fn bitnamis_demand_for_client_certificates_is_never_dropped() {
    let required = "KAFKA_TLS_CLIENT_AUTH=required";
    let with = |lines: &[&str]| single(&[&[required, STORES][..], lines].concat().join("\n"));
    let listener = "KAFKA_CFG_LISTENERS=SSL://:9092";
    for lines in [
        &["KAFKA_LISTENERS=SSL://:9092"][..],
        &[listener, "KAFKA_SSL_CLIENT_AUTH=none"][..],
    ] {
        refused(with(lines), "need no certificate");
    }
    for (line, expected) in [
        ("", ClientCertificates::Required),
        ("KAFKA_CFG_SSL_CLIENT_AUTH=none", ClientCertificates::None),
        ("KAFKA_TLS_SSL_CLIENT_AUTH=none", ClientCertificates::None),
    ] {
        let config = with(&[listener, line]).unwrap();
        let terms = &config.kafka.listeners[0].terms;
        assert_eq!(terms.client_certificates, expected, "{line}");
    }
    let text = "listeners=SSL://127.0.0.1:9092\nssl.keystore.location=/keys.p12\nssl.truststore.location=/trust.p12";
    let beside = |text: &str| load(&[SWITCH, required], &[(BITNAMI_FILES[0], text)]);
    refused(beside(text), "need no certificate");
    let complete = format!("{text}\nssl.client.auth=required");
    assert_eq!(beside(&complete).err(), None);
    // Release 748e095 required certificates here.
    let same = "KAFKA_CFG_LISTENERS=SSL://127.0.0.1:9092";
    let implied = |text: &str| load(&[SWITCH, same], &[(BITNAMI_FILES[0], text)]);
    refused(implied(text), "unclear whether clients need certificates");
    assert_eq!(
        implied(&format!("{text}\nssl.client.auth=none")).err(),
        None
    );
}

#[test]
fn bitnamis_jaas_file_applies_beside_its_mounted_properties() {
    let properties = "listeners=SASL_PLAINTEXT://127.0.0.1:9092\nsasl.enabled.mechanisms=PLAIN";
    let jaas = format!("KafkaServer {{ {PLAIN} user_ann=\"hunter2\"; }};");
    let files = [
        (BITNAMI_FILES[0], properties),
        ("/bitnami/kafka/config/kafka_jaas.conf", &jaas),
    ];
    let loaded = load(&[SWITCH, "LOGD_AUTH__CLEARTEXT_WITHOUT_TLS=true"], &files).unwrap();
    assert_eq!(users(&loaded.resolve().unwrap()), [("ann", "hunter2")]);
}

#[test]
fn bitnamis_first_users_apply_beside_its_mounted_properties_on_request() {
    let text = "listeners=SASL_PLAINTEXT://127.0.0.1:9092\nsasl.enabled.mechanisms=SCRAM-SHA-512";
    let ann = "KAFKA_CLIENT_USERS=ann\nKAFKA_CLIENT_PASSWORDS=hunter2";
    let with = |line: &str| load(&[SWITCH, ann, line], &[(BITNAMI_FILES[0], text)]);
    refused(with(""), "ignores this variable");
    let loaded = with("KAFKA_KRAFT_BOOTSTRAP_SCRAM_USERS=true").unwrap();
    assert_eq!(users(&loaded.resolve().unwrap()), [("ann", "hunter2")]);
}

#[test]
fn the_images_open_ports_do_not_survive_a_restricted_configuration() {
    let secured = |inside: &str| {
        format!(
            "KAFKA_LISTENERS=IN://{inside}:29092,OUT_SIDE://:9092\nKAFKA_INTER_BROKER_LISTENER_NAME=IN
            KAFKA_SASL_ENABLED_MECHANISMS=SCRAM-SHA-512\n{}",
            protocols("PLAINTEXT", "SASL_PLAINTEXT")
        )
    };
    let config = single(&secured("127.0.0.1")).unwrap();
    assert!(config.rpc.addr.ip().is_loopback() && !config.written.node.insecure);
    let with_service = secured("127.0.0.1") + "\nLOGD_ZOOKEEPER__LISTEN=0.0.0.0:2181";
    let config = single(&with_service).unwrap();
    assert!(config.rpc.addr.ip().is_loopback() && config.admin.probes_only);
    let authorizer = "KAFKA_AUTHORIZER_CLASS_NAME=kafka.security.authorizer.AclAuthorizer";
    for lines in [
        &secured("192.0.2.1"),
        "KAFKA_LISTENERS=PLAINTEXT://localhost:9092",
        &format!("KAFKA_LISTENERS=PLAINTEXT://:9092\n{authorizer}"),
        authorizer,
    ] {
        let config = single(lines).unwrap();
        assert!(config.rpc.addr.ip().is_loopback(), "{lines}");
        assert!(config.admin.probes_only, "{lines}");
        let opened = single(&format!("{lines}\nLOGD_RPC__TLS=off")).unwrap();
        assert!(opened.rpc.addr.ip().is_unspecified(), "{lines}");
    }
    let open = single("KAFKA_LISTENERS=PLAINTEXT://:9092").unwrap();
    assert!(open.rpc.addr.ip().is_unspecified() && !open.admin.probes_only);
    let advertised = "KAFKA_LISTENERS=PLAINTEXT://192.0.2.1:9092\nLOGD_RPC__ADVERTISE=kafka:9645";
    assert!(single(advertised).unwrap().rpc.addr.ip().is_unspecified());
    refused(single("KAFKA_HOST_NAME=127.0.0.1"), "`listeners`");

    let local = "KAFKA_LISTENERS=IN://127.0.0.1:9092,OUT_SIDE://:9094,CONTROLLER://:9093";
    let config = in_image(&[ALONE, local], &[]).unwrap();
    assert!(config.rpc.addr.ip().is_loopback());
    refused(in_image(&[authorizer], &[]), "LOGD_RPC__TLS=off");
    in_image(&[authorizer, "LOGD_RPC__TLS=off"], &[]).unwrap();
}

#[test]
fn an_empty_value_applies_where_it_has_a_meaning() {
    let file = [("/p", "log.cleanup.policy=compact")];
    let over_file = "LOGD_COMPAT__SERVER_PROPERTIES=/p\nKAFKA_LOG_CLEANUP_POLICY=";
    for loaded in [
        from_file("log.cleanup.policy="),
        load(&[SWITCH, over_file], &file),
    ] {
        assert_eq!(loaded.unwrap().raw.kafka_names["log.cleanup.policy"], "");
    }
    let config = single("KAFKA_SSL_PRINCIPAL_MAPPING_RULES=").unwrap();
    assert_eq!(config.auth.certificate_rules.principal("CN=a"), None);
    let none = "KAFKA_SASL_ENABLED_MECHANISMS=PLAIN\nKAFKA_LISTENER_NAME_OUT__SIDE_SASL_ENABLED_MECHANISMS=";
    let sasl = protocols("PLAINTEXT", "SASL_SSL");
    refused(in_image(&[&sasl, STORES, none], &[]), "names no mechanism");
}

fn with_tokens(lines: &str, files: &[(&str, &str)]) -> Result<Config, String> {
    let oauth = "KAFKA_SASL_ENABLED_MECHANISMS=OAUTHBEARER
        KAFKA_SASL_OAUTHBEARER_JWKS_ENDPOINT_URL=https://id.example.org/keys
        KAFKA_SASL_OAUTHBEARER_EXPECTED_AUDIENCE=kafka
        KAFKA_SASL_OAUTHBEARER_EXPECTED_ISSUER=https://id.example.org";
    in_image(
        &[&protocols("PLAINTEXT", "SASL_SSL"), STORES, oauth, lines],
        files,
    )
}

#[test]
fn nothing_that_rejects_tokens_or_certificates_is_dropped() {
    for prefix in [
        "",
        "LISTENER_NAME_OUT__SIDE_",
        "LISTENER_NAME_OUT__SIDE_OAUTHBEARER_",
    ] {
        let with = |rest: &str| with_tokens(&format!("KAFKA_{prefix}SASL_OAUTHBEARER_{rest}"), &[]);
        refused(
            with("JWT_VALIDATOR_CLASS=org.example.Scopes"),
            "Java classes",
        );
        refused(with("EXPECTED_SCOPE=kafka"), "no such setting for tokens");
        with("JWT_VALIDATOR_CLASS=org.apache.kafka.common.security.oauthbearer.BrokerJwtValidator")
            .unwrap();
    }
    let ssl = protocols("SSL", "SSL");
    for (line, expected) in [
        ("KAFKA_SSL_TRUSTMANAGER_ALGORITHM=Spiffe", "Java classes"),
        (
            "KAFKA_OPTS=-Dcom.sun.net.ssl.checkRevocation=true",
            "revocation",
        ),
    ] {
        refused(in_image(&[&ssl, STORES, line], &[]), expected);
    }
    let checks = "KAFKA_OPTS=-Dcom.sun.net.ssl.checkRevocation=true";
    refused(in_image(&[&ssl, STORES, checks], &[]), "LOGD_TLS__CRL_FILE");
    in_image(&[&ssl, STORES, checks, "LOGD_TLS__CRL_FILE=ca.crl"], &[]).unwrap();
}

#[test]
fn the_jwks_url_is_trusted_as_in_the_jaas_entry() {
    let module = |options: &str| {
        format!(
            "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required {options};"
        )
    };
    let inline = |options: &str| {
        format!(
            "KAFKA_LISTENER_NAME_OUT__SIDE_OAUTHBEARER_SASL_JAAS_CONFIG={}",
            module(options)
        )
    };
    let ca_file = |lines: &str, files: &[(&str, &str)]| {
        with_tokens(lines, files).unwrap().written.oauth.ca_file
    };
    let pem = "ssl.truststore.location=\"/idp.pem\" ssl.truststore.type=\"PEM\"";
    assert_eq!(ca_file(&inline(pem), &[]), "/idp.pem");
    assert_eq!(ca_file(&inline("clientId=\"a\""), &[]), "");
    let file = format!("KafkaServer {{ {} }};", module(pem));
    let options = "KAFKA_OPTS=-Djava.security.auth.login.config=/jaas";
    assert_eq!(ca_file(options, &[("/jaas", &file)]), "/idp.pem");
    let unused = format!(
        "KafkaServer {{ {} }};",
        module("clientSecret=\"${secret}\"")
    );
    assert_eq!(ca_file(options, &[("/jaas", &unused)]), "");
    for lines in [
        &inline("ssl.truststore.location=\"/idp.p12\" ssl.truststore.password=\"hunter2\""),
        "KAFKA_OPTS=-Djavax.net.ssl.trustStore=/idp.p12",
    ] {
        refused(with_tokens(lines, &[]), "LOGD_OAUTH__CA_FILE");
        assert_eq!(
            ca_file(&format!("{lines}\nLOGD_OAUTH__CA_FILE=/ca"), &[]),
            "/ca"
        );
    }
}

#[test]
fn internal_topics_have_three_replicas_unless_kafka_had_another_number() {
    for (text, expected) in [
        ("default.replication.factor=1", (3, 3)),
        (
            "default.replication.factor=2\noffsets.topic.replication.factor=1",
            (1, 3),
        ),
        ("transaction.state.log.replication.factor=5", (0, 5)),
    ] {
        let t = from_file(text).unwrap().raw.topics;
        let factors = (
            t.offsets_replication_factor,
            t.transactions_replication_factor,
        );
        assert_eq!(factors, expected, "{text}");
    }
}

#[test]
fn a_number_out_of_range_is_adjusted_with_a_warning() {
    for (line, key, expected) in [
        (
            "max.connections=2147483647",
            "limits.max_connections",
            "1048576",
        ),
        (
            "queued.max.request.bytes=-1",
            "limits.in_flight_bytes",
            "134217728",
        ),
        (
            "socket.request.max.bytes=2147483647",
            "limits.max_frame_bytes",
            "1073741824",
        ),
        (
            "socket.request.max.bytes=2147483647",
            "limits.in_flight_bytes",
            "1073741824",
        ),
        (
            "connections.max.idle.ms=-1",
            "limits.idle_timeout_ms",
            "31622400000",
        ),
        (
            "log.segment.bytes=2147483647",
            "topics.segment_bytes",
            "1073741824",
        ),
        (
            "log.cleaner.backoff.ms=0",
            "storage.compaction_check_interval_ms",
            "100",
        ),
        (
            "max.connection.creation.rate=0",
            "kafka.connection_rate_max",
            "1",
        ),
    ] {
        let loaded = from_file(line).unwrap();
        assert_eq!(
            crate::config::start::texts(&loaded.raw)[key],
            expected,
            "{line}"
        );
        assert!(loaded.warnings[0].contains(line), "{:?}", loaded.warnings);
    }
    let large = from_file("socket.request.max.bytes=200000000").unwrap();
    assert_eq!(large.raw.limits.in_flight_bytes, 200_000_000);
}

#[test]
fn only_what_would_be_weaker_stops_the_start() {
    for line in [
        "listener.name.a.max.connections=5",
        "listener.name.sasl_ssl.num.network.threads=5",
        "max.connections.per.ip=10\nmax.connections.per.ip.overrides=a:100,[::1]:10",
        "transaction.two.phase.commit.enable=true",
        "transaction.state.log.replication.factor=5\ntransaction.state.log.min.isr=3",
        "leader.replication.throttled.rate=1000",
        "group.consumer.migration.policy=DISABLED",
    ] {
        assert_eq!(from_file(line).err(), None, "{line}");
    }
    for (line, expected) in [
        ("max.connections=0", "max_connections"),
        ("max.connections.per.ip.overrides=a:0", "one limit"),
        (
            "log.retention.check.interval.ms=9223372036854775807",
            "retention_check",
        ),
        (
            "log.cleaner.backoff.ms=9223372036854775807",
            "compaction_check",
        ),
        (
            "offsets.retention.check.interval.ms=9223372036854775807",
            "always expires",
        ),
        ("log.cleaner.threads=0", "always compacted"),
        ("transaction.state.log.min.isr=3", "majority"),
        ("listeners.file=/run/listeners", "write its value"),
    ] {
        refused(from_file(line), expected);
    }
}

#[test]
fn a_line_that_kafka_ignores_for_its_name_is_never_applied() {
    let file = |line: &str| {
        from_file(&format!(
            "listeners=IN_SIDE://127.0.0.1:9092\nlistener.security.protocol.map=IN_SIDE:SASL_PLAINTEXT\n\
             sasl.enabled.mechanisms=SCRAM-SHA-512\nlog.retention.hours=720\n{line}"
        ))
    };
    let session = "listener.name.in_side.scram-sha-512.connections.max.reauth.ms";
    let everyone = "allow.everyone.if.no.acl.found";
    for (written, value, exact) in [
        ("Log.retention.hours", "1", "log.retention.hours"),
        ("Log.retention.hours", "", "log.retention.hours"),
        ("log.retention_ms", "60000", "log.retention.ms"),
        ("log..retention-ms", "60000", "log.retention.ms"),
        ("Allow.everyone.if.no.acl.found", "true", everyone),
        (&session.replace("in_side", "IN_SIDE"), "60000", session),
        (&session.replace("in_side", "in.side"), "60000", session),
        (&session.replace('-', "_"), "60000", session),
    ] {
        let error = file(&format!("{written}={value}")).err().unwrap();
        let expected = format!("ignores the name {written}: remove the line, or write {exact} ");
        assert!(
            error.contains("/p:5") && error.contains(&expected),
            "{error}"
        );
        file(&format!("{exact}={value}")).unwrap();
    }
    refused(file("create.topics=a:1:1"), "Kafka ignores it in this file");
    for without_effect in [
        "zookeeper.clientCnxnSocket=x",
        "plugin.bucket_name=x",
        "Num.partitions=1\nnum.partitions=2",
    ] {
        file(without_effect).unwrap();
    }
}
