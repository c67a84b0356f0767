//! `logctl partition`: shows and changes the replicas and leaders of partitions.
//!
//! A partition's state is what its leader reports, and brokers that did not respond are named. An
//! operation continues in the cluster whether or not it is watched. Commands for records and
//! offsets are in [`crate::topic`].

mod change;
mod recover;
mod show;

use clap::Subcommand;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};

use crate::operator::{OperatorClient, RpcOptions};

#[derive(Debug, Subcommand)]
pub enum Action {
    /// List partitions with their leader, replicas and ISR (in-sync replicas)
    #[command(visible_alias = "ls")]
    List(show::ListOptions),
    /// Describe one partition's replicas
    #[command(visible_alias = "desc")]
    Describe(show::DescribeOptions),
    /// Transfer leadership to another replica
    TransferLeader(change::TransferOptions),
    /// Reassign a partition's replicas, which can also change its replication factor
    Move(change::MoveOptions),
    /// Cancel a reassignment in progress
    CancelMove(change::CancelOptions),
    /// Recover a partition from one replica after permanently losing a majority (like an unclean leader election)
    Recover(recover::RecoverOptions),
}

pub async fn run(context: &Context, rpc: RpcOptions, action: Action) -> Result<Exit, Failure> {
    let mut operator = OperatorClient::new(context, rpc);
    match action {
        Action::List(options) => show::list(context, &mut operator, options).await,
        Action::Describe(options) => show::describe(context, &mut operator, options).await,
        Action::TransferLeader(options) => change::transfer(context, &mut operator, options).await,
        Action::Move(options) => change::begin_move(context, &mut operator, options).await,
        Action::CancelMove(options) => change::cancel_move(context, &mut operator, options).await,
        Action::Recover(options) => recover::recover(context, &mut operator, options).await,
    }
}
