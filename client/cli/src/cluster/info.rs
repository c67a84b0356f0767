//! `logctl cluster info`.

use std::collections::{BTreeMap, BTreeSet};

use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::{Printable, Table, or_dash};
use logd_proto::rpc::admin as api;
use serde::Serialize;

use crate::operator::OperatorClient;

#[derive(Debug, Serialize)]
struct ClusterInfo {
    cluster_id: String,
    /// The leader of the metadata group.
    controller: Option<i32>,
    brokers: usize,
    brokers_alive: usize,
    /// How many of the brokers are witnesses.
    witnesses: usize,
    topics: u32,
    partitions: u32,
    moving: u32,
    /// The versions of the brokers that responded.
    versions: BTreeSet<String>,
    /// The level that all brokers support. Absent if the responding broker predates feature levels.
    feature_level: Option<u32>,
    /// The limit that an operator has set. Absent if the level rises automatically.
    feature_level_max: Option<u32>,
    /// The brokers, grouped by the highest level that their build supports.
    builds: BTreeMap<u32, Vec<i32>>,
    /// How often the metadata was recovered by force.
    metadata_generation: u32,
}

impl From<api::DescribeClusterResponse> for ClusterInfo {
    fn from(response: api::DescribeClusterResponse) -> ClusterInfo {
        let versions = response.brokers.iter().map(|broker| broker.version.clone());
        let mut builds: BTreeMap<u32, Vec<i32>> = BTreeMap::new();
        for broker in response.brokers.iter().filter(|b| b.feature_version > 0) {
            let same = builds.entry(broker.feature_version).or_default();
            same.push(broker.node_id);
        }
        ClusterInfo {
            feature_level: Some(response.feature_level).filter(|level| *level > 0),
            feature_level_max: Some(response.feature_level_max).filter(|level| *level > 0),
            builds,
            metadata_generation: response.metadata_generation,
            cluster_id: response.cluster_id,
            controller: response.controller,
            brokers: response.brokers.len(),
            brokers_alive: response
                .brokers
                .iter()
                .filter(|broker| broker.alive)
                .count(),
            witnesses: response
                .brokers
                .iter()
                .filter(|b| b.duty.starts_with("witness"))
                .count(),
            topics: response.topics,
            partitions: response.partitions,
            moving: response.moving,
            versions: versions.filter(|version| !version.is_empty()).collect(),
        }
    }
}

impl ClusterInfo {
    /// The feature level and, if the builds differ, the level that each broker supports.
    fn features(&self) -> String {
        let level = match self.feature_level_max {
            Some(held) => format!("{} (held at {held})", or_dash(self.feature_level)),
            None => or_dash(self.feature_level),
        };
        if self.builds.len() < 2 {
            return level;
        }
        let builds = self.builds.iter().map(|(build, nodes)| {
            let nodes: Vec<String> = nodes.iter().map(ToString::to_string).collect();
            format!("{build} on {}", nodes.join(","))
        });
        format!(
            "{level} (builds: {})",
            builds.collect::<Vec<_>>().join("; ")
        )
    }
}

impl Printable for ClusterInfo {
    fn table(&self) -> String {
        let mut headers = vec![
            "CLUSTER",
            ">CONTROLLER",
            ">BROKERS",
            ">ALIVE",
            ">TOPICS",
            ">PARTITIONS",
            ">MOVING",
            "VERSIONS",
            "FEATURES",
        ];
        let versions: Vec<&str> = self.versions.iter().map(String::as_str).collect();
        let mut row = vec![
            self.cluster_id.clone(),
            or_dash(self.controller),
            self.brokers.to_string(),
            self.brokers_alive.to_string(),
            self.topics.to_string(),
            self.partitions.to_string(),
            self.moving.to_string(),
            versions.join(","),
            self.features(),
        ];
        if self.witnesses > 0 {
            headers.push(">WITNESSES");
            row.push(self.witnesses.to_string());
        }
        if self.metadata_generation > 0 {
            headers.push(">RECOVERED");
            row.push(self.metadata_generation.to_string());
        }
        let mut table = Table::new(&headers);
        table.row(row);
        table.render()
    }
}

pub(super) async fn run(context: &Context, operator: &mut OperatorClient) -> Result<Exit, Failure> {
    context
        .out
        .show(&ClusterInfo::from(operator.cluster().await?))?;
    Ok(Exit::Done)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dead_brokers_are_counted_and_have_no_version() {
        let broker = |node_id, alive, version: &str| api::Broker {
            node_id,
            alive,
            version: version.to_owned(),
            feature_version: 2,
            ..api::Broker::default()
        };
        let info = ClusterInfo::from(api::DescribeClusterResponse {
            cluster_id: "c".into(),
            controller: None,
            brokers: vec![broker(1, true, "0.1.0"), broker(2, false, "")],
            topics: 1,
            partitions: 3,
            feature_level: 2,
            ..api::DescribeClusterResponse::default()
        });
        let table = "\
CLUSTER  CONTROLLER  BROKERS  ALIVE  TOPICS  PARTITIONS  MOVING  VERSIONS  FEATURES
c                 -        2      1       1           3       0  0.1.0     2
";
        assert_eq!(info.table(), table);
    }

    #[test]
    fn forced_metadata_recoveries_are_shown() {
        let response = api::DescribeClusterResponse {
            cluster_id: "c".into(),
            controller: Some(1),
            feature_level: 2,
            metadata_generation: 1,
            ..api::DescribeClusterResponse::default()
        };
        let table = "\
CLUSTER  CONTROLLER  BROKERS  ALIVE  TOPICS  PARTITIONS  MOVING  VERSIONS  FEATURES  RECOVERED
c                 1        0      0       0           0       0  -         2                 1
";
        assert_eq!(ClusterInfo::from(response).table(), table);
    }

    #[test]
    fn who_holds_the_feature_level_back_is_shown_while_builds_differ() {
        let broker = |node_id, feature_version| api::Broker {
            node_id,
            feature_version,
            ..api::Broker::default()
        };
        let describe = |feature_level, brokers| {
            let response = api::DescribeClusterResponse {
                feature_level,
                brokers,
                ..api::DescribeClusterResponse::default()
            };
            ClusterInfo::from(response).features()
        };
        let mixed = vec![broker(1, 2), broker(2, 1), broker(3, 2)];
        assert_eq!(describe(1, mixed), "1 (builds: 1 on 2; 2 on 1,3)");
        assert_eq!(describe(2, vec![broker(1, 2), broker(2, 2)]), "2");
        assert_eq!(describe(0, vec![broker(1, 0)]), "-", "it is from before");
        let held = api::DescribeClusterResponse {
            feature_level: 3,
            feature_level_max: 3,
            ..api::DescribeClusterResponse::default()
        };
        assert_eq!(ClusterInfo::from(held).features(), "3 (held at 3)");
    }
}
