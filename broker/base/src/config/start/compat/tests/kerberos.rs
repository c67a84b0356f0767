//! Listeners with GSSAPI, which is Kafka's default mechanism.

use super::*;
use crate::config::start::SaslMechanism;

const MODULE: &str = r#"com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true keyTab="/k" principal="kafka/in@A";"#;
const OPTIONS: &str = "KAFKA_OPTS=-Djava.security.auth.login.config=/jaas";

fn start(lines: &str) -> Result<Config, String> {
    let jaas = format!("KafkaServer {{ {MODULE} }};");
    let krb5 = "[realms]\ndefault_realm = X\n[libdefaults]\n# default_realm = Y\n default_realm = B\nclockskew=60";
    let protocols = protocols("SASL_PLAINTEXT", "SASL_PLAINTEXT");
    in_image(
        &[&protocols, ALONE, OPTIONS, lines],
        &[
            ("/jaas", &jaas),
            ("/etc/krb5.conf", krb5),
            ("/lax", "[libdefaults]\nclockskew=86400"),
            ("/includes", "includedir /d"),
            ("/unusual", "[LibDefaults]\ndefault_realm=D\nclockskew=5m"),
        ],
    )
}

fn outside(from: &str, to: &str) -> Result<Config, String> {
    start(&format!(
        "KAFKA_LISTENER_NAME_OUT__SIDE_GSSAPI_SASL_JAAS_CONFIG={}",
        MODULE.replace(from, to)
    ))
}

#[test]
fn kerberos_is_configured_by_jaas_and_krb5_conf() {
    let config = start("KAFKA_SASL_KERBEROS_PRINCIPAL_TO_LOCAL_RULES=RULE:[1:$1]/L").unwrap();
    assert_eq!(
        config.kafka.listeners[0].terms.mechanisms,
        [SaslMechanism::Gssapi]
    );
    let raw = config.written.kerberos;
    assert_eq!(
        [raw.keytab_file, raw.rules, raw.default_realm],
        ["/k", "RULE:[1:$1]/L", "B"]
    );
    assert_eq!(
        (raw.principals, raw.skew_seconds),
        (vec!["kafka/in@A".to_owned()], 60)
    );
    let principals = |name| {
        outside("kafka/in@A", name)
            .unwrap()
            .written
            .kerberos
            .principals
    };
    assert_eq!(principals("kafka/out@A"), ["kafka/in@A", "kafka/out@A"]);
    assert!(principals("*").is_empty());
    let config = start(&format!("{OPTIONS} -Djava.security.krb5.realm=C")).unwrap();
    assert_eq!(config.written.kerberos.default_realm, "C");
}

#[test]
fn kerberos_settings_that_cannot_be_applied_stop_the_start() {
    refused(outside("/k", "/other"), "different keytabs");
    refused(outside("/k", "${keytab}"), "by its value");
    refused(outside("principal", "user"), "add the option principal");
    refused(start("KAFKA_OPTS="), "has no keytab");
    refused(
        start(&format!("{OPTIONS} -Djava.security.krb5.conf=/missing")),
        "DEFAULT_REALM",
    );
    refused(
        start("KAFKA_LISTENER_NAME_IN_SASL_KERBEROS_PRINCIPAL_TO_LOCAL_RULES=RULE:[1:x]"),
        "the same on all",
    );
    refused(
        start("KAFKA_SASL_KERBEROS_PRINCIPAL_TO_LOCAL_RULES=RULE:[1:$2]"),
        "is invalid",
    );
    refused(
        start("KAFKA_SASL_KERBEROS_PRINCIPAL_TO_LOCAL_RULES="),
        "is invalid",
    );
}

#[test]
fn the_default_realm_is_the_jvms_or_must_be_set() {
    let with = |rest| start(&format!("{OPTIONS} -Djava.security.krb5.conf={rest}"));
    let raw = with("/unusual").unwrap().written.kerberos;
    assert_eq!((raw.default_realm.as_str(), raw.skew_seconds), ("D", 300));
    assert_eq!(with("/lax").unwrap().written.kerberos.skew_seconds, 3_600);
    refused(with("/includes"), "DEFAULT_REALM");
    with("/includes\nLOGD_KERBEROS__DEFAULT_REALM=E").unwrap();
    start("KAFKA_LISTENER_NAME_IN_SASL_KERBEROS_PRINCIPAL_TO_LOCAL_RULES=DEFAULT").unwrap();
}
