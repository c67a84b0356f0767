//! `logctl node`: commands for single brokers.
//!
//! An operation continues in the cluster whether or not it is watched, and its command can be
//! repeated safely. These commands do not start or stop processes; [`crate::dev`] does that for a
//! local cluster.

mod lifecycle;
mod show;
mod trust;

use clap::Subcommand;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};

use crate::operator::{OperatorClient, RpcOptions};

#[derive(Debug, Subcommand)]
pub enum Action {
    /// List brokers and their load
    #[command(visible_alias = "ls")]
    List,
    /// Describe one broker
    #[command(visible_alias = "desc")]
    Describe(show::Options),
    /// Prepare a broker for maintenance: transfer its leaderships and assign it no new partitions
    Drain(lifecycle::Options),
    /// Return a drained or decommissioning broker to service
    Resume(lifecycle::ResumeOptions),
    /// Reassign all replicas of a broker, then remove it from the cluster permanently
    Decommission(lifecycle::Options),
    /// Accept a new certificate identity for a broker; brokers authenticate each other by the names in their
    /// certificates
    Trust(trust::Options),
}

pub async fn run(context: &Context, rpc: RpcOptions, action: Action) -> Result<Exit, Failure> {
    let mut operator = OperatorClient::new(context, rpc);
    match action {
        Action::List => show::list(context, &mut operator).await,
        Action::Describe(options) => show::describe(context, &mut operator, options).await,
        Action::Drain(options) => lifecycle::drain(context, &mut operator, options).await,
        Action::Resume(options) => lifecycle::resume(context, &mut operator, options).await,
        Action::Trust(options) => trust::run(context, &mut operator, options).await,
        Action::Decommission(options) => {
            lifecycle::decommission(context, &mut operator, options).await
        }
    }
}
