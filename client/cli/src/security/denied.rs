//! `logctl security denied`.
//!
//! The command in each row grants exactly the denied access. It is quoted for a shell, whatever
//! characters the names contain.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::{Printable, Table, or_dash};
use logd_client_core::{Operation, ResourceKind};
use logd_client_tools::display::shell_word;
use logd_proto::rpc::admin as api;
use serde::Serialize;

use super::ago;
use crate::acl::{BUCKET_PREFIX, SUBJECT_PREFIX, TREE_PREFIX};
use crate::object::location;

#[derive(Debug, Serialize)]
struct DenialRow {
    principal: String,
    operation: String,
    resource: String,
    name: String,
    times: u64,
    seconds_ago: u64,
    /// The address of the client that was denied most recently.
    address: String,
    /// The command that would allow it. Absent if `logctl acl` cannot express it.
    allow: Option<String>,
}

#[derive(Debug, Serialize)]
#[serde(transparent)]
struct DenialList(Vec<DenialRow>);

impl Printable for DenialList {
    fn table(&self) -> String {
        let mut table = Table::new(&["COUNT", "LAST", "TO ALLOW IT"]);
        for denied in &self.0 {
            let unnamed = || {
                let DenialRow {
                    principal,
                    operation,
                    resource,
                    name,
                    ..
                } = denied;
                format!("{principal}: {operation} on {resource} {name}")
            };
            table.row([
                denied.times.to_string(),
                ago(denied.seconds_ago),
                denied.allow.clone().unwrap_or_else(unnamed),
            ]);
        }
        table.render()
    }
}

fn allow_command(
    principal: &str,
    operation: Operation,
    kind: ResourceKind,
    name: &str,
) -> Option<String> {
    let bucket = name.strip_prefix(BUCKET_PREFIX).filter(|bucket| {
        kind == ResourceKind::Topic && location::bucket(bucket).as_deref() == Ok(bucket)
    });
    let subject = name
        .strip_prefix(SUBJECT_PREFIX)
        .filter(|subject| kind == ResourceKind::Topic && !subject.is_empty());
    let name = bucket.or(subject).unwrap_or(name);
    let what = match (operation, kind) {
        _ if bucket.is_some() => format!("--operation {} --bucket=", operation.name()),
        _ if subject.is_some() => format!("--operation {} --subject=", operation.name()),
        // Not `--tree`, which would also allow everything below the node.
        (_, ResourceKind::Topic) if name.starts_with(TREE_PREFIX) => {
            format!("--operation {} --topic=", operation.name())
        }
        (Operation::Write, ResourceKind::Topic) => "--produce=".to_owned(),
        (Operation::Read, ResourceKind::Topic) => "--consume=".to_owned(),
        (Operation::Read, ResourceKind::Group) => "--group=".to_owned(),
        (Operation::Write, ResourceKind::TransactionalId) => "--transactional-id=".to_owned(),
        (_, ResourceKind::TransactionalId) => {
            format!("--operation {} --on-transactional-id=", operation.name())
        }
        (_, ResourceKind::Topic) => format!("--operation {} --topic=", operation.name()),
        (_, ResourceKind::Group) => format!("--operation {} --on-group=", operation.name()),
        (_, ResourceKind::Cluster) => {
            let operation = operation.name();
            let principal = shell_word(principal);
            return Some(format!(
                "logctl acl allow {principal} --operation {operation} --on-cluster"
            ));
        }
        _ => return None,
    };
    // A trailing `*` would be read as a prefix pattern.
    if name.ends_with('*') {
        return None;
    }
    let (principal, name) = (shell_word(principal), shell_word(name));
    Some(format!("logctl acl allow {principal} {what}{name}"))
}

/// Returns one row per principal, resource and operation, merged across brokers, with the most
/// frequent first.
fn list(response: api::DescribeSecurityResponse) -> Vec<DenialRow> {
    let mut found: BTreeMap<_, DenialRow> = BTreeMap::new();
    for denial in response
        .brokers
        .into_iter()
        .flat_map(|broker| broker.denials)
    {
        let operation = Operation::ALL.iter().copied();
        let operation = operation.clone().find(|o| *o as i32 == denial.operation);
        let kind = ResourceKind::ALL.iter().copied();
        let kind = kind.clone().find(|k| *k as i32 == denial.resource_kind);
        let key = (
            denial.principal.clone(),
            denial.resource_kind,
            denial.resource.clone(),
            denial.operation,
        );
        let known = found.entry(key).or_insert_with(|| DenialRow {
            allow: operation
                .zip(kind)
                .and_then(|(o, k)| allow_command(&denial.principal, o, k, &denial.resource)),
            principal: denial.principal,
            operation: or_dash(operation.map(Operation::name)),
            resource: or_dash(kind.map(ResourceKind::name)),
            name: denial.resource,
            times: 0,
            seconds_ago: u64::MAX,
            address: String::new(),
        });
        known.times += denial.times;
        if denial.seconds_ago < known.seconds_ago {
            known.seconds_ago = denial.seconds_ago;
            known.address = denial.address;
        }
    }
    let mut all: Vec<DenialRow> = found.into_values().collect();
    all.sort_by_key(|denied| Reverse(denied.times));
    all
}

pub(super) fn run(
    context: &Context,
    response: api::DescribeSecurityResponse,
) -> Result<Exit, Failure> {
    let off = response.brokers.iter().any(|broker| broker.acls == "off");
    let list = DenialList(list(response));
    context.out.show(&list)?;
    if off {
        context.out.note(
            "authorization is disabled: `logctl cluster config set logd.auth.acls=log` records the requests that ACLs \
             would deny",
        );
    }
    Ok(Exit::Done)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn denial(
        principal: &str,
        operation: Operation,
        kind: ResourceKind,
        name: &str,
    ) -> api::Denial {
        api::Denial {
            principal: principal.into(),
            operation: operation as i32,
            resource_kind: kind as i32,
            resource: name.into(),
            times: 2,
            address: "10.0.0.7".into(),
            seconds_ago: 3,
        }
    }

    #[test]
    fn each_line_has_the_command_that_allows_it_and_a_shell_can_take_it() {
        use ResourceKind::{Cluster, Group, Topic, TransactionalId};
        let denials = vec![
            denial("User:a", Operation::Write, Topic, "orders"),
            denial("User:b", Operation::Read, Group, "it's; rm"),
            denial("User:c d", Operation::Describe, Cluster, "kafka-cluster"),
            denial("User:e", Operation::Delete, Topic, "$x"),
            denial("User:f", Operation::Write, TransactionalId, "t"),
            denial("User:g", Operation::Read, Group, "star*"),
            denial("User:h", Operation::Read, Topic, "tree:/a"),
        ];
        let broker = || api::BrokerSecurity {
            denials: denials.clone(),
            ..api::BrokerSecurity::default()
        };
        let response = api::DescribeSecurityResponse {
            brokers: vec![broker(), broker()],
            silent: vec![],
        };
        let list = list(response);
        assert!(list.iter().all(|denied| denied.times == 4));
        let commands: Vec<_> = list.iter().map(|denied| denied.allow.as_deref()).collect();
        assert_eq!(
            commands,
            [
                Some("logctl acl allow User:a --produce=orders"),
                Some("logctl acl allow User:b --group='it'\\''s; rm'"),
                Some("logctl acl allow 'User:c d' --operation describe --on-cluster"),
                Some("logctl acl allow User:e --operation delete --topic='$x'"),
                Some("logctl acl allow User:f --transactional-id=t"),
                None,
                Some("logctl acl allow User:h --operation read --topic=tree:/a"),
            ]
        );
    }
}
