//! Writes a cluster's resources as a file that declares exactly what was read. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use logd_client_core::{Acl, Quota, ResourceKind};

use super::file::parse;
use super::model::{ExistingTopic, Snapshot, Subject, quota_limits, quota_names};

/// A cluster's resources as a file.
#[derive(Debug)]
pub struct Export {
    pub toml: String,
    /// Where the file differs from the cluster, or cannot be applied. It begins with these as comments.
    pub warnings: Vec<String>,
}

pub(super) fn render(cluster: &Snapshot) -> Export {
    let entries = entries(cluster);
    let omitted = cluster.omitted.iter();
    let mut warnings: Vec<_> = omitted
        .map(|what| format!("not exported: {what}"))
        .collect();
    // Other brokers accept more than this format does, such as ACLs for host names.
    let problems = parse(&entries, &|_| Ok(Vec::new())).err();
    let problems = problems.into_iter().flatten();
    warnings.extend(problems.map(|problem| format!("cannot be applied: {}", problem.message)));
    let comments = warnings.iter().map(|warning| format!("# {warning}\n"));
    let toml = comments.chain([entries]).collect();
    Export { toml, warnings }
}

fn entries(cluster: &Snapshot) -> String {
    let topics = cluster.topics.iter().filter(|(_, topic)| !topic.internal);
    let topics = topics.map(|(name, existing)| topic(name, existing));
    let users = cluster.users.keys();
    let users = users.map(|name| format!("name = {}\n", quoted(name)));
    let sections: [(&str, Option<Vec<String>>); 4] = [
        ("topics", Some(topics.collect())),
        ("users", Some(users.collect())),
        ("acls", cluster.acls.as_ref().map(acls)),
        ("quotas", Some(cluster.quotas.values().map(quota).collect())),
    ];
    // Empty kinds are omitted: with `users = []` nobody could append a `[[users]]` entry.
    let mut entries = Vec::new();
    for (kind, bodies) in sections {
        let bodies = bodies.into_iter().flatten();
        entries.extend(bodies.map(|body| format!("[[{kind}]]\n{body}")));
    }
    entries.join("\n")
}

/// A TOML string in which no character can control a terminal.
fn quoted(text: &str) -> String {
    let escaped = text.chars().map(|c| match c {
        '"' | '\\' => format!("\\{c}"),
        c if c.is_control() => format!("\\u{:04X}", u32::from(c)),
        c => c.to_string(),
    });
    format!("\"{}\"", escaped.collect::<String>())
}

fn array<'a>(items: impl IntoIterator<Item = &'a str>) -> String {
    let items: Vec<_> = items.into_iter().map(quoted).collect();
    format!("[{}]", items.join(", "))
}

fn topic(name: &str, topic: &ExistingTopic) -> String {
    let mut body = format!(
        "name = {}\npartitions = {}\nreplication_factor = {}\n",
        quoted(name),
        topic.partitions,
        topic.replication_factor
    );
    for (key, value) in &topic.config {
        body += &format!("config.{} = {}\n", quoted(key), quoted(value));
    }
    body
}

/// One entry for all operations of a principal on a resource.
fn acls(acls: &BTreeSet<Acl>) -> Vec<String> {
    let mut operations: BTreeMap<(String, String), Vec<&str>> = BTreeMap::new();
    for acl in acls {
        let entry = operations.entry((acl_subject(acl), acl_resource(acl)));
        entry.or_default().push(acl.operation.name());
    }
    let entries = operations.into_iter().map(|((subject, resource), names)| {
        format!("{subject}operations = {}\n{resource}", array(names))
    });
    entries.collect()
}

fn acl_subject(acl: &Acl) -> String {
    let mut lines = format!("principal = {}\n", quoted(&acl.principal));
    if crate::principal::without_stray_space(&acl.principal).is_some() {
        lines += "verbatim_principal = true\n";
    }
    if acl.host != "*" {
        lines += &format!("host = {}\n", quoted(&acl.host));
    }
    if !acl.allowed {
        lines += "permission = \"deny\"\n";
    }
    lines
}

fn acl_resource(acl: &Acl) -> String {
    let mut lines = format!("resource = {}\n", quoted(acl.kind.name()));
    if acl.kind != ResourceKind::Cluster {
        lines += &format!("names = {}\n", array([acl.pattern().as_str()]));
    } else if acl.is_prefix {
        lines += "pattern_type = \"prefixed\"\n";
    }
    // Otherwise the asterisk would be read as a prefix.
    if !acl.is_prefix && acl.name != "*" && acl.name.ends_with('*') {
        lines += "pattern_type = \"literal\"\n";
    }
    lines
}

fn quota(quota: &Quota) -> String {
    let names = quota_names(quota).map(|(key, name)| format!("{key} = {}\n", quoted(&name)));
    let limits = quota_limits(quota).into_iter();
    let limits = limits.filter_map(|(key, limit)| Some(format!("{key} = {}\n", limit?)));
    names.chain(limits).collect()
}

impl Subject {
    pub fn to_toml(&self) -> String {
        let mut text = format!("[[subjects]]\nname = {}\n", quoted(&self.name));
        for (key, value) in [
            ("file", &self.file),
            ("type", &self.schema_type),
            ("compatibility", &self.compatibility),
        ] {
            if let Some(value) = value {
                writeln!(text, "{key} = {}", quoted(value)).ok();
            }
        }
        let references = self.references.iter().map(|reference| {
            let version = reference
                .version
                .map(|version| format!(", version = {version}"));
            let file = reference
                .file
                .as_ref()
                .map(|file| format!(", file = {}", quoted(file)));
            let (name, subject) = (quoted(&reference.name), quoted(&reference.subject));
            format!(
                "  {{ name = {name}, subject = {subject}{} }},\n",
                version.or(file).unwrap_or_default()
            )
        });
        match String::from_iter(references).as_str() {
            "" => text,
            lines => format!("{text}references = [\n{lines}]\n"),
        }
    }
}
