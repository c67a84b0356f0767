//! Replica catch-up progress: how much each broker still has to copy, how long that will take, and
//! what blocks it.

use std::time::Duration;

use indicatif::{HumanBytes, HumanDuration};
use logctl_common::output::{Table, count, joined, or_dash};
use logd_proto::rpc::admin as api;
use serde::Serialize;

use crate::operator::OperatorClient;

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct BrokerCopy {
    node: i32,
    partitions: u32,
    remaining_bytes: u64,
    /// How fast the remaining bytes fall.
    bytes_per_second: i64,
    remaining_seconds: Option<u64>,
    blocked_by: Option<String>,
    #[serde(skip)]
    explanation: Option<String>,
}

impl From<api::CopyProgress> for BrokerCopy {
    fn from(copy: api::CopyProgress) -> Self {
        let explanation = copy.explanation().map(str::to_owned);
        let blocked_by = Some(copy.blocked_by).filter(|cause| !cause.is_empty());
        let rate = u64::try_from(copy.bytes_per_second)
            .ok()
            .filter(|rate| *rate > 0 && blocked_by.is_none());
        Self {
            node: copy.node_id,
            partitions: copy.partitions,
            remaining_bytes: copy.remaining_bytes,
            bytes_per_second: copy.bytes_per_second,
            remaining_seconds: rate.map(|rate| copy.remaining_bytes.div_ceil(rate)),
            blocked_by,
            explanation,
        }
    }
}

impl BrokerCopy {
    fn status(&self) -> Option<String> {
        let blocked = self.explanation.as_ref();
        let blocked = blocked.map(|cause| format!("blocked: {cause}"));
        blocked.or_else(|| {
            Some(format!(
                "about {} left",
                HumanDuration(Duration::from_secs(self.remaining_seconds?))
            ))
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct CopyStatus {
    brokers: Vec<BrokerCopy>,
    /// The partitions that these brokers lead are missing from the sums.
    unreported_brokers: Vec<i32>,
}

impl From<api::ListCopiesResponse> for CopyStatus {
    fn from(response: api::ListCopiesResponse) -> Self {
        Self {
            brokers: response.copies.into_iter().map(BrokerCopy::from).collect(),
            unreported_brokers: response.unreported_brokers,
        }
    }
}

impl CopyStatus {
    /// `None` if the broker does not respond. No command decides its result by this status.
    pub async fn fetch(operator: &mut OperatorClient) -> Option<Self> {
        let call = operator.call_admin("copies", |mut client| async move {
            client
                .list_copies(api::ListCopiesRequest { local: false })
                .await
        });
        call.await.ok().map(Self::from)
    }

    /// Empty if nothing is being copied.
    pub fn table(&self) -> String {
        let mut table = Table::new(&[">NODE", ">CATCHING-UP", ">REMAINING", "STATUS"]);
        for copy in &self.brokers {
            table.row([
                copy.node.to_string(),
                copy.partitions.to_string(),
                HumanBytes(copy.remaining_bytes).to_string(),
                or_dash(copy.status()),
            ]);
        }
        if table.is_empty() {
            String::new()
        } else {
            format!("\n{}", table.render())
        }
    }

    pub fn caveat(&self) -> Option<String> {
        let unreported =
            Some(&self.unreported_brokers).filter(|unreported| !unreported.is_empty())?;
        Some(format!(
            "the remaining bytes omit the partitions led by brokers that did not report them: {}",
            joined(unreported)
        ))
    }

    fn clauses(&self, is_shown: impl Fn(i32) -> bool) -> Vec<String> {
        let shown = self.brokers.iter().filter(|copy| is_shown(copy.node));
        let clauses = shown.map(|copy| {
            let status = copy
                .status()
                .map_or(String::new(), |status| format!(" ({status})"));
            let partitions = count(copy.partitions.into(), "partition");
            format!(
                "node {} lacks {} of {partitions}{status}",
                copy.node,
                HumanBytes(copy.remaining_bytes)
            )
        });
        clauses.chain(self.caveat()).collect()
    }
}

/// Appends to a progress line the catch-up progress of the brokers that `is_shown` selects.
pub async fn with_progress(
    operator: &mut OperatorClient,
    line: String,
    is_shown: impl Fn(i32) -> bool,
) -> String {
    let clauses = CopyStatus::fetch(operator)
        .await
        .into_iter()
        .flat_map(|status| status.clauses(&is_shown));
    clauses.fold(line, |line, clause| format!("{line}; {clause}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_copy_that_makes_progress_has_a_remaining_time() {
        let copies = [(1, 1 << 20, ""), (2, -5, ""), (3, 9, "unreachable")].map(
            |(node_id, bytes_per_second, cause)| api::CopyProgress {
                node_id,
                partitions: 2,
                remaining_bytes: 300 << 20,
                bytes_per_second,
                measured_ms: 5_000,
                blocked_by: cause.into(),
            },
        );
        let status = CopyStatus::from(api::ListCopiesResponse {
            copies: copies.into(),
            unreported_brokers: vec![4],
        });
        assert_eq!(
            status.clauses(|_| true),
            [
                "node 1 lacks 300.00 MiB of 2 partitions (about 5 minutes left)",
                "node 2 lacks 300.00 MiB of 2 partitions",
                "node 3 lacks 300.00 MiB of 2 partitions (blocked: a leader cannot reach the broker)",
                "the remaining bytes omit the partitions led by brokers that did not report them: 4",
            ]
        );
    }
}
