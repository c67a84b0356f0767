//! The file format, and every check that needs no cluster. Pure.
//!
//! No error quotes a line of the file, in case someone wrote a password into it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use logd_client_core::{Acl, Operation, Quota, QuotaRate, ResourceKind};
use logd_proto::address::IpRange;
use logd_proto::limits::{
    ACL_NAME_BYTES_MAX, PARTITIONS_PER_TOPIC_MAX, TOPIC_NAME_MAX, USER_BYTES_MAX,
};
use serde::Deserialize;
use serde::de::IgnoredAny;
use toml::{Spanned, Table, Value};

use super::model::{
    Declared, Password, Problem, Resources, Subject, Topic, User, quota_entity, quota_limits,
};
use crate::display;
use crate::principal::without_stray_space;

const SCHEMA_TYPES: [&str; 3] = ["avro", "protobuf", "json"];

const COMPATIBILITY_LEVELS: [&str; 7] = [
    "NONE",
    "BACKWARD",
    "BACKWARD_TRANSITIVE",
    "FORWARD",
    "FORWARD_TRANSITIVE",
    "FULL",
    "FULL_TRANSITIVE",
];

/// The longest name in a quota or of a subject.
const NAME_BYTES_MAX: usize = 1_024;

/// Where a user's password is kept.
pub(super) enum PasswordSource<'a> {
    File(&'a str),
    Variable(&'a str),
}

/// Fetches a password, or says why it cannot.
pub(super) type PasswordReader<'a> = &'a dyn Fn(PasswordSource<'_>) -> Result<Vec<u8>, String>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Document {
    topics: Option<Vec<Spanned<TopicEntry>>>,
    users: Option<Vec<Spanned<UserEntry>>>,
    acls: Option<Vec<Spanned<AclEntry>>>,
    quotas: Option<Vec<Spanned<QuotaEntry>>>,
    subjects: Option<Vec<Spanned<Subject>>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table")]
struct TopicEntry {
    name: String,
    partitions: Option<i32>,
    replication_factor: Option<i16>,
    #[serde(default)]
    config: Table,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table")]
struct UserEntry {
    name: String,
    password_file: Option<String>,
    password_env: Option<String>,
    /// Recognized only to be rejected with advice.
    password: Option<IgnoredAny>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table")]
struct AclEntry {
    principal: String,
    #[serde(default)]
    verbatim_principal: bool,
    permission: Option<String>,
    operations: Vec<String>,
    resource: String,
    #[serde(default)]
    names: Vec<String>,
    pattern_type: Option<String>,
    host: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table")]
struct QuotaEntry {
    user: Option<String>,
    client_id: Option<String>,
    ip: Option<String>,
    produce: Option<Value>,
    consume: Option<Value>,
    request_percentage: Option<f64>,
    mutation_rate: Option<f64>,
    connection_rate: Option<u32>,
}

/// Parses a file. Reports the first syntax or type error, or else a problem for every invalid entry.
pub(super) fn parse(text: &str, passwords: PasswordReader<'_>) -> Result<Resources, Vec<Problem>> {
    let mut checker = Checker::new(text.as_bytes());
    let document: Document = toml::from_str(text).map_err(|error| {
        let array = "an array, such as [\"a\"] or [[topics]]";
        let mut message = error.message().replace("a sequence", array);
        // A misplaced string may be a password.
        if message.starts_with("invalid type: string")
            && let Some((_, expected)) = message.rsplit_once(", expected ")
        {
            message = format!("invalid type: a string, expected {expected}");
        }
        checker.fatal(error.span().map_or(0, |span| span.start), &message)
    })?;

    let topics = checker.entries(document.topics, topic);
    let users = checker.entries(document.users, |entry| user(entry, passwords));
    let acls = checker.entries(document.acls, acls);
    let quotas = checker.entries(document.quotas, quota);
    let subjects = checker
        .entries(document.subjects, subject)
        .unwrap_or_default();
    checker.problems.extend(subject_problems(&subjects));
    let topic_rule = "topic, or one whose name differs only in '.' and '_',";
    checker.unique(&topics, topic_rule, |topic| topic.name.replace('.', "_"));
    checker.unique(&users, "user", |user| user.name.clone());
    checker.unique(&quotas, "quota", quota_entity);
    if !checker.problems.is_empty() {
        checker.problems.sort();
        return Err(checker.problems);
    }
    Ok(Resources {
        topics,
        users,
        subjects,
        acls: acls.map(|entries| entries.into_iter().flat_map(|e| e.value).collect()),
        quotas: quotas.map(|entries| entries.into_iter().map(|e| e.value).collect()),
    })
}

/// Collects problems with their line numbers.
struct Checker {
    newlines: Vec<usize>,
    problems: Vec<Problem>,
}

impl Checker {
    fn new(bytes: &[u8]) -> Checker {
        Checker {
            newlines: (0..bytes.len()).filter(|at| bytes[*at] == b'\n').collect(),
            problems: Vec::new(),
        }
    }

    fn line(&self, offset: usize) -> usize {
        self.newlines.partition_point(|newline| *newline < offset) + 1
    }

    fn fatal(&self, offset: usize, message: &str) -> Vec<Problem> {
        let (line, message) = (self.line(offset), message.to_owned());
        vec![Problem { line, message }]
    }

    fn entries<E, T>(
        &mut self,
        entries: Option<Vec<Spanned<E>>>,
        check: impl Fn(E) -> Result<T, String>,
    ) -> Option<Vec<Declared<T>>> {
        let mut valid = Vec::new();
        for entry in entries? {
            let line = self.line(entry.span().start);
            match check(entry.into_inner()) {
                Ok(value) => valid.push(Declared { line, value }),
                Err(message) => self.problems.push(Problem { line, message }),
            }
        }
        Some(valid)
    }

    fn unique<T, K: Ord>(
        &mut self,
        entries: &Option<Vec<Declared<T>>>,
        kind: &str,
        key: impl Fn(&T) -> K,
    ) {
        let mut seen = BTreeMap::new();
        for Declared { line, value } in entries.iter().flatten() {
            if let Some(earlier) = seen.insert(key(value), *line) {
                self.problems.push(Problem {
                    line: *line,
                    message: format!("this {kind} is already declared at line {earlier}"),
                });
            }
        }
    }
}

fn require(condition: bool, message: impl Into<String>) -> Result<(), String> {
    condition.then_some(()).ok_or_else(|| message.into())
}

fn check_length(key: &str, name: &str, limit: usize) -> Result<(), String> {
    let is_valid = (1..=limit).contains(&name.len());
    require(is_valid, format!("{key} needs 1 to {limit} bytes"))
}

fn topic(entry: TopicEntry) -> Result<Topic, String> {
    let name = entry.name;
    let is_legal = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    require(
        name.len() <= TOPIC_NAME_MAX
            && name.chars().all(is_legal)
            && !matches!(name.as_str(), "" | "." | ".."),
        format!(
            "invalid topic name {name:?}: use up to {TOPIC_NAME_MAX} letters, digits, dots, underscores and hyphens"
        ),
    )?;
    let partitions = entry.partitions;
    require(
        partitions.is_none_or(|count| (1..=PARTITIONS_PER_TOPIC_MAX).contains(&count)),
        format!("partitions must be from 1 to {PARTITIONS_PER_TOPIC_MAX}"),
    )?;
    let replication_factor = entry.replication_factor;
    require(
        replication_factor.is_none_or(|factor| factor > 0),
        "replication_factor must be at least 1",
    )?;
    let mut config = BTreeMap::new();
    flatten_config("", entry.config, &mut config)?;
    Ok(Topic {
        name,
        partitions,
        replication_factor,
        config,
    })
}

/// TOML reads an unquoted `retention.ms` as a nested table. Its parser limits the depth.
fn flatten_config(
    prefix: &str,
    table: Table,
    config: &mut BTreeMap<String, String>,
) -> Result<(), String> {
    for (key, value) in table {
        let name = format!("{prefix}{key}");
        let value = match value {
            Value::Table(nested) if !nested.is_empty() => {
                flatten_config(&format!("{name}."), nested, config)?;
                continue;
            }
            Value::String(text) => display::config_value(&name, &text),
            Value::Integer(number) => number.to_string(),
            Value::Float(number) => number.to_string(),
            Value::Boolean(flag) => flag.to_string(),
            _ => return Err(format!("config {name:?} needs a string, number or boolean")),
        };
        let message = format!("config {name:?} is set twice");
        require(config.insert(name, value).is_none(), message)?;
    }
    Ok(())
}

fn user(entry: UserEntry, passwords: PasswordReader<'_>) -> Result<User, String> {
    check_length("a user's name", &entry.name, USER_BYTES_MAX)?;
    require(
        entry.password.is_none(),
        "a password cannot be written in this file; use password_file or password_env",
    )?;
    let source = match (&entry.password_file, &entry.password_env) {
        (Some(_), Some(_)) => return Err("set password_file or password_env, not both".into()),
        (Some(path), None) => Some(PasswordSource::File(path)),
        (None, Some(name)) => Some(PasswordSource::Variable(name)),
        (None, None) => None,
    };
    let password = source.map(passwords).transpose()?;
    require(
        password.as_ref().is_none_or(|bytes| !bytes.is_empty()),
        format!("the password of user {:?} is empty", entry.name),
    )?;
    Ok(User {
        name: entry.name,
        password: password.map(Password),
    })
}

/// Also accepts Kafka's spellings, such as `DESCRIBE_CONFIGS` and `DescribeConfigs`.
fn variant<T: Copy>(
    key: &str,
    word: &str,
    all: &[T],
    name: fn(T) -> &'static str,
) -> Result<T, String> {
    let normalized = |word: &str| word.replace(['-', '_'], "").to_ascii_lowercase();
    let found = all
        .iter()
        .copied()
        .find(|known| normalized(name(*known)) == normalized(word));
    found.ok_or_else(|| {
        let names: Vec<_> = all.iter().copied().map(name).collect();
        format!("unknown {key} {word:?}; expected {}", names.join(", "))
    })
}

fn acls(entry: AclEntry) -> Result<BTreeSet<Acl>, String> {
    let principal = entry.principal;
    check_length("principal", &principal, ACL_NAME_BYTES_MAX)?;
    require(
        principal.starts_with("User:") && principal != "User:",
        format!("invalid principal {principal:?}; write User:NAME"),
    )?;
    if let Some(meant) = without_stray_space(&principal).filter(|_| !entry.verbatim_principal) {
        return Err(format!(
            "principal {principal:?} has a space around its name; write {meant:?}, or set verbatim_principal = true"
        ));
    }
    let host = entry.host.unwrap_or_else(|| "*".to_owned());
    require(
        host == "*" || host.parse::<IpAddr>().is_ok() || IpRange::parse_acl_range(&host).is_some(),
        format!("host {host:?} is not an IP address, a range such as 10.0.0.0/24, or *"),
    )?;
    let kinds = ResourceKind::ALL;
    let kind = variant("resource", &entry.resource, kinds, ResourceKind::name)?;
    let is_cluster = kind == ResourceKind::Cluster;
    let names = match (is_cluster, entry.names.is_empty()) {
        (true, true) => vec!["*".to_owned()],
        (true, false) => return Err("the cluster resource takes no names".into()),
        (false, true) => return Err("names is missing or empty; [\"*\"] matches all".into()),
        (false, false) => entry.names,
    };
    require(!entry.operations.is_empty(), "operations is empty")?;
    let one_of = |key, word: Option<String>, all: [&'static str; 2]| {
        word.map(|word| variant(key, &word, &all, |name| name))
            .transpose()
    };
    let permission = one_of("permission", entry.permission, ["allow", "deny"])?;
    let pattern_type = one_of("pattern_type", entry.pattern_type, ["literal", "prefixed"])?;
    let mut acls = BTreeSet::new();
    for operation in &entry.operations {
        let operation = variant("operation", operation, Operation::ALL, Operation::name)?;
        for name in &names {
            let mut acl = Acl::allow(&principal, operation, kind, name).from_host(&host);
            acl.allowed = permission != Some("deny");
            if let Some(pattern_type) = pattern_type {
                acl.is_prefix = pattern_type == "prefixed";
                if !is_cluster {
                    acl.name.clone_from(name);
                }
            }
            check_length("a resource name", &acl.name, ACL_NAME_BYTES_MAX)?;
            acls.insert(acl);
        }
    }
    Ok(acls)
}

fn quota(entry: QuotaEntry) -> Result<Quota, String> {
    let mut quota = Quota::of(entry.user.as_deref(), entry.client_id.as_deref());
    quota.ip = entry.ip.map(canonical_address).transpose()?;
    quota.produce = byte_rate("produce", entry.produce)?;
    quota.consume = byte_rate("consume", entry.consume)?;
    quota.request_percentage = rate("request_percentage", entry.request_percentage)?;
    quota.mutation_rate = rate("mutation_rate", entry.mutation_rate)?;
    quota.connection_rate = entry.connection_rate;

    for name in [&quota.user, &quota.client_id].into_iter().flatten() {
        check_length("a quota's user or client_id", name, NAME_BYTES_MAX)?;
    }
    let is_for_address = quota.ip.is_some();
    require(
        is_for_address != (quota.user.is_some() || quota.client_id.is_some()),
        "a quota needs user, client_id or both, or else ip",
    )?;
    let limits = quota_limits(&quota).into_iter();
    let keys: Vec<_> = limits.filter_map(|(key, set)| set.map(|_| key)).collect();
    require(!keys.is_empty(), "this quota has no limit")?;
    let mut fits = keys.iter().map(|key| *key == "connection_rate");
    require(
        fits.all(|is_connection_rate| is_connection_rate == is_for_address),
        "connection_rate applies only to ip, and is the only limit that does",
    )?;
    let connection_rates = 1..=i32::MAX.unsigned_abs();
    require(
        quota
            .connection_rate
            .is_none_or(|rate| connection_rates.contains(&rate)),
        format!("connection_rate must be from 1 to {}", i32::MAX),
    )?;
    Ok(quota)
}

/// The address as brokers list it.
fn canonical_address(text: String) -> Result<String, String> {
    match text.parse::<IpAddr>() {
        Ok(address) => Ok(address.to_canonical().to_string()),
        Err(_) if text == "*" => Ok(text),
        Err(_) => Err(format!("ip {text:?} is neither an IP address nor *")),
    }
}

fn byte_rate(key: &str, value: Option<Value>) -> Result<Option<u64>, String> {
    let bytes = match value {
        None => return Ok(None),
        Some(Value::Integer(bytes)) => Some(bytes).filter(|bytes| *bytes > 0),
        Some(Value::String(text)) => display::byte_count(&text),
        Some(_) => None,
    };
    let expected = || format!("{key} needs bytes per second above zero, such as \"10MiB\"");
    // The protocol carries a double, so a broker lists the rounded value.
    Ok(Some(bytes.ok_or_else(expected)? as f64 as u64))
}

fn rate(key: &str, value: Option<f64>) -> Result<Option<QuotaRate>, String> {
    let rate = |value| QuotaRate::new(value).ok_or(format!("{key} must be a number above zero"));
    value.map(rate).transpose()
}

fn subject(mut entry: Subject) -> Result<Subject, String> {
    check_length("a subject's name", &entry.name, NAME_BYTES_MAX)?;
    require(
        entry.file.is_some()
            || (entry.compatibility.is_some()
                && entry.schema_type.is_none()
                && entry.references.is_empty()),
        "this subject needs a file, or else only a compatibility",
    )?;
    for (key, word, all) in [
        ("type", &mut entry.schema_type, &SCHEMA_TYPES[..]),
        (
            "compatibility",
            &mut entry.compatibility,
            &COMPATIBILITY_LEVELS,
        ),
    ] {
        if let Some(word) = word {
            *word = variant(key, word, all, |name| name)?.to_owned();
        }
    }
    for (index, reference) in entry.references.iter().enumerate() {
        let name = &reference.name;
        check_length("a reference's subject", &reference.subject, NAME_BYTES_MAX)?;
        require(
            reference
                .version
                .is_none_or(|version| version > 0 && reference.file.is_none()),
            format!("the reference {name:?} takes a version from 1, or a file, but not both"),
        )?;
        let is_unique = entry.references[..index]
            .iter()
            .all(|other| other.name != *name);
        require(is_unique, format!("two references have the name {name:?}"))?;
    }
    Ok(entry)
}

/// Checks the entries against each other.
fn subject_problems(entries: &[Declared<Subject>]) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (index, Declared { line, value: entry }) in entries.iter().enumerate() {
        let mut add = |message| {
            problems.push(Problem {
                line: *line,
                message,
            })
        };
        let (earlier, later) = (&entries[..index], &entries[index + 1..]);
        let has_level = |other: &&Declared<Subject>| {
            other.value.compatibility.is_some() && other.value.name == entry.name
        };
        if let Some(other) = entry
            .compatibility
            .as_ref()
            .and_then(|_| earlier.iter().find(has_level))
        {
            add(format!(
                "this subject's compatibility is already declared at line {}",
                other.line
            ));
        }
        for reference in &entry.references {
            let needs_entry = reference.file.is_some() || reference.target(later).is_some();
            if needs_entry && reference.target(earlier).is_none() {
                add(format!(
                    "the reference {:?} needs its entry of the subject {:?} above this one",
                    reference.name, reference.subject
                ));
            }
        }
    }
    problems
}
