//! `logctl security clients`.

use std::collections::BTreeMap;

use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::{Printable, Table, joined};
use logd_proto::rpc::admin as api;
use serde::Serialize;

use super::ago;

const ANONYMOUS: &str = "User:ANONYMOUS";

#[derive(Debug, Serialize)]
struct ClientRow {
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
struct ClientList(Vec<ClientRow>);

impl Printable for ClientList {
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
        for client in &self.0 {
            table.row([
                client.client_id.clone(),
                client.address.clone(),
                client.principal.clone(),
                if client.tls { "yes" } else { "no" }.to_owned(),
                joined(&client.nodes),
                client.connections.to_string(),
                ago(client.seconds_ago),
            ]);
        }
        table.render()
    }
}

/// Returns one row per client, merged across brokers and listeners.
fn client_rows(response: api::DescribeSecurityResponse, all: bool) -> Vec<ClientRow> {
    let mut found: BTreeMap<_, ClientRow> = BTreeMap::new();
    for broker in response.brokers {
        for client in broker.visitors {
            if !all && client.encrypted && client.principal != ANONYMOUS {
                continue;
            }
            let key = (
                client.client_id.clone(),
                client.address.clone(),
                client.principal.clone(),
                client.encrypted,
            );
            let row = found.entry(key).or_insert_with(|| ClientRow {
                principal: client.principal,
                client_id: client.client_id,
                address: client.address,
                tls: client.encrypted,
                nodes: Vec::new(),
                connections: 0,
                seconds_ago: u64::MAX,
            });
            if !row.nodes.contains(&broker.node_id) {
                row.nodes.push(broker.node_id);
            }
            row.connections += client.connections;
            row.seconds_ago = row.seconds_ago.min(client.seconds_ago);
        }
    }
    found.into_values().collect()
}

pub(super) fn run(
    context: &Context,
    response: api::DescribeSecurityResponse,
    all: bool,
) -> Result<Exit, Failure> {
    let clients = ClientList(client_rows(response, all));
    context.out.show(&clients)?;
    if clients.0.is_empty() && !all {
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
    fn a_client_is_one_row_and_secured_clients_are_omitted() {
        let client = |client_id: &str, principal: &str, encrypted, seconds_ago| api::Visitor {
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
                client("old", ANONYMOUS, false, seconds_ago),
                client("half", "User:ann", false, 0),
                client("new", "User:ann", true, 0),
            ],
            ..api::BrokerSecurity::default()
        };
        let response = || api::DescribeSecurityResponse {
            brokers: vec![broker(1, 70), broker(2, 5)],
            silent: vec![],
        };
        let shown = client_rows(response(), false);
        let names: Vec<&str> = shown.iter().map(|p| p.client_id.as_str()).collect();
        assert_eq!(names, ["half", "old"]);
        let old = &shown[1];
        assert_eq!((old.connections, old.seconds_ago), (2, 5));
        assert_eq!(old.nodes, [1, 2]);
        assert_eq!(client_rows(response(), true).len(), 3);
    }
}
