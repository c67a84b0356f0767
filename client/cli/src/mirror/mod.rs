//! `logctl mirror`: links that copy topics from another cluster. Only the brokers connect to the source.

mod change;
mod link;
mod model;
mod request;
mod status;
pub mod topic;
mod verify;

use clap::Subcommand;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logd_proto::rpc::mirror::Action as Change;
use request::Selection;

use crate::operator::{OperatorClient, RpcOptions};

#[derive(Debug, Subcommand)]
pub enum Action {
    /// Examine the source and list what would not carry over; exits with 1 if there is a blocker
    Check(link::LinkOptions),
    /// Create a link, which copies topics and group offsets into read-only mirror topics
    Create(link::LinkOptions),
    /// Change a link's patterns or throttle; existing mirror topics stay
    Alter(link::AlterOptions),
    /// Show the state, lag and errors of links
    Status(status::Options),
    /// Compare the mirror with the source; exits with 1 if anything differs or is missing
    Verify(verify::Options),
    /// Forget the missed records and refused writes that `status` shows
    Acknowledge(Selection),
    /// Stop copying until `resume`
    Pause(Selection),
    /// Continue after `pause`, or cancel `promote --prepare`
    Resume(Selection),
    /// Wait until everything is copied, then make the topics writable; cannot be undone
    Promote(change::PromoteOptions),
    /// Make the topics writable without the source, giving up what was not copied; cannot be undone
    Failover(change::DestructiveChangeArgs),
    /// Delete the mirrored records and copy them again; without topics, those of the failed topics
    Resync(change::ResyncOptions),
    /// Delete the named mirror topics or, without topics, the link
    Delete(change::DeleteOptions),
}

pub async fn run(context: &Context, rpc: RpcOptions, action: Action) -> Result<Exit, Failure> {
    let operator = &mut OperatorClient::new(context, rpc);
    let request = match action {
        Action::Check(spec) => return link::check(context, operator, spec).await,
        Action::Create(spec) => return link::create(context, operator, spec).await,
        Action::Alter(options) => return link::alter(context, operator, options).await,
        Action::Status(options) => return status::run(context, operator, options).await,
        Action::Verify(options) => return verify::run(context, operator, options).await,
        Action::Acknowledge(topics) => return link::acknowledge(context, operator, topics).await,
        Action::Promote(options) => return change::promote(context, operator, options).await,
        Action::Pause(topics) => topics.request(Change::Pause),
        Action::Resume(topics) => topics.request(Change::Resume),
        Action::Failover(options) => options.failover()?,
        Action::Resync(options) => return change::resync(context, operator, options).await,
        Action::Delete(options) => options.delete()?,
    };
    change::run(context, operator, &request, false).await
}
