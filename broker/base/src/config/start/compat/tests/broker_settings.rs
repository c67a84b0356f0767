//! What the translation does with each of Kafka's broker settings.

use super::*;

const TABLE: &str = include_str!("kafka-4.4.0-broker-settings.tsv");

/// One node in KRaft mode.
const PLAINTEXT: &str = "process.roles=broker,controller
node.id=1
controller.quorum.voters=1@localhost:9093
controller.listener.names=CONTROLLER
listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093";

/// Added to it, so that every security setting has a listener that uses it.
const SECURED: &str =
    "listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093,SSL://localhost:9094,SASL_SSL://:9095
ssl.keystore.location=/keys.p12
ssl.truststore.location=/trust.p12
ssl.client.auth=required
sasl.enabled.mechanisms=PLAIN,OAUTHBEARER
sasl.oauthbearer.jwks.endpoint.url=https://id.example.org/keys
sasl.oauthbearer.expected.issuer=https://id.example.org
sasl.oauthbearer.expected.audience=kafka";

struct Setting {
    name: &'static str,
    default: Option<&'static str>,
    other_value: &'static str,
    decision: &'static str,
}

fn settings() -> impl Iterator<Item = Setting> {
    let lines = TABLE.lines().filter(|line| !line.starts_with('#'));
    lines.map(|line| match line.split('\t').collect::<Vec<_>>()[..] {
        [name, default, other_value, decision] => Setting {
            name,
            default: Some(default).filter(|default| *default != "null"),
            other_value,
            decision,
        },
        _ => panic!("four fields: {line}"),
    })
}

fn default_line(setting: &Setting) -> Option<String> {
    Some(format!("{}={}\n", setting.name, setting.default?))
}

#[test]
fn kafkas_defaults_start_alone_and_together() {
    let defaults: Vec<String> = settings().filter_map(|s| default_line(&s)).collect();
    assert!(defaults.len() > 200, "{}", defaults.len());
    let start = |text: &str| {
        // Kafka's default listener is open to the network.
        let variables = "LOGD_COMPAT__SERVER_PROPERTIES=/p\nLOGD_NODE__INSECURE=true";
        load(&[variables], &[("/p", text)]).err()
    };
    let all = defaults.concat();
    let together = [
        format!("{all}{PLAINTEXT}\nlistener.security.protocol.map="),
        format!("{all}{PLAINTEXT}\n{SECURED}\nlistener.security.protocol.map="),
        all,
    ];
    let errors = defaults
        .iter()
        .chain(&together)
        .filter_map(|text| start(text));
    assert_eq!(errors.collect::<Vec<_>>(), [""; 0]);
}

#[test]
fn every_setting_is_translated_ignored_warned_of_or_refused() {
    let base = format!("{PLAINTEXT}\n{SECURED}\n");
    let effect = |loaded: &LoadedConfig| {
        let config = loaded.resolve().unwrap();
        let passwords = config.kafka.listeners.iter().filter_map(|l| l.tls.clone());
        let passwords = passwords.chain(config.tls.clone());
        let passwords: Vec<_> = passwords.map(|f| (f.key_password, f.ca_password)).collect();
        (config.written, passwords)
    };
    let before = effect(&from_file(&base).unwrap());
    let place = format!("/p:{})", base.lines().count() + 1);
    let mut wrong = Vec::new();
    for setting in settings() {
        let line = format!("{}={}", setting.name, setting.other_value);
        let names_it = |messages: &[String]| messages.iter().any(|m| m.contains(&place));
        let decision = match from_file(&format!("{base}{line}")) {
            Err(_) => "refused",
            Ok(loaded) if names_it(&loaded.warnings) => "warned",
            Ok(loaded) if names_it(&loaded.without_effect) => "harmless",
            Ok(loaded) if effect(&loaded) != before => "translated",
            Ok(_) => "dropped silently",
        };
        if decision != setting.decision {
            wrong.push(format!("{line} is {decision}, not {}", setting.decision));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
