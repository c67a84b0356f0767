//! `logctl cluster quorum`: shows the Raft group that stores the cluster metadata.

use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::{Printable, Table, or_dash};
use logd_proto::rpc::admin as api;
use serde::Serialize;

use crate::operator::OperatorClient;

#[derive(Debug, Serialize)]
struct QuorumMember {
    node_id: i32,
    /// `leader`, `voter`, `learner` or `none`. Absent if unknown.
    role: Option<String>,
    alive: bool,
    /// The number of entries by which it trails the leader. Absent if unknown.
    lag: Option<u64>,
    disk: u64,
}

#[derive(Debug, Serialize)]
struct Quorum {
    leader: Option<i32>,
    term: u64,
    committed: u64,
    members: Vec<QuorumMember>,
}

impl From<api::DescribeClusterResponse> for Quorum {
    fn from(response: api::DescribeClusterResponse) -> Quorum {
        let members = response.brokers.into_iter().map(|broker| QuorumMember {
            node_id: broker.node_id,
            role: Some(broker.metadata_role).filter(|role| !role.is_empty()),
            alive: broker.alive,
            lag: broker.metadata_lag,
            disk: broker.disk,
        });
        Quorum {
            leader: response.controller,
            term: response.metadata_term,
            committed: response.metadata_committed,
            members: members.collect(),
        }
    }
}

impl Printable for Quorum {
    fn table(&self) -> String {
        let mut group = Table::new(&[">LEADER", ">TERM", ">COMMITTED"]);
        group.row([
            or_dash(self.leader),
            self.term.to_string(),
            self.committed.to_string(),
        ]);
        let mut members = Table::new(&[">NODE", "ROLE", "ALIVE", ">LAG"]);
        for member in &self.members {
            members.row([
                member.node_id.to_string(),
                or_dash(member.role.as_ref()),
                if member.alive { "yes" } else { "no" }.to_owned(),
                or_dash(member.lag),
            ]);
        }
        format!("{}\n{}", group.render(), members.render())
    }
}

pub(super) async fn run(context: &Context, operator: &mut OperatorClient) -> Result<Exit, Failure> {
    let quorum = Quorum::from(operator.cluster().await?);
    context.out.show(&quorum)?;
    if quorum.leader.is_none() {
        context
            .out
            .note("no controller: metadata cannot be changed until a majority of the voters is up");
    }
    Ok(Exit::Done)
}
