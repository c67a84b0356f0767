//! `logctl cluster`: the cluster as a whole, as its brokers see it.
//!
//! Only `config set`, `config unset`, `rebalance run`, `rebalance cancel` and `restore` change
//! anything. `health` exits with 6 if the cluster is unhealthy.
//!
//! Commands for single brokers are in [`crate::node`], and those for partitions in
//! [`crate::partition`].

mod balance;
mod config;
mod health;
mod health_report;
mod info;
mod quorum;
mod rebalance;

use clap::Subcommand;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};

use crate::backup::restore;
use crate::operator::{OperatorClient, RpcOptions};

#[derive(Debug, Subcommand)]
pub enum Action {
    /// Show the cluster's size and its controller (the leader of the metadata quorum)
    Info,
    /// Check for dead brokers, disk problems, and offline or under-replicated partitions; exits with 6 if unhealthy
    Health(health::Options),
    /// Show the members of the metadata Raft quorum
    Quorum,
    /// Describe and alter dynamic broker configs
    Config {
        #[command(subcommand)]
        action: config::Action,
    },
    /// Spread replicas and leaders evenly over brokers and racks, by count or by load
    Rebalance {
        #[command(subcommand)]
        action: rebalance::Action,
    },
    /// Restore topics, group offsets, configs, ACLs, users and quotas from a backup into this empty cluster
    Restore(restore::ClusterOptions),
}

/// Does the same as `logctl cluster health --wait healthy`.
pub async fn wait_until_healthy(
    context: &Context,
    operator: &mut OperatorClient,
) -> Result<Exit, Failure> {
    health::wait(context, operator, false).await
}

pub async fn run(context: &Context, rpc: RpcOptions, action: Action) -> Result<Exit, Failure> {
    let mut operator = OperatorClient::new(context, rpc);
    match action {
        Action::Config { action } => config::run(context, &mut operator, action).await,
        Action::Info => info::run(context, &mut operator).await,
        Action::Health(options) => health::run(context, &mut operator, options).await,
        Action::Quorum => quorum::run(context, &mut operator).await,
        Action::Rebalance { action } => rebalance::run(context, &mut operator, action).await,
        Action::Restore(options) => restore::cluster(context, &mut operator, options).await,
    }
}
