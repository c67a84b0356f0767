//! The properties that are not about listeners: the data directory, retention, topic defaults, and all that remain.

use super::properties::{JAAS_FILE, Property};
use super::translator::Translator;
use crate::config::sections::limits::RawLimits;
use crate::config::sections::resources::StartupTopic;
use crate::config::setting::YEAR_MS;
use crate::config::start::kafka_names::{self, Meaning, SECTION};
use crate::config::start::origin::{LoadError, Origin};
use std::path::Path;

/// Properties that set the same thing, the strongest first.
const PRECEDENCE: [&[&str]; 4] = [
    &[
        "log.retention.ms",
        "log.retention.minutes",
        "log.retention.hours",
    ],
    &["log.roll.ms", "log.roll.hours"],
    &["log.roll.jitter.ms", "log.roll.jitter.hours"],
    &["log.dirs", "log.dir"],
];

const UNLIMITED_IF_NEGATIVE: [&str; 2] = ["log.retention.ms", "log.retention.bytes"];

/// The default data directories of the Confluent and Bitnami images.
const IMAGE_LOG_DIRS: [&str; 2] = ["/var/lib/kafka/data", "/bitnami/kafka/data"];

const REMOTE_STORAGE: &str = "remote.log.storage.system.enable";
const TRANSACTIONS_FACTOR: &str = "transaction.state.log.replication.factor";

/// Each with logd's key. The first is for users' topics, and the others for internal ones.
const REPLICATION_FACTORS: [(&str, &str); 3] = [
    (
        "default.replication.factor",
        "topics.default_replication_factor",
    ),
    (
        "offsets.topic.replication.factor",
        "topics.offsets_replication_factor",
    ),
    (
        TRANSACTIONS_FACTOR,
        "topics.transactions_replication_factor",
    ),
];

/// Kafka's default replication factor of `__consumer_offsets` and `__transaction_state`.
const KAFKA_INTERNAL_FACTOR: i64 = 3;

const JVM: &str = "logd does not run on a JVM";
const NOT_USED: &str = "no listener uses it";
const BETWEEN_BROKERS: &str = "brokers authenticate each other by certificate, or not at all";
const CLUSTER_ID: &str = "the cluster generates its id";
const FOR_CLIENTS: &str = "it configures clients";

/// Security-like names that are safe to ignore if the listeners have not used them. A name here also matches behind a
/// listener's prefix, and one that ends with a dot matches its whole family.
const HARMLESS: &[(&str, &str)] = &[
    ("sasl.mechanism.inter.broker.protocol", BETWEEN_BROKERS),
    ("sasl.mechanism.controller.protocol", BETWEEN_BROKERS),
    ("security.inter.broker.protocol", BETWEEN_BROKERS),
    (
        "ssl.endpoint.identification.algorithm",
        "brokers always verify each other's host names",
    ),
    ("sasl.login.", BETWEEN_BROKERS),
    ("sasl.client.callback.handler.class", BETWEEN_BROKERS),
    ("inter.broker.user", BETWEEN_BROKERS),
    ("inter.broker.password", BETWEEN_BROKERS),
    ("controller.user", BETWEEN_BROKERS),
    ("controller.password", BETWEEN_BROKERS),
    ("sasl.mechanism", FOR_CLIENTS),
    ("security.protocol", FOR_CLIENTS),
    ("client.listener.name", FOR_CLIENTS),
    ("sasl.kerberos.principal.to.local.rules", NOT_USED),
    (
        "sasl.kerberos.",
        "brokers accept Kerberos tickets, and obtain none",
    ),
    (
        "sasl.jaas.config",
        "it defines no users for a listener with PLAIN",
    ),
    (JAAS_FILE, "it defines no users for a listener with PLAIN"),
    ("sasl.oauthbearer.", NOT_USED),
    ("sasl.enabled.mechanisms", NOT_USED),
    ("sasl.server.callback.handler.class", NOT_USED),
    ("ssl.key.", NOT_USED),
    ("ssl.keystore.", NOT_USED),
    ("ssl.truststore.", NOT_USED),
    ("ssl.client.auth", NOT_USED),
    ("ssl.enabled.protocols", NOT_USED),
    ("ssl.protocol", "logd accepts TLS 1.2 and 1.3"),
    (
        "ssl.allow.",
        "any valid certificate may replace the current one",
    ),
    ("ssl.keymanager.algorithm", JVM),
    ("ssl.trustmanager.algorithm", JVM),
    ("ssl.secure.random.implementation", JVM),
    ("ssl.provider", JVM),
];

/// Names, or families, that logd ignores whatever their value.
const IGNORED: &[(&str, &str)] = &[
    ("cluster.id", CLUSTER_ID),
    ("kraft.cluster.id", CLUSTER_ID),
    (
        "allow.plaintext.listener",
        "node.insecure allows unauthenticated listeners",
    ),
    ("opts", JVM),
    ("heap.opts", JVM),
    ("gc.log.opts", JVM),
    ("jvm.", JVM),
    ("jmx.", "metrics are on the admin port"),
    ("log4j.", "log.level configures logging"),
    ("tools.log4j.", "log.level configures logging"),
    (
        "controller.quorum.",
        "brokers manage the metadata quorum automatically",
    ),
    ("zookeeper.", "brokers do not connect to ZooKeeper"),
    ("confluent.", "it configures Confluent Server"),
    (
        "unclean.leader.election.enable",
        "a partition without a majority needs `logctl partition recover`",
    ),
];

const JAVA_CLASS: &str = "logd cannot run Java classes: remove it";
const UNSUPPORTED: &str = "logd has no such security setting: remove it if that is acceptable";
const RETENTION: &str = "logd has no such retention setting: see log.retention.ms, log.retention.bytes and log.cleanup.policy";
const IN_A_FILE: &str = "logd does not read this property from a file of its own: write its value";

/// Kafka's own classes, which do what logd does anyway.
const STOCK_CLASSES: [(&str, &str); 3] = [
    (
        "replica.selector.class",
        "org.apache.kafka.common.replica.RackAwareReplicaSelector",
    ),
    (
        "principal.builder.class",
        "org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder",
    ),
    (
        "ssl.engine.factory.class",
        "org.apache.kafka.common.security.ssl.DefaultSslEngineFactory",
    ),
];

/// What a listener may have for itself in Kafka without being more secure for it.
const LISTENER_TUNING: [&str; 4] = [
    "connections.max.idle.ms",
    "max.connection.creation.rate",
    "max.connections",
    "num.network.threads",
];

/// Errors under `[kafka_names]`, but nothing is weaker without them.
const OPTIONAL: [&str; 3] = [
    "follower.replication.throttled.rate",
    "leader.replication.throttled.rate",
    "transaction.two.phase.commit.enable",
];

/// Names, or families, that stop the start unless they were translated.
const REFUSED: &[(&str, &str)] = &[
    (
        "config.providers",
        "logd does not expand ${...} placeholders: write their values, and remove it",
    ),
    (
        "principal.builder.class",
        "logd cannot run Java classes: use ssl.principal.mapping.rules",
    ),
    ("create.topic.policy.class.name", JAVA_CLASS),
    ("alter.config.policy.class.name", JAVA_CLASS),
    ("ssl.engine.factory.class", JAVA_CLASS),
    (
        "ssl.cipher.suites",
        "logd has a fixed list of AEAD cipher suites with forward secrecy: remove it",
    ),
    ("listeners.", IN_A_FILE),
    ("listener.security.", IN_A_FILE),
    (
        "listener.name.",
        "logd cannot set this for one listener: remove it, or its prefix",
    ),
    ("ssl.", UNSUPPORTED),
    ("sasl.", UNSUPPORTED),
    ("security.", UNSUPPORTED),
    ("authorizer.", UNSUPPORTED),
    ("log.retention.", RETENTION),
    ("log.cleanup.", RETENTION),
    ("retention.", RETENTION),
    ("cleanup.policy", RETENTION),
];

/// Security properties that mean the same as one of logd's settings.
const DIRECT: [&str; 2] = [
    "ssl.principal.mapping.rules",
    "sasl.server.max.receive.size",
];

pub(super) fn translate(t: &mut Translator<'_>) {
    for names in PRECEDENCE {
        let mut present = names.iter().filter_map(|name| t.properties.peek(name));
        let (Some(strongest), weaker) = (present.next(), present.collect::<Vec<_>>()) else {
            continue;
        };
        for property in weaker {
            t.properties.get(&property.name);
            let are_variables = [&strongest, &property].map(|p| matches!(p.origin, Origin::Env(_)));
            let meaning = |p: &Property| kafka_names::read(&p.name, &p.value);
            // Which of the two counted depends on the image.
            if are_variables == [true; 2]
                && meaning(&strongest) != meaning(&property)
                && strongest.is_bitnami_variable() != property.is_bitnami_variable()
            {
                let why = format!("{} sets the same: remove one of the two", strongest.label());
                t.refuse(&property, why);
            }
            t.ignore(&property, &format!("{} takes precedence", strongest.name));
        }
    }
    data_dir(t);
    replication(t);
    warn_of_two_replicas(t);
    create_topics(t);
    for property in t.properties.unused() {
        translate_one(t, &property);
    }
}

/// Whether a property has no effect, whatever its value and the other properties are.
pub(super) fn is_always_ignored(name: &str) -> bool {
    // The listed families also have the members that name the other nodes.
    let names_nodes = name.starts_with("controller.quorum.") || name == "zookeeper.connect";
    listed(IGNORED, name).is_some() && !names_nodes
}

fn matches(pattern: &str, name: &str) -> bool {
    name == pattern || (pattern.ends_with('.') && name.starts_with(pattern))
}

fn listed(list: &[(&str, &'static str)], name: &str) -> Option<&'static str> {
    let found = list.iter().find(|(pattern, _)| matches(pattern, name));
    found.map(|(_, text)| *text)
}

/// Why a security-like property is safe to ignore, if it is.
fn harmless(property: &Property) -> Option<&'static str> {
    let is_session = property.name.ends_with(".connections.max.reauth.ms");
    let is_stock = |(name, class): &(&str, &str)| property.is(name) && property.value == *class;
    let found = property.names().find_map(|name| listed(HARMLESS, name));
    let found = found.or(is_session.then_some(NOT_USED));
    found.or(STOCK_CLASSES
        .iter()
        .any(is_stock)
        .then_some("logd behaves like this class"))
}

/// What to do about a value with which Kafka keeps records, or rejects clients, that logd would not.
fn stricter_in_kafka(t: &Translator<'_>, property: &Property) -> Option<&'static str> {
    let value = property.value.to_lowercase();
    match (property.name.as_str(), value.as_str()) {
        (REMOTE_STORAGE, "true") => Some(
            "tiered storage needs a bucket instead of Kafka's plugins: set remote.url, or remove it",
        ),
        ("log.cleaner.threads", "0") => {
            Some("topics with cleanup.policy=compact are always compacted: remove it")
        }
        ("offsets.retention.check.interval.ms", interval) => {
            let is_never = interval.parse().is_ok_and(|ms: i128| ms > YEAR_MS.into());
            is_never
                .then_some("logd always expires offsets: raise offsets.retention.minutes instead")
        }
        ("max.connections.per.ip.overrides", _) => {
            let shared = t.properties.peek("max.connections.per.ip").map(|p| p.value);
            let shared = t
                .native
                .get("limits.max_connections_per_address")
                .or(shared.as_deref());
            let shared = shared.and_then(|n| n.parse().ok());
            let shared = shared.unwrap_or(RawLimits::default().max_connections_per_address);
            let limit = |item: &str| item.rsplit_once(':')?.1.trim().parse::<usize>().ok();
            let is_lower = property.items().any(|item| limit(item) < Some(shared));
            is_lower.then_some("logd has one limit for all addresses: use max.connections.per.ip")
        }
        ("transaction.state.log.min.isr", wanted) => {
            let replicas = t.properties.peek(TRANSACTIONS_FACTOR);
            let replicas = replicas.and_then(|p| p.value.parse().ok());
            let majority = replicas.unwrap_or(KAFKA_INTERNAL_FACTOR) / 2 + 1;
            let is_above = wanted
                .parse()
                .is_ok_and(|wanted: i64| wanted > majority.max(2));
            is_above.then_some(
                "logd waits for a majority: remove it, and set min.insync.replicas on the topic __transaction_state",
            )
        }
        _ => None,
    }
}

fn translate_one(t: &mut Translator<'_>, property: &Property) {
    let name = property.name.as_str();
    if let Some(why) = harmless(property).or_else(|| listed(IGNORED, name)) {
        return t.ignore(property, why);
    }
    if name == REMOTE_STORAGE
        && t.native
            .get("remote.url")
            .is_some_and(|url| !url.is_empty())
    {
        return t.ignore(property, "remote.url enables tiered storage");
    }
    if let Some(why) = stricter_in_kafka(t, property) {
        return t.refuse(property, why);
    }
    let is_tuning = name.starts_with("listener.name.")
        && LISTENER_TUNING.iter().any(|known| property.is(known))
        // With 0 connections, the listener admits nobody.
        && !(property.is("max.connections") && property.value == "0");
    if is_tuning || OPTIONAL.contains(&name) {
        return t.unsupported(property);
    }
    let value = match property.value.to_lowercase() {
        flag if flag == "true" || flag == "false" => flag,
        word if name == "group.consumer.migration.policy" => word,
        // In Kafka, every negative retention is unlimited.
        number
            if UNLIMITED_IF_NEGATIVE.contains(&name)
                && number.parse().is_ok_and(i64::is_negative) =>
        {
            "-1".to_owned()
        }
        _ => property.value.clone(),
    };
    let is_security = ["ssl.", "sasl.", "security."]
        .iter()
        .any(|family| matches(family, name));
    let meaning =
        kafka_names::read(name, &value).filter(|_| !is_security || DIRECT.contains(&name));
    match (meaning, listed(REFUSED, name)) {
        (Some(Ok(Meaning::Key(key, value))), _) => t.set(key, value, property),
        (Some(Ok(Meaning::ForTopics(name, value))), _) => {
            t.set(&format!("{SECTION}.{name}"), value, property);
        }
        (Some(Ok(Meaning::Nothing(why))), _) => t.ignore(property, why),
        (Some(Err(why)), _) => t.refuse(property, why),
        (None, Some(why)) => t.refuse(property, why),
        (None, None) => t.unsupported(property),
    }
}

fn data_dir(t: &mut Translator<'_>) {
    let dirs = t
        .properties
        .get("log.dirs")
        .or_else(|| t.properties.get("log.dir"));
    let named: Vec<&str> = dirs.iter().flat_map(Property::items).collect();
    if t.native.is_from_image("node.data_dir") {
        // The image has none of these directories, so one that exists is a volume that would stay unused.
        let mut candidates = named.iter().chain(&IMAGE_LOG_DIRS);
        let is_mounted = |dir: &&&str| **dir != "/var/lib/logd" && t.host.exists(Path::new(dir));
        if let Some(mounted) = candidates.find(is_mounted) {
            let why = format!(
                "a volume is mounted at {mounted}, but this image stores its data in /var/lib/logd: mount a new, empty \
                 volume there instead. logd cannot read Kafka's data"
            );
            t.result.errors.push(LoadError::Kafkas {
                origin: Origin::Env("LOGD_NODE__DATA_DIR".to_owned()),
                name: "node.data_dir".to_owned(),
                why,
            });
        } else if let Some(dirs) = &dirs {
            t.ignore(dirs, "this image stores its data in /var/lib/logd");
        }
        return;
    }
    let Some(dirs) = &dirs else {
        return;
    };
    match named[..] {
        _ if t.native.has("node.data_dir") => t.overridden(dirs, "node.data_dir"),
        [dir] if t.host.exists(&Path::new(dir).join("meta.properties")) => {
            let why = format!(
                "{dir} holds Kafka's data, which logd can neither read nor share: set LOGD_NODE__DATA_DIR to an empty \
                 directory"
            );
            t.refuse(dirs, why);
        }
        [dir] => t.set("node.data_dir", dir, dirs),
        _ => t.refuse(
            dirs,
            "logd stores all data in one directory: set LOGD_NODE__DATA_DIR",
        ),
    }
}

fn replication(t: &mut Translator<'_>) {
    if let Some(minimum) = t
        .properties
        .peek("min.insync.replicas")
        .filter(|p| p.value == "2")
    {
        t.properties.get(&minimum.name);
        match t.native.get("topics.single_copy") {
            Some("true") => t.result.warnings.push(format!(
                "{} is not applied, and topics.single_copy lets one of two replicas acknowledge writes alone: remove \
                 that setting, or run `logctl cluster config set min.insync.replicas=2`",
                minimum.label()
            )),
            _ => t.ignore(
                &minimum,
                "every write already needs a majority, which is at least two of two or more replicas",
            ),
        }
    }
    // Kafka's internal topics do not follow default.replication.factor.
    let Some(source) = t.properties.peek("default.replication.factor") else {
        return;
    };
    let [_, internal @ ..] = REPLICATION_FACTORS;
    for (name, key) in internal {
        if t.properties.peek(name).is_none() {
            t.imply(key, KAFKA_INTERNAL_FACTOR, &source.origin);
        }
    }
}

/// In Kafka, a partition with two replicas stays available while either broker is down. Here a majority is both.
fn warn_of_two_replicas(t: &mut Translator<'_>) {
    let labels: Vec<String> = REPLICATION_FACTORS
        .iter()
        .filter(|(_, key)| !t.native.has(key))
        .filter_map(|(name, _)| t.properties.peek(name))
        .filter(|factor| factor.value.parse() == Ok(2))
        .map(|factor| factor.label())
        .collect();
    // Kafka takes no writes on one replica either then, and topics.single_copy would weaken what was asked for.
    let needs_both = t
        .properties
        .peek("min.insync.replicas")
        .is_some_and(|p| p.value == "2");
    if labels.is_empty() || t.native.get("topics.single_copy") == Some("true") {
        return;
    }
    let alternative = match needs_both {
        true => "",
        false => {
            ", or set topics.single_copy=true before the topics are created, which lets one replica acknowledge writes alone"
        }
    };
    t.result.warnings.push(format!(
        "two replicas in {}: unlike in Kafka, such a partition is offline while either of its brokers is down. Use three \
         replicas{alternative} (docs/durability.md)",
        labels.join(", ")
    ));
}

/// `KAFKA_CREATE_TOPICS` of the wurstmeister/kafka image. Other images ignore it, so a malformed entry is only a warning.
fn create_topics(t: &mut Translator<'_>) {
    let Some(topics) = t.properties.get("create.topics") else {
        return;
    };
    let separator = t.properties.get("create.topics.separator");
    let separators = separator.as_ref().map_or(",", |p| p.value.as_str());
    let entries = topics
        .value
        .split(|c| separators.contains(c))
        .map(str::trim);
    let (valid, malformed): (Vec<_>, Vec<_>) = entries
        .filter(|entry| !entry.is_empty())
        .partition(|entry| StartupTopic::parse(entry).is_some());
    if !malformed.is_empty() {
        let (label, format) = (topics.label(), StartupTopic::FORMAT);
        t.result
            .warnings
            .push(format!("ignoring {malformed:?} in {label}: write {format}"));
    }
    t.set("resources.create_topics", valid, &topics);
}
