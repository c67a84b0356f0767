//! The brokers that refuse writes for lack of disk space.

use std::fmt;
use std::time::Duration;

use futures_util::future::join_all;
use indicatif::HumanBytes;
use serde::Serialize;

use crate::context::Context;
use crate::load;
use crate::operator::Operator;

/// A health check must not wait long for an optional detail.
const RESERVE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct FullDisk {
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

/// Those of `brokers` whose disk is known to be full.
pub(super) async fn among(
    context: &Context,
    operator: &mut Operator,
    brokers: &[i32],
) -> Vec<FullDisk> {
    let Ok(Some(loads)) = load::fetch(operator).await else {
        return Vec::new();
    };
    let admin = &operator.kafka(context).await.ok();
    let reserve = |node| async move {
        let request = admin
            .as_ref()?
            .broker_setting(node, "logd.storage.reserve_bytes");
        let response = tokio::time::timeout(RESERVE_TIMEOUT, request).await.ok()?;
        response.ok()??.value?.parse::<u64>().ok()
    };
    let full = loads.brokers.into_iter().filter_map(|entry| {
        let (node_id, load) = (entry.node_id, entry.load?);
        let is_full = load.alarms.iter().any(|alarm| alarm == "disk_full");
        (is_full && brokers.contains(&node_id)).then_some(async move {
            FullDisk {
                node_id,
                free_bytes: load.disk_free_bytes,
                reserve_bytes: reserve(node_id).await,
            }
        })
    });
    join_all(full).await
}
