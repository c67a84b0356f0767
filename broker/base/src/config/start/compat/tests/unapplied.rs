//! Kafka's configuration in the image, without `compat.kafka_environment`.

use super::{SWITCH, dockerfile_variables, load, refused};

const IGNORE: &str = "LOGD_COMPAT__KAFKA_ENVIRONMENT=false";

#[test]
fn a_variable_about_security_durability_or_retention_needs_a_decision() {
    let image = dockerfile_variables();
    for line in [
        "KAFKA_SASL_ENABLED_MECHANISMS=SCRAM-SHA-512",
        "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=IN:PLAINTEXT,OUT:SASL_PLAINTEXT",
        "KAFKA_CFG_LISTENERS=SSL://:9092",
        "KAFKA_SSL_KEYSTORE_PASSWORD=hunter2",
        "KAFKA_CLIENT_PASSWORDS=hunter2",
        "KAFKA_OPTS=-Djava.security.auth.login.config=/jaas",
        "KAFKA_AUTHORIZER_CLASS_NAME=kafka.security.authorizer.AclAuthorizer",
        "KAFKA_SUPER_USERS=User:admin",
        "KAFKA_DELETE_TOPIC_ENABLE=false",
        "KAFKA_LOG_RETENTION_MS=-1",
        "KAFKA_CFG_LOG_RETENTION_HOURS=720",
        "KAFKA_LOG_CLEANUP_POLICY=",
        "KAFKA_DEFAULT_REPLICATION_FACTOR=3",
        "KAFKA_MIN_INSYNC_REPLICAS=2",
        "KAFKA_CONTROLLER_QUORUM_VOTERS=1@a:9093,2@b:9093",
    ] {
        let (variable, _) = line.split_once('=').unwrap();
        refused(load(&[&image, line], &[]), variable);
        refused(load(&[&image, line], &[]), SWITCH);
        assert_eq!(load(&[&image, line, IGNORE], &[]).err(), None, "{line}");
    }
}

#[test]
fn other_variables_are_only_named() {
    let harmless = "KAFKA_HEAP_OPTS=-Xmx1g
        KAFKA_OPTS=-Xmx1g
        KAFKA_NUM_PARTITIONS=3
        KAFKA_LISTENERS=PLAINTEXT://:9092
        KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=IN:PLAINTEXT
        KAFKA_CONTROLLER_QUORUM_VOTERS=1@a:9093
        KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR=1
        KAFKA_SSL_SERVICE_HOST=10.0.0.1";
    let loaded = load(&[&dockerfile_variables(), harmless], &[]).unwrap();
    assert!(loaded.warnings.concat().contains("KAFKA_NUM_PARTITIONS"));
}

#[test]
fn so_does_a_mounted_file() {
    let (image, path) = (dockerfile_variables(), "/etc/kafka/server.properties");
    let files = [(path, "num.partitions=3\nlog.retention.ms=-1")];
    for switch in ["", SWITCH] {
        refused(load(&[&image, switch], &files), "server.properties:2");
    }
    assert_eq!(load(&[&image, IGNORE], &files).err(), None);
    let named = format!("LOGD_COMPAT__SERVER_PROPERTIES={path}");
    let loaded = load(&[&image, &named], &files).unwrap();
    assert_eq!(loaded.raw.topics.retention_ms, -1);
    assert_eq!(load(&[&image], &[(path, "num.partitions=3")]).err(), None);
}
