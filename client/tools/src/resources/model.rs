//! The resources that a file declares, and those that a cluster has.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use logd_client_core::{Acl, Quota};
use logd_proto::scram::Mechanism;

/// A valid file, with its passwords. A kind that is `None` is absent from the file, and is neither read nor pruned.
#[derive(Debug, Default)]
pub struct Resources {
    pub topics: Option<Vec<Declared<Topic>>>,
    pub(super) users: Option<Vec<Declared<User>>>,
    pub acls: Option<BTreeSet<Acl>>,
    pub(super) quotas: Option<Vec<Quota>>,
    /// They are never pruned.
    pub subjects: Vec<Declared<Subject>>,
}

/// A resource, and the line at which its entry starts.
#[derive(Clone, Debug)]
pub struct Declared<T> {
    pub line: usize,
    pub value: T,
}

/// A declared topic. What is `None` gets the broker's default at creation, and is not compared later.
#[derive(Clone, Debug)]
pub struct Topic {
    pub name: String,
    pub partitions: Option<i32>,
    pub replication_factor: Option<i16>,
    pub config: BTreeMap<String, String>,
}

#[derive(Debug)]
pub(super) struct User {
    pub name: String,
    /// `None`: the user must exist, and keeps the password.
    pub password: Option<Password>,
}

/// A password, which `Debug` does not show.
#[derive(Clone)]
pub struct Password(pub(super) Vec<u8>);

impl Password {
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password")
    }
}

/// A reason why a file cannot be applied.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
#[error("line {line}: {message}")]
pub struct Problem {
    pub line: usize,
    pub message: String,
}

impl Problem {
    /// One problem per line, each indented and after a line break.
    pub fn list(problems: &[Problem]) -> String {
        let lines = problems.iter().map(|problem| format!("\n  {problem}"));
        lines.collect()
    }
}

/// The resources of a cluster, as far as they were read.
#[derive(Debug, Default)]
pub(super) struct Snapshot {
    pub topics: BTreeMap<String, ExistingTopic>,
    pub users: BTreeMap<String, Vec<Mechanism>>,
    /// By user. A user without an entry keeps the password.
    pub passwords: BTreeMap<String, PasswordCheck>,
    /// `None` if ACLs were not read, or authorization is off.
    pub acls: Option<BTreeSet<Acl>>,
    pub quotas: BTreeMap<QuotaEntity, Quota>,
    /// What the cluster has and the fields above cannot express.
    pub omitted: Vec<String>,
    /// The SASL user of the client that reads the cluster.
    pub caller: Option<String>,
}

#[derive(Debug)]
pub(super) struct ExistingTopic {
    pub internal: bool,
    pub partitions: i32,
    pub replication_factor: i16,
    /// The topic's overrides.
    pub config: BTreeMap<String, String>,
}

/// The outcome of a login with a declared password.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PasswordCheck {
    Matches,
    Differs,
    /// The listener offers no SCRAM, or did not answer.
    Unknown,
}

/// User, client id and IP address.
pub(super) type QuotaEntity = [Option<String>; 3];

pub(super) fn quota_entity(quota: &Quota) -> QuotaEntity {
    [&quota.user, &quota.client_id, &quota.ip].map(Clone::clone)
}

/// The parts of a quota's entity that are set, by their keys in the file.
pub(super) fn quota_names(quota: &Quota) -> impl Iterator<Item = (&'static str, String)> {
    let parts = ["user", "client_id", "ip"].into_iter();
    let parts = parts.zip(quota_entity(quota));
    parts.filter_map(|(key, name)| Some((key, name?)))
}

/// Every limit of a quota, by its key in the file and as a TOML value.
pub(super) fn quota_limits(quota: &Quota) -> [(&'static str, Option<String>); 5] {
    let bytes = |rate: u64| rate.min(i64::MAX.unsigned_abs()).to_string();
    let float = |rate: logd_client_core::QuotaRate| format!("{:?}", rate.get());
    let connections = quota.connection_rate.map(|rate| rate.to_string());
    [
        ("produce", quota.produce.map(bytes)),
        ("consume", quota.consume.map(bytes)),
        ("request_percentage", quota.request_percentage.map(float)),
        ("mutation_rate", quota.mutation_rate.map(float)),
        ("connection_rate", connections),
    ]
}

/// A version of a subject, its compatibility level, or both. A subject may have several entries, oldest first.
#[derive(Clone, Debug, Default, serde::Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table")]
pub struct Subject {
    pub name: String,
    /// Relative to the directory of the TOML file.
    pub file: Option<String>,
    /// `avro`, `protobuf` or `json`. By default the file's name decides.
    #[serde(rename = "type")]
    pub schema_type: Option<String>,
    #[serde(default)]
    pub references: Vec<SubjectReference>,
    /// As the registry spells it.
    pub compatibility: Option<String>,
}

/// Without `version` and `file`, it means the subject's last entry above, or else its latest version in the registry.
#[derive(Clone, Debug, serde::Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table")]
pub struct SubjectReference {
    pub name: String,
    pub subject: String,
    pub version: Option<u32>,
    /// Selects one of the subject's entries above.
    pub file: Option<String>,
}

impl SubjectReference {
    /// The index of the entry that it means, among the `earlier` ones.
    pub fn target(&self, earlier: &[Declared<Subject>]) -> Option<usize> {
        let is_meant = |entry: &Subject| {
            entry.name == self.subject
                && entry.file.is_some()
                && (self.file.is_none() || entry.file == self.file)
        };
        let index = earlier.iter().rposition(|entry| is_meant(&entry.value));
        index.filter(|_| self.version.is_none())
    }
}
