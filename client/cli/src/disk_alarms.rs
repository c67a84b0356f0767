//! Tells full disks from slow ones. The health response lists both alike; load reports name the cause.

use std::fmt;
use std::time::Duration;

use futures_util::future::join_all;
use indicatif::HumanBytes;
use logctl_common::context::Context;
use serde::Serialize;

use crate::load;
use crate::operator::OperatorClient;

/// A health check must not wait long for an optional detail.
const RESERVE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct FullDisk {
    pub node_id: i32,
    free_bytes: u64,
    /// Unknown without DescribeConfigs on the cluster.
    reserve_bytes: Option<u64>,
}

impl fmt::Display for FullDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (node, free) = (self.node_id, HumanBytes(self.free_bytes));
        write!(f, "disk full on broker {node}: {free} free")?;
        match self.reserve_bytes {
            Some(reserve) => write!(f, ", reserve {}", HumanBytes(reserve)),
            None => Ok(()),
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct DiskAlarms {
    #[serde(rename = "full_disks")]
    pub full: Vec<FullDisk>,
    #[serde(skip)]
    pub slow: Vec<i32>,
}

impl DiskAlarms {
    /// For a broker in the health response's `slow_disks`.
    pub fn describe(&self, node: i32) -> String {
        match self.full.iter().find(|disk| disk.node_id == node) {
            Some(disk) => disk.to_string(),
            None if self.slow.contains(&node) => format!("disk slow on broker {node}"),
            // Its load report has not arrived.
            None => format!("disk slow or full on broker {node}"),
        }
    }
}

pub async fn fetch(
    context: &Context,
    operator: &mut OperatorClient,
    brokers: &[i32],
) -> DiskAlarms {
    if brokers.is_empty() {
        return DiskAlarms::default();
    }
    let Ok(loads) = load::fetch(operator).await else {
        return DiskAlarms::default();
    };
    let admin = &operator.kafka(context).await.ok();
    let reserve = |node| async move {
        let request = admin
            .as_ref()?
            .describe_broker_config(node, "logd.storage.reserve_bytes");
        let response = tokio::time::timeout(RESERVE_TIMEOUT, request).await.ok()?;
        response.ok()??.value?.parse::<u64>().ok()
    };
    let (mut full, mut slow) = (Vec::new(), Vec::new());
    for entry in loads.brokers {
        let node_id = entry.node_id;
        let Some(load) = entry.load.filter(|_| brokers.contains(&node_id)) else {
            continue;
        };
        if load.alarms.iter().any(|alarm| alarm == "disk_full") {
            full.push(async move {
                FullDisk {
                    node_id,
                    free_bytes: load.disk_free_bytes,
                    reserve_bytes: reserve(node_id).await,
                }
            });
        } else if load.alarms.iter().any(|alarm| alarm == "disk_slow") {
            slow.push(node_id);
        }
    }
    let full = join_all(full).await;
    DiskAlarms { full, slow }
}
