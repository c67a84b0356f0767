//! The brokers' load before and after a rebalance, and the status of the continuous balancer.

use indicatif::HumanBytes;
use logctl_common::output::{Printable, Table, or_dash};
use logd_proto::rpc::admin as api;
use serde::Serialize;

#[derive(Debug, Serialize)]
struct Usage {
    disk_bytes: u64,
    inbound_bytes_per_second: u64,
    leader_bytes_per_second: u64,
}

impl From<api::BrokerUsage> for Usage {
    fn from(usage: api::BrokerUsage) -> Usage {
        Usage {
            disk_bytes: usage.disk_bytes,
            inbound_bytes_per_second: usage.inbound_bytes_per_second,
            leader_bytes_per_second: usage.leader_bytes_per_second,
        }
    }
}

#[derive(Debug, Serialize)]
struct BrokerForecast {
    node_id: i32,
    capacity_bytes: u64,
    before: Usage,
    after: Usage,
}

#[derive(Debug, Serialize)]
pub(super) struct Forecast {
    brokers: Vec<BrokerForecast>,
    pub bytes_to_copy: u64,
    pub within_tolerance: bool,
}

impl Forecast {
    pub fn new(response: &api::LoadRebalanceResponse) -> Forecast {
        let brokers = response.brokers.iter().map(|broker| BrokerForecast {
            node_id: broker.node_id,
            capacity_bytes: broker.capacity_bytes,
            before: broker.before.unwrap_or_default().into(),
            after: broker.after.unwrap_or_default().into(),
        });
        Forecast {
            brokers: brokers.collect(),
            bytes_to_copy: response.bytes_to_copy,
            within_tolerance: response.within_tolerance,
        }
    }

    pub fn table(&self) -> String {
        let mut table = Table::new(&[
            ">NODE",
            ">DISK",
            ">AFTER",
            ">INBOUND/S",
            ">AFTER",
            ">AS LEADER/S",
            ">AFTER",
        ]);
        for broker in &self.brokers {
            let size = |bytes| HumanBytes(bytes).to_string();
            let disk = |bytes: u64| {
                let percent = bytes as f64 * 100.0 / broker.capacity_bytes.max(1) as f64;
                format!("{} ({percent:.0}%)", size(bytes))
            };
            let (before, after) = (&broker.before, &broker.after);
            table.row([
                broker.node_id.to_string(),
                disk(before.disk_bytes),
                disk(after.disk_bytes),
                size(before.inbound_bytes_per_second),
                size(after.inbound_bytes_per_second),
                size(before.leader_bytes_per_second),
                size(after.leader_bytes_per_second),
            ]);
        }
        table.render()
    }
}

#[derive(Debug, Serialize)]
pub(super) struct BalancerStatus {
    controller: i32,
    state: String,
    reason: String,
    next_plan_in_ms: Option<u64>,
}

impl From<api::DescribeBalancerResponse> for BalancerStatus {
    fn from(response: api::DescribeBalancerResponse) -> BalancerStatus {
        BalancerStatus {
            controller: response.controller,
            state: response.state,
            reason: response.reason,
            next_plan_in_ms: response.next_plan_in_ms,
        }
    }
}

impl Printable for BalancerStatus {
    fn table(&self) -> String {
        let mut table = Table::new(&["AUTO-BALANCE", ">NEXT PLAN", "REASON"]);
        let next = self
            .next_plan_in_ms
            .map(|ms| format!("{}s", ms.div_ceil(1_000)));
        table.row([self.state.clone(), or_dash(next), self.reason.clone()]);
        table.render()
    }
}
