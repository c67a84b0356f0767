mod broker_settings;
mod kerberos;
mod strictness;
mod unapplied;

use super::host::Host;
use super::translator::IMAGE_DEFAULTS;
use crate::config::start::layers::load_on;
use crate::config::start::{
    Acls, ClientCertificates, Config, LoadedConfig, Origin, Password, Secret, TlsMode, mistakes,
};
use logd_text::Text;
use std::io;
use std::path::Path;

/// Files by path. A directory exists if a file is in it.
struct FakeHost<'a>(&'a [(&'a str, &'a str)]);

impl Host for FakeHost<'_> {
    fn name(&self) -> String {
        "this-host".into()
    }

    fn exists(&self, path: &Path) -> bool {
        self.0
            .iter()
            .any(|file| Path::new(file.0).starts_with(path))
    }

    fn open(&self, path: &Path) -> io::Result<Text> {
        let file = self.0.iter().find(|file| Path::new(file.0) == path);
        Ok(Text::decode(
            file.ok_or(io::ErrorKind::NotFound)?.1.as_bytes(),
        ))
    }
}

const SWITCH: &str = "LOGD_COMPAT__KAFKA_ENVIRONMENT=true";

/// Node 2 of three, with plaintext listeners.
const CLUSTER: &str = "KAFKA_PROCESS_ROLES=broker,controller
    KAFKA_NODE_ID=2
    KAFKA_CONTROLLER_QUORUM_VOTERS=1@a:9093, 2@b:9193, 3@[fd00::3]:9093
    KAFKA_CONTROLLER_LISTENER_NAMES=CONTROLLER
    KAFKA_INTER_BROKER_LISTENER_NAME=IN
    KAFKA_LISTENERS=IN://:9092,out_side://0.0.0.0:9094,CONTROLLER://:9093
    KAFKA_ADVERTISED_LISTENERS=IN://:9092,OUT_SIDE://example.org:19094
    KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=IN:PLAINTEXT,OUT_SIDE:PLAINTEXT,CONTROLLER:PLAINTEXT";

const ALONE: &str = "KAFKA_CONTROLLER_QUORUM_VOTERS=2@b:9093";

const STORES: &str = "KAFKA_SSL_KEYSTORE_LOCATION=/keys.p12
    KAFKA_SSL_KEYSTORE_PASSWORD=hunter2-keys
    KAFKA_SSL_TRUSTSTORE_LOCATION=/trust.p12
    KAFKA_SSL_TRUSTSTORE_PASSWORD=hunter2-trust";

const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";

fn protocols(inside: &str, outside: &str) -> String {
    format!(
        "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=IN:{inside},OUT_SIDE:{outside},CONTROLLER:PLAINTEXT"
    )
}

fn dockerfile_variables() -> String {
    let variable = |(key, value): (&str, &str)| {
        format!("LOGD_{}={value}\n", key.to_uppercase().replace('.', "__"))
    };
    IMAGE_DEFAULTS.map(variable).concat() + "LOGD_COMPAT__CONTAINER_IMAGE=true"
}

/// `blocks`: lines of `NAME=value`, where a later line replaces an earlier one. Errors are joined by line breaks.
fn load(blocks: &[&str], files: &[(&str, &str)]) -> Result<LoadedConfig, String> {
    let lines = blocks.iter().flat_map(|block| block.lines());
    let pairs = lines.filter_map(|line| line.trim().split_once('='));
    let env: std::collections::BTreeMap<_, _> = pairs.collect();
    let env = env.into_iter().map(|(k, v)| (k.to_owned(), v.to_owned()));
    let (loaded, wrong) = load_on(&FakeHost(files), None, env, vec![]);
    let mut errors: Vec<String> = wrong.iter().map(ToString::to_string).collect();
    if loaded.is_whole {
        errors.extend(mistakes(&loaded.raw).iter().map(|m| loaded.placed(m)));
    }
    let shown = format!("{errors:?} {loaded:?} {:?}", loaded.resolve());
    assert!(!shown.contains("hunter2"), "{shown}");
    match errors.is_empty() {
        true => Ok(loaded),
        false => Err(errors.join("\n")),
    }
}

fn in_image(blocks: &[&str], files: &[(&str, &str)]) -> Result<Config, String> {
    let image = dockerfile_variables();
    let loaded = load(
        &[&[image.as_str(), SWITCH, CLUSTER][..], blocks].concat(),
        files,
    )?;
    Ok(loaded.resolve().unwrap())
}

fn from_file(text: &str) -> Result<LoadedConfig, String> {
    load(&["LOGD_COMPAT__SERVER_PROPERTIES=/p"], &[("/p", text)])
}

#[track_caller]
fn refused<T>(result: Result<T, String>, expected: &str) {
    let error = result.err().expect("an error");
    assert!(error.contains(expected), "{expected}: {error}");
}

fn users(config: &Config) -> Vec<(&str, &str)> {
    let users = config.first_users.inline.iter();
    users
        .map(|(name, password)| (name.as_str(), password.expose()))
        .collect()
}

fn inline(password: &str) -> Option<Password> {
    Some(Password::Inline(Secret::new(password)))
}

#[test]
fn the_image_defaults_are_those_of_the_dockerfile() {
    let dockerfile = include_str!("../../../../../../docker/Dockerfile");
    let words = dockerfile
        .lines()
        .filter(|l| !l.starts_with('#'))
        .flat_map(str::split_whitespace);
    let mut found: Vec<&str> = words.filter(|word| word.starts_with("LOGD_")).collect();
    let expected = dockerfile_variables();
    let mut expected: Vec<&str> = expected.lines().collect();
    found.sort_unstable();
    expected.sort_unstable();
    assert_eq!(found, expected);
}

#[test]
fn without_the_switch_variables_are_named_and_change_nothing() {
    let services = "KAFKA_PORT=tcp://10.0.0.1:9092\nKAFKA_SERVICE_HOST=10.0.0.1";
    let loaded = load(&[STORES, services, "KAFKA_LOG_RETENTION_MS=-1"], &[]).unwrap();
    assert_eq!(loaded.raw, Default::default());
    let [warning] = &loaded.warnings[..] else {
        panic!("{:?}", loaded.warnings)
    };
    assert!(warning.contains("KAFKA_LOG_RETENTION_MS, KAFKA_SSL_") && warning.contains(SWITCH));
    assert!(!warning.contains("KAFKA_PORT"), "{warning}");
    assert!(load(&[SWITCH, services], &[]).unwrap().warnings.is_empty());
}

#[test]
fn a_combined_node_serves_brokers_on_its_controller_listener() {
    let config = in_image(&[], &[]).unwrap();
    assert_eq!(config.node.seeds, ["a:9093", "b:9193", "[fd00::3]:9093"]);
    assert_eq!(config.rpc.addr.to_string(), "0.0.0.0:9093");
    assert_eq!(config.rpc.advertise, Some(("b".into(), 9193)));
    let listeners = config.written.kafka.listeners.iter();
    let listeners: Vec<_> = listeners
        .map(|l| format!("{} {} {}", l.name, l.addr, l.advertise))
        .collect();
    assert_eq!(
        listeners,
        [
            "IN 0.0.0.0:9092 this-host:9092",
            "OUT_SIDE 0.0.0.0:9094 example.org:19094"
        ]
    );
    assert!(!config.admin.probes_only);
}

#[test]
fn separate_roles_become_witnesses_and_brokers() {
    let controller = "KAFKA_PROCESS_ROLES=controller\nKAFKA_LISTENERS=CONTROLLER://:9093\nKAFKA_ADVERTISED_LISTENERS=";
    refused(in_image(&[controller], &[]), "no dedicated controllers");
    let seeds = "LOGD_NODE__SEEDS=a:9645,b:9645\nLOGD_RPC__ADVERTISE=w:9645";
    let config = in_image(&[controller, seeds], &[]).unwrap();
    assert!(config.node.witness && config.kafka.listeners[0].addr.ip().is_loopback());
    let config = in_image(&["KAFKA_PROCESS_ROLES=broker\nKAFKA_NODE_ID=7"], &[]).unwrap();
    assert_eq!((config.node.witness, config.node.seeds.len()), (false, 3));
    assert_eq!(config.rpc.advertise, Some(("this-host".into(), 9645)));
}

#[test]
fn zookeeper_mode_needs_seeds() {
    let mode =
        "KAFKA_PROCESS_ROLES=\nKAFKA_CONTROLLER_QUORUM_VOTERS=\nKAFKA_ZOOKEEPER_CONNECT=zk:2181";
    refused(in_image(&[mode], &[]), "LOGD_NODE__SEEDS");
    let config = in_image(&[mode, "LOGD_NODE__SEEDS=a:9645,this-host:9645"], &[]).unwrap();
    assert_eq!(config.rpc.advertise, Some(("this-host".into(), 9645)));
}

#[test]
fn outside_the_image_a_plaintext_listener_needs_insecure() {
    refused(
        load(&[SWITCH, CLUSTER], &[]),
        "environment KAFKA_LISTENERS: `kafka.listeners.IN.addr`",
    );
    refused(load(&[SWITCH, CLUSTER], &[]), "LOGD_NODE__INSECURE=true");
    assert!(load(&[SWITCH, CLUSTER, "LOGD_NODE__INSECURE=true"], &[]).is_ok());
}

#[test]
fn the_inter_broker_port_is_as_protected_as_in_kafka() {
    let ssl = protocols("SSL", "PLAINTEXT");
    let config = in_image(&[&ssl, STORES], &[]).unwrap();
    assert_eq!(config.rpc.tls, TlsMode::On);
    assert_eq!(config.rpc.peers[..2], ["dns:a", "dns:b"]);
    let files = config.tls.unwrap();
    assert_eq!(
        (files.key_password, files.ca_password),
        (inline("hunter2-keys"), inline("hunter2-trust"))
    );
    refused(
        in_image(&[&ssl, STORES, "KAFKA_SSL_TRUSTSTORE_LOCATION="], &[]),
        "ssl.truststore.location",
    );
    refused(
        in_image(&[&ssl, STORES, "KAFKA_PROCESS_ROLES=broker"], &[]),
        "LOGD_RPC__PEERS",
    );

    let sasl = protocols("SASL_SSL", "SASL_SSL") + "\nKAFKA_SASL_ENABLED_MECHANISMS=SCRAM-SHA-512";
    refused(in_image(&[&sasl, STORES], &[]), "LOGD_RPC__TLS=on");
    let config = in_image(&[&sasl, STORES, "LOGD_RPC__TLS=on"], &[]).unwrap();
    assert!(config.rpc.tls == TlsMode::On && !config.written.node.insecure);
    let config = in_image(&[&sasl, STORES, ALONE], &[]).unwrap();
    assert!(config.rpc.addr.ip().is_loopback() && config.node.seeds.is_empty());
    assert!(config.admin.probes_only && !config.written.node.insecure);
    refused(
        in_image(&[&sasl, STORES, ALONE, "LOGD_RPC__ADDR=0.0.0.0:1"], &[]),
        "LOGD_RPC__TLS",
    );
}

#[test]
fn a_listener_has_its_own_stores_and_client_authentication() {
    let own = "KAFKA_LISTENER_NAME_OUT__SIDE_SSL_KEYSTORE_LOCATION=/public.p12
        KAFKA_LISTENER_NAME_OUT__SIDE_SSL_KEYSTORE_PASSWORD=hunter2-public
        KAFKA_LISTENER_NAME_OUT__SIDE_SSL_CLIENT_AUTH=requested
        KAFKA_SSL_CLIENT_AUTH=required
        KAFKA_SSL_TRUSTSTORE_FILENAME=trust.p12
        KAFKA_SSL_TRUSTSTORE_CREDENTIALS=trust.txt";
    let config = in_image(&[&protocols("SSL", "SSL"), STORES, ALONE, own], &[]).unwrap();
    let [inside, outside] = [0, 1].map(|at| config.kafka.listeners[at].clone());
    assert_eq!(
        (inside.terms.client_certificates, inside.terms.required),
        (ClientCertificates::Required, true)
    );
    assert_eq!(
        (outside.terms.client_certificates, outside.terms.required),
        (ClientCertificates::Requested, false)
    );
    assert_eq!(inside.tls.unwrap().key_password, inline("hunter2-keys"));
    let files = outside.tls.unwrap();
    assert_eq!(
        (files.cert, files.key_password),
        ("/public.p12".into(), inline("hunter2-public"))
    );
    assert_eq!(
        files.ca_password,
        Some(Password::File("/etc/kafka/secrets/trust.txt".into()))
    );
    assert_eq!(config.auth.acls, Acls::Off);
    assert!(config.admin.probes_only);
}

#[test]
fn a_certificate_never_replaces_sasl() {
    let base = protocols("PLAINTEXT", "SASL_SSL") + "\nKAFKA_SASL_ENABLED_MECHANISMS=PLAIN";
    let config = in_image(&[&base, STORES, "KAFKA_SSL_CLIENT_AUTH=required"], &[]).unwrap();
    let terms = &config.kafka.listeners[1].terms;
    assert!(terms.required && terms.client_certificates == ClientCertificates::None);
    assert!(!config.kafka.listeners[0].terms.authenticates() && config.rpc.tls == TlsMode::Off);
    let own = "KAFKA_LISTENER_NAME_OUT__SIDE_SSL_CLIENT_AUTH=required";
    refused(in_image(&[&base, STORES, own], &[]), "without SASL");
}

#[test]
fn users_come_from_jaas_properties_and_files() {
    let base = protocols("SASL_SSL", "SASL_SSL") + "\nKAFKA_SASL_ENABLED_MECHANISMS=PLAIN";
    let options = "KAFKA_OPTS=-Xmx1g -Djava.security.auth.login.config=/jaas";
    let file = format!(
        "KafkaServer {{\n{PLAIN} username=\"x\" password=\"y\"\n user_ann=\"hunter2\";\n}};"
    );
    let load = |more: &str, file: &str| {
        in_image(&[&base, STORES, ALONE, options, more], &[("/jaas", file)])
    };
    assert_eq!(users(&load("", &file).unwrap()), [("ann", "hunter2")]);
    let own = |users| format!("KAFKA_LISTENER_NAME_IN_PLAIN_SASL_JAAS_CONFIG={PLAIN} {users}");
    assert!(load(&own("user_ann=\"hunter2\";"), &file).is_ok());
    let wider = own("user_ann=\"hunter2\" user_admin=\"hunter2\";");
    refused(load(&wider, &file), "differ in the user \"admin\"");
    assert!(
        users(&load(&format!("{wider}\nLOGD_AUTH__FIRST_USER_FILE=/u"), &file).unwrap()).is_empty()
    );
    refused(load(&own("user_ann=\"hunter2\""), &file), "semicolon");
    refused(
        load("", &file.replace("hunter2", "${hunter2}")),
        "replace each",
    );
    refused(
        load("", "Client { a required; };"),
        "no section KafkaServer",
    );
}

#[test]
fn bitnami_has_its_own_users_certificates_and_defaults() {
    let bitnami = "KAFKA_CFG_LISTENERS=SASL_SSL://:9092,SSL://:9094
        KAFKA_CLIENT_USERS=ann,bob
        KAFKA_CLIENT_PASSWORDS=hunter2\\a;hunter2-b
        KAFKA_TLS_TYPE=pem";
    let files = ["keystore.pem", "keystore.key", "truststore.pem"];
    let files = files.map(|name| format!("/opt/bitnami/kafka/config/certs/kafka.{name}"));
    let mounted = files.each_ref().map(|path| (path.as_str(), ""));
    let config = load(&[SWITCH, bitnami], &mounted)
        .unwrap()
        .resolve()
        .unwrap();
    assert_eq!(
        users(&config),
        [("ann", "hunter2\\a"), ("bob", "hunter2-b")]
    );
    let [sasl, ssl] = [0, 1].map(|at| config.kafka.listeners[at].terms.clone());
    assert_eq!(
        (sasl.mechanisms.len(), ssl.client_certificates),
        (3, ClientCertificates::Required)
    );
    assert_eq!(config.tls.unwrap().key, Path::new(&files[1]));
    refused(
        load(&[SWITCH, bitnami, "KAFKA_CLIENT_USERS=ann"], &mounted),
        "one password for each",
    );
}

#[test]
fn oauth_settings_may_have_a_listener_prefix() {
    let oauth = "KAFKA_LISTENER_NAME_OUT__SIDE_SASL_ENABLED_MECHANISMS=OAUTHBEARER
        KAFKA_LISTENER_NAME_OUT__SIDE_OAUTHBEARER_SASL_OAUTHBEARER_JWKS_ENDPOINT_URL=https://id.example.org/keys
        KAFKA_LISTENER_NAME_OUT__SIDE_SASL_OAUTHBEARER_EXPECTED_AUDIENCE=a,b
        KAFKA_LISTENER_NAME_OUT__SIDE_OAUTHBEARER_CONNECTIONS_MAX_REAUTH_MS=60000
        KAFKA_SASL_OAUTHBEARER_EXPECTED_ISSUER=https://id.example.org";
    let raw = in_image(&[&protocols("PLAINTEXT", "SASL_SSL"), STORES, oauth], &[])
        .unwrap()
        .written;
    assert_eq!(
        (raw.oauth.jwks.as_str(), raw.oauth.audience.len()),
        ("https://id.example.org/keys", 2)
    );
    assert_eq!(raw.kafka.listeners[1].session_ms, Some(60_000));
}

#[test]
fn what_cannot_be_honoured_stops_the_start() {
    let base = protocols("PLAINTEXT", "SASL_SSL") + "\nKAFKA_SASL_ENABLED_MECHANISMS=PLAIN";
    let cleartext = protocols("PLAINTEXT", "SASL_PLAINTEXT");
    for (line, expected) in [
        ("KAFKA_SASL_ENABLED_MECHANISMS=", "GSSAPI"),
        (
            "KAFKA_SASL_ENABLED_MECHANISMS=PLAIN,NTLM",
            "remove \"NTLM\"",
        ),
        (cleartext.as_str(), "LOGD_AUTH__CLEARTEXT_WITHOUT_TLS=true"),
        (
            "KAFKA_SASL_SERVER_CALLBACK_HANDLER_CLASS=org.example.Ldap",
            "Java classes",
        ),
        (
            "KAFKA_AUTHORIZER_CLASS_NAME=org.example.Opa",
            "StandardAuthorizer",
        ),
        (
            "KAFKA_PRINCIPAL_BUILDER_CLASS=org.example.Builder",
            "Java classes",
        ),
        ("KAFKA_CONFIG_PROVIDERS=file", "placeholders"),
        ("KAFKA_SSL_ENABLED_PROTOCOLS=TLSv1.3", "TLS 1.2 and 1.3"),
        (
            "KAFKA_SSL_CIPHER_SUITES=TLS_AES_256_GCM_SHA384",
            "cipher suites",
        ),
        ("KAFKA_SSL_KEYSTORE_KEY=hunter2", "only from files"),
        ("KAFKA_SSL_KEYSTORE_TYPE=PKCS11", "PKCS12 and PEM"),
        ("KAFKA_SSL_KEYSTORE_LOCATION=", "set ssl.keystore.location"),
        ("KAFKA_SSL_KEYSTORE_PASSWORD=hunter2\\u", "escape"),
        ("KAFKA_SSL_KEYSTORE_PASSWORD=hunter2\u{fffd}", "not UTF-8"),
        ("KAFKA_SSL_CLIENT_AUHT=required", "no such security setting"),
        (
            "KAFKA_LISTENER_NAME_IN_MAX_CONNECTIONS=0",
            "for one listener",
        ),
        (
            "LOGD_KAFKA__LISTENERS=a=127.0.0.1:1",
            "remove one of the two",
        ),
        ("LOGD_KAFKA__ADDR=127.0.0.1:1", "several listeners"),
        ("KAFKA_LOG_RETENTION_DAYS=30", "no such retention setting"),
        (
            "KAFKA_LOG_RETENTION_BYTES=lots",
            "KAFKA_LOG_RETENTION_BYTES",
        ),
        ("KAFKA_LOG_CLEANER_ENABLE=false", "always compacted"),
        (
            "KAFKA_REMOTE_LOG_STORAGE_SYSTEM_ENABLE=true",
            "tiered storage",
        ),
        ("KAFKA_MIN_INSYNC_REPLICAS=3", "cluster config set"),
        ("KAFKA_LISTENERS=IN://9092", "is not NAME://HOST:PORT"),
        ("KAFKA_LISTENERS=OTHER://:9092", "add the listener OTHER"),
        (
            "KAFKA_LISTENERS=IN://:9092,CONTROLLER://:9093",
            "OUT_SIDE is advertised",
        ),
        (
            "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=IN:TLS",
            "NAME:PROTOCOL",
        ),
        ("KAFKA_NODE_ID=4", "among the voters"),
    ] {
        refused(in_image(&[&base, STORES, line], &[]), expected);
    }
}

#[test]
fn logd_beats_variables_beat_the_file_and_milliseconds_beat_hours() {
    let file = "log.retention.hours=1\nlog.retention.minutes=2\nnum.partitions=2\nlog.roll.hours=1\n\
                log.cleanup.policy=compact\nauto.create.topics.enable=FALSE\nlog.segment.bytes=2000000";
    let variables = "LOGD_COMPAT__SERVER_PROPERTIES=/p
        KAFKA_CFG_NUM_PARTITIONS=4
        LOGD_TOPICS__SEGMENT_BYTES=3000000
        LOGD_KAFKA_NAMES__LOG_CLEANUP_POLICY=delete";
    let loaded = load(&[SWITCH, variables], &[("/p", file)]).unwrap();
    let topics = &loaded.raw.topics;
    assert_eq!(
        (topics.retention_ms, topics.default_partitions),
        (120_000, 4)
    );
    assert_eq!(
        (topics.auto_create, topics.segment_bytes),
        (false, 3_000_000)
    );
    assert_eq!(
        Vec::from_iter(loaded.raw.kafka_names.values()),
        ["delete", "3600000"]
    );
    assert_eq!(
        loaded.origins["topics.retention_ms"],
        Origin::File("/p".into(), 2)
    );
    assert_eq!(
        loaded.without_effect.len(),
        3,
        "{:?}",
        loaded.without_effect
    );
    assert_eq!(
        from_file("log.retention.ms=-2")
            .unwrap()
            .raw
            .topics
            .retention_ms,
        -1
    );
}

#[test]
fn ignored_lines_are_named_once_and_stray_ones_only_by_number() {
    let loaded = from_file(
        "num.io.threads=8\nreplica.lag.time.max.ms=1\nMIIEhunter2\nssl.key.password=hunter2",
    )
    .unwrap();
    let said = [loaded.without_effect, loaded.warnings].concat().join("\n");
    for name in [
        "num.io.threads (/p:1)",
        "replica.lag.time.max.ms (/p:2)",
        "/p:3",
        "ssl.key.password (/p:4)",
    ] {
        assert_eq!(said.matches(name).count(), 1, "{name}: {said}");
    }
    refused(from_file("a.b=1\nlog.dirs=C:\\users"), "/p: line 2");
    refused(
        load(&["LOGD_COMPAT__SERVER_PROPERTIES=/none"], &[]),
        "/none",
    );
}

#[test]
fn kafkas_data_and_volumes_are_never_used() {
    let data = [("/k/meta.properties", "")];
    refused(
        load(&[SWITCH, "KAFKA_LOG_DIRS=/k"], &data),
        "holds Kafka's data",
    );
    refused(
        load(&[SWITCH, "KAFKA_LOG_DIRS=/a,/b"], &data),
        "one directory",
    );
    let loaded = load(&[SWITCH, "KAFKA_LOG_DIRS=/new"], &data).unwrap();
    assert_eq!(loaded.raw.node.data_dir, "/new");
    refused(
        in_image(&["KAFKA_LOG_DIRS=/k"], &data),
        "a volume is mounted at /k",
    );
    refused(
        in_image(&[], &[("/var/lib/kafka/data/x", "")]),
        "a volume is mounted",
    );
    let config = in_image(&["KAFKA_LOG_DIRS=/new"], &data).unwrap();
    assert_eq!(config.node.data_dir, Path::new("/var/lib/logd"));
}

#[test]
fn two_replicas_are_a_warning_unless_one_may_continue_alone() {
    let warns = |blocks: &[&str]| {
        let warnings = load(&[&[SWITCH], blocks].concat(), &[]).unwrap().warnings;
        warnings.iter().any(|w| w.contains("topics.single_copy"))
    };
    for name in ["DEFAULT", "OFFSETS_TOPIC", "TRANSACTION_STATE_LOG"] {
        let factor = |replicas| format!("KAFKA_{name}_REPLICATION_FACTOR={replicas}");
        assert_eq!(
            [1, 2, 3].map(|n| warns(&[&factor(n)])),
            [false, true, false]
        );
        assert!(!warns(&[&factor(2), "LOGD_TOPICS__SINGLE_COPY=true"]));
    }
    let overridden = "KAFKA_DEFAULT_REPLICATION_FACTOR=2
        LOGD_TOPICS__DEFAULT_REPLICATION_FACTOR=3";
    assert!(!warns(&[overridden]));
    let both = "KAFKA_DEFAULT_REPLICATION_FACTOR=2
        KAFKA_MIN_INSYNC_REPLICAS=2";
    assert!(!warns(&[both]), "a single copy is not offered");
    assert!(warns(&[both, "LOGD_TOPICS__SINGLE_COPY=true"]));
}

#[test]
fn the_advertised_host_and_port_of_kafka_2_apply_without_advertised_listeners() {
    const HOST: &str = "KAFKA_ADVERTISED_HOST_NAME=kafka";
    const PORT: &str = "KAFKA_ADVERTISED_PORT=29092";
    const LISTENER: &str = "KAFKA_LISTENERS=PLAINTEXT://:9094";
    let image = dockerfile_variables();
    let addresses = |blocks: &[&str]| {
        let loaded = load(&[&[SWITCH], blocks].concat(), &[])?;
        assert!(loaded.warnings.iter().all(|w| !w.contains("ADVERTISED")));
        let listener = loaded.resolve().unwrap().kafka.listeners.remove(0);
        let (host, port) = listener.advertise.unwrap();
        Ok::<_, String>(format!("{} {host} {port}", listener.addr))
    };
    for (blocks, expected) in [
        (&[HOST][..], "0.0.0.0:9092 kafka 9092"),
        (&[HOST, PORT], "0.0.0.0:9092 kafka 29092"),
        (&[PORT], "0.0.0.0:9092 localhost 29092"),
        (&[HOST, "KAFKA_PORT=9094"], "0.0.0.0:9094 kafka 9094"),
        (
            &["KAFKA_ADVERTISED_HOST_NAME=fd00::1"],
            "0.0.0.0:9092 fd00::1 9092",
        ),
        (&[HOST, PORT, LISTENER], "0.0.0.0:9094 kafka 29092"),
        (&[HOST, LISTENER], "0.0.0.0:9094 kafka 9094"),
        (
            &[HOST, "KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://new:9094"],
            "0.0.0.0:9094 new 9094",
        ),
        (&[HOST, "LOGD_KAFKA__ADVERTISE=own:1"], "0.0.0.0:9092 own 1"),
    ] {
        let found = addresses(&[&[image.as_str()], blocks].concat());
        assert_eq!(found.as_deref(), Ok(expected), "{blocks:?}");
    }
    let outside_the_image = addresses(&[HOST, "KAFKA_PORT=9094"]);
    assert_eq!(outside_the_image.unwrap(), "127.0.0.1:9094 kafka 9094");
    // Earlier releases started with these.
    for (variable, why) in [
        ("KAFKA_ADVERTISED_PORT=http", "a port number"),
        ("KAFKA_ADVERTISED_HOST_NAME=a:9092", "without a port"),
    ] {
        let warnings = load(&[SWITCH, variable], &[]).unwrap().warnings;
        assert!(warnings.iter().any(|w| w.contains(why)), "{warnings:?}");
    }
}
