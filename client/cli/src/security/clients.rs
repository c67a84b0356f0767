//! `logctl security clients`.

use std::collections::BTreeMap;

use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::{Shown, Table, joined};
use logd_proto::rpc::admin as api;
use serde::Serialize;

use super::ago;

const ANONYMOUS: &str = "User:ANONYMOUS";

#[derive(Debug, Serialize)]
struct Program {
    principal: String,
    client_id: String,
    address: String,
    tls: bool,
    /// The brokers that it used.
    nodes: Vec<i32>,
    connections: u32,
    seconds_ago: u64,
}

#[derive(Debug, Serialize)]
#[serde(transparent)]
struct Programs(Vec<Program>);

impl Shown for Programs {
    fn table(&self) -> String {
        let mut table = Table::new(&[
            "CLIENT ID",
            "ADDRESS",
            "PRINCIPAL",
            "TLS",
            "NODES",
            ">CONNECTIONS",
            "LAST SEEN",
        ]);
        for program in &self.0 {
            table.row([
                program.client_id.clone(),
                program.address.clone(),
                program.principal.clone(),
                if program.tls { "yes" } else { "no" }.to_owned(),
                joined(&program.nodes),
                program.connections.to_string(),
                ago(program.seconds_ago),
            ]);
        }
        table.render()
    }
}

/// Returns one row per client, merged across brokers and listeners.
fn programs(told: api::DescribeSecurityResponse, all: bool) -> Vec<Program> {
    let mut found: BTreeMap<_, Program> = BTreeMap::new();
    for broker in told.brokers {
        for visitor in broker.visitors {
            if !all && visitor.encrypted && visitor.principal != ANONYMOUS {
                continue;
            }
            let key = (
                visitor.client_id.clone(),
                visitor.address.clone(),
                visitor.principal.clone(),
                visitor.encrypted,
            );
            let program = found.entry(key).or_insert_with(|| Program {
                principal: visitor.principal,
                client_id: visitor.client_id,
                address: visitor.address,
                tls: visitor.encrypted,
                nodes: Vec::new(),
                connections: 0,
                seconds_ago: u64::MAX,
            });
            if !program.nodes.contains(&broker.node_id) {
                program.nodes.push(broker.node_id);
            }
            program.connections += visitor.connections;
            program.seconds_ago = program.seconds_ago.min(visitor.seconds_ago);
        }
    }
    found.into_values().collect()
}

pub(super) fn run(
    context: &Context,
    told: api::DescribeSecurityResponse,
    all: bool,
) -> Result<Exit, Failure> {
    let programs = Programs(programs(told, all));
    context.out.show(&programs)?;
    if programs.0.is_empty() && !all {
        context
            .out
            .note("all recent clients use TLS and authenticate");
    }
    Ok(Exit::Done)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_is_one_line_and_who_has_moved_is_left_out() {
        let visitor = |client_id: &str, principal: &str, encrypted, seconds_ago| api::Visitor {
            principal: principal.into(),
            client_id: client_id.into(),
            address: "10.0.0.7".into(),
            listener: "main".into(),
            encrypted,
            connections: 1,
            seconds_ago,
        };
        let broker = |node_id, seconds_ago| api::BrokerSecurity {
            node_id,
            visitors: vec![
                visitor("old", ANONYMOUS, false, seconds_ago),
                visitor("half", "User:ann", false, 0),
                visitor("new", "User:ann", true, 0),
            ],
            ..api::BrokerSecurity::default()
        };
        let told = || api::DescribeSecurityResponse {
            brokers: vec![broker(1, 70), broker(2, 5)],
            silent: vec![],
        };
        let shown = programs(told(), false);
        let names: Vec<&str> = shown.iter().map(|p| p.client_id.as_str()).collect();
        assert_eq!(names, ["half", "old"]);
        let old = &shown[1];
        assert_eq!((old.connections, old.seconds_ago), (2, 5));
        assert_eq!(old.nodes, [1, 2]);
        assert_eq!(programs(told(), true).len(), 3);
    }
}
