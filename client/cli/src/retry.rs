//! Repeats one step of a long command, so that a short outage does not waste the steps before it.

use std::time::Duration;

use logctl_common::context::Context;
use logctl_common::failure::Failure;
use logctl_common::output::{OutputWriter, escaped};
use tokio::time::{Instant, sleep};
use tonic::Code;

use crate::operator::RpcError;

/// Errors end a long command when they have lasted this long without any progress.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(90);

const BACKOFF_MIN: Duration = Duration::from_millis(250);
const BACKOFF_MAX: Duration = Duration::from_secs(5);

#[derive(Clone, Copy)]
pub struct StepRetry {
    out: OutputWriter,
    timeout: Duration,
    codes: &'static [Code],
    repeats_unanswered: bool,
}

impl StepRetry {
    /// Repeats a step that got no response, or one of `codes`. A command that can no longer succeed repeats nothing.
    pub fn new(context: &Context, codes: &'static [Code], can_succeed: bool) -> Self {
        let timeout = match can_succeed {
            true => context.timeout_or(STALL_TIMEOUT),
            false => Duration::ZERO,
        };
        Self {
            out: context.out,
            timeout,
            codes,
            repeats_unanswered: true,
        }
    }

    /// For a step that changes something: without a response, it may have been applied.
    pub fn only_after_response(self) -> Self {
        Self {
            repeats_unanswered: false,
            ..self
        }
    }

    pub async fn run<T>(
        self,
        mut step: impl AsyncFnMut() -> Result<T, RpcError>,
    ) -> Result<T, RpcError> {
        let (mut failing_since, mut backoff) = (None, BACKOFF_MIN);
        loop {
            let refused = match step().await {
                Err(refused)
                    if refused
                        .code
                        .map_or(self.repeats_unanswered, |code| self.codes.contains(&code)) =>
                {
                    refused
                }
                result => return result,
            };
            if failing_since.get_or_insert_with(Instant::now).elapsed() >= self.timeout {
                return Err(refused);
            }
            if backoff == BACKOFF_MIN
                && let Failure::Reported { message, .. } = refused.into()
            {
                self.out.note(&format!("{}; retrying", escaped(&message)));
            }
            sleep(backoff).await;
            backoff = BACKOFF_MAX.min(backoff * 2);
        }
    }
}
