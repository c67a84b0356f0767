//! The parts of `logctl` that do work for each record or byte. Not a stable interface.
//!
//! The commands return boxed futures so that this crate compiles them: `logctl-cli` is not optimized.

pub mod bench;
pub mod consume;
pub mod debug;
pub mod etag;
pub mod produce;

mod csv_quotes;
mod lines;
mod schemas;
mod text;

use futures_util::future::LocalBoxFuture;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};

pub type CommandFuture<'a> = LocalBoxFuture<'a, Result<Exit, Failure>>;

pub fn produce(context: &Context, options: produce::Options) -> CommandFuture<'_> {
    Box::pin(produce::run(context, options))
}

pub fn consume(context: &Context, options: consume::Options) -> CommandFuture<'_> {
    Box::pin(consume::run(context, options))
}

pub fn tail(context: &Context, options: consume::tail::Options) -> CommandFuture<'_> {
    Box::pin(consume::tail::run(context, options))
}

pub fn bench(context: &Context, action: bench::Action) -> CommandFuture<'_> {
    Box::pin(bench::run(context, action))
}

/// Blocks on the disk.
pub fn debug(context: &Context, action: debug::DebugCommand) -> Result<Exit, Failure> {
    match debug::run(action, context.out.format, &mut std::io::stdout().lock()) {
        Ok(debug::Integrity::Intact) => Ok(Exit::Done),
        Ok(debug::Integrity::Damaged) => Ok(Exit::CheckFailed),
        Err(error) => Err(Failure::new(Exit::Failed, format!("{error:#}"))),
    }
}
