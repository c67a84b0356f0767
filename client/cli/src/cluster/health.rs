//! `logctl cluster health`.
//!
//! Exits with 0 only if the last response was "healthy", with 6 if it was not, and with 5 if there
//! was no response. `--wait` has a timeout, while `--watch` alone runs until it is interrupted.

use std::time::Duration;

use clap::{Args, ValueEnum};
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};

use super::health_report::HealthReport;
use crate::catch_up;
use crate::operator::OperatorClient;
use crate::watch::{PollStatus, poll_until_done, print_changes};

/// The default timeout of `--wait`. A restarted broker may have much data to catch up on.
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Debug, Args)]
pub struct Options {
    /// Print the health on every change, until interrupted or until the --wait state is reached
    #[arg(long)]
    watch: bool,
    /// Wait for this state, such as between the steps of a rolling restart, up to --timeout [default: 2m]
    #[arg(long, value_name = "STATE", value_enum)]
    wait: Option<WaitState>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum WaitState {
    Healthy,
}

pub(super) async fn run(
    context: &Context,
    operator: &mut OperatorClient,
    options: Options,
) -> Result<Exit, Failure> {
    match (options.wait, options.watch) {
        (Some(WaitState::Healthy), watch) => wait(context, operator, watch).await,
        (None, true) => watch(context, operator).await,
        (None, false) => {
            let health = HealthReport(operator.health().await?);
            context.out.show(&health)?;
            if let Some(advice) = health.advice() {
                context.out.note(&advice);
            }
            Ok(match health.0.healthy {
                true => Exit::Done,
                false => Exit::CheckFailed,
            })
        }
    }
}

/// With `watch`, prints every change to stdout. Otherwise prints only the final state.
pub(super) async fn wait(
    context: &Context,
    operator: &mut OperatorClient,
    watch: bool,
) -> Result<Exit, Failure> {
    operator.use_poll_timeout();
    let mut last = None;
    let limit = context.timeout_or(WAIT_TIMEOUT);
    let result = poll_until_done(context.out, "health", limit, async || {
        let health = HealthReport(operator.health().await?);
        if watch && last.as_ref() != Some(&health) {
            context.out.show(&health)?;
        }
        let mut summary = health.summary();
        if !health.0.under_replicated.is_empty() {
            summary = catch_up::with_progress(operator, summary, |node| {
                !health.0.dead_brokers.contains(&node)
            })
            .await;
        }
        let healthy = health.0.healthy;
        last = Some(health);
        match healthy {
            true => Ok(PollStatus::Done(())),
            false => Ok(PollStatus::Pending(summary)),
        }
    });
    let result = result.await;
    let Some(last) = last else {
        return result.map(|()| Exit::Done);
    };
    if !watch {
        context.out.show(&last)?;
    }
    match result {
        Ok(()) => Ok(Exit::Done),
        Err(failure) if failure.exit() == Exit::Unreachable => {
            context.out.fail(&failure);
            Ok(Exit::CheckFailed)
        }
        Err(failure) => Err(failure),
    }
}

async fn watch(context: &Context, operator: &mut OperatorClient) -> Result<Exit, Failure> {
    operator.use_poll_timeout();
    let show = |health: &HealthReport| context.out.show(health);
    print_changes(
        context.out,
        async || Ok(HealthReport(operator.health().await?)),
        show,
    )
    .await
}
