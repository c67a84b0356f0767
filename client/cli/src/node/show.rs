//! `logctl node list` and `logctl node describe`.

use clap::Args;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::{Printable, Table, or_dash};
use logd_proto::address::join_host_port;
use logd_proto::rpc::admin as api;
use serde::Serialize;

use crate::load::{self, Load};
use crate::operator::OperatorClient;

#[derive(Debug, Args)]
pub struct Options {
    /// Broker id
    #[arg(value_name = "ID")]
    id: i32,
}

#[derive(Debug, Serialize)]
struct Listener {
    name: String,
    host: String,
    port: u32,
}

#[derive(Debug, Serialize)]
struct NodeDetails {
    node_id: i32,
    rack: Option<String>,
    /// `active`, `draining` or `decommissioning`; a witness's starts with `witness`.
    duty: String,
    /// The broker is up, draining, and leads no partition.
    drained: bool,
    alive: bool,
    version: Option<String>,
    metadata_role: Option<String>,
    metadata_lag: Option<u64>,
    replicas: u32,
    leaders: u32,
    rpc_address: String,
    listeners: Vec<Listener>,
    disk: u64,
}

impl From<api::Broker> for NodeDetails {
    fn from(reported: api::Broker) -> NodeDetails {
        let non_empty = |text: String| Some(text).filter(|text| !text.is_empty());
        let listeners = reported.listeners.into_iter().map(|listener| Listener {
            name: listener.name,
            host: listener.host,
            port: listener.port,
        });
        NodeDetails {
            node_id: reported.node_id,
            rack: non_empty(reported.rack),
            drained: reported.alive && reported.duty == "draining" && reported.leaders == 0,
            duty: reported.duty,
            alive: reported.alive,
            version: non_empty(reported.version),
            metadata_role: non_empty(reported.metadata_role),
            metadata_lag: reported.metadata_lag,
            replicas: reported.replicas,
            leaders: reported.leaders,
            rpc_address: reported.rpc_address,
            listeners: listeners.collect(),
            disk: reported.disk,
        }
    }
}

impl NodeDetails {
    fn state(&self) -> String {
        if self.drained { "drained" } else { &self.duty }.to_owned()
    }

    fn alive(&self) -> String {
        if self.alive { "yes" } else { "no" }.to_owned()
    }
}

#[derive(Debug, Serialize)]
#[serde(transparent)]
struct NodeList(Vec<NodeWithLoad>);

#[derive(Debug, Serialize)]
struct NodeWithLoad {
    #[serde(flatten)]
    node: NodeDetails,
    load: Option<Load>,
}

impl Printable for NodeList {
    fn table(&self) -> String {
        let headers = [
            ">NODE",
            "ALIVE",
            "STATE",
            ">REPLICAS",
            ">LEADERS",
            "METADATA",
            ">LAG",
            "RACK",
            "VERSION",
            "RPC",
        ];
        let mut table = Table::new(&[&headers[..], &load::HEADERS].concat())
            .wide_only(&["RPC", "DATA", "IN/S", "OUT/S", "CPU", "FSYNC", "AGE"]);
        for NodeWithLoad { node, load } in &self.0 {
            let cells = [
                node.node_id.to_string(),
                node.alive(),
                node.state(),
                node.replicas.to_string(),
                node.leaders.to_string(),
                or_dash(node.metadata_role.as_ref()),
                or_dash(node.metadata_lag),
                or_dash(node.rack.as_ref()),
                or_dash(node.version.as_ref()),
                node.rpc_address.clone(),
            ];
            table.row(cells.into_iter().chain(Load::cells(load.as_ref())));
        }
        table.render()
    }
}

impl Printable for NodeDetails {
    fn table(&self) -> String {
        let mut table = Table::new(&["FIELD", "VALUE"]);
        let mut row = |field: &str, value: String| table.row([field.to_owned(), value]);
        row("node", self.node_id.to_string());
        row("alive", self.alive());
        row("state", self.state());
        row("replicas", self.replicas.to_string());
        row("leaders", self.leaders.to_string());
        row("metadata", or_dash(self.metadata_role.as_ref()));
        row("metadata lag", or_dash(self.metadata_lag));
        row("rack", or_dash(self.rack.as_ref()));
        row("version", or_dash(self.version.as_ref()));
        row("rpc", self.rpc_address.clone());
        for listener in &self.listeners {
            let address = join_host_port(&listener.host, listener.port);
            row(&format!("listener {}", listener.name), address);
        }
        row("disk", format!("{:016x}", self.disk));
        table.render()
    }
}

pub(super) async fn list(
    context: &Context,
    operator: &mut OperatorClient,
) -> Result<Exit, Failure> {
    let brokers = operator.cluster().await?.brokers;
    let loads = load::fetch(operator).await?.brokers;
    let nodes = brokers.into_iter().map(|broker| {
        let entry = loads.iter().find(|entry| entry.node_id == broker.node_id);
        NodeWithLoad {
            load: entry.and_then(|entry| entry.load.clone()).map(Load::from),
            node: NodeDetails::from(broker),
        }
    });
    context.out.show(&NodeList(nodes.collect()))?;
    Ok(Exit::Done)
}

pub(super) async fn describe(
    context: &Context,
    operator: &mut OperatorClient,
    options: Options,
) -> Result<Exit, Failure> {
    let reported = find(operator.cluster().await?, options.id)?;
    context.out.show(&NodeDetails::from(reported))?;
    Ok(Exit::Done)
}

/// Finds a broker by its ID, or fails with "not found".
pub(super) fn find(cluster: api::DescribeClusterResponse, id: i32) -> Result<api::Broker, Failure> {
    let mut brokers = cluster.brokers.into_iter();
    brokers.find(|broker| broker.node_id == id).ok_or_else(|| {
        Failure::not_found(format!("there is no broker {id}"))
            .hint("list brokers with `logctl node list`")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dead_broker_is_shown_with_its_known_fields() {
        let reported = api::Broker {
            node_id: 2,
            rpc_address: "a:1".into(),
            listeners: vec![api::Listener {
                name: "default".into(),
                host: "a".into(),
                port: 9092,
            }],
            duty: "draining".into(),
            replicas: 3,
            ..api::Broker::default()
        };
        let node = NodeDetails::from(reported.clone());
        let table = node.table();
        for line in [
            "alive             no\n",
            "version           -\n",
            "listener default  a:9092\n",
        ] {
            assert!(table.contains(line), "{table}");
        }
        let table = "\
NODE  ALIVE  STATE     REPLICAS  LEADERS  METADATA  LAG  RACK  VERSION  DISK  ALARMS
   2  no     draining         3        0  -           -  -     -           -  -
";
        assert_eq!(
            NodeList(vec![NodeWithLoad { node, load: None }]).table(),
            table
        );
        let cluster = api::DescribeClusterResponse {
            brokers: vec![reported],
            ..api::DescribeClusterResponse::default()
        };
        assert_eq!(find(cluster, 3).unwrap_err().exit(), Exit::NotFound);
    }
}
